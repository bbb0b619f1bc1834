//! Quorum write: replicate an entry to the owners, supersede the siblings they report, and respond after W acks.
//!
//! 1. The entry is sent to every live owner, which acknowledges once it is as durable as its sync mode requires. For a write
//!    without a context, each owner also reports the live dots that the write does not supersede.
//! 2. If any dots were reported, a second round sends the same entry with those dots added to its context. A write without a
//!    context thus replaces the replicas' versions even if its coordinator is stale.
//!
//! If an owner is down, the next live member of the preference list acts as its fallback: it stores a hint and counts towards W. A
//! fallback node lacks the key's state and reports no siblings, so a delete without a context needs W complete owners (owners that
//! have lost no data).

use super::fallback::{StandIns, Walk};
use super::tally::Tally;
use super::{Effects, Outcome};
use crate::broken::mutant;
use crate::fetch::fetch;
use crate::message::{Ack, Acks, Applied, Apply, Message, Naming, OperationId, Recipients, StoodIn, SyncMode};
use crate::ring::MemberId;
use crate::vclock::{Dot, Dots, Entry, Seen, pack, unpack};
use bytes::Bytes;

/// A prepared write, ready for replication.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The key.
    pub key: Bytes,
    /// The packed entry that every owner applies.
    pub entry: Bytes,
    /// Which siblings the owners must report.
    pub naming: Naming,
    /// The dots that the write created.
    pub dots: Dots,
    /// The dots it superseded on the coordinator.
    pub covered: Dots,
    /// Inputs for the receipt's context; `None` if no context is wanted.
    pub shown: Option<Box<Shown>>,
}

/// The parts of a receipt's context other than the write's own dots.
#[derive(Clone, Default, Debug)]
pub struct Shown {
    /// The write's causal context.
    pub context: Seen,
    /// Live dots of the client's context that the write does not supersede.
    pub left: Seen,
}

/// The write concern: which acks a write needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    /// Number of acks required.
    pub w: usize,
    /// Disables fallback nodes (strict quorum).
    pub strict: bool,
    /// Requires W acks from complete owners. Only they hold the versions that a delete without a context must supersede.
    pub needs_owners: bool,
}

impl Demand {
    /// True if satisfying `self` also satisfies `other`.
    pub fn is_at_least(self, other: Demand) -> bool {
        self.w >= other.w && (self.strict || !other.strict) && (self.needs_owners || !other.needs_owners)
    }
}

/// An in-flight write. There can be thousands, so rarely used state is boxed.
#[derive(Debug)]
pub struct Write {
    plan: Plan,
    demand: Demand,
    /// Acks from owners.
    tally: Tally,
    /// Number of acks from complete owners.
    complete: usize,
    acks: Acks,
    covering: bool,
    trouble: Option<Box<Trouble>>,
}

/// State for the uncommon cases: fallback nodes, reported siblings and rejections.
#[derive(Default, Debug)]
struct Trouble {
    stand_ins: StandIns,
    named: Dots,
    refusals: Vec<String>,
    /// Owners that rejected the write and have not accepted it since.
    refusing: Vec<MemberId>,
}

/// The result of a write that reached W acks.
#[derive(Debug)]
pub struct Written {
    /// The acks received.
    pub acks: Acks,
    /// The fallback nodes among them, with their hint targets.
    pub stood_in: Vec<StoodIn>,
    /// The dots that the write created.
    pub dots: Dots,
    /// The dots it superseded, including those reported by replicas.
    pub covered: Dots,
    /// Inputs for the receipt's context, if one is wanted.
    pub shown: Option<Box<Shown>>,
}

impl Write {
    /// Creates a write to these owners or their fallback nodes.
    pub fn new(plan: Plan, owners: &[MemberId], demand: Demand) -> Write {
        let (tally, acks) = (Tally::new(owners, demand.w), Acks::new());
        Write { plan, demand, tally, complete: 0, acks, covering: false, trouble: None }
    }

    /// The key being written.
    pub fn key(&self) -> &Bytes {
        &self.plan.key
    }

