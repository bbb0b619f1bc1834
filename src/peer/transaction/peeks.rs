//! Reads the head of a journal from the registers of a majority, without waiting for a round or a sync.
//!
//! Every chosen batch precedes the one with the highest ballot in any majority. So every acknowledged entry is at or before that
//! batch's head, which may itself never be chosen. A peek that gets no such head becomes an ordinary transaction.
//!
//! Like a plain read, a peek asks only a majority at first, and the other owners after the hedging delay.

use super::acceptor::is_voter;
use super::in_flight::InFlight;
use crate::broken::{mutant, unless_mutant};
use crate::consensus::{ConsensusMessage, PeekRequest, PeekResponse, Votes};
use crate::coordinator::Responsiveness;
use crate::membership::paxos::Ballot;
use crate::message::{Found, KeyResult, OperationId, Recipients, TransactionOutcome, Value};
use crate::peer::CHECK_MS;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::request::pending_transaction::PendingCall;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use crate::vclock::{Entry, unpack};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A peek is not resent. This covers a round trip between distant sites.
const TIMEOUT_MS: u64 = 2 * CHECK_MS;

/// The peeks of this peer's clients.
#[derive(Default, Debug)]
pub(super) struct Peeks {
    /// The deadlines ascend with the ids.
    running: BTreeMap<OperationId, Peek>,
    /// The peeks that have spare owners, by their [`Peek::hedge_ms`].
    hedges: BTreeSet<(u64, OperationId)>,
}

#[derive(Debug)]
struct Peek {
    call: PendingCall,
    partition: PartitionId,
    request: PeekRequest,
    outstanding: Recipients,
    /// The live owners that have not been asked, and when they will be (monotonic milliseconds).
    spare: Recipients,
    hedge_ms: u64,
    votes: Votes,
    /// The highest ballot that a voter has accepted, and the head in that batch.
    ballot: Option<Ballot>,
    head: Option<Bytes>,
    /// Monotonic milliseconds.
    deadline_ms: u64,
}

impl Peeks {
    /// Asks the owners. Returns the call if it must run as a transaction instead.
    pub fn start(&mut self, cx: &mut Cx<'_>, partition: PartitionId, call: PendingCall) -> Option<PendingCall> {
        let cluster = cx.cluster;
        let Some(epoch) = cluster.epoch() else { return Some(call) };

        let mut outstanding = live_owners(cx, partition);
        let is_quorum =
            |count: &usize| Votes::from_iter(outstanding[..*count].iter().copied()).is_read_quorum(cluster.route(partition));
        let Some(mut needed) = (1..=outstanding.len()).find(is_quorum).filter(|_| cluster.is_confirmed()) else {
            return Some(call);
        };
        if !cluster.config().hedges {
            needed = outstanding.len();
        }
        mutant!(PeekAsksAllOwners, needed = outstanding.len());
        let spare = Recipients::from_iter(outstanding.drain(needed..));

        let id = cx.next_operation_id();
        let request = PeekRequest { partition: partition.0, epoch, id, key: call.transaction.steps[0].key.clone() };
        cx.send_consensus(outstanding.iter().copied(), ConsensusMessage::Peek(request.clone()));

        let now_ms = cx.now.monotonic_ms;
        let others = outstanding.iter().filter(|owner| **owner != cluster.me());
        let hedge_ms = others.map(|owner| cx.latency.read_hedge_at(*owner, now_ms)).max().unwrap_or(now_ms);
        if !spare.is_empty() {
            self.hedges.insert((hedge_ms, id));
        }

        let votes = Votes::default();
        let deadline_ms = now_ms + TIMEOUT_MS;
        self.running.insert(
            id,
            Peek { call, partition, request, outstanding, spare, hedge_ms, votes, ballot: None, head: None, deadline_ms },
        );
        None
    }

    /// Asks the spare owners of the peeks that have waited too long.
    pub fn hedge(&mut self, cx: &mut Cx<'_>) {
        while let Some((_, id)) = self.hedges.first().copied().filter(|(due_ms, _)| *due_ms <= cx.now.monotonic_ms) {
            self.hedges.pop_first();
            mutant!(PeekUnhedged, continue);
            if let Some(peek) = self.running.get_mut(&id) {
                peek.ask_spare_owners(cx);
            }
        }
    }

