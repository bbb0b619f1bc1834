//! A command's access to the keys. Every read resolves siblings by last-writer-wins.
//!
//! The reads of this file return the versioned values of the sharded port, and fail in a serial database. So they are private to
//! `execution`, and commands use the typed reads of the neighbouring files, which serve both ports.

use super::listener::Listener;
use super::lock::LatestLock;
use super::quorums::Quorums;
use super::staging::StagingArea;
use super::watch::Watches;
use super::workspace::{Lookups, Workspace};
use crate::broken::{mutant, unless_mutant};
use crate::message::lock::LockNeed;
use crate::message::operation::Operation;
use crate::message::values::BriefReply;
use crate::message::{
    DatabaseId, Detail, Failure, FailureKind, Found, KeyStep, PlainRead, Quorum, Reply, Request, TransactionRequest,
    TransactionResult, check_redis_read, key_name,
};
use crate::ops::redis::arguments::check_key;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::reply_budget::UNRESERVED_BYTES_MAX;
use crate::ops::redis::response::Response;
use crate::ops::{Backend, Consistency, Lookup, Part, Read, Runtime, unexpected_reply};
use bytes::Bytes;
use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// The keys as one command sees them. It keeps the rights that it started with across a later `AUTH`.
pub(crate) struct Database<B> {
    pub(crate) backend: Rc<B>,
    pub(crate) listener: Rc<Listener>,
    pub(crate) mode: Mode,
    /// For commands that name no keys. The keys of the others include their database.
    pub(crate) selected: DatabaseId,
    /// For plain requests.
    pub(crate) quorums: Quorums,
}

/// Where a command's reads and writes go.
pub(crate) enum Mode {
    /// To the backend.
    Direct,
    /// Like `Direct`, but reads of the keys that EXEC could write are ordered with these watches.
    Watching(Rc<Watches>),
    /// To the backend, under the locks of their keys.
    Locked(LatestLock),
    /// To a copy of the keys, while EXEC prepares its write.
    Staged(Rc<StagingArea>),
    /// To the copy of a serial database, while its sequencer prepares a batch.
    Serial(Rc<RefCell<Workspace>>),
}

impl<B: RedisBackend> Backend for Database<B> {
    type Runtime = B::Runtime;

    /// Starts a request at once, so that the future need not hold it. Requires: the mode is not [`Mode::Staged`].
    #[inline]
    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        enum Started<A, B> {
            Unlocked(A),
            Locked(B),
        }

        let started = match &self.mode {
            Mode::Locked(_) => Started::Locked(self.backend.call_locked(request)),
            _ => Started::Unlocked(self.backend.call(request)),
        };

        async move {
            match started {
                Started::Unlocked(reply) => reply.await,
                Started::Locked(reply) => reply.await,
            }
        }
    }

    /// A transaction that writes shares the locks of its keys with other transactions, unless the command has them already.
    async fn transact(&self, transaction: TransactionRequest) -> TransactionResult {
        let needs_lock = unless_mutant!(TransactionUnlocked, !transaction.is_read_only(), false);

        match &self.mode {
            Mode::Staged(staging) => staging.transact(transaction),
            Mode::Direct | Mode::Watching(_) if needs_lock => {
                let is_linearizable = transaction.keys().all(|key| self.is_linearizable(key));
                self.backend.transact_locked(transaction, if is_linearizable { LockNeed::Progress } else { LockNeed::Order }).await
            }
            _ => self.backend.transact(transaction).await,
        }
    }

    fn runtime(&self) -> &B::Runtime {
        self.backend.runtime()
    }
}

impl<B: RedisBackend> Database<B> {
    pub(crate) fn new(backend: B, listener: Rc<Listener>) -> Database<B> {
        Database {
            backend: Rc::new(backend),
            quorums: listener.policy.quorums,
            listener,
            mode: Mode::Direct,
            selected: DatabaseId::DEFAULT,
        }
    }

    /// A database with a listener of its own.
    #[cfg(test)]
    pub(crate) fn with_policy(backend: B, policy: super::listener::Policy) -> Database<B> {
        Database::new(backend, Rc::new(Listener::new(policy, super::listener::Reads::new(0).into(), Default::default())))
    }

    #[inline]
    pub(crate) fn in_mode(&self, mode: Mode) -> Database<B> {
        Database {
            backend: self.backend.clone(),
            listener: self.listener.clone(),
            mode,
            selected: self.selected,
            quorums: self.quorums,
        }
    }

    /// True if every command on the key must be a conditional operation. False on a copy, whose commit is conditional already.
    #[inline]
    pub(crate) fn is_linearizable(&self, key: &[u8]) -> bool {
        self.listener.policy.linearizable.iter().any(|prefix| key_name(key).starts_with(prefix))
            && !matches!(self.mode, Mode::Staged(_))
    }

