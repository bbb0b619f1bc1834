//! A snapshot is the sequence of effects that builds a dataset.

use super::field_expiry::Expiring;
use super::members::Member;
use super::stream::{Fields, StreamChange, StreamId};
use super::{Dataset, Effect, FormatError, Fragments, Hold, HoldId, Item, KeyChange, List, Notifications, Record, Replay, Value};
use crate::base::btree::Sequence;
use crate::broken::mutant;
use crate::vclock::sorted::Scored;
use bytes::Bytes;
use std::collections::VecDeque;

/// The parts of a snapshot. It keeps only the data that it has yet to encode.
pub(crate) struct Parts {
    time_ms: u64,
    bytes_max: usize,
    /// The fields from here on are the remaining data, in its order.
    fragments: Option<Fragments>,
    effects: VecDeque<Effect>,
    next_keys: VecDeque<(Bytes, Changes)>,
    keys: Sequence<Member<Item>>,
    holds: Sequence<(HoldId, Hold)>,
}

/// The changes that create an item. Each has about one leaf of a collection.
pub(crate) struct Changes {
    contents: Contents,
    expiry_ms: Option<u64>,
}

/// The part of a value for which there have been no changes yet.
enum Contents {
    String(Option<Bytes>),
    Hash {
        /// Those of the fields in the last change.
        expiries: Vec<(Bytes, Option<u64>)>,
        fields: Sequence<Member<Expiring>>,
    },
    Set(Sequence<Member<()>>),
    SortedSet(Sequence<Scored>),
    List {
        next_index: usize,
        elements: List,
    },
    Stream {
        next_entries: VecDeque<(StreamId, Fields)>,
        entries: Sequence<(StreamId, Fields)>,
        rest: Box<dyn Iterator<Item = StreamChange> + Send>,
    },
}

impl Dataset {
    /// Encodes the parts of its snapshot as they are needed. Each has at most `bytes_max` of data, and there is at least one.
    pub fn to_parts(&self, bytes_max: usize) -> impl Iterator<Item = Bytes> + use<> {
        self.clone().into_parts(bytes_max)
    }

    /// Like [`Dataset::to_parts`], and frees each value that has been encoded.
    pub(crate) fn into_parts(self, bytes_max: usize) -> Parts {
        let mut effects = VecDeque::from([Effect::Flush]);
        if self.notifications != Notifications::default() {
            effects.push_back(Effect::SetNotifications(self.notifications));
        }

        Parts {
            time_ms: self.time_ms,
            bytes_max,
            fragments: None,
            effects,
            next_keys: VecDeque::new(),
            keys: self.keys().0.clone(),
            holds: self.holds().clone().into_pairs(),
        }
    }

    /// The inverse of [`Dataset::to_parts`].
    pub fn from_parts(parts: impl IntoIterator<Item = Bytes>) -> Result<Dataset, FormatError> {
        let mut replay = Replay::default();
        for part in parts {
            replay.push(&part)?;
        }
        replay.finish()
    }
}

impl Parts {
    /// Estimates the memory that only this snapshot keeps, because the database has replaced or deleted it since.
    pub fn pinned_bytes(&self) -> usize {
        let next_keys: usize = self.next_keys.iter().map(|(_, changes)| changes.contents.unshared_bytes()).sum();
        next_keys + self.keys.unshared_bytes() + self.holds.unshared_bytes()
    }

    fn next_effect(&mut self) -> Option<Effect> {
        while self.effects.is_empty() {
            if let Some((key, changes)) = self.next_keys.front_mut() {
                match changes.next() {
                    Some(change) => return Some(Effect::Key(key.clone(), change)),
                    None => _ = self.next_keys.pop_front(),
                }
            } else if let Some(keys) = self.keys.take_run() {
                self.next_keys.extend(keys.into_iter().map(|Member { name, value }| (name, Changes::of(value))));
            } else {
                self.effects.extend(self.holds.take_run()?.into_iter().map(|(id, hold)| Effect::Hold(id, hold)));
            }
        }
        self.effects.pop_front()
    }

    fn next_record(&mut self) -> Option<Record> {
        let mut effects = Vec::new();
        let mut bytes = 0;
        while bytes <= self.bytes_max / 4 * 3
            && let Some(effect) = self.next_effect()
        {
            bytes += effect.bytes();
            effects.push(effect);
        }
        (!effects.is_empty()).then_some(Record { time_ms: self.time_ms, effects })
    }
}

