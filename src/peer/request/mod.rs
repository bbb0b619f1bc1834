//! The coordinator role: admits and routes client requests, and drives their quorum state machines.

mod admit;
pub(super) mod digest_read;
mod fast_get;
mod fast_put;
mod forward;
mod hedge;
pub(super) mod operation;
mod read;
pub(super) mod table;
#[cfg(test)]
mod tests;
mod why;
pub(super) mod write;
