//! The quorum read of a round: first the local replica, and then the other owners, which return only the values that differ.

use super::outbox::{Call, Outbox, can_take_part};
use crate::broken::mutant;
use crate::consensus::{ConsensusMessage, ReadRequest, ReadResponse, Votes};
use crate::coordinator::MergedKey;
use crate::membership::paxos::Ballot;
use crate::message::{OperationId, is_record_key};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{DotSet, Entry, unpack};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(super) struct QuorumRead {
    request: ReadRequest,
    /// The keys that fitted into every response, in request order, each with its live dots at the local replica. `None`
    /// until that has responded.
    merged: Option<Vec<(MergedKey, DotSet)>>,
    votes: Votes,
    refusals: BTreeMap<MemberId, String>,
}

impl QuorumRead {
    pub fn new(id: OperationId, partition: PartitionId, ballot: Ballot, calls: &[Call]) -> QuorumRead {
        let mut distinct = BTreeSet::new();
        let keys = calls.iter().flat_map(|call| &call.transaction.operations).map(|operation| &operation.key);
        let keys = keys.filter(|key| distinct.insert(*key)).map(|key| (key.clone(), None)).collect();
        let adds_data = calls.iter().any(|call| call.transaction.adds_data());
        let request = ReadRequest { partition: partition.0, id, ballot, keys, adds_data };
        QuorumRead { request, merged: None, votes: Votes::default(), refusals: BTreeMap::new() }
    }

    /// Sends the request to the replicas that have yet to respond.
    pub fn send(&self, cluster: &Cluster, outbox: &mut Outbox) {
        let request = ConsensusMessage::Read(self.request.clone());
        match self.merged {
            None => outbox.send(cluster, [cluster.me()], request),
            Some(_) => outbox.send(cluster, self.outstanding(cluster), request),
        }
    }

    pub fn on_response(&mut self, cluster: &Cluster, outbox: &mut Outbox, from: MemberId, response: ReadResponse) {
        if response.id != self.request.id || self.votes.contains(from) || self.merged.is_none() != (from == cluster.me()) {
            return;
        }
        let decoded = response.states.and_then(|states| {
            let entries = states.into_iter().map(|state| unpack(&state.entry).map(|entry| (state.hash, entry)));
            entries.collect::<Result<Vec<(u64, Entry)>, _>>().map_err(|error| error.to_string())
        });
        let states = match decoded {
            Ok(states) => states,
            Err(reason) => return drop(self.refusals.insert(from, reason)),
        };
        self.votes.insert(from, response.is_voter);
        let Some(merged) = &mut self.merged else {
            self.request.keys.truncate(states.len());
            let local = self.request.keys.iter_mut().zip(states).map(|((_, known), (hash, entry))| {
                *known = Some(hash);
                let live: DotSet = entry.dots().collect();
                (MergedKey { entry, is_divergent: false }, live)
            });
            self.merged = Some(local.collect());
            return self.send(cluster, outbox);
        };
        mutant!(RoundReadsLocally, return);
        merged.truncate(states.len());
        for (((key, live), (_, known)), (hash, entry)) in merged.iter_mut().zip(&self.request.keys).zip(states) {
            if *known == Some(hash) {
                let (_, mut superseded) = entry.into_parts();
                superseded.subtract(live);
                key.entry.supersede(&superseded);
            } else {
                key.entry.merge(entry);
                key.is_divergent = true;
            }
        }
    }

    pub fn is_done(&self, cluster: &Cluster) -> bool {
        self.merged.is_some() && self.votes.is_read_quorum(cluster.route(PartitionId(self.request.partition)))
    }

    /// Starts over if the result must be written back, and the replicas have not confirmed that they have space. A batch that a
    /// majority cannot store would block the partition.
    pub fn restart_for_write_back(&mut self, cx: &mut Cx<'_>) -> bool {
        let mut keys = self.merged.iter().flatten().zip(&self.request.keys).filter(|(_, (key, _))| !is_record_key(key));
        let restarts =
            !self.request.adds_data && keys.any(|((merged, _), _)| merged.is_divergent && !merged.entry.versions().is_empty());
        if restarts {
            self.request.keys.iter_mut().for_each(|(_, known)| *known = None);
            (self.request.id, self.request.adds_data) = (cx.next_operation_id(), true);
            (self.merged, self.votes, self.refusals) = (None, Votes::default(), BTreeMap::new());
        }
        restarts
    }

    /// The reason if no further response can complete the read.
    pub fn failure(&self, cluster: &Cluster) -> Option<&str> {
        let is_exhausted = self.refusals.contains_key(&cluster.me()) || self.outstanding(cluster).next().is_none();
        is_exhausted.then(|| self.refusals.values().next().map_or(TOO_FEW_VOTERS, String::as_str))
    }

    pub fn into_keys(self) -> BTreeMap<Bytes, MergedKey> {
        self.request.keys.into_iter().map(|(key, _)| key).zip(self.merged.into_iter().flatten().map(|(merged, _)| merged)).collect()
    }

    fn outstanding(&self, cluster: &Cluster) -> impl Iterator<Item = MemberId> {
        let owners = cluster.owners_of(PartitionId(self.request.partition)).iter().copied();
        owners.filter(move |owner| {
            can_take_part(cluster, *owner) && !self.votes.contains(*owner) && !self.refusals.contains_key(owner)
        })
    }
}

pub(super) const TOO_FEW_VOTERS: &str =
    "too few of the key's owners can vote, because a new or rebuilt owner first needs all the others to be up";
