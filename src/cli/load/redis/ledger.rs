//! What a load knows about the keys in henge: which were there before, and what it has written to the others.
//!
//! The ledger holds only hashes, so its memory depends on neither names nor values.

use super::KeyName;
use crate::cli::load::key_set::KEYS_MAX;
use crate::rdb::{Contents, Entry};
use crate::serial;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A hash table would take up to twice the memory. These buckets are sorted, and each has about 100 slots in a full ledger.
const BUCKETS: usize = 1 << u16::BITS;
const BUCKET_GROWTH: usize = 8;

/// The part of a key's hash that does not choose its bucket.
type Tag = [u8; 6];

/// A hash of a value and its expiry. A digest is compared only with that of the same key, so 48 bits are enough.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Digest {
    of_value: [u8; 2],
    of_both: [u8; 4],
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum KeyState {
    /// henge had the key before the load, which has not touched it.
    Preexisting,
    Written(Digest),
    /// The load wrote the key before the latest comparison began, and has not read it from the source since.
    Unconfirmed(Digest),
}

pub(super) struct Ledger {
    buckets: Vec<Vec<(Tag, KeyState)>>,
    room: usize,
    unconfirmed: u64,
    /// True once a key was left out for lack of room.
    pub has_overflowed: bool,
}

impl Digest {
    /// The expiry is rounded down to a multiple of `precision_ms`. A collection may get another digest if the server reorders it,
    /// which only costs a write.
    pub fn of(entry: &Entry, precision_ms: u64) -> Digest {
        let mut hasher = DefaultHasher::new();
        if let Ok(contents) = &entry.contents {
            hash_contents(contents, &mut hasher);
        }
        let of_value = (hasher.finish() as u16).to_le_bytes();

        entry.field_expiries.hash(&mut hasher);
        entry.expiry_ms.map(|at_ms| at_ms / precision_ms).hash(&mut hasher);
        Digest { of_value, of_both: (hasher.finish() as u32).to_le_bytes() }
    }

    /// False if only the expiries differ.
    pub fn has_other_value_than(self, other: Digest) -> bool {
        self.of_value != other.of_value
    }
}

fn hash_contents(contents: &Contents, hasher: &mut DefaultHasher) {
    std::mem::discriminant(contents).hash(hasher);
    match contents {
        Contents::String(bytes) | Contents::Document(bytes) => bytes.hash(hasher),
        Contents::List(elements) | Contents::Set(elements) => elements.hash(hasher),
        Contents::Hash(fields) => fields.hash(hasher),
        Contents::SortedSet(members) => members.iter().for_each(|member| serial::encode(member).hash(hasher)),
        Contents::Stream(changes) => changes.iter().for_each(|change| serial::encode(change).hash(hasher)),
    }
}

impl Default for Ledger {
    fn default() -> Ledger {
        Ledger { buckets: vec![Vec::new(); BUCKETS], room: KEYS_MAX, unconfirmed: 0, has_overflowed: false }
    }
}

impl Ledger {
    pub fn get(&self, key: &KeyName) -> Option<KeyState> {
        let (bucket, tag) = locate(key);
        let slots = &self.buckets[bucket];
        search(slots, tag).ok().map(|index| slots[index].1)
    }

    /// Sets the state of a key, or forgets the key. Returns its previous state.
    pub fn set(&mut self, key: &KeyName, state: Option<KeyState>) -> Option<KeyState> {
        let (bucket, tag) = locate(key);
        let slots = &mut self.buckets[bucket];
        let position = search(slots, tag);
        let previous = position.ok().map(|index| slots[index].1);

        match (position, state) {
            (Ok(index), Some(state)) => slots[index].1 = state,
            (Ok(index), None) => {
                slots.remove(index);
                self.room += 1;
            }
            (Err(_), Some(_)) if self.room == 0 => self.has_overflowed = true,
            (Err(index), Some(state)) => {
                if slots.len() == slots.capacity() {
                    slots.reserve_exact(BUCKET_GROWTH);
                }
                slots.insert(index, (tag, state));
                self.room -= 1;
            }
            (Err(_), None) => {}
        }

        if matches!(previous, Some(KeyState::Unconfirmed(_))) {
            self.unconfirmed -= 1;
        }
        previous
    }

