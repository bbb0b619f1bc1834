//! Brings a copy of a database up to the head of its journal.

use super::Journal;
use crate::base::concurrent::for_each_concurrent;
use crate::broken::mutant;
use crate::message::journal_key::JournalKey;
use crate::message::{Failure, FailureKind, Quorum};
use crate::ops::{Backend, Runtime};
use crate::serial::{Catalog, Effect, FormatError, Head, Replay, Snapshot};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The size of the reads that run together.
const READ_BYTES: u64 = 1 << 20;
/// All peers may catch up at once, and from the same owner. So a reader asks for more than the least number of keys only if its
/// round trips are so long that it would fall below this rate. Writers rarely reach it, since each entry takes a sync.
const READ_KEYS_PER_MS: u64 = 2;
const READ_KEYS_MIN: u64 = 32;
const READ_KEYS_MAX: u64 = 128;
/// A load starts over if a newer snapshot has replaced the one that it reads.
const LOADS_MAX: usize = 4;

/// A callback that gets the copy after each step.
type Observer<'a> = dyn FnMut(&Replay, Step<'_>) + 'a;

/// One change of a copy that catches up.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    /// This entry has been applied, with these effects.
    Entry(&'a Bytes, &'a [Effect]),
    /// The copy has been dropped, or replaced by a snapshot.
    Reload,
}

impl<'a> Step<'a> {
    /// A reload counts as a flush, since it may change any key.
    pub fn effects(self) -> &'a [Effect] {
        match self {
            Step::Entry(_, effects) => effects,
            Step::Reload => &[Effect::Flush],
        }
    }
}

/// Why a copy has not caught up.
pub(crate) enum CatchUpError {
    Failed(Failure),
    /// The snapshot of this catalog and the entries after it do not lead to the head, as after the loss of a majority.
    Damaged(Failure, Box<Catalog>),
}

impl From<Failure> for CatchUpError {
    fn from(failure: Failure) -> CatchUpError {
        CatchUpError::Failed(failure)
    }
}

impl From<CatchUpError> for Failure {
    fn from(error: CatchUpError) -> Failure {
        let (CatchUpError::Failed(failure) | CatchUpError::Damaged(failure, _)) = error;
        failure
    }
}

enum ReplayError {
    Failed(Failure),
    /// The copy cannot be continued. A snapshot may still lead to the head.
    Broken(FormatError),
}

impl From<Failure> for ReplayError {
    fn from(failure: Failure) -> ReplayError {
        ReplayError::Failed(failure)
    }
}

impl From<FormatError> for ReplayError {
    fn from(error: FormatError) -> ReplayError {
        ReplayError::Broken(error)
    }
}

