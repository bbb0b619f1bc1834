//! The ledger: one JSON line per long run, recording what was tested and when. Stages of `night` report in the same format.

use super::batch::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::ops::Range;
use std::process::Command;

/// Path of the ledger, relative to the repository root.
pub const LEDGER: &str = "sim/LEDGER.jsonl";

/// The coverage and result of a run. Zero coverage counts are omitted from the JSON.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LedgerEntry {
    /// The commit, marked if the working tree was dirty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The commit date.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub date: String,
    /// The command that ran.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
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
    /// Regression seeds run.
    #[serde(skip_serializing_if = "is_zero")]
    pub regressions: u64,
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

impl LedgerEntry {
    /// Summarizes a batch; `done` is the range of seeds that ran.
    pub fn from_batch(done: &Range<u64>, summary: &Summary, seconds: u64) -> LedgerEntry {
        let failures = summary.failures.iter().map(|(seed, violations)| format!("seed {seed}: {}", violations[0]));
        let mut line = LedgerEntry {
            seeds: format!("{}..{}", done.start, done.end),
            discarded: summary.discarded,
            asked: summary.stats.requests + summary.stats.requests_healed,
            acked: summary.stats.acked,
            reads: summary.reads,
            faults: summary.stats.faults.clone(),
            seconds,
            ..LedgerEntry::default()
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

    /// Adds the counts of `other`, leaving the commit, date, command and duration unchanged.
    pub fn add(&mut self, other: LedgerEntry) {
        if self.seeds.is_empty() {
            self.seeds = other.seeds;
        }
        self.discarded += other.discarded;
        self.asked += other.asked;
        self.acked += other.acked;
        self.reads += other.reads;
        self.regressions += other.regressions;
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

    /// Fills in the current commit, its date and the command.
    pub fn stamped(mut self, command: &str) -> LedgerEntry {
        let (commit, date) = commit().unwrap_or_else(|| ("unknown".to_string(), String::new()));
        (self.commit, self.date, self.command) = (commit, date, command.to_string());
        self
    }

    /// As JSON, on one line.
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("a ledger entry is serializable")
    }
}

/// The current commit, marked if the working tree is dirty, and its date.
fn commit() -> Option<(String, String)> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
    };
    let (commit, date) = (git(&["log", "-1", "--format=%h"])?, git(&["log", "-1", "--format=%cs"])?);
    let changed = git(&["status", "--porcelain", "--untracked-files=no"]).is_some_and(|changes| !changes.is_empty());
    Some((if changed { format!("{commit}, changed") } else { commit }, date))
}

/// Appends a line to the ledger in a single write, so that concurrent appends do not interleave.
///
/// # Errors
/// The file is missing or not writable, typically because the working directory is not the repository root.
pub fn append(line: &LedgerEntry) -> std::io::Result<()> {
    OpenOptions::new().append(true).open(LEDGER)?.write_all(format!("{}\n", line.json()).as_bytes())
}

/// The first seed above both the ledger's ranges and the range reserved for routine runs.
pub fn first_fresh_seed() -> u64 {
    first_seed_after(&std::fs::read_to_string(LEDGER).unwrap_or_default())
}

/// Seeds below this are reserved for routine runs.
const FRESH: u64 = 100_000;

fn first_seed_after(ledger: &str) -> u64 {
    let lines = ledger.lines().filter_map(|line| serde_json::from_str::<LedgerEntry>(line).ok());
    let ends = lines.filter_map(|line| line.seeds.split_once("..")?.1.parse::<u64>().ok());
    ends.max().unwrap_or(0).max(FRESH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_omits_zero_counts_and_round_trips() {
        let line = LedgerEntry { seeds: "1..2".into(), acked: 3, ..LedgerEntry::default() };
        assert_eq!(line.json(), r#"{"seeds":"1..2","acked":3,"violations":0,"seconds":0}"#);
        assert_eq!(serde_json::from_str::<LedgerEntry>(&line.json()).expect("the line parses"), line);
    }

    #[test]
    fn stages_add_up_and_every_violation_counts() {
        let mut night = LedgerEntry::default();
        let mut seeds = LedgerEntry { seeds: "5..9".into(), faults: BTreeMap::from([("Cut".into(), 2)]), ..LedgerEntry::default() };
        seeds.add_violations((0..12).map(|seed| format!("seed {seed}")));
        night.add(seeds.clone());
        night.add(LedgerEntry { seeds: "0..1".into(), ..seeds });
        assert_eq!((night.seeds.as_str(), night.violations, night.violated.len(), night.faults["Cut"]), ("5..9", 24, 10, 4));
    }

    #[test]
    fn fresh_seeds_start_after_all_recorded_ranges() {
        assert_eq!(first_seed_after(""), FRESH);
        let ledger = "{\"seeds\":\"500000..600000\"}\nno line\n{\"seeds\":\"0..10\"}\n{\"fuzz_runs\":4}\n";
        assert_eq!(first_seed_after(ledger), 600_000);
    }
}
