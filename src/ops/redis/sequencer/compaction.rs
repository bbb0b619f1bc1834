//! Runs the compactor of a database beside its sequencer. It keeps its snapshots within the peer's memory, and gives way to the
//! writers in a slow partition.

use super::SerialUsage;
use super::inbox::Inbox;
use crate::base::backoff::Backoff;
use crate::broken::mutant;
use crate::message::journal_key::JournalKey;
use crate::message::lock::LockMode;
use crate::ops::Runtime;
use crate::ops::journal::{Compactor, Journal};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::lock::Locked;
use crate::ops::redis::script::Engine;
use crate::serial::{Replay, Snapshot};
use std::cell::Cell;
use std::time::Duration;

/// The writers get a turn after each pause. The next pause is twice as long, if memory is still short.
const BACKOFF: Backoff = Backoff::from_millis(30, 500);
/// After a transaction that took at least this long, the compactor pauses. It peeks at the head at this interval meanwhile.
const SLOW_TRANSACTION: Duration = Duration::from_millis(100);
/// Limits a pause to 3 s, well below the time after which another peer takes over an upload.
const TRANSACTION_TIME_MAX: Duration = Duration::from_millis(500);
/// The length of a pause, and of one without a new entry, as multiples of the transaction's time.
const PAUSE_FACTOR: u32 = 6;
const IDLE_FACTOR: u32 = 2;
/// A pause also ends once the writers have appended this many entries, or the journal would outgrow the compactor.
const ENTRIES_PER_PAUSE: u64 = 12;

/// The input of the compactor.
#[derive(Default)]
pub(super) struct Offer {
    pub copy: Replay,
    pub damaged_snapshot: Option<Snapshot>,
    /// The duration of the sequencer's last append or catch-up.
    pub transaction_time: Duration,
}

/// The sequencer's way to its compactor.
#[derive(Default)]
pub(super) struct Offers {
    pub inbox: Inbox<Offer>,
    /// A busy compactor gets no offer, since that would keep replaced values in memory while it waits.
    pub is_busy: Cell<bool>,
}

/// Holds up the writers at all peers while the values that they have replaced take too much memory.
struct Throttle<'a, B: RedisBackend> {
    journal: Journal<'a, B>,
    usage: &'a SerialUsage,
    engine: &'a Engine,
    /// The lock of the head, and the monotonic time at which to release it.
    pause: Option<(Locked<B>, Duration)>,
    pauses: u32,
}

/// Pauses the compactor while the writers are slow. A round that they share with it waits for three syncs instead of one.
struct Pacer<'a, B> {
    journal: Journal<'a, B>,
    /// The monotonic time at which the compactor's last transaction began.
    began_at: Duration,
    /// The duration of the sequencer's last transaction, which stands in until the compactor has one of its own.
    writer_time: Duration,
    /// The position of the head at the last peek. The copy cannot stand in for the first, since it may be far behind.
    position: Option<u64>,
}

pub(super) async fn compact(journal: Journal<'_, impl RedisBackend>, usage: &SerialUsage, engine: &Engine, copies: &Offers) {
    let mut compactor = Compactor::default();
    loop {
        copies.is_busy.set(false);
        copies.inbox.wait().await;
        copies.is_busy.set(true);

        let Offer { copy, damaged_snapshot, transaction_time } = copies.inbox.take();
        let mut throttle = Throttle { journal, usage, engine, pause: None, pauses: 0 };
        let mut pacer =
            Pacer { journal, began_at: journal.backend.runtime().monotonic(), writer_time: transaction_time, position: None };
        let pace = async |pinned_bytes| {
            throttle.on_part(pinned_bytes).await;
            // Other peers wait only briefly for the snapshot that rescues a damaged journal.
            if throttle.pause.is_none() && damaged_snapshot.is_none() {
                pacer.give_way().await;
            }
        };
        if let Err(failure) = compactor.step(&journal, copy, damaged_snapshot.clone(), pace).await {
            tracing::debug!(db = %journal.database, %failure, "a journal was not compacted; trying again");
        }
        usage.report_pinned(journal.database, 0);
        drop(throttle);
        pacer.writer_time = Duration::ZERO;
        pacer.give_way().await;
    }
}

impl<B: RedisBackend> Throttle<'_, B> {
    async fn on_part(&mut self, pinned_bytes: usize) {
        let Journal { backend, database, .. } = self.journal;
        self.usage.report_pinned(database, pinned_bytes);
        mutant!(SnapshotUnthrottled, return);
        let is_short = pinned_bytes > self.journal.settings.fragment_bytes && self.usage.is_overdrawn();

        self.pause.take_if(|(_, end)| !is_short || backend.runtime().monotonic() >= *end);
        if !is_short {
            self.pauses = 0;
        } else if self.pause.is_none() {
            let db = Database::new(backend.clone(), self.engine.listener.clone());
            let mut lock =
                db.lock_for_work([JournalKey::Head.of(database)], LockMode::Exclusive, BACKOFF.max.as_millis() as u32).await;
            lock.count_commands(0);
            self.pause = Some((lock, backend.runtime().monotonic() + BACKOFF.pause(self.pauses)));
            self.pauses += 1;
        }
    }
}

impl<B: RedisBackend> Pacer<'_, B> {
    /// Call this between transactions. After a slow one, it waits while the head keeps moving slowly.
    async fn give_way(&mut self) {
        mutant!(CompactorNeverGivesWay, return);
        let runtime = self.journal.backend.runtime();
        let took = (runtime.monotonic() - self.began_at).max(std::mem::take(&mut self.writer_time));

        if took >= SLOW_TRANSACTION {
            self.pause(took.min(TRANSACTION_TIME_MAX)).await;
        }
        self.began_at = runtime.monotonic();
    }

    async fn pause(&mut self, took: Duration) {
        let runtime = self.journal.backend.runtime();
        let end = runtime.monotonic() + PAUSE_FACTOR * took;
        let mut idle_end = Duration::ZERO;
        let mut entries = 0;

        while let Ok(head) = self.journal.peek().await {
            let now = runtime.monotonic();
            let added = self.position.replace(head.position).map_or(1, |earlier| head.position.saturating_sub(earlier));
            if added > 0 {
                entries += added;
                idle_end = now + IDLE_FACTOR * took;
            }
            if entries >= ENTRIES_PER_PAUSE || now >= end.min(idle_end) {
                break;
            }
            runtime.sleep(SLOW_TRANSACTION).await;
        }
    }
}
