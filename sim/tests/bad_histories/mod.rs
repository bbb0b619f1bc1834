//! Tests of the oracles. Each trial is a small valid history and a copy with one fact changed. The oracles must accept the first
//! and reject the second with exactly the expected violations.
//!
//! `either(right, wrong)` marks the changed fact. The trials cover the history oracles (`siblings`, `reads`), the version oracles
//! (`dots`, `expiry`), the per-peer durability model (`durability`) and the chaos harness's `verdict`.

mod dots;
mod durability;
mod expiry;
mod final_state;
mod lost;
mod phantoms;
mod quorum_reads;
mod resurrection;
mod session;
mod testing;
mod views;

use sim::oracle::Violation;
use std::collections::BTreeSet;
use testing::Story;

/// One anomaly that the oracles must detect.
pub struct Trial {
    /// Description of the anomaly.
    pub way: &'static str,
    /// Expected violations, as (oracle, message substring). Any other violation fails the trial.
    pub said: &'static [(&'static str, &'static str)],
    /// Builds the history.
    pub story: fn(&mut Story),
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
    let mut story = Story::new(is_wrong);
    (trial.story)(&mut story);
    assert_eq!(story.choices(), 1, "a good history and a bad one differ in one fact: {}", trial.way);
    story.judge()
}

/// Describes any missing or unexpected violations for the trial's invalid history.
fn misjudged(trial: &Trial) -> Option<String> {
    let violations = verdict(trial, true);
    let says = |violation: &Violation, (oracle, what): &(&str, &str)| violation.oracle == *oracle && violation.what.contains(what);
    let unsaid = trial.said.iter().filter(|said| !violations.iter().any(|violation| says(violation, said))).count();
    let besides = violations.iter().filter(|violation| !trial.said.iter().any(|said| says(violation, said))).count();
    let is_right = unsaid == 0 && besides == 0;
    (!is_right).then(|| format!("{}: {unsaid} things unsaid, {besides} said besides: {violations:?}", trial.way))
}

#[test]
fn valid_histories_are_accepted() {
    for trial in trials() {
        let violations = verdict(trial, false);
        assert!(violations.is_empty(), "the good twin of: {}: {violations:#?}", trial.way);
    }
}

#[test]
fn invalid_histories_produce_exactly_the_expected_violations() {
    let failed: Vec<String> = trials().filter_map(misjudged).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn there_are_at_least_thirty_distinct_trials() {
    let ways: BTreeSet<_> = trials().map(|trial| trial.way).collect();
    assert_eq!(ways.len(), trials().count());
    assert!(ways.len() >= 30 && trials().all(|trial| !trial.said.is_empty()), "{}", ways.len());
}

#[test]
fn every_history_oracle_has_a_trial() {
    let heard: BTreeSet<_> = trials().flat_map(|trial| trial.said).map(|(oracle, _)| *oracle).collect();
    let judges = [
        "a",
        "a′",
        "a″",
        "b: blind write",
        "b: false sibling",
        "b: phantom",
        "b: resurrected",
        "b: scope",
        "b: swallowed",
        "c",
        "d",
        "e",
        "m",
        "x",
    ];
    assert_eq!(heard, BTreeSet::from(judges));
}
