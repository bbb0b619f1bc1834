//! Tests of the oracles. Each trial is a small valid history and a copy with one fact changed. The oracles must accept the first
//! and reject the second with exactly the expected violations.
//!
//! `either(right, wrong)` marks the changed fact. The trials cover the history oracles (`siblings`, `reads`), the version oracles
//! (`dots`, `expiry`), the per-peer durability model (`durability`) and the chaos harness's `verdict`. The Redis oracle has
//! histories of its own kind, in `redis`, and the serial and fairness oracles in `serial`.

mod changes;
mod dots;
mod durability;
mod expiry;
mod final_state;
mod lost;
mod phantoms;
mod quorum_reads;
mod redis;
mod renewals;
mod resurrection;
mod serial;
mod session;
mod testing;
mod views;

use sim::oracle::Violation;
use std::collections::BTreeSet;
use testing::Fixture;

/// One anomaly that the oracles must detect.
pub struct Trial {
    /// Description of the anomaly.
    pub anomaly: &'static str,
    /// Expected violations, as (oracle, message substring). Any other violation fails the trial.
    pub expected: &'static [(&'static str, &'static str)],
    /// Builds the history.
    pub build: fn(&mut Fixture),
}

fn trials() -> impl Iterator<Item = &'static Trial> {
    [
        lost::TRIALS,
        resurrection::TRIALS,
        phantoms::TRIALS,
        dots::TRIALS,
        quorum_reads::TRIALS,
        session::TRIALS,
        durability::TRIALS,
        expiry::TRIALS,
        final_state::TRIALS,
        views::TRIALS,
    ]
    .into_iter()
    .flatten()
}

fn verdict(trial: &Trial, is_wrong: bool) -> Vec<Violation> {
    let mut fixture = Fixture::new(is_wrong);
    (trial.build)(&mut fixture);
    assert_eq!(fixture.choices(), 1, "a good history and a bad one differ in one fact: {}", trial.anomaly);
    fixture.check()
}

/// Describes any missing or unexpected violations for the trial's invalid history.
fn mismatch(trial: &Trial) -> Option<String> {
    let violations = verdict(trial, true);
    let matches =
        |violation: &Violation, (oracle, what): &(&str, &str)| violation.oracle == *oracle && violation.what.contains(what);
    let missing = trial.expected.iter().filter(|expected| !violations.iter().any(|violation| matches(violation, expected))).count();
    let unexpected =
        violations.iter().filter(|violation| !trial.expected.iter().any(|expected| matches(violation, expected))).count();
    let is_valid = missing == 0 && unexpected == 0;
    (!is_valid).then(|| format!("{}: {missing} violations missing, {unexpected} unexpected: {violations:?}", trial.anomaly))
}

#[test]
fn valid_histories_are_accepted() {
    for trial in trials() {
        let violations = verdict(trial, false);
        assert!(violations.is_empty(), "valid history rejected: {}: {violations:#?}", trial.anomaly);
    }
}

#[test]
fn invalid_histories_produce_exactly_the_expected_violations() {
    let failed: Vec<String> = trials().filter_map(mismatch).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn there_are_at_least_thirty_distinct_trials() {
    let anomalies: BTreeSet<_> = trials().map(|trial| trial.anomaly).collect();
    assert_eq!(anomalies.len(), trials().count());
    assert!(anomalies.len() >= 30 && trials().all(|trial| !trial.expected.is_empty()), "{}", anomalies.len());
}

#[test]
fn every_history_oracle_has_a_trial() {
    let covered: BTreeSet<_> = trials().flat_map(|trial| trial.expected).map(|(oracle, _)| *oracle).collect();
    let oracles = [
        "lost-write",
        "durability",
        "dot",
        "blind-write",
        "false-sibling",
        "phantom",
        "resurrection",
        "scope",
        "swallowed-write",
        "convergence",
        "session",
        "quorum-read",
        "membership",
        "expiry",
    ];
    assert_eq!(covered, BTreeSet::from(oracles));
}
