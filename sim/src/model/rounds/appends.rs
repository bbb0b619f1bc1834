//! Append rounds, which take the journal's head from the last batch, reply once they are chosen, and commit later.
//!
//! A write is an entry, and a head is the set of entries up to it. The model appends more freely than a peer does: also right
//! after a prepare, and at a proposer that is recovering.

use super::{Action, Peer, Rounds, Safeguard, State, Subject, Writes, first_unused};
use crate::model::{Id, Set};
use bytes::Bytes;
use henge::unstable::appends;
use henge::unstable::consensus::{Batch, Delta, Stage, Votes};
use stateright::Property;

/// The receipts of a batch once one of the plan's `attempts` has written.
const RECEIPT: &[u8] = b"written";

/// The commit of the first deltas of a batch, which it repeats from earlier ones.
#[derive(Clone, PartialEq, Hash)]
pub(super) struct PrefixCommit {
    count: usize,
    acks: Votes,
}

pub(super) fn head_of(batch: &Batch) -> Option<Writes> {
    appends::heads(batch).first().map(|head| head.entry[0])
}

pub(super) fn writes_of(deltas: &[Delta]) -> Writes {
    deltas.iter().fold(0, |writes, delta| writes | delta.key[0])
}

impl Peer {
    pub(super) fn abandon_appends(&mut self) {
        self.is_appending = false;
        self.prefix_commit = None;
    }

    fn propose(&mut self, deltas: Vec<Delta>, receipts: Bytes, head: Option<Writes>) {
        let chain = self.proposer.batch().fencing_token() | u64::from(writes_of(&deltas));
        let heads = Vec::from_iter(head.map(|head| Delta { key: Bytes::new(), entry: vec![head].into() }));
        appends::propose_with(&mut self.proposer, chain, deltas, receipts, heads);
    }
}

impl State {
    pub(super) fn commit_prefix(&mut self, from: Id, to: Id) -> Option<()> {
        let Peer { proposer, prefix_commit, .. } = self.peer(from);
        let commit = prefix_commit.as_mut()?;
        commit.acks.insert(to.member(), true);

        let writes = writes_of(&proposer.batch().deltas()[..commit.count]);
        self.peer(to).data |= writes;
        Some(())
    }
}

impl Rounds {
    pub(super) fn is_journal(&self) -> bool {
        self.plan.subject != Subject::Keys
    }

    pub(super) fn record_first_head(&self, state: &mut State, at: Id) {
        state.peer(at).propose(Vec::new(), Bytes::new(), Some(0));
        let sender = state.peer(at).proposer.clone();

        for to in self.owners(state, at).iter().filter(|to| !self.plan.behind.has(*to)) {
            state.peer(to).serve(&sender).expect("no other proposer has begun");
            state.peer(at).proposer.on_accepted(to.member(), sender.ballot(), true, &self.routes[0]);
        }
        state.peer(at).proposer.on_committed();
    }

    pub(super) fn journal_actions(&self, state: &State, at: Id, actions: &mut Vec<Action>) {
        let peer = &state.peers[at.index()];
        let stage = peer.proposer.stage();
        let writers = Set::of(self.route(state, at).writers());

        if matches!(stage, Stage::Ready | Stage::Committing) && !peer.progress.is_sent && peer.pending.is_none() {
            actions.push(Action::Append(at));
        }
        if peer.prefix_commit.is_some() {
            actions.extend(writers.iter().map(|to| Action::CommitPrefix { from: at, to }));
        }
        // Peeks and senders can see a vote before it is synced.
        if stage == Stage::Accepting && peer.progress.is_sent {
            actions.extend(writers.and(state.crashable).without(at).iter().map(|to| Action::DeliverUnsynced { from: at, to }));
        }
        if self.plan.has_slow_peek && state.slow_peek.is_none() && state.chosen != 0 {
            actions.push(Action::BeginPeek(at));
        }
    }

    /// Evaluates the proposer's next write on the writes that its round has `found`, and proposes whatever has changed.
    pub(super) fn evaluate(&self, state: &mut State, at: Id, found: Writes) {
        let peer = state.peers[at.index()].clone();
        let mut receipts = appends::receipts(peer.proposer.batch()).clone();
        let mut write = first_unused(self.plan.writes, at, state.proposed).unwrap_or(0);
        state.proposed |= write;

        let mut is_refused = false;
        if write & self.plan.attempts != 0 {
            if !receipts.is_empty() {
                state.has_false_success |= state.chosen & self.plan.attempts == 0;
                write = 0;
            } else if found != 0 {
                is_refused = true;
                write = 0;
            } else if !peer.is_appending || self.has(Safeguard::AppendReceipts) {
                receipts = Bytes::from_static(RECEIPT);
            }
        }

        let old_head = head_of(peer.proposer.batch());
        let knows_of_upgrade = self.is_journal() && at == Id(0);
        let records_head = knows_of_upgrade || (old_head.is_some() && (peer.is_appending || self.has(Safeguard::HeadUpdate)));
        let head = if records_head { Some(found | write) } else { old_head };

        let peer = state.peer(at);
        if write != 0 {
            peer.propose(vec![Delta { key: vec![write].into(), entry: vec![found].into() }], receipts, head);
            peer.pending = Some((peer.proposer.ballot(), write));
        } else if head != old_head && self.has(Safeguard::HeadWriteBack) {
            // A preempted proposer can read part of its successor's commit. This batch is then never chosen, so nobody is told.
            peer.propose(Vec::new(), receipts, head);
        } else if self.is_journal() {
            state.fetchable |= found;
            state.is_refused |= is_refused;
        }
    }

