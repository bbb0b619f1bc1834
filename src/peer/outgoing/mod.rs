//! Routes outgoing messages to links or to the loopback queue.

mod acks;
mod durability_queue;
mod feed_reads;
mod groups;
mod requesters;
mod sends;

pub(super) use acks::AckClass;
pub(crate) use durability_queue::DurabilityQueue;
pub(super) use feed_reads::{FeedId, FeedRead, FeedValue};
pub(super) use groups::{Groups, Part};
pub(super) use requesters::{Requesters, abandoned};

use super::cluster::Cluster;
use super::cluster::latency::LatencyTracker;
use super::{Effect, PeerMessage};
use crate::consensus::ConsensusMessage;
use crate::coordinator::Effects;
use crate::coordinator::update::Answer;
use crate::limits::INPUTS_PER_BATCH_MAX;
use crate::message::forwarding::ForwardMessage;
use crate::message::lock::LockId;
use crate::message::values::{BriefReply, ValueMessage};
use crate::message::{Lsn, OperationId, Recipients, Request};
use crate::ring::MemberId;
use acks::PendingAcks;
use sends::Queued;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// While this many votes wait for a stalled disk, further ones are dropped. Their requests will be repeated.
const HELD_VOTES_MAX: usize = 16_384;

slotmap::new_key_type! {
    /// An update in flight at this peer.
    pub(super) struct UpdateId;
}

/// Messages that have been produced but not yet passed to the driver or handled locally.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// Messages between a coordinator or proposer and its local replica, to handle in order before the batch ends.
    pub loopback: VecDeque<PeerMessage>,
    /// The replies so far to calls with several reads.
    pub groups: Groups<BriefReply>,
    pub requesters: Requesters,
    /// The results of the steps of updates.
    pub answers: DurabilityQueue<(UpdateId, Answer)>,
    pub feed_reads: Vec<FeedRead>,
    /// The locks of the updates and handovers that have ended.
    pub ended_locks: DurabilityQueue<LockId>,
    /// The members that have delegated locked requests over their current link. Each receipt for them has the clock.
    pub delegating_holders: BTreeSet<MemberId>,
    /// The locks that this peer has taken for forwarded SETs. Each is released with the reply.
    pub handover_locks: BTreeMap<(MemberId, OperationId), LockId>,
    /// The local replica's acks and read responses that wait for the WAL.
    held_loopback: DurabilityQueue<PeerMessage>,
    /// Write acks to send at the end of this batch.
    pub acks: PendingAcks,
    /// The acks for this peer's own writes, until the next [`Outgoing::release`].
    pub own_acks: PendingAcks,
    /// The messages that the state machines have sent since the last write was queued.
    messages: Effects,
    sends: Vec<(Recipients, Queued)>,
    /// The queries of batched reads. They follow the writes of their batch, so that both replicas describe the same state.
    queries: VecDeque<(MemberId, ValueMessage)>,
    /// Forwarded requests and drain notices. They follow the lock messages and the read repairs of their batch.
    forwards: Vec<(MemberId, Box<ForwardMessage>)>,
    /// Consensus messages by their sorted recipients. Those of all partitions leave together.
    consensus: Vec<(Recipients, Vec<ConsensusMessage>)>,
    /// An acceptor's responses that wait for the WAL.
    held_votes: DurabilityQueue<(MemberId, ConsensusMessage)>,
}

impl Outgoing {
    /// The buffer in which state machines queue messages until [`Outgoing::flush`].
    #[inline]
    pub fn messages(&mut self) -> &mut Effects {
        &mut self.messages
    }

    /// Queues a forwarded request or a drain notice until [`Outgoing::flush`].
    #[inline]
    pub fn forward(&mut self, to: MemberId, message: ForwardMessage) {
        self.forwards.push((to, Box::new(message)));
    }

    /// Queues the queries of a batched read until [`Outgoing::flush`].
    pub fn send_queries(&mut self, to: MemberId, queries: ValueMessage) {
        self.queries.push_back((to, queries));
    }

    /// Releases the lock of a forwarded request, if it has one, once the WAL is durable up to `after`.
    #[inline]
    pub fn end_handover(&mut self, member: MemberId, operation: OperationId, after: Lsn) {
        if let Some(id) = self.handover_locks.remove(&(member, operation)) {
            self.ended_locks.push(after, id);
        }
    }

    /// Sends a response to this peer itself, once the WAL is durable up to `after`.
    #[inline]
    pub fn send_loopback(&mut self, message: PeerMessage, after: Lsn, durable: Lsn) {
        if after <= durable {
            self.loopback.push_back(message);
        } else {
            self.held_loopback.push(after, message);
        }
    }

