//! The write-ahead log (WAL): its records, segments and writer.

pub(super) mod corrupt_range;
pub(super) mod frame;
pub(super) mod location;
pub(super) mod moves;
mod pool;
pub(super) mod record;
pub(super) mod segment;
mod tail;
pub(super) mod writer;
