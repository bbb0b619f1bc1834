//! Compares a cursor with the owners of all its partitions.

use super::Cursor;
use super::position::{Advance, Position, Views};
use crate::broken::unless_mutant;
use crate::limits::CHANGES_KEY_BYTES_MAX;
use crate::message::OperationId;
use crate::message::changes::{Answer, ChangesRequest, Listed, PartitionQuestion, Question, ReplicaView};
use crate::ring::{MemberId, PartitionId};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// A consumer that presents a cursor of this age may have crashed, and lost later ones.
const OLD_CURSOR_MS: u64 = 1_000;
/// A cursor ends once only a minority has known it for this long. One stale owner could otherwise hold up the feed for good.
const UNCONFIRMED_MS_MAX: u64 = 120_000;

/// One comparison, from its questions to the next cursor.
#[derive(Debug)]
pub struct Comparison {
    cursor: Cursor,
    time_ms: u64,
    limit: u32,
    from_now: bool,
    /// The indexes of the positions, starting with the one whose turn it is.
    turns: Vec<usize>,
    /// One for each position of the cursor.
    polls: Vec<Poll>,
    awaited: BTreeSet<MemberId>,
}

/// Whom to ask about a partition.
#[derive(Debug)]
pub struct Replicas {
    /// The live owners that serve reads.
    pub owners: SmallVec<MemberId, 3>,
    /// The live members that get its writes only because of a ring change.
    pub others: SmallVec<MemberId, 3>,
    /// A majority of all owners that serve reads.
    pub majority: usize,
}

/// What a comparison has found, most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Finding {
    /// The cursor cannot be continued in this partition, and has marked it as lost.
    Gone(PartitionId),
    /// Keys have changed or were listed.
    News,
    /// Delivered keys have other values at a majority, which has not changed them. Read repair is late, or has failed.
    Repeats,
    /// Too few owners of this partition have answered.
    NoMajority(PartitionId),
    /// Only a minority of some partition's owners knows the cursor.
    Unconfirmed,
    /// The copy is up to date.
    Nothing,
}

/// The answers about one partition.
#[derive(Debug)]
struct Poll {
    /// Those that have not answered about it.
    missing: Replicas,
    of_owners: Vec<ReplicaView>,
    of_others: Vec<ReplicaView>,
}

impl Comparison {
    /// Starts a comparison at a wall time. It stops announcing keys after about the request's limit.
    pub fn new(
        cursor: Cursor,
        time_ms: u64,
        request: &ChangesRequest,
        replicas_of: impl Fn(PartitionId) -> Replicas,
    ) -> Comparison {
        let polls = Vec::from_iter((0..cursor.positions.len()).map(|index| Poll::new(replicas_of(cursor.partition_at(index)))));
        let awaited = polls.iter().flat_map(Poll::missing).collect();

        let mut turns = cursor.listed_first();
        let first = turns.iter().position(|index| *index == cursor.turn).expect("the turn is that of a position");
        turns.rotate_left(first);
        Comparison { cursor, time_ms, limit: request.limit, from_now: request.from_now, turns, polls, awaited }
    }

    /// The question for each member. `is_presented` is true if the cursor has just come from the consumer.
    pub fn questions(&self, operation: OperationId, request: &ChangesRequest, is_presented: bool) -> Vec<(MemberId, Question)> {
        let mut by_member: BTreeMap<MemberId, Vec<PartitionQuestion>> = BTreeMap::new();
        for &index in &self.turns {
            let question = self.cursor.positions[index].question(self.cursor.partition_at(index), self.from_now);
            for member in self.polls[index].missing() {
                by_member.entry(member).or_default().push(question.clone());
            }
        }

        // A consumer that saves only some cursors may have applied a value that has come and gone since.
        let is_old = is_presented && self.time_ms.abs_diff(self.cursor.compared_ms) > OLD_CURSOR_MS;
        let recent_ms = is_old.then_some(self.cursor.compared_ms);
        let Comparison { time_ms, limit, .. } = *self;
        let (subject, wants_notice) = (&request.subject, request.wait_ms > 0);
        let question =
            |partitions| Question { operation, subject: subject.clone(), time_ms, recent_ms, limit, wants_notice, partitions };
        by_member.into_iter().map(|(member, partitions)| (member, question(partitions))).collect()
    }

    /// Adds a member's answer.
    pub fn on_answer(&mut self, from: MemberId, answer: Answer) {
        self.awaited.remove(&from);
        for (partition, view) in answer.partitions {
            if let Some(index) = self.cursor.index_of(partition) {
                self.polls[index].add(from, view.filter(|view| self.cursor.positions[index].is_answered_by(view)));
            }
        }
    }

    /// The members that have not answered.
    pub fn awaited(&self) -> impl Iterator<Item = MemberId> {
        self.awaited.iter().copied()
    }

    /// True if further answers would change nothing.
    pub fn is_decided(&self) -> bool {
        let mut keys = 0;
        for &index in &self.turns {
            let agreed = self.polls[index].views().agreed();
            let Some(agreed) = agreed.filter(|view| view.bookmark().is_none()) else { return false };
            keys += agreed.keys().len();
            if keys >= self.limit as usize {
                break;
            }
        }
        true
    }