    /// Sends the held messages whose LSN is durable.
    #[inline]
    pub fn release(&mut self, cluster: &Cluster, durable: Lsn) {
        for (after, message) in self.own_acks.drain() {
            self.held_loopback.push(after, message);
        }
        while let Some(message) = self.held_loopback.pop_durable(durable) {
            self.loopback.push_back(message);
        }
        while let Some((to, message)) = self.held_votes.pop_durable(durable) {
            self.send_consensus(cluster, [to].into(), message);
        }
    }

    /// Sends the messages queued by the state machines. Those for this peer use the loopback queue; those for members without a
    /// link are dropped.
    pub fn flush(&mut self, cluster: &Cluster, latency: &mut LatencyTracker, now_ms: u64, outbox: &mut Vec<Effect>) {
        self.flush_consensus(outbox);
        if !self.sends.is_empty() || !self.messages.sends.is_empty() {
            self.flush_sends(cluster, latency, now_ms, outbox);
        }
        while let Some((to, queries)) = self.queries.pop_front() {
            outbox.push(Effect::send(to, PeerMessage::Values(queries), Lsn(0)));
        }
        if !self.forwards.is_empty() {
            self.flush_forwards(cluster, latency, now_ms, outbox);
        }
        if !self.messages.partial_fetches.is_empty() {
            self.flush_partial_fetches(cluster, latency, now_ms, outbox);
        }
    }

    /// Queues a consensus message until [`Outgoing::flush`]. Members without a link are skipped.
    ///
    /// Messages keep their order only if they have the same recipients. That suffices: Paxos needs none, and a transaction is
    /// forwarded to one member.
    pub fn send_consensus(&mut self, cluster: &Cluster, mut to: Recipients, message: ConsensusMessage) {
        if to[..] == [cluster.me()] {
            return self.send_consensus_locally(message);
        }
        if to.contains(&cluster.me()) {
            self.send_consensus_locally(message.clone());
        }

        to.retain(|member| cluster.has_link(*member));
        to.sort_unstable();
        match self.consensus.iter_mut().rfind(|(recipients, _)| *recipients == to) {
            Some((_, messages)) if messages.len() < INPUTS_PER_BATCH_MAX => messages.push(message),
            _ if to.is_empty() => {}
            _ => self.consensus.push((to, list_of(message))),
        }
    }

    fn send_consensus_locally(&mut self, message: ConsensusMessage) {
        match self.loopback.back_mut() {
            Some(PeerMessage::Consensus(messages)) => messages.push(message),
            _ => self.loopback.push_back(PeerMessage::Consensus(list_of(message))),
        }
    }

    /// Sends only the queued consensus messages.
    #[inline]
    pub fn flush_consensus(&mut self, outbox: &mut Vec<Effect>) {
        for (to, messages) in self.consensus.drain(..) {
            outbox.push(Effect::Send { to, message: PeerMessage::Consensus(messages), after: Lsn(0) });
        }
    }

    /// Holds an acceptor's response until the WAL is durable up to `after`.
    pub fn hold_vote(&mut self, after: Lsn, to: MemberId, message: ConsensusMessage) {
        if self.held_votes.len() < HELD_VOTES_MAX {
            self.held_votes.push(after, (to, message));
        }
    }

    fn flush_forwards(&mut self, cluster: &Cluster, latency: &mut LatencyTracker, now_ms: u64, outbox: &mut Vec<Effect>) {
        let since_ms = now_ms + latency.forward_allowance_ms();
        for (to, message) in self.forwards.drain(..) {
            if to == cluster.me() {
                self.loopback.push_back(PeerMessage::Forwarding(message));
            } else if cluster.links().contains_key(&to) {
                match message.request() {
                    Some(Request::Read(_)) => latency.on_read_sent(to, since_ms),
                    _ => latency.on_write_sent(to, since_ms),
                }
                outbox.push(Effect::send(to, PeerMessage::Forwarding(message), Lsn(0)));
            }
        }
    }

    fn flush_partial_fetches(&mut self, cluster: &Cluster, latency: &mut LatencyTracker, now_ms: u64, outbox: &mut Vec<Effect>) {
        for (to, partial) in self.messages.partial_fetches.drain(..) {
            let message = PeerMessage::PartialFetch(partial);
            if to == cluster.me() {
                self.loopback.push_back(message);
            } else if cluster.has_link(to) {
                latency.on_read_sent(to, now_ms);
                outbox.push(Effect::Send { to: [to].into(), message, after: Lsn(0) });
            }
        }
    }
}

/// A list with room for a few more messages.
fn list_of(message: ConsensusMessage) -> Vec<ConsensusMessage> {
    let mut messages = Vec::with_capacity(4);
    messages.push(message);
    messages
}
