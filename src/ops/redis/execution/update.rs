//! Sends plain operations to the peer as updates, and combines those of hot keys.

use super::combine::{Groups, Job};
use super::database::Database;
use super::quorums::Quorums;
use crate::base::concurrent::for_each_concurrent;
use crate::broken::{mutant, unless_mutant};
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::lock::LockMode;
use crate::message::operation::{Operation, OperationError, OperationResult, Outcome};
use crate::message::update::{KeyUpdate, Locking, UpdateCall, UpdateReply};
use crate::message::{Expiry, Part, Quorum};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::{CommandResult, Response};
use bytes::Bytes;
use std::cell::Cell;
use std::sync::atomic::Ordering;
use twox_hash::XxHash3_64;

/// The size of [`Updates::recent`], which then takes one page. Every write touches it, and a collision only delays a group.
const RECENT_SLOTS: usize = 1_024;
/// Approximate size of an update or a member, besides its data.
const OVERHEAD_BYTES: usize = 64;

/// The updates that a listener has in flight.
pub(super) struct Updates {
    groups: Groups<Operation>,
    /// A lossy table of their hashes, which tells hot keys from the rest. Only those are worth the cost of a group.
    recent: Box<[Cell<Recent>]>,
}

/// A tag from the hash of an update's key and class.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Recent {
    #[default]
    Free,
    /// A single update with this tag is running.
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
    fn start_alone(&self, key: &[u8], operation: &Operation) -> Option<Running<'_>> {
        let hash = operation.hash(key);
        let (slot, tag) = self.slot(hash);
        if [Recent::Running(tag), Recent::Hot(tag)].contains(&slot.get()) || self.groups.contains(hash) {
            return None;
        }

        slot.set(Recent::Running(tag));
        Some(Running { slot, tag })
    }
}

impl<B: RedisBackend> Database<B> {
    /// Commits a plain operation by a quorum, and returns its command's reply.
    pub(super) async fn update(&self, key: &Bytes, operation: Operation) -> CommandResult {
        if self.is_exclusive() {
            return reply(self.send_update(key, operation, self.held_locking(), self.quorums).await);
        }

        let mut is_unordered = self.quorums.w != Quorum::Default && Box::pin(self.writes_to_minority()).await;
        mutant!(MinorityWriteLocked, is_unordered = false);
        mutant!(SetUnlocked, is_unordered |= matches!(operation, Operation::Put(..)));
        mutant!(UpdateUnlocked, is_unordered |= !matches!(operation, Operation::Put(..)));
        if is_unordered {
            return Box::pin(self.update_unordered(key, operation)).await;
        }

        let Some(_running) = self.listener.updates.start_alone(key, &operation) else {
            return Box::pin(self.update_in_group(key, operation)).await;
        };
        reply(self.send_update(key, operation, Locking::Acquire, self.locked_quorums()).await)
    }

    async fn update_unordered(&self, key: &Bytes, operation: Operation) -> CommandResult {
        // A change of expiry applies to every acknowledged write, which a stale replica may lack.
        let needs_majority = unless_mutant!(
            MinorityChangesExpiry,
            matches!(operation, Operation::ExpireAfter(_) | Operation::ExpireAt { .. } | Operation::Persist),
            false
        );
        let quorums = if needs_majority { Quorums::default() } else { self.listener.policy.quorums };

        match self.send_update(key, operation.clone(), Locking::Unordered, quorums).await {
            Err(OperationError::NeedsTransaction) => {
                // Its write is a transaction, so the increments at several peers can overlap.
                let locked = self.lock([key.clone()], LockMode::Shared).await;
                // A transaction reads any majority, so this read first repairs the owners that lack this site's string.
                unless_mutant!(
                    IncrementMissesLocalString,
                    _ = locked.with_quorums(Quorums::default()).peek(key, Part::Whole).await?,
                    ()
                );
                reply(locked.send_update(key, operation, Locking::Held, Quorums::default()).await)
            }
            result => reply(result),
        }
    }

    async fn send_update(&self, key: &Bytes, operation: Operation, locking: Locking, Quorums { r, w }: Quorums) -> OperationResult {
        let updates = vec![KeyUpdate { key: key.clone(), operation }];
        let reply = self.backend.update_all(UpdateCall { updates, locking, r, w, stall_ms: 0 }).await.swap_remove(0);
        self.finish_update(reply)
    }

