//! TCP connections with optional TLS, for all listeners and diallers.
//!
//! `socket` has the halves of a connection, `session` their shared TLS state, and `establish` the handshakes. `client_tls`,
//! `server_tls` and `frontend_tls` build the configurations, each around an `identity`. `pem` parses their files, and `pem_files`
//! notices when they are replaced.

mod client_tls;
mod error;
mod establish;
mod frontend_tls;
mod identity;
mod linger;
mod pem;
mod pem_files;
mod server_tls;
mod session;
mod socket;
pub(crate) mod tcp;
#[cfg(test)]
mod tests;

pub use client_tls::ClientTls;
pub use error::TlsError;
pub(crate) use establish::{accept, connect, host_of};
pub use frontend_tls::FrontendTls;
pub(crate) use identity::FrontendCertificate;
pub use linger::linger;
pub(crate) use pem::{certificates, read_pem};
pub use server_tls::{ServerTls, TlsFiles};
pub(crate) use socket::{Reader, Socket, Writer};
