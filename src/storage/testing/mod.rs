//! Test support.

pub(super) mod harness;
pub(crate) mod memory_disk;
