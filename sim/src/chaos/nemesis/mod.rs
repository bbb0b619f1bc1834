//! The nemesis run: clients continuously use shared keys while a seeded fault schedule hits the cluster.
//!
//! Each round injects faults, heals, waits for convergence and runs the oracles. A few rounds share one `SharedHistory` and key
//! range; afterwards those keys must not change. The cluster is replaced after several histories to keep WAL replay at startup
//! short.
//!
//! | module | purpose |
//! |---|---|
//! | `faults` | fault kinds, availability and scheduling |
//! | `injector` | fault injection into real processes |
//! | `workload` | client workload |
//! | `round_check` | end-of-round checks |

pub mod faults;
pub mod injector;
pub mod round_check;
pub mod workload;

use super::capabilities::Capabilities;
use super::checker::Allowances;
use super::cluster::{Cluster, ClusterConfig};
use super::namespaces::Namespaces;
use super::partition::fetch_ring;
use super::program::Program;
use super::recorder::SharedHistory;
use crate::history::{KeyId, Outcome, Write};
use crate::oracle::Violation;
use crate::rng::SimRng;
use faults::{Kind, Plan, available};
use injector::Injector;
use round_check::{FinalValues, RoundResult, check_round};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use workload::Workload;

/// Configuration of a nemesis run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Cluster configuration. `has_disks` is overridden according to the faults and host support.
    pub config: ClusterConfig,
    /// How long to keep starting rounds.
    pub time: Duration,
    /// The kinds of faults.
    pub faults: Vec<Kind>,
    /// Seeds the fault schedule. Processes and clients are not deterministic, so a seed reproduces the faults but not the history.
    pub seed: u64,
    /// Negative control for a binary with no-op syncs: flushes the bootstrap state externally, then repeatedly cuts power to all
    /// peers.
    pub only_full_power_cuts: bool,
    /// The network between peers.
    pub network: Network,
}

/// How network faults are injected.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Network {
    /// Namespaces if a fault needs them and the machine allows them, otherwise proxies alone.
    #[default]
    Auto,
    /// Each peer and its proxy run in their own network namespace. Cuts drop packets in the router.
    Namespaces,
    /// All peers run on loopback, behind proxies.
    Proxy,
}

impl Network {
    /// True if namespaces are wanted for these faults.
    pub fn is_wanted(self, faults: &[Kind]) -> bool {
        match self {
            Network::Auto => faults.iter().any(|kind| matches!(kind, Kind::Cuts | Kind::Loss)),
            Network::Namespaces => true,
            Network::Proxy => false,
        }
    }
}

/// All network modes, by name.
pub const NETWORKS: [(&str, Network); 3] =
    [("auto", Network::Auto), ("namespaces", Network::Namespaces), ("proxy", Network::Proxy)];

/// Results of a nemesis run.
#[derive(Clone, Default, Debug)]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// Elapsed time.
    pub took: Duration,
    /// Clusters that were formed.
    pub clusters: u64,
    /// Rounds checked.
    pub rounds: u64,
    /// Writes issued.
    pub issued: u64,
    /// Writes acknowledged.
    pub acked: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Reads issued during faults.
    pub reads_issued: u64,
    /// Reads that succeeded during faults.
    pub reads_answered: u64,
    /// Reads checked, including those after healing.
    pub reads: u64,
    /// Faults actually injected, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The network mode used, and why.
    pub network: String,
    /// Requested fault kinds that were unavailable, with reasons.
    pub skipped: BTreeMap<&'static str, String>,
    /// Oracle violations and harness errors.
    pub violations: Vec<String>,
    /// Longest time from healing to the end of the checks.
    pub longest_healing: Duration,
    /// Description of the last round.
    pub last_round: String,
}

/// Maximum violations reported per oracle.
const VIOLATIONS_SHOWN: usize = 6;
/// Keys per history.
const KEYS: u16 = 36;
/// Rounds per history.
const HISTORY_ROUNDS: u64 = 3;
/// Rounds per cluster.
const CLUSTER_ROUNDS: u64 = 24;

