//! The history of one object whose writes all differ, and a check that it is linearizable.
//!
//! A write and the reads that found it must be adjacent in the order of all operations. One such group must precede another if any
//! of its operations ended before any of the other's was sent. The history is linearizable unless two groups must precede each other,
//! or a read precedes its own write.

use crate::chaos::applications::outcome::Call;
use crate::chaos::cluster::name;
use std::collections::BTreeMap;
use std::time::Duration;

/// The id of the value that the object has before the history begins.
pub(super) const INITIAL_ID: u64 = 0;

#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub peer: usize,
    pub sent: Duration,
    pub ended: Duration,
    /// The id of a write.
    pub found: u64,
}

#[derive(Clone, Default, Debug)]
pub(super) struct History {
    /// By id.
    pub writes: BTreeMap<u64, Call>,
    pub reads: Vec<Read>,
}

/// A write and its reads.
#[derive(Clone, Copy)]
struct Group {
    first_end: Duration,
    last_start: Duration,
}

impl History {
    pub fn check(&self) -> Vec<String> {
        let mut groups = BTreeMap::from([(INITIAL_ID, Group { first_end: Duration::ZERO, last_start: Duration::ZERO })]);
        for (id, call) in self.writes.iter().filter(|(_, call)| call.may_apply()) {
            // A write with an unknown outcome may apply at any later time.
            let first_end = if call.is_acknowledged() { call.ended } else { Duration::MAX };
            groups.insert(*id, Group { first_end, last_start: call.sent });
        }
        let mut violations = Vec::new();
        for read in &self.reads {
            let write = self.writes.get(&read.found);
            match groups.get_mut(&read.found) {
                Some(group) if write.is_none_or(|write| write.sent <= read.ended) => {
                    *group = Group { first_end: group.first_end.min(read.ended), last_start: group.last_start.max(read.sent) };
                }
                _ => violations.push(format!("{} a refused, later or missing write: {write:?}", read.describe())),
            }
        }
        for (id, group) in &groups {
            let is_interleaved = |other: &Group| group.first_end < other.last_start && other.first_end < group.last_start;
            if let Some((other_id, other)) = groups.range(id + 1..).find(|(_, other)| is_interleaved(other)) {
                violations.push(format!("STALE read: {}, and {}", group.describe(*id), other.describe(*other_id)));
            }
        }
        violations
    }
}

impl Read {
    fn describe(&self) -> String {
        format!("a read at {}, sent at {:.3?}, found {},", name(self.peer), self.sent, self.found)
    }
}

impl Group {
    fn describe(self, id: u64) -> String {
        format!("write {id} had applied by {:.3?} and was current after {:.3?}", self.first_end, self.last_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::applications::outcome::Outcome::{Acknowledged, NotDone, Unknown};

    /// Each read is its time in milliseconds and what it found. Write N is sent at N milliseconds.
    fn violations(reads: &[(u64, u64)]) -> String {
        let writes = [(10, Acknowledged), (20, Unknown), (30, Acknowledged), (40, NotDone)];
        let read = |&(ms, found): &(u64, u64)| Read {
            peer: 0,
            sent: Duration::from_millis(ms),
            ended: Duration::from_millis(ms + 1),
            found,
        };
        let writes = writes.map(|(id, outcome)| (id, Call::at(id, outcome))).into();
        History { writes, reads: reads.iter().map(read).collect() }.check().join("\n")
    }

    #[test]
    fn an_unknown_write_may_apply_at_once_late_or_never() {
        assert_eq!(violations(&[(5, 0), (10, 0), (15, 10), (25, 20), (50, 30)]), "");
        assert_eq!(violations(&[(25, 10), (35, 30), (50, 20)]), "");
        assert_eq!(violations(&[(10, 10), (25, 10), (50, 30)]), "");
    }

    #[test]
    fn falsified_reads_are_found() {
        for reads in [&[(15, 0)][..], &[(35, 10)], &[(22, 20), (25, 10)], &[(25, 20), (50, 20)], &[(35, 20), (50, 30)]] {
            assert!(violations(reads).starts_with("STALE"), "{reads:?}");
        }
        for read in [(50, 40), (15, 30), (50, 7)] {
            assert!(violations(&[read]).contains("refused, later or missing"), "{read:?}");
        }
    }
}
