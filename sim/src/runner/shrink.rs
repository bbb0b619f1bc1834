//! Shrinks a failing seed to a minimal set of faults that fails the same oracle.
//!
//! Uses delta debugging (ddmin: Zeller and Hildebrandt, Simplifying and Isolating Failure-Inducing Input, IEEE TSE 28(2), 2002). It
//! removes whole kinds first, then halves, quarters and so on of the rest, until nothing can be removed or the budget runs out.
//! Each trial is a full run with only the selected faults.

use super::case::Case;
use crate::plan::schedule::{Kind, Numbers, Occurrence, OccurrenceId, Selection};
use crate::trace::filter::TraceFilter;
use crate::world::Report;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The budget for shrinking.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit {
    /// Maximum number of runs.
    pub runs: u32,
    /// Time limit for starting new runs.
    pub time: Duration,
}

impl Default for Limit {
    fn default() -> Limit {
        Limit { runs: 600, time: Duration::from_secs(60) }
    }
}

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The shrunk case.
    pub case: Case,
    /// The report of the shrunk case.
    pub report: Report,
    /// Number of faults before shrinking, excluding clients.
    pub faults_before: usize,
    /// Number of clients before shrinking.
    pub clients_before: usize,
    /// How many runs it took.
    pub runs: u32,
    /// Whether the budget ran out before the search finished.
    pub budget_exhausted: bool,
}

impl Shrunk {
    /// The faults that are left.
    pub fn faults(&self) -> impl Iterator<Item = &Occurrence> {
        self.report.schedule.iter().filter(|occurrence| occurrence.name.0 != Kind::Client)
    }

    /// How many clients are left.
    pub fn clients(&self) -> usize {
        self.report.schedule.len() - self.faults().count()
    }
}

/// Shrinks a case, or returns `None` if it does not fail.
pub fn shrink(case: &Case, limit: Limit) -> Option<Shrunk> {
    shrink_with(case, limit, &|case| case.run(TraceFilter::Nothing))
}

/// Like [`shrink`], with any function in place of the simulator.
pub fn shrink_with(case: &Case, limit: Limit, run: &dyn Fn(&Case) -> Report) -> Option<Shrunk> {
    let started = Instant::now();
    let report = run(case);
    let oracle = report.violations.first()?.oracle;
    let names = names_of(&report);
    let is_client = |name: &OccurrenceId| name.0 == Kind::Client;
    let clients_before = names.iter().filter(|name| is_client(name)).count();
    let faults_before = names.len() - clients_before;
    let mut search =
        Search { case, run, oracle, limit, started, runs: 1, best: (case.selection.clone(), report), budget_exhausted: false };
    // Start from exactly the recorded occurrences. If they do not reproduce the failure, leave the case unchanged.
    if search.fails(&names).is_some() {
        search.without_whole_kinds();
        search.without_parts();
    }
    let (mut selection, report) = search.best;
    let is_client = |occurrence: &&Occurrence| occurrence.name.0 == Kind::Client;
    if report.schedule.iter().filter(is_client).count() == clients_before
        && let Some(only) = &mut selection.only
    {
        // Listing no clients enables all of them.
        only.remove(&Kind::Client);
    }
    let case = Case { selection, ..case.clone() };
    Some(Shrunk { case, report, faults_before, clients_before, runs: search.runs, budget_exhausted: search.budget_exhausted })
}

fn names_of(report: &Report) -> Vec<OccurrenceId> {
    let names: BTreeSet<OccurrenceId> = report.schedule.iter().map(|occurrence| occurrence.name).collect();
    names.into_iter().collect()
}

struct Search<'a> {
    case: &'a Case,
    run: &'a dyn Fn(&Case) -> Report,
    oracle: &'static str,
    limit: Limit,
    started: Instant,
    runs: u32,
    best: (Selection, Report),
    budget_exhausted: bool,
}

impl Search<'_> {
    /// Runs with only `names` enabled. If the same oracle fails, keeps the run as the best so far and returns the occurrences that
    /// fired.
    fn fails(&mut self, names: &[OccurrenceId]) -> Option<Vec<OccurrenceId>> {
        if self.runs >= self.limit.runs || self.started.elapsed() > self.limit.time {
            self.budget_exhausted = true;
            return None;
        }
        self.runs += 1;
        let selection = selection_of(names);
        let report = (self.run)(&Case { selection, ..self.case.clone() });
        if !report.violations.iter().any(|violation| violation.oracle == self.oracle) {
            return None;
        }
        let happened = names_of(&report);
        // Occurrences that never fired do not affect the run.
        self.best = (selection_of(&happened), report);
        Some(happened)
    }

    fn best_names(&self) -> Vec<OccurrenceId> {
        names_of(&self.best.1)
    }

    /// Tries with no faults, then removes one kind at a time, most frequent first.
    fn without_whole_kinds(&mut self) {
        let clients: Vec<OccurrenceId> = self.best_names().into_iter().filter(|name| name.0 == Kind::Client).collect();
        if self.fails(&clients).is_some() {
            return;
        }
        let mut counts: BTreeMap<Kind, usize> = BTreeMap::new();
        self.best_names().into_iter().for_each(|(kind, _)| *counts.entry(kind).or_default() += 1);
        let mut kinds: Vec<(usize, Kind)> =
            counts.into_iter().filter(|(kind, _)| *kind != Kind::Client).map(|(k, n)| (n, k)).collect();
        kinds.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
        for (_, kind) in kinds {
            let without: Vec<OccurrenceId> = self.best_names().into_iter().filter(|name| name.0 != kind).collect();
            if without.len() < self.best_names().len() {
                self.fails(&without);
            }
        }
    }

    /// Tries removing progressively smaller chunks.
    fn without_parts(&mut self) {
        let mut parts = 2;
        loop {
            let names = self.best_names();
            if names.len() < 2 {
                return self.without_the_last(&names);
            }
            parts = parts.min(names.len());
            let length = names.len().div_ceil(parts);
            let is_smaller = (0..names.len()).step_by(length).any(|first| {
                let end = (first + length).min(names.len());
                let rest: Vec<OccurrenceId> = names[..first].iter().chain(&names[end..]).copied().collect();
                self.fails(&rest).is_some_and(|left| left.len() < names.len())
            });
            if self.budget_exhausted {
                return;
            }
            match (is_smaller, parts == names.len()) {
                (true, _) => parts = (parts - 1).max(2),
                (false, true) => return,
                (false, false) => parts *= 2,
            }
        }
    }

    fn without_the_last(&mut self, names: &[OccurrenceId]) {
        if !names.is_empty() {
            self.fails(&[]);
        }
    }
}

/// Selects exactly `names`. Clients are enabled by default, so they must be denied explicitly if none is listed.
fn selection_of(names: &[OccurrenceId]) -> Selection {
    let mut selection = Selection::only(names.iter().copied());
    if !names.iter().any(|name| name.0 == Kind::Client) {
        selection.without.insert(Kind::Client, Numbers::All);
    }
    selection
}
