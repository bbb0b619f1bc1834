//! The write-ahead log (WAL): its records, segments and writer.

pub(super) mod corrupt_range;
pub(super) mod error;
pub(super) mod fields;
pub(super) mod flush;
pub(super) mod frame;
pub(super) mod job;
pub(super) mod location;
pub(super) mod moves;
mod pool;
pub(super) mod reader;
pub(super) mod record;
pub(super) mod segment;
mod tail;
pub(super) mod torn_write;
pub(super) mod unsynced;
pub(super) mod writer;
