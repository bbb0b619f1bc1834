//! The history of conditional read-modify-write updates, and its checker.
//!
//! A *cell* is a key, a field or a path. Its value is an amount and the id of the update that wrote it, and each update records the
//! values that it read. So the final value leads back through exactly those updates that took effect: the cell's *lineage*. It must
//! contain every acknowledged update, and none that was refused.

use super::lines;
use super::outcome::{Call, Failure, Outcome};
use crate::chaos::cluster::name;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The value of a cell, stored as `AMOUNT:UPDATE`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub amount: i64,
    /// 0 for the initial value.
    pub update: u64,
}

impl Version {
    pub fn parse(text: &str) -> Result<Version, Failure> {
        let parse = || {
            let (amount, update) = text.split_once(':')?;
            Some(Version { amount: amount.parse().ok()?, update: update.parse().ok()? })
        };
        parse().ok_or_else(|| Failure::unexpected(text))
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.amount, self.update)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub cell: usize,
    pub read: Version,
    pub written: Version,
}

impl Change {
    pub fn new(cell: usize, read: Version, added: i64, update: u64) -> Change {
        Change { cell, read, written: Version { amount: read.amount + added, update } }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Update {
    pub changes: Vec<Change>,
    pub call: Call,
}

/// A linearizable read.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub peer: usize,
    pub sent: Duration,
    /// By cell.
    pub versions: BTreeMap<usize, Version>,
}

#[derive(Clone, Default)]
pub(super) struct History {
    pub updates: Vec<Update>,
    pub reads: Vec<Read>,
}

/// The position of each version in a cell's lineage; 0 is the newest.
type Lineage = BTreeMap<Version, usize>;

impl History {
    /// Checks that the updates and reads explain the `last` value of each cell.
    pub fn check(&self, initial: Version, last: &[Version]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut lineages = Vec::new();
        for (cell, last) in last.iter().enumerate() {
            match self.lineage(cell, initial, *last) {
                Ok(lineage) => lineages.push(lineage),
                Err(version) => return vec![format!("cell {cell} has held {version:?}, which no update wrote")],
            }
            violations.extend(self.lost_updates(cell, &lineages[cell], *last));
            violations.extend(self.stale_reads(cell, &lineages[cell]));
        }
        for update in &self.updates {
            let applied = update.changes.iter().filter(|change| lineages[change.cell].contains_key(&change.written)).count();
            match update.call.outcome {
                Outcome::NotDone if applied > 0 => violations.push(format!("a refused update took effect: {update:?}")),
                Outcome::Unknown if applied > 0 && applied < update.changes.len() => {
                    violations.push(format!("only part of an update took effect: {update:?}"));
                }
                _ => {}
            }
        }
        violations.extend(self.dirty_reads(initial));
        violations
    }

    /// Checks that the amounts add up to `total` in every read, and at the end.
    pub fn check_total(&self, total: i64, last: &[Version]) -> Vec<String> {
        let is_wrong = |read: &&Read| read.versions.values().map(|version| version.amount).sum::<i64>() != total;
        let wrong = self.reads.iter().find(is_wrong).map(|read| format!("the total is not {total} in {read:?}"));
        let sum: i64 = last.iter().map(|version| version.amount).sum();
        wrong.into_iter().chain((sum != total).then(|| format!("the final total is {sum} instead of {total}"))).collect()
    }

    pub fn to_text(&self) -> String {
        lines(&self.updates) + &lines(&self.reads)
    }

    fn changes(&self, cell: usize) -> impl Iterator<Item = (&Change, &Call)> {
        let all = self.updates.iter().flat_map(|update| update.changes.iter().map(|change| (change, &update.call)));
        all.filter(move |(change, _)| change.cell == cell)
    }

    /// Fails with a version that has no origin.
    fn lineage(&self, cell: usize, initial: Version, last: Version) -> Result<Lineage, Version> {
        let mut parents: BTreeMap<Version, Version> = self.changes(cell).map(|(change, _)| (change.written, change.read)).collect();
        let (mut lineage, mut version) = (Lineage::from([(last, 0)]), last);
        while version != initial {
            version = parents.remove(&version).ok_or(version)?;
            lineage.insert(version, lineage.len());
        }
        Ok(lineage)
    }

    fn lost_updates(&self, cell: usize, lineage: &Lineage, last: Version) -> Option<String> {
        let acknowledged = || self.changes(cell).filter(|(_, call)| call.is_acknowledged());
        let lost: Vec<_> = acknowledged().filter(|(change, _)| !lineage.contains_key(&change.written)).collect();
        let (first, lost, all) = (lost.first()?, lost.len(), acknowledged().count());
        Some(format!("LOST {lost} of {all} acknowledged updates, which left the amount {}; the first is {first:?}", last.amount))
    }

