//! The data of release 0.2.0, at commit 0969e6e.

pub mod contents;
mod files;
