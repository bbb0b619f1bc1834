//! Asks Linux how much of a connection's output the other host has yet to acknowledge.
//!
//! The `SIOCOUTQ` ioctl has the same number, but needs `unsafe`. The structures below are those of sock_diag(7).

use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::sync::Once;
use tokio::net::TcpStream;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const TCP_LISTEN: u8 = 10;
const REQUEST_BYTES: u32 = 72;

/// The offset of `nlmsg_type` in a reply.
const TYPE_OFFSET: usize = 4;
/// The offset of the negated `errno` in a reply that is an error.
const ERROR_OFFSET: usize = 16;
/// The offset of `idiag_state` in a reply.
const STATE_OFFSET: usize = 17;
/// The offset of `idiag_wqueue` in a reply.
const SEND_QUEUE_OFFSET: usize = 76;

type Reply = [u8; SEND_QUEUE_OFFSET + 4];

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
    if !cfg!(target_os = "linux") {
        return 0;
    }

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
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(Protocol::from(NETLINK_SOCK_DIAG)))?;

    // The kernel has answered by the time that `send` returns.
    socket.set_nonblocking(true)?;
    socket.send(&request(local, remote))?;

    // An error repeats the request, so it is long enough too.
    let mut reply: Reply = [0; _];
    socket.read_exact(&mut reply)?;
    parse(&reply)
}

fn parse(reply: &Reply) -> Result<u32, QueryError> {
    let word_at = |offset: usize| std::array::from_fn(|index| reply[offset + index]);
    if !reply[TYPE_OFFSET..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        let errno = i32::from_ne_bytes(word_at(ERROR_OFFSET)).wrapping_neg();
        return Err(QueryError::Refused(io::Error::from_raw_os_error(errno)));
    }

    // The kernel looks a socket up as it does for a packet, so it falls back to the listener. That reports its backlog here.
    if reply[STATE_OFFSET] == TCP_LISTEN {
        return Err(QueryError::Listener);
    }
    Ok(u32::from_ne_bytes(word_at(SEND_QUEUE_OFFSET)))
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    // `nlmsghdr`, without a sequence number or a sender.
    let mut request = Vec::from(REQUEST_BYTES.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.extend([0; 8]);

    // `inet_diag_req_v2`, without extensions, for a socket in any state.
    request.extend([i32::from(Domain::for_address(local)) as u8, i32::from(Protocol::TCP) as u8, 0, 0]);
    request.extend([0xff; 4]);

    // `inet_diag_sockid`, for any cookie.
    request.extend(local.port().to_be_bytes());
    request.extend(remote.port().to_be_bytes());
    for address in [local.ip(), remote.ip()] {
        match address {
            IpAddr::V4(address) => request.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => request.extend(address.octets()),
        }
    }
    request.extend(interface_of(local).max(interface_of(remote)).to_ne_bytes());
    request.extend([0xff; 8]);
    request
}

/// A link-local address binds its connection to an interface, without which the kernel does not find it. Otherwise 0.
fn interface_of(address: SocketAddr) -> u32 {
    match address {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(address) => address.scope_id(),
    }
}

#[cfg(all(test, target_os = "linux"))]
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
