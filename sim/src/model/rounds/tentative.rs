//! Tentative replies, from which the sender of an append learns that it is chosen.
//!
//! Every peer counts as the sender. A reply stays in flight until a sender can use it, and is then acknowledged at once.

use super::{Peer, Rounds, Safeguard, State, Writes};
use crate::model::{Id, Set};
use henge::unstable::appends;
use henge::unstable::consensus::{Batch, Votes};
use henge::unstable::membership::paxos::Ballot;

#[derive(Clone, PartialEq, Hash)]
pub(super) struct TentativeReply {
    proposer: Id,
    senders: Set,
    epoch: usize,
    ballot: Ballot,
    /// Only the invariants look at the batch.
    batch: Batch,
}

impl Rounds {
    /// Called when a proposer has voted for its own append, and again when it has synced that vote.
    pub(super) fn send_tentative_reply(&self, state: &mut State, at: Id) {
        let peer = &state.peers[at.index()];
        if (peer.synced.is_some() && self.has(Safeguard::ProposerSync)) || !peer.is_voter() {
            return;
        }

        let route = self.route(state, at);
        let completes_quorum =
            |sender: &Id| Votes::from_iter([at.member(), sender.member()]).is_quorum(route) || !self.has(Safeguard::SenderQuorum);
        let senders = self.peers.without(at).iter().filter(completes_quorum).fold(Set::EMPTY, Set::with);

        let ballot = peer.proposer.ballot();
        if let Err(index) = state.tentative_replies.binary_search_by_key(&ballot, |reply| reply.ballot) {
            let reply = TentativeReply { proposer: at, senders, epoch: peer.epoch, ballot, batch: peer.proposer.batch().clone() };
            state.tentative_replies.insert(index, reply);
        }
    }

    /// A peer that answers a survey is linked to the member's new process, and so ignores the one that had the lost disk.
    pub(super) fn ignore_earlier_process(&self, state: &mut State, at: Id, member: Id) {
        let actor = state.peers[member.index()].proposer.ballot().actor;
        for reply in &mut state.tentative_replies {
            if reply.proposer == member && reply.ballot.actor != actor && self.has(Safeguard::CurrentProcess) {
                reply.senders = reply.senders.without(at);
            }
        }
    }

    /// Acknowledges each append that a sender can confirm, and drops the replies that can tell nobody anything new.
    pub(super) fn learn_from_tentative_replies(&self, state: &mut State) {
        for reply in std::mem::take(&mut state.tentative_replies) {
            let is_in_epoch = |sender: &&Peer| sender.epoch == reply.epoch;
            let mut senders = reply.senders.iter().map(|id| &*state.peers[id.index()]).filter(is_in_epoch);
            if senders.any(|sender| self.confirms(sender, reply.ballot)) {
                state.choose(reply.ballot, &reply.batch);
            } else if reply.senders != Set::EMPTY && reply.batch.fencing_token() as Writes & !state.chosen != 0 {
                state.tentative_replies.push(reply);
            }
        }
    }

    fn confirms(&self, sender: &Peer, ballot: Ballot) -> bool {
        let has_voted = if self.has(Safeguard::SenderOwnVote) {
            appends::has_just_accepted(&sender.register, ballot)
        } else {
            sender.register.votes().accepted_ballot() == Some(ballot)
        };
        has_voted
            && (sender.is_voter() || !self.has(Safeguard::SenderIsVoter))
            && (sender.synced.is_none() || !self.has(Safeguard::SenderSync))
    }
}
