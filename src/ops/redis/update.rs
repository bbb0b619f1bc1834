//! The plain writes of Redis commands. Each runs under its key's lock, from its read to its write, unless W is small.

use super::backend::RedisBackend;
use super::combine::{Groups, Job};
use super::database::{Database, Mode, sample_of, whole_sample, written};
use super::quorums::Quorums;
use super::response::{CommandResult, Response};
use super::{counters, expiry, hashes, keys, multi, sets, strings};
use crate::broken::mutant;
use crate::concurrent::for_each_concurrent;
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::lock::LockMode;
use crate::message::values::ValueWrite;
use crate::message::{Expiry, Quorum};
use crate::ops::Part;
use bytes::Bytes;
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use twox_hash::XxHash3_64;

/// The size of [`Updates::recent`], which then takes one page. Every write touches it, and a collision only delays a group.
const RECENT_SLOTS: usize = 1_024;
/// Approximate size of an update or a member, besides its data.
const OVERHEAD_BYTES: usize = 64;

/// A command's change to one key.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Update {
    Put(Bytes, Expiry),
    Add(i64),
    AddMembers(BTreeSet<Bytes>),
    RemoveMembers(BTreeSet<Bytes>),
    SetFields(BTreeMap<Bytes, Bytes>),
    RemoveFields(BTreeSet<Bytes>),
    Delete,
    Expire {
        /// Unix milliseconds.
        at_ms: u64,
        /// True if the key will be gone at once.
        is_past: bool,
    },
    Persist,
}

/// The result of an update, from which the replies of the commands that it combines follow.
#[derive(Debug)]
enum Effect {
    Stored,
    /// The number before the update.
    Before(i128),
    /// The members or fields that were added or removed.
    Changed(BTreeSet<Bytes>),
    /// True if there was a key or an expiry to change.
    Found(bool),
}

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

/// A SET that leaves its run because its key is hot.
struct HotPut {
    /// The command's position in the run.
    index: usize,
    key: Bytes,
    update: Update,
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
    /// update is of a kind that reads before it writes.
    pub(super) async fn update(&self, key: &Bytes, update: Update) -> CommandResult {
        let mut is_unlocked = matches!(self.mode, Mode::Staged(_));
        mutant!(SetUnlocked, is_unlocked |= matches!(update, Update::Put(..)));
        mutant!(UpdateUnlocked, is_unlocked |= !matches!(update, Update::Put(..)) && !self.is_linearizable(key));
        if is_unlocked {
            return Ok(update.reply(&mut Box::pin(update.run(self, key)).await?));
        }

        let mut may_skip_lock = self.quorums.w != Quorum::Default && !self.is_linearizable(key);
        mutant!(MinorityWriteLocked, may_skip_lock = false);
        if may_skip_lock && Box::pin(self.writes_to_minority()).await {
            return Box::pin(self.update_unordered(key, update)).await;
        }

        let Some(_running) = self.shared.updates.start_alone(key, &update).filter(|_| !self.is_linearizable(key)) else {
            return Box::pin(self.update_in_group(key, update)).await;
        };

        let locked = self.lock_lazily(SmallVec::from_buf([key.clone()]), LockMode::Exclusive);
        Ok(update.reply(&mut update.run(&locked, key).await?))
    }

