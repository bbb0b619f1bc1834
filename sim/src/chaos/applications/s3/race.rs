//! The history of one key that several clients create with `If-None-Match`, and its checker.

use super::register::{History, INITIAL_ID};
use crate::chaos::applications::outcome::Call;
use std::collections::BTreeSet;

#[derive(Clone, Default, Debug)]
pub(super) struct Race {
    /// The history's initial value stands for the absence of the key.
    pub history: History,
    /// The writes that were refused because the key existed.
    pub losers: Vec<Call>,
}

impl Race {
    /// Requires: the last read followed all writes.
    pub fn check(&self) -> Vec<String> {
        let History { writes, reads } = &self.history;
        let acknowledged = writes.iter().filter(|(_, call)| call.is_acknowledged()).map(|(id, _)| *id);
        let winners: BTreeSet<u64> =
            acknowledged.chain(reads.iter().map(|read| read.found)).filter(|id| *id != INITIAL_ID).collect();
        if winners.len() > 1 {
            return vec![format!("{} WINNERS, {winners:?}, among {writes:?}", winners.len())];
        }
        let mut violations = self.history.check();
        let winner = winners.first().and_then(|id| writes.get(id));
        for loser in &self.losers {
            if winner.is_none_or(|winner| loser.ended < winner.sent) {
                violations.push(format!("a write was refused although the key did not exist: {loser:?}"));
            } else if let Some(read) = reads.iter().find(|read| read.found == INITIAL_ID && loser.ended < read.sent) {
                violations.push(format!("STALE read: {read:?} found no key, although it had existed for {loser:?}"));
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::super::register::Read;
    use super::*;
    use crate::chaos::applications::outcome::Outcome::{self, Acknowledged, NotDone, Unknown};
    use std::time::Duration;

    /// Writes 10 and 20 are sent at those times in milliseconds. Reads follow at 30, 40 and so on.
    fn violations(outcomes: [Outcome; 2], found: &[u64]) -> String {
        let writes = [(10, Call::at(10, outcomes[0])), (20, Call::at(20, outcomes[1]))];
        let times = (3..).map(|step| Duration::from_millis(10 * step));
        let reads = times.zip(found).map(|(time, found)| Read { peer: 0, sent: time, ended: time, found: *found }).collect();
        let losers = writes.iter().map(|(_, call)| *call).filter(|call| !call.may_apply()).collect();
        Race { history: History { writes: writes.into(), reads }, losers }.check().join("\n")
    }

    #[test]
    fn an_unknown_write_may_win_or_lose() {
        assert_eq!(violations([Acknowledged, NotDone], &[10, 10]), "");
        assert_eq!(violations([Unknown, NotDone], &[10]), "");
        assert_eq!(violations([Unknown, Acknowledged], &[20]), "");
        assert_eq!(violations([Unknown, Unknown], &[0, 20]), "");
        assert_eq!(violations([Unknown, Unknown], &[0]), "");
    }

    #[test]
    fn falsified_races_are_found() {
        assert!(violations([Acknowledged, Acknowledged], &[20]).starts_with("2 WINNERS"));
        assert!(violations([Acknowledged, Unknown], &[20]).starts_with("2 WINNERS"));
        assert!(violations([Unknown, Unknown], &[10, 20]).starts_with("2 WINNERS"));
        assert!(violations([Acknowledged, Unknown], &[0]).starts_with("STALE"));
        assert!(violations([Unknown, NotDone], &[0, 10]).starts_with("STALE"));
        assert!(violations([Unknown, NotDone], &[20]).contains("refused, later or missing"));
        assert!(violations([Unknown, NotDone], &[0]).contains("did not exist"));
        assert!(violations([NotDone, Acknowledged], &[20]).contains("did not exist"));
    }
}
