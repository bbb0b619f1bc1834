//! From the result of one step of an update to the next.

use super::answer::{Answer, Observed, malformed};
use super::{State, Transition, UpdateMachine};
use crate::broken::mutant;
use crate::evaluate::{Evaluation, KeyView, evaluate};
use crate::limits::CONTEXT_BYTES_MAX;
use crate::message::operation::{Edit, Operation, OperationError, Outcome};
use crate::message::{Change, Expiry, Failure, FailureKind, KeyRead, WriteExpiry, check_redis_read};
use bytes::Bytes;
use std::ops::ControlFlow::{Break, Continue};

impl UpdateMachine {
    #[inline]
    pub(super) fn transition(&mut self, answer: Answer, wall_ms: u64) -> Transition {
        match std::mem::replace(&mut self.state, State::Reading) {
            State::Writing { outcome, context, .. } => self.after_write(outcome, &context, answer),
            State::Reading => self.after_read(answer, wall_ms),
            State::ReadingOneReplica(failure) => match answer {
                Answer::Found(_) => self.decide(&KeyView::unread(wall_ms), None, wall_ms),
                _ => Err(OperationError::Failed(failure)),
            },
            State::ReadingAllMembers => self.after_reading_members(answer),
            State::Proposing => match answer {
                // Nothing was written, and a plain write has higher limits.
                Answer::Failed(failure) if failure.kind == FailureKind::TooLarge && self.is_transactable => {
                    self.is_transactable = false;
                    Ok(Continue(self.first_plain_state(wall_ms)))
                }
                answer => after_transaction(answer),
            },
        }
    }

    fn observe(&mut self, answer: Answer) -> Result<Option<Box<Observed>>, Failure> {
        let Some(value) = answer.into_observed()? else { return Ok(None) };
        self.hidden = self.hidden.saturating_add(value.outline.hidden);
        check_redis_read(self.r, value.stood_in)?;
        Ok(Some(value))
    }

    fn after_read(&mut self, answer: Answer, wall_ms: u64) -> Transition {
        match self.observe(answer) {
            Ok(value) => {
                let value = value.as_deref();
                self.decide(&KeyView::of_read(value.map(|value| &value.outline), wall_ms), value, wall_ms)
            }
            Err(failure) if self.operation != Operation::Delete => Err(failure.into()),
            // A key can be too large for a majority read, and must then be deleted all the same.
            Err(failure) if failure.kind == FailureKind::Unavailable => Ok(Continue(State::ReadingOneReplica(Box::new(failure)))),
            // A delete reads only because its receipt also lists expired versions that are not yet reclaimed.
            Err(_) => self.decide(&KeyView::unread(wall_ms), None, wall_ms),
        }
    }

    /// Evaluates the operation, and prepares the write of its edit. `value` is the read that the view shows.
    #[inline]
    pub(super) fn decide(&self, key: &KeyView<'_>, value: Option<&Observed>, wall_ms: u64) -> Transition {
        let Evaluation { edit, outcome } = match evaluate(&self.operation, key) {
            Err(OperationError::NeedsTransaction) if self.has_read_majority() => return Ok(Continue(State::Proposing)),
            evaluated => evaluated?,
        };
        let Some(edit) = edit else { return Ok(Break(outcome)) };

        // Few permanent keys have members that expire, so PERSIST looks before it writes. A sample omits members only if they all
        // have the same expiry.
        if matches!((&self.operation, &outcome), (Operation::Persist, Outcome::Flag(false))) {
            let may_differ = value.is_some_and(|value| value.outline.dots.len() > 1);
            return Ok(if may_differ { Continue(State::ReadingAllMembers) } else { Break(outcome) });
        }

        let expiry = self.expiry_of(&edit, value, wall_ms);
        let context = match value {
            Some(value) if self.wants_context() && has_all_versions(value) => value.context.clone(),
            _ => Bytes::new(),
        };
        Ok(Continue(State::Writing { change: edit.change, expiry, context, outcome }))
    }

    #[inline]
    fn expiry_of(&self, edit: &Edit, value: Option<&Observed>, wall_ms: u64) -> WriteExpiry {
        match (&edit.change, edit.expiry) {
            (Change::Expire, Expiry::Never) => WriteExpiry::Clear,
            (Change::Expire, expiry) => WriteExpiry::At(expiry.resolve(None, wall_ms).to_stored()),
            // An increment takes effect at the instant of its read, so it ends with the count that it reports even if the TTL runs
            // out before it is written.
            (Change::Increment { .. }, _) => {
                mutant!(IncrementIgnoresRead, return WriteExpiry::Unset);
                WriteExpiry::AsRead(self.key_read(value))
            }
            (_, Expiry::Keep) => WriteExpiry::AsRead(self.key_read(value)),
            // A removal writes no value.
            (_, Expiry::Never) => WriteExpiry::Unset,
            (change, expiry) => WriteExpiry::of(change, expiry),
        }
    }

    fn key_read(&self, value: Option<&Observed>) -> KeyRead {
        KeyRead { expires_at: value.map(|value| value.outline.expires_at), is_majority: self.has_read_majority() }
    }

    #[inline]
    fn after_write(&self, outcome: Outcome, context: &[u8], answer: Answer) -> Transition {
        match answer {
            // With a context, the receipt lists only what the coordinator had, and that may have missed the value that was read.
            Answer::Written { has_replaced: false, .. } if matches!(self.operation, Operation::Delete) && context.is_empty() => {
                Ok(Break(Outcome::Flag(false)))
            }
            Answer::Missing if matches!(outcome, Outcome::Flag(_)) => Ok(Break(Outcome::Flag(false))),
            Answer::Written { .. } | Answer::Missing => Ok(Break(outcome)),
            other => Err(other.into_failure().into()),
        }
    }

    fn after_reading_members(&mut self, answer: Answer) -> Transition {
        let outcome = Outcome::Flag(false);
        let Some(whole) = self.observe(answer)? else { return Ok(Break(outcome)) };
        if whole.outline.expires_at.is_never() {
            return Ok(Break(outcome));
        }
        Ok(Continue(State::Writing { change: Change::Expire, expiry: WriteExpiry::Clear, context: Bytes::new(), outcome }))
    }
}

fn after_transaction(answer: Answer) -> Transition {
    let Answer::Transacted(mut outcome) = answer else { return Err(answer.into_failure().into()) };
    outcome.results.pop().and_then(|result| result.outcome).ok_or_else(malformed)?.map(Break)
}

/// True if a delete can take the versions from this read, and save the round trip in which it would collect them. A key with a
/// counter has no context: it needs that round, which also keeps its coordinator from compacting the amounts.
fn has_all_versions(value: &Observed) -> bool {
    (1..=CONTEXT_BYTES_MAX).contains(&value.context.len())
}
