//! Rounds that only append to journals. Such a round skips the read, and replies as soon as its batch is chosen.
//!
//! An ordinary round reads in order to see plain writes, and commits before it replies so that plain reads see it. A journal has no
//! plain writes, and its plain reads follow an ordinary round. The commit of an append leaves with the next accept, and shares its sync.

use super::{Barrier, Flow, RoundKind, Rounds};
use crate::broken::{invariant, mutant, unless_mutant};
use crate::consensus::{ConsensusMessage, Heads, Stage, TentativeReply, Votes};
use crate::coordinator::{MergedKey, MergedKeys};
use crate::message::Acks;
use crate::message::journal_key::is_journal_head;
use crate::peer::CHECK_MS;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::transaction::acceptor::{is_voter, respond};
use crate::peer::transaction::commit::Commit;
use crate::peer::transaction::in_flight::InFlight;
use crate::storage::Store;
use crate::vclock::{Entry, Size};
use bytes::Bytes;
use std::ops::ControlFlow::{Break, Continue};

/// How long the commit of an append waits for the next one.
const COMMIT_DELAY_MS: u64 = CHECK_MS;
/// The most that a batch repeats of earlier ones. Larger deltas are committed at once.
const REPEATED_BYTES_MAX: usize = 16 << 10;

impl Rounds {
    /// Replies to the appends of a chosen batch. Then proposes the next appends, or commits once that is due.
    pub(super) fn drive_chosen(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> Flow {
        if self.is_appending() {
            self.decide(cx, replica, in_flight, Some(true), &Acks::new());
            mutant!(SettledBeforeCommit, self.unsettled = Some((self.proposer.ballot(), 0)));
            self.commit_due_ms = cx.now.monotonic_ms + COMMIT_DELAY_MS;
        }
        self.forget_committed(cx.cluster);

        let may_repeat = unless_mutant!(RepeatsUnbounded, self.batch_bytes() <= REPEATED_BYTES_MAX, true);
        if self.undecided.is_none() && may_repeat {
            if self.try_append(cx, replica, in_flight) {
                return Continue(());
            }
            mutant!(
                ReadBeforeCommit,
                if self.has_work() {
                    self.commit = None;
                    self.proposer.on_committed();
                    return Continue(());
                }
            );
            if !self.has_work() && cx.now.monotonic_ms < self.commit_due_ms {
                return Break(Some(self.commit_due_ms));
            }
        }
        self.drive_commit(cx, replica, in_flight)
    }

    /// Evaluates the waiting calls without a read, if all are appends that will succeed. Returns false if they need an ordinary round.
    pub(super) fn try_append(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> bool {
        mutant!(AppendIgnoresRoom, self.has_room = true);
        if !self.has_room || self.read.is_some() || self.barrier != Barrier::None {
            return false;
        }
        let Some(keys) = self.keys_of_appends(replica.store()) else { return false };
        let Some(time) = cx.checked_time() else { return false };

        invariant!(
            self.batch_bytes() <= REPEATED_BYTES_MAX,
            "large deltas must be committed instead of repeated",
            unless RepeatsUnbounded
        );
        let uncommitted = self.proposer.batch().deltas().len();
        self.calls.begin_read();
        self.calls.end_abandoned(cx, in_flight);
        self.evaluate(cx, replica, in_flight, keys, time, RoundKind::Append);

        if self.proposer.stage() == Stage::Accepting && uncommitted > 0 && self.commit.is_none() {
            let commit = self.commit.insert(Commit::new(cx, uncommitted, Vec::new()));
            commit.send(cx, replica, cx.cluster.route(self.partition), self.proposer.batch());
        }
        true
    }

    /// The keys of the waiting calls as a read would find them, if each call appends at the head of its own journal.
    ///
    /// A refusal takes an ordinary round. A proposer that has been preempted would otherwise judge by an old head, and the loser may
    /// go on to read the winner's entry.
    fn keys_of_appends(&self, store: &Store) -> Option<MergedKeys> {
        let heads = &self.proposer.batch().heads;
        if heads.is_empty() || self.calls.is_empty() || !is_voter(store, self.partition) {
            return None;
        }

        let mut keys = Vec::new();
        for transaction in self.calls.unproposed() {
            let append = transaction.as_append()?;
            let is_checked = unless_mutant!(HeadUnchecked, self.checked_heads.contains(append.head_key), true);
            if !is_checked {
                return None;
            }

            let mut head = heads.get(append.head_key)?;
            let is_at_head =
                unless_mutant!(RefusalSkipsRead, head.live().first().is_some_and(|version| version.value == append.base), true);
            let has_rival = keys.iter().any(|(key, _)| key == append.head_key);

            // After the loss of a majority, an entry can exist beyond the head.
            if !is_at_head || has_rival || store.may_contain(self.partition, append.entry_key) {
                return None;
            }

            head.fill(store.clock(self.partition));
            keys.push((append.head_key.clone(), MergedKey::new(head, None, Size::default())));
            keys.push((append.entry_key.clone(), MergedKey::new(Entry::default(), None, Size::default())));
        }
        Some(MergedKeys::from_iter(keys))
    }

    /// The heads of the next batch, given the keys after its evaluation. A round that only reads a head records it too.
    pub(super) fn next_heads(&mut self, keys: &MergedKeys) -> Heads {
        let mut heads = self.proposer.batch().heads.clone();

        // A key is still divergent if its transaction has been left for the next round.
        for (key, merged) in keys.iter().filter(|(key, merged)| is_journal_head(key) && !merged.is_divergent) {
            if !self.checked_heads.contains(key) {
                self.checked_heads.insert(Bytes::copy_from_slice(key));
            }
            if merged.omitted.leaves == 0 {
                heads.set(key, &merged.entry);
            } else {
                heads.remove(key);
            }
        }
        heads
    }

    /// Sends their replies to the senders whose own vote will complete a quorum, once this peer's vote is synced.
    pub(super) fn send_tentative_replies(&self, cx: &mut Cx<'_>, store: &mut Store) {
        mutant!(SenderAwaitsProposer, return);
        if !self.is_appending() || !is_voter(store, self.partition) {
            return;
        }
        let cluster = cx.cluster;
        let Some(epoch) = cluster.epoch() else { return };
        debug_assert!(
            store.register(self.partition).has_just_accepted(self.proposer.ballot()),
            "a tentative reply stands for the proposer's own vote"
        );

        for (sender, id, outcome) in self.calls.forwarded_outcomes() {
            let is_quorum = Votes::from_iter([cluster.me(), sender]).is_quorum(cluster.route(self.partition));
            if unless_mutant!(TentativeWithoutQuorum, is_quorum, true) {
                let ballot = self.proposer.ballot();
                let reply = TentativeReply { partition: self.partition.0, epoch, ballot, id, outcome: outcome.clone() };
                mutant!(TentativeUnsynced, cx.send_consensus([sender], ConsensusMessage::Tentative(reply.clone())));
                respond(cx, store, self.partition, sender, ConsensusMessage::Tentative(reply));
            }
        }
    }

    /// True while the current batch is one of this peer's appends, under its original ballot, and has not been answered.
    fn is_appending(&self) -> bool {
        let is_proposed = matches!(self.proposer.stage(), Stage::Accepting | Stage::Committing);
        is_proposed
            && self.undecided.as_ref().is_some_and(|own| own.kind == RoundKind::Append && own.ballot == self.proposer.ballot())
    }

    /// Stops repeating the deltas of earlier batches once a quorum has applied them.
    fn forget_committed(&mut self, cluster: &Cluster) {
        let deltas = self.proposer.batch().deltas().len();
        let route = cluster.route(self.partition);
        let has_ended =
            unless_mutant!(DeltasRepeatedOnce, self.commit.as_ref().is_some_and(|commit| commit.result(route).is_some()), true);
        if has_ended && let Some(commit) = self.commit.take_if(|commit| commit.len() < deltas) {
            self.proposer.on_committed_prefix(commit.len());
        }
    }
}
