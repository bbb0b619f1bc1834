//! Test support, and the check of the documented formats.

mod formats;
pub(super) mod harness;
pub(crate) mod memory_disk;
