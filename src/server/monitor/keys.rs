//! The keys of a request, as the monitor keeps them until its response.

use crate::activity::{KeyName, NAME_BYTES_MAX};
use crate::message::{DatabaseId, is_internal_key};

/// Further keys of a request are not counted.
const KEYS_MAX: u16 = 1_000;
/// The encoding of an empty name in a database that does not exist.
const GAP: [u8; 2] = [u8::MAX, 0];

/// The keys of a request. They are copies, since a slice would keep the request's whole buffer alive.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeyList {
    /// For each key its database, the length of its name, and that name.
    encoded: Vec<u8>,
    count: u16,
    is_serial: bool,
}

impl KeyList {
    /// For keys of the store. Internal ones are left out.
    pub fn of<'a>(keys: impl IntoIterator<Item = &'a [u8]>) -> KeyList {
        let mut list = KeyList::default();
        for key in keys.into_iter().take(KEYS_MAX.into()).filter(|key| !is_internal_key(key)) {
            let (database, name) = DatabaseId::split(key);
            list.push(database, name);
        }
        list
    }

    /// For the names that a Redis client has given.
    #[inline(always)]
    pub fn named<'a>(database: DatabaseId, names: impl Iterator<Item = &'a [u8]>, is_serial: bool) -> KeyList {
        let mut list = KeyList { is_serial, ..KeyList::default() };
        for name in names {
            list.push(database, name);
            if list.count == KEYS_MAX {
                break;
            }
        }
        list
    }

    #[inline(always)]
    fn push(&mut self, database: DatabaseId, name: &[u8]) {
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        if self.count == 0 {
            // Cheaper than growing an empty vector.
            self.encoded = Vec::with_capacity(2 + name.len());
        }
        self.encoded.extend_from_slice(&[database.index() as u8, name.len() as u8]);
        self.encoded.extend_from_slice(name);
        self.count += 1;
    }

    /// Adds the first key of another list, or a gap if that is empty.
    pub fn push_first_of(&mut self, other: &KeyList) {
        if self.count < KEYS_MAX {
            self.encoded.extend_from_slice(other.encoded.get(1).map_or(&GAP, |length| &other.encoded[..2 + usize::from(*length)]));
            self.count += 1;
            self.is_serial |= other.is_serial;
        }
    }

    #[inline]
    pub fn clear(&mut self) {
        self.encoded.clear();
        self.count = 0;
    }

    #[inline]
    pub fn len(&self) -> u32 {
        self.count.into()
    }

    /// `None` for a gap.
    pub fn get(&self, index: usize) -> Option<KeyName> {
        let mut rest = &self.encoded[..];
        for _ in 0..index {
            rest = rest.get(2 + usize::from(*rest.get(1)?)..)?;
        }
        let [database, length, rest @ ..] = rest else { return None };
        Some(KeyName::new(DatabaseId::new((*database).into())?, &rest[..usize::from(*length)], self.is_serial))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_returns_its_keys_with_their_databases() {
        let database = DatabaseId::new(3).unwrap();
        let keys = [database.key(&[b'x'; 300]), "".into(), "last".into()];
        let list = KeyList::of(keys.iter().map(|key| &key[..]));

        let expected = [KeyName::new(database, &[b'x'; NAME_BYTES_MAX], false), KeyName::of(b""), KeyName::of(b"last")];
        assert_eq!(Vec::from_iter((0..5).filter_map(|index| list.get(index))), expected);

        let mut firsts = KeyList::default();
        firsts.push_first_of(&KeyList::default());
        firsts.push_first_of(&list);
        assert_eq!([0, 1, 2].map(|index| firsts.get(index)), [None, Some(expected[0].clone()), None]);
    }
}
