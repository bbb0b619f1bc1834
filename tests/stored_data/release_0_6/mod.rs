//! The data of release 0.6.0, at commit 42ca130c.

mod buckets;
mod contents;
mod files;
mod serial;
