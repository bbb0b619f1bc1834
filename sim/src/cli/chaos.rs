//! The commands that test real processes: `chaos` and `soak`.

use clap::{Args, ValueEnum};
use henge::message::SyncMode;
use henge::unstable::limits::SYNC_INTERVAL_MS_MAX;
use sim::chaos::capabilities::{namespaces, reexec_in_user_namespace};
use sim::chaos::cluster::ClusterConfig;
use sim::chaos::nemesis::faults::{KINDS, Kind};
use sim::chaos::nemesis::{self, NETWORKS, Network, Summary};
use sim::chaos::partition;
use sim::chaos::partition_plan::Cut;
use sim::chaos::program::Program;
use sim::chaos::{applications, ring, soak, transactions};
use sim::idioms::SKEWS_MS;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Arguments of `chaos`.
#[derive(Args)]
pub struct ChaosArguments {
    /// Scenario: storm (a nemesis run: rounds of mixed faults under client load), halves (two of five peers are partitioned away,
    /// both sides keep serving, then the partition heals), ring (peers join and leave under faults and client load),
    /// transactions (faults, then ring changes, under transactions that must be linearizable) or applications (likewise, under
    /// typical uses of RESP, HTTP and S3). Those two take the options of ring. idioms runs rate limiters, logins and a
    /// cache through the ends of their TTLs, without faults and with skewed clocks. timeouts freezes peers under clients that time
    /// out and move to the next peer
    #[arg(long, default_value = "storm")]
    #[arg(value_parser = ["storm", "halves", "ring", "transactions", "applications", "idioms", "timeouts"])]
    scenario: String,
    /// storm, ring: duration
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// storm: kinds of faults [default: all that the machine allows]; transactions, applications: the faults before the
    /// first ring change
    #[arg(long, value_delimiter = ',', value_parser = Kind::named)]
    faults: Vec<Kind>,
    /// storm, ring: seed of the fault schedule [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// storm: number of peers
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(2..=16))]
    peers: u16,
    /// storm: replicas of each key
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    replicas: u8,
    /// storm, ring: number of partitions
    #[arg(long, default_value_t = 32)]
    partitions: u16,
    /// storm: WAL sync mode: always, interval:MS, never
    #[arg(long, default_value = "always", value_parser = sync)]
    sync: SyncMode,
    /// Network between the peers: namespaces (a cut drops packets), proxy (a cut stalls traffic), auto (namespaces if available)
    #[arg(long, default_value = "auto", value_parser = network)]
    network: Network,
    /// storm, ring: the last line on stdout is one JSON object
    #[arg(long)]
    json: bool,
    /// storm, ring: print the actions of each round
    #[arg(long)]
    verbose: bool,
    /// storm, ring: inject a bug that the run must detect: lying-sync (storm: syncs are skipped), or a mutant from src/broken/rules.rs
    #[arg(long)]
    control: Option<String>,
    /// ring: kinds of changes [default: all]
    #[arg(long, value_delimiter = ',')]
    changes: Vec<ring::Change>,
    /// applications: workloads [default: all]
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<applications::Workload>,
    /// transactions, applications: make no ring changes
    #[arg(long, conflicts_with = "changes")]
    fixed_ring: bool,
    /// halves: kinds of cuts: halves, one-way, partial
    #[arg(long, value_delimiter = ',', value_parser = cut, default_value = "halves,one-way,partial")]
    cut: Vec<Cut>,
    /// halves: keys per run
    #[arg(long, default_value_t = 360)]
    keys: u16,
    /// halves: runs per kind of cut
    #[arg(long, default_value_t = 1)]
    times: u32,
    /// The henge binary to test [default: built from these sources, in the profile of this program]
    #[arg(long)]
    program: Option<PathBuf>,
}

fn cut(name: &str) -> Result<Cut, String> {
    let known = || Cut::ALL.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    Cut::ALL.iter().find(|(known, _)| *known == name).map(|(_, cut)| *cut).ok_or_else(|| format!("expected one of: {}", known()))
}

fn network(name: &str) -> Result<Network, String> {
    let known = || NETWORKS.map(|(name, _)| name).join(", ");
    NETWORKS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, network)| *network)
        .ok_or_else(|| format!("expected one of: {}", known()))
}

fn sync(text: &str) -> Result<SyncMode, String> {
    match (text, text.strip_prefix("interval:").map(str::parse)) {
        ("always", _) => Ok(SyncMode::Always),
        ("never", _) => Ok(SyncMode::Never),
        (_, Some(Ok(ms @ 1..=SYNC_INTERVAL_MS_MAX))) => Ok(SyncMode::Interval(ms)),
        _ => Err(format!("expected always, never, or interval:MS with 1 to {SYNC_INTERVAL_MS_MAX} milliseconds")),
    }
}

