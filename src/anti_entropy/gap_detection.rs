//! Finds the open clock gaps of a partition.

use super::ClockGap;
use crate::ring::PartitionId;
use crate::storage::Store;
use crate::vclock::{Actor, DotSet};
use std::collections::BTreeSet;

/// Explicit contexts per partition that are scanned for gaps. Any others wait until the gaps in these are sealed.
const CONTEXTS_SCANNED_MAX: usize = 256;

/// Applies `gap_of` to each actor of a partition and returns the gaps that are open.
pub(crate) fn find_open_gaps(store: &Store, partition: PartitionId, gap_of: impl Fn(Actor) -> Option<ClockGap>) -> Vec<ClockGap> {
    let clock = store.clock(partition);
    let contexts: Vec<&DotSet> = store.contexts_of(partition).take(CONTEXTS_SCANNED_MAX).collect();
    let actors: BTreeSet<Actor> =
        clock.runs().chain(contexts.iter().flat_map(|context| context.runs())).map(|(actor, _)| actor).collect();
    actors.into_iter().filter_map(gap_of).filter(|gap| gap.is_open(clock, contexts.iter().copied())).collect()
}