    /// Begins an append round. `None` if the proposer has no write, or needs an ordinary round for it.
    pub(super) fn append(&self, state: &mut State, at: Id) -> Option<()> {
        let write = first_unused(self.plan.writes, at, state.proposed)?;
        let peer = state.peer(at);
        let mut head = head_of(peer.proposer.batch())?;
        if !self.has(Safeguard::HeadFromBatch) {
            head = peer.data | writes_of(peer.proposer.batch().deltas());
        }

        if write & self.plan.attempts != 0 && head != 0 {
            if self.has(Safeguard::RefusalRound) {
                return None;
            }
            state.fetchable |= head;
            return Some(());
        }

        let count = peer.proposer.batch().deltas().len();
        if count > 0 && !self.has(Safeguard::RepeatedDeltas) {
            appends::on_committed_prefix(&mut peer.proposer, count);
        } else if count > 0 && peer.prefix_commit.is_none() {
            peer.prefix_commit = Some(PrefixCommit { count, acks: peer.progress.tally.clone() });
        }

        peer.is_appending = true;
        self.evaluate(state, at, head);
        self.apply(state, Action::Send(at))
    }

    /// Replies to an append that has just been chosen.
    pub(super) fn finish_append(&self, state: &mut State, at: Id) {
        let peer = state.peer(at);
        let ballot = peer.proposer.ballot();
        peer.is_appending = false;
        peer.pending = None;

        if !self.has(Safeguard::CommitBeforeRead) {
            peer.proposer.on_committed();
        }
        if !self.has(Safeguard::CommitBeforeSettle) {
            self.peers.iter().for_each(|id| state.peer(id).register.settle(ballot));
        }
    }

    /// Ends the appends of proposers that have been reset, and stops repeating the deltas that a quorum has applied.
    pub(super) fn advance_appends(&self, state: &mut State) {
        for at in self.peers.iter() {
            let peer = &state.peers[at.index()];
            match (peer.proposer.stage(), &peer.prefix_commit) {
                (Stage::Idle, commit) if peer.is_appending || commit.is_some() => state.peer(at).abandon_appends(),
                (Stage::Committing, Some(commit))
                    if commit.acks.is_quorum(self.route(state, at))
                        || (!self.has(Safeguard::PrefixQuorum) && commit.acks.contains(at.member())) =>
                {
                    let count = commit.count;
                    let peer = state.peer(at);
                    peer.prefix_commit = None;
                    appends::on_committed_prefix(&mut peer.proposer, count);
                }
                _ => {}
            }
        }
    }

    pub(super) fn runs_once(&self, state: &State) -> bool {
        (state.chosen & self.plan.attempts).count_ones() + u32::from(state.is_refused) <= 1
    }

    /// True if no majority of voters lacks a fetchable entry, in the layout of any peer.
    pub(super) fn are_entries_fetchable(&self, state: &State) -> bool {
        let mut entries = (0..self.plan.writes.len()).map(|at| 1 << at).filter(|entry| state.fetchable & entry != 0);
        entries.all(|entry: Writes| {
            let lacks_entry = |id: &Id| state.peers[id.index()].is_voter() && state.peers[id.index()].data & entry == 0;
            let lacking = self.peers.iter().filter(lacks_entry).fold(Set::EMPTY, Set::with);
            self.peers.iter().all(|reader| !lacking.has_majority_of(self.owners(state, reader)))
        })
    }

    pub(super) fn journal_coverage(&self) -> Vec<Property<Self>> {
        let mut coverage = Vec::new();
        if self.is_journal() {
            coverage.push(Property::<Self>::sometimes("an entry is acknowledged before any replica applies it", |_, state| {
                state.chosen != 0 && state.peers.iter().all(|peer| peer.data == 0 && peer.pending.is_none())
            }));
        }
        if self.is_journal() && self.plan.old.len() == 3 {
            coverage.push(Property::<Self>::sometimes("a tentative reply is in flight", |_, state| {
                !state.tentative_replies.is_empty()
            }));
        }
        coverage
    }
}