    /// False if henge certainly has no value of this load under the key.
    pub fn may_have_written(&self, key: &KeyName) -> bool {
        self.get(key).map_or(self.has_overflowed, |state| state != KeyState::Preexisting)
    }

    /// Makes every written key unconfirmed. Nothing else may set that state, since these keys are counted here.
    pub fn unconfirm_all(&mut self) {
        for (_, state) in self.buckets.iter_mut().flatten() {
            if let KeyState::Written(digest) = *state {
                *state = KeyState::Unconfirmed(digest);
                self.unconfirmed += 1;
            }
        }
    }

    /// Confirms an unconfirmed key if it has this digest, and returns true in that case.
    pub fn confirm(&mut self, key: &KeyName, digest: Digest) -> bool {
        let is_unchanged = self.get(key) == Some(KeyState::Unconfirmed(digest));
        if is_unchanged {
            self.set(key, Some(KeyState::Written(digest)));
        }
        is_unchanged
    }

    pub fn unconfirmed(&self) -> u64 {
        self.unconfirmed
    }
}

fn locate(key: &KeyName) -> (usize, Tag) {
    let [low, high, tag @ ..] = key.fingerprint().to_le_bytes();
    (u16::from_le_bytes([low, high]).into(), tag)
}

fn search(slots: &[(Tag, KeyState)], tag: Tag) -> Result<usize, usize> {
    slots.binary_search_by_key(&tag, |(tag, _)| *tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: Digest = Digest { of_value: [1; 2], of_both: [1; 4] };
    const OTHER: Digest = Digest { of_both: [2; 4], ..DIGEST };

    fn key(number: u64) -> KeyName {
        KeyName { database: number % 16, name: (number / 16).to_string().into() }
    }

    #[test]
    fn only_a_written_key_with_the_same_digest_is_confirmed() {
        let states = [None, Some(KeyState::Preexisting), Some(KeyState::Written(DIGEST)), Some(KeyState::Written(OTHER))];
        let keys = || (0..100_000).map(key).zip(states.into_iter().cycle());
        let mut ledger = Ledger::default();
        for (key, state) in keys() {
            assert_eq!(ledger.set(&key, state), None);
        }

        ledger.unconfirm_all();
        ledger.unconfirm_all();
        for (key, state) in keys() {
            assert_eq!(ledger.may_have_written(&key), matches!(state, Some(KeyState::Written(_))));
            assert_eq!(ledger.confirm(&key, DIGEST), state == Some(KeyState::Written(DIGEST)));
        }
        assert_eq!(ledger.unconfirmed(), 25_000);
    }

    #[test]
    fn a_full_ledger_is_small_and_admits_that_it_may_have_written_any_unknown_key() {
        assert!((KEYS_MAX + BUCKETS * BUCKET_GROWTH) * size_of::<(Tag, KeyState)>() < 100 << 20);

        let mut ledger = Ledger { room: 1, ..Ledger::default() };
        ledger.set(&key(0), Some(KeyState::Preexisting));
        ledger.set(&key(1), Some(KeyState::Written(DIGEST)));
        assert_eq!([0, 1].map(|number| ledger.may_have_written(&key(number))), [false, true]);
    }

    #[test]
    fn a_digest_covers_the_type_the_elements_and_the_expiry() {
        let digest = |contents, expiry_ms| {
            let field_expiries = Default::default();
            Digest::of(&Entry { database: 0, name: "a".into(), expiry_ms, contents: Ok(contents), field_expiries }, 1)
        };
        let original = digest(Contents::List(vec!["ab".into()]), None);
        assert_eq!(original, digest(Contents::List(vec!["ab".into()]), None));
        assert_ne!(original, digest(Contents::Set(vec!["ab".into()]), None));
        assert_ne!(original, digest(Contents::List(vec!["a".into(), "b".into()]), None));

        let expiring = digest(Contents::List(vec!["ab".into()]), Some(1));
        assert!(expiring != original && !expiring.has_other_value_than(original));
    }
}