    fn stale_reads(&self, cell: usize, lineage: &Lineage) -> Option<String> {
        let acknowledged = self.changes(cell).filter(|(_, call)| call.is_acknowledged());
        let committed: Vec<_> =
            acknowledged.filter_map(|(change, call)| Some((change, call, lineage.get(&change.written)?))).collect();
        self.reads.iter().find_map(|read| {
            let version = read.versions.get(&cell)?;
            let subject = || format!("a linearizable read at {}, sent at {:.3?}, found {version:?}", name(read.peer), read.sent);
            let Some(position) = lineage.get(version) else {
                return Some(format!("{} in cell {cell}, which the final value does not descend from", subject()));
            };
            let (change, call, _) = committed.iter().find(|(_, call, newer)| call.ended < read.sent && *newer < position)?;
            Some(format!("{} and missed {change:?}, {call:?}", subject()))
        })
    }

    /// A plain read may be stale, but its value must come from an update that may have applied.
    fn dirty_reads(&self, initial: Version) -> Vec<String> {
        let changes = || self.updates.iter().flat_map(|update| update.changes.iter().map(move |change| (change, update)));
        let may_exist: BTreeMap<_, _> =
            changes().map(|(change, update)| ((change.cell, change.written), update.call.may_apply())).collect();
        let dirty =
            changes().filter(|(change, _)| change.read != initial && may_exist.get(&(change.cell, change.read)) != Some(&true));
        dirty.map(|(_, update)| format!("a value that was refused or never written was read by {update:?}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::{Acknowledged, NotDone, Unknown};

    const INITIAL: Version = version(10, 0);
    const LAST: [Version; 2] = [version(7, 4), version(13, 4)];

    const fn version(amount: i64, update: u64) -> Version {
        Version { amount, update }
    }

    /// Transfers of 1 between two cells, of which 1, 2 and 4 took effect.
    fn history() -> History {
        let transfer = |id: u64, (moved, parent): (i64, u64), outcome| Update {
            changes: vec![Change::new(0, version(10 - moved, parent), -1, id), Change::new(1, version(10 + moved, parent), 1, id)],
            call: Call::at(id * 10, outcome),
        };
        let updates = vec![
            transfer(1, (0, 0), Acknowledged),
            transfer(2, (1, 1), Unknown),
            transfer(3, (1, 1), Unknown),
            transfer(4, (2, 2), Acknowledged),
            transfer(5, (2, 2), NotDone),
        ];
        let versions = BTreeMap::from([(0, version(9, 1)), (1, version(11, 1))]);
        History { updates, reads: vec![Read { peer: 0, sent: Duration::from_millis(35), versions }] }
    }

    fn assert_found(expected: &str, last: [Version; 2], falsify: impl FnOnce(&mut History)) {
        let mut history = history();
        falsify(&mut history);
        let violations = [history.check(INITIAL, &last), history.check_total(20, &last)].concat();
        assert!(violations.iter().any(|violation| violation.contains(expected)), "{expected}: {violations:?}");
    }

    #[test]
    fn unknown_updates_may_or_may_not_apply() {
        assert_eq!([history().check(INITIAL, &LAST), history().check_total(20, &LAST)].concat(), Vec::<String>::new());
    }

    #[test]
    fn falsified_updates_are_found() {
        assert_found("LOST 1 of 3", LAST, |history| history.updates[2].call.outcome = Acknowledged);
        assert_found("LOST 1 of 2", [version(8, 2), version(12, 2)], |_| ());
        assert_found("a refused update took effect", LAST, |history| history.updates[1].call.outcome = NotDone);
        assert_found("only part", [LAST[0], version(12, 2)], |history| history.updates[3].call.outcome = Unknown);
        assert_found("the final total is 19", [LAST[0], version(12, 2)], |_| ());
        assert_found("no update wrote", [version(6, 4), LAST[1]], |_| ());
    }

    #[test]
    fn falsified_reads_are_found() {
        assert_found("and missed", LAST, |history| history.reads[0].sent = Duration::from_millis(45));
        assert_found("does not descend", LAST, |history| history.reads[0].versions.extend([(0, version(8, 3))]));
        assert_found("the total is not 20", LAST, |history| history.reads[0].versions.extend([(0, version(8, 2))]));
        assert_found("refused or never written", LAST, |history| history.updates[2].changes[0].read = version(7, 5));
    }
}
