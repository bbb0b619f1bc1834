//! The command `fuzz`.

use super::seeds::{cores, finish};
use clap::Args;
use sim::fuzz::{
    FuzzConfig, Report, Target, from_hex, fuzz, hex, install_panic_hook, print, repro_command, run_input, shrink, targets,
};
use sim::runner::tally::Tally;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Instant;

/// Arguments of `fuzz`.
#[derive(Args)]
pub struct FuzzArguments {
    /// Inputs for each target.
    #[arg(long, default_value_t = 200_000)]
    runs: u64,
    /// Only this target.
    #[arg(long, value_parser = target)]
    target: Option<Target>,
    /// The seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of threads; defaults to the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Repeats with successive seeds for this long.
    #[arg(long)]
    seconds: Option<u64>,
    /// Prints a JSON summary as the last line.
    #[arg(long)]
    json: bool,
    /// Runs a single input, given in hex, and shrinks it if it fails.
    #[arg(long, requires = "target")]
    input: Option<String>,
}

fn target(name: &str) -> Result<Target, String> {
    let known = || targets::all().iter().map(|target| target.name).collect::<Vec<_>>().join(", ");
    targets::named(name).ok_or_else(|| format!("expected one of: {}", known()))
}

/// Runs the command.
pub fn execute(arguments: FuzzArguments) -> ExitCode {
    let chosen = arguments.target.map_or_else(targets::all, |target| vec![target]);
    if let (Some(input), [target]) = (&arguments.input, &chosen[..]) {
        return try_one(target, &from_hex(input));
    }
    let (runs, seed, jobs) = (arguments.runs, arguments.seed, arguments.jobs.unwrap_or_else(cores));
    let (started, shows_progress) = (Instant::now(), std::io::stderr().is_terminal());
    let mut line = Tally::default();
    for seed in seed.. {
        let reports = fuzz(&chosen, FuzzConfig { runs, seed, jobs, shows_progress });
        print(&reports);
        line.fuzz_runs += reports.iter().map(|report| report.runs).sum::<u64>();
        line.add_violations(chosen.iter().zip(&reports).filter_map(|(target, report)| report_failure(target, report)));
        if line.violations > 0 || arguments.seconds.is_none_or(|seconds| started.elapsed().as_secs() >= seconds) {
            break;
        }
    }
    line.seconds = started.elapsed().as_secs();
    finish(&line, &[], arguments.json)
}

/// Prints the target's failure, if any, with a shrunk input.
fn report_failure(target: &Target, report: &Report) -> Option<String> {
    let (input, failure) = report.failure.as_ref()?;
    println!("FAILED: {}: {failure}", target.name);
    let shortest = shrink(target, input, failure.property);
    println!("  shrunk input: {}", hex(&shortest));
    println!("  replay it with: {}", repro_command(target.name, &shortest));
    Some(format!("{}: {failure}", target.name))
}

fn try_one(target: &Target, input: &[u8]) -> ExitCode {
    install_panic_hook();
    match run_input(target, input) {
        (Ok(outcome), memory) => {
            println!("{}: {outcome:?}, {memory} bytes of memory for {}", target.name, input.len());
            ExitCode::SUCCESS
        }
        (Err(failure), _) => {
            println!("FAILED: {}: {failure}", target.name);
            println!("  shrunk input: {}", hex(&shrink(target, input, failure.property)));
            ExitCode::FAILURE
        }
    }
}
