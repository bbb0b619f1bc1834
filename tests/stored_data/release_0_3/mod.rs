//! The data of release 0.3.0, at commit 28a9865.

pub mod buckets;
pub mod contents;
mod files;
