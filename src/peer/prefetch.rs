//! Prefetching: loads the data for a batch of inputs together, so that their CPU cache misses overlap.

use super::{Input, Peer};
use crate::message::{Agreed, Applied, Fetch, FetchMode, Fetched, Get, Message, Put, Request, Update};
use crate::ring::{PartitionId, Placement};
use crate::storage::{DiskDone, LookupHint, RecordRead};
use std::slice;

/// Index lookup results for the keys of a batch.
#[derive(Default, Debug)]
pub struct LookupHints {
    /// [`Input::parts`] entries per input.
    all: Vec<LookupHint>,
    consumed: usize,
}

impl LookupHints {
    /// Returns the lookup results for `input`, which must be the next input of the batch.
    #[inline]
    pub fn next_for(&mut self, input: &Input) -> &[LookupHint] {
        let rest = &self.all[self.consumed..];
        let lookup = &rest[..input.parts().min(rest.len())];
        self.consumed += lookup.len();
        lookup
    }
}

impl Peer {
    /// Prefetches a batch's data into the CPU cache. Call this before [`Peer::handle`] when there are several inputs.
    pub fn prefetch<'a>(&'a self, inputs: impl Iterator<Item = &'a Input> + Clone) -> LookupHints {
        let Some(placement) = self.env.cluster.placement() else { return LookupHints::default() };
        let operation_ids = inputs.clone().flat_map(|input| match input {
            Input::Message { message: Message::Applied(Applied { operations, .. }), .. } => operations.as_slice(),
            Input::Message {
                message: Message::Fetched(Fetched { operation, .. }) | Message::Agreed(Agreed { operation, .. }),
                ..
            } => slice::from_ref(operation),
            _ => &[],
        });
        self.requests.prefetch(operation_ids);
        // The keys, and whether their values are read.
        let keys = inputs.flat_map(|input| {
            let applies = if let Input::Message { message, .. } = input { message.applies() } else { &[] };
            let key = applies.is_empty().then(|| self.key_of(input, placement));
            applies.iter().map(|apply| Some((placement.partition(&apply.key), &apply.key[..], false))).chain(key)
        });
        LookupHints { all: self.replica.store().prefetch(keys), consumed: 0 }
    }

    /// The key of an input other than a replicated write, if it has one, and whether its value is read.
    #[inline]
    fn key_of<'a>(&'a self, input: &'a Input, placement: &Placement) -> Option<(PartitionId, &'a [u8], bool)> {
        let (key, is_read) = match input {
            Input::Message { message: Message::Fetch(Fetch { key, mode, .. }), .. } => (key, *mode == FetchMode::Full),
            Input::Request { request: Request::Put(Put { key, .. }), .. } => (key, false),
            Input::Request { request: Request::Update(Update { key, .. }), .. } => (key, true),
            Input::Request { request: Request::Get(Get { key, r, .. }), .. } => {
                let partition = placement.partition(key);
                // Reads that wait for a partition digest are looked up later, when their responses are built.
                return Some((
                    partition,
                    if self.requests.expects_digest_read(self.env.now, &self.replica, partition, *r) { &[] } else { key },
                    true,
                ));
            }
            Input::Disk(DiskDone::Read(RecordRead { ticket, .. })) => (self.replica.key_of(*ticket)?, false),
            _ => return None,
        };
        Some((placement.partition(key), key, is_read))
    }
}
