//! From the result of one step of an update to the next. The rules here make up for a read that may be stale.

use super::answer::{Answer, Observed, malformed};
use super::{Isolation, State, Transition, UpdateMachine};
use crate::broken::mutant;
use crate::evaluate::{Evaluation, KeyView, evaluate};
use crate::limits::CONTEXT_BYTES_MAX;
use crate::message::operation::{Edit, Operation, OperationError, Outcome};
use crate::message::{Change, Expiry, Failure, FailureKind, KeyRead, Quorum, WriteExpiry};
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
            State::Proposing => after_transaction(answer),
        }
    }

    fn observe(&mut self, answer: Answer) -> Result<Option<Box<Observed>>, Failure> {
        let Some(value) = answer.into_observed()? else { return Ok(None) };
        self.hidden = self.hidden.saturating_add(value.outline.hidden);
        self.has_sloppy_read |= value.stood_in > 0;

        // A read from all replicas is strict.
        if self.r == Quorum::All {
            value.require_owners()?;
        }
        Ok(Some(value))
    }

    fn after_read(&mut self, answer: Answer, wall_ms: u64) -> Transition {
        match self.observe(answer) {
            Ok(value) => {
                let value = value.as_deref();
                let stood_in = value.map_or(0, |value| value.stood_in);
                self.decide(&KeyView::of_read(value.map(|value| &value.outline), stood_in, wall_ms), value, wall_ms)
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
            Err(OperationError::NeedsTransaction) if self.may_transact() => return Ok(Continue(State::Proposing)),
            evaluated => evaluated?,
        };
        let Some(edit) = edit else { return Ok(Break(outcome)) };

        // Few permanent keys have members that expire, so PERSIST looks before it writes. A sample omits members only if they all
        // have the same expiry.
        if matches!((&self.operation, &outcome), (Operation::Persist, Outcome::Flag(false))) {
            let may_differ = value.is_some_and(|value| value.outline.dots.len() > 1);
            return Ok(if may_differ { Continue(State::ReadingAllMembers) } else { Break(outcome) });
        }

        let expiry = self.expiry_of(&edit, value, wall_ms)?;
        let context = match value {
            Some(value) if self.wants_context() && has_all_versions(value) => value.context.clone(),
            _ => Bytes::new(),
        };
        Ok(Continue(State::Writing { change: edit.change, expiry, context, outcome }))
    }

    /// A transaction reads any majority. The read under the lock first repairs the owners that lack this site's string.
    fn may_transact(&self) -> bool {
        mutant!(IncrementMissesLocalString, return true);
        self.isolation == Isolation::Locked
    }

    #[inline]
    fn expiry_of(&self, edit: &Edit, value: Option<&Observed>, wall_ms: u64) -> Result<WriteExpiry, Failure> {
        Ok(match (&edit.change, edit.expiry) {
            (Change::Expire, Expiry::Never) => WriteExpiry::Clear,
            (Change::Expire, expiry) => WriteExpiry::At(expiry.resolve(None, wall_ms).to_stored()),
            // An increment takes effect at the instant of its read, so it ends with the count that it reports even if the TTL runs
            // out before it is written.
            (Change::Increment { .. }, _) => {
                mutant!(IncrementIgnoresRead, return Ok(WriteExpiry::Unset));
                WriteExpiry::AsRead(self.key_read(value))
            }
            (_, Expiry::Keep) => self.kept_expiry(value)?,
            (_, expiry) => WriteExpiry::of(expiry),
        })
    }

    /// The expiry that a write to this value keeps.
    fn kept_expiry(&self, value: Option<&Observed>) -> Result<WriteExpiry, Failure> {
        if let Some(value) = value.filter(|value| !value.outline.expires_at.is_never()) {
            // A stale replica may have an expiry that is about to end, although the key has since been replaced or extended.
            mutant!(KeptExpiryStale, return Ok(WriteExpiry::At(value.outline.expires_at.to_stored())));
            value.require_owners()?;
        }
        Ok(WriteExpiry::AsRead(self.key_read(value)))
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

        // A stale replica may lack a member's expiry.
        whole.require_owners()?;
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
    let mut is_current = value.stood_in == 0;
    mutant!(DeleteTrustsSloppyRead, is_current = true);
    is_current && (1..=CONTEXT_BYTES_MAX).contains(&value.context.len())
}
