//! Keeps a batch from hiding its own stream entries.
//!
//! A client that waits in XREAD at another peer sees the state after each record, but none inside it. If one request adds an entry
//! and a later one deletes it, the two must therefore be in different records.

use crate::serial::stream::{StreamChange, StreamId};
use crate::serial::{Dataset, Effect, KeyChange};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The newest entry that the requests of a batch have added to each stream.
#[derive(Default)]
pub(super) struct NewEntries(BTreeMap<Bytes, StreamId>);

impl NewEntries {
    /// Notes the effects of a request, which have led to `dataset`.
    pub fn record(&mut self, effects: &[Effect], dataset: &Dataset) {
        for effect in effects {
            if let Effect::Key(name, KeyChange::Stream(StreamChange::Add(id, _))) = effect
                && newest_entry(dataset, name) == Some(*id)
            {
                self.0.insert(name.clone(), *id);
            }
        }
    }

    /// True if these effects, which have led to `dataset`, delete a new entry and leave no later one in its stream.
    pub fn are_hidden_by(&self, effects: &[Effect], dataset: &Dataset) -> bool {
        let is_hidden = |name: &Bytes| self.0.get(name).is_some_and(|id| newest_entry(dataset, name) < Some(*id));
        !self.0.is_empty() && effects.iter().any(|effect| matches!(effect, Effect::Flush) || effect.keys().any(is_hidden))
    }
}

fn newest_entry(dataset: &Dataset, name: &[u8]) -> Option<StreamId> {
    dataset.get(name)?.value.as_stream()?.newest_entry()
}
