//! The keys that store the journal of a serial database. Those of one database share a hash tag.
//!
//! ```text
//! INTERNAL_PREFIX | 'j' | '{' | 's' | database u8 | '}' | kind u8 | number u64
//! ```

use super::{DatabaseId, INTERNAL_PREFIX};
use bytes::Bytes;

const TAG_START: &[u8] = b"j{s";

const HEAD: u8 = b'h';
const ENTRY: u8 = b'e';
const CATALOG: u8 = b'c';
const PART: u8 = b'p';
const FLOOR: u8 = b'f';

#[derive(Clone, Copy, Debug)]
pub(crate) enum JournalKey {
    /// The end of the journal.
    Head,
    /// By position, from 1.
    Entry(u64),
    /// The current snapshot.
    Catalog,
    /// A part of a snapshot.
    Part(u64),
    /// The first entry and part that have not been deleted.
    Floor,
}

impl JournalKey {
    pub fn of(self, database: DatabaseId) -> Bytes {
        let (kind, number) = match self {
            JournalKey::Head => (HEAD, 0),
            JournalKey::Entry(position) => (ENTRY, position),
            JournalKey::Catalog => (CATALOG, 0),
            JournalKey::Part(number) => (PART, number),
            JournalKey::Floor => (FLOOR, 0),
        };
        [INTERNAL_PREFIX, TAG_START, &[database.index() as u8, b'}', kind], &number.to_be_bytes()].concat().into()
    }

    /// `None` unless the key belongs to a journal.
    #[inline]
    pub fn database(key: &[u8]) -> Option<DatabaseId> {
        let number = key.strip_prefix(INTERNAL_PREFIX)?.strip_prefix(TAG_START)?.first()?;
        DatabaseId::new((*number).into())
    }
}

/// The kind and the number of a journal's key.
#[inline]
fn kind_and_number(key: &[u8]) -> Option<(u8, u64)> {
    JournalKey::database(key)?;
    let [_, b'}', kind, number @ ..] = &key[INTERNAL_PREFIX.len() + TAG_START.len()..] else { return None };
    Some((*kind, u64::from_be_bytes(number.try_into().ok()?)))
}

/// True for the head, catalog or floor of a journal. They do not grow, and freeing the journal's space depends on them.
pub(super) fn is_journal_pointer(key: &[u8]) -> bool {
    matches!(kind_and_number(key), Some((HEAD | CATALOG | FLOOR, 0)))
}

#[cfg(feature = "server")]
#[inline]
pub(crate) fn is_journal_head(key: &[u8]) -> bool {
    kind_and_number(key) == Some((HEAD, 0))
}

#[cfg(feature = "server")]
pub(super) fn is_journal_entry(key: &[u8]) -> bool {
    matches!(kind_and_number(key), Some((ENTRY, _)))
}

/// True for an entry of a journal, or a part of its snapshot.
#[cfg(feature = "server")]
pub(crate) fn is_journal_fragment(key: &[u8]) -> bool {
    JournalKey::database(key).is_some() && !is_journal_pointer(key)
}
