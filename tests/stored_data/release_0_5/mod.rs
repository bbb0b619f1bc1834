//! The data of release 0.5.0, at commit 6627877a.

pub(super) mod files;
pub(super) mod serial;
