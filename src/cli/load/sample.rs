//! A fixed-size uniform sample of all document paths (reservoir sampling, Vitter 1985).

use crate::vclock::{Path, json_text, normalize_json};
use bytes::Bytes;
use std::collections::BTreeMap;

pub(super) struct PathSample {
    capacity: usize,
    seen: u64,
    paths: Vec<SampledPath>,
    /// For each key that was ever sampled, how often it has been superseded since.
    revisions: BTreeMap<Bytes, u64>,
}

/// A document path and the JSON text expected there.
#[derive(Clone, Debug)]
pub(super) struct SampledPath {
    pub(super) key: Bytes,
    pub(super) path: String,
    pub(super) expected: Bytes,
    revision: u64,
}

impl PathSample {
    pub(super) fn new(capacity: usize) -> PathSample {
        PathSample { capacity, seen: 0, paths: Vec::new(), revisions: BTreeMap::new() }
    }

    /// Offers every path below the root of a document. Does not descend into arrays.
    pub(super) fn offer(&mut self, key: &Bytes, json: &[u8]) {
        if self.capacity > 0
            && let Ok(document) = normalize_json(json)
        {
            self.offer_members(key, &document, &mut Vec::new());
        }
    }

    /// Withdraws the paths that were offered for this key.
    pub(super) fn supersede(&mut self, key: &Bytes) {
        if let Some(revision) = self.revisions.get_mut(key) {
            *revision += 1;
        }
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &SampledPath> {
        self.paths.iter().filter(|path| self.revisions.get(&path.key) == Some(&path.revision))
    }

    /// Requires a normalized text, whose depth limit bounds the recursion.
    fn offer_members(&mut self, key: &Bytes, json: &[u8], names: &mut Vec<String>) {
        if !json.starts_with(b"{") {
            return;
        }

        for (name, member) in json_text::members(json).unwrap_or_default() {
            let member = member.as_bytes();
            names.push(name);

            self.seen += 1;
            let index = if self.paths.len() < self.capacity { self.paths.len() } else { rand::random_range(0..self.seen) as usize };
            if index < self.capacity
                && let Ok(path) = Path::from_segments(&*names)
            {
                let revision = *self.revisions.entry(key.clone()).or_default();
                let sampled =
                    SampledPath { key: key.clone(), path: path.to_text(), expected: Bytes::copy_from_slice(member), revision };
                match self.paths.get_mut(index) {
                    Some(old) => *old = sampled,
                    None => self.paths.push(sampled),
                }
            }

            self.offer_members(key, member, names);
            names.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_bounded_and_contains_valid_paths() {
        let (key, json) = (Bytes::from("k"), br#"{"a":{"b.c":1,"d":[{"x":1}]},"e":{}}"#);
        let mut sample = PathSample::new(100);
        sample.offer(&key, br#"{"old":1}"#);
        sample.supersede(&key);
        sample.offer(&key, json);
        assert_eq!(sample.paths().map(|target| target.path.as_str()).collect::<Vec<_>>(), ["a", r"a.b\.c", "a.d", "e"]);
        let mut small = PathSample::new(2);
        (0..50).for_each(|_| small.offer(&key, json));
        assert_eq!((small.paths().count(), small.seen), (2, 200));
    }
}
