//! Algebraic properties of entries and the hybrid logical clock.

use super::*;
use crate::limits::DOCUMENT_LEAVES_MAX;
use crate::vclock::HybridClock;

/// A dot's state in an entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum State {
    Unknown,
    Live,
    Superseded,
}

fn state(entry: &Entry, dot: Dot) -> State {
    match (entry.is_live(dot), entry.has_seen(dot)) {
        (true, _) => State::Live,
        (false, true) => State::Superseded,
        (false, false) => State::Unknown,
    }
}

fn every_dot() -> impl Iterator<Item = Dot> {
    (1..=3).flat_map(|actor| (1..=9).map(move |counter| dot(actor, counter)))
}

fn merged(a: &Entry, b: &Entry) -> Entry {
    let mut both = a.clone();
    both.merge(b.clone());
    both
}

/// True if the versions are sorted and their dots unique.
fn is_in_order(entry: &Entry) -> bool {
    let mut dots: Vec<Dot> = entry.dots().collect();
    dots.sort_unstable();
    let is_unique = dots.windows(2).all(|pair| pair[0] < pair[1]);
    is_unique && entry.live().windows(2).all(|pair| (&pair[0].path, pair[0].dot) < (&pair[1].path, pair[1].dot))
}

/// An entry and a partition clock that contains its live dots.
fn with_clock() -> impl Strategy<Value = (Entry, DotSet)> {
    (entry(), clock()).prop_map(|(mut entry, mut clock)| {
        entry.dots().for_each(|dot| clock.insert(dot));
        entry.strip(&clock);
        (entry, clock)
    })
}

proptest! {
    #![proptest_config(cases(3_000))]

    #[test]
    fn merging_is_commutative_associative_and_idempotent(a in entry(), b in entry(), c in entry()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a.clone());
        prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
    }

    #[test]
    fn merge_laws_hold_when_a_dot_has_conflicting_values(a in corrupt_entry(), b in corrupt_entry(), c in corrupt_entry()) {
        prop_assert!(is_in_order(&a) && is_in_order(&merged(&a, &b)));
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a.clone());
    }

    #[test]
    fn merge_takes_the_maximum_state_of_each_dot(a in entry(), b in entry()) {
        let both = merged(&a, &b);
        prop_assert!(is_in_order(&both));
        for dot in every_dot() {
            prop_assert_eq!(state(&both, dot), state(&a, dot).max(state(&b, dot)), "{}", dot);
        }
        prop_assert!(both.live().iter().all(|kept| *kept == version(kept.dot)));
    }

    #[test]
    fn merge_with_matches_merge(a in corrupt_entry(), b in corrupt_entry(), context in clock()) {
        // Include the fast path: the same dots, with or without values.
        let (mut versions, _) = a.clone().split();
        versions.iter_mut().step_by(2).for_each(|version| version.value = Bytes::new());
        for other in [b, Entry::new(versions, context)] {
            for (ours, theirs) in [(&a, &other), (&other, &a)] {
                let mut local = ours.clone();
                local.merge_with(theirs);
                let expected = merged(ours, theirs);
                prop_assert_eq!((local.live(), local.context()), (expected.live(), expected.context()));
            }
        }
    }

    #[test]
    fn apply_equals_fill_merge_and_strip((mut local, mut clock) in with_clock(), incoming in entry()) {
        let (mut filled, mut after) = (local.clone(), clock.clone());
        filled.fill(&clock);
        filled.merge(incoming.clone());
        incoming.dots().for_each(|dot| after.insert(dot));
        filled.strip(&after);
        let superseded: Vec<Dot> = incoming.dots().filter(|dot| !clock.contains(*dot) && !filled.is_live(*dot)).collect();

        prop_assert_eq!(local.apply(incoming.clone(), &mut clock), superseded);
        prop_assert_eq!(local.live(), filled.live());
        let mut stripped = local.clone();
        stripped.strip(&after);
        prop_assert_eq!(stripped.context(), filled.context());
        prop_assert_eq!(local.context().is_empty(), filled.context().is_empty());
        prop_assert!(local.dots().all(|dot| !local.context().contains(dot)));
        prop_assert_eq!(&clock, &after);
        // Mutant `add_context`: only live dots enter the clock; the rest of the context stays with the key.
        let (before, clock_before) = (local.clone(), clock.clone());
        prop_assert_eq!(local.apply(incoming, &mut clock), vec![]);
        prop_assert_eq!(local, before);
        prop_assert_eq!(clock, clock_before);
    }

    #[test]
    fn trim_adds_no_interval_and_keeps_the_dots_outside_the_clock(mut context in clock(), clock in clock()) {
        let mut trimmed = context.clone();
        trimmed.trim(&clock);
        prop_assert!(trimmed.is_subset_of(&context) && trimmed.interval_count() <= context.interval_count());
        prop_assert_eq!(trimmed.is_empty(), context.is_subset_of(&clock));
        trimmed.subtract(&clock);
        context.subtract(&clock);
        prop_assert_eq!(trimmed, context);
    }

    #[test]
    fn strip_preserves_the_filled_entry((entry, clock) in with_clock(), other in entry()) {
        let filled = |mut entry: Entry| { entry.fill(&clock); entry };
        let mut stripped = entry.clone();
        stripped.strip(&clock);
        prop_assert_eq!(filled(stripped.clone()), filled(entry.clone()));
        prop_assert_eq!(stripped.context().interval_count() == 0, entry.context().is_subset_of(&clock));
        prop_assert_eq!(merged(&filled(stripped), &other), merged(&filled(entry), &other));
    }

    #[test]
    fn supersede_drops_and_returns_the_dots_in_the_context(mut local in entry(), context in clock()) {
        let before = local.clone();
        let superseded = local.supersede(&context);
        prop_assert_eq!(superseded, before.dots().filter(|dot| context.contains(*dot)).collect::<Vec<_>>());
        prop_assert_eq!(local, merged(&before, &Entry::new(vec![], context)));
    }

    #[test]
    fn hybrid_clock_is_monotonic_and_ignores_far_future_timestamps(
        steps in prop::collection::vec((0..200_u64, 0..400_u64, any::<u16>(), any::<bool>()), 1..60)) {
        let ahead_max = 100;
        let (mut clock, mut observed, mut issued) = (HybridClock::default(), Timestamp(0), Timestamp(0));
        let mut max_wall = 0;
        for (wall, other, count, observe) in steps {
            max_wall = wall.max(max_wall);
            if observe {
                let other = Timestamp(other << 16 | u64::from(count));
                let accepted = clock.observe(other, wall, ahead_max);
                prop_assert_eq!(accepted, other.wall_ms() <= wall + ahead_max);
                observed = if accepted { observed.max(other) } else { observed };
            } else {
                let next = clock.issue(wall);
                prop_assert!(next > issued && next > observed && next >= Timestamp::from_wall_ms(wall));
                prop_assert!(next.wall_ms() <= max_wall + ahead_max + 1, "drift from the wall clock is bounded");
                issued = next;
            }
        }
    }
}

