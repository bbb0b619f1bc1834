//! The proposer of one partition, without messaging, timers or storage.
//!
//! ```text
//! Idle → Preparing → Accepting → Committing → Ready
//!                        ↑______________________│ read, evaluate, propose
//! ```
//!
//! Appends to a journal need no read, and so may also be proposed while committing.
//!
//! The first pass chooses the latest accepted batch again and commits it, which decides every earlier proposal. The caller applies
//! each request to its own register before sending it, and every quorum includes that vote. A replica that loses its disk
//! therefore finds its forgotten votes at their proposers.

use super::{Batch, Delta, Heads, Register, Votes};
use crate::broken::{mutant, unless_mutant};
use crate::membership::Route;
use crate::membership::paxos::{Acceptor, Ballot};
use crate::ring::MemberId;
use crate::vclock::Actor;
use bytes::Bytes;

/// The stage of a proposer, and the responses that end it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stage {
    /// The proposer holds no promises.
    Idle,
    /// Promises for its ballot.
    Preparing,
    /// Votes for its batch.
    Accepting,
    /// The batch is chosen, and must be synced on a quorum of replicas.
    Committing,
    /// A quorum has promised its ballot, and all batches chosen under lower ones are committed.
    Ready,
}

/// See the module documentation. It must be [reset](Proposer::reset) when the route changes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Proposer {
    me: MemberId,
    stage: Stage,
    /// While idle, the round is the highest that is known to be taken.
    ballot: Ballot,
    batch: Batch,
    /// While preparing, the ballot under which `batch` was accepted.
    adopted: Option<Ballot>,
    votes: Votes,
}

impl Proposer {
    /// An idle proposer.
    pub fn new(me: MemberId, actor: Actor) -> Proposer {
        Proposer {
            me,
            stage: Stage::Idle,
            ballot: Ballot { round: 0, actor },
            batch: Batch::default(),
            adopted: None,
            votes: Votes::default(),
        }
    }

    /// The current stage.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The current ballot.
    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// The batch being accepted or committed or, when ready, the last one.
    pub fn batch(&self) -> &Batch {
        &self.batch
    }

    /// The responses in the current stage.
    pub fn votes(&self) -> &Votes {
        &self.votes
    }

    /// Abandons the round. Its batch may still be chosen: see [`Batch::includes`].
    pub fn reset(&mut self) {
        *self = Proposer { ballot: self.ballot, ..Proposer::new(self.me, self.ballot.actor) };
    }

    /// Starts over with a ballot above all that this peer has seen.
    pub fn prepare(&mut self, own: &Register) {
        self.reset();
        self.ballot.round = self.ballot.round.max(own.promised().map_or(0, |promised| promised.round));
        self.ballot = self.ballot.next();
        self.enter(Stage::Preparing);
    }

    /// Counts the response to a prepare.
    pub fn on_promise(&mut self, from: MemberId, votes: &Acceptor<Batch>, is_voter: bool, route: &Route) {
        if self.stage != Stage::Preparing || votes.promised() != Some(self.ballot) {
            return;
        }
        if let Some(batch) = votes.value().filter(|_| votes.accepted_ballot() > self.adopted) {
            (self.adopted, self.batch) = (votes.accepted_ballot(), batch.clone());
            mutant!(BatchUnrecovered, self.batch.settle());
        }
        self.count(from, is_voter, route, Stage::Accepting);
    }

    /// Counts the response to an accept.
    pub fn on_accepted(&mut self, from: MemberId, ballot: Ballot, is_voter: bool, route: &Route) {
        if self.stage == Stage::Accepting && ballot == self.ballot {
            self.count(from, is_voter, route, Stage::Committing);
        }
    }

    /// Handles a replica's promise to another proposer. Returns true if it ends the round; a chosen batch is still committed.
    pub fn on_rejected(&mut self, promised: Ballot) -> bool {
        let is_preempted = promised > self.ballot && !matches!(self.stage, Stage::Idle | Stage::Committing);
        if is_preempted {
            self.ballot.round = promised.round;
            self.reset();
        }
        is_preempted
    }

    /// Reports that a quorum has synced the chosen batch's writes.
    pub fn on_committed(&mut self) {
        assert_eq!(self.stage, Stage::Committing);
        self.batch.settle();
        self.ballot = self.ballot.next();
        self.enter(Stage::Ready);
    }

    /// Proposes writes that were computed from a quorum read, begun while ready.
    pub fn propose(&mut self, fencing_token: u64, deltas: Vec<Delta>) {
        assert_eq!(self.stage, Stage::Ready);
        debug_assert!(self.batch.deltas.is_empty(), "a batch may replace only writes that are committed or repeated");
        self.batch = self.batch.followed_by(self.ballot, fencing_token, deltas);
        self.enter(Stage::Accepting);
    }

    /// Like [`Proposer::propose`], with new receipts and heads.
    ///
    /// Writes that depend only on the heads may also be proposed while committing. The new batch replaces the chosen one in the
    /// registers, and so repeats its deltas.
    pub(crate) fn propose_with(&mut self, fencing_token: u64, mut deltas: Vec<Delta>, receipts: Bytes, heads: Heads) {
        if self.stage == Stage::Committing {
            mutant!(DeltasUnrepeated, self.batch.deltas.clear());
            deltas.splice(..0, std::mem::take(&mut self.batch.deltas));
            self.on_committed();
        }

        self.propose(fencing_token, deltas);
        self.batch.receipts = receipts;
        self.batch.heads = heads;
    }

    /// Reports that a quorum has synced this many of the chosen batch's first writes.
    pub(crate) fn on_committed_prefix(&mut self, count: usize) {
        assert_eq!(self.stage, Stage::Committing);
        self.batch.deltas.drain(..count);
    }

    fn count(&mut self, from: MemberId, is_voter: bool, route: &Route, next: Stage) {
        self.votes.insert(from, is_voter);
        let has_own_vote = unless_mutant!(OwnVoteOptional, self.votes.contains(self.me), true);
        if has_own_vote && self.votes.is_quorum(route) {
            self.enter(next);
        }
    }

    fn enter(&mut self, stage: Stage) {
        (self.stage, self.adopted, self.votes) = (stage, None, Votes::default());
    }
}
