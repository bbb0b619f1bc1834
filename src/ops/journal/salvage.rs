//! Reads what is left of a damaged journal, and lets its database go on from there.

use super::Journal;
use crate::broken::{mutant, unless_mutant};
use crate::message::journal_key::JournalKey;
use crate::message::{Failure, FailureKind, Quorum};
use crate::ops::Backend;
use crate::serial::{Catalog, Dataset, Effect, Floor, FormatError, Head, Replay, Snapshot};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

/// The fragments that are read together. Their sizes are unknown, so there are few.
const READ_KEYS: usize = 16;

/// The entries that a register has, by position.
type Tail = BTreeMap<u64, Bytes>;

/// The readable part of a database.
pub(crate) struct Salvage {
    /// The data that could be read. Its position is 0 if it has only some keys of a snapshot.
    pub copy: Replay,
    /// Why the rest is unreadable. `None` if the copy is whole.
    pub damage: Option<FormatError>,
    catalog: Catalog,
    head: Head,
}

impl<B: Backend> Journal<'_, B> {
    /// Reads the database up to the first fragment that `r` owners lack. It uses only plain reads, and so needs only those owners.
    ///
    /// A caller that could not run a round passes the `tail`. The read then continues past the head, which may be behind.
    pub(crate) async fn salvage(&self, r: Quorum, tail: Option<&Tail>) -> Result<Salvage, Failure> {
        let catalog: Catalog = self.read_pointer(JournalKey::Catalog, r).await?;
        let head: Head = self.read_pointer(JournalKey::Head, r).await?;

        let (copy, damage) = match self.salvage_parts(catalog.snapshot.parts.clone(), r).await? {
            (dataset, None) => self.salvage_entries(Replay::at(catalog.snapshot.head, dataset), head, r, tail).await?,
            (first_keys, damage) => match self.salvage_from_floor(&catalog.snapshot, head, r, tail).await? {
                (whole, None) => (whole, None),
                (earlier, _) if earlier.dataset.memory_bytes() >= first_keys.memory_bytes() => (earlier, damage),
                _ => (Replay::at(Head::default(), first_keys), damage),
            },
        };

        // The missing fragment may merely have been trimmed meanwhile.
        if damage.is_some() && self.read_pointer::<Catalog>(JournalKey::Catalog, r).await?.snapshot != catalog.snapshot {
            return Err(self.changes_too_fast());
        }
        Ok(Salvage { copy, damage, catalog, head })
    }

    /// Replaces the damaged journal of `catalog` by a snapshot of what all its owners together can read, or of `earlier` if that copy
    /// is further. Calls `report_loss` if changes have been discarded, or may have been.
    pub(crate) async fn truncate(
        &self,
        catalog: &Catalog,
        earlier: Option<Replay>,
        report_loss: impl FnOnce(),
    ) -> Result<(), Failure> {
        mutant!(DamagedJournalStays, return Ok(()));
        let r = unless_mutant!(TruncationAsksMajority, Quorum::All, Quorum::Default);
        let Salvage { copy, damage, catalog: mut current, head } = self.salvage(r, None).await?;

        // Only an operator may discard a record that is present.
        if damage.as_ref().is_some_and(|damage| !damage.is_loss()) || current != *catalog {
            return Ok(());
        }

        let further = unless_mutant!(
            EarlierCopyDropped,
            earlier.filter(|earlier| damage.is_some() && earlier.position() > copy.position()),
            None
        );
        let dataset = further.unwrap_or(copy).dataset;

        let Some(snapshot) = self.upload(&mut current, dataset, async |_| {}).await? else { return Ok(()) };
        let result = self.restart_from(snapshot, head, current).await;
        if damage.is_some() && matches!(result, Ok(()) | Err(Failure { kind: FailureKind::Unknown, .. })) {
            report_loss();
        }
        result
    }

    pub(super) async fn has_all_parts(&self, snapshot: &Snapshot) -> Result<bool, Failure> {
        Ok(self.visit(JournalKey::Part, snapshot.parts.clone(), Quorum::Default, None, |_| Ok(())).await?.is_continue())
    }

    /// Reads what precedes the current snapshot, and has not been trimmed. An owner that was behind has that part in full.
    async fn salvage_from_floor(
        &self,
        current: &Snapshot,
        head: Head,
        r: Quorum,
        tail: Option<&Tail>,
    ) -> Result<(Replay, Option<FormatError>), Failure> {
        let floor: Floor = self.read_pointer(JournalKey::Floor, r).await?;
        if floor == Floor::default() {
            return self.salvage_entries(Replay::default(), head, r, tail).await;
        }

        // The position of an earlier snapshot is not stored, so no entry can be applied to it.
        let (dataset, _) = self.salvage_parts(floor.part..current.parts.start, r).await?;
        Ok((Replay::at(Head::default(), dataset), Some(FormatError::Incomplete)))
    }

    /// Reads one snapshot, up to the first part that is missing or belongs to another.
    async fn salvage_parts(&self, parts: Range<u64>, r: Quorum) -> Result<(Dataset, Option<FormatError>), Failure> {
        let mut loading = Replay::default();
        let mut readable: Option<Dataset> = None;
        let apply = |part: &Bytes| {
            let effects = loading.push(part)?;
            let Some(first) = effects.first() else { return Ok(()) };

            // Only the first record of a snapshot begins with a flush, and all of them have one time.
            let begins_snapshot = matches!(first, Effect::Flush);
            let belongs = match &readable {
                None => begins_snapshot,
                Some(so_far) => !begins_snapshot && so_far.time_ms == loading.dataset.time_ms,
            };
            if !belongs {
                return Err(FormatError::Incomplete);
            }
            readable = Some(loading.dataset.clone());
            Ok(())
        };

        let damage = self.visit(JournalKey::Part, parts, r, None, apply).await?.break_value();
        Ok((readable.unwrap_or_default(), damage.or(loading.finish().err())))
    }

    /// Applies entries to `copy`, up to the end of the journal or the first that is unreadable.
    async fn salvage_entries(
        &self,
        mut copy: Replay,
        head: Head,
        r: Quorum,
        tail: Option<&Tail>,
    ) -> Result<(Replay, Option<FormatError>), Failure> {
        let positions = copy.position().saturating_add(1)..head.position.saturating_add(1);
        let mut readable = copy.clone();
        let apply = |entry: &Bytes| {
            copy.push(entry)?;
            readable = copy.clone();
            Ok(())
        };

        let damage = match self.visit(JournalKey::Entry, positions, r, tail, apply).await? {
            ControlFlow::Break(damage) => Some(damage),
            ControlFlow::Continue(()) if copy.head != head => Some(FormatError::Diverged),
            ControlFlow::Continue(()) => None,
        };
        match tail {
            Some(tail) if damage.is_none() => self.salvage_past_head(readable, r, tail).await,
            _ => Ok((readable, damage)),
        }
    }

    /// Applies entries to `copy` for as long as a key or the tail has the next one.
    async fn salvage_past_head(&self, mut copy: Replay, r: Quorum, tail: &Tail) -> Result<(Replay, Option<FormatError>), Failure> {
        loop {
            let position = copy.position().wrapping_add(1);
            let stored = self.read_plain(JournalKey::Entry(position), r).await?;
            let Some(entry) = stored.as_ref().or(tail.get(&position)) else {
                let is_hole = tail.keys().any(|later| *later > position);
                return Ok((copy, is_hole.then_some(FormatError::Incomplete)));
            };

            let readable = copy.clone();
            match copy.push(entry) {
                Ok(_) => {}
                Err(newer @ FormatError::Version(_)) => return Err(self.unreadable(newer)),
                Err(damage) => return Ok((readable, Some(damage))),
            }
        }
    }

    /// Passes consecutive fragments to `apply`, and breaks at one that is missing or refused.
    async fn visit(
        &self,
        key_of: fn(u64) -> JournalKey,
        numbers: Range<u64>,
        r: Quorum,
        tail: Option<&Tail>,
        mut apply: impl FnMut(&Bytes) -> Result<(), FormatError>,
    ) -> Result<ControlFlow<FormatError>, Failure> {
        for first in numbers.clone().step_by(READ_KEYS) {
            let batch = (first..numbers.end).take(READ_KEYS);
            let fragments = self.read_fragments(batch.clone().map(key_of), r).await?;

            for (number, stored) in batch.zip(fragments) {
                // An entry under its key has been chosen, so it overrules a rival in the register.
                let fragment = stored.as_ref().or_else(|| tail?.get(&number));
                match fragment.ok_or(FormatError::Incomplete).and_then(&mut apply) {
                    Ok(()) => {}
                    Err(newer @ FormatError::Version(_)) => return Err(self.unreadable(newer)),
                    Err(damage) => return Ok(ControlFlow::Break(damage)),
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn read_pointer<T: DeserializeOwned + Default>(&self, key: JournalKey, r: Quorum) -> Result<T, Failure> {
        self.decode(self.read_plain(key, r).await?)
    }
}

#[cfg(test)]
mod tests;
