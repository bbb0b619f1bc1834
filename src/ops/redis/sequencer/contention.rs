//! Decides when a sequencer gives way to other writers. The guard on the head keeps appends correct, so this only saves work.

use super::env::Env;
use super::waiters::Waiters;
use crate::broken::mutant;
use crate::message::Failure;
use crate::message::journal_key::JournalKey;
use crate::message::lock::LockMode;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::lock::Locked;
use crate::serial::{Head, Replay};
use std::time::Duration;

/// Rounds take the lock for this long after one has lost a race, or would have lost it without the lock.
const CONTENTION_PERIOD: Duration = Duration::from_secs(1);
/// This many turns begin with a peek, after the copy has lacked an entry of which no notice has told.
const WARY_TURNS: u32 = 16;
/// So does a turn that has been awaited for this long, beside which a peek costs little.
const LONG_WAIT: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Contention {
    /// Until this monotonic time, other peers are expected to write too.
    until: Duration,
    /// Where the writer of an unfinished record was last found to have stalled. On full disks, the journal stays there.
    stalled_head: Option<Head>,
    wary_turns: u32,
}

impl Contention {
    /// True if a round that may write should begin by taking the lock.
    pub fn is_expected(&self, now: Duration) -> bool {
        mutant!(ContentionForgotten, return false);
        mutant!(UncontendedRoundLocks, return true);
        now < self.until
    }

    /// Notes that another peer has moved the head.
    pub fn on_rival(&mut self, now: Duration) {
        self.until = now + CONTENTION_PERIOD;
    }

    /// Notes that the copy was stale although this peer had the lock. Notices do not cross a cut link.
    pub fn on_missed_entry(&mut self) {
        mutant!(MissedEntryForgotten, return);
        self.wary_turns = WARY_TURNS;
    }

    /// True if the turn that begins must check its copy first. It could otherwise be lost, and the next one is far away.
    pub fn begin_wary_turn(&mut self, waited: Duration) -> bool {
        let is_wary = self.wary_turns > 0;
        self.wary_turns -= u32::from(is_wary);
        is_wary || waited > LONG_WAIT
    }

    /// Waits while another writer advances the record that is unfinished in the copy. Returns true if the head has moved.
    pub async fn yield_to_writer(
        &mut self,
        env: &Env<'_, impl RedisBackend>,
        copy: &Replay,
        waiters: &mut Waiters,
    ) -> Result<bool, Failure> {
        if !copy.is_inside_record() || self.stalled_head == Some(copy.head) {
            return Ok(false);
        }

        let has_moved = waiters.time_out_during(env.runtime(), env.journal.yield_to_writer(copy.head)).await?;
        if !has_moved {
            self.stalled_head = Some(copy.head);
        }
        Ok(has_moved)
    }
}

/// Waits for the exclusive lock of the head, which also holds off the peers that append without it.
pub(super) fn lock_head<B: RedisBackend>(env: &Env<'_, B>) -> impl Future<Output = Locked<B>> + use<B> {
    let db = Database::new(env.backend().clone(), env.engine.listener.clone());
    let key = JournalKey::Head.of(env.database());
    async move {
        // The limits of blocks and scripts bound a batch, and one that lost its turn would only run again.
        let mut lock = db.lock_for_work([key], LockMode::Exclusive, u32::MAX).await;
        lock.count_commands(0);
        lock
    }
}
