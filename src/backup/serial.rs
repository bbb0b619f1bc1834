//! Reads a serial database, or the function libraries, from copies of data directories.

use super::{Copies, CopiesError};
use crate::broken::unless_mutant;
use crate::message::DatabaseId;
use crate::message::journal_key::JournalKey;
use crate::message::library_key::LibraryKey;
use crate::serial::{self, Catalog, Dataset, Head, Replay};
use crate::storage::Disk;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The end of a journal according to the newest register.
#[derive(Default)]
struct Tail {
    /// The entries that no copy has applied, by position.
    entries: BTreeMap<u64, Bytes>,
    /// The journal has reached at least this position.
    position_min: u64,
}

impl<D: Disk> Copies<D> {
    pub(crate) fn has_journal(&mut self, database: DatabaseId) -> Result<bool, CopiesError> {
        Ok(self.journal_value(database, JournalKey::Head)?.is_some())
    }

    /// The latest state that the copies have, and whether that is the state at the head of the journal.
    pub(crate) fn read_serial(&mut self, database: DatabaseId) -> Result<(Dataset, bool), CopiesError> {
        let Some(mut replay) = self.read_snapshot(database)? else { return Ok((Dataset::default(), false)) };
        let mut tail = unless_mutant!(BackupIgnoresTail, self.read_tail(database), Tail::default());

        loop {
            // An entry under its key has been chosen, so it overrules a rival in the register.
            let position = replay.position().wrapping_add(1);
            let stored = self.journal_value(database, JournalKey::Entry(position))?;
            let Some(entry) = stored.or_else(|| tail.entries.remove(&position)) else { break };

            let before = replay.dataset.clone();
            if replay.push(&entry).is_err() {
                return Ok((before, false));
            }
        }

        // A copy may have stopped between the two writes of a commit, or lack the second.
        let head = self.journal_value(database, JournalKey::Head)?.and_then(|head| serial::decode::<Head>(&head).ok());
        let is_whole = head.is_some_and(|head| head.position.max(tail.position_min) <= replay.position());
        Ok((replay.dataset, is_whole))
    }

    /// The stored form of the function libraries, and whether a corrupt record may hide a later one.
    pub(crate) fn read_libraries(&mut self) -> Result<(Option<Bytes>, bool), CopiesError> {
        self.newest_value(&LibraryKey::Sources.to_bytes())
    }

    /// Takes only entries from the register. Any other write is under its key before it is acknowledged.
    fn read_tail(&self, database: DatabaseId) -> Tail {
        let head_key = JournalKey::Head.of(database);
        let partition = self.partition_of(&head_key);
        let Some(register) = self.newest_register(partition) else { return Tail::default() };
        let is_seen = |dot| self.has_seen(partition, dot);

        let head = register.journal_head(database, is_seen).and_then(|head| serial::decode::<Head>(&head).ok());
        let mut position_min = head.map_or(0, |head| head.position);
        if register.unsettled().iter().any(|delta| delta.key == head_key) {
            // The last step may be an unacknowledged reset, which moves the head without an entry.
            position_min = position_min.saturating_sub(1);
        }
        Tail { entries: register.journal_tail(database, is_seen), position_min }
    }

    /// `None` if it is incomplete or damaged.
    fn read_snapshot(&mut self, database: DatabaseId) -> Result<Option<Replay>, CopiesError> {
        let Some(catalog) = self.journal_value(database, JournalKey::Catalog)? else { return Ok(Some(Replay::default())) };
        let Ok(Catalog { snapshot, .. }) = serial::decode(&catalog) else { return Ok(None) };

        let mut loading = Replay::default();
        for number in snapshot.parts {
            if self.journal_value(database, JournalKey::Part(number))?.is_none_or(|part| loading.push(&part).is_err()) {
                return Ok(None);
            }
        }
        Ok(loading.finish().ok().map(|dataset| Replay::at(snapshot.head, dataset)))
    }

    fn journal_value(&mut self, database: DatabaseId, key: JournalKey) -> Result<Option<Bytes>, CopiesError> {
        Ok(self.newest_value(&key.of(database))?.0)
    }

    /// Also returns whether a record of the key is corrupt.
    fn newest_value(&mut self, key: &Bytes) -> Result<(Option<Bytes>, bool), CopiesError> {
        let (snapshot, is_corrupt) = self.read(key, 0)?;
        Ok((snapshot.live().iter().max_by_key(|version| version.time).map(|version| version.value.clone()), is_corrupt))
    }
}

#[cfg(test)]
mod tests;
