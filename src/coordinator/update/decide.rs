//! The meaning of each update: from the result of one step to the next.

use super::answer::{Answer, Observed, malformed};
use super::{Isolation, State, Transition, UpdateMachine};
use crate::broken::mutant;
use crate::limits::CONTEXT_BYTES_MAX;
use crate::message::update::{Update, UpdateEffect, UpdateError};
use crate::message::{Failure, FailureKind, KeyRead, Quorum, WriteExpiry};
use crate::vclock::{Contents, counter_add};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow::{Break, Continue};

impl UpdateMachine {
    #[inline]
    pub(super) fn transition(&mut self, answer: Answer) -> Transition {
        match std::mem::replace(&mut self.state, State::Reading) {
            State::Writing { effect, context, .. } => self.after_write(effect, &context, answer),
            State::Reading if matches!(self.update, Update::Delete) => Ok(Continue(self.delete(answer))),
            State::Reading => {
                let value = self.observe(answer)?;
                self.after_read(value.as_deref())
            }
            State::ReadingOneReplica(failure) => match answer {
                Answer::Found(_) => write(WriteExpiry::Unset, UpdateEffect::Found(true)),
                _ => Err(UpdateError::Failed(failure)),
            },
            State::ReadingAllMembers => {
                let Some(whole) = self.observe(answer)? else { return clear_members(false) };
                // A stale replica may lack a member's expiry.
                whole.require_owners()?;
                clear_members(whole.outline.expiry_ms != 0)
            }
            State::Transacting(amount) => self.after_transaction(amount, answer),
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

    fn after_read(&self, value: Option<&Observed>) -> Transition {
        match &self.update {
            Update::Put(..) => write(self.kept_expiry(value)?, UpdateEffect::Stored),
            Update::Add(amount) if value.is_some_and(is_string) => self.add_to_string(*amount),
            Update::Add(amount) | Update::AddAt(_, amount) => self.add_to_counter(value, *amount),
            Update::AddMembers(members) => write(self.kept_expiry(value)?, added(members.iter(), members_of(value)?)),
            Update::SetFields(fields) => write(self.kept_expiry(value)?, added(fields.keys(), fields_of(value)?)),
            Update::RemoveMembers(members) => remove(members, members_of(current(value)?)?),
            Update::RemoveFields(names) => remove(names, fields_of(current(value)?)?),
            Update::SetScores(scores) => write(self.kept_expiry(value)?, added(scores.keys(), scored_of(value)?)),
            Update::RemoveScores(names) => remove(names, scored_of(current(value)?)?),
            Update::Persist => self.persist(current(value)?),
            Update::Delete | Update::ExpireAfter(_) | Update::ExpireAt { .. } => unreachable!("{:?} has no such read", self.update),
        }
    }

    #[inline]
    fn after_write(&self, effect: UpdateEffect, context: &[u8], answer: Answer) -> Transition {
        match answer {
            // With a context, the receipt lists only what the coordinator had, and that may have missed the value that was read.
            Answer::Written { has_replaced: false, .. } if matches!(self.update, Update::Delete) && context.is_empty() => {
                Ok(Break(UpdateEffect::Found(false)))
            }
            Answer::Missing if matches!(effect, UpdateEffect::Found(_)) => Ok(Break(UpdateEffect::Found(false))),
            Answer::Written { .. } | Answer::Missing => Ok(Break(effect)),
            other => Err(other.into_failure().into()),
        }
    }

    /// The expiry that a write to this value keeps.
    fn kept_expiry(&self, value: Option<&Observed>) -> Result<WriteExpiry, Failure> {
        if let Some(value) = value.filter(|value| value.outline.expiry_ms != 0) {
            // A stale replica may have an expiry that is about to end, although the key has since been replaced or extended.
            mutant!(KeptExpiryStale, return Ok(WriteExpiry::At(value.outline.expiry_ms)));
            value.require_owners()?;
        }
        Ok(WriteExpiry::AsRead(self.key_read(value)))
    }

    fn key_read(&self, value: Option<&Observed>) -> KeyRead {
        let is_majority = self.isolation != Isolation::Unordered && !self.has_sloppy_read;
        KeyRead { expiry_ms: value.map(|value| value.outline.expiry_ms), is_majority }
    }

    /// The increment takes effect at the instant of its read, so it ends with the count that it reports even if the TTL runs out
    /// before it is written.
    fn add_to_counter(&self, value: Option<&Observed>, amount: i64) -> Transition {
        let before = match value.map(|value| &value.outline.contents) {
            Some(Contents::Counter(sum)) => *sum,
            Some(_) => return Err(UpdateError::WrongType),
            None => 0,
        };

        let mut expiry = WriteExpiry::AsRead(self.key_read(value));
        mutant!(IncrementIgnoresRead, expiry = WriteExpiry::Unset);
        write(expiry, UpdateEffect::Sum(counter_add(before, amount).ok_or(UpdateError::Overflow)?))
    }

    fn add_to_string(&self, amount: i64) -> Transition {
        // The transaction reads any majority. The read under the lock first repairs the owners that lack this site's string.
        let mut needs_lock = self.isolation == Isolation::Unordered;
        mutant!(IncrementMissesLocalString, needs_lock = false);
        if needs_lock { Err(UpdateError::NeedsLock) } else { Ok(Continue(State::Transacting(amount))) }
    }

    fn after_transaction(&mut self, amount: i64, answer: Answer) -> Transition {
        let Answer::Transacted(mut outcome) = answer else { return Err(answer.into_failure().into()) };
        let result = outcome.results.pop().ok_or_else(malformed)?;
        if outcome.succeeded() {
            return Ok(Break(UpdateEffect::Sum(result.number.ok_or_else(malformed)?.into())));
        }

        // The string was deleted or replaced after the read.
        let value = self.observe(Answer::of_found(result.previous))?;
        self.add_to_counter(value.as_deref(), amount)
    }

    /// A delete reads first, because its receipt also lists expired versions that are not yet reclaimed.
    fn delete(&mut self, answer: Answer) -> State {
        match self.observe(answer) {
            Ok(Some(value)) if self.wants_context() && has_all_versions(&value) => {
                State::Writing { expiry: WriteExpiry::Unset, context: value.context, effect: UpdateEffect::Found(true) }
            }
            // A key can be too large for a majority read, and must then be deleted all the same.
            Err(failure) if failure.kind == FailureKind::Unavailable => State::ReadingOneReplica(Box::new(failure)),
            read => State::writing(WriteExpiry::Unset, UpdateEffect::Found(!matches!(read, Ok(None)))),
        }
    }

    fn persist(&self, value: Option<&Observed>) -> Transition {
        let Some(Observed { outline, .. }) = value else { return Ok(Break(UpdateEffect::Found(false))) };
        if outline.expiry_ms != 0 {
            return write(WriteExpiry::Clear, UpdateEffect::Found(true));
        }

        // Members of a permanent key may have expiries of their own, which a copy does not show.
        mutant!(PersistSkipsMembers, return clear_members(false));
        if self.isolation == Isolation::Copy {
            return clear_members(matches!(outline.contents, Contents::Set(_) | Contents::Map { .. }));
        }

        // A sample omits members only if they all have the same expiry.
        if outline.dots.len() <= 1 { clear_members(false) } else { Ok(Continue(State::ReadingAllMembers)) }
    }
}

fn write(expiry: WriteExpiry, effect: UpdateEffect) -> Transition {
    Ok(Continue(State::writing(expiry, effect)))
}

/// Ends the PERSIST of a permanent key, which reports no change even if it writes.
fn clear_members(may_expire: bool) -> Transition {
    let effect = UpdateEffect::Found(false);
    if may_expire { write(WriteExpiry::Clear, effect) } else { Ok(Break(effect)) }
}

/// Fails if the value may be stale, for an update that would then skip its write and yet report success.
fn current(value: Option<&Observed>) -> Result<Option<&Observed>, Failure> {
    mutant!(StaleSampleTrusted, return Ok(value));
    if let Some(value) = value {
        value.require_owners()?;
    }
    Ok(value)
}

/// A document that is no hash or sorted set has the type `string`, since only GET shows it in full.
fn is_string(value: &Observed) -> bool {
    let contents = &value.outline.contents;
    matches!(contents, Contents::Leaf | Contents::Map { .. }) && !contents.is_hash() && !contents.is_sorted_set()
}

fn members_of(value: Option<&Observed>) -> Result<&[Bytes], UpdateError> {
    match value.map(|value| &value.outline.contents) {
        None => Ok(&[]),
        Some(Contents::Set(members)) => Ok(members),
        Some(_) => Err(UpdateError::WrongType),
    }
}

fn fields_of(value: Option<&Observed>) -> Result<&[Bytes], UpdateError> {
    match value.map(|value| &value.outline.contents) {
        None => Ok(&[]),
        Some(contents @ Contents::Map { names, .. }) if !contents.is_sorted_set() => Ok(names),
        Some(_) => Err(UpdateError::WrongType),
    }
}

/// If a hash and a sorted set were created concurrently, the commands of both work on the result.
fn scored_of(value: Option<&Observed>) -> Result<&[Bytes], UpdateError> {
    match value.map(|value| &value.outline.contents) {
        None => Ok(&[]),
        Some(Contents::Map { names, scores, .. }) if *scores > 0 || names.is_empty() => Ok(names),
        Some(_) => Err(UpdateError::WrongType),
    }
}

fn added<'a>(named: impl Iterator<Item = &'a Bytes>, existing: &[Bytes]) -> UpdateEffect {
    let mut new = BTreeSet::new();
    new.extend(named.cloned());
    for name in existing {
        new.remove(name);
    }
    UpdateEffect::Changed(new)
}

fn remove(named: &BTreeSet<Bytes>, existing: &[Bytes]) -> Transition {
    let removed: BTreeSet<Bytes> = existing.iter().filter(|name| named.contains(*name)).cloned().collect();
    if removed.is_empty() {
        Ok(Break(UpdateEffect::Changed(removed)))
    } else {
        write(WriteExpiry::Unset, UpdateEffect::Changed(removed))
    }
}

/// True if a delete can take the versions from this read, and save the round trip in which it would collect them. A key with a
/// counter has no context: it needs that round, which also keeps its coordinator from compacting the amounts.
fn has_all_versions(value: &Observed) -> bool {
    let mut is_current = value.stood_in == 0;
    mutant!(DeleteTrustsSloppyRead, is_current = true);
    is_current && (1..=CONTEXT_BYTES_MAX).contains(&value.context.len())
}
