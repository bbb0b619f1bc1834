//! The numbered databases of the Redis frontend, which are ranges of one key space.
//!
//! In database 0 a key is its name. In the others it is `DATABASES_PREFIX | number | name`. Earlier releases have refused that
//! prefix, so no stored key changes its meaning.

use bytes::Bytes;
use std::fmt;
use std::str::FromStr;

/// The prefix of internal keys, and a byte that sorts after all of their kinds.
pub(crate) const DATABASES_PREFIX: &[u8; 17] = b"\xffhenge\x9c\x41\xe7\x0b\xd2\x58\xa6\x13\xf4\x8e\xdb";

/// The number of a database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct DatabaseId(u8);

/// The keys that one replica has in a database, including expired ones that have not been reclaimed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct DatabaseSize {
    pub keys: u64,
    pub expiring_keys: u64,
}

/// A text is not a [`DatabaseId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a database is a number from 0 to {}", DatabaseId::COUNT - 1)]
pub struct ParseDatabaseError;

impl DatabaseId {
    /// As in Redis's default configuration.
    pub const COUNT: usize = 16;
    /// Database 0, which all frontends share.
    pub const DEFAULT: DatabaseId = DatabaseId(0);

    /// `None` if there is no such database.
    pub fn new(number: i64) -> Option<DatabaseId> {
        (0..DatabaseId::COUNT as i64).contains(&number).then_some(DatabaseId(number as u8))
    }

    /// All databases, in order.
    pub fn all() -> impl Iterator<Item = DatabaseId> {
        (0..DatabaseId::COUNT as u8).map(DatabaseId)
    }

    /// The database's number.
    pub fn index(self) -> usize {
        self.0.into()
    }

    /// True for database 0.
    pub fn is_default(self) -> bool {
        self == DatabaseId::DEFAULT
    }

    /// The database of a key or prefix, and its name there.
    #[inline]
    pub fn split(key: &[u8]) -> (DatabaseId, &[u8]) {
        match key.split_first_chunk() {
            Some((prefix, [number, name @ ..])) if prefix == DATABASES_PREFIX && usize::from(*number) < DatabaseId::COUNT => {
                (DatabaseId(*number), name)
            }
            _ => (DatabaseId::DEFAULT, key),
        }
    }

    /// The database of a key or prefix.
    #[inline]
    pub fn of(key: &[u8]) -> DatabaseId {
        DatabaseId::split(key).0
    }

    /// The key or prefix that has this name here.
    pub fn key(self, name: &[u8]) -> Bytes {
        if self.is_default() { Bytes::copy_from_slice(name) } else { [DATABASES_PREFIX, &[self.0][..], name].concat().into() }
    }

    /// A prefix that [covers](prefix_covers) the whole database. Unlike the key of the empty name, it is never empty.
    pub fn whole(self) -> Bytes {
        [DATABASES_PREFIX, &[self.0][..]].concat().into()
    }
}

/// The name of a key or prefix in its database.
#[inline]
pub(crate) fn key_name(key: &[u8]) -> &[u8] {
    DatabaseId::split(key).1
}

/// True if the key is in the prefix's database, and its name starts with the prefix's.
#[inline]
pub(crate) fn prefix_covers(prefix: &[u8], key: &[u8]) -> bool {
    let (database, start) = DatabaseId::split(prefix);
    let (other, name) = DatabaseId::split(key);
    database == other && name.starts_with(start)
}

/// Completes the name of a key in a message: ` in database 3`, or nothing for database 0.
pub(crate) fn database_suffix(key: &[u8]) -> String {
    match DatabaseId::of(key) {
        DatabaseId::DEFAULT => String::new(),
        database => format!(" in database {database}"),
    }
}

impl fmt::Display for DatabaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for DatabaseId {
    type Err = ParseDatabaseError;

    fn from_str(text: &str) -> Result<DatabaseId, ParseDatabaseError> {
        text.parse().ok().and_then(DatabaseId::new).ok_or(ParseDatabaseError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::routing_key;

    #[test]
    fn a_name_has_its_own_key_in_each_database_and_the_same_partition() {
        for database in DatabaseId::all() {
            for name in [&b"a"[..], b"{a}b", b"a{}b", b"\xff", DATABASES_PREFIX] {
                let key = database.key(name);
                assert_eq!(DatabaseId::split(&key), (database, name));
                assert_eq!(routing_key(&key), routing_key(name));
            }
        }
    }

    #[test]
    fn a_prefix_covers_one_database() {
        for database in DatabaseId::all() {
            let key = database.key(b"ab");
            for other in DatabaseId::all() {
                for prefix in [other.whole(), other.key(b""), other.key(b"a")] {
                    assert_eq!(prefix_covers(&prefix, &key), database == other);
                }
            }
            assert!((1..=DATABASES_PREFIX.len()).all(|length| !prefix_covers(&DATABASES_PREFIX[..length], &key)));
        }
    }
}
