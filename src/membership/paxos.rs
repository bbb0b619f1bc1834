//! Single-decree Paxos (Lamport, "Paxos Made Simple", 2001), without messaging, timers or storage.

use crate::base::msgpack::BodyWriter;
use crate::broken::{mutant, unless_mutant};
use crate::ring::MemberId;
use crate::vclock::Actor;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A proposal number. The actor makes it unique, even if its proposer loses its disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Ballot {
    /// Higher than any round that the proposer has seen.
    pub round: u64,
    /// The proposer's store.
    pub actor: Actor,
}

impl Ballot {
    /// Encodes it as serde would.
    #[inline]
    pub(crate) fn write(self, out: &mut BodyWriter<'_>) {
        out.array(2);
        out.number(self.round);
        out.number(self.actor.0);
    }

    /// This proposer's ballot in the following round.
    #[must_use]
    pub fn next(self) -> Ballot {
        Ballot { round: self.round.saturating_add(1), ..self }
    }
}

/// An acceptor's votes. They must be durable before any response that reflects them is sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Acceptor<V> {
    promised: Option<Ballot>,
    accepted: Option<(Ballot, V)>,
}

impl<V> Acceptor<V> {
    /// An acceptor that has not voted.
    pub const NEW: Acceptor<V> = Acceptor { promised: None, accepted: None };
}

impl<V> Default for Acceptor<V> {
    fn default() -> Acceptor<V> {
        Acceptor::NEW
    }
}

impl<V: Clone> Acceptor<V> {
    /// The highest ballot seen.
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// The value accepted last.
    pub fn value(&self) -> Option<&V> {
        self.accepted.as_ref().map(|(_, value)| value)
    }

    /// Promises to accept nothing below `ballot`.
    pub fn promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(Some(ballot));
    }

    /// Accepts a value, unless a higher ballot has been promised.
    pub fn accept(&mut self, ballot: Ballot, value: V) {
        mutant!(PromiseIgnored, self.promised = None);
        if self.promised <= Some(ballot) {
            *self = Acceptor { promised: Some(ballot), accepted: Some((ballot, value)) };
        }
    }

    /// Keeps the higher promise and the later accepted value of the two.
    pub fn merge(&mut self, other: &Acceptor<V>) {
        self.promised = self.promised.max(other.promised);
        if other.accepted_ballot() > self.accepted_ballot() {
            self.accepted.clone_from(&other.accepted);
        }
    }

    pub(crate) fn value_mut(&mut self) -> Option<&mut V> {
        self.accepted.as_mut().map(|(_, value)| value)
    }

    /// The ballot of the value accepted last.
    pub fn accepted_ballot(&self) -> Option<Ballot> {
        self.accepted.as_ref().map(|(ballot, _)| *ballot)
    }
}

/// A proposer's attempt under one ballot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Round<V> {
    ballot: Ballot,
    value: V,
    /// The highest ballot under which a voter had already accepted a value.
    adopted: Option<Ballot>,
    is_accepting: bool,
    votes: BTreeSet<MemberId>,
}

/// The next action of a proposer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step<V> {
    /// Wait for more votes.
    Wait,
    /// Ask the acceptors to accept this value, which may be an earlier proposer's.
    Accept(V),
    /// This value is chosen.
    Chosen(V),
}

impl<V: Clone> Round<V> {
    /// Starts a round that proposes `value`, unless another may already be chosen.
    pub fn new(ballot: Ballot, value: V) -> Round<V> {
        Round { ballot, value, adopted: None, is_accepting: false, votes: BTreeSet::new() }
    }

    /// The round's ballot.
    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// The value to accept, once a quorum has promised.
    pub fn accepting(&self) -> Option<&V> {
        self.is_accepting.then_some(&self.value)
    }

    /// Counts an acceptor's state. Stale and repeated states are harmless.
    pub fn on_vote(&mut self, from: MemberId, vote: &Acceptor<V>, is_quorum: impl Fn(&BTreeSet<MemberId>) -> bool) -> Step<V> {
        let voted = if self.is_accepting { vote.accepted_ballot() } else { vote.promised };
        if voted != Some(self.ballot) {
            return Step::Wait;
        }
        let earlier = vote.accepted.as_ref().filter(|(ballot, _)| !self.is_accepting && Some(*ballot) > self.adopted);
        if let Some((ballot, value)) = unless_mutant!(AcceptedIgnored, earlier, None) {
            (self.adopted, self.value) = (Some(*ballot), value.clone());
        }
        self.votes.insert(from);
        match (is_quorum(&self.votes), self.is_accepting) {
            (false, _) => Step::Wait,
            (true, true) => Step::Chosen(self.value.clone()),
            (true, false) => {
                self.is_accepting = true;
                self.votes.clear();
                Step::Accept(self.value.clone())
            }
        }
    }
}
