//! The time by which a write deletes the expired values that it finds.

use crate::vclock::{CheckedTime, DotSet, Entry, Kind};

/// A Unix time by which a draft or a transaction deletes expired values. Other modules can make one only from a [`CheckedTime`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cutoff {
    unix_ms: u64,
}

impl From<CheckedTime> for Cutoff {
    fn from(time: CheckedTime) -> Cutoff {
        Cutoff { unix_ms: time.unix_ms() }
    }
}

impl Cutoff {
    /// For values that no peer stores: the private copy of a dry run.
    pub(super) fn unchecked(unix_ms: u64) -> Cutoff {
        Cutoff { unix_ms }
    }

    pub(super) fn unix_ms(self) -> u64 {
        self.unix_ms
    }

    /// The values that are obsolete at the cutoff, with their markers. Deadlines and counter TTLs are left out: they also hide
    /// values that this entry lacks.
    pub(crate) fn expired_dots(self, entry: &Entry) -> DotSet {
        let expiries = entry.expiries();
        if !entry.live().iter().any(|version| expiries.has_expired(version, self.unix_ms)) {
            return DotSet::new();
        }

        let marked: DotSet = entry.marked_dots().collect();
        let mut expired = Vec::new();
        for version in entry.live() {
            let is_marker = (version.is_key_expiry() && !version.is_deadline()) || marked.contains(version.dot);
            if (version.kind != Kind::Term || is_marker) && expiries.obsolete_at(entry.live(), version).has_passed(self.unix_ms) {
                expired.push(version.dot);
            }
        }
        expired.into_iter().collect()
    }
}
