//! Access control without I/O: tokens, the rights that they grant, and the table of them that every peer holds.
//!
//! docs/operate/security.md has the threat model. `server::access` applies these rules to connections.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod grant;
mod request;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod text_file;
mod token;

#[cfg(feature = "cli")]
pub(crate) use crate::message::bucket_key::is_bucket_key;
pub(crate) use crate::message::bucket_key::{BUCKETS_ROOT, BucketKey, Role, UPLOADS_ROOT, is_bucket_name};
pub use grant::{Action, Grant, Rights};
pub use request::{AccessReply, AccessRequest, SecurityReport, TlsReport, Validity};
pub(crate) use table::{CreateError, Extras};
pub use table::{TokenRecord, TokenSync, TokenTable};
pub use token::{S3Secret, Token, TokenError, TokenHash};
