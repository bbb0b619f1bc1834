//! `cargo sim`: the command line of the deterministic simulator and the real-process harness.

mod cli;

use clap::{Args, Parser, Subcommand};
use cli::seeds::{self, SeedCommand};
use cli::{chaos, fuzz, model, mutants, suites};
use sim::crash::{CrashConfig, detects_noop_syncs, run_all};
use sim::gossip::print_table;
use sim::runner::tally::Tally;
use std::process::ExitCode;
use std::time::Instant;

#[derive(Parser)]
#[command(about = "Deterministic simulation and fault injection for henge")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Seeds(SeedCommand),
    /// Tests recovery of a small WAL after every possible power cut, I/O error and bit flip.
    Crash(CrashArguments),
    /// Forms a large cluster, which serves clients while it loses a peer and takes a new one.
    Large {
        /// Cluster size.
        #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(5..=250))]
        peers: u16,
        /// Seed.
        #[arg(long, default_value_t = 0)]
        seed: u64,
    },
    /// Measures gossip bandwidth, failure detection time and false positives.
    Gossip {
        /// Cluster sizes.
        #[arg(long, value_delimiter = ',', default_values_t = sim::gossip::Experiment::full().sizes)]
        peers: Vec<usize>,
        /// Peer failures per cluster size.
        #[arg(long, default_value_t = sim::gossip::Experiment::full().deaths)]
        deaths: usize,
        /// Peer-hours simulated for each false-positive measurement.
        #[arg(long, default_value_t = sim::gossip::Experiment::full().peer_hours)]
        peer_hours: f64,
        /// The seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Checks every state of small models of ring changes, transactions, large objects and tokens.
    Model(model::ModelArguments),
    /// Fuzzes every decoder of external input.
    Fuzz(fuzz::FuzzArguments),
    /// Injects faults into real processes and checks them with the simulator's oracles.
    Chaos(chaos::ChaosArguments),
    /// Real peers under a session-store workload; fails on client errors or resources that keep growing.
    Soak(chaos::SoakArguments),
    /// Runs fresh seeds, mutants, crash states, determinism checks, fuzzing and real processes.
    Night(suites::NightArguments),
    /// Runs the fixed checks that every commit must pass.
    Gate {
        /// Runs further seeds and crash states instead, which take too long for every commit.
        #[arg(long)]
        long: bool,
    },
}

/// Arguments of `crash`.
#[derive(Args)]
struct CrashArguments {
    /// Number of histories, each with different record sizes.
    #[arg(long, default_value_t = CrashConfig::full().histories)]
    histories: u64,
    /// Samples one in this many bits, bytes and subsets.
    #[arg(long, default_value_t = 1)]
    every: usize,
    /// Chooses --histories and --every to fit this time budget.
    #[arg(long)]
    seconds: Option<u64>,
    /// Prints a JSON summary as the last line.
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    match Arguments::parse().command {
        Command::Seeds(command) => seeds::execute(command),
        Command::Crash(arguments) => crash(&arguments),
        Command::Night(arguments) => suites::night(&arguments),
        Command::Model(arguments) => mutants::with_mutant(arguments.mutant.as_deref(), || model::execute(&arguments)),
        Command::Gate { long } => suites::gate(long),
        Command::Fuzz(arguments) => fuzz::execute(arguments),
        Command::Chaos(arguments) => chaos::chaos(arguments),
        Command::Soak(arguments) => chaos::soak(arguments),
        Command::Large { peers, seed } => {
            let violations = sim::scenarios::large_cluster(seed, peers.into());
            println!("{peers} peers: {} violations", violations.len());
            for violation in &violations {
                println!("{violation}");
            }
            if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Command::Gossip { peers, deaths, peer_hours, seed } => {
            print_table(&sim::gossip::Experiment { sizes: peers, deaths, peer_hours }, seed);
            ExitCode::SUCCESS
        }
    }
}

/// Run time in seconds on two cores, and the corresponding `(histories, every)`.
const CRASH_SLICES: [(u64, (u64, usize)); 5] = [(460, (4, 1)), (115, (1, 1)), (40, (1, 4)), (16, (1, 16)), (0, (1, 64))];

fn crash(arguments: &CrashArguments) -> ExitCode {
    let started = Instant::now();
    let mut line = Tally::default();
    if !detects_noop_syncs() {
        line.add_violations(["the control failed: a disk that ignores syncs was not detected".to_string()]);
    }
    let slice = |seconds: u64| CRASH_SLICES.iter().find(|(takes, _)| *takes <= seconds).map(|(_, slice)| *slice);
    let (histories, every) = arguments.seconds.and_then(slice).unwrap_or((arguments.histories, arguments.every.max(1)));
    let full = CrashConfig::full();
    let (call_stride, subsets_max) = ((every / 4).max(1), (full.subsets_max / every).max(16));
    let extent = CrashConfig { histories, bit_stride: every, byte_stride: every, call_stride, subsets_max, ..full };
    match run_all(extent) {
        Ok(counts) => {
            let seconds = started.elapsed().as_secs_f64();
            println!("{counts:#?}");
            println!("{} states in {seconds:.1} s: {:.0} per minute", counts.total(), counts.total() as f64 / seconds * 60.0);
            line.crash_states = counts.total();
        }
        Err(violation) => line.add_violations([violation.to_string()]),
    }
    line.seconds = started.elapsed().as_secs();
    seeds::finish(&line, &line.violated, arguments.json)
}
