//! Quorum read: query R owners, merge their responses, fetch missing values, respond, and repair stale replicas.
//!
//! With fewer than R live owners, fallback nodes count towards R, but only if a value is found (Dynamo, §4.6). They hold nothing
//! but hints, so **reporting a key or leaf as absent requires R complete owners**. Otherwise the result is *unreachable*, never
//! *not found*. An incomplete owner (one that has lost data) counts like a fallback node.
//!
//! If the coordinator is an owner and its entry is available immediately, it reads locally first and sends the others a digest
//! read. Usually they match and respond with just `Agreed`. Resolving a mismatch needs causal contexts as well as live versions, so
//! the replicas that matched are then queried again for their contexts.
//!
//! A *partial* read needs only a selection of a collection. A dot never changes its path, so merging the covered versions of each
//! response gives the covered versions of the whole merge. That is not enough if they may belong to one of several whole siblings.

use super::{Effects, Outcome};
use crate::broken::mutant;
use crate::message::{Agreed, Apply, Fetch, FetchMode, Fetched, OperationId, PartialFetch};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::vclock::version::Version;
use crate::vclock::{
    Dot, DotSet, Entry, ExpiresAt, Kind, Path, Selection, Totals, Whole, has_rivals_anywhere, pack, pack_without_values, unpack,
};
use bytes::Bytes;
use smallvec::SmallVec;
use std::sync::Arc;

/// The reachability of a key's replicas, from the coordinator's view.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReadTargets {
    /// The owners.
    pub owners: RankedOwners,
    /// Live fallback nodes in preference list order. Needed only while an owner is down, or for a session read.
    pub stand_ins: Vec<MemberId>,
}

/// The owners of a key, each with its responsiveness.
pub type RankedOwners = SmallVec<(MemberId, Responsiveness), 3>;

/// An owner's responsiveness, ordered best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Responsiveness {
    /// Responding normally.
    Quick,
    /// Responses are overdue.
    Slow,
    /// Unreachable.
    Down,
}

/// An in-flight read.
#[derive(Debug)]
pub struct Read {
    key: Bytes,
    filter: ReadFilter,
    needed: usize,
    /// The owners in query order, followed by the fallback nodes.
    replicas: Vec<Replica>,
    /// Dots that the result must have seen, for session guarantees.
    must_see: DotSet,
    /// Digest of the local entry, which is then in `replicas[0]`. 0 disables digest reads.
    hash: u64,
    /// Makes the read partial.
    selection: Option<Arc<Selection>>,
    /// True if a response to a partial read had whole values that are siblings.
    has_met_rivals: bool,
    /// True if only complete owners count towards the quorum, even when a value is found.
    is_strict: bool,
}

/// The result of a local read on a coordinator that owns the key.
#[derive(Clone, Debug)]
pub struct LocalRead {
    /// The entry, with its context filled from the partition clock.
    pub entry: Entry,
    /// Hash of the live state; 0 if there is none.
    pub hash: u64,
    /// True if the local store has lost no data.
    pub complete: bool,
}

/// Selects the unexpired versions at or below a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadFilter {
    /// The path.
    pub path: Path,
    /// The time at which expiry is evaluated (milliseconds since 1970).
    pub wall_ms: u64,
}

#[derive(Debug)]
struct Replica {
    member: MemberId,
    is_owner: bool,
    responsiveness: Responsiveness,
    /// Time (monotonic milliseconds) and mode of the first request, if any.
    request: Option<(u64, FetchMode)>,
    response: Option<Response>,
}

#[derive(Debug)]
struct Response {
    /// `None` for a digest match with the local entry.
    entry: Option<Box<Entry>>,
    mode: FetchMode,
    /// True if the response counts towards "not found".
    complete: bool,
}

/// The merged result of a read.
#[derive(Debug)]
pub struct Merged {
    /// The merge of all responses. Owners contribute filled contexts.
    pub entry: Entry,
    /// Number of replicas that responded.
    pub answered: u8,
    /// How many of them held exactly the merged versions.
    pub agreed: u8,
    /// Number of responses from fallback nodes and incomplete owners; 0 if enough complete owners responded.
    pub stood_in: u8,
    /// Stale owners, which need read repair.
    pub behind: Vec<MemberId>,
}

