//! The `why` request: explains a read's result by querying all reachable members and comparing their versions.

use super::read::{ReadFilter, Verdict, verdict};
use super::{Effects, Outcome};
use crate::limits::WHY_VERSIONS_MAX;
use crate::message::{
    Choice, Fetch, FetchMode, Fetched, Held, Manifest, OperationId, QuorumOutcomes, ReadOutcome, ReplicaDiagnostics, VersionReport,
    VersionStatus,
};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::vclock::version::Version;
use crate::vclock::{Actor, Dot, DotSet, Entry, Expiries, Kind, Path, Typed, render, unpack, without_markers};
use bytes::Bytes;
use std::collections::BTreeMap;

/// An in-flight `why` request.
#[derive(Debug)]
pub struct WhyQuery {
    key: Bytes,
    filter: ReadFilter,
    /// The owners in order, then the other members.
    members: Vec<MemberId>,
    owners: usize,
    /// Members with an outstanding request.
    pending: Vec<MemberId>,
    responses: BTreeMap<MemberId, Response>,
}

#[derive(Debug)]
struct Response {
    /// `None` if the member holds the key but cannot read it.
    entry: Option<Entry>,
    complete: bool,
    diagnostics: ReplicaDiagnostics,
}

/// The result of a `why` request.
#[derive(Debug)]
pub struct WhyReport {
    /// Each member's state, in the order given; `None` if it did not respond.
    pub held: Vec<Option<Held>>,
    /// The versions at and below the path.
    pub versions: Vec<VersionReport>,
    /// Number of versions omitted from the list.
    pub more: u32,
    /// The result that a read would return for each R.
    pub quorums: Vec<QuorumOutcomes>,
}

/// A member whose response has a readable entry.
struct Responder<'a> {
    member: MemberId,
    entry: &'a Entry,
    /// True for an owner that has lost no data.
    complete: bool,
}

/// A version, with bitmasks of the replicas on which it is live and superseded.
struct VersionPresence<'a> {
    version: &'a Version,
    live: u64,
    superseded: u64,
}

impl VersionPresence<'_> {
    /// True if the version survives a merge of these replicas. Superseded overrides live, which overrides unknown.
    fn is_live_among(&self, replicas: u64) -> bool {
        self.live & replicas != 0 && self.superseded & replicas == 0
    }
}

impl WhyQuery {
    /// Creates a request to all live `members`, of which the first `owners` are the owners.
    pub fn new(
        (key, filter): (Bytes, ReadFilter),
        (members, owners): (Vec<MemberId>, usize),
        is_live: impl Fn(MemberId) -> bool,
    ) -> WhyQuery {
        let pending = members.iter().copied().filter(|member| is_live(*member)).collect();
        WhyQuery { key, filter, members, owners, pending, responses: BTreeMap::new() }
    }

    /// True if no response is outstanding.
    pub fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// The key.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The owners, then the others.
    pub fn members(&self) -> (&[MemberId], &[MemberId]) {
        self.members.split_at(self.owners)
    }

    /// Sends or resends the request to members that have not responded.
    pub fn send(&self, id: OperationId, effects: &mut Effects) {
        for member in &self.pending {
            let fetch = Fetch { operation: id, key: self.key.clone(), mode: FetchMode::Explain, hash: 0 };
            effects.send(*member, PeerMessage::Fetch(fetch));
        }
    }

    /// Handles a member's response.
    pub fn on_fetched(&mut self, from: MemberId, fetched: &Fetched) -> Outcome<()> {
        let entry = if fetched.entry.is_empty() { None } else { unpack(&fetched.entry).ok() };
        let is_owner = self.members[..self.owners].contains(&from);
        if self.pending.contains(&from) {
            let diagnostics = fetched.holding.as_deref().cloned().unwrap_or_default();
            self.responses.insert(from, Response { entry, complete: fetched.complete && is_owner, diagnostics });
        }

        self.stop_waiting_for(from)
    }

    /// Stops waiting for a member.
    pub fn stop_waiting_for(&mut self, member: MemberId) -> Outcome<()> {
        self.pending.retain(|pending| *pending != member);
        if self.pending.is_empty() { Outcome::Done(()) } else { Outcome::Pending }
    }

