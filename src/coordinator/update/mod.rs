//! Commits a plain operation by a quorum: reads what it depends on, evaluates it, writes its edit, and reports its outcome.
//!
//! The peer runs [`UpdateMachine::step`] and passes its result to [`UpdateMachine::advance`], until that returns the reply.

mod answer;
#[cfg(test)]
mod tests;
mod transition;

pub(crate) use answer::{Answer, Observed};

use crate::broken::mutant;
use crate::evaluate::KeyView;
use crate::message::operation::{Operation, OperationError, Outcome};
use crate::message::update::{KeyUpdate, UpdateReply};
use crate::message::{Change, Expiry, Failure, Part, PlainRead, PlainWrite, Quorum, TransactionRequest, WriteExpiry};
use bytes::Bytes;
use std::ops::ControlFlow::{self, Break, Continue};

#[derive(Debug)]
pub(crate) struct UpdateMachine {
    key: Bytes,
    operation: Operation,
    isolation: Isolation,
    r: Quorum,
    w: Quorum,
    state: State,
    hidden: u32,
    has_sloppy_read: bool,
}

/// How an update is kept apart from the other Redis writes of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Isolation {
    /// The update holds the key's lock, and reads a majority.
    Locked,
    /// The update takes no lock, so it may read a stale replica.
    Unordered,
}

/// A request for the driver to run.
#[derive(Debug)]
pub(crate) enum Step {
    Read(PlainRead),
    Write(PlainWrite),
    Transact(TransactionRequest),
}

#[derive(Debug)]
enum State {
    Reading,
    /// A delete asks one replica, after its first read has ended with this failure.
    ReadingOneReplica(Box<Failure>),
    /// PERSIST looks for members that have expiries of their own.
    ReadingAllMembers,
    /// An increment has found a string of digits, and leaves it to the key's proposer.
    Proposing,
    /// The outcome is reported once the write succeeds.
    Writing {
        change: Change,
        expiry: WriteExpiry,
        context: Bytes,
        outcome: Outcome,
    },
}

/// The next state, or the end of the update.
type Transition = Result<ControlFlow<Outcome, State>, OperationError>;

impl UpdateMachine {
    /// `wall_ms` is the time from which [`Operation::ExpireAfter`] counts.
    #[inline]
    pub fn new(KeyUpdate { key, operation }: KeyUpdate, isolation: Isolation, r: Quorum, w: Quorum, wall_ms: u64) -> UpdateMachine {
        let mut machine =
            UpdateMachine { key, operation, isolation, r, w, state: State::Reading, hidden: 0, has_sloppy_read: false };

        let is_blind = machine.sets_expiry() || matches!(machine.operation, Operation::Put(_, expiry) if expiry != Expiry::Keep);
        if is_blind && let Ok(Continue(writing)) = machine.decide(&KeyView::unread(wall_ms), None, wall_ms) {
            machine.state = writing;
        }
        machine
    }

    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// True if the current step is the plain write.
    pub fn is_writing(&self) -> bool {
        matches!(self.state, State::Writing { .. })
    }

    /// True if the current step depends on the key's state at a majority.
    pub fn reads(&self) -> bool {
        !self.is_writing() || self.sets_expiry()
    }

    /// True if the operation sets an expiry. Such a write reads a majority by itself.
    fn sets_expiry(&self) -> bool {
        matches!(self.operation, Operation::ExpireAfter(_) | Operation::ExpireAt { .. })
    }

    /// The current step.
    #[inline]
    pub fn step(&self) -> Step {
        match &self.state {
            State::Reading => Step::Read(PlainRead { wants_context: self.wants_context(), ..self.read(self.part()) }),
            State::ReadingOneReplica(_) => Step::Read(PlainRead { r: Quorum::Exactly(1), ..self.read(self.part()) }),
            State::ReadingAllMembers => Step::Read(self.read(Part::Whole)),
            State::Proposing => Step::Transact(TransactionRequest::of_operation(self.key.clone(), self.operation.clone())),
            State::Writing { change, expiry, context, .. } => Step::Write(PlainWrite {
                key: self.key.clone(),
                change: change.clone(),
                expiry: *expiry,
                context: context.clone(),
                w: self.w,
                strict: false,
                deadline_ms: 0,
                retry: None,
                wants_context: false,
                // A smaller read may take the real winner for a loser.
                last_writer_wins: self.hidden > 0 && self.has_read_majority(),
            }),
        }
    }

    /// Takes the result of the current step. Returns the reply if the update has ended; the machine must then be dropped.
    #[inline]
    pub fn advance(&mut self, answer: Answer, wall_ms: u64) -> Option<UpdateReply> {
        let has_sloppy_write = matches!(answer, Answer::Written { is_sloppy: true, .. });
        let result = match self.transition(answer, wall_ms) {
            Ok(Continue(state)) => {
                self.state = state;
                return None;
            }
            Ok(Break(outcome)) => Ok(outcome),
            Err(error) => Err(error),
        };
        Some(UpdateReply { result, hidden: self.hidden, has_sloppy_read: self.has_sloppy_read, has_sloppy_write })
    }

    fn has_read_majority(&self) -> bool {
        self.isolation != Isolation::Unordered && !self.has_sloppy_read
    }

    fn read(&self, part: Part) -> PlainRead {
        PlainRead { part, r: self.r, ..PlainRead::of_value(self.key.clone()) }
    }

    /// The part of the first read. Only a sample reports the expiry of the whole key.
    fn part(&self) -> Part {
        mutant!(
            KeptExpiryEarliest,
            if self.operation != Operation::Delete {
                return Part::Whole;
            }
        );
        match &self.operation {
            Operation::Add(_) => Part::Whole,
            Operation::Put(..) | Operation::Delete | Operation::Persist => Part::SUMMARY,
            operation => operation.sample(),
        }
    }

    /// A delete with a larger W must also remove the versions that a majority lacks, so it cannot use the context of its read.
    fn wants_context(&self) -> bool {
        matches!(self.operation, Operation::Delete) && self.isolation == Isolation::Locked && self.w == Quorum::Default
    }
}