    /// True if the command runs on a copy of its keys.
    pub(crate) fn is_on_copy(&self) -> bool {
        matches!(self.mode, Mode::Staged(_) | Mode::Serial(_))
    }

    /// True on the serial port, also before a command reaches its sequencer.
    #[inline]
    pub(crate) fn is_serial(&self) -> bool {
        self.listener.policy.is_serial
    }

    /// The copy of the database, if it is a serial one.
    #[inline]
    pub(crate) fn workspace(&self) -> Option<RefMut<'_, Workspace>> {
        if let Mode::Serial(workspace) = &self.mode { Some(workspace.borrow_mut()) } else { None }
    }

    /// See [`check_key`]. A serial database takes any key, as Redis does.
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), Response> {
        if self.is_serial() { Ok(()) } else { check_key(key) }
    }

    /// True if no other Redis command writes between this one's requests.
    pub(super) fn is_exclusive(&self) -> bool {
        matches!(self.mode, Mode::Locked(_) | Mode::Staged(_) | Mode::Serial(_))
    }

    /// Waits until the connection has room for memory that a command takes besides its reads. On a copy, commands run one by one.
    pub(crate) async fn reserve(&self, bytes: usize) {
        if bytes > UNRESERVED_BYTES_MAX && !self.is_exclusive() {
            Box::pin(self.backend.reserve_replies(bytes)).await;
        }
    }

    /// The local Unix time in milliseconds. It stands still for the commands on a copy.
    pub(crate) fn wall_ms(&self) -> u64 {
        match &self.mode {
            Mode::Staged(staging) => staging.wall_ms(),
            Mode::Serial(workspace) => workspace.borrow().time_ms(),
            _ => self.runtime().wall_ms(),
        }
    }

    /// The TIME of a script that starts now, in Unix milliseconds. Scripts store it and subtract it later at another peer, so it
    /// must not go back from one holder of a lock to the next. `None` if the clock is wrong.
    pub(crate) fn script_time_ms(&self) -> Option<u64> {
        mutant!(ScriptTimeLocal, return Some(self.wall_ms()));
        let hybrid_ms = self.backend.hybrid_ms()?;

        // Without a lock there may have been no recent response to advance the hybrid clock.
        Some(if self.is_exclusive() { hybrid_ms } else { hybrid_ms.max(self.wall_ms()) })
    }

    /// Reads a part of a key; `None` if it is missing. Returns the newest sibling and counts the others as hidden.
    pub(super) async fn read(&self, key: &Bytes, part: Part) -> Result<Option<Found>, Response> {
        let found = match &self.mode {
            // Boxed, so that the future of a plain read stays small.
            Mode::Watching(watches) if watches.shares_tag_with(key) => Box::pin(self.read_watched(watches, key, part)).await?,
            _ => self.peek(key, part).await?,
        };
        self.record_hidden(found.as_ref());
        self.count_lookup(found.is_some());
        Ok(found)
    }

    async fn read_watched(&self, watches: &Watches, key: &Bytes, part: Part) -> Result<Option<Found>, Failure> {
        mutant!(WatchedReadSloppy, return self.peek(key, part).await);

        let tag = watches.contains(key).then(|| KeyStep::on(key.clone(), Part::whole_sample()));
        let steps = [KeyStep::on(key.clone(), part).returning_value()].into_iter().chain(tag);
        let mut results = self.backend.transact(TransactionRequest::new(steps)).await?.results.into_iter();

        let read = results.next().ok_or_else(unexpected_reply)?;
        if let Some(whole) = results.next() {
            watches.on_read(key, whole.previous_etag);
        }
        Ok(read.previous)
    }

    /// A read whose value the client does not see. It is not ordered with watches, and counts no siblings.
    pub(super) async fn peek(&self, key: &Bytes, part: Part) -> Result<Option<Found>, Failure> {
        match &self.mode {
            Mode::Staged(staging) => return staging.read(key, &part),
            Mode::Serial(_) => return Err(Failure::new(FailureKind::BadRequest, "this read needs the sharded port (--resp)")),
            _ => {}
        }

        let consistency = unless_mutant!(
            LinearizableReadPlain,
            if self.is_linearizable(key) { Consistency::Linearizable } else { Consistency::Sloppy },
            Consistency::Sloppy
        );

        let mut read = Read { part, consistency, ..read_of(key) };
        if consistency != Consistency::Linearizable {
            read.r = self.quorums.r;
        }

        let found = read.send(self).await?.into_found();
        check_redis_read(read.r, found.as_ref().map_or(0, |found| found.stood_in))?;
        Ok(found)
    }

    /// Like [`Database::peek`], but from one replica, which may be stale.
    pub(super) async fn peek_one_replica(&self, key: &Bytes, part: Part) -> Result<Option<Found>, Failure> {
        match &self.mode {
            Mode::Staged(staging) => staging.read(key, &part),
            _ => Ok(Read { part, r: Quorum::Exactly(1), ..read_of(key) }.send(self).await?.into_found()),
        }
    }

    /// Reads a whole key.
    #[inline]
    pub(super) async fn get(&self, key: &Bytes) -> Result<Option<Found>, Response> {
        let is_locked_read = matches!(self.mode, Mode::Locked(_)) && !self.is_linearizable(key);
        if !(is_locked_read || self.batches_read(key)) {
            // Boxed, so that the future of a plain read stays small.
            return Box::pin(self.read(key, Part::Whole)).await;
        }

        let found = self.finish_get(self.call(Request::Read(PlainRead::of_value(key.clone()))).await)?;
        self.count_lookup(found.is_some());
        Ok(found)
    }

    /// True if a read of the key is one quorum read.
    #[inline]
    pub(crate) fn reads_plainly(&self, key: &[u8]) -> bool {
        let is_plain = match &self.mode {
            Mode::Direct => !self.is_serial(),
            Mode::Watching(watches) => !watches.shares_tag_with(key),
            Mode::Locked(_) | Mode::Staged(_) | Mode::Serial(_) => false,
        };
        is_plain && !self.is_linearizable(key)
    }

    /// Interprets the reply to a plain read of a whole key.
    #[inline]
    pub(crate) fn finish_get(&self, reply: Reply) -> Result<Option<Found>, Response> {
        let Reply::Found(found) = reply else { return Ok(Lookup::of(reply)?.into_found()) };
        check_redis_read(self.quorums.r, found.stood_in)?;
        self.record_hidden(Some(&found));
        Ok(Some(found))
    }

    /// Like [`Database::get`], but a large set or document may lack members other than these. Only this read reports the key's
    /// expiry.
    pub(super) fn sample<'a>(
        &self,
        key: &Bytes,
        members: impl IntoIterator<Item = &'a Bytes, IntoIter: Clone>,
    ) -> impl Future<Output = Result<Option<Found>, Response>> {
        self.read(key, Part::sample_of(members))
    }

    /// Runs a transaction of one step.
    pub(super) async fn apply(&self, step: KeyStep) -> Result<Applied, Failure> {
        let transaction = TransactionRequest::new([KeyStep { last_writer_wins: true, ..step }]).with_detail(Detail::Values);
        let mut outcome = self.transact(transaction).await?;
        let previous = outcome.results.pop().ok_or_else(unexpected_reply)?.previous;

        self.record_hidden(previous.as_ref());
        Ok(Applied { is_met: outcome.succeeded(), previous })
    }

    /// Counts the hit or miss of an operation that also reads.
    pub(super) fn count_previous(&self, operation: &Operation, previous: Option<&Found>) {
        if operation.returns_previous() {
            self.record_lookup(previous.is_some());
        }
    }

    #[inline]
    pub(super) fn record_hidden(&self, found: Option<&Found>) {
        self.count_hidden(found.map_or(0, |found| found.hidden));
    }

    /// Counts a hit or a miss of the sharded port, unless it is a step of a write on a copy.
    pub(super) fn count_lookup(&self, is_hit: bool) {
        if !matches!(&self.mode, Mode::Staged(staging) if !staging.is_reading.get()) {
            self.record_lookup(is_hit);
        }
    }

    fn record_lookup(&self, is_hit: bool) {
        let reads = &self.listener.reads;
        match &self.mode {
            Mode::Staged(staging) => staging.lookups.update(|lookups| lookups.plus(is_hit)),
            Mode::Serial(_) => {}
            Mode::Direct | Mode::Watching(_) | Mode::Locked(_) => {
                let count = if is_hit { &reads.hits } else { &reads.misses };
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Counts the hits and misses of a batch.
    pub(crate) fn counted(&self, replies: Vec<BriefReply>) -> Vec<BriefReply> {
        let mut hits = 0;
        let mut misses = 0;
        for reply in &replies {
            match reply {
                BriefReply::Bytes(_) => hits += 1,
                BriefReply::Missing => misses += 1,
                BriefReply::Other(other) => hits += u64::from(matches!(**other, Reply::Found(_))),
                BriefReply::Large { .. } => {}
            }
        }

        self.listener.reads.record(Lookups { hits, misses });
        replies
    }

    /// Counts the siblings that last-writer-wins has hidden from a command.
    #[inline]
    pub(super) fn count_hidden(&self, siblings: u32) {
        if siblings > 0 {
            self.listener.reads.resolved.fetch_add(1, Ordering::Relaxed);
            self.listener.reads.hidden.fetch_add(u64::from(siblings), Ordering::Relaxed);
        }
    }
}

#[inline]
fn read_of(key: &Bytes) -> Read {
    Read { last_writer_wins: true, ..Read::of(key.clone()) }
}

/// The result of a transaction on one key.
pub(crate) struct Applied {
    /// False if a condition was false. Nothing was written then.
    pub(super) is_met: bool,
    /// The previous value, if there was one and it was requested.
    pub(crate) previous: Option<Found>,
}
