//! Finds the patterns that match a channel, without testing those that start differently.

use crate::message::channel::Topic;
use crate::message::glob::Pattern;
use crate::message::is_reserved_name;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// The patterns with one literal prefix.
type Group = BTreeMap<Topic, Box<Pattern>>;

#[derive(Default, Debug)]
pub(super) struct Patterns {
    /// By their prefix. None is empty.
    groups: BTreeMap<Box<[u8]>, Group>,
}

impl Patterns {
    /// A text that is too long to compile matches nothing.
    pub fn insert(&mut self, topic: &Topic) {
        if let Some(prefix) = prefix_of(topic)
            && let Ok(pattern) = Pattern::new(topic.name())
        {
            self.groups.entry(prefix.into()).or_default().insert(topic.clone(), Box::new(pattern));
        }
    }

    pub fn remove(&mut self, topic: &Topic) {
        let Some(prefix) = prefix_of(topic) else { return };
        let Some(group) = self.groups.get_mut(prefix) else { return };

        group.remove(topic);
        if group.is_empty() {
            self.groups.remove(prefix);
        }
    }

    /// The peers' own channels match no pattern.
    pub fn matching(&self, channel: &[u8]) -> impl Iterator<Item = &Topic> {
        let groups = self.candidates(channel).filter(|_| !is_reserved_name(channel));
        groups.flatten().filter(|(_, pattern)| pattern.matches(channel)).map(|(topic, _)| topic)
    }

    /// The number of patterns that [`Patterns::matching`] tests.
    pub fn tests(&self, channel: &[u8]) -> usize {
        self.candidates(channel).map(Group::len).sum()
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

/// `None` if the topic is no pattern.
fn prefix_of(topic: &Topic) -> Option<&[u8]> {
    match topic {
        Topic::Channel(_) => None,
        Topic::Pattern(text) => Some(Pattern::prefix_of(text)),
        Topic::Within(narrowed) => Some(&narrowed.prefix),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::channel::Narrowed;
    use bytes::Bytes;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeSet;
    use std::sync::Arc;

    fn word(rng: &mut ChaCha8Rng, alphabet: &[u8]) -> Bytes {
        (0..rng.random_range(0..6)).map(|_| alphabet[rng.random_range(0..alphabet.len())]).collect()
    }

    fn within(prefix: Bytes, pattern: Bytes) -> Topic {
        Topic::Within(Arc::new(Narrowed { prefix, pattern }))
    }

    fn selects(topic: &Topic, channel: &[u8]) -> bool {
        let is_outside = matches!(topic, Topic::Within(narrowed) if !channel.starts_with(&narrowed.prefix));
        !is_outside && Pattern::new(topic.name()).unwrap().matches(channel)
    }

    #[test]
    fn the_index_finds_what_a_test_of_every_pattern_does() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut patterns = Patterns::default();
        let mut topics = BTreeSet::new();

        for _ in 0..500 {
            let text = word(rng, br"aaabbb**?[\");
            let topic = if rng.random_bool(0.3) { within(word(rng, b"ab*"), text) } else { Topic::Pattern(text) };
            if topics.remove(&topic) {
                patterns.remove(&topic);
            } else {
                patterns.insert(&topic);
                topics.insert(topic);
            }

            let channel = word(rng, b"aaabbb*");
            let mut found = Vec::from_iter(patterns.matching(&channel));
            found.sort();
            assert_eq!(found, Vec::from_iter(topics.iter().filter(|topic| selects(topic, &channel))));
            assert!(found.iter().all(|topic| selects(&topic.announced(), &channel)));
        }

        for topic in topics {
            patterns.remove(&topic);
        }
        assert!(patterns.groups.is_empty());
    }

    #[test]
    fn the_patterns_of_other_users_are_not_tested() {
        let mut patterns = Patterns::default();
        for user in 0..1_000 {
            patterns.insert(&Topic::Pattern(format!("user:{user}:*").into()));
            patterns.insert(&within(format!("user:{user}:").into(), "*down".into()));
        }
        assert_eq!(patterns.tests(b"user:50:inbox"), 2);
    }
}
