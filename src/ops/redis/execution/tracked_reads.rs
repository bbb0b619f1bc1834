//! The keys that one request of a tracking client has read.

use bytes::Bytes;

/// A script may read without end, and the list is in no account of memory.
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct TrackedReads {
    /// The names of the keys, each with the number of the batch's effects before its read.
    pub names: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl TrackedReads {
    /// False if there were too many. The client must then drop all that it has cached.
    pub fn is_complete(&self) -> bool {
        self.bytes <= BYTES_MAX
    }

    pub(super) fn push(&mut self, earlier_effects: usize, name: Bytes) {
        let read = (earlier_effects, name);
        if self.is_complete() && self.names.last() != Some(&read) {
            self.bytes += size_of_val(&read) + read.1.len();
            self.names.push(read);
        }
    }
}
