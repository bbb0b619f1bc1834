//! The keys of a request, as the monitor keeps them until its response.

use crate::activity::{KeyName, NAME_BYTES_MAX};
use crate::message::{DatabaseId, is_internal_key};
use smallvec::SmallVec;

/// Further keys of a request are not counted.
const KEYS_MAX: u16 = 1_000;

/// It has copies, since a slice would keep the request's whole buffer alive. One short key needs no allocation.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeyList {
    /// For each key its database, the length of its name, and that name.
    encoded: SmallVec<[u8; 64]>,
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
    #[inline]
    pub fn named<'a>(database: DatabaseId, names: impl Iterator<Item = &'a [u8]>, is_serial: bool) -> KeyList {
        let mut list = KeyList { is_serial, ..KeyList::default() };
        for name in names.take(KEYS_MAX.into()) {
            list.push(database, name);
        }
        list
    }

    #[inline]
    fn push(&mut self, database: DatabaseId, name: &[u8]) {
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        self.encoded.push(database.index() as u8);
        self.encoded.push(name.len() as u8);
        self.encoded.extend_from_slice(name);
        self.count += 1;
    }

    #[inline]
    pub fn len(&self) -> u32 {
        self.count.into()
    }

    pub fn get(&self, index: u32) -> Option<KeyName> {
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
    }
}