    /// The next cursor, from the answers so far.
    pub fn conclude(mut self) -> (Cursor, Finding) {
        let is_new_round = self.cursor.is_round_complete() || self.cursor.round_ms == 0;
        if is_new_round {
            self.cursor.positions.iter_mut().for_each(|position| position.is_checked = false);
        }

        let is_listing_turn = !self.cursor.is_listed(self.cursor.turn);
        let mut finding = Finding::Nothing;
        let (mut keys, mut key_bytes) = (0, 0);
        let (mut is_full, mut has_listed) = (false, false);
        let mut unchecked = Vec::new();
        for index in std::mem::take(&mut self.turns) {
            let compared = if is_full { Compared::unchecked(Finding::News) } else { self.compare(index) };
            finding = finding.min(compared.finding);
            if matches!(compared.finding, Finding::Gone(_)) {
                self.cursor.positions[index] = unless_mutant!(PartialResetUnreported, Position::lost(), Position::default());
            }
            if !compared.is_checked {
                unchecked.push(index);
            }

            keys += compared.advance.keys;
            key_bytes += compared.advance.key_bytes;
            has_listed |= compared.advance.has_listed;
            // One partition is listed at a time, because a second one would fall behind while it waits for the first.
            let is_listing = compared.advance.has_listed && !self.cursor.is_listed(index);
            is_full |= keys >= self.limit as usize || key_bytes >= CHANGES_KEY_BYTES_MAX || is_listing;
        }

        let cursor = &mut self.cursor;
        if is_new_round || unchecked.is_empty() {
            cursor.round_ms = self.time_ms;
        }
        cursor.compared_ms = self.time_ms;
        cursor.has_backlog = keys > 0 && !unchecked.is_empty();

        // The listed partitions and the listing take turns, so that neither holds up the other.
        let mut order = cursor.listed_first().into_iter();
        let alternate = if is_listing_turn { order.next() } else { order.find(|index| !cursor.is_listed(*index)) };
        let alternate = unless_mutant!(ListedPartitionsWait, alternate.filter(|_| has_listed), None);
        // Every owner answers about the first partition, so none is left out for good.
        let next = unchecked.into_iter().find(|index| *index != cursor.turn);
        cursor.turn = alternate.or(next).unwrap_or(cursor.turn);
        (self.cursor, finding)
    }

    fn compare(&mut self, index: usize) -> Compared {
        let partition = self.cursor.partition_at(index);
        let poll = &self.polls[index];
        let views = poll.views();
        let position = &mut self.cursor.positions[index];

        let is_left_out = poll.missing().any(|member| !self.awaited.contains(&member));
        if views.of_owners.len() < views.majority {
            return Compared::unchecked(if is_left_out { Finding::Unconfirmed } else { Finding::NoMajority(partition) });
        }
        if self.from_now && *position.listed() == Listed::None {
            return Compared::unchecked(if position.skip_listing(&views) { Finding::News } else { Finding::Unconfirmed });
        }
        let Some(advance) = position.advance(&views) else {
            let may_be_known = poll.missing().next().is_some();
            return Compared::unchecked(if may_be_known { Finding::Unconfirmed } else { Finding::Gone(partition) });
        };

        position.unconfirmed_since_ms = (!advance.is_confirmed).then(|| position.unconfirmed_since_ms.unwrap_or(self.time_ms));
        let finding = match position.unconfirmed_since_ms {
            Some(since_ms) if self.time_ms.saturating_sub(since_ms) > UNCONFIRMED_MS_MAX => Finding::Gone(partition),
            _ if advance.keys > 0 => Finding::News,
            _ if advance.has_repeats => Finding::Repeats,
            Some(_) => Finding::Unconfirmed,
            // The listing has passed only keys that were refreshed, or the bookmark only keys that are not listed.
            None if !position.is_checked => Finding::News,
            None => Finding::Nothing,
        };
        Compared { finding, advance, is_checked: position.is_checked }
    }
}

/// The result for one partition.
struct Compared {
    finding: Finding,
    advance: Advance,
    is_checked: bool,
}

impl Compared {
    fn unchecked(finding: Finding) -> Compared {
        Compared { finding, advance: Advance::default(), is_checked: false }
    }
}

impl Poll {
    fn new(mut replicas: Replicas) -> Poll {
        // Its keys would use up the limit of the answers in vain.
        if replicas.owners.len() < replicas.majority {
            replicas.owners.clear();
            replicas.others.clear();
        }
        Poll { missing: replicas, of_owners: Vec::new(), of_others: Vec::new() }
    }

    fn missing(&self) -> impl Iterator<Item = MemberId> {
        self.missing.owners.iter().chain(&self.missing.others).copied()
    }

    fn add(&mut self, from: MemberId, view: Option<ReplicaView>) {
        for (missing, views) in [(&mut self.missing.owners, &mut self.of_owners), (&mut self.missing.others, &mut self.of_others)] {
            if let Some(index) = missing.iter().position(|member| *member == from) {
                missing.remove(index);
                views.extend(view);
                return;
            }
        }
    }

    fn views(&self) -> Views<'_> {
        Views { of_owners: &self.of_owners, of_others: &self.of_others, majority: self.missing.majority }
    }
}
