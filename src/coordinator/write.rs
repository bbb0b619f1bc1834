//! Quorum write: replicate an entry to the owners, supersede the siblings they report, and respond after W acks.
//!
//! 1. The entry is sent to every live owner, which acknowledges once it is as durable as its sync mode requires. For a write
//!    without a context, each owner also reports the live dots that the write does not supersede.
//! 2. If any dots were reported, a second round sends the same entry with those dots added to its context. A write without a
//!    context thus replaces the replicas' versions even if its coordinator is stale.
//!
//! A key delete that would remove a version sends an empty *probe* in the first round instead. It thus knows all its dots before
//! it has any effect, and cannot remove a value that was written because the key had become free, such as the next holder's lock.
//!
//! If an owner is down, the next live member of the preference list acts as its fallback: it stores a hint, which counts towards W
//! if too few owners are healthy. A fallback node lacks the key's state and reports no siblings, so a delete without a context
//! needs W complete owners (owners that have lost no data).

use super::fallback::{Fallbacks, PreferenceList};
use super::tally::Tally;
use super::{Effects, Outcome};
use crate::base::prefetch::prefetch;
use crate::broken::{mutant, unless_mutant};
use crate::limits::RESEND_BYTES_MAX;
use crate::message::{Ack, Acks, Applied, Apply, DotFilter, DotReport, FallbackAck, OperationId, Recipients, Scope, SyncMode};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::vclock::{Dot, DotSet, Dots, Entry, Path, Timestamp, pack, unpack};
use bytes::Bytes;
use std::sync::Arc;

/// A prepared write, ready for replication.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The key.
    pub key: Bytes,
    /// The packed entry that every owner applies.
    pub entry: Bytes,
    /// Which siblings the owners must report.
    pub report: DotReport,
    /// The dots that the write created.
    pub dots: Dots,
    /// The dots it superseded on the coordinator.
    pub covered: Dots,
    /// Inputs for the receipt's context; `None` if no context is wanted.
    pub shown: Option<Box<ReceiptContext>>,
}

/// The parts of a receipt's context other than the write's own dots.
#[derive(Clone, Default, Debug)]
pub struct ReceiptContext {
    /// The write's causal context.
    pub context: DotSet,
    /// Live dots of the client's context that the write does not supersede.
    pub left: DotSet,
}

/// The write concern: which acks a write needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteConcern {
    /// Number of acks required.
    pub w: usize,
    /// True if only owners count towards W (strict quorum).
    pub strict: bool,
    /// Requires W acks from complete owners. Only they hold the versions that a delete without a context must supersede.
    pub needs_owners: bool,
}

impl WriteConcern {
    /// True if satisfying `self` also satisfies `other`.
    pub fn is_at_least(self, other: WriteConcern) -> bool {
        self.w >= other.w && (self.strict || !other.strict) && (self.needs_owners || !other.needs_owners)
    }
}

/// An in-flight write. There can be thousands, so rarely used state is boxed.
#[derive(Debug)]
pub struct Write {
    plan: Plan,
    concern: WriteConcern,
    /// Acks from owners.
    tally: Tally,
    /// Number of acks from complete owners.
    complete: usize,
    acks: Acks,
    is_last_round: bool,
    /// False if fallback nodes get no hints.
    has_hints: bool,
    slow_path: Option<Box<SlowPath>>,
}

/// State for the uncommon cases: ring changes, fallback nodes, reported siblings and rejections.
#[derive(Default, Debug)]
struct SlowPath {
    /// During a ring change, the owners and W of both layouts. The one that serves reads is first.
    joint: Option<[(Recipients, usize); 2]>,
    fallbacks: Fallbacks,
    /// True while the owners are expected to reach W by themselves.
    are_hints_optional: bool,
    /// True while hints do not count towards W.
    requires_owners: bool,
    reported: DotSet,
    /// The entry for the second round, if the first is a probe.
    withheld: Option<Bytes>,
    /// Replicas whose response is awaited even after W acks.
    stragglers: Recipients,
    /// The end of that wait, in monotonic milliseconds.
    linger_until_ms: u64,
    rejections: Vec<String>,
    /// Owners that rejected the write and have not accepted it since.
    rejected_by: Vec<MemberId>,
}

