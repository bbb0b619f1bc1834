//! The changes of a collection's expiry, the expiries that its members were seen with, and their checker.
//!
//! Every change sets a later time than the one before, so a member's expiry identifies its origin. A member that is written
//! concurrently with a change may keep the old expiry, or have none. That must not spread to members that are written afterwards.

use super::lines;
use super::outcome::{Call, Outcome};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    /// Unix milliseconds; `None` for PERSIST.
    pub expiry_ms: Option<u64>,
    pub call: Call,
    pub is_atomic: bool,
}

impl Change {
    /// True if a majority of the owners acknowledged it, so that every later read of a majority sees it.
    fn is_settled(&self) -> bool {
        self.call.is_acknowledged() && (self.is_atomic || self.call.is_calm)
    }
}

/// A member that has an expiry.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub member: String,
    pub expiry_ms: u64,
    /// The request that gave it the expiry, or found it, saw all changes that had settled by this time. `None` if a fallback node
    /// may have answered its read.
    pub current_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct History {
    /// Sequential.
    pub changes: Vec<Change>,
    pub observations: Vec<Observation>,
}

impl History {
    pub fn check(&self) -> Vec<String> {
        self.observations.iter().filter_map(|observation| self.violation(observation)).collect()
    }

    fn violation(&self, Observation { member, expiry_ms, current_at }: &Observation) -> Option<String> {
        let Some(index) = self.changes.iter().position(|change| change.expiry_ms == Some(*expiry_ms)) else {
            return Some(format!("{member} expires at {expiry_ms}, which the key never did"));
        };
        let origin = &self.changes[index];
        if origin.call.outcome == Outcome::NotDone {
            return Some(format!("{member} has the expiry of a refused change: {origin:?}"));
        }
        let current_at = current_at.filter(|_| origin.is_settled())?;
        let successor = self.changes[index + 1..].iter().find(|change| change.is_settled() && change.call.ended < current_at)?;
        Some(format!("{member} got or kept the expiry of {origin:?} at {current_at:.3?}, after {successor:?}"))
    }

    pub fn to_text(&self) -> String {
        lines(&self.changes) + &lines(&self.observations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::{Acknowledged, NotDone, Unknown};

    fn history(expire: Outcome, persist: Outcome, is_atomic: bool) -> History {
        let change = |expiry_ms, at, outcome| Change { expiry_ms, call: Call::at(at, outcome), is_atomic };
        History { changes: vec![change(Some(500), 10, expire), change(None, 20, persist)], observations: Vec::new() }
    }

    fn violations(mut history: History, expiry_ms: u64, current_at_ms: Option<u64>) -> String {
        history.observations.push(Observation {
            member: "m".into(),
            expiry_ms,
            current_at: current_at_ms.map(Duration::from_millis),
        });
        history.check().join("\n")
    }

    #[test]
    fn an_old_expiry_is_explained_by_a_race_a_stale_read_or_an_unsettled_change() {
        assert_eq!(violations(history(Acknowledged, Acknowledged, true), 500, Some(20)), "");
        assert_eq!(violations(history(Acknowledged, Acknowledged, true), 500, None), "");
        assert_eq!(violations(history(Acknowledged, Acknowledged, false), 500, Some(30)), "");
        assert_eq!(violations(history(Unknown, Acknowledged, true), 500, Some(30)), "");
        assert_eq!(violations(history(Acknowledged, Unknown, true), 500, Some(30)), "");
    }

    #[test]
    fn falsified_expiries_are_found() {
        assert!(violations(history(Acknowledged, Acknowledged, true), 500, Some(30)).contains("got or kept"));
        assert!(violations(history(Acknowledged, Acknowledged, true), 400, None).contains("never did"));
        assert!(violations(history(NotDone, Acknowledged, true), 500, None).contains("refused"));
    }
}
