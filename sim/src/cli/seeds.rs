//! The commands that run seeds: `run`, `repeat`, `scenarios`, `plants`.

use super::mutants::{self, MutantOptions};
use super::replay::{ReplayArguments, ShrinkArguments, mutant_option, replay, shrink_and_print, shrink_one};
use clap::{Args, Subcommand};
use sim::oracle::Violation;
use sim::plan::EnvBug;
use sim::plan::features::{Feature, Features};
use sim::runner::batch::{Batch, install_panic_hook, replay_line, run_batch, run_seeds};
use sim::runner::case::{Case, run};
use sim::runner::coverage;
use sim::runner::shrink::Limit;
use sim::runner::tally::Tally;
use sim::runner::throughput;
use sim::scenarios::SCENARIOS;
use std::ops::Range;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

/// More seeds than any run has time for.
pub const SEEDS_MAX: u64 = 100_000_000;

/// The commands that run seeds.
#[derive(Subcommand)]
pub enum SeedCommand {
    /// Runs seeds and checks them with the oracles.
    Run(RunArguments),
    /// Runs one seed and prints its trace and any violations.
    Replay(ReplayArguments),
    /// Shrinks a failing seed to a minimal set of faults that fails the same oracle.
    Shrink(ShrinkArguments),
    /// Checks determinism: runs each seed in two processes and compares the fingerprints.
    Repeat {
        /// Seed range `A..B`, excluding B.
        #[arg(long, value_parser = seeds, default_value = "0..100")]
        seeds: Range<u64>,
        /// Prints a JSON summary as the last line.
        #[arg(long)]
        json: bool,
    },
    /// Prints the fingerprint of each seed.
    Hashes {
        /// Seed range `A..B`, excluding B.
        #[arg(long, value_parser = seeds)]
        seeds: Range<u64>,
    },
    /// Runs each scripted scenario with several seeds.
    Scenarios {
        /// Seeds per scenario.
        #[arg(long, default_value_t = 3)]
        seeds: u64,
    },
    /// Runs each mutant of the store and reports how many seeds it takes to detect. Builds a second binary in `target/broken`.
    Mutants {
        /// Maximum seeds per mutant.
        #[arg(long, default_value_t = 3_000)]
        seeds: u64,
        /// Runs only these mutants; `none` is the unmutated control, which must pass.
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
        /// Runs only the mutants that are detected within a few seeds.
        #[arg(long, conflicts_with = "only")]
        quick: bool,
        /// Time limit for starting mutants; the rest are skipped.
        #[arg(long)]
        seconds: Option<u64>,
        /// Zero-based index of the first mutant; earlier ones run last.
        #[arg(long, default_value_t = 0)]
        first: usize,
        /// Prints a JSON summary as the last line.
        #[arg(long)]
        json: bool,
    },
    /// Injects each environment bug (disk, network, driver) and reports how many seeds it takes to detect.
    Plants {
        /// Maximum seeds per bug.
        #[arg(long, default_value_t = 200)]
        seeds: u64,
    },
}

/// Arguments of `run`.
#[derive(Args)]
pub struct RunArguments {
    /// Seed range `A..B`, excluding B.
    #[arg(long, value_parser = seeds, default_value = "0..1000")]
    seeds: Range<u64>,
    #[command(flatten)]
    forced: ForcedFeatures,
    /// Also fails if a workload ran too rarely, or two features never met.
    #[arg(long)]
    coverage: bool,
    /// Number of threads; defaults to the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Time limit for starting new seeds.
    #[arg(long)]
    seconds: Option<u64>,
    /// Starts at a random seed, and runs until the time limit.
    #[arg(long, conflicts_with = "seeds", requires = "seconds")]
    fresh: bool,
    /// Measures single-threaded simulator throughput at this cluster size; by default each seed picks its own size.
    #[arg(long, conflicts_with_all = ["jobs", "seconds", "no_shrink", "json", "plant", "coverage"])]
    peers: Option<usize>,
    /// Does not shrink the first failing seed.
    #[arg(long)]
    no_shrink: bool,
    /// Prints a JSON summary as the last line.
    #[arg(long)]
    json: bool,
    /// Injects an environment bug that the oracles should detect.
    #[arg(id = "plant", long = "plant", value_name = "PLANT", value_parser = env_bug)]
    env_bug: Option<EnvBug>,
    /// Enables this mutant of the store, to show which seeds detect it.
    #[arg(long)]
    mutant: Option<String>,
}

