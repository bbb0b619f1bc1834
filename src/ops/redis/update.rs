//! Sends the updates of Redis commands to the peer, combines those of hot keys, and turns their effects into replies.

use super::backend::RedisBackend;
use super::combine::{Groups, Job};
use super::database::{Database, Mode};
use super::quorums::Quorums;
use super::response::{CommandResult, Response, wrong_type};
use super::{counters, multi};
use crate::broken::mutant;
use crate::concurrent::for_each_concurrent;
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::lock::LockMode;
use crate::message::update::{KeyUpdate, Locking, Update, UpdateCall, UpdateEffect, UpdateError, UpdateReply};
use crate::message::{Expiry, Quorum};
use bytes::Bytes;
use std::cell::Cell;
use twox_hash::XxHash3_64;

/// The size of [`Updates::recent`], which then takes one page. Every write touches it, and a collision only delays a group.
const RECENT_SLOTS: usize = 1_024;
/// Approximate size of an update or a member, besides its data.
const OVERHEAD_BYTES: usize = 64;

type UpdateResult = Result<UpdateEffect, UpdateError>;

/// The updates that a listener has in flight.
pub(super) struct Updates {
    groups: Groups<Update>,
    /// A lossy table of their hashes, which tells hot keys from the rest. Only those are worth the cost of a group.
    recent: Box<[Cell<Recent>]>,
}

/// A tag from the hash of an update's key and kind.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Recent {
    #[default]
    Free,
    /// One update is running.
    Running(u16),
    /// Updates have overlapped.
    Hot(u16),
}

impl Default for Updates {
    fn default() -> Updates {
        Updates { groups: Groups::default(), recent: vec![Cell::default(); RECENT_SLOTS].into() }
    }
}

/// Frees a slot of [`Updates::recent`] when dropped, unless another update has taken the slot or marked it hot.
struct Running<'a> {
    slot: &'a Cell<Recent>,
    tag: u16,
}

impl Drop for Running<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.slot.get() == Recent::Running(self.tag) {
            self.slot.set(Recent::Free);
        }
    }
}

impl Updates {
    #[inline]
    fn slot(&self, hash: u64) -> (&Cell<Recent>, u16) {
        (&self.recent[hash as usize % RECENT_SLOTS], (hash >> 48) as u16)
    }

    /// Records an update as running. `None` if it should join a group instead.
    #[inline]
    fn start_alone(&self, key: &[u8], update: &Update) -> Option<Running<'_>> {
        let hash = update.hash(key);
        let (slot, tag) = self.slot(hash);
        if [Recent::Running(tag), Recent::Hot(tag)].contains(&slot.get()) || self.groups.contains(hash) {
            return None;
        }

        slot.set(Recent::Running(tag));
        Some(Running { slot, tag })
    }
}

impl<B: RedisBackend> Database<B> {
    /// Runs an update in the order of the key's writes, and returns the command's reply. Requires: if the key is linearizable, the
    /// update reads first.
    pub(super) async fn update(&self, key: &Bytes, update: Update) -> CommandResult {
        if self.is_exclusive() {
            return reply(self.send_update(key, update, Locking::Held, self.quorums).await);
        }
        if self.is_linearizable(key) {
            return Box::pin(self.update_in_group(key, update)).await;
        }

        let mut is_unordered = self.quorums.w != Quorum::Default && Box::pin(self.writes_to_minority()).await;
        mutant!(MinorityWriteLocked, is_unordered = false);
        mutant!(SetUnlocked, is_unordered |= matches!(update, Update::Put(..)));
        mutant!(UpdateUnlocked, is_unordered |= !matches!(update, Update::Put(..)));
        if is_unordered {
            return Box::pin(self.update_unordered(key, update)).await;
        }

        let Some(_running) = self.shared.updates.start_alone(key, &update) else {
            return Box::pin(self.update_in_group(key, update)).await;
        };
        reply(self.send_update(key, update, Locking::Acquire, self.locked_quorums()).await)
    }

    async fn update_unordered(&self, key: &Bytes, update: Update) -> CommandResult {
        // A change of expiry rewrites every version. From a stale replica, that would restore removed ones.
        let mut needs_majority = matches!(update, Update::ExpireAfter(_) | Update::ExpireAt { .. } | Update::Persist);
        mutant!(MinorityChangesExpiry, needs_majority = false);
        let quorums = if needs_majority { Quorums::default() } else { self.shared.policy.quorums };

        match self.send_update(key, update.clone(), Locking::Unordered, quorums).await {
            Err(UpdateError::NeedsLock) => {
                // Its write is a transaction, so the increments at several peers can overlap.
                let locked = self.lock([key.clone()], LockMode::Shared).await;
                reply(locked.send_update(key, update, Locking::Held, Quorums::default()).await)
            }
            result => reply(result),
        }
    }

