//! Reads the sizes of the large objects that keys hold, for eviction.

use super::{Replica, Task};
use crate::message::Manifest;
use crate::peer::env::Cx;
use crate::ring::PartitionId;
use bytes::Bytes;

impl Replica {
    /// Adds the key to `object_sizes`, at the latest when it is no longer held. An unreadable key is left out.
    pub fn measure_objects(&mut self, cx: &mut Cx<'_>, partition: PartitionId, key: Bytes) {
        match self.check_ready(partition, &key).and_then(|()| Ok(self.store.read(partition, &key)?)) {
            Ok((entry, _)) => _ = self.object_sizes.insert(key, Manifest::total_length(entry.live())),
            Err(blocked) => _ = self.defer(cx, partition, Task::MeasureObjects(key), blocked),
        }
    }
}
