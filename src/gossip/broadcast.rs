//! The broadcast queue: recent updates, each transmitted a bounded number of times.

use crate::message::{News, Rank};
use crate::ring::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// SWIM's piggyback queue. Holds each member's newest record, and its suspicions or death at the newest rank.
#[derive(Clone, Default, Debug)]
pub(super) struct NewsQueue {
    pieces: BTreeMap<Subject, Piece>,
    /// Index of `pieces` in transmission order.
    order: BTreeSet<Turn>,
    count: u64,
}

/// Sort key of (transmit count, inverted sequence number, subject): least transmitted first, then newest first.
type Turn = (u32, u64, Subject);

/// An update replaces any older one with the same subject.
type Subject = (MemberId, About);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum About {
    Record,
    SuspectedBy(MemberId),
    Death,
}

#[derive(Clone, Debug)]
struct Piece {
    news: News,
    /// Transmit count.
    sent: u32,
    /// Sequence number.
    number: u64,
}

impl NewsQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Queues an update and drops those it makes obsolete.
    pub(super) fn push(&mut self, news: News) {
        let (member, rank) = (news.member(), rank(&news));
        let is_record = matches!(news, News::Record(_));
        self.forget(member, |old| !is_worth(old, rank, is_record));
        self.remove(subject(&news));
        self.count += 1;
        self.insert(Piece { news, sent: 0, number: self.count });
    }

    /// Drops the suspicions raised by `witness`.
    pub(super) fn take_back_suspicions_of(&mut self, witness: MemberId) {
        let said: Vec<Subject> = self.pieces.keys().filter(|(_, about)| *about == About::SuspectedBy(witness)).copied().collect();
        said.into_iter().for_each(|subject| drop(self.remove(subject)));
    }

    /// Takes up to `bytes_max` of updates for one message, least transmitted first. An update is dropped after `sent_max`
    /// transmissions.
    pub(super) fn take(&mut self, bytes_max: usize, sent_max: u32) -> Vec<News> {
        let mut left = bytes_max;
        let mut chosen = Vec::new();
        for (_, _, subject) in &self.order {
            if left < BYTES_LEAST {
                break;
            }
            let bytes = self.pieces.get(subject).map_or(usize::MAX, |piece| piece.news.bytes());
            if bytes <= left {
                left -= bytes;
                chosen.push(*subject);
            }
        }
        let pieces: Vec<Piece> = chosen.into_iter().filter_map(|subject| self.remove(subject)).collect();
        let news = pieces.iter().map(|piece| piece.news.clone()).collect();
        for piece in pieces.into_iter().filter(|piece| piece.sent + 1 < sent_max) {
            self.insert(Piece { sent: piece.sent + 1, ..piece });
        }
        news
    }

    fn insert(&mut self, piece: Piece) {
        let subject = subject(&piece.news);
        self.order.insert(turn(subject, &piece));
        self.pieces.insert(subject, piece);
    }

    fn remove(&mut self, subject: Subject) -> Option<Piece> {
        let piece = self.pieces.remove(&subject)?;
        self.order.remove(&turn(subject, &piece));
        Some(piece)
    }

    fn forget(&mut self, member: MemberId, is_old: impl Fn(&News) -> bool) {
        let about = (member, About::Record)..=(member, About::Death);
        let old: Vec<Subject> =
            self.pieces.range(about).filter(|(_, piece)| is_old(&piece.news)).map(|(subject, _)| *subject).collect();
        old.into_iter().for_each(|subject| drop(self.remove(subject)));
    }
}

/// Minimum size of an update (bytes).
const BYTES_LEAST: usize = 36;

fn turn(subject: Subject, piece: &Piece) -> Turn {
    (piece.sent, u64::MAX - piece.number, subject)
}

fn subject(news: &News) -> Subject {
    let about = match news {
        News::Record(_) => About::Record,
        News::Suspect { from, .. } => About::SuspectedBy(*from),
        News::Dead { .. } => About::Death,
    };
    (news.member(), about)
}

fn rank(news: &News) -> Rank {
    match news {
        News::Record(record) => record.rank(),
        News::Suspect { rank, .. } | News::Dead { rank, .. } => *rank,
    }
}

/// True if `old` is still relevant after an update at rank `newer` about the same member. Only a record invalidates a record; any
/// higher rank invalidates a suspicion or death.
fn is_worth(old: &News, newer: Rank, is_record: bool) -> bool {
    match old {
        News::Record(_) => !is_record,
        News::Suspect { rank, .. } | News::Dead { rank, .. } => *rank >= newer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::record;
    use crate::vclock::Start;

    fn suspect(id: u128, incarnation: u32, from: u128) -> News {
        News::Suspect { member: MemberId(id), rank: Rank { actors: 0, start: Start(1), incarnation }, from: MemberId(from) }
    }

    #[test]
    fn updates_are_dropped_at_the_transmit_limit() {
        let mut queue = NewsQueue::default();
        queue.push(suspect(1, 0, 9));
        queue.push(suspect(2, 0, 9));
        let mut told = 0;
        while !queue.is_empty() {
            told += queue.take(60, 4).len();
        }
        assert_eq!(told, 8);
    }

    #[test]
    fn least_transmitted_updates_go_first_within_the_byte_limit() {
        let mut queue = NewsQueue::default();
        for id in 0..100 {
            queue.push(suspect(id, 0, 9));
        }
        let mut heard = std::collections::BTreeSet::new();
        for _ in 0..10 {
            let taken = queue.take(540, 4);
            assert!(taken.iter().map(News::bytes).sum::<usize>() <= 540);
            heard.extend(taken.iter().map(News::member));
        }
        assert_eq!(heard.len(), 100, "every update is sent before any is repeated");
    }

    #[test]
    fn refutation_replaces_queued_suspicions() {
        let mut queue = NewsQueue::default();
        queue.push(suspect(1, 0, 8));
        queue.push(suspect(1, 0, 9));
        queue.push(News::Record(Box::new(record(1, 1, 1))));
        assert_eq!(queue.take(10_000, 4), [News::Record(Box::new(record(1, 1, 1)))]);
        queue.push(suspect(1, 1, 8));
        assert_eq!(queue.take(10_000, 4).len(), 2, "a suspicion at the same rank keeps the record queued");
        queue.take_back_suspicions_of(MemberId(8));
        assert_eq!(queue.take(10_000, 4).len(), 1);
    }
}
