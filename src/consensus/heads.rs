//! The heads of a partition's journals. Every batch carries them forward, so an append needs no read, and a reader no round.

use super::Delta;
use crate::vclock::{DotSet, Entry, Kind, Path, pack, unpack};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A real head has three numbers. A client with rights on the whole database can store anything under its key.
const VALUE_BYTES_MAX: usize = 64;

/// For each known head, its key and its live version after the batch. A head that does not exist yet has no version.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Heads(pub Vec<Delta>);

#[cfg_attr(not(feature = "server"), expect(dead_code, reason = "a client only decodes batches"))]
impl Heads {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The packed entry of a head, if it is known.
    pub fn packed(&self, key: &[u8]) -> Option<&Bytes> {
        self.0.iter().find(|head| head.key == key).map(|head| &head.entry)
    }

    /// The entry of a head, without a context, if it is known.
    pub fn get(&self, key: &[u8]) -> Option<Entry> {
        unpack(self.packed(key)?).ok()
    }

    /// Records the state of a head. One with siblings, or with a value that no journal has, becomes unknown.
    pub fn set(&mut self, key: &[u8], entry: &Entry) {
        if !is_plain(entry) {
            return self.remove(key);
        }

        let entry = pack(&Entry::new(entry.live().to_vec(), DotSet::new()));
        match self.0.iter_mut().find(|head| head.key == key) {
            Some(head) => head.entry = entry,
            // The key may be a slice of a socket buffer, which the register would keep alive.
            None => self.0.push(Delta { key: Bytes::copy_from_slice(key), entry }),
        }
    }

    pub fn remove(&mut self, key: &[u8]) {
        self.0.retain(|head| head.key != key);
    }
}

fn is_plain(entry: &Entry) -> bool {
    let [version] = entry.live() else { return entry.live().is_empty() };
    version.kind == Kind::Bytes
        && version.path == Path::ROOT
        && version.value.len() <= VALUE_BYTES_MAX
        && version.expires_at.is_never()
}
