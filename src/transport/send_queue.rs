//! Asks Linux how much of a connection's output the other host has yet to acknowledge.
//!
//! The `SIOCOUTQ` ioctl has the same number, but needs `unsafe`. The structures below are those of sock_diag(7).

use socket2::{Domain, Protocol, Socket, Type};
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::sync::Once;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const REQUEST_BYTES: u32 = 72;

/// The offset of `nlmsg_type` in a reply.
const TYPE_OFFSET: usize = 4;
/// The offset of `idiag_wqueue` in a reply.
const SEND_QUEUE_OFFSET: usize = 76;

/// The unacknowledged bytes of the open connection between these addresses. `None` if the system cannot tell.
pub(crate) fn unacknowledged_bytes(local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    if !cfg!(target_os = "linux") {
        return None;
    }

    let opened = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(Protocol::from(NETLINK_SOCK_DIAG)));
    let mut socket = opened.inspect_err(warn_once).ok()?;

    // The kernel has answered by the time that `send` returns.
    socket.set_nonblocking(true).ok()?;
    socket.send(&request(local, remote)).ok()?;

    let mut reply = [0; SEND_QUEUE_OFFSET + 4];
    socket.read_exact(&mut reply).ok()?;
    if !reply[TYPE_OFFSET..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        return None;
    }
    reply.last_chunk().copied().map(u32::from_ne_bytes)
}

fn warn_once(error: &std::io::Error) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(%error, "cannot open a netlink socket, so a worker whose network fails can lose a job; allow AF_NETLINK");
    });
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

    // `inet_diag_sockid`, for any interface and any cookie.
    request.extend(local.port().to_be_bytes());
    request.extend(remote.port().to_be_bytes());
    for address in [local.ip(), remote.ip()] {
        match address {
            IpAddr::V4(address) => request.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => request.extend(address.octets()),
        }
    }
    request.extend([0; 4]);
    request.extend([0xff; 8]);
    request
}
