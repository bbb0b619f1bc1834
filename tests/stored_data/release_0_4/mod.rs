//! The data of release 0.4.0, at commit 04bad0d4.

pub(super) mod buckets;
pub(super) mod contents;
pub(super) mod databases;
mod files;
