//! Tests fault schedule shrinking with injected bugs: the result must be much smaller and still fail.

use sim::plan::EnvBug;
use sim::plan::schedule::{Kind, Selection};
use sim::runner::case::Case;
use sim::runner::shrink::{Limit, shrink};
use sim::trace::filter::TraceFilter;
use std::time::Duration;

/// Bounded by run count, so that results do not depend on machine speed.
const LIMIT: Limit = Limit { runs: 300, time: Duration::from_secs(3_600) };

/// Failing seeds with enough faults to be worth shrinking.
fn failing(env_bug: EnvBug) -> impl Iterator<Item = Case> {
    let is_rich = |case: &Case| {
        let report = case.run(TraceFilter::Nothing);
        let faults = report.schedule.iter().filter(|occurrence| occurrence.name.0 != Kind::Client).count();
        !report.violations.is_empty() && faults >= 30
    };
    (0..100).map(move |seed| Case::new(seed, env_bug)).filter(is_rich)
}

/// Asserts that shrunk cases violate the same oracle with fewer faults, and pass with none.
fn shrinks(env_bug: EnvBug) {
    let mut left = Vec::new();
    for case in failing(env_bug).take(5) {
        let before = case.run(TraceFilter::Nothing);
        let shrunk = shrink(&case, LIMIT).expect("the case fails");
        assert_eq!(shrunk.report.violations[0].oracle, before.violations[0].oracle);
        assert!(shrunk.faults().all(|fault| !fault.description.is_empty()) && shrunk.runs <= LIMIT.runs);
        left.push((shrunk.faults().count(), shrunk.faults_before));

        // The shrunk case alone reproduces the run.
        let again = shrunk.case.run(TraceFilter::Nothing);
        assert_eq!((again.hash, &again.violations), (shrunk.report.hash, &shrunk.report.violations));
        // The run passes without faults.
        let fault_free = Case { selection: Selection::no_faults(), ..case }.run(TraceFilter::Nothing);
        assert!(fault_free.violations.is_empty() && fault_free.stats.acked > 0, "{env_bug:?}: {:?}", fault_free.violations);
        assert!(fault_free.schedule.iter().all(|occurrence| occurrence.name.0 == Kind::Client), "{:?}", fault_free.schedule);
    }
    println!("{env_bug:?}: {left:?}");
    // A few cases need most of their faults, so check the shares that are halved and that become small.
    let halved = left.iter().filter(|(left, before)| left * 2 <= *before).count();
    let small = left.iter().filter(|(left, _)| *left <= 16).count();
    assert!(halved >= 4 && small >= 2, "{env_bug:?}: {left:?}");
}

#[test]
fn shrinking_preserves_a_no_op_sync_failure() {
    shrinks(EnvBug::LyingSync);
}

#[test]
fn shrinking_preserves_an_early_release_failure() {
    shrinks(EnvBug::EarlyRelease);
}

#[test]
fn a_passing_seed_is_not_shrunk() {
    assert!(shrink(&Case::new(0, EnvBug::None), LIMIT).is_none());
}

#[test]
fn omitting_a_fault_leaves_the_others_unchanged() {
    // The timing of cuts and pauses does not depend on other faults.
    let cuts = |selection: Selection| {
        let report = Case { selection, ..Case::new(3, EnvBug::None) }.run(TraceFilter::Nothing);
        let cuts = report.schedule.into_iter().filter(|occurrence| matches!(occurrence.name.0, Kind::Pause | Kind::Cut));
        cuts.map(|occurrence| (occurrence.name, occurrence.description)).collect::<Vec<_>>()
    };
    let all = cuts(Selection::default());
    let without = |kinds: &str| Selection {
        without: kinds.parse::<sim::plan::schedule::OccurrenceList>().expect("a list").0,
        ..Selection::default()
    };
    assert!(all.len() > 2);
    assert_eq!(all, cuts(without("crash:1,loss,duplicate:2")));
}