impl Iterator for Parts {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(part) = self.fragments.as_mut().and_then(Fragments::next) {
            return Some(part);
        }
        let record = self.next_record()?;
        self.fragments.insert(record.fragments(self.bytes_max)).next()
    }
}

impl Item {
    /// The changes that create it.
    pub fn changes(&self) -> Changes {
        Changes::of(self.clone())
    }
}

impl Changes {
    fn of(Item { value, expiry_ms }: Item) -> Changes {
        let contents = match value {
            Value::String(bytes) => Contents::String(Some(bytes)),
            Value::Hash(fields) => Contents::Hash { expiries: Vec::new(), fields: fields.into_expiring() },
            Value::Set(members) => Contents::Set(members.0),
            Value::SortedSet(set) => Contents::SortedSet(set.ranking.into_members()),
            Value::List(elements) => Contents::List { next_index: 0, elements },
            Value::Stream(stream) => {
                let rest = Box::new(stream.changes_after_entries());
                Contents::Stream { next_entries: VecDeque::new(), entries: stream.entries.into_pairs(), rest }
            }
        };
        Changes { contents, expiry_ms }
    }
}

impl Iterator for Changes {
    type Item = KeyChange;

    fn next(&mut self) -> Option<KeyChange> {
        self.contents.take_change().or_else(|| self.expiry_ms.take().map(|expiry_ms| KeyChange::Expire(Some(expiry_ms))))
    }
}

impl Contents {
    fn take_change(&mut self) -> Option<KeyChange> {
        Some(match self {
            Contents::String(bytes) => KeyChange::Put(bytes.take()?),
            Contents::Hash { expiries, .. } if !expiries.is_empty() => KeyChange::ExpireFields(std::mem::take(expiries)),
            Contents::Hash { expiries, fields } => {
                let run = fields.take_run()?;
                let expiring = run.iter().filter(|field| field.value.expiry_ms.is_some());
                expiries.extend(expiring.map(|field| (field.name.clone(), field.value.expiry_ms)));
                mutant!(SnapshotDropsFieldTtls, expiries.clear());
                KeyChange::SetFields(run.into_iter().map(|field| (field.name, field.value.value)).collect())
            }
            Contents::Set(members) => KeyChange::AddMembers(members.take_run()?.into_iter().map(|member| member.name).collect()),
            Contents::SortedSet(members) => KeyChange::SetScores(members.take_run()?),
            Contents::List { next_index, elements } => {
                let index = *next_index;
                let elements = elements.take_run()?;
                *next_index += elements.len();
                KeyChange::Insert { index, elements }
            }
            Contents::Stream { next_entries, entries, rest } => {
                if next_entries.is_empty() {
                    *next_entries = entries.take_run().unwrap_or_default().into();
                }
                KeyChange::Stream(match next_entries.pop_front() {
                    Some((id, fields)) => StreamChange::Add(id, fields),
                    None => rest.next()?,
                })
            }
        })
    }

    fn unshared_bytes(&self) -> usize {
        match self {
            // The next part begins to encode it in any case.
            Contents::String(_) => 0,
            Contents::Hash { fields, .. } => fields.unshared_bytes(),
            Contents::Set(members) => members.unshared_bytes(),
            Contents::SortedSet(members) => members.unshared_bytes(),
            Contents::List { elements, .. } => elements.unshared_bytes(),
            Contents::Stream { entries, .. } => entries.unshared_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB_BYTES: usize = 64 << 10;

    #[test]
    fn a_snapshot_frees_the_large_elements_that_it_has_encoded() {
        let mut dataset = Dataset::default();
        let elements = vec![Bytes::from(vec![0; JOB_BYTES]); 20];
        dataset.apply(&Effect::Key("jobs".into(), KeyChange::Insert { index: 0, elements })).unwrap();
        let stored = Vec::from_iter(dataset.get(b"jobs").unwrap().value.as_list().unwrap().iter());

        let mut parts = dataset.to_parts(2 * JOB_BYTES + 1_000);
        drop(dataset);
        for encoded in [2, 4, 6] {
            parts.next().unwrap();
            assert_eq!(stored.iter().filter(|element| element.is_unique()).count(), encoded);
        }
    }
}
