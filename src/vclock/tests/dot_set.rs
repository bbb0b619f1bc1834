//! Tests `DotSet` against a `BTreeSet`, including adjacent intervals and extreme counters.

use super::*;
use crate::vclock::Interval;
use std::collections::BTreeSet;

const SPAN: u64 = 24;

/// A counter near 0 or near `u64::MAX`.
fn counter(n: u64, high: bool) -> u64 {
    if high { u64::MAX - (SPAN - 1) + n } else { n }
}

#[derive(Clone, Debug)]
enum Op {
    Insert(u64, bool, u64),
    Interval(u64, bool, u64, u64),
    Union(Vec<Op>),
    Subtract(Vec<Op>),
}

fn op() -> impl Strategy<Value = Op> {
    let insert = (0..3_u64, any::<bool>(), 0..SPAN).prop_map(|(actor, high, n)| Op::Insert(actor, high, n));
    let interval = (0..3_u64, any::<bool>(), 0..SPAN, 0..5_u64)
        .prop_map(|(actor, high, first, more)| Op::Interval(actor, high, first, (first + more).min(SPAN - 1)));
    let plain = prop_oneof![insert, interval];
    let set = prop::collection::vec(plain.clone(), 0..14);
    prop_oneof![4 => plain, 1 => set.clone().prop_map(Op::Union), 1 => set.prop_map(Op::Subtract)]
}

/// Applies the operations to a `DotSet` and to the model.
fn run(ops: &[Op]) -> (DotSet, BTreeSet<Dot>) {
    let (mut seen, mut model) = (DotSet::new(), BTreeSet::new());
    for op in ops {
        match op {
            Op::Insert(actor, high, n) => {
                seen.insert(dot(*actor, counter(*n, *high)));
                model.insert(dot(*actor, counter(*n, *high)));
            }
            Op::Interval(actor, high, first, last) => {
                seen.insert_interval(Interval { actor: Actor(*actor), first: counter(*first, *high), last: counter(*last, *high) });
                model.extend((*first..=*last).map(|n| dot(*actor, counter(n, *high))));
            }
            Op::Union(ops) => {
                let (other, dots) = run(ops);
                seen.union_with(&other);
                model.extend(dots);
            }
            Op::Subtract(ops) => {
                let (other, dots) = run(ops);
                seen.subtract(&other);
                model.retain(|dot| !dots.contains(dot));
            }
        }
    }
    (seen, model)
}

fn every_dot() -> impl Iterator<Item = Dot> {
    (0..3).flat_map(|actor| [false, true].into_iter().flat_map(move |high| (0..SPAN).map(move |n| dot(actor, counter(n, high)))))
}

/// True if the intervals are sorted, non-adjacent and non-empty.
fn is_canonical(seen: &DotSet) -> bool {
    let runs: Vec<_> = seen.runs().collect();
    runs.windows(2).all(|pair| pair[0].0 < pair[1].0)
        && runs.iter().all(|(_, all)| {
            let apart = all.windows(2).all(|pair| pair[0].last < pair[1].first && pair[1].first - pair[0].last > 1);
            !all.is_empty() && apart && all.iter().all(|interval| interval.first <= interval.last)
        })
}

proptest! {
    #![proptest_config(cases(1_500))]

    #[test]
    fn dot_set_matches_the_model(a in prop::collection::vec(op(), 0..30), b in prop::collection::vec(op(), 0..30)) {
        let ((a, model_a), (b, model_b)) = (run(&a), run(&b));
        for (seen, plain) in [(&a, &model_a), (&b, &model_b)] {
            prop_assert!(is_canonical(seen), "{seen:?}");
            for dot in every_dot() {
                prop_assert_eq!(seen.contains(dot), plain.contains(&dot), "{}", dot);
            }
            prop_assert_eq!(seen, &plain.iter().copied().collect::<DotSet>());
            prop_assert_eq!(seen.is_empty(), plain.is_empty());
            prop_assert_eq!(seen.interval_count(), seen.runs().map(|(_, all)| all.len()).sum::<usize>());
            prop_assert!((0..3).all(|actor| seen.intervals(Actor(actor)).iter().map(|i| i.last - i.first + 1).sum::<u64>()
                == plain.iter().filter(|dot| dot.actor == Actor(actor)).count() as u64));
        }
        prop_assert_eq!(a.is_subset_of(&b), model_a.is_subset(&model_b));
        let mut both = a.clone();
        both.union_with(&b);
        prop_assert!(a.is_subset_of(&both) && b.is_subset_of(&both));
        prop_assert_eq!(&both, &model_a.union(&model_b).copied().collect::<DotSet>());
        both.subtract(&b);
        prop_assert_eq!(both, model_a.difference(&model_b).copied().collect::<DotSet>());
    }
}

#[test]
fn full_range_interval_supports_insert_and_subtract() {
    let full_range = Interval { actor: Actor(1), first: 0, last: u64::MAX };
    let mut seen = DotSet::new();
    seen.insert(dot(1, u64::MAX));
    seen.insert(dot(1, 0));
    seen.insert_interval(full_range);
    assert_eq!(seen.intervals(Actor(1)), [full_range]);
    let ends: DotSet = [dot(1, 0), dot(1, u64::MAX), dot(1, 9)].into_iter().collect();
    seen.subtract(&ends);
    assert_eq!(
        seen.intervals(Actor(1)),
        [Interval { first: 1, last: 8, ..full_range }, Interval { first: 10, last: u64::MAX - 1, ..full_range }]
    );
    let mut all = DotSet::new();
    all.insert_interval(full_range);
    seen.subtract(&all);
    assert!(seen.is_empty());
}

#[test]
fn large_set_operations_are_subquadratic() {
    // Each set has every second dot of 30 actors. A quadratic implementation would take minutes.
    let alternating = |odd: u64| (0..200_000_u64).map(move |n| dot(n % 30, n / 30 * 2 + odd)).rev();
    let (mut even, odd): (DotSet, DotSet) = (alternating(0).collect(), alternating(1).collect());
    assert_eq!(even.interval_count(), 200_000);
    even.union_with(&odd);
    assert_eq!(even.interval_count(), 30);
    even.subtract(&odd);
    assert_eq!(even.interval_count(), 200_000);
}

#[test]
fn extending_by_many_dots_equals_inserting_each() {
    let dots = || (0..2_000).map(|n| Dot { actor: Actor(n % 3), counter: 1 + n * 7_919 % 3_001 });
    let (mut extended, mut inserted) = (DotSet::new(), DotSet::new());
    extended.extend(dots());
    dots().for_each(|dot| inserted.insert(dot));
    assert_eq!(extended, inserted);
}
