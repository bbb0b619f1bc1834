//! The replica's side of a round: votes and reads. Every response waits until the state behind it is synced, in every sync mode.

use crate::broken::{invariant, mutant, unless_mutant};
use crate::consensus::{Batch, ConsensusMessage, KeyState, ReadRequest, ReadResponse, TentativeReply};
use crate::limits::ROUND_BYTES_MAX;
use crate::membership::paxos::Ballot;
use crate::message::{Lsn, OperationId};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::{Blocked, Refusal, Replica, Task};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Part, Store};
use crate::vclock::{Selection, Size, pack};
use bytes::Bytes;
use std::collections::BTreeMap;

/// True if this replica has lost neither data nor votes.
pub(super) fn is_voter(store: &Store, partition: PartitionId) -> bool {
    store.is_complete(partition) && !store.register(partition).is_recovering()
}

/// Handles a prepare or, with a batch, an accept. Returns true if the vote was granted.
pub(super) fn vote(
    cx: &mut Cx<'_>,
    replica: &mut Replica,
    from: MemberId,
    id: PartitionId,
    ballot: Ballot,
    batch: Option<Batch>,
) -> bool {
    let cluster = cx.cluster;
    // A former holder that is one epoch behind gets no vote, because a recovering replica would not survey it.
    if !cluster.is_holder(id)
        || !cluster.route(id).is_holder(from)
        || !replica.store().accepts_deletes()
        || batch.as_ref().is_some_and(|batch| !takes_batch(cluster, replica, id, ballot, batch))
    {
        return false;
    }

    let partition = id.0;
    let is_voter = is_voter(replica.store(), id);
    let promised_before = replica.store().register(id).promised();
    let vote = replica.store_mut().update_register(id, |register| match batch {
        None => {
            register.prepare(ballot).map(|()| ConsensusMessage::Promise { partition, votes: register.votes().clone(), is_voter })
        }
        Some(batch) => register.accept(ballot, batch).map(|()| ConsensusMessage::Accepted { partition, ballot, is_voter }),
    });
    invariant!(
        replica.store().register(id).promised() >= promised_before,
        "a vote must not take back a promise",
        unless StaleBatchAccepted
    );

    let is_granted = vote.is_ok();
    let response = vote.unwrap_or_else(|promised| ConsensusMessage::Rejected { partition, promised });
    respond(cx, replica.store_mut(), id, from, response);
    is_granted
}

/// A replica that is short of space leaves a new batch to the others. It uses its reserve once the batch is sent again or recovered,
/// since a batch that a majority refuses would block its partition, including the deletes that free space.
fn takes_batch(cluster: &Cluster, replica: &mut Replica, id: PartitionId, ballot: Ballot, batch: &Batch) -> bool {
    if batch.deltas().iter().all(|delta| replica.check_space(cluster, id, &delta.key, &delta.entry).is_ok()) {
        return true;
    }

    mutant!(FullReplicaBlocksBatch, return false);
    let is_repeated = batch.original_ballot() != Some(ballot) || replica.refused_ballots.insert(id, ballot) == Some(ballot);
    is_repeated && !replica.store().rejects_replica_writes()
}

/// Turns a tentative reply into the final one, once this peer's vote for its batch is synced. Without such a vote, the proposer's
/// final reply decides.
pub(super) fn learn(cx: &mut Cx<'_>, store: &mut Store, TentativeReply { partition, epoch, ballot, id, outcome }: TentativeReply) {
    let partition = PartitionId(partition);
    let counts = cx.cluster.epoch() == Some(epoch) && cx.cluster.is_holder(partition) && is_voter(store, partition);
    let has_voted = unless_mutant!(SenderLearnsWithoutVote, store.register(partition).has_just_accepted(ballot), true);

    if unless_mutant!(NonVoterLearns, counts, true) && has_voted {
        let reply = ConsensusMessage::Forwarded { id, outcome };
        mutant!(SenderLearnsUnsynced, cx.send_consensus([cx.cluster.me()], reply.clone()));
        respond(cx, store, partition, cx.cluster.me(), reply);
    }
}

/// Sends a response once the partition's keys and register are synced.
pub(super) fn respond(cx: &mut Cx<'_>, store: &mut Store, partition: PartitionId, to: MemberId, message: ConsensusMessage) {
    cx.outgoing.hold_vote(request_sync(store, partition), to, message);
}

/// Has the partition's keys and register synced, and returns the LSN at which they are.
pub(super) fn request_sync(store: &mut Store, partition: PartitionId) -> Lsn {
    mutant!(VoteUnsynced, return Lsn(0));
    let lsn = store.changed_at(partition);
    store.want_durable(lsn);
    lsn
}

/// Fails if this replica could not store the writes that may follow a read.
pub(super) fn check_room(cluster: &Cluster, store: &Store, request: &ReadRequest) -> Result<(), Refusal> {
    let is_new = |key: &Bytes| store.needs_memory_for(PartitionId(request.partition), key);
    if !request.adds_data {
        Ok(())
    } else if store.is_out_of_memory() && request.keys.iter().any(|(key, _)| is_new(key)) {
        Err(Refusal::RoundLacksMemory { name: cluster.config().name.clone() })
    } else if store.is_full() {
        Err(Refusal::RoundLacksSpace { name: cluster.config().name.clone() })
    } else {
        Ok(())
    }
}

