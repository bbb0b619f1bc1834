//! A snapshot is the sequence of effects that builds a dataset.

use super::{Dataset, Effect, FormatError, Item, KeyChange, Notifications, Record, Replay, Value};
use crate::sequence::HeapSize;
use crate::vclock::sorted::Scored;
use bytes::Bytes;

/// The elements of a collection that share an effect.
const CHUNK_ELEMENTS: usize = 16;
/// An effect takes no further element after this many bytes, since it is encoded whole.
const CHUNK_BYTES: usize = 64 << 10;

impl Dataset {
    /// Encodes the parts of its snapshot as they are needed. Each has at most `bytes_max` of data, and there is at least one.
    ///
    /// The iterator keeps only the data that it has yet to encode, so it frees the rest once the dataset has been dropped.
    pub fn to_parts(&self, bytes_max: usize) -> impl Iterator<Item = Bytes> + use<> {
        let time_ms = self.time_ms;
        let effects_of = |(key, item): (Bytes, Item)| item.changes().map(move |change| Effect::Key(key.clone(), change));
        let keys = self.keys().clone().into_pairs().flat_map(effects_of);
        let holds = self.holds().clone().into_pairs().map(|(id, hold)| Effect::Hold(id, hold));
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
            (!effects.is_empty()).then_some(Record { time_ms, effects })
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
    pub fn changes(&self) -> impl Iterator<Item = KeyChange> + use<> {
        let contents: Box<dyn Iterator<Item = KeyChange> + Send> = match self.value.clone() {
            Value::String(bytes) => Box::new([KeyChange::Put(bytes)].into_iter()),
            Value::Hash(hash) => Box::new(chunks(hash.into_pairs()).map(KeyChange::SetFields)),
            Value::Set(set) => Box::new(chunks(set.into_pairs().map(|(name, ())| name)).map(KeyChange::AddMembers)),
            Value::SortedSet(set) => {
                let scored = |(name, score)| Scored { score, name };
                Box::new(
                    chunks(set.scores.into_pairs()).map(move |chunk| KeyChange::SetScores(chunk.into_iter().map(scored).collect())),
                )
            }
            Value::List(list) => {
                let mut end = 0;
                Box::new(chunks(list.into_items()).map(move |elements| {
                    let index = end;
                    end += elements.len();
                    KeyChange::Insert { index, elements }
                }))
            }
            Value::Stream(stream) => Box::new(stream.changes().map(KeyChange::Stream)),
        };
        contents.chain(self.expiry_ms.map(|expiry_ms| KeyChange::Expire(Some(expiry_ms))))
    }
}

fn chunks<T: HeapSize>(mut elements: impl Iterator<Item = T>) -> impl Iterator<Item = Vec<T>> {
    std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        while chunk.len() < CHUNK_ELEMENTS
            && bytes < CHUNK_BYTES
            && let Some(element) = elements.next()
        {
            bytes += element.heap_bytes();
            chunk.push(element);
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_frees_the_large_elements_that_it_has_encoded() {
        let mut dataset = Dataset::default();
        let elements = vec![Bytes::from(vec![0; CHUNK_BYTES]); 20];
        dataset.apply(&Effect::Key("jobs".into(), KeyChange::Insert { index: 0, elements })).unwrap();
        let stored = Vec::from_iter(dataset.get(b"jobs").unwrap().value.as_list().unwrap().iter().cloned());

        let mut parts = dataset.to_parts(2 * CHUNK_BYTES + 1_000);
        drop(dataset);
        for encoded in [2, 4, 6] {
            parts.next().unwrap();
            assert_eq!(stored.iter().filter(|element| element.is_unique()).count(), encoded);
        }
    }
}
