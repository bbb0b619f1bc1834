//! Records transactions and checks that they are linearizable, and that their fencing tokens increase in that order.
//!
//! Keys start absent and must be written only by recorded transactions. Tags in conditions must come from recorded replies.
//! Supported are whole byte values without expiry; conditions on presence, value and tag; put, delete, add and append.
//!
//! Linearizability is local, so each group of keys that transactions connect is checked alone. The search is exponential in the
//! concurrency within a group: use a few clients, and move to new keys after some dozens of transactions, as [`Workload`] does.

pub mod register;
pub(crate) mod search;
mod spec;
#[cfg(test)]
mod tests;
mod workload;

pub use workload::Workload;

use bytes::Bytes;
use henge::message::{FailureKind, Transaction, TransactionOutcome};
use henge::unstable::message::TransactionResult;
use search::{Operation, STEPS_MAX, Verdict};
use spec::State;
use std::collections::BTreeMap;
use std::fmt;

/// Invocations and replies, in real-time order.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    calls: Vec<Call>,
    /// Counts events.
    clock: u64,
}

/// Identifies an invocation in its [`Recorder`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId(usize);

/// The result of a check.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Transactions whose conditions held.
    pub succeeded: u64,
    /// Transactions with a false condition.
    pub condition_failed: u64,
    /// Transactions without a reply, or with the reply `Unknown`.
    pub unknown: u64,
    /// Transactions that failed without effect.
    pub failed: u64,
    /// Groups of keys that were shown to be linearizable.
    pub linearizable: u64,
    /// Groups of keys that exceeded the search budget. They did not pass.
    pub undecided: u64,
    /// For each incorrect group, a summary line followed by its history.
    pub violations: Vec<String>,
}

#[derive(Clone, Debug)]
struct Call {
    transaction: Transaction,
    invoked_at: u64,
    status: Status,
}

#[derive(Clone, Debug)]
enum Status {
    /// The operation may take effect at any later time, at most once.
    Unknown,
    /// The operation must never take effect.
    Failed(FailureKind),
    Returned {
        at: u64,
        outcome: TransactionOutcome,
    },
}

#[derive(Clone, Copy)]
enum Tokens {
    Checked,
    Ignored,
}

impl Operation for (&Call, Tokens) {
    type State = State;

    fn invoked_at(&self) -> u64 {
        self.0.invoked_at
    }

    fn returned_at(&self) -> Option<u64> {
        self.0.returned().map(|(at, _)| at)
    }

    fn apply(&self, state: &State) -> Option<State> {
        let transaction = &self.0.transaction;
        match (self.0.returned(), self.1) {
            (Some((_, outcome)), Tokens::Checked) => state.after(transaction, outcome)?.with_token(transaction, outcome),
            (Some((_, outcome)), Tokens::Ignored) => state.after(transaction, outcome),
            (None, _) => state.after_unknown(transaction),
        }
    }
}

fn judge(calls: &[&Call], tokens: Tokens, steps: u64) -> Verdict {
    let matters = |call: &&&Call| match call.status {
        Status::Returned { .. } => true,
        Status::Unknown => !call.transaction.is_read_only(),
        Status::Failed(_) => false,
    };
    search::run(&Vec::from_iter(calls.iter().filter(matters).map(|call| (*call, tokens))), steps)
}

impl Recorder {
    /// Records a transaction that is about to be sent. Its outcome is unknown until [`Recorder::reply`] is called, if ever.
    pub fn invoke(&mut self, transaction: &Transaction) -> CallId {
        self.clock += 1;
        self.calls.push(Call { transaction: transaction.clone(), invoked_at: self.clock, status: Status::Unknown });
        CallId(self.calls.len() - 1)
    }

    /// Records a reply that has arrived.
    pub fn reply(&mut self, call: CallId, reply: &TransactionResult) {
        self.clock += 1;
        self.calls[call.0].status = match reply {
            Ok(outcome) => Status::Returned { at: self.clock, outcome: outcome.clone() },
            Err(failure) if failure.kind == FailureKind::Unknown => Status::Unknown,
            Err(failure) => Status::Failed(failure.kind),
        };
    }

