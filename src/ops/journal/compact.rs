//! Bounds a journal: writes snapshots, and deletes the entries and parts before them. Any peer may do either.

use super::Journal;
use crate::broken::{invariant, mutant};
use crate::limits::{REQUEST_DEADLINE_MS, TRANSACTION_OPERATIONS_MAX};
use crate::message::journal_key::JournalKey;
use crate::message::operation::Edit;
use crate::message::{Failure, KeyStep};
use crate::ops::{Backend, Runtime};
use crate::serial::{Catalog, Dataset, Floor, Replay, Snapshot};
use std::collections::VecDeque;
use std::time::Duration;

/// Another peer's upload is taken over once it has not advanced for this long.
const UPLOAD_TIMEOUT: Duration = Duration::from_millis(2 * REQUEST_DEADLINE_MS);
/// The timeout of an upload while the journal is damaged.
const RESCUE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(1);
/// A delete reads its key, so one transaction deletes only as many entries as can have this size together.
const TRIM_BYTES: usize = 4 << 20;
/// The most entries that one transaction deletes.
const TRIM_ENTRIES: u64 = TRANSACTION_OPERATIONS_MAX as u64 / 4;
/// The most parts that one transaction deletes. Parts are always large.
const TRIM_PARTS: u64 = 4;

/// One peer's knowledge of a journal's snapshots.
#[derive(Default)]
pub(crate) struct Compactor {
    /// `None` until it has been read.
    catalog: Option<Catalog>,
    /// The monotonic time since which it has been seen unchanged.
    unchanged_since: Duration,
    /// The floor that each snapshot allows, and the monotonic time from which it does.
    trims: VecDeque<(Duration, Floor)>,
    /// The greatest size of the dataset since this peer last wrote a snapshot, in bytes.
    peak_bytes: Option<u64>,
}

impl Compactor {
    /// Does the work that is due. `copy` must have only committed entries. `damaged` is a snapshot that another peer cannot use.
    /// `pace` runs before each part and each batch of deletes, and gets the memory that the rest of a snapshot pins, in bytes.
    pub async fn step(
        &mut self,
        journal: &Journal<'_, impl Backend>,
        copy: Replay,
        damaged: Option<Snapshot>,
        mut pace: impl AsyncFnMut(usize),
    ) -> Result<(), Failure> {
        let runtime = journal.backend.runtime();

        // Deletes come first, since a full disk refuses the snapshot. They take long, and the copy would pin replaced values.
        if let Some((due, floor)) = self.trims.front_mut()
            && *due <= runtime.monotonic()
            && damaged.is_none()
        {
            drop(copy);
            if journal.trim(*floor, pace).await? {
                self.trims.pop_front();
            } else {
                // Another peer is trimming, unless the floor was read before this peer's own last swap was committed.
                *due = runtime.monotonic() + journal.settings.retention;
            }
            return Ok(());
        }

        // A snapshot repeats a key in each of its changes, so even a new one can be several times as large as its dataset.
        let memory_bytes = memory_bytes_of(&copy.dataset);
        self.peak_bytes = self.peak_bytes.map(|peak_bytes| peak_bytes.max(memory_bytes));
        let may_have_shrunk = self.peak_bytes.is_none_or(|peak_bytes| peak_bytes > 2 * memory_bytes);

        let is_due = |current: &Snapshot| {
            let can_rescue = copy.position() >= current.head.position && !copy.is_inside_record();
            journal.needs_snapshot(current, &copy, may_have_shrunk) || (damaged.as_ref() == Some(current) && can_rescue)
        };

        // The known catalog may be older than the damaged snapshot.
        if damaged.is_none() && self.catalog.as_ref().is_some_and(|known| !is_due(&known.snapshot)) {
            return Ok(());
        }
        let mut catalog: Catalog = journal.read_for_swap(JournalKey::Catalog).await?;
        self.record(journal, &catalog);

        // A peer that cannot load the journal would truncate it before an abandoned upload has timed out.
        let timeout = if damaged.is_some() { RESCUE_UPLOAD_TIMEOUT } else { UPLOAD_TIMEOUT };
        let is_taken = catalog.upload.is_some() && runtime.monotonic() < self.unchanged_since + timeout;
        if is_taken || !is_due(&catalog.snapshot) {
            return Ok(());
        }

        invariant!(
            copy.position() >= catalog.snapshot.head.position,
            "a snapshot must not replace a later one",
            unless OlderSnapshotAdopted
        );
        debug_assert!(!copy.is_inside_record(), "a snapshot must not end inside a record");
        mutant!(TrimBeforeSnapshot, journal.trim(Floor { entry: copy.position() + 1, part: 0 }, &mut pace).await?);
        let Some(uploaded) = journal.upload(&mut catalog, copy.dataset, &mut pace).await? else { return Ok(()) };
        let adopted = Catalog { snapshot: Snapshot { head: copy.head, ..uploaded }, upload: None, ..catalog };
        if journal.commit([journal.swap(JournalKey::Catalog, &catalog, &adopted)]).await? {
            self.record(journal, &adopted);
            self.peak_bytes = Some(memory_bytes);
        }
        Ok(())
    }