    async fn update_unordered(&self, key: &Bytes, update: Update) -> CommandResult {
        // A change of expiry rewrites every version. From a stale replica, that would restore removed ones.
        let mut needs_majority = matches!(update, Update::Expire { .. } | Update::Persist);
        mutant!(MinorityChangesExpiry, needs_majority = false);

        let db = self.unordered(if needs_majority { Quorums::default() } else { self.shared.policy.quorums });
        Ok(update.reply(&mut update.run(&db, key).await?))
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

    /// Runs up to `RESP_CONCURRENT_KEYS` plain SETs of distinct keys, and returns their replies. Those that need no group share one
    /// call. Requires: [`Database::batches_write`] holds for each key.
    pub(super) async fn put_all(&self, mut writes: Vec<ValueWrite>) -> Vec<Response> {
        let mut running = Vec::with_capacity(writes.len());
        let mut hot = Vec::new();
        writes.retain(|ValueWrite { key, value, ttl_ms }| {
            let expiry = if *ttl_ms == 0 { Expiry::Never } else { Expiry::After(*ttl_ms) };
            let mut alone = self.shared.updates.start_alone(key, &Update::Put(Bytes::new(), expiry));
            mutant!(SetUnlocked, alone = None);

            let is_batched = alone.is_some();
            if !is_batched {
                hot.push(HotPut { index: running.len(), key: key.clone(), update: Update::Put(value.clone(), expiry) });
            }
            running.push(alone);
            is_batched
        });

        // The batch starts here, so it runs concurrently with the writes of the hot keys.
        let batch = (!writes.is_empty()).then(|| self.backend.write_all(writes));
        let mut responses = vec![Response::OK; running.len()];
        if !hot.is_empty() {
            let updates = hot.iter().map(|put| self.update(&put.key, put.update.clone()));
            for_each_concurrent(RESP_CONCURRENT_KEYS, updates, |nth, (Ok(response) | Err(response))| {
                responses[hot[nth].index] = response;
                true
            })
            .await;
        }

        if let Some(batch) = batch {
            let batched = responses.iter_mut().zip(&running).filter(|(_, running)| running.is_some());
            for ((response, _), reply) in batched.zip(batch.await) {
                *response = written(reply).map_or_else(Response::from, |()| Response::OK);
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
            Update::AddMembers(names) | Update::RemoveMembers(names) | Update::RemoveFields(names) => {
                names.iter().map(|name| OVERHEAD_BYTES + name.len()).sum()
            }
            Update::SetFields(fields) => fields.iter().map(|(name, value)| OVERHEAD_BYTES + name.len() + value.len()).sum(),
            _ => 0,
        };
        OVERHEAD_BYTES + data
    }

    async fn run_all(db: &Database<impl RedisBackend>, keys: &[Bytes], jobs: &[Update]) -> Result<Vec<Response>, Response> {
        let key = &keys[0];
        let merged = jobs[1..].iter().try_fold(jobs[0].clone(), Update::then).ok_or_else(counters::overflow)?;

        let mut is_conditional = db.is_linearizable(key);
        mutant!(LinearizableWritePlain, is_conditional = false);
        let mut effect = if is_conditional {
            multi::run_on_copy(db, key, merged.sample(), async |copy| merged.run(copy, key).await).await?
        } else {
            merged.run(db, key).await?
        };

        Ok(jobs.iter().map(|job| job.reply(&mut effect)).collect())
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
            Update::Expire { is_past: false, .. } => 10,
            Update::Expire { is_past: true, .. } => 11,
            Update::Persist => 12,
        }
    }

    /// The update that has the effect of this one and then another of its kind. `None` if a sum overflows.
    fn then(mut self, next: &Update) -> Option<Update> {
        match (&mut self, next) {
            (Update::Add(sum), Update::Add(amount)) => *sum = sum.checked_add(*amount)?,
            (Update::AddMembers(all), Update::AddMembers(names))
            | (Update::RemoveMembers(all), Update::RemoveMembers(names))
            | (Update::RemoveFields(all), Update::RemoveFields(names)) => all.extend(names.iter().cloned()),
            (Update::SetFields(all), Update::SetFields(fields)) => all.extend(fields.clone()),
            _ => return Some(next.clone()),
        }
        Some(self)
    }

    /// Boxes each kind's future separately, so that none takes the size of the largest. An increment's future needs no box.
    async fn run(&self, db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Effect, Response> {
        Ok(match self {
            Update::Put(value, expiry) => Box::pin(strings::store(db, key, value, *expiry)).await.map(|()| Effect::Stored)?,
            Update::Add(amount) => Effect::Before(counters::add_to_key(db, key, *amount).await?),
            Update::AddMembers(members) => Effect::Changed(Box::pin(sets::add_members(db, key, members)).await?),
            Update::RemoveMembers(members) => Effect::Changed(Box::pin(sets::remove_members(db, key, members)).await?),
            Update::SetFields(fields) => Effect::Changed(Box::pin(hashes::write_fields(db, key, fields)).await?),
            Update::RemoveFields(names) => Effect::Changed(Box::pin(hashes::remove_fields(db, key, names)).await?),
            Update::Delete => Effect::Found(Box::pin(keys::delete(db, key)).await?),
            Update::Expire { at_ms, .. } => Effect::Found(Box::pin(expiry::set_expiry(db, key, Expiry::At(*at_ms))).await?),
            Update::Persist => Effect::Found(Box::pin(expiry::clear_expiry(db, key)).await?),
        })
    }

    /// The part of the key on which the update's result depends.
    fn sample(&self) -> Part {
        match self {
            Update::AddMembers(names) | Update::RemoveMembers(names) | Update::RemoveFields(names) => sample_of(names),
            Update::SetFields(fields) => sample_of(fields.keys()),
            _ => whole_sample(),
        }
    }

    /// Takes this update's share of an effect, and leaves the rest for the later ones.
    #[inline]
    fn reply(&self, effect: &mut Effect) -> Response {
        match (self, effect) {
            (_, Effect::Stored) => Response::OK,
            (Update::Add(amount), Effect::Before(sum)) => {
                *sum += i128::from(*amount);
                counters::reply(*sum)
            }
            (Update::SetFields(fields), Effect::Changed(rest)) => {
                Response::count(fields.keys().filter(|name| rest.remove(*name)).count())
            }
            (Update::AddMembers(names) | Update::RemoveMembers(names) | Update::RemoveFields(names), Effect::Changed(rest)) => {
                Response::count(names.iter().filter(|name| rest.remove(*name)).count())
            }
            (Update::Expire { is_past: false, .. }, Effect::Found(exists)) => Response::Integer((*exists).into()),
            (_, Effect::Found(is_left)) => Response::Integer(std::mem::take(is_left).into()),
            (update, effect) => unreachable!("{update:?} cannot have the effect {effect:?}"),
        }
    }
}
