//! Commits a plain operation by a quorum: reads what it depends on, evaluates it, writes its edit, and reports its outcome.
//!
//! That is right only while the key's lock holds. If it may not, the update becomes a transaction. An increment always is one,
//! since a holder cannot know that it still has its lock, and two clients must never get the same number.
//!
//! The peer runs [`UpdateMachine::step`] and passes its result to [`UpdateMachine::advance`], until that returns the reply.

mod answer;
#[cfg(test)]
mod tests;
mod transition;

pub(crate) use answer::{Answer, Observed};

use crate::broken::{mutant, unless_mutant};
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
    /// True if a transaction may replace the plain steps.
    is_transactable: bool,
}

/// How an update is kept apart from the other Redis writes of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Isolation {
    /// The update is under the key's lock, and reads and writes a majority of owners, as a transaction does.
    Locked,
    /// Like `Locked`, but it must write to more owners than a transaction would.
    LockedBeyondMajority,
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
    /// The key's proposer runs the operation.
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
        let is_transactable = isolation == Isolation::Locked;
        let mut machine = UpdateMachine { key, operation, isolation, r, w, state: State::Reading, hidden: 0, is_transactable };

        let is_increment = unless_mutant!(IncrementPlain, matches!(machine.operation, Operation::Add(_)), false);
        machine.state = if is_increment && is_transactable { State::Proposing } else { machine.first_plain_state(wall_ms) };
        machine
    }

    #[inline]
    fn first_plain_state(&self, wall_ms: u64) -> State {
        let is_blind = self.sets_expiry() || matches!(self.operation, Operation::Put(_, expiry) if expiry != Expiry::Keep);
        if is_blind && let Ok(Continue(writing)) = self.decide(&KeyView::unread(wall_ms), None, wall_ms) {
            return writing;
        }
        State::Reading
    }

    /// Makes the next step a transaction, because another peer may be writing the key. Call it between steps.
    pub fn lose_lock(&mut self) {
        mutant!(LocklessWritePlain, return);
        if self.is_transactable {
            self.state = State::Proposing;
        }
    }

    /// True if the current step is a transaction.
    pub fn is_proposing(&self) -> bool {
        matches!(self.state, State::Proposing)
    }

    /// True if the current step is a plain write whose outcome is right only if nobody else has written since its read.
    pub fn depends_on_lock(&self) -> bool {
        self.is_transactable && matches!(&self.state, State::Writing { outcome, .. } if *outcome != Outcome::Stored)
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
                strict: self.is_strict(),
                deadline_ms: 0,
                retry: None,
                wants_context: false,
                // A smaller read may take the real winner for a loser.
                last_writer_wins: self.hidden > 0 && self.has_read_majority(),
                is_type_checked: true,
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
        Some(UpdateReply { result, hidden: self.hidden, has_sloppy_write })
    }

    fn has_read_majority(&self) -> bool {
        self.isolation != Isolation::Unordered
    }

    /// No reply to a Redis command can say that a hint has counted, so a majority is one of owners.
    fn is_strict(&self) -> bool {
        mutant!(RedisWriteSloppy, return false);
        self.isolation != Isolation::Unordered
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
        matches!(self.operation, Operation::Delete) && self.isolation != Isolation::Unordered && self.w == Quorum::Default
    }
}