/// Why a read failed, for error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFailure {
    /// Too few replicas can be reached.
    TooFew {
        /// Responses received.
        answered: usize,
        /// Responses required.
        needed: usize,
    },
    /// Enough replicas responded, but too few are complete owners, and their data does not qualify as found.
    Unsure {
        /// Responses from complete owners.
        complete: usize,
        /// Complete owners required for "not found".
        needed: usize,
    },
    /// No reachable owner has caught up with the session.
    SessionAhead,
}

/// The conclusion that a set of responses supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// A value exists.
    Found,
    /// No value exists.
    Missing,
    /// The responses are inconclusive.
    Unreachable,
}

impl ReadFilter {
    /// Evaluates the merged responses of `complete` complete owners and `others` other replicas against a quorum of `needed`.
    ///
    /// "Not found" requires `needed` complete owners. A quorum with at least one complete owner may return any value. A quorum with
    /// none may return only a plain value, because fallback nodes may hold just part of a document or of a set of siblings.
    pub fn verdict(&self, merged: &Entry, (complete, others): (usize, usize), needed: usize) -> Verdict {
        let is_visible = self.any_visible(merged);
        let is_plain = is_plain_value(merged.live());
        verdict(is_visible, is_plain, complete, others, needed)
    }

    /// True if any version of the entry is part of the result.
    pub fn any_visible(&self, entry: &Entry) -> bool {
        let expiries = entry.expiries();
        entry.live().iter().any(|version| self.is_visible(version, expiries.of(version)))
    }

    /// True if a live version with this effective expiry is part of the result.
    pub(super) fn is_visible(&self, version: &Version, expires_at: ExpiresAt) -> bool {
        self.selects(version) && version.kind != Kind::Term && !expires_at.has_passed(self.wall_ms)
    }

    /// True if a version is at or below the path, or is an array with a value there.
    pub(super) fn selects(&self, version: &Version) -> bool {
        self.path.contains(&version.path) || version.array_element(&self.path).is_some()
    }
}

/// The rule behind [`ReadFilter::verdict`].
pub(super) fn verdict(is_visible: bool, is_plain: bool, complete: usize, others: usize, needed: usize) -> Verdict {
    match (complete >= needed, is_visible) {
        (true, true) => Verdict::Found,
        (true, false) => Verdict::Missing,
        (false, true) if complete + others >= needed && (complete > 0 || is_plain) => Verdict::Found,
        (false, _) => Verdict::Unreachable,
    }
}

/// True for one whole value, with or without deadlines.
fn is_plain_value(versions: &[Version]) -> bool {
    matches!(versions, [value, rest @ ..] if value.is_plain() && rest.iter().all(Version::is_key_expiry))
}

impl Read {
    /// Creates a read that needs `needed` responses from owners or fallback nodes. `me` is queried first if it is an owner, then
    /// the others by responsiveness, with ties in the given order.
    pub fn new(
        (key, filter): (Bytes, ReadFilter),
        targets: ReadTargets,
        (mut needed, must_see): (usize, DotSet),
        me: MemberId,
    ) -> Read {
        let ReadTargets { mut owners, stand_ins: fallbacks } = targets;
        owners.sort_by_key(|(owner, responsiveness)| (*responsiveness == Responsiveness::Down, *owner != me, *responsiveness));

        let mut replicas = Vec::with_capacity(owners.len() + fallbacks.len());
        for (member, responsiveness) in owners {
            replicas.push(Replica { member, is_owner: true, responsiveness, request: None, response: None });
        }
        replicas.extend(fallbacks.into_iter().map(fallback));

        mutant!(ReadOneLess, needed = needed.max(2) - 1);
        Read { key, filter, needed, replicas, must_see, hash: 0, selection: None, has_met_rivals: false, is_strict: false }
    }

    /// Makes the read partial. Its result must then not be applied to a replica. Call this before [`Read::begin`].
    pub(crate) fn select(&mut self, selection: Arc<Selection>) {
        self.selection = Some(selection);
    }

    /// Counts only complete owners towards the quorum.
    pub(crate) fn require_owners(&mut self) {
        self.is_strict = true;
    }