/// The result of a write that reached W acks.
#[derive(Debug)]
pub struct Written {
    /// The acks received.
    pub acks: Acks,
    /// The fallback nodes among them, with their hint targets.
    pub stood_in: Vec<FallbackAck>,
    /// The dots that the write created.
    pub dots: Dots,
    /// The dots it superseded, including those reported by replicas.
    pub covered: Dots,
    /// Inputs for the receipt's context, if one is wanted.
    pub shown: Option<Box<ReceiptContext>>,
}

impl Write {
    /// Creates a write to these owners or their fallback nodes.
    pub fn new(plan: Plan, owners: &[MemberId], concern: WriteConcern) -> Write {
        let tally = Tally::new(owners);
        Write { plan, concern, tally, complete: 0, acks: Acks::new(), is_last_round: false, has_hints: true, slow_path: None }
    }

    /// A round that changes nothing. Its result lists the versions that the owners have at or below these sorted paths.
    pub(crate) fn probe(key: Bytes, paths: Vec<Path>, owners: &[MemberId]) -> Write {
        let scope = Scope { removed: paths, ..Scope::default() };
        let naming = DotReport::Of(Arc::new(DotFilter { scope, dots: Dots::new(), before: Timestamp(u64::MAX) }));
        let plan =
            Plan { key, entry: pack(&Entry::default()), report: naming, dots: Dots::new(), covered: Dots::new(), shown: None };
        let concern = WriteConcern { w: 1, strict: true, needs_owners: false };
        Write { is_last_round: true, has_hints: false, ..Write::new(plan, owners, concern) }
    }

    /// Also requires `w` acks from the owners of a second layout. Call this before sending.
    #[cold]
    pub(crate) fn require_joint_quorum(&mut self, owners: &[MemberId], w: usize) {
        let first = Recipients::from(self.tally.group());
        let all: Vec<MemberId> = first.iter().chain(owners.iter().filter(|owner| !first.contains(owner))).copied().collect();
        self.tally = Tally::new(&all);
        self.slow_path.get_or_insert_default().joint = Some([(first, self.concern.w), (Recipients::from(owners), w)]);
    }

    /// Drops the quorum of the second layout, if the first consists of these `owners`.
    #[cold]
    pub(crate) fn abandon_joint_quorum(&mut self, owners: &[MemberId]) -> Outcome<Written> {
        match self.slow_path.as_mut().and_then(|slow_path| slow_path.joint.as_mut()) {
            Some([first, second]) if first.0[..] == *owners => *second = first.clone(),
            _ => return Outcome::Pending,
        }
        self.outcome()
    }

    /// Makes the hints of the next round optional if enough owners are healthy to reach W. A resend makes them mandatory.
    #[cold]
    pub(crate) fn relax_hints(&mut self, is_healthy: impl Fn(MemberId) -> bool) {
        // A bulky write is not resent, so its hints must be mandatory from the start.
        let are_optional = self.has_quorums(is_healthy) && !self.is_bulky();
        self.slow_path.get_or_insert_default().are_hints_optional = are_optional;
    }

    /// Counts only the acks of owners, if enough of them are healthy. Once the absent owner is back, a read that asks it would miss
    /// a write that a hint had completed. With W = 1, only a read of all owners must see it, and that asks the coordinator too.
    #[cold]
    pub(crate) fn require_owners(&mut self, is_healthy: impl Fn(MemberId) -> bool) {
        mutant!(RestartCountsHints, return);
        let requires_owners = self.concern.w > 1 && self.has_quorums(is_healthy);
        self.slow_path.get_or_insert_default().requires_owners = requires_owners;
    }

    pub(crate) fn requires_owners(&self) -> bool {
        self.slow_path.as_ref().is_some_and(|slow_path| slow_path.requires_owners && slow_path.rejected_by.is_empty())
    }

    fn has_quorums(&self, is_healthy: impl Fn(MemberId) -> bool) -> bool {
        let has_quorum = |owners: &[MemberId], w| owners.iter().filter(|owner| is_healthy(**owner)).count() >= w;
        has_quorum(self.tally.group(), self.concern.w)
            && self.joint().into_iter().flatten().all(|(owners, w)| has_quorum(owners, *w))
    }

    fn require_hints(&mut self) {
        if let Some(slow_path) = &mut self.slow_path {
            slow_path.are_hints_optional = false;
        }
    }

    /// Leaves the owners that are down to anti-entropy. Call this before sending.
    pub(crate) fn omit_hints(&mut self) {
        self.has_hints = false;
    }

