//! Tests fault schedule shrinking with injected bugs: the result must be much smaller and still fail.

use sim::plan::Plant;
use sim::plan::schedule::{Kind, Selection};
use sim::runner::case::Case;
use sim::runner::shrink::{Limit, shrink};
use sim::trace::filter::Telling;
use std::time::Duration;

/// Bounded by run count, so that results do not depend on machine speed.
const LIMIT: Limit = Limit { runs: 300, time: Duration::from_secs(3_600) };

/// Failing seeds with enough faults to be worth shrinking.
fn failing(plant: Plant) -> impl Iterator<Item = Case> {
    let is_rich = |case: &Case| {
        let report = case.run(Telling::Nothing);
        let faults = report.schedule.iter().filter(|occurrence| occurrence.name.0 != Kind::Client).count();
        !report.violations.is_empty() && faults >= 30
    };
    (0..100).map(move |seed| Case::of(seed, plant)).filter(is_rich)
}

/// Asserts that shrunk cases violate the same oracle with fewer faults, and pass with none.
fn shrinks(plant: Plant) {
    let mut left = Vec::new();
    for case in failing(plant).take(3) {
        let before = case.run(Telling::Nothing);
        let shrunk = shrink(&case, LIMIT).expect("it fails");
        assert_eq!(shrunk.report.violations[0].oracle, before.violations[0].oracle);
        assert!(shrunk.faults().all(|fault| !fault.words.is_empty()) && shrunk.runs <= LIMIT.runs);
        left.push((shrunk.faults().count(), shrunk.faults_before));

        // The shrunk case alone reproduces the run.
        let again = shrunk.case.run(Telling::Nothing);
        assert_eq!((again.hash, &again.violations), (shrunk.report.hash, &shrunk.report.violations));
        // The run passes without faults.
        let calm = Case { selection: Selection::no_faults(), ..case }.run(Telling::Nothing);
        assert!(calm.violations.is_empty() && calm.stats.acked > 0, "{plant:?}: {:?}", calm.violations);
        assert!(calm.schedule.iter().all(|occurrence| occurrence.name.0 == Kind::Client), "{:?}", calm.schedule);
    }
    println!("{plant:?}: {left:?}");
    // A few cases need many faults, so check the total and the best case.
    let (all_left, all_before) = left.iter().fold((0, 0), |sum, (left, before)| (sum.0 + left, sum.1 + before));
    assert!(all_left * 2 <= all_before && left.iter().any(|(left, _)| *left <= 16), "{plant:?}: {left:?}");
}

#[test]
fn shrinking_preserves_a_no_op_sync_failure() {
    shrinks(Plant::LyingSync);
}

#[test]
fn shrinking_preserves_an_early_release_failure() {
    shrinks(Plant::EarlyRelease);
}

#[test]
fn a_passing_seed_is_not_shrunk() {
    assert!(shrink(&Case::of(0, Plant::None), LIMIT).is_none());
}

#[test]
fn omitting_a_fault_leaves_the_others_unchanged() {
    // The timing of cuts and pauses does not depend on other faults.
    let cuts = |selection: Selection| {
        let report = Case { selection, ..Case::of(3, Plant::None) }.run(Telling::Nothing);
        let cuts = report.schedule.into_iter().filter(|occurrence| matches!(occurrence.name.0, Kind::Pause | Kind::Cut));
        cuts.map(|occurrence| (occurrence.name, occurrence.words)).collect::<Vec<_>>()
    };
    let all = cuts(Selection::default());
    let without = |kinds: &str| Selection {
        without: kinds.parse::<sim::plan::schedule::Listed>().expect("a list").0,
        ..Selection::default()
    };
    assert!(all.len() > 2);
    assert_eq!(all, cuts(without("crash:1,loss,duplicate:2")));
}