    #[inline]
    fn finish_update(&self, reply: UpdateReply) -> OperationResult {
        self.count_hidden(reply.hidden);
        if reply.has_sloppy_write {
            self.listener.reads.sloppy_writes.fetch_add(1, Ordering::Relaxed);
        }
        reply.result
    }

    async fn update_in_group(&self, key: &Bytes, operation: Operation) -> CommandResult {
        let updates = &self.listener.updates;
        let hash = operation.hash(key);
        let (slot, tag) = updates.slot(hash);

        // Mark the key first, so that commands that arrive during the write join the next group.
        slot.set(Recent::Hot(tag));
        let combined = updates.groups.run(self, hash, std::slice::from_ref(key), operation).await;
        if combined.was_alone && slot.get() == Recent::Hot(tag) {
            slot.set(Recent::Free);
        }
        combined.result
    }

    /// Runs up to `RESP_CONCURRENT_KEYS` updates of distinct keys, and returns their replies. Those that need no group share one
    /// call. Requires: [`Database::batches_write`] holds for each key.
    pub(crate) async fn update_all(&self, mut updates: Vec<KeyUpdate>) -> Vec<Response> {
        let mut running = Vec::with_capacity(updates.len());
        let mut hot_indexes = Vec::new();
        let hot = Vec::from_iter(updates.extract_if(.., |KeyUpdate { key, operation }| {
            let mut alone = self.listener.updates.start_alone(key, operation);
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
            let updates = hot.into_iter().map(async |KeyUpdate { key, operation }| self.update(&key, operation).await);
            for_each_concurrent(RESP_CONCURRENT_KEYS, updates, |nth, (Ok(response) | Err(response))| {
                responses[hot_indexes[nth]] = response;
                true
            })
            .await;
        }

        if let Some(shared_call) = shared_call {
            let slots = responses.iter_mut().zip(&running).filter(|(_, running)| running.is_some());
            for ((response, _), update_reply) in slots.zip(shared_call.await) {
                *response = reply(self.finish_update(update_reply)).unwrap_or_else(|error| error);
            }
        }
        responses
    }
}

impl Job for Operation {
    type Error = Response;

    fn combines_with(&self, other: &Operation) -> bool {
        self.merge_class() == other.merge_class()
    }

    fn bytes(&self) -> usize {
        // Only the last of several strings is written.
        OVERHEAD_BYTES + if let Operation::Put(..) = self { 0 } else { Operation::bytes(self, OVERHEAD_BYTES) }
    }

    async fn run_all(db: &Database<impl RedisBackend>, keys: &[Bytes], jobs: &[Operation]) -> Result<Vec<Response>, Response> {
        let locking = db.held_locking();
        if locking == Locking::Lost && jobs[0].names_members() {
            // The result of a transaction only counts the members that it has changed, so each command needs one of its own.
            let Quorums { r, w } = db.quorums;
            let updates = jobs.iter().map(|job| KeyUpdate { key: keys[0].clone(), operation: job.clone() }).collect();
            let replies = db.backend.update_all(UpdateCall { updates, locking, r, w, stall_ms: 0 }).await;
            return Ok(replies.into_iter().map(|update| reply(db.finish_update(update)).unwrap_or_else(|error| error)).collect());
        }

        let merged = jobs[1..].iter().try_fold(jobs[0].clone(), Operation::then).ok_or(OperationError::Overflow)?;
        let mut outcome = db.send_update(&keys[0], merged.clone(), locking, db.quorums).await?;
        if merged.names_members() && matches!(outcome, Outcome::Number(_)) {
            // A pause has turned the write into a transaction.
            let message = "the write was applied together with others, and this peer was paused meanwhile, so its reply is unknown";
            return if jobs.len() == 1 { Ok(vec![outcome.into()]) } else { Err(ErrorCode::Unknown.reply(message)) };
        }

        // Each increment replies with the sum up to its own amount.
        if let Outcome::Number(sum) = &mut outcome
            && let Operation::Add(total) = merged
        {
            *sum -= i128::from(total);
        }
        Ok(jobs.iter().map(|job| job.take_reply(&mut outcome)).collect())
    }
}

/// Updates of one class can be merged, and fail for the same reasons.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MergeClass {
    PutPermanent,
    PutKeepingExpiry,
    PutWithExpiry,
    Decrement,
    Increment,
    AddMembers,
    RemoveMembers,
    SetFields,
    RemoveFields,
    Delete,
    ExpireLater,
    ExpireNow,
    Persist,
    SetScores,
    RemoveScores,
}

impl Operation {
    /// Equal for the updates that can be merged.
    #[inline]
    fn hash(&self, key: &[u8]) -> u64 {
        XxHash3_64::oneshot(key).wrapping_add(self.merge_class() as u64)
    }