    /// Turns the first round of a key delete into a probe. Call this before sending.
    pub(crate) fn probe_first(&mut self) {
        mutant!(DeleteBeforeProbe, return);
        if !self.plan.covered.is_empty() {
            let entry = std::mem::replace(&mut self.plan.entry, pack(&Entry::default()));
            self.slow_path.get_or_insert_default().withheld = Some(entry);
        }
    }

    /// Delays the result until these replicas have responded too, or until `until_ms`. A stream of chunks that ran at the pace of
    /// the majority would pile up in the slowest replica's link.
    #[cold]
    pub(crate) fn linger_for(&mut self, mut replicas: Recipients, until_ms: u64) {
        replicas.retain(|replica| !self.tally.has_answered(*replica));
        let slow_path = self.slow_path.get_or_insert_default();
        slow_path.stragglers = replicas;
        slow_path.linger_until_ms = until_ms;
    }

    /// Stops waiting for the stragglers that are down or overdue.
    pub(crate) fn prune_stragglers(&mut self, now_ms: u64, is_live: impl Fn(MemberId) -> bool) -> Outcome<Written> {
        if let Some(SlowPath { stragglers, linger_until_ms, .. }) = self.slow_path.as_deref_mut() {
            stragglers.retain(|member| now_ms < *linger_until_ms && is_live(*member));
        }
        self.outcome()
    }

    /// True if the entry is so large that a late ack more likely means a busy link than a lost message.
    pub(crate) fn is_bulky(&self) -> bool {
        self.plan.entry.len() > RESEND_BYTES_MAX
    }

    /// True if this is the first round of a majority delete, whose coordinator has found nothing to remove.
    pub(crate) fn deletes_unseen_value(&self) -> bool {
        let is_majority = self.concern.w > self.tally.group().len() / 2;
        self.concern.needs_owners && is_majority && !self.is_last_round && self.plan.covered.is_empty()
    }

    /// True if the first round is or was a probe.
    pub(crate) fn has_probe(&self) -> bool {
        self.slow_path.as_ref().is_some_and(|slow_path| slow_path.withheld.is_some())
    }

    #[inline]
    fn joint(&self) -> Option<&[(Recipients, usize); 2]> {
        self.slow_path.as_ref()?.joint.as_ref()
    }

    /// The key being written.
    pub fn key(&self) -> &Bytes {
        &self.plan.key
    }

    /// The dots that the write has created.
    pub(crate) fn dots(&self) -> &[Dot] {
        &self.plan.dots
    }

    /// The write concern.
    pub fn concern(&self) -> WriteConcern {
        self.concern
    }

    /// Prefetches the fields needed to handle an ack.
    pub fn prefetch(&self) {
        prefetch(&self.plan.key);
        prefetch(&self.plan.dots);
        prefetch(&self.concern);
        prefetch(&self.tally);
        prefetch(&self.acks);
    }

    /// Starts a round: sends the entry to the fallback nodes, but returns the hint for `me`, if there is one.
    ///
    /// The caller applies the entry or that hint before it prepares another write, and sends the entry to [`Write::other_owners`].
    #[inline(always)]
    pub(crate) fn start(
        &mut self,
        me: MemberId,
        id: OperationId,
        preference_list: &PreferenceList,
        effects: &mut Effects,
    ) -> Option<Apply> {
        let mut own_hint = None;
        self.assign_fallbacks(id, preference_list, false, |member, apply| {
            if member == me {
                own_hint = Some(apply);
            } else {
                effects.send(member, PeerMessage::Apply(apply));
            }
        });
        own_hint
    }

    #[inline]
    pub(crate) fn is_acknowledged_by(&self, owner: MemberId) -> bool {
        self.tally.has_answered(owner)
    }

    /// Resends the entry to all owners and fallback nodes that have not acknowledged it.
    pub fn send(&mut self, id: OperationId, preference_list: &PreferenceList, effects: &mut Effects) {
        self.require_hints();
        self.send_to_owners(self.tally.missing().collect(), id, effects);
        self.assign_fallbacks(id, preference_list, false, |member, apply| effects.send(member, PeerMessage::Apply(apply)));
    }

    /// The owners that have not acknowledged the entry, except `me`.
    #[inline(always)]
    pub(crate) fn other_owners(&self, me: MemberId) -> Recipients {
        let mut others = Recipients::new();
        for owner in self.tally.missing().filter(|owner| *owner != me) {
            others.push(owner);
        }
        others
    }

    fn send_to_owners(&self, mut owners: Recipients, id: OperationId, effects: &mut Effects) {
        owners.sort_unstable();
        if !owners.is_empty() {
            effects.send_entry(owners, self.apply(id));
        }
    }