    /// The result so far. `author` maps an actor to its member.
    pub fn report(&self, author: impl Fn(Actor) -> Option<MemberId>) -> WhyReport {
        let presence = self.version_presence();
        let is_needed = |version: &Version| self.filter.selects(version) || version.is_key_expiry();
        let mut shown: Vec<&VersionPresence<'_>> = presence.iter().filter(|presence| is_needed(presence.version)).collect();
        let state = live_state(&shown);

        // Markers show only in the expiries of their values.
        let all = state_of(shown.iter().map(|presence| presence.version));
        let data: DotSet = without_markers(all.live()).map(|version| version.dot).collect();
        shown.retain(|presence| data.contains(presence.version.dot));

        let statuses = statuses(&shown, &state, self.filter.wall_ms);
        let listed = shown.iter().zip(statuses);
        let versions: Vec<VersionReport> =
            listed.map(|(presence, (status, concurrent))| self.describe(presence, &state, status, concurrent, &author)).collect();

        WhyReport {
            held: self.members.iter().map(|member| self.responses.get(member).map(replica_state)).collect(),
            more: (shown.len() - versions.len()) as u32,
            versions,
            quorums: (1..=self.owners).map(|r| QuorumOutcomes { r: r as u8, choices: self.choices(r, &presence) }).collect(),
        }
    }

    /// Members with a readable response, in order, omitting non-owners that hold nothing. The index is the member's bit in the
    /// masks.
    fn responders(&self) -> Vec<Responder<'_>> {
        let contribution = |(index, member): (usize, &MemberId)| {
            let response = self.responses.get(member)?;
            let entry = response.entry.as_ref()?;
            (index < self.owners || !entry.is_empty()).then_some(Responder { member: *member, entry, complete: response.complete })
        };
        self.members.iter().enumerate().filter_map(contribution).take(u64::BITS as usize).collect()
    }

    /// Every version on any replica, in (path, dot) order.
    fn version_presence(&self) -> Vec<VersionPresence<'_>> {
        let responders = self.responders();
        let mut presence: BTreeMap<(&Path, Dot), VersionPresence<'_>> = BTreeMap::new();
        for (bit, Responder { entry, .. }) in responders.iter().enumerate() {
            for version in entry.live() {
                let slot = presence.entry((&version.path, version.dot));
                slot.or_insert(VersionPresence { version, live: 0, superseded: 0 }).live |= 1 << bit;
            }
        }

        let mut presence: Vec<VersionPresence<'_>> = presence.into_values().collect();
        for (bit, Responder { entry, .. }) in responders.iter().enumerate() {
            for candidate in &mut presence {
                if candidate.live & (1 << bit) == 0 && entry.context().contains(candidate.version.dot) {
                    candidate.superseded |= 1 << bit;
                }
            }
        }
        presence
    }

    fn describe(
        &self,
        presence: &VersionPresence<'_>,
        state: &Entry,
        status: VersionStatus,
        concurrent: Vec<Dot>,
        author: impl Fn(Actor) -> Option<MemberId>,
    ) -> VersionReport {
        let responders = self.responders();
        let members_in = |mask: u64| {
            let members = responders.iter().enumerate().filter(move |(bit, _)| mask & (1 << bit) != 0);
            members.map(|(_, responder)| responder.member).collect::<Vec<_>>()
        };

        let version = presence.version;
        VersionReport {
            dot: version.dot,
            author: author(version.dot.actor),
            path: version.path.to_text(),
            kind: version.kind as u8,
            bytes: value_bytes(version) as u32,
            wall_ms: version.time.wall_ms(),
            expiry_ms: Expiries::at(state.live(), &version.path).of(version).to_stored(),
            held_by: members_in(presence.live),
            status,
            superseded_at: members_in(presence.superseded),
            concurrent,
        }
    }

    /// The result of a read for every combination of `r` owners that responded.
    fn choices(&self, r: usize, presence: &[VersionPresence<'_>]) -> Vec<Choice> {
        let responders = self.responders();
        let owners: Vec<usize> =
            (0..responders.len()).filter(|bit| self.members[..self.owners].contains(&responders[*bit].member)).collect();

        // The masks index the owners that responded, which come first in `responders`.
        let mut masks: Vec<u64> = (0..1_u64 << owners.len()).filter(|mask| mask.count_ones() as usize == r).collect();
        let mut empty_members = Vec::new();
        if owners.len() < r {
            let all = (0..responders.len()).take(r).fold(0, |mask, bit| mask | 1 << bit);
            // A fallback node without a hint also counts as a response.
            let holds_nothing = |member: &&MemberId| {
                self.responses.contains_key(*member) && !responders.iter().any(|responder| responder.member == **member)
            };
            let missing = r.saturating_sub(responders.len());
            empty_members.extend(self.members[self.owners..].iter().filter(holds_nothing).take(missing).copied());
            masks = vec![all];
        }

        let all_mask = (0..responders.len()).fold(0_u64, |mask, bit| mask | 1 << bit);
        let all = self.live_among(all_mask, presence);

        let choice = |mask: u64| {
            let chosen =
                || responders.iter().enumerate().filter(move |(bit, _)| mask & (1 << bit) != 0).map(|(_, responder)| responder);
            let complete = chosen().filter(|responder| responder.complete).count();
            let others = chosen().count() - complete + empty_members.len();

            let live = self.live_among(mask, presence);
            let is_visible = !live.is_empty();
            // Whether the value is plain depends on the whole key, regardless of the path.
            let whole: Vec<&VersionPresence<'_>> =
                presence.iter().filter(|presence| presence.is_live_among(mask) && !presence.version.is_deadline()).collect();
            let is_plain = matches!(whole.as_slice(), [only] if only.version.is_plain());

            let verdict = verdict(is_visible, is_plain, complete, others, r);
            let same = verdict != Verdict::Unreachable && live.iter().map(dot_of).eq(all.iter().map(dot_of));
            let members = chosen().map(|responder| responder.member).chain(empty_members.iter().copied()).collect();
            Choice { members, outcome: verdict.into(), same }
        };

        masks.into_iter().map(choice).collect()
    }

    /// The versions that a read of the path returns if these replicas respond.
    fn live_among<'a, 'w>(&self, replicas: u64, presence: &'w [VersionPresence<'a>]) -> Vec<&'w VersionPresence<'a>> {
        let live: Vec<&VersionPresence<'_>> = presence.iter().filter(|presence| presence.is_live_among(replicas)).collect();
        let expiries = state_of(live.iter().map(|presence| presence.version)).expiries();
        live.into_iter().filter(|presence| self.filter.is_visible(presence.version, expiries.of(presence.version))).collect()
    }
}

