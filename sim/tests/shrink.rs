//! The shrinker finds the known minimum of a scripted failure, and keeps a simulated one reproducible.

use crate::long::sized;
use sim::oracle::Violation;
use sim::plan::EnvBug;
use sim::plan::schedule::{Kind, Occurrence, OccurrenceId, Selection};
use sim::runner::case::Case;
use sim::runner::shrink::{Limit, shrink, shrink_with};
use sim::trace::filter::TraceFilter;
use sim::world::Report;
use std::time::Duration;

/// Bounded by run count, so that results do not depend on machine speed.
const LIMIT: Limit = Limit { runs: 300, time: Duration::MAX };

/// A run that loses a write exactly if it has all of `causes`. Without the first pause, it also fails another oracle.
fn scripted(case: &Case, causes: &[OccurrenceId]) -> Report {
    let mut report = Report::default();
    for (kind, count) in [(Kind::Client, 4), (Kind::Crash, 10), (Kind::Pause, 10), (Kind::Cut, 20), (Kind::Loss, 100)] {
        let names = (1..=count).map(|number| (kind, number)).filter(|name| case.selection.allows(*name));
        report.schedule.extend(names.map(|name| Occurrence { name, time: 0, description: String::new() }));
    }

    if causes.iter().all(|cause| case.selection.allows(*cause)) {
        report.violations.push(Violation::new("lost-write", ""));
    }
    if !case.selection.allows((Kind::Pause, 1)) {
        report.violations.push(Violation::new("liveness", ""));
    }
    report
}

#[test]
fn a_scripted_failure_shrinks_to_exactly_its_causes() {
    let minima: [&[OccurrenceId]; 4] = [
        &[],
        &[(Kind::Client, 3)],
        &[(Kind::Loss, 1), (Kind::Loss, 100)],
        &[(Kind::Client, 2), (Kind::Crash, 7), (Kind::Cut, 11), (Kind::Loss, 40), (Kind::Loss, 41)],
    ];
    for causes in minima {
        let shrunk = shrink_with(&Case::new(0, EnvBug::None), LIMIT, &|case| scripted(case, causes)).unwrap();
        let left = Vec::from_iter(scripted(&shrunk.case, causes).schedule.iter().map(|occurrence| occurrence.name));
        assert_eq!(left, causes);
        assert!(!shrunk.budget_exhausted);
    }
}

fn assert_shrunk_seeds_reproduce(env_bug: EnvBug) {
    // A case must be reproducible wherever the search stops, so a short search tests the same.
    let limit = Limit { runs: sized(25, LIMIT.runs), ..LIMIT };
    let count = sized(2, 5);
    let shrunk_cases = Vec::from_iter((0..100).filter_map(|seed| shrink(&Case::new(seed, env_bug), limit)).take(count));
    assert_eq!(shrunk_cases.len(), count);

    for shrunk in shrunk_cases {
        let case = Case::new(shrunk.case.seed, env_bug);
        assert_eq!(shrunk.report.violations[0].oracle, case.run(TraceFilter::Nothing).violations[0].oracle);
        assert!(shrunk.faults().all(|fault| !fault.description.is_empty()) && shrunk.runs <= limit.runs);

        let again = shrunk.case.run(TraceFilter::Nothing);
        assert_eq!((again.hash, &again.violations), (shrunk.report.hash, &shrunk.report.violations));

        let fault_free = Case { selection: Selection::no_faults(), ..case }.run(TraceFilter::Nothing);
        assert!(fault_free.violations.is_empty() && fault_free.stats.acked > 0, "{env_bug:?}: {:?}", fault_free.violations);
        assert!(fault_free.schedule.iter().all(|occurrence| occurrence.name.0 == Kind::Client), "{:?}", fault_free.schedule);
    }
}

#[test]
fn shrinking_preserves_a_no_op_sync_failure() {
    assert_shrunk_seeds_reproduce(EnvBug::LyingSync);
}

#[test]
fn shrinking_preserves_an_early_release_failure() {
    assert_shrunk_seeds_reproduce(EnvBug::EarlyRelease);
}

#[test]
fn a_passing_seed_is_not_shrunk() {
    assert!(shrink(&Case::new(0, EnvBug::None), LIMIT).is_none());
}

#[test]
fn omitting_a_fault_leaves_the_others_unchanged() {
    // The timing of cuts and pauses does not depend on other faults.
    let cuts = |selection: Selection| {
        let report = Case { selection, features: "redis".parse().unwrap(), ..Case::new(3, EnvBug::None) }.run(TraceFilter::Nothing);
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
