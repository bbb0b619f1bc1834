//! Finds the patterns that match a channel, without testing those that start differently.

use crate::message::glob::Pattern;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// The patterns with one literal prefix, by their text.
type Group = BTreeMap<Bytes, Box<Pattern>>;

#[derive(Default, Debug)]
pub(super) struct Patterns {
    /// By their prefix. None is empty.
    groups: BTreeMap<Box<[u8]>, Group>,
}

impl Patterns {
    /// A text that is too long to compile matches nothing.
    pub fn insert(&mut self, text: &Bytes) {
        if let Ok(pattern) = Pattern::new(text) {
            self.groups.entry(Pattern::prefix_of(text).into()).or_default().insert(text.clone(), Box::new(pattern));
        }
    }

    pub fn remove(&mut self, text: &[u8]) {
        let prefix = Pattern::prefix_of(text);
        let Some(group) = self.groups.get_mut(prefix) else { return };

        group.remove(text);
        if group.is_empty() {
            self.groups.remove(prefix);
        }
    }

    pub fn matching(&self, channel: &[u8]) -> impl Iterator<Item = &Bytes> {
        self.candidates(channel).flatten().filter(|(_, pattern)| pattern.matches(channel)).map(|(text, _)| text)
    }

    /// The groups with whose prefix the channel starts, longest first.
    fn candidates(&self, channel: &[u8]) -> impl Iterator<Item = &Group> {
        let mut length_max = Some(channel.len());
        std::iter::from_fn(move || {
            loop {
                let (prefix, group) = self.groups.range::<[u8], _>((Unbounded, Included(&channel[..length_max?]))).next_back()?;
                let shared = prefix.iter().zip(channel).take_while(|(left, right)| left == right).count();
                if shared == prefix.len() {
                    length_max = shared.checked_sub(1);
                    return Some(group);
                }

                // Any longer prefix of the channel would have sorted after this one.
                length_max = Some(shared);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeSet;

    fn word(rng: &mut ChaCha8Rng, alphabet: &[u8]) -> Bytes {
        (0..rng.random_range(0..6)).map(|_| alphabet[rng.random_range(0..alphabet.len())]).collect()
    }

    #[test]
    fn the_index_finds_what_a_test_of_every_pattern_does() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut patterns = Patterns::default();
        let mut texts = BTreeSet::new();

        for _ in 0..500 {
            let text = word(rng, br"aaabbb**?[\");
            if texts.remove(&text) {
                patterns.remove(&text);
            } else {
                patterns.insert(&text);
                texts.insert(text);
            }

            let channel = word(rng, b"aaabbb*");
            let mut found = Vec::from_iter(patterns.matching(&channel));
            found.sort();
            assert_eq!(found, Vec::from_iter(texts.iter().filter(|text| Pattern::new(text).unwrap().matches(&channel))));
        }

        for text in texts {
            patterns.remove(&text);
        }
        assert!(patterns.groups.is_empty());
    }

    #[test]
    fn the_patterns_of_other_users_are_not_tested() {
        let mut patterns = Patterns::default();
        for user in 0..1_000 {
            patterns.insert(&format!("user:{user}:*").into());
        }
        assert_eq!(patterns.candidates(b"user:50:inbox").flatten().count(), 1);
    }
}