    #[inline]
    fn merge_class(&self) -> MergeClass {
        match self {
            Operation::Put(_, Expiry::Never) => MergeClass::PutPermanent,
            Operation::Put(_, Expiry::Keep) => MergeClass::PutKeepingExpiry,
            Operation::Put(..) => MergeClass::PutWithExpiry,
            // If the sum of amounts with one sign fits, so does each step.
            Operation::Add(..0) => MergeClass::Decrement,
            Operation::Add(_) => MergeClass::Increment,
            Operation::AddMembers(_) => MergeClass::AddMembers,
            Operation::RemoveMembers(_) => MergeClass::RemoveMembers,
            Operation::SetFields(_) => MergeClass::SetFields,
            Operation::RemoveFields(_) => MergeClass::RemoveFields,
            Operation::Delete => MergeClass::Delete,
            Operation::ExpireAfter(_) | Operation::ExpireAt { is_past: false, .. } => MergeClass::ExpireLater,
            Operation::ExpireAt { is_past: true, .. } => MergeClass::ExpireNow,
            Operation::Persist => MergeClass::Persist,
            Operation::SetScores(_) => MergeClass::SetScores,
            Operation::RemoveScores(_) => MergeClass::RemoveScores,
            _ => unreachable!("{self:?} is not plain"),
        }
    }

    /// The update that has the effect of this one and then another of its class. `None` if a sum overflows.
    fn then(mut self, next: &Operation) -> Option<Operation> {
        match (&mut self, next) {
            (Operation::Add(sum), Operation::Add(amount)) => *sum = sum.checked_add(*amount)?,
            (Operation::AddMembers(all), Operation::AddMembers(names))
            | (Operation::RemoveMembers(all), Operation::RemoveMembers(names))
            | (Operation::RemoveScores(all), Operation::RemoveScores(names))
            | (Operation::RemoveFields(all), Operation::RemoveFields(names)) => all.extend(names.iter().cloned()),
            (Operation::SetFields(all), Operation::SetFields(fields)) => all.extend(fields.clone()),
            (Operation::SetScores(all), Operation::SetScores(scores)) => all.extend(scores.clone()),
            _ => return Some(next.clone()),
        }
        Some(self)
    }

    /// Takes this update's share of an outcome, and leaves the rest for the later ones.
    #[inline]
    fn take_reply(&self, outcome: &mut Outcome) -> Response {
        match (self, outcome) {
            (_, Outcome::Stored) => Response::OK,
            (Operation::Add(amount), Outcome::Number(sum)) => {
                *sum += i128::from(*amount);
                Outcome::Number(*sum).into()
            }
            (Operation::SetScores(scores), Outcome::Changed(rest)) => {
                Response::count(scores.keys().filter(|name| rest.remove(*name)).count())
            }
            (Operation::SetFields(fields), Outcome::Changed(rest)) => {
                Response::count(fields.keys().filter(|name| rest.remove(*name)).count())
            }
            (
                Operation::AddMembers(names)
                | Operation::RemoveMembers(names)
                | Operation::RemoveFields(names)
                | Operation::RemoveScores(names),
                Outcome::Changed(rest),
            ) => Response::count(names.iter().filter(|name| rest.remove(*name)).count()),
            (Operation::ExpireAfter(_) | Operation::ExpireAt { is_past: false, .. }, Outcome::Flag(exists)) => {
                Response::Integer((*exists).into())
            }
            (_, Outcome::Flag(is_left)) => Response::Integer(std::mem::take(is_left).into()),
            (operation, outcome) => unreachable!("{operation:?} cannot have the outcome {outcome:?}"),
        }
    }
}

/// The reply to an update that is not combined with others.
#[inline]
fn reply(result: OperationResult) -> CommandResult {
    Ok(result?.into())
}