/// Runs the nemesis against `program`, calling `on_round` after each round. Stops at the first round with a violation and keeps
/// that cluster's directories.
pub async fn run(program: &Program, options: &Options, mut on_round: impl FnMut(&Summary)) -> Summary {
    let started_at = Instant::now();
    let mut summary = Summary { seed: options.seed, ..Summary::default() };
    if let Err(error) = std::fs::create_dir_all(program.temp_root()) {
        summary.violations.push(format!("cannot create {}: {error}", program.temp_root().display()));
        return summary;
    }
    let mut capabilities = probe(program).await;
    match (options.network, &capabilities.namespaces) {
        (Network::Namespaces, Err(reason)) => {
            summary.violations.push(format!("network namespaces are unavailable: {reason}"));
            return summary;
        }
        (Network::Proxy, _) => capabilities.namespaces = Err("disabled by --network proxy".to_string()),
        _ => {}
    }
    let (kinds, skipped) = available(&options.faults, &capabilities, options.config.sync, options.config.replicas);
    summary.skipped = skipped;
    let needs_disks = kinds.iter().any(|kind| matches!(kind, Kind::Power | Kind::Full | Kind::Fsync | Kind::SlowDisk));
    let needs_network = options.network.is_wanted(&options.faults);
    let in_namespaces = needs_network && capabilities.namespaces.is_ok();
    summary.network = match &capabilities.namespaces {
        Ok(()) if in_namespaces => match self_test().await {
            Ok(report) => format!("namespaces; {report}"),
            Err(error) => {
                summary.violations.push(format!("the namespace network failed its self-test: {error}"));
                return summary;
            }
        },
        Err(reason) if kinds.contains(&Kind::Cuts) => format!("proxies, which stall traffic on cut links; no namespaces: {reason}"),
        _ => "proxies".to_string(),
    };
    let config = ClusterConfig { has_disks: needs_disks && capabilities.disks.is_ok(), in_namespaces, ..options.config };
    let mut plan = Plan::new(&kinds, config.peers);
    plan.only_full_power_cuts = options.only_full_power_cuts;
    while started_at.elapsed() < options.time && summary.violations.is_empty() {
        let seed = options.seed.wrapping_mul(1_000).wrapping_add(summary.clusters);
        let deadline = started_at + options.time;
        let result = run_cluster((program, &capabilities), config, (seed, deadline), &mut plan, &mut summary, |summary| {
            summary.took = started_at.elapsed();
            on_round(summary);
        });
        if let Err(error) = result.await {
            summary.violations.push(error);
        }
    }
    summary.took = started_at.elapsed();
    summary
}

/// Verifies on an empty network that cuts between namespaces work.
async fn self_test() -> Result<String, String> {
    Namespaces::open(3).await?.self_test().await
}

async fn probe(program: &Program) -> Capabilities {
    let dir = program.temp_root().join(format!("henge-chaos-{}-probe", std::process::id()));
    let created = std::fs::create_dir_all(&dir);
    let mut capabilities = Capabilities::probe(&dir).await;
    if let Err(error) = created {
        capabilities.disks = Err(format!("cannot create {}: {error}", dir.display()));
    }
    let _ = std::fs::remove_dir_all(&dir);
    capabilities
}

