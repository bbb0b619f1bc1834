//! Socket options shared by the native protocol's client and server.

use socket2::{SockRef, TcpKeepalive};
use std::time::Duration;
use tokio::net::TcpStream;

/// With these, the kernel closes an idle connection 19 seconds after the remote host vanishes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);
const KEEPALIVE_PROBES: u32 = 3;

/// Disables Nagle's algorithm and enables keepalive. Errors are ignored: the connection works without either.
pub fn configure(stream: &TcpStream) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL).with_retries(KEEPALIVE_PROBES);
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

/// Applies the keepalive deadline to unacknowledged data too (Linux only).
///
/// Gossip keeps data in flight on a link, which suspends keepalive. The kernel would retransmit for some 15 minutes, at intervals
/// of up to two minutes, and the link would not be redialled meanwhile.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub fn limit_retransmission(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(stream).set_tcp_user_timeout(Some(KEEPALIVE_IDLE + KEEPALIVE_INTERVAL * KEEPALIVE_PROBES));
}

/// Makes writes block once the kernel has this many bytes that it cannot send yet (Linux only). Later data can then overtake the
/// rest.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub fn limit_unsent(stream: &TcpStream, bytes: usize) {
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(bytes as u32);
}
