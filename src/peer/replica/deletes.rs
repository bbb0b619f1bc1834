//! The amounts that this replica has reported to a delete, and that this peer must therefore not compact.
//!
//! The delete's second round removes the dots that were reported. An amount that was compacted in between would have a new dot, and
//! bring back the whole count.

use crate::broken::mutant;
use crate::limits::DELETE_HOLD_MS;
use crate::vclock::{Actor, Dot, DotSet, Entry, Kind};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(in crate::peer) struct ReportedAmounts {
    /// By key: the last of this peer's amounts, and when its hold ends (monotonic milliseconds).
    holds: BTreeMap<Bytes, (Dot, u64)>,
    /// The ends of the holds, in order.
    ends: VecDeque<(u64, Bytes)>,
}

impl ReportedAmounts {
    /// Records that a delete is told of these versions of an entry. Any other write may be told too, but only of those that it
    /// replaces.
    pub fn record(&mut self, key: &[u8], entry: &Entry, reported: &[Dot], own: Actor, now_ms: u64) {
        mutant!(DeletedAmountsFolded, return);
        let reported = DotSet::from_iter(reported.iter().copied().filter(|dot| dot.actor == own));
        let amounts = entry.live().iter().filter(|version| version.kind == Kind::Amount && reported.contains(version.dot));
        let Some(last) = amounts.map(|version| version.dot).max() else { return };

        while let Some((end_ms, ended)) = self.ends.pop_front_if(|(end_ms, _)| *end_ms <= now_ms) {
            if self.holds.get(&ended).is_some_and(|(_, until_ms)| *until_ms == end_ms) {
                self.holds.remove(&ended);
            }
        }

        // The key may be a slice of a socket buffer.
        let key = Bytes::copy_from_slice(key);
        let last = self.last(&key, now_ms).map_or(last, |earlier| earlier.max(last));
        self.holds.insert(key.clone(), (last, now_ms + DELETE_HOLD_MS));
        self.ends.push_back((now_ms + DELETE_HOLD_MS, key));
    }

    /// The last of this peer's amounts that a delete may be about to remove.
    pub fn last(&self, key: &[u8], now_ms: u64) -> Option<Dot> {
        self.holds.get(key).filter(|(_, until_ms)| now_ms < *until_ms).map(|(dot, _)| *dot)
    }
}
