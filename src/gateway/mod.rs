//! The HTTP, Redis (RESP) and S3 frontends.
//!
//! A frontend only translates between its protocol and the `message` requests that native clients use, which it submits through
//! [`LocalClient::call`](crate::server::LocalClient::call). All protocols thus have the same guarantees (docs/use/guarantees.md).
//! Each connection runs in its own task; `accept` limits their number, and each frontend limits their memory.

mod accept;
mod authenticator;
pub(crate) mod health;
pub mod http;
pub mod json;
pub mod resp;
pub(crate) mod s3;
pub(crate) mod text;
pub(crate) mod zones;

pub use crate::auth::Token;
