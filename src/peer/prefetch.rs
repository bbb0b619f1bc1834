//! Prefetching: loads the data for a batch of events together, so that their CPU cache misses overlap.

use super::{Call, Event, Peer, PeerMessage};
use crate::consensus::ConsensusMessage;
use crate::limits::INPUTS_PER_BATCH_MAX;
use crate::message::forwarding::ForwardBody;
use crate::message::writes::ReplicatedWrite;
use crate::message::{Agreed, Applied, Change, Fetch, FetchMode, Fetched, OperationId, Quorum, Request};
use crate::ring::{PartitionId, Placement};
use crate::storage::{DiskDone, LookupHint, RecordRead};
use crate::vclock::is_general_form;
use bytes::Bytes;
use smallvec::SmallVec;
use std::slice;

/// A key, and whether its value is read.
type Lookup<'a> = (PartitionId, &'a [u8], bool);

/// Index lookup results for the keys of a batch.
#[derive(Default, Debug)]
pub struct LookupHints {
    /// [`Event::parts`] entries per event.
    all: Vec<LookupHint>,
    consumed: usize,
}

impl LookupHints {
    /// Returns the lookup results for the next event of the batch, which has this many parts.
    #[inline]
    pub(super) fn take(&mut self, parts: usize) -> &[LookupHint] {
        let rest = &self.all[self.consumed..];
        let lookup = &rest[..parts.min(rest.len())];
        self.consumed += lookup.len();
        lookup
    }
}

impl Peer {
    /// Prefetches a batch's data into the CPU cache. Call this before [`Peer::handle_event`] when there are several events.
    pub fn prefetch_batch<'a>(&'a self, events: impl Iterator<Item = &'a Event> + Clone) -> LookupHints {
        let Some(placement) = self.env.cluster.placement() else { return LookupHints::default() };

        self.requests.prefetch(events.clone().flat_map(answered_operations));

        let mut keys: SmallVec<Option<Lookup<'_>>, INPUTS_PER_BATCH_MAX> = SmallVec::new();
        for event in events {
            let before = keys.len();
            let mut add = |key: &'a Bytes, is_read| keys.push(Some((placement.partition(key), &key[..], is_read)));
            match event {
                Event::Message { message: PeerMessage::Apply(apply), .. } => add(&apply.key, is_general_form(&apply.entry)),
                Event::Message { message: PeerMessage::Writes(writes), .. } => {
                    for ReplicatedWrite { apply, merged } in writes {
                        // An install does not read the record that it replaces.
                        add(&apply.key, merged.is_none() && is_general_form(&apply.entry));
                    }
                }
                Event::Message { message: PeerMessage::Consensus(messages), .. } => {
                    messages.iter().filter_map(ConsensusMessage::first_key).for_each(|(key, is_read)| add(key, is_read));
                }
                _ => {}
            }
            if keys.len() == before {
                keys.push(self.key_of(event, placement));
            }
        }
        LookupHints { all: self.replica.store().prefetch(keys.iter().copied()), consumed: 0 }
    }

    /// The key of an event other than replicated writes and rounds, if it has one.
    #[inline]
    fn key_of<'a>(&'a self, event: &'a Event, placement: &Placement) -> Option<Lookup<'a>> {
        let (key, is_read) = match event {
            Event::Message { message: PeerMessage::Fetch(Fetch { key, mode, .. }), .. } => (key, *mode == FetchMode::Full),
            Event::Call { call: Call::Request(request), .. } => return self.key_of_request(request, placement),
            Event::Message { message: PeerMessage::Forwarding(message), .. } => {
                return self.key_of_request(message.request()?, placement);
            }
            Event::Call { call: Call::Locked(call), .. } => return self.key_of_request(call.request()?, placement),
            Event::Disk(DiskDone::Read(RecordRead { ticket, .. })) => (self.replica.key_of(*ticket)?, false),
            _ => return None,
        };
        Some((placement.partition(key), key, is_read))
    }

    #[inline]
    fn key_of_request<'a>(&self, request: &'a Request, placement: &Placement) -> Option<Lookup<'a>> {
        let (key, is_read) = match request {
            Request::Read(read) => (&read.key, true),
            Request::Write(write) => (&write.key, !matches!(write.change, Change::Put(_) | Change::Delete { .. })),
            _ => return None,
        };

        let partition = placement.partition(key);
        // Reads that wait for a partition digest are looked up later, when their responses are built.
        let is_later = match request {
            Request::Read(read) => {
                read.r != Quorum::Exactly(1) && self.requests.hashes.is_idle(self.env.now, &self.replica, partition)
            }
            _ => false,
        };
        Some((partition, if is_later { &[] } else { key }, is_read))
    }
}

/// The operations of this peer to which an event responds.
#[inline]
fn answered_operations(event: &Event) -> &[OperationId] {
    let Event::Message { message, .. } = event else { return &[] };
    match message {
        PeerMessage::Applied(Applied { operations, .. }) => operations,
        PeerMessage::Fetched(Fetched { operation, .. }) | PeerMessage::Agreed(Agreed { operation, .. }) => {
            slice::from_ref(operation)
        }
        PeerMessage::Forwarding(message) if matches!(message.body, ForwardBody::Reply(_)) => slice::from_ref(&message.id),
        _ => &[],
    }
}
