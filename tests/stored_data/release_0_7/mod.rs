//! The data of release 0.7.0, at commit 93b9aae0.

mod feed;
mod files;