    /// The write concern.
    pub fn demand(&self) -> Demand {
        self.demand
    }

    /// Prefetches the fields needed to handle an ack.
    pub fn fetch(&self) {
        fetch(&self.plan.key);
        fetch(&self.plan.dots);
        fetch(&self.demand);
        fetch(&self.tally);
        fetch(&self.acks);
    }

    /// Starts a round: sends the entry to the owners and fallback nodes. If `me` is one of them, its copy is returned instead, for
    /// the coordinator to apply before it prepares another write.
    #[inline]
    pub(crate) fn start(&mut self, me: MemberId, id: OperationId, walk: &Walk, effects: &mut Effects) -> Option<Apply> {
        self.send_to_others(me, id, effects);
        let mut local = self.tally.missing().any(|owner| owner == me).then(|| self.apply(id, &[]));
        self.assign_fallbacks(id, walk, false, |member, apply| match member == me {
            true => local = Some(apply),
            false => effects.send(member, Message::Apply(apply)),
        });
        local
    }

    /// Resends the entry to all owners and fallback nodes that have not acknowledged it.
    pub fn send(&mut self, id: OperationId, walk: &Walk, effects: &mut Effects) {
        self.send_to_owners(self.tally.missing().collect(), id, effects);
        self.assign_fallbacks(id, walk, false, |member, apply| effects.send(member, Message::Apply(apply)));
    }

    /// Sends the entry to the owners that have not acknowledged it, except `me`.
    pub fn send_to_others(&self, me: MemberId, id: OperationId, effects: &mut Effects) {
        self.send_to_owners(self.tally.missing().filter(|owner| *owner != me).collect(), id, effects);
    }

    #[inline]
    fn send_to_owners(&self, mut owners: Recipients, id: OperationId, effects: &mut Effects) {
        // Sorted, so that writes to different partitions with the same owners can be batched.
        owners.sort_unstable();
        if !owners.is_empty() {
            effects.send_entry(owners, self.apply(id, &[]));
        }
    }

    /// Sends the entry to newly assigned fallback nodes, after an owner went down or a fallback node rejected it.
    pub fn send_to_new(&mut self, id: OperationId, walk: &Walk, effects: &mut Effects) {
        self.assign_fallbacks(id, walk, true, |member, apply| effects.send(member, Message::Apply(apply)));
    }

    #[inline]
    fn assign_fallbacks(&mut self, id: OperationId, walk: &Walk, only_new: bool, mut send: impl FnMut(MemberId, Apply)) {
        if self.demand.strict || (walk.down.is_empty() && self.trouble.is_none()) {
            return;
        }
        let mut trouble = self.trouble.take().unwrap_or_default();
        trouble.stand_ins.arrange(walk, |owner| self.tally.has_answered(owner));
        for (member, owed) in trouble.stand_ins.due(only_new) {
            send(member, self.apply(id, owed));
        }
        self.trouble = Some(trouble);
    }

    fn apply(&self, operation: OperationId, owed: &[MemberId]) -> Apply {
        let naming = if owed.is_empty() { self.plan.naming.clone() } else { Naming::Nothing };
        Apply { operation, key: self.plan.key.clone(), entry: self.plan.entry.clone(), naming, owed: owed.to_vec(), relief: false }
    }

    /// Handles a response from an owner or fallback node.
    pub fn on_applied(&mut self, from: MemberId, applied: &Applied) -> Outcome<Written> {
        if let Some(reason) = &applied.refused {
            let is_owner = self.tally.group().contains(&from);
            let trouble = self.trouble.get_or_insert_default();
            if is_owner && !self.tally.has_answered(from) && !trouble.refusing.contains(&from) {
                trouble.refusing.push(from);
            }
            if (is_owner || trouble.stand_ins.refuse(from)) && !trouble.refusals.contains(reason) {
                trouble.refusals.push(reason.clone());
            }
            return Outcome::Pending;
        }
        if let Some(trouble) = &mut self.trouble {
            trouble.refusing.retain(|member| *member != from);
        }
        if !self.count(from, applied.sync, applied.complete) {
            return Outcome::Pending;
        }
        for dot in applied.uncovered.iter().copied() {
            mutant!(BlindDelete, break);
            let named = &mut self.trouble.get_or_insert_default().named;
            if !named.contains(&dot) && !self.plan.dots.contains(&dot) {
                named.push(dot);
            }
        }
        if !self.is_met() {
            return Outcome::Pending;
        }
        if self.covering || self.named().is_empty() {
            return Outcome::Done(self.finish());
        }
        self.cover();
        Outcome::Again
    }