/// The features that every seed gets.
#[derive(Args)]
#[group(conflicts_with_all = ["peers", "plant"])]
struct ForcedFeatures {
    /// Changes the ring in every seed.
    #[arg(long)]
    ring: bool,
    /// Changes the ring and N in every seed.
    #[arg(long)]
    replicas: bool,
    /// Sends transactions in every seed.
    #[arg(long)]
    transactions: bool,
    /// Streams large objects in every seed.
    #[arg(long)]
    objects: bool,
    /// Sends Redis commands in every seed.
    #[arg(long)]
    redis: bool,
    /// Sends S3 requests in every seed.
    #[arg(long)]
    s3: bool,
    /// Makes the zones distant sites in every seed.
    #[arg(long)]
    zones: bool,
    /// Uses a serial database in every seed.
    #[arg(long)]
    serial: bool,
    /// Adds clients that cache their reads to every serial database.
    #[arg(long)]
    tracking: bool,
    /// Adds hash fields with TTLs to every serial database.
    #[arg(long)]
    field_ttls: bool,
    /// Adds the geo commands and MSETEX to every race of Redis commands.
    #[arg(long)]
    geo: bool,
    /// Adds increments of plain integers, renewals of sessions and range operations to every seed with Redis clients.
    #[arg(long)]
    values: bool,
    /// Adds consumers of the change feed to every seed.
    #[arg(long)]
    changes: bool,
    /// Skews the wall clocks in every seed.
    #[arg(long)]
    skew: bool,
    /// Makes machines slow in every seed that is not calm.
    #[arg(long)]
    slow: bool,
    /// Loses heartbeats in every seed that has faults.
    #[arg(long)]
    heartbeat_loss: bool,
    /// Starts some peers at the oldest protocol in every seed that has faults.
    #[arg(long)]
    old_peers: bool,
    /// Restarts all members from an old protocol level in every seed that may have crashes.
    #[arg(long)]
    old_level: bool,
    /// Restarts the peers gracefully in every seed.
    #[arg(long)]
    restarts: bool,
    /// Adds channels and databases to every Redis workload, and tags and lifecycle rules to every S3 workload.
    #[arg(long)]
    web: bool,
}

impl ForcedFeatures {
    fn features(&self) -> Features {
        let flags = [
            (self.ring, Feature::Ring),
            (self.replicas, Feature::Replicas),
            (self.transactions, Feature::Transactions),
            (self.objects, Feature::Objects),
            (self.redis, Feature::Redis),
            (self.s3, Feature::S3),
            (self.zones, Feature::Zones),
            (self.serial, Feature::Serial),
            (self.tracking, Feature::Tracking),
            (self.field_ttls, Feature::FieldTtls),
            (self.geo, Feature::Geo),
            (self.values, Feature::Values),
            (self.changes, Feature::Changes),
            (self.skew, Feature::Skew),
            (self.heartbeat_loss, Feature::HeartbeatLoss),
            (self.old_peers, Feature::OldPeers),
            (self.old_level, Feature::OldLevel),
            (self.restarts, Feature::Restarts),
            (self.slow, Feature::Slow),
            (self.web, Feature::Web),
        ];
        flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, feature)| feature).collect()
    }
}

pub fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("expected a seed range A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("invalid seed {text:?}: {error}"));
    let (first, end) = (number(first)?, number(end)?);
    if first < end { Ok(first..end) } else { Err(format!("the seed range {first}..{end} is empty")) }
}

pub fn env_bug(name: &str) -> Result<EnvBug, String> {
    let known = || EnvBug::ALL.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    EnvBug::ALL
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, env_bug)| *env_bug)
        .ok_or_else(|| format!("expected one of: {}", known()))
}

/// Runs a command.
pub fn execute(command: SeedCommand) -> ExitCode {
    match command {
        SeedCommand::Run(arguments) => mutants::with_mutant(arguments.mutant.clone().as_deref(), || run_many(arguments)),
        SeedCommand::Replay(arguments) if arguments.directed => {
            mutants::replay_directed(arguments.case.seed, arguments.case.mutant.as_deref().unwrap_or_default())
        }
        SeedCommand::Replay(arguments) => mutants::with_mutant(arguments.case.mutant.as_deref(), || replay(&arguments)),
        SeedCommand::Shrink(arguments) => mutants::with_mutant(arguments.case.mutant.as_deref(), || shrink_one(&arguments)),
        SeedCommand::Repeat { seeds, json } => repeat(seeds, json),
        SeedCommand::Hashes { seeds } => {
            seeds.for_each(|seed| println!("{seed} {:016x}", run(seed, EnvBug::None, false).hash));
            ExitCode::SUCCESS
        }
        SeedCommand::Scenarios { seeds } => scenarios(seeds),
        SeedCommand::Mutants { seeds, only, quick, seconds, first, json } => {
            mutants::mutants(&MutantOptions { seeds, only, is_quick: quick, seconds, first, json })
        }
        SeedCommand::Plants { seeds } => plants(seeds),
    }
}

pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Draws and prints the first seed of a fresh run.
pub fn fresh_seed() -> u64 {
    let seed = rand::random_range(SEEDS_MAX..1 << 40);
    println!("fresh seeds start at {seed}");
    seed
}