/// The live versions as an entry, from which their expiry times can be computed.
fn live_state(versions: &[&VersionPresence<'_>]) -> Entry {
    state_of(versions.iter().filter(|presence| presence.superseded == 0).map(|presence| presence.version))
}

fn state_of<'a>(versions: impl Iterator<Item = &'a Version>) -> Entry {
    Entry::new(versions.cloned().collect::<Vec<_>>(), DotSet::new())
}

impl From<Verdict> for ReadOutcome {
    fn from(verdict: Verdict) -> ReadOutcome {
        match verdict {
            Verdict::Found => ReadOutcome::Found,
            Verdict::Missing => ReadOutcome::Missing,
            Verdict::Unreachable => ReadOutcome::Unreachable,
        }
    }
}

fn dot_of(presence: &&VersionPresence<'_>) -> Dot {
    presence.version.dot
}

fn replica_state(response: &Response) -> Held {
    Held {
        is_readable: response.entry.is_some(),
        complete: response.complete,
        versions: response.entry.as_ref().map_or(0, |entry| without_markers(entry.live()).count() as u32),
        context_intervals: response.diagnostics.context_intervals,
        hint_targets: response.diagnostics.hint_targets.clone(),
    }
}

/// The status of each version that is listed, with the live versions that replaced it or conflict with it.
fn statuses(versions: &[&VersionPresence<'_>], state: &Entry, wall_ms: u64) -> Vec<(VersionStatus, Vec<Dot>)> {
    let expiries = state.expiries();
    let is_live = |presence: &VersionPresence<'_>| presence.superseded == 0 && !expiries.has_expired(presence.version, wall_ms);
    let live: Vec<&Version> = versions.iter().filter(|presence| is_live(presence)).map(|presence| presence.version).collect();

    // A leaf conflicts with the leaves below it. Conflicts are grouped under the path of their topmost leaf.
    let mut leaves: BTreeMap<&Path, ()> = BTreeMap::new();
    leaves.extend(
        live.iter().filter(|version| !matches!(version.kind, Kind::EmptyMap | Kind::Term)).map(|version| (&version.path, ())),
    );
    let group_of = |path: &Path| {
        let above = path.ancestors().filter(|above| leaves.contains_key(above)).min_by_key(|above| above.as_bytes().len());
        above.unwrap_or_else(|| path.clone())
    };

    let mut newest_in_group: BTreeMap<Path, &Version> = BTreeMap::new();
    for version in live.iter().copied() {
        let newest = newest_in_group.entry(group_of(&version.path)).or_insert(version);
        if (version.time, version.dot) > (newest.time, newest.dot) {
            *newest = version;
        }
    }

    let conflicts = render(state, &Path::ROOT, wall_ms, false).map(|rendered| rendered.conflicts).unwrap_or_default();
    let disputed = Vec::from_iter(conflicts.iter().filter_map(|conflict| Path::parse(&conflict.path).ok()));

    let status = |presence: &&VersionPresence<'_>| {
        let version = presence.version;
        let group = group_of(&version.path);
        if presence.superseded != 0 {
            return (
                VersionStatus::Replaced,
                overlapping(&live, &version.path).take(CONCURRENT_MAX).map(|other| other.dot).collect(),
            );
        }
        if !is_live(presence) {
            return (VersionStatus::Expired, Vec::new());
        }

        if let Some(status) = disputed.iter().find_map(|path| status_among_rivals(version, path, &live)) {
            return status;
        }

        // Empty maps and TTLs conflict only with values at or above them, so the members below need not be searched.
        let is_marker = matches!(version.kind, Kind::EmptyMap | Kind::Term);
        let nearby = overlapping(&live, &version.path).take_while(|other| !is_marker || other.path <= version.path);
        let others: Vec<Dot> =
            nearby.filter(|other| conflicts_with(version, other)).map(|other| other.dot).take(CONCURRENT_MAX).collect();
        if others.is_empty() {
            return (VersionStatus::Shown, others);
        }

        let newest = newest_in_group[&group];
        // An object wins as a whole if it contains the newest leaf.
        let wins = newest.dot == version.dot || (newest.path != group && version.path != group);
        (if wins { VersionStatus::SiblingNewest } else { VersionStatus::SiblingOlder }, others)
    };

    versions.iter().take(WHY_VERSIONS_MAX).map(status).collect()
}