/// Reads a key for a round, with a filled context. The versions are left out if the proposer has `known` their hash.
#[inline]
pub(super) fn read_key(
    replica: &mut Replica,
    partition: PartitionId,
    key: &Bytes,
    selection: Option<&Selection>,
    known: Option<u64>,
) -> Result<Part, Blocked> {
    replica.check_ready(partition, key)?;
    let store = replica.store_mut();

    let mut part = match known {
        // The hash of a whole key is in the index, so its record may stay on disk.
        Some(hash) if selection.is_none() && hash == store.state_hash(partition, key) => {
            Part { entry: store.read_context(partition, key), omitted: Size::default(), hash, position: Lsn(0) }
        }
        _ => store.read_part(partition, key, selection)?,
    };
    if selection.is_some() && known == Some(part.hash) {
        part.entry = store.read_context(partition, key);
    }

    part.entry.fill(store.clock(partition));
    Ok(part)
}

/// A read checks this last: if a quorum has made no such promise, their keys include no part of a later batch.
pub(super) fn higher_promise(store: &Store, partition: PartitionId, ballot: Ballot) -> Option<Ballot> {
    mutant!(ReadIgnoresBallot, return None);
    store.register(partition).promised().filter(|promised| *promised > ballot)
}

/// Serves the reads of other proposers, which may have to wait for the disk at each key.
#[derive(Default, Debug)]
pub(super) struct ReadServer {
    waiting: BTreeMap<(MemberId, OperationId), ServedRead>,
}

#[derive(Debug)]
struct ServedRead {
    from: MemberId,
    request: ReadRequest,
    /// Empty unless the request is `ReadParts`.
    selections: Vec<Option<Selection>>,
    was_voter: bool,
    states: Vec<KeyState>,
    /// The response has these, although a proposer uses only those of its own replica.
    omitted: Vec<Size>,
    bytes: usize,
}

impl ReadServer {
    pub fn on_request(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        from: MemberId,
        request: ReadRequest,
        selections: Vec<Option<Selection>>,
    ) {
        let partition = PartitionId(request.partition);
        let store = replica.store();
        if !cx.cluster.is_holder(partition) || self.waiting.contains_key(&(from, request.id)) {
            return;
        }

        let was_voter = is_voter(store, partition);
        let states = Vec::with_capacity(request.keys.len());
        let read = ServedRead { from, request, selections, was_voter, states, omitted: Vec::new(), bytes: 0 };
        match check_room(cx.cluster, store, &read.request) {
            Ok(()) => self.advance(cx, replica, read),
            refused => read.finish(cx, replica, refused),
        }
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Continues a read after its [`Task`] was resumed or rejected.
    pub fn resume(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: (MemberId, OperationId), result: Result<(), Refusal>) {
        match self.waiting.remove(&id) {
            Some(read) if result.is_ok() => self.advance(cx, replica, read),
            Some(read) => read.finish(cx, replica, result),
            None => {}
        }
    }

    fn advance(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, mut read: ServedRead) {
        let Err(blocked) = read.read_keys(replica) else {
            read.finish(cx, replica, Ok(()));
            return;
        };

        let id = (read.from, read.request.id);
        let (next_key, _) = &read.request.keys[read.states.len()];
        let task = Task::ReadForRound(next_key.clone(), id);
        match replica.defer(cx, PartitionId(read.request.partition), task, blocked) {
            Ok(()) => {
                self.waiting.insert(id, read);
            }
            Err(reason) => read.finish(cx, replica, Err(reason)),
        }
    }
}

impl ServedRead {
    fn read_keys(&mut self, replica: &mut Replica) -> Result<(), Blocked> {
        let partition = PartitionId(self.request.partition);
        for (key, known) in &self.request.keys[self.states.len()..] {
            let selection = self.selections.get(self.states.len()).and_then(Option::as_ref);
            let Part { entry, omitted, hash, .. } = read_key(replica, partition, key, selection, *known)?;
            let entry = pack(&entry);

            self.bytes += entry.len();
            if self.bytes > ROUND_BYTES_MAX {
                break;
            }
            self.states.push(KeyState { hash, entry });
            if !self.selections.is_empty() {
                self.omitted.push(omitted);
            }
        }
        Ok(())
    }

    fn finish(self, cx: &mut Cx<'_>, replica: &mut Replica, result: Result<(), Refusal>) {
        let ReadRequest { partition, id, ballot, .. } = self.request;
        let store = replica.store_mut();
        if store.register(PartitionId(partition)).votes().accepted_ballot() == Some(ballot) {
            // The proposer has moved on, and would take the promise of its own next ballot for a preemption.
            return;
        }

        // A replica that became a voter during the read may have read some keys before it had recovered them.
        let is_voter = self.was_voter && is_voter(store, PartitionId(partition));
        let response =
            ReadResponse { partition, id, is_voter, states: result.map_err(|refusal| refusal.to_string()).map(|()| self.states) };
        let response = match higher_promise(store, PartitionId(partition), ballot) {
            Some(promised) => ConsensusMessage::Rejected { partition, promised },
            None if self.selections.is_empty() => ConsensusMessage::ReadResult(response),
            None => ConsensusMessage::ReadPartsResult(response, self.omitted),
        };
        respond(cx, store, PartitionId(partition), self.from, response);
    }
}