async fn run_cluster(
    (program, capabilities): (&Program, &Capabilities),
    config: ClusterConfig,
    (seed, deadline): (u64, Instant),
    plan: &mut Plan,
    summary: &mut Summary,
    mut on_round: impl FnMut(&mut Summary),
) -> Result<(), String> {
    let cluster = Cluster::form(program, config).await?;
    summary.clusters += 1;
    if let (true, Some(disks)) = (plan.only_full_power_cuts, cluster.disks()) {
        disks.sync(&(0..config.peers).collect::<Vec<_>>()).await?;
    }
    let shared_history = SharedHistory::new(fetch_ring(cluster.client_address(0)).await?);
    let (counts, allowances, rng) = (BTreeMap::new(), Allowances::default(), SimRng::new(seed, 0));
    let mut injector =
        Injector { program, capabilities, cluster, shared_history, counts, allowances, rng, replays: JoinSet::new() };
    let dir = injector.cluster.dir().display().to_string();
    let mut result = Ok(());
    let mut clients = Clients {
        workload: Workload::connect(&injector.cluster, &injector.shared_history).await?,
        settled: FinalValues::new(),
        keys: Vec::new(),
    };
    for round in 0..CLUSTER_ROUNDS {
        if Instant::now() >= deadline && round > 0 {
            break;
        }
        result = run_round(&mut injector, &mut clients, (seed, round), plan, summary).await;
        for (kind, count) in std::mem::take(&mut injector.counts) {
            *summary.faults.entry(kind).or_default() += count;
        }
        summary.violations.extend(injector.cluster.crashes());
        on_round(summary);
        if result.is_err() || !summary.violations.is_empty() {
            break;
        }
    }
    if result.is_err() || !summary.violations.is_empty() {
        injector.cluster.preserve().await;
        // Best effort.
        let _ = std::fs::write(injector.cluster.dir().join("history.txt"), injector.shared_history.to_text());
        summary.violations.extend(result.err());
        summary.violations.push(format!("logs and data are kept in {dir}"));
    }
    Ok(())
}

/// The clients of a cluster, and the keys that they work on.
struct Clients {
    workload: Workload,
    /// Final values of the keys of earlier histories.
    settled: FinalValues,
    keys: Vec<KeyId>,
}

async fn run_round(
    injector: &mut Injector<'_>,
    clients: &mut Clients,
    (seed, round): (u64, u64),
    plan: &mut Plan,
    summary: &mut Summary,
) -> Result<(), String> {
    if round.is_multiple_of(HISTORY_ROUNDS) {
        let first = (round / HISTORY_ROUNDS) as u16 * KEYS;
        clients.keys = (first..first + KEYS).map(KeyId).collect();
        injector.shared_history = injector.shared_history.next_history();
        injector.allowances = Allowances::default();
        clients.workload.switch_history(&injector.shared_history);
    }
    let (writes, reads, reads_issued) = {
        let recorded = injector.shared_history.lock();
        (recorded.history.writes().len(), recorded.history.reads().len(), recorded.reads_issued)
    };
    let started_at = Instant::now();
    let running = clients.workload.start(&clients.keys, seed.wrapping_mul(1_000).wrapping_add(round));
    let steps = plan.draw(&mut injector.rng);
    let mut executed = Ok(());
    for step in &steps {
        executed = injector.execute(step).await;
        if let Err(error) = &mut executed {
            error.push_str(&format!("; in round {round}, at {step:?}"));
            break;
        }
    }
    // Heal before stopping the workload, so that requests overlap the recovery.
    let cleared = injector.cluster.clear_faults().await;
    running.stop().await;
    summary.count_requests(&injector.shared_history, (writes, reads, reads_issued));
    executed.and(cleared)?;
    let healed = Instant::now();
    let mut rng = SimRng::new(seed, 1_000 + round);
    let checked = check_round(injector, &clients.workload, (&clients.keys, &clients.settled), reads, &mut rng).await;
    let RoundResult { violations, live, waited_for } =
        checked.map_err(|error| format!("{error}; in round {round}, with steps {steps:?}"))?;
    injector.wait_for_replays().await?;
    let (chaos, healing) = ((healed - started_at).as_secs_f64(), healed.elapsed().as_secs_f64());
    summary.last_round = format!("{chaos:.1} s of {steps:?}, {healing:.1} s to converge and check ({waited_for})");
    summary.longest_healing = summary.longest_healing.max(healed.elapsed());
    summary.reads += (injector.shared_history.lock().history.reads().len() - reads) as u64;
    summary.rounds += 1;
    summary.violations.extend(truncate_violations(&violations));
    if !violations.is_empty() {
        summary.violations.push(format!("in the cluster's round {round}, with steps {steps:?}"));
    }
    if (round + 1).is_multiple_of(HISTORY_ROUNDS) {
        clients.settled.extend(live);
    }
    Ok(())
}

