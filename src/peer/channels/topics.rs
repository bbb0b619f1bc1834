//! The subscriptions of the whole cluster: local ones by subscriber, and the others as a count for each member.

use super::patterns::Patterns;
use crate::message::channel::{SubscriberId, Topic};
use crate::peer::cluster::Cluster;
use crate::ring::MemberId;
use bytes::Bytes;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Debug)]
pub(super) struct Topics {
    /// None is empty.
    audiences: BTreeMap<Topic, Audience>,
    by_subscriber: BTreeSet<(SubscriberId, Topic)>,
    patterns: Patterns,
    /// The narrowed patterns, by the topic that they are announced as. No set is empty.
    narrowed: BTreeMap<Topic, BTreeSet<Topic>>,
    memory_bytes: usize,
}

/// The subscribers of one topic.
#[derive(Default, Debug)]
pub(super) struct Audience {
    pub local: BTreeSet<SubscriberId>,
    pub remote: BTreeMap<MemberId, u32>,
}

impl Audience {
    /// The subscribers here and at linked members.
    pub fn count(&self, cluster: &Cluster) -> u64 {
        self.count_at(|member| cluster.links().contains_key(&member))
    }

    /// The subscribers here and at the selected members.
    pub fn count_at(&self, is_selected: impl Fn(MemberId) -> bool) -> u64 {
        let selected = self.remote.iter().filter(|(member, _)| is_selected(**member));
        self.local.len() as u64 + selected.map(|(_, count)| u64::from(*count)).sum::<u64>()
    }
}

impl Topics {
    pub fn len(&self) -> usize {
        self.audiences.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn get(&self, topic: &Topic) -> Option<&Audience> {
        self.audiences.get(topic)
    }

    /// The topics whose audience meets a condition, as they are announced.
    pub fn select(&self, condition: impl Fn(&Audience) -> bool) -> BTreeSet<Topic> {
        self.audiences.iter().filter(|(_, audience)| condition(audience)).map(|(topic, _)| topic.announced()).collect()
    }

    /// The local subscribers of each topic that is announced as this one.
    pub fn announced_as<'a>(&'a self, announced: &'a Topic) -> impl Iterator<Item = &'a BTreeSet<SubscriberId>> {
        let topics = self.narrowed.get(announced).into_iter().flatten().chain([announced]);
        topics.filter_map(|topic| self.audiences.get(topic)).map(|audience| &audience.local)
    }

    /// The number of patterns that [`Topics::matching`] tests.
    pub fn tests(&self, channel: &[u8]) -> usize {
        self.patterns.tests(channel)
    }

    /// The channel itself if it has subscribers, and then the patterns that match it.
    pub fn matching<'a>(&'a self, channel: &Bytes) -> impl Iterator<Item = (&'a Topic, &'a Audience)> {
        let itself = self.audiences.get_key_value(&Topic::Channel(channel.clone()));
        itself.into_iter().chain(self.patterns.matching(channel).filter_map(|topic| self.audiences.get_key_value(topic)))
    }

    pub fn of_subscriber(&self, subscriber: SubscriberId) -> Vec<Topic> {
        let rows = self.by_subscriber.range((subscriber, Topic::Channel(Bytes::new()))..);
        rows.take_while(|(other, _)| *other == subscriber).map(|(_, topic)| topic.clone()).collect()
    }

    pub fn subscribe(&mut self, subscriber: SubscriberId, topic: &Topic) {
        self.by_subscriber.insert((subscriber, topic.clone()));
        self.change(topic, |audience| audience.local.insert(subscriber));
    }

    pub fn unsubscribe(&mut self, subscriber: SubscriberId, topic: &Topic) {
        if self.by_subscriber.remove(&(subscriber, topic.clone())) {
            self.change(topic, |audience| audience.local.remove(&subscriber));
        }
    }

    pub fn set_remote(&mut self, member: MemberId, topic: &Topic, count: u32) {
        self.change(
            topic,
            |audience| if count == 0 { audience.remote.remove(&member) } else { audience.remote.insert(member, count) },
        );
    }

    pub fn clear_remote(&mut self, member: MemberId) {
        for topic in self.select(|audience| audience.remote.contains_key(&member)) {
            self.set_remote(member, &topic, 0);
        }
    }

    fn change<T>(&mut self, topic: &Topic, edit: impl FnOnce(&mut Audience) -> T) {
        let audience = self.audiences.entry(topic.clone()).or_insert_with(|| {
            self.memory_bytes += topic.memory_bytes();
            self.patterns.insert(topic);
            if let Topic::Within(_) = topic {
                self.narrowed.entry(topic.announced()).or_default().insert(topic.clone());
            }
            Audience::default()
        });
        edit(audience);

        if audience.local.is_empty() && audience.remote.is_empty() {
            self.audiences.remove(topic);
            self.memory_bytes -= topic.memory_bytes();
            self.patterns.remove(topic);
            if let Entry::Occupied(mut narrowed) = self.narrowed.entry(topic.announced()) {
                narrowed.get_mut().remove(topic);
                if narrowed.get().is_empty() {
                    narrowed.remove();
                }
            }
        }
    }
}