    /// False for a part that may have whole siblings, and for a sample whose witness may not represent the omitted versions. A
    /// witness is known to be live only if every response contains it.
    pub(crate) fn is_representative(&self, merged: &Merged) -> bool {
        if self.may_have_rivals(merged) {
            return false;
        }
        let Some(selection) = self.selection.as_deref().filter(|selection| selection.is_sample()) else { return true };

        let witnesses = |entry: &Entry| -> Vec<Dot> {
            entry.live().iter().filter(|version| !selection.covers(&version.path)).map(|version| version.dot).collect()
        };
        let expected = witnesses(&merged.entry);
        self.responses().all(|(_, response)| witnesses(self.entry_of(response)) == expected)
            && Totals::of(&merged.entry).is_uniform()
    }

    /// A replica that has rivals sends all versions. One that lacks a leaf of a whole value may have its rival instead.
    fn may_have_rivals(&self, merged: &Merged) -> bool {
        mutant!(PartIgnoresRivals, return false);
        let lacks_leaf = |(_, response): (&Replica, &Response)| {
            let dots: DotSet = self.entry_of(response).dots().collect();
            merged.entry.live().iter().any(|version| version.whole != Whole::NONE && !dots.contains(version.dot))
        };
        self.has_met_rivals || (self.differ() && self.responses().any(lacks_leaf))
    }

    /// True if all responses but the local one were digest matches.
    pub(crate) fn is_unanimous(&self) -> bool {
        self.responses().skip(1).all(|(_, response)| response.entry.is_none())
    }

    /// True if this replica has responded, and with the merged versions.
    pub(crate) fn is_current(&self, member: MemberId, merged: &Merged) -> bool {
        self.responses().any(|(replica, _)| replica.member == member) && !merged.behind.contains(&member)
    }

    /// Reduces a response to the covered versions, unless it is a sample. The others stay in its context, for session guarantees.
    #[inline]
    fn restrict(&mut self, entry: Entry) -> Box<Entry> {
        self.has_met_rivals |= self.selection.is_some() && has_rivals_anywhere(entry.live());
        let Some(selection) = self.selection.as_deref().filter(|selection| !selection.is_sample()) else { return Box::new(entry) };

        let (versions, mut context) = entry.split();
        let (covered, others): (Vec<Version>, Vec<Version>) =
            versions.into_iter().partition(|version| selection.covers(&version.path));
        context.union_with(&others.iter().map(|version| version.dot).collect());
        Box::new(Entry::new(covered, context))
    }

    /// Requests the key from a replica. `hash` is the digest of the local entry.
    #[inline]
    fn fetch(&self, member: MemberId, id: OperationId, mode: FetchMode, hash: u64, effects: &mut Effects) {
        let fetch = Fetch { operation: id, key: self.key.clone(), mode, hash: if mode == FetchMode::Dots { hash } else { 0 } };
        match self.selection.clone() {
            None => effects.send(member, PeerMessage::Fetch(fetch)),
            Some(selection) => effects.partial_fetches.push((member, PartialFetch { fetch, selection })),
        }
    }

    /// The key that is read.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The first value of the local entry, if it has been read.
    pub fn local_value(&self) -> Option<&[u8]> {
        let local = self.replicas.first()?.response.as_ref()?.entry.as_ref()?;
        local.live().first().map(|version| &version.value[..])
    }

    /// Updates the time at which expiry is evaluated (milliseconds since 1970). A version that expires during the read is hidden,
    /// so it must not count as found.
    pub fn set_wall_time(&mut self, wall_ms: u64) {
        self.filter.wall_ms = wall_ms;
    }

    /// Starts the read with the local entry, if available, and queries enough other replicas for the quorum.
    pub fn begin(&mut self, id: OperationId, now_ms: u64, local: Option<LocalRead>, effects: &mut Effects) -> Outcome<Merged> {
        // A coordinator that is an owner is sorted first.
        if let Some(LocalRead { entry, hash, complete }) = local
            && !self.replicas.is_empty()
        {
            // A digest match carries no context, so it cannot satisfy a session that is ahead of the local entry.
            let satisfies_session = self.must_see.is_empty() || is_seen(&self.must_see, &entry);
            self.hash = if satisfies_session { hash } else { 0 };

            let entry = self.restrict(entry);
            let replica = &mut self.replicas[0];
            replica.request = Some((now_ms, FetchMode::Full));
            replica.response = Some(Response { entry: Some(entry), mode: FetchMode::Full, complete });
        }

        self.advance(id, now_ms, effects)
    }