    /// Runs one update, on the copy if there is one.
    async fn send_update(&self, key: &Bytes, update: Update, locking: Locking, Quorums { r, w }: Quorums) -> UpdateResult {
        let update = KeyUpdate { key: key.clone(), update };
        let reply = match &self.mode {
            Mode::Staged(stage) => stage.update(update),
            _ => self.backend.update_all(UpdateCall { updates: vec![update], locking, r, w, stall_ms: 0 }).await.swap_remove(0),
        };

        self.count_hidden(reply.hidden);
        reply.result
    }

    async fn update_in_group(&self, key: &Bytes, update: Update) -> CommandResult {
        let updates = &self.shared.updates;
        let hash = update.hash(key);
        let (slot, tag) = updates.slot(hash);

        // Mark the key first, so that commands that arrive during the write join the next group.
        slot.set(Recent::Hot(tag));
        let combined = updates.groups.run(self, hash, std::slice::from_ref(key), update).await;
        if combined.was_alone && slot.get() == Recent::Hot(tag) {
            slot.set(Recent::Free);
        }
        combined.result
    }

    /// Runs up to `RESP_CONCURRENT_KEYS` updates of distinct keys, and returns their replies. Those that need no group share one
    /// call. Requires: [`Database::batches_write`] holds for each key.
    pub(super) async fn update_all(&self, mut updates: Vec<KeyUpdate>) -> Vec<Response> {
        let mut running = Vec::with_capacity(updates.len());
        let mut hot_indexes = Vec::new();
        let hot = Vec::from_iter(updates.extract_if(.., |KeyUpdate { key, update }| {
            let mut alone = self.shared.updates.start_alone(key, update);
            mutant!(SetUnlocked, alone = None);
            mutant!(UpdateUnlocked, alone = None);

            let is_hot = alone.is_none();
            if is_hot {
                hot_indexes.push(running.len());
            }
            running.push(alone);
            is_hot
        }));

        // The shared call starts here, so that it does not wait for the hot keys.
        let Quorums { r, w } = self.locked_quorums();
        let call = UpdateCall { updates, locking: Locking::Acquire, r, w, stall_ms: 0 };
        let shared_call = (!call.updates.is_empty()).then(|| self.backend.update_all(call));

        let mut responses = vec![Response::OK; running.len()];
        if !hot.is_empty() {
            let updates = hot.into_iter().map(async |KeyUpdate { key, update }| self.update(&key, update).await);
            for_each_concurrent(RESP_CONCURRENT_KEYS, updates, |nth, (Ok(response) | Err(response))| {
                responses[hot_indexes[nth]] = response;
                true
            })
            .await;
        }

        if let Some(shared_call) = shared_call {
            let slots = responses.iter_mut().zip(&running).filter(|(_, running)| running.is_some());
            for ((response, _), UpdateReply { result, hidden, .. }) in slots.zip(shared_call.await) {
                self.count_hidden(hidden);
                *response = reply(result).unwrap_or_else(|error| error);
            }
        }
        responses
    }
}

impl Job for Update {
    fn combines_with(&self, other: &Update) -> bool {
        self.kind() == other.kind()
    }

    fn bytes(&self) -> usize {
        let data = match self {
            Update::AddMembers(names)
            | Update::RemoveMembers(names)
            | Update::RemoveFields(names)
            | Update::RemoveScores(names) => names.iter().map(|name| OVERHEAD_BYTES + name.len()).sum(),
            Update::SetFields(fields) => fields.iter().map(|(name, value)| OVERHEAD_BYTES + name.len() + value.len()).sum(),
            Update::SetScores(scores) => scores.keys().map(|name| OVERHEAD_BYTES + name.len()).sum(),
            _ => 0,
        };
        OVERHEAD_BYTES + data
    }

    async fn run_all(db: &Database<impl RedisBackend>, keys: &[Bytes], jobs: &[Update]) -> Result<Vec<Response>, Response> {
        let key = &keys[0];
        let merged = jobs[1..].iter().try_fold(jobs[0].clone(), Update::then).ok_or_else(counters::overflow)?;
        let run = async |db: &Database<_>| Ok(db.send_update(key, merged.clone(), Locking::Held, db.quorums).await?);

        let mut is_conditional = db.is_linearizable(key);
        mutant!(LinearizableWritePlain, is_conditional = false);
        let mut effect = if is_conditional { multi::run_on_copy(db, key, merged.sample(), run).await? } else { run(db).await? };

        // Each increment replies with the sum up to its own amount.
        if let UpdateEffect::Sum(sum) = &mut effect
            && let Update::Add(total) = merged
        {
            *sum -= i128::from(total);
        }
        Ok(jobs.iter().map(|job| job.take_reply(&mut effect)).collect())
    }
}