    /// Counts an ack; `complete` is true for an owner that has lost no data. Returns false for a duplicate or an unexpected sender.
    pub fn count(&mut self, from: MemberId, sync: SyncMode, complete: bool) -> bool {
        if self.tally.count(from) {
            self.complete += usize::from(complete);
        } else if !self.trouble.as_mut().is_some_and(|trouble| trouble.stand_ins.count(from)) {
            return false;
        }
        self.acks.push(Ack { member: from, sync });
        true
    }

    fn is_met(&self) -> bool {
        let Demand { w, needs_owners, .. } = self.demand;
        mutant!(StandInRemoval, return self.answers() >= w);
        self.answers() >= w && (!needs_owners || self.complete >= w)
    }

    /// Number of copies that remain after hint delivery: a fallback node and its hint target count as one.
    fn answers(&self) -> usize {
        let beside = |trouble: &Trouble| trouble.stand_ins.acks_beside(|owner| self.tally.has_answered(owner));
        self.tally.answers() + self.trouble.as_deref().map_or(0, beside)
    }

    fn named(&self) -> &[Dot] {
        self.trouble.as_ref().map_or(&[], |trouble| &trouble.named)
    }

    /// True if too many owners have rejected the write for it to reach W.
    pub fn is_hopeless(&self) -> bool {
        let refusing = self.trouble.as_ref().map_or(0, |trouble| trouble.refusing.len());
        self.tally.group().len() - refusing < self.demand.w
    }

    /// Returns the acks that count, the acks required, and the reasons for rejections.
    pub fn progress(&self) -> (usize, usize, &[String]) {
        let answers = if self.demand.needs_owners { self.complete } else { self.answers() };
        (answers, self.demand.w, self.trouble.as_ref().map_or(&[], |trouble| &trouble.refusals))
    }

    fn cover(&mut self) {
        let named: Seen = self.named().iter().copied().collect();
        // Include the write's versions. Otherwise a replica that missed the first round would lose the old value without getting
        // the new one.
        let (mut versions, mut context) = unpack(&self.plan.entry).expect("a locally packed entry is valid").into_parts();
        // A retry replicates the key's whole current state, which may include versions that are now superseded.
        versions.retain(|version| !named.contains(version.dot));
        mutant!(CoverAlone, versions.clear());
        context.union_with(&named);
        self.plan.entry = pack(&Entry::new(versions, context));
        self.plan.naming = Naming::Nothing;
        if let Some(shown) = &mut self.plan.shown {
            shown.context.union_with(&named);
        }
        self.covering = true;
        mutant!(CoverHalf, return);
        self.tally.clear();
        self.complete = 0;
        if let Some(trouble) = &mut self.trouble {
            trouble.refusing.clear();
            trouble.stand_ins.clear();
        }
        self.acks.clear();
    }

    fn finish(&mut self) -> Written {
        let mut covered = std::mem::take(&mut self.plan.covered);
        let more: Dots = self.named().iter().filter(|dot| !covered.contains(dot)).copied().collect();
        covered.extend(more);
        let stood_in = |trouble: &Trouble| trouble.stand_ins.stood_in(|owner| self.tally.has_answered(owner));
        Written {
            stood_in: self.trouble.as_deref().map(stood_in).unwrap_or_default(),
            acks: std::mem::take(&mut self.acks),
            dots: std::mem::take(&mut self.plan.dots),
            covered,
            shown: self.plan.shown.take(),
        }
    }
}
