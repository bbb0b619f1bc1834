//! The locks of a command's keys, which order it with the Redis writes at all peers.

use super::database::{Database, Mode};
use crate::broken::mutant;
use crate::message::Quorum;
use crate::message::lock::{LockMode, LockRequest};
use crate::message::update::Locking;
use crate::ops::redis::backend::RedisBackend;
use bytes::Bytes;
use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;

/// The latest request for a command's locks.
pub(crate) type LatestLock = Rc<RefCell<HeldLock>>;

/// A request for locks whose wait has ended.
pub(crate) struct HeldLock {
    request: LockRequest,
    /// False if a fault may let another peer write the keys at the same time.
    is_ordered: bool,
}

/// Releases locks when dropped. It must outlive the requests that run under them.
struct LockGuard<B: RedisBackend> {
    backend: Rc<B>,
    latest: LatestLock,
    /// The commands that depend on the locks for their order.
    commands: u32,
}

/// The keys while their locks are held.
pub(crate) struct Locked<B: RedisBackend> {
    db: Database<B>,
    guard: LockGuard<B>,
}

impl<B: RedisBackend> Database<B> {
    /// Waits for the locks of keys that share a partition.
    pub(crate) fn lock(&self, keys: impl IntoIterator<Item = Bytes>, mode: LockMode) -> impl Future<Output = Locked<B>> {
        self.lock_for_work(keys, mode, 0)
    }

    /// Like [`Database::lock`], for a holder that may compute for up to [`LockRequest::work_ms_max`] before it commits.
    pub(crate) async fn lock_for_work(&self, keys: impl IntoIterator<Item = Bytes>, mode: LockMode, work_ms_max: u32) -> Locked<B> {
        let request = LockRequest { id: self.backend.next_lock_id(), mode, keys: keys.into_iter().collect(), work_ms_max };
        let commands = u32::from(!request.keys.iter().all(|key| self.is_linearizable(key)));
        let latest = Rc::new(RefCell::new(HeldLock { request: request.clone(), is_ordered: false }));
        let guard = LockGuard { backend: self.backend.clone(), latest: latest.clone(), commands };

        // The next holder's read would miss a write to a minority.
        let mut quorums = self.locked_quorums();
        if quorums.w != Quorum::Default && Box::pin(self.writes_to_minority()).await {
            quorums.w = Quorum::Default;
        }

        let is_ordered = self.backend.lock(request).await;
        latest.borrow_mut().is_ordered = is_ordered;
        Locked { db: Database { quorums, ..self.in_mode(Mode::Locked(latest)) }, guard }
    }

    /// Releases the command's locks, if it has any, and waits for them again. Call it after a lost race: a holder is not notified
    /// when it loses its locks, and without them a busy writer would defeat every further attempt.
    pub(crate) async fn lock_again(&self) {
        mutant!(LostLockNotRetaken, return);
        let Mode::Locked(latest) = &self.mode else { return };

        let request = LockRequest { id: self.backend.next_lock_id(), ..latest.borrow().request.clone() };
        self.backend.unlock(latest.replace(HeldLock { request: request.clone(), is_ordered: false }).request.id, 0);
        let is_ordered = self.backend.lock(request).await;
        latest.borrow_mut().is_ordered = is_ordered;
    }

    /// How an update runs under the command's locks.
    pub(super) fn held_locking(&self) -> Locking {
        if matches!(&self.mode, Mode::Locked(latest) if !latest.borrow().is_ordered) { Locking::Lost } else { Locking::Held }
    }

    /// Waits for a key's exclusive lock, unless the command has it or runs on a copy.
    pub(super) async fn lock_unless_held(&self, key: &Bytes) -> Option<Locked<B>> {
        if self.is_exclusive() { None } else { Some(self.lock([key.clone()], LockMode::Exclusive).await) }
    }
}

impl<B: RedisBackend> Locked<B> {
    /// For a holder that only reads.
    pub(crate) fn set_read_quorum(&mut self, r: Quorum) {
        self.db.quorums.r = r;
    }

    /// Records that the holder runs this many commands as one.
    pub(crate) fn count_commands(&mut self, commands: usize) {
        self.guard.commands = self.guard.commands.saturating_mul(u32::try_from(commands).unwrap_or(u32::MAX));
    }
}

impl<B: RedisBackend> Deref for Locked<B> {
    type Target = Database<B>;

    #[inline]
    fn deref(&self) -> &Database<B> {
        &self.db
    }
}

impl<B: RedisBackend> Drop for LockGuard<B> {
    #[inline]
    fn drop(&mut self) {
        self.backend.unlock(self.latest.borrow().request.id, self.commands);
    }
}
