//! Detects orphaned actors, whose member is unknown because the disks that recorded it were lost. Every member is asked whether it
//! uses the actor.
//!
//! A denial is permanent, so responses need no ids or ordering: the actor predates the query, and a member that has moved on to
//! another actor never returns to it. This state is not persisted; only the resulting fence is.

use crate::limits::ORPHANED_ACTORS_MAX;
use crate::ring::MemberId;
use crate::vclock::Actor;
use std::collections::{BTreeMap, BTreeSet};

/// Possibly orphaned actors, each with the members that have not yet denied using it.
#[derive(Default, Debug)]
pub struct OrphanDetector {
    pending: BTreeMap<Actor, BTreeSet<MemberId>>,
}

impl OrphanDetector {
    /// Replaces the set of unknown actors with `unknown`. Returns the (member, actor) queries that are still unanswered.
    pub fn track(&mut self, unknown: &BTreeSet<Actor>, others: &BTreeSet<MemberId>) -> Vec<(MemberId, Actor)> {
        self.pending.retain(|actor, _| unknown.contains(actor));
        for actor in unknown {
            if self.pending.len() < ORPHANED_ACTORS_MAX {
                self.pending.entry(*actor).or_insert_with(|| others.clone());
            }
        }
        self.pending.iter().flat_map(|(actor, pending)| pending.iter().map(move |member| (*member, *actor))).collect()
    }

    /// Records that a member does not use an actor. Returns true if this was the last outstanding denial.
    pub fn on_denial(&mut self, from: MemberId, actor: Actor) -> bool {
        self.pending.get_mut(&actor).is_some_and(|pending| pending.remove(&from) && pending.is_empty())
    }

    /// The actors that all other members have denied using.
    pub fn denied_by_all(&self) -> impl Iterator<Item = Actor> {
        self.pending.iter().filter(|(_, pending)| pending.is_empty()).map(|(actor, _)| *actor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(numbers: std::ops::Range<u128>) -> BTreeSet<MemberId> {
        numbers.map(MemberId).collect()
    }

    #[test]
    fn actor_is_orphaned_only_after_all_members_deny_it() {
        let mut detector = OrphanDetector::default();
        let unknown = BTreeSet::from([Actor(7), Actor(8)]);
        assert_eq!(detector.track(&unknown, &members(1..4)).len(), 6);
        assert!(!detector.on_denial(MemberId(1), Actor(7)) && !detector.on_denial(MemberId(2), Actor(7)));
        assert!(!detector.on_denial(MemberId(2), Actor(7)), "a duplicate denial is ignored");
        assert!(!detector.on_denial(MemberId(9), Actor(7)), "a non-member's denial is ignored");
        assert_eq!(detector.denied_by_all().count(), 0);
        let queries = detector.track(&unknown, &members(1..4));
        assert!(queries.contains(&(MemberId(3), Actor(7))) && queries.len() == 4, "only unanswered queries repeat: {queries:?}");
        assert!(detector.on_denial(MemberId(3), Actor(7)));
        assert_eq!(detector.denied_by_all().collect::<Vec<_>>(), [Actor(7)]);
    }

    #[test]
    fn denials_for_untracked_actors_are_ignored() {
        let mut detector = OrphanDetector::default();
        detector.track(&BTreeSet::from([Actor(7)]), &members(1..3));
        assert!(!detector.on_denial(MemberId(1), Actor(7)) && !detector.on_denial(MemberId(1), Actor(6)));
        detector.track(&BTreeSet::new(), &members(1..3));
        assert!(!detector.on_denial(MemberId(2), Actor(7)), "the actor is no longer tracked");
        assert_eq!(detector.denied_by_all().count(), 0);
    }

    #[test]
    fn number_of_tracked_actors_is_bounded() {
        let mut detector = OrphanDetector::default();
        let unknown: BTreeSet<Actor> = (1..=ORPHANED_ACTORS_MAX as u64 + 1).map(Actor).collect();
        assert_eq!(detector.track(&unknown, &members(1..2)).len(), ORPHANED_ACTORS_MAX);
        let last = Actor(ORPHANED_ACTORS_MAX as u64 + 1);
        assert!(!detector.on_denial(MemberId(1), last), "the actor over the limit is not tracked");
        // Resolved actors free their slots.
        assert!(detector.track(&BTreeSet::from([Actor(2), last]), &members(1..2)).contains(&(MemberId(1), last)));
    }
}