/// Runs the scenario and reports its result.
pub fn chaos(arguments: ChaosArguments) -> ExitCode {
    let outcome = program(&arguments).and_then(|program| {
        // Enter the namespace after the build, since cargo may need the network.
        if arguments.network != Network::Proxy {
            reexec_in_user_namespace();
        }
        match arguments.scenario.as_str() {
            "halves" => run_partition(&arguments, &program),
            "idioms" => run_idioms(&arguments, &program),
            "timeouts" => run_timeouts(&arguments, &program),
            "ring" | "transactions" | "applications" => run_ring_changes(&arguments, &program),
            _ => run_nemesis(&arguments, program),
        }
    });
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Arguments of `soak`.
#[derive(Args)]
pub struct SoakArguments {
    #[command(flatten)]
    options: soak::Options,
    /// The henge binary to test [default: built from these sources, in the profile of this program]
    #[arg(long)]
    program: Option<PathBuf>,
}

/// Runs the soak test and reports its failures.
pub fn soak(arguments: SoakArguments) -> ExitCode {
    let program = arguments.program.map_or_else(Program::build, |path| Ok(Program::at(&path)));
    let outcome = program.and_then(|program| runtime()?.block_on(soak::run(&program, &arguments.options)));
    let failures = outcome.unwrap_or_else(|error| vec![error]);
    failures.iter().for_each(|failure| eprintln!("FAILED: {failure}"));
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn program(arguments: &ChaosArguments) -> Result<Program, String> {
    match (&arguments.program, arguments.control.as_deref()) {
        (path, Some(bug)) if bug != "lying-sync" => Program::with_mutant(bug, path.as_deref()),
        (Some(path), _) => Ok(Program::at(path)),
        (None, _) => Program::build(),
    }
}

fn runtime() -> Result<tokio::runtime::Runtime, String> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start the async runtime: {error}"))
}

fn random_seed() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64 % 1_000_000)
}

fn run_ring_changes(arguments: &ChaosArguments, program: &Program) -> Result<bool, String> {
    if arguments.network == Network::Namespaces {
        return Err(format!("the {} scenario cuts links in proxies only; omit --network", arguments.scenario));
    }
    let options = ring::Options {
        changes: if arguments.fixed_ring {
            Vec::new()
        } else {
            or_default(&arguments.changes, ring::Change::value_variants()).to_vec()
        },
        partitions: arguments.partitions,
        time: Duration::from_secs_f64(arguments.minutes.max(0.0) * 60.0),
        seed: arguments.seed.unwrap_or_else(random_seed),
    };
    eprintln!("seed {}", options.seed);
    let on_round = |summary: &Summary| show_progress(summary, arguments.verbose);
    if arguments.scenario == "ring" {
        return run_and_report(arguments, ring::run(program, &options, on_round));
    }
    if arguments.scenario == "applications" {
        let faults = or_default(&arguments.faults, &applications::FAULTS);
        let workloads = or_default(&arguments.workloads, applications::Workload::value_variants());
        return run_and_report(arguments, applications::run(program, &options, faults, workloads, on_round)?);
    }
    let faults = or_default(&arguments.faults, &transactions::FAULTS);
    run_and_report(arguments, transactions::run(program, &options, faults, on_round)?)
}

/// Returns true if there were no violations or, with `--control`, if the bug was detected.
fn run_idioms(arguments: &ChaosArguments, program: &Program) -> Result<bool, String> {
    let seed = arguments.seed.unwrap_or_else(random_seed);
    eprintln!("seed {seed}");

    let mut is_violated = false;
    for skew_ms in SKEWS_MS {
        let report = runtime()?.block_on(applications::idioms::run(program, skew_ms, seed))?;
        println!("clocks {skew_ms} ms apart: {} replies, {} violations", report.replies, report.violations.len());
        for violation in &report.violations {
            println!("  {violation}");
        }
        is_violated |= !report.violations.is_empty();
    }
    Ok(is_violated == arguments.control.is_some())
}

fn run_timeouts(arguments: &ChaosArguments, program: &Program) -> Result<bool, String> {
    const ROUNDS: u32 = 5;

    let seed = arguments.seed.unwrap_or_else(random_seed);
    eprintln!("seed {seed}");

    let report = runtime()?.block_on(applications::timeouts::run(program, ROUNDS, seed))?;
    println!("{} abandoned writes, {} violations", report.replies, report.violations.len());
    for violation in &report.violations {
        println!("  {violation}");
    }
    Ok(report.violations.is_empty() == arguments.control.is_none())
}

fn or_default<'a, T>(chosen: &'a [T], default: &'a [T]) -> &'a [T] {
    if chosen.is_empty() { default } else { chosen }
}

