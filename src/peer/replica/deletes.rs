//! The amounts that this replica has reported to a delete, and that this peer must therefore not compact.
//!
//! The delete's second round removes the dots that were reported. An amount that was compacted in between would have a new dot, and
//! bring back the whole count.

use crate::broken::mutant;
use crate::consensus::Register;
use crate::limits::DELETE_HOLD_MS;
use crate::vclock::version::Version;
use crate::vclock::{Actor, Dot, DotSet, Entry, Kind, unpack};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(in crate::peer) struct ReportedAmounts {
    holds: BTreeMap<Bytes, CompactionHold>,
    /// The ends of the holds, in order.
    ends: VecDeque<(u64, Bytes)>,
}

#[derive(Debug, Default)]
struct CompactionHold {
    /// The last reported amount of each actor.
    last: SmallVec<Dot, 1>,
    /// Monotonic milliseconds.
    until_ms: u64,
}

impl ReportedAmounts {
    /// Records that a delete is told of those `versions` whose dots are `reported`. Any other write may be told too, but only of
    /// those that it replaces.
    pub fn record(&mut self, key: &[u8], versions: &[Version], reported: &[Dot], now_ms: u64) {
        mutant!(DeletedAmountsFolded, return);
        let reported = DotSet::from_iter(reported.iter().copied());
        let mut amounts =
            versions.iter().filter(|version| version.kind == Kind::Amount && reported.contains(version.dot)).peekable();
        if amounts.peek().is_none() {
            return;
        }

        while let Some((end_ms, ended)) = self.ends.pop_front_if(|(end_ms, _)| *end_ms <= now_ms) {
            if self.holds.get(&ended).is_some_and(|hold| hold.until_ms == end_ms) {
                self.holds.remove(&ended);
            }
        }

        // The key may be a slice of a socket buffer.
        let key = Bytes::copy_from_slice(key);
        let hold = self.holds.entry(key.clone()).or_default();
        for &Version { dot, .. } in amounts {
            match hold.last.iter_mut().find(|last| last.actor == dot.actor) {
                Some(last) => *last = dot.max(*last),
                None => hold.last.push(dot),
            }
        }
        hold.until_ms = now_ms + DELETE_HOLD_MS;
        self.ends.push_back((hold.until_ms, key));
    }

    /// The last of an actor's amounts that a delete may be about to remove.
    pub fn last(&self, key: &[u8], actor: Actor, now_ms: u64) -> Option<Dot> {
        self.holds.get(key).filter(|hold| now_ms < hold.until_ms)?.last.iter().copied().find(|dot| dot.actor == actor)
    }
}

/// The amounts of a key that transactions have proposed, and that the replica has yet to apply. They may include its live ones.
pub(super) fn proposed_amounts(register: &Register, key: &[u8], entry: &Entry, clock: &DotSet) -> Vec<Version> {
    mutant!(ProposedAmountsUnreported, return Vec::new());
    let deltas = register.unsettled().iter().filter(|delta| delta.key == key).filter_map(|delta| unpack(&delta.entry).ok());
    let is_new = |version: &Version| !entry.has_seen(version.dot) && !clock.contains(version.dot);
    deltas.flat_map(|delta| delta.split().0).filter(|version| version.kind == Kind::Amount && is_new(version)).collect()
}