    /// Checks the history so far. The result is deterministic.
    ///
    /// # Panics
    /// If a transaction uses an unsupported feature.
    pub fn check(&self) -> Report {
        self.check_within(STEPS_MAX)
    }

    /// Like [`Recorder::check`], with this many search steps for each group of keys.
    pub fn check_within(&self, steps: u64) -> Report {
        let mut report = Report::default();
        for call in &self.calls {
            match &call.status {
                Status::Unknown => report.unknown += 1,
                Status::Failed(_) => report.failed += 1,
                Status::Returned { outcome, .. } if outcome.succeeded() => report.succeeded += 1,
                Status::Returned { .. } => report.condition_failed += 1,
            }
        }
        for (key, calls) in self.groups() {
            match judge(&calls, Tokens::Checked, steps) {
                Verdict::Linearizable => report.linearizable += 1,
                Verdict::Undecided => report.undecided += 1,
                Verdict::Violated { at } => {
                    let problem = match judge(&calls, Tokens::Ignored, steps) {
                        Verdict::Linearizable => "wrong fencing token",
                        _ => "not linearizable",
                    };
                    let history: Vec<String> = calls.iter().map(ToString::to_string).collect();
                    report.violations.push(format!("{problem}: {key:?}, at the reply at event {at}\n{}", history.join("\n")));
                }
            }
        }
        report
    }

    /// The calls of each connected group of keys, by its lowest key.
    fn groups(&self) -> BTreeMap<&Bytes, Vec<&Call>> {
        fn root<'a>(parents: &BTreeMap<&'a Bytes, &'a Bytes>, key: &'a Bytes) -> &'a Bytes {
            parents.get(key).map_or(key, |parent| root(parents, parent))
        }
        let mut parents = BTreeMap::new();
        for pair in self.calls.iter().flat_map(|call| call.transaction.operations.windows(2)) {
            let (left, right) = (root(&parents, &pair[0].key), root(&parents, &pair[1].key));
            if left != right {
                parents.insert(left.max(right), left.min(right));
            }
        }
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for call in &self.calls {
            groups.entry(root(&parents, &call.transaction.operations[0].key)).or_default().push(call);
        }
        groups
    }
}

impl Report {
    /// True if every group of keys was shown to be linearizable.
    pub fn passed(&self) -> bool {
        self.violations.is_empty() && self.undecided == 0
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { succeeded, condition_failed, unknown, failed, linearizable, undecided, violations } = self;
        write!(
            f,
            "transactions: {succeeded} succeeded, {condition_failed} false conditions, {unknown} unknown, {failed} failed; "
        )?;
        write!(f, "key groups: {linearizable} linearizable, {undecided} undecided, {} incorrect", violations.len())
    }
}

impl Call {
    fn returned(&self) -> Option<(u64, &TransactionOutcome)> {
        match &self.status {
            Status::Returned { at, outcome } => Some((*at, outcome)),
            Status::Unknown | Status::Failed(_) => None,
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {}..", self.invoked_at)?;
        match &self.status {
            Status::Unknown => write!(f, " unknown")?,
            Status::Failed(kind) => write!(f, " {kind:?}")?,
            Status::Returned { at, outcome } if outcome.succeeded() => write!(f, "{at} token {}", outcome.fencing_token)?,
            Status::Returned { at, .. } => write!(f, "{at} false condition")?,
        }
        for (index, operation) in self.transaction.operations.iter().enumerate() {
            write!(f, "\n    {:?} if {:?} then {:?}", operation.key, operation.conditions, operation.mutation)?;
            if let Some(result) = self.returned().and_then(|(_, outcome)| outcome.results.get(index)) {
                let previous = result.previous.as_ref().map(|found| (&found.value, &found.conflicts));
                write!(f, ": read {previous:?}, number {:?}, {:?} -> {:?}", result.number, result.previous_etag, result.etag)?;
            }
        }
        Ok(())
    }
}