fn run_nemesis(arguments: &ChaosArguments, program: Program) -> Result<bool, String> {
    let skips_syncs = arguments.control.as_deref() == Some("lying-sync");
    let program = if skips_syncs { program.with_noop_syncs() } else { program };
    let all = KINDS.map(|(_, kind)| kind);
    let wanted: &[Kind] = match arguments.faults.as_slice() {
        [] if skips_syncs => &[Kind::Power],
        [] => &all,
        some => some,
    };
    let (peers, replicas, partitions) = (usize::from(arguments.peers), arguments.replicas, arguments.partitions);
    let options = nemesis::Options {
        config: ClusterConfig { peers, replicas, partitions, sync: arguments.sync, ..ClusterConfig::default() },
        time: Duration::from_secs_f64(arguments.minutes.max(0.0) * 60.0),
        faults: wanted.to_vec(),
        seed: arguments.seed.unwrap_or_else(random_seed),
        only_full_power_cuts: skips_syncs,
        network: arguments.network,
    };
    eprintln!("seed {}", options.seed);
    run_and_report(arguments, nemesis::run(&program, &options, |summary| show_progress(summary, arguments.verbose)))
}

/// Returns true if there were no violations or, with `--control`, if the bug was detected.
fn run_and_report(arguments: &ChaosArguments, run: impl Future<Output = Summary>) -> Result<bool, String> {
    let summary = runtime()?.block_on(async {
        // In both branches, dropping the cluster stops everything that it started.
        tokio::select! {
            summary = run => Ok(summary),
            _ = tokio::signal::ctrl_c() => Err("interrupted".to_string()),
        }
    })?;
    if std::io::stderr().is_terminal() {
        eprintln!();
    }
    println!("{summary}");
    summary.violations.iter().for_each(|violation| println!("  {violation}"));
    if arguments.json {
        println!("{}", summary.to_json());
    }
    match &arguments.control {
        None => Ok(summary.violations.is_empty()),
        Some(bug) => {
            // This control tests the scenario's checkers, so a crash or a timeout does not count.
            let prefix = if matches!(arguments.scenario.as_str(), "transactions" | "applications") { "VIOLATED" } else { "" };
            let is_found = summary.violations.iter().any(|line| line.starts_with(prefix));
            eprintln!("{}: {bug}", if is_found { "detected as expected" } else { "NOT FOUND" });
            Ok(is_found)
        }
    }
}

fn show_progress(summary: &Summary, is_verbose: bool) {
    if is_verbose {
        eprintln!("round {}: {}", summary.rounds, summary.last_round);
    }
    let count = |kinds: &[&str]| kinds.iter().filter_map(|kind| summary.faults.get(kind)).sum::<u64>();
    let line = format!(
        "{:.1} min: {} rounds, {} writes acknowledged, {} reads checked, {} kills, {} power cuts, {} violations",
        summary.took.as_secs_f64() / 60.0,
        summary.rounds,
        summary.acked,
        summary.reads,
        count(&["kill", "restarts"]),
        count(&["power"]),
        summary.violations.len()
    );
    let mut out = std::io::stderr();
    // Ignore errors: the terminal may have been closed.
    let _ = if out.is_terminal() { write!(out, "\r\x1b[K{line}") } else { Ok(()) };
    let _ = out.flush();
}

/// Returns true if every run passed.
fn run_partition(arguments: &ChaosArguments, program: &Program) -> Result<bool, String> {
    let runtime = runtime()?;
    let namespaces = match arguments.network {
        Network::Proxy => Err("disabled by --network proxy".to_string()),
        _ => runtime.block_on(namespaces()),
    };
    match (&namespaces, arguments.network) {
        (Ok(()), _) => println!("network: namespaces"),
        (Err(reason), Network::Namespaces) => return Err(format!("network namespaces are unavailable: {reason}")),
        (Err(reason), _) => println!("network: proxies; no namespaces: {reason}"),
    }
    let config = ClusterConfig { in_namespaces: namespaces.is_ok(), ..ClusterConfig::default() };
    let mut failed = 0;
    for iteration in 1..=arguments.times {
        for cut in &arguments.cut {
            let started = Instant::now();
            let name = Cut::ALL.iter().find(|(_, known)| known == cut).map_or("", |(name, _)| *name);
            let report = runtime.block_on(partition::run_with(program, config, *cut, arguments.keys));
            let failure_reasons = report.as_ref().map_or_else(|reason| vec![reason.clone()], |report| report.failures.clone());
            println!(
                "{}: {} / {name}, run {iteration} of {}, {} keys ({:.1} s)",
                if failure_reasons.is_empty() { "passed" } else { "FAILED" },
                arguments.scenario,
                arguments.times,
                arguments.keys,
                started.elapsed().as_secs_f64()
            );
            if let Ok(report) = &report {
                println!("{report}");
            }
            failure_reasons.iter().for_each(|reason| println!("  {reason}"));
            failed += usize::from(!failure_reasons.is_empty());
        }
    }
    if failed > 0 {
        println!("FAILED: {failed} of {} runs", arguments.cut.len() * arguments.times as usize);
    }
    Ok(failed == 0)
}