impl Update {
    /// Equal for the updates that can be merged.
    #[inline]
    fn hash(&self, key: &[u8]) -> u64 {
        XxHash3_64::oneshot(key).wrapping_add(self.kind())
    }

    /// Updates of one kind can be merged, and fail for the same reasons.
    #[inline]
    fn kind(&self) -> u64 {
        match self {
            Update::Put(_, Expiry::Never) => 0,
            Update::Put(_, Expiry::Keep) => 1,
            Update::Put(..) => 2,
            // If the sum of amounts with one sign fits, so does each step.
            Update::Add(..0) => 3,
            Update::Add(_) => 4,
            Update::AddMembers(_) => 5,
            Update::RemoveMembers(_) => 6,
            Update::SetFields(_) => 7,
            Update::RemoveFields(_) => 8,
            Update::Delete => 9,
            Update::ExpireAfter(_) | Update::ExpireAt { is_past: false, .. } => 10,
            Update::ExpireAt { is_past: true, .. } => 11,
            Update::Persist => 12,
            Update::SetScores(_) => 13,
            Update::RemoveScores(_) => 14,
            Update::AddAt(..) => unreachable!("its command holds the lock, so it joins no group"),
        }
    }

    /// The update that has the effect of this one and then another of its kind. `None` if a sum overflows.
    fn then(mut self, next: &Update) -> Option<Update> {
        match (&mut self, next) {
            (Update::Add(sum), Update::Add(amount)) => *sum = sum.checked_add(*amount)?,
            (Update::AddMembers(all), Update::AddMembers(names))
            | (Update::RemoveMembers(all), Update::RemoveMembers(names))
            | (Update::RemoveScores(all), Update::RemoveScores(names))
            | (Update::RemoveFields(all), Update::RemoveFields(names)) => all.extend(names.iter().cloned()),
            (Update::SetFields(all), Update::SetFields(fields)) => all.extend(fields.clone()),
            (Update::SetScores(all), Update::SetScores(scores)) => all.extend(scores.clone()),
            _ => return Some(next.clone()),
        }
        Some(self)
    }

    /// Takes this update's share of an effect, and leaves the rest for the later ones.
    #[inline]
    fn take_reply(&self, effect: &mut UpdateEffect) -> Response {
        match (self, effect) {
            (_, UpdateEffect::Stored) => Response::OK,
            (Update::Add(amount), UpdateEffect::Sum(sum)) => {
                *sum += i128::from(*amount);
                counters::reply(*sum)
            }
            (Update::SetScores(scores), UpdateEffect::Changed(rest)) => {
                Response::count(scores.keys().filter(|name| rest.remove(*name)).count())
            }
            (Update::SetFields(fields), UpdateEffect::Changed(rest)) => {
                Response::count(fields.keys().filter(|name| rest.remove(*name)).count())
            }
            (
                Update::AddMembers(names)
                | Update::RemoveMembers(names)
                | Update::RemoveFields(names)
                | Update::RemoveScores(names),
                UpdateEffect::Changed(rest),
            ) => Response::count(names.iter().filter(|name| rest.remove(*name)).count()),
            (Update::ExpireAfter(_) | Update::ExpireAt { is_past: false, .. }, UpdateEffect::Found(exists)) => {
                Response::Integer((*exists).into())
            }
            (_, UpdateEffect::Found(is_left)) => Response::Integer(std::mem::take(is_left).into()),
            (update, effect) => unreachable!("{update:?} cannot have the effect {effect:?}"),
        }
    }
}

/// The reply to an update that is not combined with others.
#[inline]
fn reply(result: UpdateResult) -> CommandResult {
    Ok(match result? {
        UpdateEffect::Stored => Response::OK,
        UpdateEffect::Sum(sum) => counters::reply(sum),
        UpdateEffect::Changed(names) => Response::count(names.len()),
        UpdateEffect::Found(exists) => Response::Integer(exists.into()),
    })
}

impl From<UpdateError> for Response {
    fn from(error: UpdateError) -> Response {
        match error {
            UpdateError::WrongType => wrong_type(),
            UpdateError::Overflow => counters::overflow(),
            UpdateError::NeedsLock => unreachable!("such an update is sent again with a lock"),
            UpdateError::Failed(failure) => (*failure).into(),
        }
    }
}
