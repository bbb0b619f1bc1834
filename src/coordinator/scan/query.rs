//! One round of a query: R owners of every partition list keys by the same lead, and their verdicts stand where their states are equal.
//!
//! Documents merge by field. If one owner has `x=1` and another `y=2`, only their merge meets both conditions. So an owner also
//! lists the keys that fail its other tests, and a key on which the owners differ has to be read.

use super::{Fanout, Owners};
use crate::broken::unless_mutant;
use crate::coordinator::Outcome;
use crate::message::OperationId;
use crate::message::query::{
    Candidate, IndexState, OwnerListing, Position, Queried, Query, QueryAnswer, QueryAsk, Search, Sighting, Statistics, Verdict,
};
use crate::ring::MemberId;
use std::collections::BTreeMap;

/// An in-flight round.
#[derive(Debug)]
pub(crate) struct QueryRound {
    query: Query,
    owners: Owners,
    me: MemberId,
    /// The time by which versions have expired, in Unix milliseconds.
    wall_ms: u64,
    /// The fingerprint of this peer's partitions when the round began. An owner that has it too need not list.
    fingerprint: Option<u64>,
    /// `None` for [`QueryAnswer::Same`].
    listings: BTreeMap<MemberId, Option<OwnerListing>>,
    /// True once it has turned from an owner whose indexes were not ready.
    has_switched: bool,
}

/// The result of a round, without values.
#[derive(Debug)]
pub(crate) struct QueryResult {
    pub reply: Queried,
    /// For each candidate, the hash of its state if the owners agree on it.
    pub hashes: Vec<Option<u64>>,
    /// True if the spare owners should be [told](QueryRound::notices).
    pub is_news: bool,
}

impl Fanout for QueryRound {
    fn owners(&mut self) -> &mut Owners {
        &mut self.owners
    }

    fn restart(&mut self) {
        self.fingerprint = None;
        self.listings.clear();
    }

    fn waits_for(&self, member: MemberId) -> bool {
        self.owners.chosen().contains_key(&member) && !self.listings.contains_key(&member)
    }

    fn progress(&self) -> (usize, usize) {
        (self.listings.len(), self.owners.chosen().len())
    }
}

impl QueryRound {
    /// `fingerprint_of` gives that of some local partitions, if they are in memory.
    pub fn new(
        query: Query,
        owners: Owners,
        me: MemberId,
        wall_ms: u64,
        fingerprint_of: impl Fn(&[u16]) -> Option<u64>,
    ) -> QueryRound {
        let own = owners.chosen().get(&me);
        let has_twin = owners.chosen().values().filter(|partitions| Some(*partitions) == own).count() > 1;
        let fingerprint = own.filter(|_| has_twin).and_then(|partitions| fingerprint_of(partitions));
        QueryRound { query, owners, me, wall_ms, fingerprint, listings: BTreeMap::new(), has_switched: false }
    }

    pub fn query(&self) -> &Query {
        &self.query
    }

    /// The responses required per partition (R).
    pub fn quorum(&self) -> usize {
        self.owners.needed()
    }

    /// The requests that have not been answered.
    pub fn requests(&self, operation: OperationId) -> impl Iterator<Item = (MemberId, QueryAsk)> {
        let chosen = self.owners.chosen();
        chosen.iter().filter(|(member, _)| self.waits_for(**member)).map(move |(member, partitions)| {
            let is_twin = *member != self.me && chosen.get(&self.me) == Some(partitions);
            (*member, QueryAsk { fingerprint: self.fingerprint.filter(|_| is_twin), ..self.ask(operation, partitions) })
        })
    }

    /// The requests that make the other owners keep their indexes, so that they can take over at once.
    pub fn notices(&self) -> impl Iterator<Item = (MemberId, QueryAsk)> {
        self.owners.spare().map(|member| (member, self.ask(OperationId(0), &[])))
    }

    fn ask(&self, operation: OperationId, partitions: &[u16]) -> QueryAsk {
        let share = |keys: u32| self.owners.share_of(keys as usize, partitions) as u32;
        let search = &self.query.search;
        let search = Search { limit: share(search.limit), effort: share(search.effort), ..search.clone() };
        QueryAsk { operation, search, partitions: partitions.to_vec(), wall_ms: self.wall_ms, fingerprint: None }
    }

