//! The broadcast queue: recent updates, each transmitted a bounded number of times.

use crate::message::{MemberUpdate, Rank};
use crate::ring::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// SWIM's piggyback queue. Holds each member's newest record, and its suspicions or death at the newest rank.
#[derive(Clone, Default, Debug)]
pub(super) struct BroadcastQueue {
    broadcasts: BTreeMap<Subject, Broadcast>,
    /// Index of `broadcasts` in transmission order.
    order: BTreeSet<Priority>,
    last_sequence: u64,
}

/// Sort key of (transmit count, inverted sequence number, subject): least transmitted first, then newest first.
type Priority = (u32, u64, Subject);

/// An update replaces any older one with the same subject.
type Subject = (MemberId, Topic);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Topic {
    Record,
    SuspectedBy(MemberId),
    Death,
}

#[derive(Clone, Debug)]
struct Broadcast {
    update: MemberUpdate,
    /// Transmit count.
    transmits: u32,
    /// Sequence number.
    sequence: u64,
}

impl BroadcastQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.broadcasts.is_empty()
    }

    /// Queues an update and drops those it makes obsolete.
    pub(super) fn push(&mut self, update: MemberUpdate) {
        let member = update.member();
        let rank = rank(&update);
        let is_record = matches!(update, MemberUpdate::Record(_));
        self.remove_obsolete(member, |old| !is_relevant(old, rank, is_record));
        self.remove(subject(&update));

        self.last_sequence += 1;
        self.insert(Broadcast { update, transmits: 0, sequence: self.last_sequence });
    }

    /// Drops the suspicions raised by `accuser`.
    pub(super) fn retract_suspicions_by(&mut self, accuser: MemberId) {
        let raised: Vec<Subject> =
            self.broadcasts.keys().filter(|(_, topic)| *topic == Topic::SuspectedBy(accuser)).copied().collect();
        for subject in raised {
            self.remove(subject);
        }
    }

    /// Takes up to `bytes_max` of updates for one message, least transmitted first. An update is dropped after `transmit_limit`
    /// transmissions.
    pub(super) fn take(&mut self, bytes_max: usize, transmit_limit: u32) -> Vec<MemberUpdate> {
        let mut remaining = bytes_max;
        let mut chosen = Vec::new();
        for (_, _, subject) in &self.order {
            if remaining < UPDATE_BYTES_MIN {
                break;
            }
            let bytes = self.broadcasts.get(subject).map_or(usize::MAX, |broadcast| broadcast.update.bytes());
            if bytes <= remaining {
                remaining -= bytes;
                chosen.push(*subject);
            }
        }

        let broadcasts: Vec<Broadcast> = chosen.into_iter().filter_map(|subject| self.remove(subject)).collect();
        let updates = broadcasts.iter().map(|broadcast| broadcast.update.clone()).collect();
        for broadcast in broadcasts.into_iter().filter(|broadcast| broadcast.transmits + 1 < transmit_limit) {
            self.insert(Broadcast { transmits: broadcast.transmits + 1, ..broadcast });
        }
        updates
    }

    fn insert(&mut self, broadcast: Broadcast) {
        let subject = subject(&broadcast.update);
        self.order.insert(priority(subject, &broadcast));
        self.broadcasts.insert(subject, broadcast);
    }

    fn remove(&mut self, subject: Subject) -> Option<Broadcast> {
        let broadcast = self.broadcasts.remove(&subject)?;
        self.order.remove(&priority(subject, &broadcast));
        Some(broadcast)
    }

    fn remove_obsolete(&mut self, member: MemberId, is_obsolete: impl Fn(&MemberUpdate) -> bool) {
        let topic = (member, Topic::Record)..=(member, Topic::Death);
        let old: Vec<Subject> = self
            .broadcasts
            .range(topic)
            .filter(|(_, broadcast)| is_obsolete(&broadcast.update))
            .map(|(subject, _)| *subject)
            .collect();
        for subject in old {
            self.remove(subject);
        }
    }
}

/// Minimum size of an update (bytes).
const UPDATE_BYTES_MIN: usize = 36;

fn priority(subject: Subject, broadcast: &Broadcast) -> Priority {
    (broadcast.transmits, u64::MAX - broadcast.sequence, subject)
}

fn subject(update: &MemberUpdate) -> Subject {
    let topic = match update {
        MemberUpdate::Record(_) => Topic::Record,
        MemberUpdate::Suspect { from, .. } => Topic::SuspectedBy(*from),
        MemberUpdate::Dead { .. } => Topic::Death,
    };
    (update.member(), topic)
}

fn rank(update: &MemberUpdate) -> Rank {
    match update {
        MemberUpdate::Record(record) => record.rank(),
        MemberUpdate::Suspect { rank, .. } | MemberUpdate::Dead { rank, .. } => *rank,
    }
}

/// True if `old` is still relevant after an update at rank `newer` about the same member. Only a record invalidates a record; any
/// higher rank invalidates a suspicion or death.
fn is_relevant(old: &MemberUpdate, newer: Rank, is_record: bool) -> bool {
    match old {
        MemberUpdate::Record(_) => !is_record,
        MemberUpdate::Suspect { rank, .. } | MemberUpdate::Dead { rank, .. } => *rank >= newer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::record;
    use crate::vclock::Generation;

    fn suspect(id: u128, incarnation: u32, from: u128) -> MemberUpdate {
        MemberUpdate::Suspect {
            member: MemberId(id),
            rank: Rank { actors: 0, generation: Generation(1), incarnation },
            from: MemberId(from),
        }
    }

    #[test]
    fn updates_are_dropped_at_the_transmit_limit() {
        let mut queue = BroadcastQueue::default();
        queue.push(suspect(1, 0, 9));
        queue.push(suspect(2, 0, 9));
        let mut transmitted = 0;
        while !queue.is_empty() {
            transmitted += queue.take(60, 4).len();
        }
        assert_eq!(transmitted, 8);
    }

    #[test]
    fn least_transmitted_updates_go_first_within_the_byte_limit() {
        let mut queue = BroadcastQueue::default();
        for id in 0..100 {
            queue.push(suspect(id, 0, 9));
        }
        let mut received = std::collections::BTreeSet::new();
        for _ in 0..10 {
            let taken = queue.take(540, 4);
            assert!(taken.iter().map(MemberUpdate::bytes).sum::<usize>() <= 540);
            received.extend(taken.iter().map(MemberUpdate::member));
        }
        assert_eq!(received.len(), 100, "every update is sent before any is repeated");
    }

    #[test]
    fn refutation_replaces_queued_suspicions() {
        let mut queue = BroadcastQueue::default();
        queue.push(suspect(1, 0, 8));
        queue.push(suspect(1, 0, 9));
        queue.push(MemberUpdate::Record(Box::new(record(1, 1, 1))));
        assert_eq!(queue.take(10_000, 4), [MemberUpdate::Record(Box::new(record(1, 1, 1)))]);
        queue.push(suspect(1, 1, 8));
        assert_eq!(queue.take(10_000, 4).len(), 2, "a suspicion at the same rank keeps the record queued");
        queue.retract_suspicions_by(MemberId(8));
        assert_eq!(queue.take(10_000, 4).len(), 1);
    }
}
