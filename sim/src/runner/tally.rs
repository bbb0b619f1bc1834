//! The counts that a stage of `gate` or `night` reports, as one line of JSON.

use super::batch::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The coverage and result of a run. Zero coverage counts are omitted from the JSON.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// Seed range `A..B`, excluding B.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub seeds: String,
    /// Seeds discarded because too few requests were answered.
    #[serde(skip_serializing_if = "is_zero")]
    pub discarded: u64,
    /// Client requests in simulation.
    #[serde(skip_serializing_if = "is_zero")]
    pub asked: u64,
    /// Writes acknowledged in simulation.
    #[serde(skip_serializing_if = "is_zero")]
    pub acked: u64,
    /// Reads checked in simulation.
    #[serde(skip_serializing_if = "is_zero")]
    pub reads: u64,
    /// Faults in simulation, by kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub faults: BTreeMap<String, u64>,
    /// Seeds that were run twice, in two processes.
    #[serde(skip_serializing_if = "is_zero")]
    pub repeated: u64,
    /// Mutants detected.
    #[serde(skip_serializing_if = "is_zero")]
    pub planted_found: u64,
    /// Mutants run.
    #[serde(skip_serializing_if = "is_zero")]
    pub planted_tried: u64,
    /// Fuzz inputs decoded.
    #[serde(skip_serializing_if = "is_zero")]
    pub fuzz_runs: u64,
    /// Disk states from which WAL recovery was tested.
    #[serde(skip_serializing_if = "is_zero")]
    pub crash_states: u64,
    /// With real processes: writes acknowledged.
    #[serde(skip_serializing_if = "is_zero")]
    pub real_acked: u64,
    /// With real processes: reads checked.
    #[serde(skip_serializing_if = "is_zero")]
    pub real_reads: u64,
    /// With real processes: faults by kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub real_faults: BTreeMap<String, u64>,
    /// With real processes: processes killed.
    #[serde(skip_serializing_if = "is_zero")]
    pub kills: u64,
    /// With real processes: power cuts.
    #[serde(skip_serializing_if = "is_zero")]
    pub power_cuts: u64,
    /// Number of oracle violations and other failures.
    pub violations: u64,
    /// Descriptions of the first few violations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub violated: Vec<String>,
    /// Duration of the run.
    pub seconds: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Maximum number of violation descriptions kept.
const VIOLATED_MAX: usize = 10;

impl Tally {
    /// Summarizes a batch; `done` is the range of seeds that ran.
    pub fn from_batch(done: &Range<u64>, summary: &Summary, seconds: u64) -> Tally {
        let failures = summary.failures.iter().map(|(seed, violations)| format!("seed {seed}: {}", violations[0]));
        let mut line = Tally {
            seeds: format!("{}..{}", done.start, done.end),
            discarded: summary.discarded,
            asked: summary.stats.requests + summary.stats.requests_healed,
            acked: summary.stats.acked,
            reads: summary.reads,
            faults: summary.stats.faults.clone(),
            seconds,
            ..Tally::default()
        };
        // Failing seeds are counted individually, so skip the first objection, which only summarizes them.
        line.add_violations(failures.chain(summary.failure_reasons().into_iter().skip(usize::from(!summary.failures.is_empty()))));
        line
    }

    /// Adds violations.
    pub fn add_violations(&mut self, violations: impl IntoIterator<Item = String>) {
        for violation in violations {
            self.violations += 1;
            if self.violated.len() < VIOLATED_MAX {
                self.violated.push(violation);
            }
        }
    }

    /// Adds the counts of `other`, leaving the duration unchanged.
    pub fn add(&mut self, other: Tally) {
        if self.seeds.is_empty() {
            self.seeds = other.seeds;
        }
        self.discarded += other.discarded;
        self.asked += other.asked;
        self.acked += other.acked;
        self.reads += other.reads;
        self.repeated += other.repeated;
        self.planted_found += other.planted_found;
        self.planted_tried += other.planted_tried;
        self.fuzz_runs += other.fuzz_runs;
        self.crash_states += other.crash_states;
        self.real_acked += other.real_acked;
        self.real_reads += other.real_reads;
        self.kills += other.kills;
        self.power_cuts += other.power_cuts;
        for (into, from) in [(&mut self.faults, other.faults), (&mut self.real_faults, other.real_faults)] {
            from.into_iter().for_each(|(kind, count)| *into.entry(kind).or_default() += count);
        }
        let omitted = other.violations.saturating_sub(other.violated.len() as u64);
        self.add_violations(other.violated);
        self.violations += omitted;
    }

    /// The tally as JSON, on one line.
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("a tally is serializable")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_omits_zero_counts_and_round_trips() {
        let line = Tally { seeds: "1..2".into(), acked: 3, ..Tally::default() };
        assert_eq!(line.json(), r#"{"seeds":"1..2","acked":3,"violations":0,"seconds":0}"#);
        assert_eq!(serde_json::from_str::<Tally>(&line.json()).expect("the line parses"), line);
    }

    #[test]
    fn stages_add_up_and_every_violation_counts() {
        let mut night = Tally::default();
        let mut seeds = Tally { seeds: "5..9".into(), faults: BTreeMap::from([("Cut".into(), 2)]), ..Tally::default() };
        seeds.add_violations((0..12).map(|seed| format!("seed {seed}")));
        night.add(seeds.clone());
        night.add(Tally { seeds: "0..1".into(), ..seeds });
        assert_eq!((night.seeds.as_str(), night.violations, night.violated.len(), night.faults["Cut"]), ("5..9", 24, 10, 4));
    }
}