impl<B: Backend> Journal<'_, B> {
    /// Reads the database as of one instant during the call.
    pub async fn load(&self) -> Result<Replay, Failure> {
        let mut copy = Replay::default();
        self.catch_up(&mut copy, &mut |_, _| {}).await?;
        Ok(copy)
    }

    /// About how many bytes [`Journal::load`] would read.
    #[cfg(feature = "cli")]
    pub(crate) async fn replay_bytes(&self) -> Result<u64, Failure> {
        let Catalog { snapshot, .. } = self.read::<Catalog>(JournalKey::Catalog).await?;
        let head: Head = self.read(JournalKey::Head).await?;
        Ok(snapshot.bytes.saturating_add(head.weight.saturating_sub(snapshot.head.weight)))
    }

    /// Makes a copy include every entry from before the call. After an error, the copy is that of some earlier position.
    pub(crate) async fn catch_up(&self, copy: &mut Replay, observe: &mut Observer<'_>) -> Result<(), CatchUpError> {
        self.catch_up_keeping(copy, &mut None, observe).await
    }

    /// Like [`Journal::catch_up`]. A copy that cannot be continued moves to `earlier`, unless a later snapshot is readable.
    pub(crate) async fn catch_up_keeping(
        &self,
        copy: &mut Replay,
        earlier: &mut Option<Replay>,
        observe: &mut Observer<'_>,
    ) -> Result<(), CatchUpError> {
        let had_copy = copy.position() > 0;
        let mut loaded = None;
        let mut result = if copy.position() == 0 { self.load_first(copy, observe).await } else { self.follow(copy, observe).await };

        for _ in 0..LOADS_MAX {
            let error = match result {
                Ok(()) => return Ok(()),
                Err(ReplayError::Failed(failure)) => return Err(failure.into()),
                Err(ReplayError::Broken(error)) => error,
            };

            if had_copy && loaded.is_none() && error.is_loss() && earlier.is_none() {
                *earlier = Some(copy.clone());
            }
            *copy = Replay::default();
            observe(copy, Step::Reload);
            let catalog: Catalog = self.read(JournalKey::Catalog).await?;
            if loaded.as_ref() == Some(&catalog.snapshot) {
                let is_newer = matches!(error, FormatError::Version(_));
                let failure = self.unreadable(error);
                return Err(if is_newer { failure.into() } else { CatchUpError::Damaged(failure, Box::new(catalog)) });
            }

            // Usually the copy has only fallen behind a trim, and must not take memory beside its replacement.
            let is_superseded = earlier.as_ref().is_some_and(|earlier| earlier.position() < catalog.snapshot.head.position);
            if is_superseded && self.has_all_parts(&catalog.snapshot).await? {
                *earlier = None;
            }
            result = self.load_from(loaded.insert(catalog.snapshot), copy, observe).await;
        }

        *copy = Replay::default();
        observe(copy, Step::Reload);
        Err(self.changes_too_fast().into())
    }

    /// The entries from `base` up to a committed `head`, whose own entry is `last`. That one may still be only in the registers, but
    /// plain reads usually find the others. `None` if they do not, or if there are many.
    #[cfg(feature = "server")]
    pub(crate) async fn read_between(&self, base: Head, head: Head, last: &Bytes) -> Result<Option<Vec<Bytes>>, Failure> {
        if head.position.saturating_sub(base.position) > READ_KEYS_MIN || head.weight.saturating_sub(base.weight) > READ_BYTES {
            return Ok(None);
        }

        let earlier = self.read_fragments((base.position + 1..head.position).map(JournalKey::Entry), Quorum::Default).await?;
        let entries: Option<Vec<Bytes>> = earlier.into_iter().chain([Some(last.clone())]).collect();
        Ok(entries.filter(|entries| entries.iter().fold(base, |reached, entry| reached.then(entry)) == head))
    }

    pub(super) fn changes_too_fast(&self) -> Failure {
        let message = format!("serial database {} changes faster than it can be loaded; try again", self.database);
        Failure::new(FailureKind::Unavailable, message)
    }

    /// The first entries may still exist, but the snapshot is the shorter way.
    async fn load_first(&self, copy: &mut Replay, observe: &mut Observer<'_>) -> Result<(), ReplayError> {
        let catalog: Catalog = self.read(JournalKey::Catalog).await?;
        self.load_from(&catalog.snapshot, copy, observe).await
    }

    async fn load_from(&self, snapshot: &Snapshot, copy: &mut Replay, observe: &mut Observer<'_>) -> Result<(), ReplayError> {
        mutant!(
            EmptySnapshotIgnored,
            if snapshot.parts.is_empty() {
                return self.follow(copy, observe).await;
            }
        );
        if *snapshot != Snapshot::default() {
            let mut loading = Replay::default();
            self.replay(&mut loading, JournalKey::Part, snapshot.parts.clone(), snapshot.bytes, &mut |_, _| {}).await?;
            *copy = Replay::at(snapshot.head, loading.finish()?);
            observe(copy, Step::Reload);
        }
        self.follow(copy, observe).await
    }

    /// Applies the entries up to the current head.
    async fn follow(&self, copy: &mut Replay, observe: &mut Observer<'_>) -> Result<(), ReplayError> {
        let head: Head = self.read(JournalKey::Head).await?;
        let missing = copy.position().saturating_add(1)..head.position.saturating_add(1);
        let bytes = head.weight.saturating_sub(copy.head.weight);
        self.replay(copy, JournalKey::Entry, missing, bytes, observe).await?;

        mutant!(MissingEntrySkipped, copy.head = head);
        if copy.head == head { Ok(()) } else { Err(FormatError::Diverged.into()) }
    }

    /// Applies consecutive entries or parts, which have about this many bytes in all.
    async fn replay(
        &self,
        copy: &mut Replay,
        key_of: fn(u64) -> JournalKey,
        mut numbers: Range<u64>,
        bytes: u64,
        observe: &mut Observer<'_>,
    ) -> Result<(), ReplayError> {
        let average_bytes = bytes / numbers.end.saturating_sub(numbers.start).max(1);
        let runtime = self.backend.runtime();
        // The shortest wait so far. Longer ones show a busy owner rather than a distant one.
        let mut round_trip_ms: Option<u64> = None;

        while !numbers.is_empty() {
            let keys_max = (READ_KEYS_PER_MS * round_trip_ms.unwrap_or(0)).clamp(READ_KEYS_MIN, READ_KEYS_MAX);
            let count = (READ_BYTES / average_bytes.max(1)).clamp(1, keys_max) as usize;
            let began = runtime.monotonic();
            let fragments = self.read_fragments(numbers.clone().take(count).map(key_of), Quorum::Default).await?;
            let took_ms = (runtime.monotonic() - began).as_millis() as u64;
            round_trip_ms = Some(round_trip_ms.map_or(took_ms, |least_ms| least_ms.min(took_ms)));

            for fragment in fragments {
                numbers.start += 1;
                mutant!(
                    MissingEntrySkipped,
                    if fragment.is_none() {
                        continue;
                    }
                );
                let fragment = fragment.ok_or(FormatError::Incomplete)?;
                let effects = copy.push(&fragment)?;
                observe(copy, Step::Entry(&fragment, &effects));
            }
            if let Some(loaded_bytes) = self.loaded_bytes {
                loaded_bytes.store(copy.dataset.memory_bytes() + copy.unfinished_bytes(), Ordering::Relaxed);
            }
        }
        Ok(())
    }

    pub(super) async fn read_fragments(
        &self,
        keys: impl Iterator<Item = JournalKey>,
        r: Quorum,
    ) -> Result<Vec<Option<Bytes>>, Failure> {
        let mut results = BTreeMap::new();
        for_each_concurrent(READ_KEYS_MAX as usize, keys.map(|key| self.read_plain(key, r)), |index, result| {
            results.insert(index, result);
            true
        })
        .await;
        results.into_values().collect()
    }
}