    /// Counts an owner's response. Returns the call if it must run as a transaction instead.
    pub fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        in_flight: &mut InFlight,
        from: MemberId,
        PeekResponse { id, is_voter, ballot, head }: PeekResponse,
    ) -> Option<PendingCall> {
        let peek = self.running.get_mut(&id).filter(|peek| cx.now.monotonic_ms < peek.deadline_ms)?;
        peek.outstanding.retain(|owner| *owner != from);
        peek.votes.insert(from, is_voter);
        mutant!(PeekCountsNonVoter, peek.votes.insert(from, true));

        let is_highest = unless_mutant!(PeekTakesFirstHead, ballot > peek.ballot, peek.ballot.is_none());
        if is_voter && is_highest {
            peek.ballot = ballot;
            peek.head = head;
        }

        let has_quorum = unless_mutant!(PeekWithoutMajority, peek.votes.is_read_quorum(cx.cluster.route(peek.partition)), true);
        if !has_quorum && !is_voter {
            peek.ask_spare_owners(cx);
        }
        if !has_quorum && !peek.outstanding.is_empty() {
            return None;
        }

        let Peek { call, head, .. } = self.remove(id)?;
        match head.map(|packed| unpack(&packed)) {
            Some(Ok(entry)) if has_quorum => {
                in_flight.reply(cx, call, Ok(outcome_of(&entry)));
                None
            }
            _ => Some(call),
        }
    }

    /// Makes all peeks overdue, because their owners or their quorums have changed.
    pub fn expire_all(&mut self) {
        for peek in self.running.values_mut() {
            peek.deadline_ms = 0;
        }
    }

    /// Takes a call that must now run as a transaction.
    pub fn pop_overdue(&mut self, now_ms: u64) -> Option<PendingCall> {
        let (id, _) = self.running.first_key_value().filter(|(_, peek)| peek.deadline_ms <= now_ms)?;
        Some(self.remove(*id)?.call)
    }

    fn remove(&mut self, id: OperationId) -> Option<Peek> {
        let peek = self.running.remove(&id)?;
        self.hedges.remove(&(peek.hedge_ms, id));
        Some(peek)
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        let deadline_ms = self.running.first_key_value()?.1.deadline_ms;
        Some(self.hedges.first().map_or(deadline_ms, |(hedge_ms, _)| deadline_ms.min(*hedge_ms)))
    }
}

impl Peek {
    fn ask_spare_owners(&mut self, cx: &mut Cx<'_>) {
        if !self.spare.is_empty() {
            cx.send_consensus(self.spare.iter().copied(), ConsensusMessage::Peek(self.request.clone()));
            self.outstanding.append(&mut self.spare);
        }
    }
}

/// The live owners, in the order in which a peek asks them: this peer, and then the quick ones by distance.
fn live_owners(cx: &Cx<'_>, partition: PartitionId) -> Recipients {
    let cluster = cx.cluster;
    let mut owners = cx.health().classify(cluster.owners_of(partition));
    owners.retain(|(_, responsiveness)| *responsiveness != Responsiveness::Down);
    owners.sort_by_key(|(owner, responsiveness)| {
        (*owner != cluster.me(), *responsiveness == Responsiveness::Slow, cluster.distance(*owner))
    });
    owners.into_iter().map(|(owner, _)| owner).collect()
}

/// An owner's response. A vote that is not synced yet may be shown, since it follows the synced one.
pub(super) fn answer(cluster: &Cluster, store: &Store, request: &PeekRequest) -> PeekResponse {
    let partition = PartitionId(request.partition);
    let is_same_epoch = unless_mutant!(PeekIgnoresEpoch, cluster.epoch() == Some(request.epoch), true);

    let votes = store.register(partition).votes();
    PeekResponse {
        id: request.id,
        is_voter: is_same_epoch && cluster.is_holder(partition) && is_voter(store, partition),
        ballot: votes.accepted_ballot(),
        head: votes.value().and_then(|batch| batch.heads.packed(&request.key)).cloned(),
    }
}

/// The outcome of a transaction that reads this head, as far as a journal needs it.
fn outcome_of(head: &Entry) -> TransactionOutcome {
    let previous = head.live().first().map(|version| Found {
        value: Some(Value::Bytes(version.value.clone())),
        conflicts: Vec::new(),
        hidden: 0,
        context: Bytes::new(),
        answered: 0,
        agreed: 0,
        dots: head.dots().collect(),
        stood_in: 0,
        expiry_ms: 0,
    });
    let result = KeyResult { previous, ..KeyResult::default() };
    TransactionOutcome { results: vec![result], failed_condition: None, fencing_token: 0, is_abridged: false }
}
