//! TCP connections with optional TLS, for all listeners and diallers.
//!
//! `socket` has the halves of a connection, `session` their shared TLS state, and `establish` the handshakes. `client_tls`,
//! `server_tls` and `frontend_tls` build the configurations, each around an `identity`. `pem` parses their files, and `pem_files`
//! notices when they are replaced. `redis_tls` and `redis_verifier` have the wider rules for dialling a Redis server.

mod client_tls;
#[cfg(feature = "server")]
pub(crate) mod close_probe;
mod error;
mod establish;
#[cfg(feature = "server")]
mod frontend_tls;
mod identity;
mod linger;
mod pem;
#[cfg(feature = "server")]
mod pem_files;
#[cfg(feature = "cli")]
mod redis_tls;
#[cfg(feature = "cli")]
mod redis_verifier;
#[cfg(all(feature = "server", target_os = "linux"))]
pub(crate) mod send_queue;
#[cfg(all(feature = "server", not(target_os = "linux")))]
pub(crate) mod send_queue {
    /// Other systems cannot tell, so only a reset counts as a loss.
    pub(crate) fn unacknowledged_bytes(tcp: &tokio::net::TcpStream) -> u64 {
        if tcp.peer_addr().is_ok() { 0 } else { u64::MAX }
    }
}
#[cfg(feature = "server")]
mod server_tls;
mod session;
mod socket;
pub(crate) mod tcp;
#[cfg(feature = "cli")]
#[cfg(test)]
mod tests;

pub use client_tls::ClientTls;
pub use error::TlsError;
pub(crate) use establish::{accept, connect, host_of};
#[cfg(feature = "server")]
pub use frontend_tls::FrontendTls;
pub(crate) use identity::FrontendCertificate;
pub use linger::linger;
pub(crate) use pem::{certificates, read_pem};
#[cfg(feature = "cli")]
pub(crate) use redis_tls::{RedisTls, Verification};
#[cfg(feature = "server")]
pub use server_tls::{ServerTls, TlsFiles};
pub(crate) use socket::{Reader, Socket, Writer};
