//! Background work: compaction, scrubbing, corruption repair, disk space monitoring and unloading of idle partitions.

pub(super) mod compaction;
pub(super) mod context;
pub(super) mod repair;
pub(super) mod scrub;
pub(super) mod space;
pub(super) mod unload;
