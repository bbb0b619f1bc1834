//! The commands that look at one seed: `replay` and `shrink`.

use super::seeds::env_bug;
use clap::Args;
use sim::history::KeyId;
use sim::plan::EnvBug;
use sim::plan::features::Features;
use sim::plan::schedule::{Kind, OccurrenceList, Selection};
use sim::runner::batch::{install_panic_hook, replay_line};
use sim::runner::case::Case;
use sim::runner::shrink::{Limit, shrink};
use sim::trace::filter::TraceFilter;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// A seed and overrides for its run.
#[derive(Args)]
pub struct CaseArguments {
    /// The seed.
    pub seed: u64,
    /// Exactly these features, as in `ring,s3` or `none` [default: those that the seed draws]
    #[arg(long)]
    features: Option<Features>,
    /// Injects only these faults, by kind or number, as in `crash:3,cut:1+4-6,loss`, or `none`. Clients can be selected too.
    #[arg(long)]
    only: Option<OccurrenceList>,
    /// Skips these faults.
    #[arg(long)]
    without: Option<OccurrenceList>,
    /// Injects this environment bug.
    #[arg(id = "plant", long = "plant", value_name = "PLANT", value_parser = env_bug)]
    env_bug: Option<EnvBug>,
    /// Enables this mutant of the store.
    #[arg(long)]
    pub mutant: Option<String>,
}

impl CaseArguments {
    fn case(&self) -> Case {
        let only = self.only.clone().map(|listed| listed.0);
        let without = self.without.clone().map(|listed| listed.0).unwrap_or_default();
        let case = Case::new(self.seed, self.env_bug.unwrap_or_default());
        Case { features: self.features.unwrap_or(case.features), selection: Selection { only, without }, ..case }
    }
}

/// The `--mutant` option for a replay command, or an empty string.
pub fn mutant_option(mutant: Option<&str>) -> String {
    mutant.map(|name| format!(" --mutant {name}")).unwrap_or_default()
}

/// Arguments of `replay`.
#[derive(Args)]
pub struct ReplayArguments {
    #[command(flatten)]
    pub case: CaseArguments,
    /// Replays the mutant's directed run with this seed.
    #[arg(long, requires = "mutant")]
    pub directed: bool,
    /// Traces only the key with this number [default: the key in the first violation]
    #[arg(long)]
    key: Option<u16>,
    /// Prints the plan and traces all keys, timers, disk jobs and gossip.
    #[arg(long, conflicts_with = "key")]
    everything: bool,
}

/// Arguments of `shrink`.
#[derive(Args)]
pub struct ShrinkArguments {
    #[command(flatten)]
    pub case: CaseArguments,
    /// Maximum number of runs.
    #[arg(long, default_value_t = Limit::default().runs)]
    runs: u32,
    /// Time limit.
    #[arg(long, default_value_t = Limit::default().time.as_secs())]
    seconds: u64,
}

/// Runs a case and prints its trace and any violations.
pub fn replay(arguments: &ReplayArguments) -> ExitCode {
    let case = arguments.case.case();
    install_panic_hook();
    let plan = case.plan();
    let filter = match arguments.key {
        Some(key) => TraceFilter::of_key(KeyId(key)),
        None if arguments.everything => {
            println!("{plan:#?}");
            TraceFilter::All
        }
        // Run silently first, to find the key worth tracing.
        None => match case.run(TraceFilter::Nothing).violations.first().and_then(|violation| violation.key()) {
            Some(key) => TraceFilter::of_key(key),
            None => TraceFilter::Foreground,
        },
    };
    println!(
        "seed {}: {} peers, N = {}, {} partitions, {} clients, {} keys, sync {:?}",
        case.seed, plan.peers, plan.replicas, plan.partitions, plan.clients.count, plan.clients.keys, plan.sync
    );
    let report = case.run(filter);
    println!("\n{} events, fingerprint {:016x}", report.events, report.hash);
    println!("{:.1} % of {} requests answered", report.answered_fraction() * 100.0, report.stats.requests);
    println!(
        "\ninjected faults (plus {} message and latency faults):",
        report.schedule.iter().filter(|it| is_minor_fault(it.name.0)).count()
    );
    let kept = report.schedule.iter().filter(|occurrence| !is_minor_fault(occurrence.name.0) || report.schedule.len() < 40);
    kept.filter(|occurrence| occurrence.name.0 != Kind::Client).for_each(|occurrence| println!("{occurrence}"));
    if !report.writes.is_empty() {
        println!("\nrecorded writes of that key:");
        report.writes.iter().for_each(|write| println!("{write}"));
    }
    println!();
    report.violations.iter().for_each(|violation| println!("VIOLATED {violation}"));
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn is_minor_fault(kind: Kind) -> bool {
    matches!(kind, Kind::Loss | Kind::HeartbeatLoss | Kind::Duplicate | Kind::LateDuplicate | Kind::SlowMessage | Kind::SlowDisk)
}

/// Shrinks a failing case and prints the result.
pub fn shrink_one(arguments: &ShrinkArguments) -> ExitCode {
    let case = arguments.case.case();
    install_panic_hook();
    let limit = Limit { runs: arguments.runs, time: Duration::from_secs(arguments.seconds) };
    if shrink_and_print(&case, limit, &mutant_option(arguments.case.mutant.as_deref())) {
        return ExitCode::SUCCESS;
    }
    eprintln!("seed {} has no violations", case.seed);
    ExitCode::FAILURE
}

/// Shrinks a case and prints the result, appending `mutant_option` to the replay command. Returns false if the case does not fail.
pub fn shrink_and_print(case: &Case, limit: Limit, mutant_option: &str) -> bool {
    let started = Instant::now();
    let Some(shrunk) = shrink(case, limit) else { return false };
    let violation = &shrunk.report.violations[0];
    println!(
        "seed {}, shrunk from {} faults and {} clients to {} and {} ({} runs, {:.1} s{}):",
        case.seed,
        shrunk.faults_before,
        shrunk.clients_before,
        shrunk.faults().count(),
        shrunk.clients(),
        shrunk.runs,
        started.elapsed().as_secs_f64(),
        if shrunk.budget_exhausted { ", budget exhausted" } else { "" }
    );
    shrunk.faults().for_each(|fault| println!("{fault}"));
    println!("{violation}");
    println!("replay it with: {}{mutant_option}", replay_line(&shrunk.case));
    true
}
