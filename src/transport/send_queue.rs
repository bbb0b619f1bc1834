//! Asks Linux how much of a connection's output the other host has yet to acknowledge.
//!
//! The `SIOCOUTQ` ioctl has the same number as sock_diag(7), but needs `unsafe`.

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, AF_NETLINK, IPPROTO_TCP, SockDiagMessage, TCP_LISTEN};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Once;
use tokio::net::TcpStream;

const NETLINK_SOCK_DIAG: i32 = 4;
/// A reply without extensions takes about 130 bytes.
const REPLY_BYTES_MAX: usize = 1_024;

/// Why the kernel has not reported on a connection.
#[derive(Debug, thiserror::Error)]
enum QueryError {
    #[error("cannot use a netlink socket: {0}; allow AF_NETLINK")]
    Netlink(#[from] io::Error),
    /// Without its module for TCP, the kernel gives the same error as for a connection that has ended.
    #[error("the kernel does not report on TCP sockets: {0}; load its module tcp_diag")]
    Refused(io::Error),
    #[error("the kernel has found only the listener; the connection may be bound to a device, as in a VRF")]
    Listener,
}

/// How many written bytes the other host has yet to receive: all after a reset, and none if the system cannot tell.
///
/// Requires: this end has not shut the connection down.
pub(crate) fn unacknowledged_bytes(tcp: &TcpStream) -> u64 {
    let (Ok(local), Ok(remote)) = (tcp.local_addr(), tcp.peer_addr()) else { return u64::MAX };
    match query(local, remote) {
        Ok(bytes) => bytes.into(),
        // It has been reset in the meantime.
        Err(_) if tcp.peer_addr().is_err() => u64::MAX,
        Err(error) => {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(%error, "cannot tell whether a job has reached its worker, so a network fault can lose one");
            });
            0
        }
    }
}

fn query(local: SocketAddr, remote: SocketAddr) -> Result<u32, QueryError> {
    let mut socket = Socket::new(Domain::from(i32::from(AF_NETLINK)), Type::DGRAM, Some(Protocol::from(NETLINK_SOCK_DIAG)))?;

    // The kernel has answered by the time that `send` returns.
    socket.set_nonblocking(true)?;
    socket.send(&request(local, remote))?;
    let mut reply = [0; REPLY_BYTES_MAX];
    let length = socket.read(&mut reply)?;

    match NetlinkMessage::deserialize(&reply[..length]).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => match found.header.state {
            // The kernel looks a socket up as it does for a packet, so it falls back to the listener, which reports its backlog.
            TCP_LISTEN => Err(QueryError::Listener),
            _ => Ok(found.header.send_queue),
        },
        NetlinkPayload::Error(error) => Err(QueryError::Refused(error.to_io())),
        _ => Err(QueryError::Refused(io::ErrorKind::InvalidData.into())),
    }
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let mut message = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if local.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_port: local.port(),
            destination_port: remote.port(),
            source_address: local.ip(),
            destination_address: remote.ip(),
            interface_id: interface_of(local).max(interface_of(remote)),
            // Any cookie.
            cookie: [0xff; 8],
        },
    }));
    message.header.flags = NLM_F_REQUEST;
    message.finalize();

    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

/// A link-local address binds its connection to an interface, without which the kernel does not find it. Otherwise 0.
fn interface_of(address: SocketAddr) -> u32 {
    match address {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(address) => address.scope_id(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn only_a_connection_has_a_send_queue() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let _client = TcpStream::connect(local).unwrap();
        let (mut server, remote) = listener.accept().unwrap();
        assert_eq!(query(local, remote).unwrap(), 0);

        server.set_nonblocking(true).unwrap();
        while server.write(&[0; 1 << 16]).is_ok() {}
        assert!(query(local, remote).unwrap() > 0);

        let stranger = SocketAddr::new(remote.ip(), 1);
        assert!(matches!(query(local, stranger), Err(QueryError::Listener)));

        // This is also the reply of a kernel without `tcp_diag`.
        let unknown = query(stranger, local).unwrap_err();
        assert!(matches!(&unknown, QueryError::Refused(error) if error.kind() == io::ErrorKind::NotFound), "{unknown}");
    }
}
