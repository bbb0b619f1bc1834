//! The data of release 0.6.0, at commit 42ca130c.

mod buckets;
pub(super) mod contents;
pub(super) mod files;
mod serial;