    /// Resends outstanding requests and queries one more owner.
    pub fn resend(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) {
        for replica in self.replicas.iter().filter(|replica| replica.response.is_none()) {
            if let Some((_, mode)) = replica.request {
                self.fetch(replica.member, id, mode, self.hash, effects);
            }
        }

        self.query_next_owner(id, now_ms, effects);
        self.fetch_values(id, self.missing_values(&self.merge()), effects);
    }

    /// Handles a change in reachability, by querying other replicas or finishing with the responses so far.
    pub fn update_targets(
        &mut self,
        id: OperationId,
        now_ms: u64,
        targets: &ReadTargets,
        effects: &mut Effects,
    ) -> Outcome<Merged> {
        for replica in &mut self.replicas {
            replica.responsiveness = match targets.owners.iter().find(|(member, _)| *member == replica.member) {
                Some((_, responsiveness)) => *responsiveness,
                None if targets.stand_ins.contains(&replica.member) => Responsiveness::Quick,
                None => Responsiveness::Down,
            };
        }

        for member in &targets.stand_ins {
            if !self.replicas.iter().any(|replica| replica.member == *member) {
                self.replicas.push(fallback(*member));
            }
        }

        self.advance(id, now_ms, effects)
    }

    /// Hedges by querying one more owner, if there is one.
    pub fn query_next_owner(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) {
        if let Some(index) = self.next_owner() {
            self.query(index, id, now_ms, effects);
        }
    }

    /// True if a reachable owner has not been queried yet.
    pub fn has_next_owner(&self) -> bool {
        self.next_owner().is_some()
    }

    /// Owners with an outstanding request, and when it was sent (monotonic milliseconds).
    pub fn waits_for(&self) -> impl Iterator<Item = (MemberId, u64)> {
        let outstanding = self.replicas.iter().filter(|replica| replica.is_owner && replica.is_outstanding());
        outstanding.filter_map(|replica| replica.request.map(|(since, _)| (replica.member, since)))
    }

    /// Latency of a response arriving now from `member` (milliseconds), or `None` unless it is that member's first.
    pub fn took_ms(&self, member: MemberId, now_ms: u64) -> Option<u64> {
        let replica = self.replicas.iter().find(|replica| replica.member == member && replica.response.is_none())?;
        replica.request.map(|(since, _)| now_ms.saturating_sub(since))
    }

    /// Handles a replica's response.
    pub fn on_fetched(
        &mut self,
        id: OperationId,
        now_ms: u64,
        (from, fetched): (MemberId, &Fetched),
        effects: &mut Effects,
    ) -> Outcome<Merged> {
        // An empty response means that the owner holds the key but cannot read it. An undecodable one is treated the same.
        let entry = if fetched.entry.is_empty() { None } else { unpack(&fetched.entry).ok() };
        let entry = entry.map(|entry| self.restrict(entry));

        let Some(replica) = self.replicas.iter_mut().find(|replica| replica.member == from && replica.request.is_some()) else {
            return Outcome::Pending;
        };
        let Some(entry) = entry else {
            if replica.response.is_none() {
                replica.responsiveness = Responsiveness::Down;
            }
            return self.advance(id, now_ms, effects);
        };

        // A fallback node or an owner that has lost data cannot prove that a key is absent.
        let mut complete = replica.is_owner && fetched.complete;
        mutant!(IncompleteCounts, complete = replica.is_owner);
        mutant!(StandInAbsence, complete = !replica.is_owner || fetched.complete);
        let response = Response { entry: Some(entry), mode: fetched.mode, complete };
        match &mut replica.response {
            // A late dots-only response must not replace a full one.
            Some(old) if old.mode == FetchMode::Full && response.mode == FetchMode::Dots => return Outcome::Pending,
            slot => *slot = Some(response),
        }

        if self.hash != 0 && self.differ() {
            self.query_contexts(id, now_ms, effects);
        }
        self.advance(id, now_ms, effects)
    }

