//! A peer's copy of a database, and what the peer knows about how current it is.

use super::batch::Batch;
use super::memory::defragmenter::Defragmenter;
use crate::broken::mutant;
use crate::message::Failure;
use crate::ops::journal::{CatchUpError, Journal, Step};
use crate::ops::{Backend, Runtime};
use crate::serial::{Dataset, Effect, Head, Replay};
use bytes::Bytes;
use futures_channel::oneshot;
use std::time::Duration;

/// How long expired keys and ended holds are left to the peer that has appended last. Idle peers would otherwise race with it.
const UPKEEP_DELAY: Duration = Duration::from_secs(1);

/// The entries that a copy is known or likely to lack.
#[derive(Default)]
enum Lag {
    None,
    /// Those up to the head of a peek, or of a notice that did not continue the copy. `entry` is the last, if a notice had it.
    Gap {
        head: Head,
        entry: Option<Bytes>,
    },
    /// Only a catch-up can tell.
    #[default]
    Unknown,
}

/// The copy has only committed entries. It advances by this peer's own commit, by another peer's notice, or by catching up.
#[derive(Default)]
pub(super) struct LocalCopy {
    replay: Replay,
    lag: Lag,
    /// The monotonic time at which the copy last advanced or caught up.
    confirmed_at: Duration,
    /// The position of this peer's last entry.
    own_position: u64,
    /// The copy that could not be continued, until another has been loaded.
    earlier: Option<Replay>,
    /// The callers that wait for the copy to catch up.
    refreshes: Vec<oneshot::Sender<()>>,
    defragmenter: Defragmenter,
    /// The pops that this peer's commits have returned to their keys.
    returned_pops: u64,
    /// The expired keys that this peer's commits have deleted.
    expired_keys: u64,
}

impl LocalCopy {
    pub fn replay(&self) -> &Replay {
        &self.replay
    }

    pub fn dataset(&self) -> &Dataset {
        &self.replay.dataset
    }

    pub fn head(&self) -> Head {
        self.replay.head
    }

    pub fn position(&self) -> u64 {
        self.replay.position()
    }

    /// The copy that could not be continued, until another has been loaded.
    pub fn earlier(&self) -> Option<&Replay> {
        self.earlier.as_ref()
    }

    pub fn returned_pops(&self) -> u64 {
        self.returned_pops
    }

    pub fn expired_keys(&self) -> u64 {
        self.expired_keys
    }

    /// True if the copy is known or likely to lack entries.
    pub fn is_behind(&self) -> bool {
        !matches!(self.lag, Lag::None)
    }

    pub fn mark_behind(&mut self) {
        self.lag = Lag::Unknown;
    }

    /// Notes a head that the copy has not had, with its entry if that is known to be committed.
    pub fn mark_gap(&mut self, head: Head, entry: Option<Bytes>) {
        match self.lag {
            // The journal has taken another course.
            _ if head.position <= self.position() => self.mark_behind(),
            Lag::Gap { head: known, .. } if known.position >= head.position + u64::from(entry.is_some()) => {}
            Lag::None | Lag::Gap { .. } => self.lag = Lag::Gap { head, entry },
            Lag::Unknown => {}
        }
    }

    pub fn has_gap(&self) -> bool {
        matches!(self.lag, Lag::Gap { .. })
    }

    /// The entries of the gap. Empty if there is none, or if only a catch-up can close it.
    pub async fn read_gap(&self, journal: Journal<'_, impl Backend>) -> Result<Vec<Bytes>, Failure> {
        let Lag::Gap { head, entry: Some(last) } = &self.lag else { return Ok(Vec::new()) };
        Ok(journal.read_between(self.head(), *head, last).await?.unwrap_or_default())
    }

    /// The monotonic time at which the copy last advanced or caught up.
    pub fn confirmed_at(&self) -> Duration {
        self.confirmed_at
    }

    /// True if this peer has committed an entry since it started.
    pub fn has_own_entry(&self) -> bool {
        self.own_position != 0
    }

    /// How long this peer leaves expired keys and ended holds to the others.
    pub fn upkeep_delay(&self) -> Duration {
        mutant!(IdlePeerRunsUpkeep, return Duration::ZERO);
        if self.own_position == self.position() { Duration::ZERO } else { UPKEEP_DELAY }
    }

    /// True if it is this peer's turn to delete keys that have expired by this Unix time.
    pub fn has_overdue_keys(&self, time_ms: u64) -> bool {
        self.dataset().has_expired_keys(time_ms.saturating_sub(self.upkeep_delay().as_millis() as u64))
    }

    /// Adds a caller that waits for the copy to catch up.
    pub fn request_refresh(&mut self, refresh: oneshot::Sender<()>) {
        self.mark_behind();
        self.refreshes.push(refresh);
    }

    pub fn has_refreshes(&self) -> bool {
        !self.refreshes.is_empty()
    }

    /// Takes the waiting callers. Dropping one tells it that the journal has not responded.
    pub fn take_refreshes(&mut self) -> Vec<oneshot::Sender<()>> {
        std::mem::take(&mut self.refreshes)
    }

    /// Adopts the result of a batch that this peer has committed, and whose record ends at `head`.
    pub fn adopt(&mut self, head: Head, batch: &Batch, now: Duration) {
        debug_assert_eq!(self.head(), batch.base, "the copy must stay at the base of a batch while that commits");
        self.replay = Replay::at(head, batch.dataset.clone());
        self.own_position = head.position;
        self.confirmed_at = now;
        self.returned_pops += batch.results.returned_pops;
        self.expired_keys += batch.results.expired_keys;
    }

    /// Applies the next entry, and returns its effects. If the entry is unreadable, drops the copy and returns `None`. The reload
    /// then reports the error.
    pub fn push(&mut self, entry: &Bytes, runtime: &impl Runtime) -> Option<Vec<Effect>> {
        let effects = self.replay.push(entry).ok();
        if effects.is_none() {
            self.replay = Replay::default();
            self.mark_behind();
        }
        if matches!(self.lag, Lag::Gap { head, .. } if head.position <= self.position()) {
            self.lag = Lag::None;
        }
        self.confirmed_at = runtime.monotonic();
        effects
    }

    /// Makes the copy include every entry from before the call. `observe` gets the copy after each step.
    pub async fn catch_up(
        &mut self,
        journal: Journal<'_, impl Backend>,
        observe: &mut dyn FnMut(&Replay, Step<'_>),
    ) -> Result<(), CatchUpError> {
        journal.catch_up_keeping(&mut self.replay, &mut self.earlier, observe).await?;
        self.earlier = None;
        self.lag = Lag::None;
        self.confirmed_at = journal.backend.runtime().monotonic();
        Ok(())
    }

    /// Moves some keys to new allocations, if that is due. `waste` is the peer's, in bytes.
    pub fn defragment(&mut self, waste: usize, now: Duration) {
        self.defragmenter.advance(&mut self.replay.dataset, waste, now);
    }

    /// The monotonic time at which to call [`LocalCopy::defragment`] again.
    pub fn next_defragmentation(&self) -> Option<Duration> {
        self.defragmenter.next_step_at()
    }
}
