//! Stages of `night` and `gate`. Each runs a subcommand of this binary in a child process and parses its final JSON line, so a
//! failed assertion fails only that stage.

use serde::Deserialize;
use sim::runner::tally::Tally;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Instant;

/// A stage.
pub struct Stage {
    /// Display name.
    pub name: &'static str,
    /// The command and its options, without `--json`.
    pub arguments: Vec<String>,
}

/// The JSON summary of `chaos`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct ChaosSummary {
    acked: u64,
    reads: u64,
    faults: BTreeMap<String, u64>,
    skipped: BTreeMap<String, String>,
    violations: Vec<String>,
}

impl Stage {
    /// Runs the stage, relays its output and returns its summary.
    pub fn run(&self) -> Tally {
        let started = Instant::now();
        println!("\n== {}: cargo sim {}", self.name, self.arguments.join(" "));
        let mut line = match self.run_child() {
            Ok((last, succeeded)) => self.parse_summary(&last, succeeded),
            Err(error) => self.failure(format!("cannot run the child process: {error}")),
        };
        line.seconds = started.elapsed().as_secs();
        line
    }

    /// Runs the child process. Returns its last line of output and whether it succeeded.
    fn run_child(&self) -> std::io::Result<(String, bool)> {
        let program = std::env::current_exe()?;
        let mut child = Command::new(program).args(&self.arguments).arg("--json").stdout(Stdio::piped()).spawn()?;
        let mut last: Option<String> = None;
        for line in BufReader::new(child.stdout.take().expect("stdout is piped")).split(b'\n') {
            // Withhold the last line, which is the JSON summary.
            last.replace(String::from_utf8_lossy(&line?).into_owned()).inspect(|line| println!("{line}"));
        }
        Ok((last.unwrap_or_default(), child.wait()?.success()))
    }

    /// Parses the summary. A missing summary or an unexplained failure counts as a violation.
    fn parse_summary(&self, last: &str, succeeded: bool) -> Tally {
        let line = match self.name {
            "chaos" | "applications" => serde_json::from_str(last).map(from_chaos),
            _ => serde_json::from_str::<Tally>(last),
        };
        match line {
            Ok(line) if succeeded || line.violations > 0 => line,
            Ok(mut line) => {
                line.add_violations([format!("{}: failed without reporting a violation", self.name)]);
                line
            }
            Err(_) => {
                println!("{last}");
                self.failure("exited without a JSON summary".to_string())
            }
        }
    }

    fn failure(&self, description: String) -> Tally {
        let mut line = Tally::default();
        line.add_violations([format!("{}: {description}", self.name)]);
        line
    }
}

fn from_chaos(chaos: ChaosSummary) -> Tally {
    chaos.skipped.iter().for_each(|(fault, reason)| println!("skipped: {fault}: {reason}"));
    let count = |kind: &str| chaos.faults.get(kind).copied().unwrap_or_default();
    let mut line = Tally {
        real_acked: chaos.acked,
        real_reads: chaos.reads,
        kills: count("kill") + count("restarts"),
        power_cuts: count("power"),
        ..Tally::default()
    };
    line.real_faults = chaos.faults;
    line.add_violations(chaos.violations);
    line
}

/// Runs the stages in order, prints a table and returns the combined summary.
pub fn run_all(stages: &[Stage]) -> Tally {
    let started = Instant::now();
    let mut all = Tally::default();
    let mut rows = Vec::new();
    for stage in stages {
        let line = stage.run();
        rows.push(row(stage.name, &line));
        all.add(line);
    }
    all.seconds = started.elapsed().as_secs();
    println!("\n{:<12} {:>7}  {:<10} coverage", "stage", "seconds", "violations");
    rows.iter().for_each(|row| println!("{row}"));
    all.violated.iter().for_each(|violation| println!("VIOLATED {violation}"));
    println!(
        "{} stages in {} s: {}",
        stages.len(),
        all.seconds,
        match all.violations {
            0 => "no violations".to_string(),
            count => format!("FAILED, {count} violations"),
        }
    );
    all
}

fn row(name: &str, line: &Tally) -> String {
    let (mutants, faults) = (format!("{} of ", line.planted_found), line.real_faults.values().sum::<u64>());
    let counts = [
        (line.asked, "requests"),
        (line.acked, "writes acknowledged"),
        (line.reads, "reads checked"),
        (line.faults.values().sum(), "faults"),
        (line.repeated, "seeds repeated"),
        (line.crash_states, "crash states"),
        (line.fuzz_runs, "fuzz inputs"),
        (line.real_acked, "writes acknowledged by real processes"),
        (line.real_reads, "real-process reads checked"),
        (faults, "real-process faults"),
    ];
    let mut tried: Vec<String> = counts.iter().filter(|(count, _)| *count > 0).map(|(n, what)| format!("{n} {what}")).collect();
    if line.planted_tried > 0 {
        tried.push(format!("{mutants}{} mutants found", line.planted_tried));
    }
    if !line.seeds.is_empty() {
        tried.insert(0, format!("seeds {}", line.seeds));
    }
    format!("{name:<12} {:>7}  {:<10} {}", line.seconds, line.violations, tried.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(name: &'static str) -> Stage {
        Stage { name, arguments: Vec::new() }
    }

    #[test]
    fn chaos_summary_maps_to_real_process_counts() {
        let output = r#"{"minutes":3,"seed":7,"rounds":4,"asked":100,"acked":80,"unknown":2,"reads":30,
            "faults":{"kill":5,"restarts":1,"power":2,"power of all":1,"pause":9},"skipped":{"full-disk":"no root"},"violations":["one"]}"#;
        let line = stage("chaos").parse_summary(output, false);
        assert_eq!((line.real_acked, line.real_reads, line.kills, line.power_cuts, line.violations), (80, 30, 6, 2, 1));
        assert_eq!((line.real_faults["pause"], line.violated), (9, vec!["one".to_string()]));
    }

    #[test]
    fn missing_summary_or_unexplained_failure_is_a_violation() {
        assert_eq!(stage("seeds").parse_summary(r#"{"acked":3,"seconds":1}"#, true).violations, 0);
        for (output, succeeded) in [("", true), ("thread panicked", false), (r#"{"acked":3}"#, false)] {
            assert_eq!(stage("seeds").parse_summary(output, succeeded).violations, 1, "{output}");
        }
        assert_eq!(stage("seeds").parse_summary(r#"{"violations":2}"#, false).violations, 2);
    }
}