/// `None` unless the version is part of one of several whole values at this path.
fn status_among_rivals(version: &Version, path: &Path, live: &[&Version]) -> Option<(VersionStatus, Vec<Dot>)> {
    let is_part = |other: &Version| path.contains(&other.path) && other.whole.spans(path.as_bytes().len());
    if !is_part(version) {
        return None;
    }

    let parts = || live.iter().filter(|other| is_part(other));
    let others = Vec::from_iter(parts().filter(|part| part.whole != version.whole).map(|part| part.dot).take(CONCURRENT_MAX));
    let wins = parts().max_by_key(|part| (part.time, part.dot))?.whole == version.whole;
    (!others.is_empty()).then_some((if wins { VersionStatus::SiblingNewest } else { VersionStatus::SiblingOlder }, others))
}

/// The versions above, at or below `path`. `versions` must be sorted by path.
fn overlapping<'a>(versions: &'a [&'a Version], path: &'a Path) -> impl Iterator<Item = &'a Version> {
    let from = |path: &Path| versions[versions.partition_point(|version| version.path < *path)..].iter().copied();
    let above = path.ancestors().flat_map(move |ancestor| from(&ancestor).take_while(move |version| version.path == ancestor));
    above.chain(from(path).take_while(|version| path.contains(&version.path)))
}

/// The size of a value without its content type. That of a large object saturates at `u32::MAX`.
fn value_bytes(version: &Version) -> usize {
    if let Some(manifest) = Manifest::stored_in(version) {
        return manifest.length.min(u32::MAX.into()) as usize;
    }
    match version.kind {
        Kind::Typed => Typed::from_packed(version.value.clone()).map_or(version.value.len(), |typed| typed.bytes().len()),
        _ => version.value.len(),
    }
}

/// Maximum related versions listed per version. Replacing a large object can involve many.
const CONCURRENT_MAX: usize = 16;

/// True if two live versions conflict: they differ at one path, or one lies below the other.
fn conflicts_with(a: &Version, b: &Version) -> bool {
    // A counter TTL is only metadata and never conflicts.
    if a.dot == b.dot || a.kind == Kind::Term || b.kind == Kind::Term {
        return false;
    }

    if a.path == b.path {
        let is_mergeable = |kind: Kind| matches!(kind, Kind::Amount | Kind::Element | Kind::EmptyMap);
        (a.kind, &a.value) != (b.kind, &b.value) && !(a.kind == b.kind && is_mergeable(a.kind))
    } else {
        let is_value_above = |upper: &Version, lower: &Version| upper.path.contains(&lower.path) && upper.kind != Kind::EmptyMap;
        is_value_above(a, b) || is_value_above(b, a)
    }
}

#[cfg(test)]
mod tests;
