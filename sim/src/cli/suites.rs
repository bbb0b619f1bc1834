//! Multi-stage commands: `night` fills a time budget, and `gate` runs fixed checks for every commit.

use super::seeds::{SEEDS_MAX, finish, fresh_seed};
use super::stages::{Stage, run_all};
use clap::{Args, ValueEnum};
use std::process::ExitCode;

/// The stages of `night`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum StageKind {
    /// Seeds from a random start.
    Seeds,
    /// Mutants of the store.
    Mutants,
    /// Every power cut, I/O error and bit flip in a small WAL.
    Crash,
    /// Determinism check: each seed in two processes.
    Repeat,
    /// Decoder fuzzing.
    Fuzz,
    /// Real processes.
    Chaos,
    /// Real processes, through RESP, HTTP and S3.
    Applications,
}

impl StageKind {
    /// Percentage of the time budget when all stages run.
    fn share(self) -> u64 {
        match self {
            StageKind::Seeds => 35,
            StageKind::Mutants => 20,
            StageKind::Crash => 5,
            StageKind::Repeat => 5,
            StageKind::Fuzz => 10,
            StageKind::Chaos => 15,
            StageKind::Applications => 10,
        }
    }
}

/// Arguments of `night`.
#[derive(Args)]
#[command(after_help = "Time budget: 35 % fresh seeds, 20 % mutants (excluding their build), 15 % chaos, 10 % applications, \
                  10 % fuzzing, 5 % crash states, 5 % determinism. With --stages, the selected stages keep these proportions.")]
pub struct NightArguments {
    /// Time budget.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// The first fresh seed [default: a random one]
    #[arg(long)]
    from: Option<u64>,
    /// Only these stages.
    #[arg(long, value_delimiter = ',', value_enum)]
    stages: Vec<StageKind>,
}

/// A lower bound on seeds per second on one core, used to size the `repeat` stage.
const REPEATS_PER_SECOND: u64 = 8;

/// Runs the selected stages.
pub fn night(arguments: &NightArguments) -> ExitCode {
    let first = arguments.from.unwrap_or_else(fresh_seed);
    let kinds = if arguments.stages.is_empty() { StageKind::value_variants() } else { &arguments.stages };
    let all: u64 = kinds.iter().map(|kind| kind.share()).sum();
    let stage = |kind: &StageKind| night_stage(*kind, first, arguments.minutes * 60 * kind.share() / all.max(1));
    finish(&run_all(&kinds.iter().map(stage).collect::<Vec<_>>()), &[], false)
}

/// Builds a stage that takes about `seconds`.
fn night_stage(kind: StageKind, first: u64, seconds: u64) -> Stage {
    let bound = seconds.to_string();
    let (minutes, seed) = (seconds.div_ceil(60).to_string(), first.to_string());
    let range = |length: u64| format!("{first}..{}", first + length);
    let (name, arguments): (_, &[&str]) = match kind {
        StageKind::Seeds => ("seeds", &["run", "--seeds", &range(SEEDS_MAX), "--seconds", &bound]),
        // Rotate the first mutant, so that short runs eventually cover all of them.
        StageKind::Mutants => ("mutants", &["mutants", "--seconds", &bound, "--first", &(first / 1_000).to_string()]),
        StageKind::Crash => ("crash", &["crash", "--seconds", &bound]),
        StageKind::Repeat => ("repeat", &["repeat", "--seeds", &range((seconds * REPEATS_PER_SECOND).clamp(20, 5_000))]),
        StageKind::Fuzz => ("fuzz", &["fuzz", "--runs", "20000", "--seconds", &bound, "--seed", &seed]),
        StageKind::Chaos => ("chaos", &["chaos", "--minutes", &minutes, "--seed", &seed]),
        StageKind::Applications => {
            ("applications", &["chaos", "--scenario", "applications", "--minutes", &minutes, "--seed", &seed])
        }
    };
    Stage { name, arguments: arguments.iter().map(ToString::to_string).collect() }
}

/// The stages of the gate. None depends on timing or the machine, so the result is reproducible.
///
/// Directed runs use one core and seeds use all, so the seeds come last, when the other stages of CI may have ended.
const GATE: [(&str, &str); 4] = [
    ("mutants", "mutants --quick"),
    ("crash", "crash --histories 1 --every 64"),
    ("repeat", "repeat --seeds 1300..1350"),
    ("seeds", "run --seeds 0..700 --coverage"),
];

/// The stages of `gate --long`, which continue those of the gate.
const LONG_GATE: [(&str, &str); 2] = [("crash", "crash --histories 1 --every 16"), ("seeds", "run --seeds 700..1300")];

/// Runs the simulator checks that every commit must pass, or the further ones that run every night.
pub fn gate(is_long: bool) -> ExitCode {
    let commands: &[_] = if is_long { &LONG_GATE } else { &GATE };
    let stage =
        |(name, command): &(&'static str, &str)| Stage { name, arguments: command.split(' ').map(str::to_string).collect() };
    finish(&run_all(&commands.iter().map(stage).collect::<Vec<_>>()), &[], false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_shares_sum_to_100() {
        assert_eq!(StageKind::value_variants().iter().map(|kind| kind.share()).sum::<u64>(), 100);
    }
}
