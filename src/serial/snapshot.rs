//! A snapshot is the sequence of effects that builds a dataset.

use super::{Dataset, Effect, FormatError, Item, KeyChange, Notifications, Record, Replay, Value};
use crate::vclock::sorted::Scored;
use bytes::Bytes;

/// The elements of a collection that share an effect.
const CHUNK_ELEMENTS: usize = 16;

impl Dataset {
    /// Encodes the parts of its snapshot as they are needed. Each has at most `bytes_max` of data, and there is at least one.
    pub fn to_parts(&self, bytes_max: usize) -> impl Iterator<Item = Bytes> {
        let keys = self.keys().iter().flat_map(|(key, item)| item.changes().map(|change| Effect::Key(key.clone(), change)));
        let holds = self.holds().iter().cloned().map(|(id, hold)| Effect::Hold(id, hold));
        let setting = (self.notifications != Notifications::default()).then_some(Effect::SetNotifications(self.notifications));
        let mut remaining = [Effect::Flush].into_iter().chain(setting).chain(keys).chain(holds);

        let records = std::iter::from_fn(move || {
            let mut effects = Vec::new();
            let mut bytes = 0;
            while bytes <= bytes_max / 4 * 3
                && let Some(effect) = remaining.next()
            {
                bytes += effect.bytes();
                effects.push(effect);
            }
            (!effects.is_empty()).then_some(Record { time_ms: self.time_ms, effects })
        });
        records.flat_map(move |record| record.fragments(bytes_max))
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

impl Item {
    /// The changes that create it.
    pub fn changes(&self) -> impl Iterator<Item = KeyChange> {
        let contents: Box<dyn Iterator<Item = KeyChange> + Send + '_> = match &self.value {
            Value::String(bytes) => Box::new([KeyChange::Put(bytes.clone())].into_iter()),
            Value::Hash(hash) => {
                Box::new(chunks(hash.iter().map(|(name, value)| (name.clone(), value.clone()))).map(KeyChange::SetFields))
            }
            Value::Set(set) => Box::new(chunks(set.iter().map(|(name, ())| name.clone())).map(KeyChange::AddMembers)),
            Value::SortedSet(set) => {
                let members = set.scores.iter().map(|(name, score)| Scored { score: *score, name: name.clone() });
                Box::new(chunks(members).map(KeyChange::SetScores))
            }
            Value::List(list) => {
                let numbered = chunks(list.iter().cloned()).enumerate();
                Box::new(numbered.map(|(number, elements)| KeyChange::Insert { index: number * CHUNK_ELEMENTS, elements }))
            }
            Value::Stream(stream) => Box::new(stream.changes().map(KeyChange::Stream)),
        };
        contents.chain(self.expiry_ms.map(|expiry_ms| KeyChange::Expire(Some(expiry_ms))))
    }
}

fn chunks<T>(mut elements: impl Iterator<Item = T>) -> impl Iterator<Item = Vec<T>> {
    std::iter::from_fn(move || Some(Vec::from_iter(elements.by_ref().take(CHUNK_ELEMENTS))).filter(|chunk| !chunk.is_empty()))
}