    /// Handles a digest match.
    pub fn on_digest_match(&mut self, now_ms: u64, (from, agreed): (MemberId, Agreed), effects: &mut Effects) -> Outcome<Merged> {
        // Only owners get digest reads. Ignore the match if more has been requested since.
        if let Some(replica) = self.replicas.iter_mut().find(|replica| replica.member == from)
            && matches!(replica.request, Some((_, FetchMode::Dots)))
            && replica.response.is_none()
            && self.hash != 0
        {
            replica.response = Some(Response { entry: None, mode: FetchMode::Dots, complete: agreed.complete });
        }

        self.advance(agreed.operation, now_ms, effects)
    }

    /// True if two responses have different live versions.
    fn differ(&self) -> bool {
        let mut entries = self.responses().map(|(_, response)| self.entry_of(response));
        entries.next().is_some_and(|first| entries.any(|entry| !same_dots(first, entry)))
    }

    /// Requests contexts from replicas whose digest matched or is pending. They may have superseded a version that another replica
    /// still holds.
    fn query_contexts(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) {
        self.hash = 0;

        let has_entry = |replica: &Replica| replica.response.as_ref().is_some_and(|response| response.entry.is_some());
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            if !has_entry(replica) && matches!(replica.request, Some((_, FetchMode::Dots))) {
                replica.response = None;
                replica.request = Some((now_ms, FetchMode::Dots));
                self.fetch(self.replicas[index].member, id, FetchMode::Dots, 0, effects);
            }
        }
    }

    /// Called at the deadline. Returns the responses so far, merged, if they suffice.
    pub fn partial_result(&self) -> Option<Merged> {
        let merged = self.merge();
        let is_conclusive = self.verdict(&merged) != Verdict::Unreachable;
        (is_conclusive && self.missing_values(&merged).is_empty() && self.session_is_seen(&merged)).then(|| self.finish(merged))
    }

    /// Why the read has no result yet.
    pub fn failure(&self) -> ReadFailure {
        let (complete, others) = self.counts();
        let needed = self.needed;
        match (complete >= needed, complete + others >= needed) {
            (true, _) => ReadFailure::SessionAhead,
            (false, true) => ReadFailure::Unsure { complete, needed },
            (false, false) => ReadFailure::TooFew { answered: complete + others, needed },
        }
    }

    /// True if every reachable replica has responded, so waiting cannot help.
    pub fn is_exhausted(&self) -> bool {
        let has_candidates =
            self.replicas.iter().any(Replica::is_outstanding) || self.next_owner().or_else(|| self.next_fallback()).is_some();

        let (complete, others) = self.counts();
        // A missing value is worth waiting for only if the quorum is met and a holder is reachable.
        let holders = || self.holders(self.missing_values(&self.merge()));
        let waits_for_value =
            complete + others >= self.needed && holders().iter().any(|holder| holder.responsiveness != Responsiveness::Down);

        !has_candidates && !waits_for_value
    }

    fn advance(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) -> Outcome<Merged> {
        let (complete, others) = self.counts();
        if complete < self.needed {
            self.query_quorum(id, now_ms, effects);
        }

        // Fallback nodes and incomplete owners do not fill the quorum while an owner may still respond.
        let waits = complete < self.needed && (complete + others < self.needed || self.waits_for().next().is_some());
        if waits {
            return Outcome::Pending;
        }

        let merged = self.merge();
        let missing = self.missing_values(&merged);
        if !missing.is_empty() {
            self.fetch_values(id, missing, effects);
            return Outcome::Pending;
        }

        if self.verdict(&merged) != Verdict::Unreachable && self.session_is_seen(&merged) {
            return Outcome::Done(self.finish(merged));
        }

        if self.replicas.iter().any(Replica::is_outstanding) {
            return Outcome::Pending;
        }
        if let Some(index) = self.next_owner().or_else(|| self.next_fallback()) {
            self.query(index, id, now_ms, effects);
        }
        Outcome::Pending
    }

    /// Queries replicas until usable responses plus outstanding requests can meet the quorum.
    fn query_quorum(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) {
        let (complete, others) = self.counts();
        let mut outstanding_owners = self.waits_for().count();
        let mut outstanding = self.replicas.iter().filter(|replica| replica.is_outstanding()).count();

        loop {
            let next = if complete + outstanding_owners < self.needed { self.next_owner() } else { None };
            let next = match next {
                None if complete + others + outstanding < self.needed => self.next_fallback(),
                next => next,
            };
            let Some(index) = next else { return };

            outstanding_owners += usize::from(self.replicas[index].is_owner);
            outstanding += 1;
            self.query(index, id, now_ms, effects);
        }
    }

    fn next_owner(&self) -> Option<usize> {
        self.replicas.iter().position(|replica| replica.is_owner && replica.can_query())
    }

    /// Fallback nodes are queried when too few owners are live, or when the session is ahead of all live owners. Hints may be
    /// undelivered even after all owners are back.
    fn next_fallback(&self) -> Option<usize> {
        let is_up =
            |replica: &&Replica| replica.is_owner && (replica.responsiveness != Responsiveness::Down || replica.response.is_some());
        let up = self.replicas.iter().filter(is_up).count();
        let wanted = up < self.needed || self.counts().0 < self.needed || self.is_behind_session();
        if !wanted {
            return None;
        }

        self.replicas.iter().position(|replica| !replica.is_owner && replica.can_query())
    }

    fn query(&mut self, index: usize, id: OperationId, now_ms: u64, effects: &mut Effects) {
        // One owner sends values, the others only dots. Fallback nodes always send values: they hold little, and may have the only
        // copy.
        let has_full = self.replicas.iter().any(|replica| match (&replica.response, replica.request) {
            (Some(response), _) => response.mode == FetchMode::Full,
            (None, Some((since, mode))) => mode == FetchMode::Full && replica.is_outstanding() && since == now_ms,
            (None, None) => false,
        });

        let replica = &mut self.replicas[index];
        let mode = if has_full && replica.is_owner { FetchMode::Dots } else { FetchMode::Full };
        replica.request = Some((now_ms, mode));
        self.fetch(self.replicas[index].member, id, mode, self.hash, effects);
    }

    /// Response counts: (complete owners, others).
    fn counts(&self) -> (usize, usize) {
        let mut complete = 0;
        let mut others = 0;
        for response in self.replicas.iter().filter_map(|replica| replica.response.as_ref()) {
            if response.complete {
                complete += 1;
            } else {
                others += 1;
            }
        }
        (complete, others)
    }

    fn verdict(&self, merged: &Entry) -> Verdict {
        match self.counts() {
            // A partial read cannot show that the value is plain.
            (0, _) if self.selection.is_some() => Verdict::Unreachable,
            (complete, _) if self.is_strict => self.filter.verdict(merged, (complete, 0), self.needed),
            counts => self.filter.verdict(merged, counts, self.needed),
        }
    }

    fn responses(&self) -> impl Iterator<Item = (&Replica, &Response)> {
        self.replicas.iter().filter_map(|replica| Some((replica, replica.response.as_ref()?)))
    }

    /// The entry of a response; for a digest match, the local entry.
    fn entry_of<'a>(&'a self, response: &'a Response) -> &'a Entry {
        let local = || self.replicas.first().and_then(|local| local.response.as_ref()?.entry.as_deref());
        response.entry.as_deref().or_else(local).expect("only a replica that matches the coordinator omits its entry")
    }

    fn merge(&self) -> Entry {
        let mut entries = self.responses().filter_map(|(_, response)| response.entry.as_deref());
        let mut merged = entries.next().cloned().unwrap_or_default();
        for entry in entries {
            merged.merge_with(entry);
        }
        merged
    }

    /// Live dots whose values have not been received.
    fn missing_values(&self, merged: &Entry) -> Vec<Dot> {
        let full = || self.responses().map(|(_, response)| response).filter(|response| response.mode == FetchMode::Full);
        mutant!(
            ValuesMissing,
            if full().next().is_some() {
                return Vec::new();
            }
        );

        if full().any(|response| same_dots(self.entry_of(response), merged)) {
            return Vec::new();
        }

        let with_values: DotSet = full().flat_map(|response| self.entry_of(response).dots()).collect();
        merged.dots().filter(|dot| !with_values.contains(*dot)).collect()
    }

    /// Replicas that together have these values, preferring the most responsive.
    fn holders(&self, mut missing: Vec<Dot>) -> Vec<&Replica> {
        if missing.is_empty() {
            return Vec::new();
        }

        let mut candidates: Vec<_> = self.responses().filter(|(_, response)| response.mode == FetchMode::Dots).collect();
        candidates.sort_by_key(|(replica, _)| replica.responsiveness);

        let mut holders = Vec::new();
        for (replica, response) in candidates {
            let held: DotSet = self.entry_of(response).dots().collect();
            let count = missing.len();
            missing.retain(|dot| !held.contains(*dot));
            if missing.len() < count {
                holders.push(replica);
            }
        }
        holders
    }

    fn fetch_values(&self, id: OperationId, missing: Vec<Dot>, effects: &mut Effects) {
        let wants_values = |fetch: &Fetch| fetch.operation == id && fetch.mode == FetchMode::Full;
        let is_value_fetch = |message: &PeerMessage| matches!(message, PeerMessage::Fetch(fetch) if wants_values(fetch));

        for holder in self.holders(missing) {
            let is_requested = effects.sends.iter().any(|(to, message)| to.contains(&holder.member) && is_value_fetch(message))
                || effects.partial_fetches.iter().any(|(to, partial)| *to == holder.member && wants_values(&partial.fetch));
            if !is_requested {
                self.fetch(holder.member, id, FetchMode::Full, 0, effects);
            }
        }
    }

    fn is_behind_session(&self) -> bool {
        self.has_session() && !self.session_is_seen(&self.merge())
    }

    /// True if the read must satisfy a session context.
    pub fn has_session(&self) -> bool {
        !self.must_see.is_empty()
    }

    fn session_is_seen(&self, merged: &Entry) -> bool {
        mutant!(SessionUnchecked, return true);
        !self.has_session() || is_seen(&self.must_see, merged)
    }

    fn finish(&self, merged: Entry) -> Merged {
        let (complete, others) = self.counts();
        let fallbacks_used = if complete >= self.needed { 0 } else { others };
        let counts = |response: &Response| response.complete || fallbacks_used > 0;
        let agrees = |response: &Response| same_dots(self.entry_of(response), &merged);
        let behind = self.responses().filter(|(replica, response)| replica.is_owner && !agrees(response));

        Merged {
            answered: (complete + fallbacks_used) as u8,
            agreed: self.responses().filter(|(_, response)| counts(response) && agrees(response)).count() as u8,
            stood_in: fallbacks_used as u8,
            behind: behind.map(|(replica, _)| replica.member).collect(),
            entry: merged,
        }
    }
}

