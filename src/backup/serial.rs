//! Reads a serial database from copies of data directories.

use super::{Copies, CopiesError};
use crate::message::DatabaseId;
use crate::message::journal_key::JournalKey;
use crate::serial::{self, Catalog, Dataset, Head, Replay};
use crate::storage::Disk;
use bytes::Bytes;

impl<D: Disk> Copies<D> {
    pub(crate) fn has_journal(&mut self, database: DatabaseId) -> Result<bool, CopiesError> {
        Ok(self.journal_value(database, JournalKey::Head)?.is_some())
    }

    /// The latest state that the copies have, and whether that is the state at the head of the journal.
    pub(crate) fn read_serial(&mut self, database: DatabaseId) -> Result<(Dataset, bool), CopiesError> {
        let Some(mut replay) = self.read_snapshot(database)? else { return Ok((Dataset::default(), false)) };
        while let Some(entry) = self.journal_value(database, JournalKey::Entry(replay.position().wrapping_add(1)))? {
            let before = replay.dataset.clone();
            if replay.push(&entry).is_err() {
                return Ok((before, false));
            }
        }

        // A copy may have stopped between the two writes of a commit, or lack the second.
        let head = self.journal_value(database, JournalKey::Head)?.and_then(|head| serial::decode::<Head>(&head).ok());
        let is_whole = head.is_some_and(|head| head.position <= replay.position());
        Ok((replay.dataset, is_whole))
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
        let (snapshot, _) = self.read(&key.of(database), 0)?;
        Ok(snapshot.live().iter().max_by_key(|version| version.time).map(|version| version.value.clone()))
    }
}