    /// Sends the entry to newly assigned fallback nodes, after an owner went down or a fallback node rejected it.
    pub fn send_to_new(&mut self, id: OperationId, preference_list: &PreferenceList, effects: &mut Effects) {
        self.require_hints();
        self.assign_fallbacks(id, preference_list, true, |member, apply| effects.send(member, PeerMessage::Apply(apply)));
    }

    #[inline]
    fn assign_fallbacks(
        &mut self,
        id: OperationId,
        preference_list: &PreferenceList,
        only_new: bool,
        mut send: impl FnMut(MemberId, Apply),
    ) {
        let is_fast_path = preference_list.down.is_empty() && self.slow_path.is_none();
        let is_probing = self.has_probe() && !self.is_last_round;
        if !self.has_hints || is_fast_path || is_probing {
            return;
        }

        let mut slow_path = self.slow_path.take().unwrap_or_default();
        slow_path.fallbacks.assign(preference_list, |owner| self.tally.has_answered(owner) || !self.tally.group().contains(&owner));
        for (member, hint_targets) in slow_path.fallbacks.due(only_new) {
            let is_optional = unless_mutant!(NeededHintSkipped, slow_path.are_hints_optional, true);
            send(member, Apply::hint(id, self.plan.key.clone(), self.plan.entry.clone(), hint_targets, is_optional));
        }
        self.slow_path = Some(slow_path);
    }

    /// The request for an owner.
    #[inline(always)]
    pub(crate) fn apply(&self, operation: OperationId) -> Apply {
        Apply { report: self.plan.report.clone(), ..Apply::new(operation, self.plan.key.clone(), self.plan.entry.clone()) }
    }

    /// Handles a response from an owner or fallback node.
    pub fn on_applied(&mut self, from: MemberId, applied: &Applied) -> Outcome<Written> {
        if let Some(slow_path) = &mut self.slow_path {
            slow_path.rejected_by.retain(|member| *member != from);
            slow_path.stragglers.retain(|member| *member != from);
        }

        if !self.count(from, applied.sync, applied.complete) {
            return Outcome::Pending;
        }
        if !applied.unsuperseded.is_empty() {
            self.record_reported(&applied.unsuperseded);
        }
        self.outcome()
    }

    /// Handles a refusal. Its message is shown to the client if the write fails.
    #[cold]
    pub(crate) fn on_refused(&mut self, from: MemberId, message: &str) -> Outcome<Written> {
        let is_owner = self.tally.group().contains(&from);
        let slow_path = self.slow_path.get_or_insert_default();
        if is_owner && !self.tally.has_answered(from) && !slow_path.rejected_by.contains(&from) {
            slow_path.rejected_by.push(from);
        }
        if (is_owner || slow_path.fallbacks.on_rejected(from)) && !slow_path.rejections.iter().any(|known| known == message) {
            slow_path.rejections.push(message.to_string());
        }

        slow_path.stragglers.retain(|member| *member != from);
        self.outcome()
    }

    fn record_reported(&mut self, dots: &[Dot]) {
        mutant!(BlindDelete, return);

        let mut reported: DotSet = dots.iter().copied().collect();
        // The second round must not supersede the write's own versions.
        reported.subtract(&self.plan.dots.iter().copied().collect());
        if !reported.is_empty() {
            self.slow_path.get_or_insert_default().reported.union_with(&reported);
        }
    }

    #[inline(always)]
    fn outcome(&mut self) -> Outcome<Written> {
        if !self.is_met() || self.slow_path.as_ref().is_some_and(|slow_path| !slow_path.stragglers.is_empty()) {
            return Outcome::Pending;
        }

        let needs_second_round = |slow_path: &SlowPath| !slow_path.reported.is_empty() || slow_path.withheld.is_some();
        if self.is_last_round || !self.slow_path.as_deref().is_some_and(needs_second_round) {
            return Outcome::Done(self.finish());
        }

        self.start_second_round();
        Outcome::Again
    }

    /// Counts an ack; `complete` is true for an owner that has lost no data. Returns false for a duplicate or an unexpected sender.
    pub fn count(&mut self, from: MemberId, sync: SyncMode, complete: bool) -> bool {
        if self.tally.count(from) {
            self.complete += usize::from(complete && self.joint().is_none_or(|[(serving, _), _]| serving.contains(&from)));
        } else if !self.slow_path.as_mut().is_some_and(|slow_path| slow_path.fallbacks.count(from)) || self.concern.strict {
            return false;
        }

        self.acks.push(Ack { member: from, sync });
        true
    }

