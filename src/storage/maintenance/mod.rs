//! Background work: compaction, scrubbing, corruption repair, disk space monitoring, and defragmenting and unloading tries.

pub(super) mod compaction;
pub(super) mod context;
pub(super) mod defragment;
pub(super) mod repair;
pub(super) mod scrub;
pub(super) mod space;
pub(super) mod unload;