impl Replica {
    fn is_outstanding(&self) -> bool {
        self.request.is_some() && self.response.is_none() && self.responsiveness != Responsiveness::Down
    }

    fn can_query(&self) -> bool {
        self.request.is_none() && self.responsiveness != Responsiveness::Down
    }
}

fn fallback(member: MemberId) -> Replica {
    Replica { member, is_owner: false, responsiveness: Responsiveness::Quick, request: None, response: None }
}

/// Read repair: sends the merged entry to stale owners as an ordinary `Apply`.
pub fn repair(key: &Bytes, merged: &Merged, operation: OperationId, effects: &mut Effects) {
    if merged.behind.is_empty() {
        return;
    }

    let mut entry = pack(&merged.entry);
    mutant!(RepairBare, entry = pack_without_values(&merged.entry));
    mutant!(
        RepairPicks,
        if let Some(newest) = merged.entry.live().iter().max_by_key(|version| version.time) {
            let mut context = merged.entry.context().clone();
            context.extend(merged.entry.dots());
            entry = pack(&Entry::new(vec![newest.clone()], context));
        }
    );

    let apply = Apply::new(operation, key.clone(), entry);
    effects.send_to_all(merged.behind.iter().copied().collect(), PeerMessage::Apply(apply));
}

/// True if an entry has seen all of these dots.
fn is_seen(dots: &DotSet, entry: &Entry) -> bool {
    let mut unseen = dots.clone();
    unseen.subtract(entry.context());
    if !unseen.is_empty() {
        unseen.subtract(&entry.dots().collect());
    }
    unseen.is_empty()
}

fn same_dots(a: &Entry, b: &Entry) -> bool {
    a.live().len() == b.live().len() && a.dots().eq(b.dots())
}

#[cfg(test)]
mod tests;
