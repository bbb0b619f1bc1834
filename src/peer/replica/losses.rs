//! Tracks dots that this replica may have lost: they are in its partition clock, but neither stored nor superseded.
//!
//! Normally a dot that is seen but not stored has been superseded. That inference fails after an unrepairable record or a dropped
//! partition copy. A write whose dots existed only there has had no effect, so its retry must not report success.
//!
//! This state is not persisted: dropping a copy also discards the dedup entries of earlier generations, and a data directory with
//! an unrepairable record cannot be restarted as it is.

use crate::ring::PartitionId;
use crate::vclock::{Actor, Dot, DotSet};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Dots of this store's own actor that may have been lost.
#[derive(Debug, Default)]
pub(in crate::peer) struct Losses {
    by_key: BTreeMap<(PartitionId, Bytes), DotSet>,
    by_partition: BTreeMap<PartitionId, DotSet>,
}

impl Losses {
    /// Records the dots that an unrepairable record may have held.
    pub fn add_record(&mut self, key_id: &(PartitionId, Bytes), lost: &DotSet, actor: Actor) {
        self.by_key.entry(key_id.clone()).or_default().union_with(&dots_by(actor, lost));
    }

    /// Records the dots that a dropped partition copy may have held.
    pub fn add_partition(&mut self, partition: PartitionId, lost: &DotSet, actor: Actor) {
        self.by_partition.entry(partition).or_default().union_with(&dots_by(actor, lost));
    }

    /// True if a dot of a key may have been lost here. Requires: it is not live.
    pub fn may_have_lost(&self, key_id: &(PartitionId, Bytes), dot: Dot) -> bool {
        let mut lost = self.by_key.get(key_id).into_iter().chain(self.by_partition.get(&key_id.0));
        lost.any(|dots| dots.contains(dot))
    }
}

fn dots_by(actor: Actor, dots: &DotSet) -> DotSet {
    let mut own = DotSet::new();
    for interval in dots.intervals(actor) {
        own.insert_interval(*interval);
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_own_dots_per_lost_record_and_per_dropped_partition() {
        let (own, other) = (Actor(1), Actor(2));
        let dot = |actor, counter| Dot { actor, counter };
        let key_id = |partition, key: &'static str| (PartitionId(partition), Bytes::from_static(key.as_bytes()));
        let seen: DotSet = [dot(own, 3), dot(own, 4), dot(other, 3)].into_iter().collect();
        let mut losses = Losses::default();
        losses.add_record(&key_id(0, "a"), &seen, own);
        assert!(losses.may_have_lost(&key_id(0, "a"), dot(own, 4)) && !losses.may_have_lost(&key_id(0, "a"), dot(own, 5)));
        assert!(!losses.may_have_lost(&key_id(0, "a"), dot(other, 3)), "only this actor's dots are tracked");
        assert!(!losses.may_have_lost(&key_id(0, "b"), dot(own, 3)) && !losses.may_have_lost(&key_id(1, "a"), dot(own, 3)));
        losses.add_partition(PartitionId(0), &seen, own);
        assert!(losses.may_have_lost(&key_id(0, "b"), dot(own, 3)) && !losses.may_have_lost(&key_id(1, "b"), dot(own, 3)));
    }
}