    fn is_met(&self) -> bool {
        let WriteConcern { w, needs_owners, .. } = self.concern;
        let (acks, needed) = self.weakest_quorum();
        mutant!(StandInRemoval, return acks >= needed);
        acks >= needed && (!needs_owners || self.complete >= w)
    }

    /// The acks that count and the acks required, in the layout that lacks more of them.
    #[inline]
    fn weakest_quorum(&self) -> (usize, usize) {
        let Some(slow_path) = &self.slow_path else { return (self.tally.answers(), self.concern.w) };

        // Count the copies that remain after hint delivery: a fallback node and its hint target are one.
        let copies = |owners: &[MemberId]| {
            let hinted = slow_path.fallbacks.additional_acks(|owner| self.tally.has_answered(owner) || !owners.contains(&owner));
            // Reads may switch layouts at any time, so a write that needs owners needs them in both.
            let needs_both = self.concern.needs_owners && slow_path.joint.is_some();
            let hinted = if self.concern.strict || needs_both || self.requires_owners() { 0 } else { hinted };
            owners.iter().filter(|owner| self.tally.has_answered(**owner)).count() + hinted
        };

        let joint = slow_path.joint.iter().flatten().map(|(owners, w)| (copies(owners), *w));
        joint.max_by_key(|(acks, w)| w.saturating_sub(*acks)).unwrap_or_else(|| (copies(self.tally.group()), self.concern.w))
    }

    /// True if too many owners have rejected the write for it to reach W.
    pub fn is_quorum_impossible(&self) -> bool {
        let Some(slow_path) = &self.slow_path else { return false };
        let falls_short = |owners: &[MemberId], w| owners.iter().filter(|owner| !slow_path.rejected_by.contains(owner)).count() < w;
        falls_short(self.tally.group(), self.concern.w)
            || slow_path.joint.iter().flatten().any(|(owners, w)| falls_short(owners, *w))
    }

    /// Returns the acks that count, the acks required, and the reasons for rejections.
    pub fn progress(&self) -> (usize, usize, &[String]) {
        let WriteConcern { w, needs_owners, .. } = self.concern;
        let (acks, needed) = if needs_owners && self.complete < w { (self.complete, w) } else { self.weakest_quorum() };
        (acks, needed, self.slow_path.as_ref().map_or(&[], |slow_path| &slow_path.rejections))
    }

    fn start_second_round(&mut self) {
        let slow_path = self.slow_path.get_or_insert_default();
        let reported = slow_path.reported.clone();
        let entry = slow_path.withheld.clone().unwrap_or_else(|| self.plan.entry.clone());

        // Include the write's versions. Otherwise a replica that missed the first round would lose the old value without getting
        // the new one.
        let (mut versions, mut context) = unpack(&entry).expect("a locally packed entry is valid").split();
        // A retry replicates the key's whole current state, which may include versions that are now superseded.
        versions.retain(|version| !reported.contains(version.dot));
        mutant!(CoverAlone, versions.clear());
        context.union_with(&reported);

        self.plan.entry = pack(&Entry::new(versions, context));
        self.plan.report = DotReport::Nothing;
        if let Some(shown) = &mut self.plan.shown {
            shown.context.union_with(&reported);
        }

        // The acks of the first round do not cover the new context, so the quorum starts over.
        self.is_last_round = true;
        mutant!(CoverHalf, return);
        self.tally.clear();
        self.complete = 0;
        if let Some(slow_path) = &mut self.slow_path {
            slow_path.rejected_by.clear();
            slow_path.fallbacks.clear();
        }
        self.acks.clear();
    }

    fn finish(&mut self) -> Written {
        let mut superseded = std::mem::take(&mut self.plan.covered);
        if let Some(slow_path) = &mut self.slow_path {
            slow_path.reported.subtract(&superseded.iter().copied().collect());
            superseded.extend(slow_path.reported.dots());
        }

        let fallbacks_used = |slow_path: &SlowPath| slow_path.fallbacks.acked_fallbacks(|owner| self.tally.has_answered(owner));
        Written {
            stood_in: self.slow_path.as_deref().filter(|_| !self.concern.strict).map(fallbacks_used).unwrap_or_default(),
            acks: std::mem::take(&mut self.acks),
            dots: std::mem::take(&mut self.plan.dots),
            covered: superseded,
            shown: self.plan.shown.take(),
        }
    }
}