    fn record(&mut self, journal: &Journal<'_, impl Backend>, catalog: &Catalog) {
        let now = journal.backend.runtime().monotonic();
        let known = self.catalog.replace(catalog.clone()).unwrap_or_default();
        if known != *catalog {
            self.unchanged_since = now;
        }

        let Snapshot { head, parts, .. } = &catalog.snapshot;
        if known.snapshot != catalog.snapshot {
            let floor = Floor { entry: head.position.saturating_add(1), part: parts.start };
            self.trims.push_back((now + journal.settings.retention, floor));
        }
    }
}

fn memory_bytes_of(dataset: &Dataset) -> u64 {
    (dataset.memory_bytes() + dataset.held_bytes()) as u64
}

impl<B: Backend> Journal<'_, B> {
    /// True if the entries since a snapshot outweigh both it and the dataset, or the dataset has shrunk to a fraction of it.
    fn needs_snapshot(&self, current: &Snapshot, copy: &Replay, may_have_shrunk: bool) -> bool {
        mutant!(
            OlderSnapshotAdopted,
            if copy.position() < current.head.position {
                return true;
            }
        );
        if copy.position() <= current.head.position || copy.is_inside_record() {
            return false;
        }

        let memory_bytes = memory_bytes_of(&copy.dataset);
        let bytes_min = self.settings.snapshot_bytes_min;
        copy.head.weight.saturating_sub(current.head.weight) >= bytes_min.max(memory_bytes).max(current.bytes)
            || (may_have_shrunk && current.bytes > 2 * memory_bytes + bytes_min)
    }

    /// Writes the parts of a snapshot, over those of any unfinished one. The caller sets its head, and swaps it into `catalog`.
    /// `None` if another upload has taken over. `pace` is that of [`Compactor::step`].
    pub(super) async fn upload(
        &self,
        catalog: &mut Catalog,
        dataset: Dataset,
        mut pace: impl AsyncFnMut(usize),
    ) -> Result<Option<Snapshot>, Failure> {
        // An earlier upload may have left more parts than its successor overwrote. They are trimmed if this one starts after them.
        let first = if catalog.upload.is_some() { catalog.snapshot.parts.end } else { catalog.first_unused_part() };
        debug_assert!(first >= catalog.snapshot.parts.end, "an upload must not overwrite the adopted snapshot");
        let mut snapshot = Snapshot { parts: first..first, ..Snapshot::default() };

        let mut parts = dataset.into_parts(self.settings.fragment_bytes);
        while let Some(part) = parts.next() {
            pace(parts.pinned_bytes()).await;
            snapshot.bytes += part.len() as u64;
            let part_end = snapshot.parts.end.saturating_add(1);
            let next = Catalog {
                snapshot: catalog.snapshot.clone(),
                upload: Some(self.backend.runtime().random_fraction().to_bits()),
                written_parts: catalog.written_parts.max(Some(part_end)),
            };

            let steps = [self.swap(JournalKey::Catalog, catalog, &next), self.put(JournalKey::Part(snapshot.parts.end), part)];
            if !self.commit(steps).await? {
                return Ok(None);
            }

            *catalog = next;
            snapshot.parts.end = part_end;
        }
        Ok(Some(snapshot))
    }

    /// Deletes the entries and parts below `target`. False if the floor has moved meanwhile, and the rest is left.
    async fn trim(&self, target: Floor, mut pace: impl AsyncFnMut(usize)) -> Result<bool, Failure> {
        let entries = ((TRIM_BYTES / self.settings.fragment_bytes) as u64).clamp(1, TRIM_ENTRIES);
        let mut floor: Floor = self.read_for_swap(JournalKey::Floor).await?;
        while floor.entry < target.entry || floor.part < target.part {
            let next = Floor {
                entry: target.entry.clamp(floor.entry, floor.entry.saturating_add(entries)),
                part: target.part.clamp(floor.part, floor.part.saturating_add(TRIM_PARTS)),
            };

            let keys = (floor.entry..next.entry).map(JournalKey::Entry).chain((floor.part..next.part).map(JournalKey::Part));
            let deletes = keys.map(|key| KeyStep::writing(key.of(self.database)).then(Edit::DELETE_KEY));
            pace(0).await;
            if !self.commit([self.swap(JournalKey::Floor, &floor, &next)].into_iter().chain(deletes)).await? {
                return Ok(false);
            }
            floor = next;
        }
        Ok(true)
    }
}
