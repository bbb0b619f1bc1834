//! Peeks at the head of a journal. They change nothing, so every state is checked against every peek that could end in it.
//!
//! The asker may be any number of epochs behind, as a removed member is.

use super::appends::{head_of, writes_of};
use super::{Rounds, Safeguard, State, Writes};
use crate::model::{Id, Set};
use henge::unstable::consensus::Votes;
use henge::unstable::membership::paxos::Ballot;

#[derive(Clone, PartialEq, Hash, Default)]
pub(super) struct Peek {
    epoch: usize,
    /// The entries that were acknowledged when the peek began.
    required: Writes,
    votes: Votes,
    /// The highest ballot that a voter has accepted, and the head in that batch.
    ballot: Option<Ballot>,
    head: Option<Writes>,
}

impl Peek {
    fn new(state: &State, epoch: usize) -> Peek {
        Peek { epoch, required: state.chosen, ..Peek::default() }
    }
}

impl Rounds {
    pub(super) fn begin_slow_peek(&self, state: &mut State, owner: Id) {
        if self.owners(state, owner).has(owner) {
            state.slow_peek = self.with_response(state, &Peek::new(state, state.peers[owner.index()].epoch), owner);
        }
    }

    pub(super) fn are_peeks_current(&self, state: &State) -> bool {
        if !self.is_journal() || state.chosen == 0 {
            return true;
        }
        let mut peeks = (0..=state.epoch).map(|epoch| Peek::new(state, epoch)).chain(state.slow_peek.clone());
        peeks.all(|peek| self.ends_current(state, &peek))
    }

    /// True if the peek covers its required entries, whichever owners respond next. One without a head becomes a round.
    fn ends_current(&self, state: &State, peek: &Peek) -> bool {
        let route = &self.routes[peek.epoch];
        if peek.votes.is_read_quorum(route) || (peek.head.is_some() && !self.has(Safeguard::PeekQuorum)) {
            return peek.head.is_none_or(|head| peek.required & !head == 0);
        }

        let outstanding = Set::of(route.owners().iter().copied().filter(|owner| !peek.votes.contains(*owner)));
        outstanding.iter().filter_map(|owner| self.with_response(state, peek, owner)).all(|peek| self.ends_current(state, &peek))
    }

    /// The peek after an owner's response. `None` if the response does not count.
    fn with_response(&self, state: &State, peek: &Peek, from: Id) -> Option<Peek> {
        let owner = &state.peers[from.index()];
        if (!owner.is_voter() && self.has(Safeguard::PeekVoters)) || (owner.epoch != peek.epoch && self.has(Safeguard::PeekEpoch)) {
            return None;
        }

        let mut peek = peek.clone();
        peek.votes.insert(from.member(), true);

        let votes = owner.register.votes();
        if !self.has(Safeguard::PeekAtHeads) {
            peek.head = Some(peek.head.unwrap_or(0) | owner.data | writes_of(owner.register.unsettled()));
        } else if votes.accepted_ballot() > peek.ballot || !self.has(Safeguard::PeekHighestBallot) {
            peek.ballot = votes.accepted_ballot();
            peek.head = votes.value().and_then(head_of);
        }
        Some(peek)
    }
}
