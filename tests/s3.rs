//! The S3 frontend, on real peers. Stock clients cover ordinary use; the other modules use a raw client.

mod bookkeeping;
mod clients;
mod conditions;
pub mod contents;
mod frontends;
mod limits;
mod prefixes;
mod refusals;
mod space;
#[cfg(target_os = "linux")]
mod unfinished;