    pub fn on_answer(&mut self, from: MemberId, answer: QueryAnswer) -> Outcome<QueryResult> {
        if !self.waits_for(from) {
            return Outcome::Pending;
        }
        let listing = match answer {
            QueryAnswer::Incomplete(partitions) if self.owners.exclude(from, &partitions) => return self.again(),
            QueryAnswer::Incomplete(_) => return Outcome::Pending,
            QueryAnswer::Listing(listing) if self.switches_from(from, &listing) => return self.again(),
            QueryAnswer::Listing(listing) => Some(listing),
            QueryAnswer::Same => None,
        };
        self.listings.insert(from, listing);
        if self.listings.len() < self.owners.chosen().len() {
            return Outcome::Pending;
        }

        // A write may have come between the fingerprint and this peer's own listing.
        let own = self.listings.get(&self.me).and_then(Option::as_ref).map(|own| own.fingerprint);
        if self.listings.values().any(Option::is_none) && (own.is_none() || own != self.fingerprint) {
            return self.again();
        }
        Outcome::Done(self.merge())
    }

    fn again(&mut self) -> Outcome<QueryResult> {
        self.restart();
        Outcome::Again
    }

    /// An owner that has just restarted or joined would list every key. Another has probably kept its indexes.
    fn switches_from(&mut self, member: MemberId, listing: &OwnerListing) -> bool {
        listing.statistics.state().is_some_and(|state| state != IndexState::Ready)
            && !std::mem::replace(&mut self.has_switched, true)
            && self.owners.avoid(|id, is_avoided| is_avoided || id == member)
    }

    fn merge(&self) -> QueryResult {
        let search = &self.query.search;
        let twins = self.listings.values().filter(|listing| listing.is_none()).count();
        // Each listing, with the number of owners for which it stands.
        let listings = self
            .listings
            .iter()
            .filter_map(|(member, listing)| Some((listing.as_ref()?, if *member == self.me { 1 + twins } else { 1 })));

        let statistics = merge_statistics(listings.clone(), self.quorum());
        let is_news = listings.clone().any(|(listing, _)| listing.is_news);
        let mut result = QueryResult { reply: Queried { statistics, ..Queried::default() }, hashes: Vec::new(), is_news };
        if result.reply.statistics.lacks_order {
            return result;
        }

        // The listings are comparable only up to the earliest end of a truncated one.
        let ends = listings.clone().filter_map(|(listing, _)| listing.end.as_ref());
        let compare = |one: &&Position, other: &&Position| search.compare(one, other);
        let end = unless_mutant!(QueryPassesShortListing, ends.min_by(compare), ends.max_by(compare));
        result.reply.end = end.cloned();

        let sightings = listings.flat_map(|(listing, owners)| listing.sightings.iter().map(move |sighting| (sighting, owners)));
        let mut sightings = Vec::from_iter(sightings);
        sightings.sort_by(|(one, _), (other, _)| search.compare(&one.position, &other.position));
        let covered =
            sightings.partition_point(|(sighting, _)| end.is_none_or(|end| search.compare(&sighting.position, end).is_le()));

        for copies in sightings[..covered].chunk_by(|(one, _), (other, _)| search.compare(&one.position, &other.position).is_eq()) {
            result.add(copies, self.quorum());
        }
        result
    }
}

impl QueryResult {
    /// Adds a key, given all its sightings at one position, each with the number of owners for which it stands.
    fn add(&mut self, copies: &[(&Sighting, usize)], quorum: usize) {
        self.reply.listed += 1;
        let (first, _) = copies[0];
        let is_everywhere =
            unless_mutant!(LoneSightingTrusted, copies.iter().map(|(_, owners)| owners).sum::<usize>() == quorum, true);
        let is_equal = unless_mutant!(QueryIgnoresHashes, copies.iter().all(|(copy, _)| copy.hash == first.hash), true);
        let is_agreed = is_everywhere && is_equal;

        // Of equal states, one verdict is enough.
        let decided = copies.iter().map(|(copy, _)| *copy).find(|copy| is_agreed && copy.verdict != Verdict::Unsure);
        if decided.is_none_or(|copy| copy.verdict == Verdict::Yes) {
            let position = decided.unwrap_or(first).position.clone();
            self.reply.candidates.push(Candidate { position, is_match: decided.is_some(), found: None });
            self.hashes.push(is_agreed.then_some(first.hash));
        }
    }
}

/// Each key has been counted by `quorum` owners.
fn merge_statistics<'a>(listings: impl Iterator<Item = (&'a OwnerListing, usize)>, quorum: usize) -> Statistics {
    let mut all = listings.flat_map(|(listing, owners)| std::iter::repeat_n(&listing.statistics, owners));
    let mut total = all.next().cloned().unwrap_or_default();
    for other in all {
        total.keys = total.keys.saturating_add(other.keys);
        total.lacks_order |= other.lacks_order;
        for (index, other) in total.indexes.iter_mut().zip(&other.indexes) {
            index.state = index.state.max(other.state);
            index.size = index.size.saturating_add(other.size);
            index.ranks = index.ranks.zip(other.ranks).map(|(ranks, other)| ranks.union(other));
        }
    }

    total.keys = total.keys.div_ceil(quorum as u64);
    total.indexes.iter_mut().for_each(|index| index.size = index.size.div_ceil(quorum as u64));
    total
}
