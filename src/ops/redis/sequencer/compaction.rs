//! Runs the compactor of a database beside its sequencer, and keeps its snapshots within the peer's memory.

use super::SerialUsage;
use super::inbox::Inbox;
use crate::base::backoff::Backoff;
use crate::broken::{mutant, unless_mutant};
use crate::limits::REQUEST_DEADLINE_MS;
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

/// The input of the compactor.
#[derive(Default)]
pub(super) struct Offer {
    pub copy: Replay,
    pub damaged_snapshot: Option<Snapshot>,
}

/// The sequencer's way to its compactor.
#[derive(Default)]
pub(super) struct Offers {
    pub inbox: Inbox<Offer>,
    /// A busy compactor gets no offer, since that would keep replaced values in memory while it waits.
    pub is_busy: Cell<bool>,
}

/// Shares the journal's partition between the compactor and the writers at all peers. They are held up while the values that they
/// have replaced take too much memory.
struct Throttle<'a, B: RedisBackend> {
    journal: Journal<'a, B>,
    usage: &'a SerialUsage,
    engine: &'a Engine,
    /// The shared lock of the head. Without it, each turn of a writer would wait for one of the compactor's rounds.
    turn: Option<Locked<B>>,
    /// The exclusive lock of the head, and the monotonic time at which to release it.
    pause: Option<(Locked<B>, Duration)>,
    pauses: u32,
}

pub(super) async fn compact(journal: Journal<'_, impl RedisBackend>, usage: &SerialUsage, engine: &Engine, copies: &Offers) {
    let mut compactor = Compactor::default();
    loop {
        copies.is_busy.set(false);
        copies.inbox.wait().await;
        copies.is_busy.set(true);

        let Offer { copy, damaged_snapshot } = copies.inbox.take();
        let mut throttle = Throttle { journal, usage, engine, turn: None, pause: None, pauses: 0 };
        let next_turn = async |bytes| throttle.next_turn(bytes).await;
        if let Err(failure) = compactor.step(&journal, copy, damaged_snapshot, next_turn).await {
            tracing::debug!(db = %journal.database, %failure, "a journal was not compacted; trying again");
        }
        usage.report_pinned(journal.database, 0);
    }
}

impl<B: RedisBackend> Throttle<'_, B> {
    async fn next_turn(&mut self, pinned_bytes: usize) {
        let Journal { backend, database, .. } = self.journal;
        self.usage.report_pinned(database, pinned_bytes);
        let is_short = pinned_bytes > self.journal.settings.fragment_bytes && self.usage.is_overdrawn();
        let is_short = unless_mutant!(SnapshotUnthrottled, is_short, false);

        self.turn = None;
        self.pause.take_if(|(_, end)| !is_short || backend.runtime().monotonic() >= *end);
        if !is_short {
            self.pauses = 0;
            mutant!(CompactorSkipsTurns, return);
            self.turn = Some(self.lock_head(LockMode::Shared, REQUEST_DEADLINE_MS as u32).await);
        } else if self.pause.is_none() {
            let lock = self.lock_head(LockMode::Exclusive, BACKOFF.max.as_millis() as u32).await;
            self.pause = Some((lock, backend.runtime().monotonic() + BACKOFF.pause(self.pauses)));
            self.pauses += 1;
        }
    }

    async fn lock_head(&self, mode: LockMode, work_ms_max: u32) -> Locked<B> {
        let db = Database::new(self.journal.backend.clone(), self.engine.listener.clone());
        let mut lock = db.lock_for_work([JournalKey::Head.of(self.journal.database)], mode, work_ms_max).await;
        lock.count_commands(0);
        lock
    }
}
