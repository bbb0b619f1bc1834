//! The *tail* of a journal: its entries in a register's batch. An append is acknowledged before its entry reaches any key.
//!
//! Every round commits the tail before it reads. The methods here serve those who cannot run a round, such as an offline backup.

use super::Register;
use crate::message::DatabaseId;
use crate::message::journal_key::JournalKey;
use crate::vclock::{Dot, unpack};
use bytes::Bytes;
use std::collections::BTreeMap;

impl Register {
    pub(crate) fn has_heads(&self) -> bool {
        self.votes().value().is_some_and(|batch| !batch.heads.is_empty())
    }

    /// True if the batch may have acknowledged writes that no key has yet. Such a batch writes only to journals.
    pub(crate) fn may_have_tail(&self) -> bool {
        let deltas = self.unsettled();
        self.has_heads() && !deltas.is_empty() && deltas.iter().all(|delta| JournalKey::database(&delta.key).is_some())
    }

    /// The tail of a journal, by position. Its last entry may not have been chosen yet.
    ///
    /// `is_seen` tests the partition's clock. An entry that the clock has seen is left out: it is under its key, or has been
    /// trimmed, or belongs to a batch that was overruled.
    pub(crate) fn journal_tail(&self, database: DatabaseId, is_seen: impl Fn(Dot) -> bool) -> BTreeMap<u64, Bytes> {
        let mut tail = BTreeMap::new();
        for delta in self.unsettled() {
            if let Some(position) = entry_position(database, &delta.key)
                && let Some(entry) = unseen_value(&delta.entry, &is_seen)
            {
                tail.insert(position, entry);
            }
        }
        tail
    }

    /// The encoded head of a journal after the batch, unless the partition's clock has seen it.
    pub(crate) fn journal_head(&self, database: DatabaseId, is_seen: impl Fn(Dot) -> bool) -> Option<Bytes> {
        let packed = self.votes().value()?.heads.packed(&JournalKey::Head.of(database))?;
        unseen_value(packed, is_seen)
    }
}

/// `None` unless the key is that of an entry of this database.
fn entry_position(database: DatabaseId, key: &[u8]) -> Option<u64> {
    let position = u64::from_be_bytes(*key.last_chunk()?);
    (JournalKey::Entry(position).of(database) == key).then_some(position)
}

fn unseen_value(packed: &Bytes, is_seen: impl Fn(Dot) -> bool) -> Option<Bytes> {
    let entry = unpack(packed).ok()?;
    entry.live().iter().find(|version| !is_seen(version.dot)).map(|version| version.value.clone())
}
