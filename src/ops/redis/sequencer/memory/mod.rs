//! The memory rules of the serial databases.
//!
//! The `budget` sets the limit from the `usage` of all peers. `room` applies it to each write of a batch or an `import`, and gives
//! `job_records` more. `eviction` keeps caches below it, and the `defragmenter` returns the pages that a copy wastes. A reply takes
//! its memory through a `reply_room`.

pub(super) mod budget;
pub(super) mod defragmenter;
pub(super) mod eviction;
pub(super) mod import;
pub(super) mod job_records;
pub(super) mod reply_room;
pub(super) mod room;
pub(super) mod usage;