/// Truncates each oracle's violations, since one lost write shows up in many reads.
pub(super) fn truncate_violations(violations: &[Violation]) -> Vec<String> {
    let oracles: BTreeSet<&str> = violations.iter().map(|violation| violation.oracle).collect();
    let mut lines = Vec::new();
    for oracle in oracles {
        let mut matching = violations.iter().filter(|violation| violation.oracle == oracle);
        lines.extend(matching.by_ref().take(VIOLATIONS_SHOWN).map(|violation| format!("VIOLATED {violation}")));
        let more = matching.count();
        if more > 0 {
            lines.push(format!("and {more} more violations of oracle {oracle}"));
        }
    }
    lines
}

impl Summary {
    /// Adds a history's requests, except for the given numbers of earlier ones.
    pub(super) fn count_requests(&mut self, shared_history: &SharedHistory, (writes, reads, reads_issued): (usize, usize, u64)) {
        let recorded = shared_history.lock();
        let issued = &recorded.history.writes()[writes..];
        let count = |predicate: fn(&Write) -> bool| issued.iter().filter(|write| predicate(write)).count() as u64;
        self.issued += issued.len() as u64;
        self.acked += count(Write::is_acked);
        self.unknown += count(|write| write.outcome == Outcome::Unknown);
        self.reads_issued += recorded.reads_issued - reads_issued;
        self.reads_answered += (recorded.history.reads().len() - reads) as u64;
    }

    /// Fraction of the requests issued during faults that succeeded.
    pub fn success_rate(&self) -> f64 {
        (self.acked + self.reads_answered) as f64 / (self.issued + self.reads_issued).max(1) as f64
    }

    /// As one JSON object, on one line.
    pub fn to_json(&self) -> String {
        serde_json::json!({
            "minutes": self.took.as_secs_f64() / 60.0,
            "seed": self.seed,
            "clusters": self.clusters,
            "rounds": self.rounds,
            "asked": self.issued,
            "acked": self.acked,
            "unknown": self.unknown,
            "reads_asked": self.reads_issued,
            "reads_answered": self.reads_answered,
            "reads": self.reads,
            "network": self.network,
            "faults": self.faults,
            "skipped": self.skipped,
            "violations": self.violations,
        })
        .to_string()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { issued, acked, unknown, reads_issued, reads_answered, .. } = self;
        let minutes = self.took.as_secs_f64() / 60.0;
        writeln!(f, "seed {}: {} rounds over {} clusters in {minutes:.1} minutes", self.seed, self.rounds, self.clusters)?;
        writeln!(f, "  writes   {issued} issued, {acked} acknowledged, {unknown} unknown, {} refused", issued - acked - unknown)?;
        writeln!(
            f,
            "  reads    {reads_issued} issued, {reads_answered} answered; {} checked, including those after healing",
            self.reads
        )?;
        writeln!(f, "  {:.1} % of requests succeeded during faults", self.success_rate() * 100.0)?;
        writeln!(f, "  at most {:.1} s from healing to the end of the checks", self.longest_healing.as_secs_f64())?;
        writeln!(f, "  network  {}", self.network)?;
        for (kind, count) in &self.faults {
            writeln!(f, "  {kind:<24} {count:>7}  {:>6.1} per minute", *count as f64 / minutes.max(f64::MIN_POSITIVE))?;
        }
        for (kind, reason) in &self.skipped {
            writeln!(f, "  {kind:<24} skipped: {reason}")?;
        }
        write!(f, "  {} violations", self.violations.len())
    }
}
