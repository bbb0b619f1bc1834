//! Holds the keys of a partition until its copy is closed. A key may arrive several times, and only its last state leaves again.

use crate::message::DatabaseId;
use crate::ring::routing_key;
use bytes::Bytes;
use rmp_serde::decode::ReadReader;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::io::{self, BufReader, BufWriter, Seek};
use std::path::Path;
use tempfile::SpooledTempFile;

/// A larger spool moves to a temporary file, which has no name.
const MEMORY_BYTES_MAX: usize = 2 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// The keys that one transaction can join: those of a database that share a hash tag.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Group(DatabaseId, Box<[u8]>);

impl Group {
    pub fn of(key: &[u8]) -> Group {
        Group(DatabaseId::of(key), routing_key(key).into())
    }
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
pub(super) enum Entry {
    Key {
        key: Bytes,
        packed: Bytes,
        has_objects: bool,
    },
    /// A piece of the last key's large objects.
    Data(Bytes),
}

pub(super) struct Spool {
    file: BufWriter<SpooledTempFile>,
    entries: u64,
    /// The listing ascends, so a greater key is new, and supersedes nothing.
    greatest_key: Vec<u8>,
    superseded: Superseded,
}

/// Tells which entries no longer count, by their numbers.
#[derive(Default)]
struct Superseded {
    /// The keys that were not new, each with its last entry, or with `None` if it is gone.
    repeated: HashMap<Box<[u8]>, Option<u64>>,
    /// The groups that were removed, each with the first entry after that.
    removed: BTreeMap<Group, u64>,
}

/// The entries of the keys' last states.
pub(super) struct Entries {
    input: rmp_serde::Deserializer<ReadReader<BufReader<SpooledTempFile>>>,
    numbers: std::ops::Range<u64>,
    superseded: Superseded,
    is_last_key_current: bool,
}

impl Spool {
    pub fn new(directory: &Path) -> Spool {
        let file = BufWriter::with_capacity(BUFFER_BYTES, tempfile::spooled_tempfile_in(MEMORY_BYTES_MAX, directory));
        Spool { file, entries: 0, greatest_key: Vec::new(), superseded: Superseded::default() }
    }

    pub fn push(&mut self, entry: &Entry) -> io::Result<()> {
        match entry {
            Entry::Key { key, .. } if **key > *self.greatest_key => key[..].clone_into(&mut self.greatest_key),
            Entry::Key { key, .. } => _ = self.superseded.repeated.insert(key[..].into(), Some(self.entries)),
            Entry::Data(_) => {}
        }
        self.entries += 1;
        rmp_serde::encode::write(&mut self.file, entry).map_err(|error| match error {
            rmp_serde::encode::Error::InvalidValueWrite(error) => error.into(),
            other => io::Error::other(other),
        })
    }

    pub fn remove(&mut self, key: &[u8]) {
        if *key <= *self.greatest_key {
            self.superseded.repeated.insert(key.into(), None);
        }
    }

    pub fn remove_group(&mut self, group: Group) {
        self.superseded.removed.insert(group, self.entries);
    }

    pub fn into_entries(self) -> io::Result<Entries> {
        let mut file = self.file.into_inner()?;
        file.rewind()?;
        let input = rmp_serde::Deserializer::new(BufReader::with_capacity(BUFFER_BYTES, file));
        Ok(Entries { input, numbers: 0..self.entries, superseded: self.superseded, is_last_key_current: false })
    }
}

impl Superseded {
    fn contains(&self, key: &[u8], number: u64) -> bool {
        self.repeated.get(key).is_some_and(|last| *last != Some(number))
            || (!self.removed.is_empty() && self.removed.get(&Group::of(key)).is_some_and(|first| number < *first))
    }
}

impl Iterator for Entries {
    type Item = io::Result<Entry>;

    fn next(&mut self) -> Option<io::Result<Entry>> {
        for number in &mut self.numbers {
            let entry = Entry::deserialize(&mut self.input).map_err(io::Error::other);
            if let Ok(Entry::Key { key, .. }) = &entry {
                self.is_last_key_current = !self.superseded.contains(key, number);
            }
            if self.is_last_key_current || entry.is_err() {
                return Some(entry);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    #[test]
    fn only_the_last_state_of_each_key_leaves_with_its_data() {
        let rng = &mut rand::rngs::ChaCha8Rng::seed_from_u64(1);
        for (changes, data_bytes) in [(0, 1), (5, 1), (300, 1), (300, 20_000)] {
            let mut spool = Spool::new(&std::env::temp_dir());
            let mut model = BTreeMap::new();
            for change in 0..changes {
                let key = Bytes::from(format!("{}{{{}}}", rng.random_range(0..5), rng.random_range(0..8)));
                if rng.random_bool(0.02) {
                    spool.remove_group(Group::of(&key));
                    model.retain(|other: &Bytes, _| Group::of(other) != Group::of(&key));
                    continue;
                }
                if rng.random_bool(0.2) {
                    spool.remove(&key);
                    model.remove(&key);
                    continue;
                }

                let packed = Bytes::from(change.to_string());
                let entries = [
                    Entry::Key { key: key.clone(), packed, has_objects: true },
                    Entry::Data(vec![change as u8; data_bytes].into()),
                ];
                entries.iter().for_each(|entry| spool.push(entry).unwrap());
                model.insert(key, (change, entries));
            }

            let mut expected = Vec::from_iter(model.into_values());
            expected.sort_by_key(|(change, _)| *change);
            assert!(spool.into_entries().unwrap().map(Result::unwrap).eq(expected.into_iter().flat_map(|(_, entries)| entries)));
        }
    }
}