fn run_many(mut arguments: RunArguments) -> ExitCode {
    if arguments.fresh {
        let first = fresh_seed();
        arguments.seeds = first..first + SEEDS_MAX;
    }

    let started = Instant::now();
    install_panic_hook();
    if let Some(peers) = arguments.peers {
        return if throughput::measure(&arguments.seeds, peers) { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let batch = Batch {
        jobs: arguments.jobs.unwrap_or_else(cores),
        env_bug: arguments.env_bug.unwrap_or_default(),
        features: arguments.forced.features(),
        shows_progress: true,
        stops_at_first: false,
        time: arguments.seconds.map(Duration::from_secs),
    };
    let summary = run_batch(arguments.seeds.clone(), batch);
    let seconds = started.elapsed();
    summary.print(seconds, batch);
    if let Some(seed) = summary.failures.keys().next().filter(|_| !arguments.no_shrink) {
        println!();
        shrink_and_print(&batch.case(*seed), Limit::default(), &mutant_option(arguments.mutant.as_deref()));
    }
    let done = arguments.seeds.start..arguments.seeds.start + summary.seeds;
    let mut line = Tally::from_batch(&done, &summary, seconds.as_secs());
    let gaps = if arguments.coverage { coverage::gaps(&summary) } else { Vec::new() };
    line.add_violations(gaps.clone());
    finish(&line, &[summary.failure_reasons(), gaps].concat(), arguments.json)
}

/// Prints a command's failures and, if requested, its JSON summary. Returns the exit code.
pub fn finish(line: &Tally, failure_reasons: &[String], is_json: bool) -> ExitCode {
    failure_reasons.iter().for_each(|reason| println!("FAILED: {reason}"));
    if is_json {
        println!("{}", line.json());
    }
    if failure_reasons.is_empty() && line.violations == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn repeat(seeds: Range<u64>, is_json: bool) -> ExitCode {
    let started = Instant::now();
    let hashes = || -> Result<String, String> {
        let program = std::env::current_exe().map_err(|error| format!("cannot locate the current executable: {error}"))?;
        let output = Command::new(program)
            .args(["hashes", "--seeds", &format!("{}..{}", seeds.start, seeds.end)])
            .output()
            .map_err(|error| format!("cannot start a child process: {error}"))?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (first, second) = match (hashes(), hashes()) {
        (Ok(first), Ok(second)) => (first, second),
        (Err(reason), _) | (_, Err(reason)) => {
            eprintln!("{reason}");
            return ExitCode::FAILURE;
        }
    };
    let differing: Vec<(&str, &str)> = first.lines().zip(second.lines()).filter(|(a, b)| a != b).collect();
    let expected = (seeds.end - seeds.start) as usize;
    println!("{expected} seeds, run twice in two processes: {} differ", differing.len());
    let mut line = Tally { repeated: expected as u64, seconds: started.elapsed().as_secs(), ..Tally::default() };
    line.add_violations(differing.iter().map(|(a, b)| format!("fingerprints differ between runs: {a} and {b}")));
    if first.lines().count() != expected || second.lines().count() != expected {
        line.add_violations(["a child process did not run all seeds".to_string()]);
    }
    finish(&line, &line.violated, is_json)
}

fn scenarios(seeds: u64) -> ExitCode {
    let mut failed = 0;
    for (name, scenario) in SCENARIOS {
        let started = Instant::now();
        let stderr: Vec<(u64, Vec<Violation>)> = (0..seeds).map(|seed| (seed, scenario(seed))).collect();
        let failures: Vec<&(u64, Vec<Violation>)> = stderr.iter().filter(|(_, violations)| !violations.is_empty()).collect();
        println!(
            "{}: {name} ({seeds} seeds, {:.1} s)",
            if failures.is_empty() { "passed" } else { "FAILED" },
            started.elapsed().as_secs_f64()
        );
        failures.iter().for_each(|(seed, violations)| println!("  seed {seed}: {}", violations[0]));
        failed += failures.len();
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn plants(seeds: u64) -> ExitCode {
    let mut undetected = 0;
    install_panic_hook();
    for (name, env_bug) in EnvBug::ALL {
        let started = Instant::now();
        let summary = run_seeds(0..seeds, 1, env_bug, false, true);
        match summary.failures.first_key_value() {
            Some((seed, violations)) => {
                println!("{name:<16} found by seed {seed} ({:.1} s): {}", started.elapsed().as_secs_f64(), violations[0]);
                println!("{:<16} {}", "", replay_line(&Case::new(*seed, env_bug)));
            }
            None => {
                undetected += 1;
                println!("{name:<16} NOT FOUND in {seeds} seeds");
            }
        }
    }
    if undetected == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