#[test]
fn hybrid_clock_logical_overflow_carries_into_milliseconds() {
    let mut clock = HybridClock::default();
    let first = clock.issue(7);
    let last = (0..70_000).fold(first, |before, _| {
        let next = clock.issue(7);
        assert_eq!(next.0, before.0 + 1);
        next
    });
    assert_eq!((first.wall_ms(), last.wall_ms()), (7, 8));
    assert_eq!(Timestamp::from_wall_ms(u64::MAX).wall_ms(), (1 << 48) - 1);
}

#[test]
fn largest_document_merges_in_subquadratic_time() {
    // Dots are non-adjacent and not in path order. A linear search per leaf would take minutes.
    let leaves = DOCUMENT_LEAVES_MAX as u64;
    let document = |actor| (0..leaves).map(|n| version(dot(actor, (n * 40_503) % leaves * 2 + 1))).collect::<Vec<_>>();
    let (mut local, mut clock) = (Entry::default(), DotSet::new());
    let old = Entry::new(document(1), DotSet::new());
    assert!(local.apply(old.clone(), &mut clock).is_empty());
    assert!(local.apply(old.clone(), &mut clock).is_empty());
    assert_eq!(local.live().len(), DOCUMENT_LEAVES_MAX);
    let new = Entry::new(document(2), old.dots().collect());
    assert!(local.apply(new.clone(), &mut clock).is_empty());
    assert!(local.live() == new.live() && local.context().is_empty());
    // The superseded document arrives late at a replica that never saw it.
    let mut other = DotSet::new();
    let mut remote = Entry::default();
    remote.apply(new.clone(), &mut other);
    assert_eq!(remote.apply(old, &mut other).len(), DOCUMENT_LEAVES_MAX);
    assert!(remote.context().is_empty());
}

#[test]
fn holes_in_the_clock_are_not_copied_into_each_key() {
    let mut clock: DotSet = (1..1_000).map(|n| dot(1, 2 * n)).collect();
    let mut stored = Entry::default();
    stored.apply(Entry::new(vec![version(dot(1, 2_000))], (1..2_000).map(|n| dot(1, n)).collect()), &mut clock);
    assert_eq!(stored.context().interval_count(), 1);
}
