//! Tracks dots that this replica may have lost: they are in its partition clock, but neither stored nor superseded.
//!
//! Normally a dot that is seen but not stored has been superseded. That inference fails after an unrepairable record or a dropped
//! partition copy. A write whose dots existed only there has had no effect, so its retry must not report success.
//!
//! This state is not persisted: dropping a copy also discards the dedup entries of earlier generations, and a data directory with
//! an unrepairable record cannot be restarted as it is.

use crate::ring::PartitionId;
use crate::vclock::{Actor, Dot, Seen};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Dots of this store's own actor that may have been lost.
#[derive(Debug, Default)]
pub(in crate::peer) struct Losses {
    of_keys: BTreeMap<(PartitionId, Bytes), Seen>,
    of_partitions: BTreeMap<PartitionId, Seen>,
}

impl Losses {
    /// Records the dots that an unrepairable record may have held.
    pub fn note_record(&mut self, place: &(PartitionId, Bytes), lost: &Seen, own: Actor) {
        self.of_keys.entry(place.clone()).or_default().union_with(&of(own, lost));
    }

    /// Records the dots that a dropped partition copy may have held.
    pub fn note_copy(&mut self, partition: PartitionId, lost: &Seen, own: Actor) {
        self.of_partitions.entry(partition).or_default().union_with(&of(own, lost));
    }

    /// True if a dot of a key may have been lost here. Requires: it is not live.
    pub fn may_hold(&self, place: &(PartitionId, Bytes), dot: Dot) -> bool {
        let lost = self.of_keys.get(place).into_iter().chain(self.of_partitions.get(&place.0));
        lost.into_iter().any(|lost| lost.contains(dot))
    }
}

fn of(actor: Actor, seen: &Seen) -> Seen {
    let mut own = Seen::new();
    seen.intervals(actor).iter().for_each(|interval| own.insert_interval(*interval));
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_own_dots_per_lost_record_and_per_dropped_partition() {
        let (own, other) = (Actor(1), Actor(2));
        let dot = |actor, counter| Dot { actor, counter };
        let place = |partition, key: &'static str| (PartitionId(partition), Bytes::from_static(key.as_bytes()));
        let seen: Seen = [dot(own, 3), dot(own, 4), dot(other, 3)].into_iter().collect();
        let mut losses = Losses::default();
        losses.note_record(&place(0, "a"), &seen, own);
        assert!(losses.may_hold(&place(0, "a"), dot(own, 4)) && !losses.may_hold(&place(0, "a"), dot(own, 5)));
        assert!(!losses.may_hold(&place(0, "a"), dot(other, 3)), "whoever issued it remembers what became of it");
        assert!(!losses.may_hold(&place(0, "b"), dot(own, 3)) && !losses.may_hold(&place(1, "a"), dot(own, 3)));
        losses.note_copy(PartitionId(0), &seen, own);
        assert!(losses.may_hold(&place(0, "b"), dot(own, 3)) && !losses.may_hold(&place(1, "b"), dot(own, 3)));
    }
}
