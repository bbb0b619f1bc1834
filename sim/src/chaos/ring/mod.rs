//! Ring changes under faults. Each round makes one change through `henge cluster` while the nemesis workload runs, then heals the
//! cluster and applies the nemesis's checks. Keys of earlier rounds are never written again, so only a transfer can move them.
//!
//! | module | purpose |
//! |---|---|
//! | `change` | the kinds of changes, and the faults during each |
//! | `operator` | runs commands and watches the phases |
//! | `round` | the workload around a change, and the checks after it |

mod change;
mod operator;
mod round;

pub use change::Change;

use super::capabilities::{self, Capabilities};
use super::checker::Allowances;
use super::cluster::{Cluster, ClusterConfig};
use super::nemesis::Summary;
use super::nemesis::injector::Injector;
use super::partition::fetch_ring;
use super::program::Program;
use super::recorder::SharedHistory;
use crate::rng::SimRng;
use henge::message::RingTable;
use round::Rounds;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Processes per cluster. Those that are not members stand by.
const PEERS: usize = 7;
/// Members at formation. With `PEERS`, this leaves room for one change of every kind.
const FOUNDERS: usize = 4;
/// N at formation. It never falls below this, so that a disk may always be lost.
const REPLICAS: usize = 3;
/// N rises to this, or to the number of members.
const REPLICAS_RAISED: usize = 5;

/// Configuration of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The changes made to each cluster, in random order.
    pub changes: Vec<Change>,
    /// Partitions; a power of two.
    pub partitions: u16,
    /// How long to keep starting clusters. At least one runs.
    pub time: Duration,
    /// Seeds the order of changes and faults, but not their timing.
    pub seed: u64,
}

/// The workload and the checks of one cluster.
pub(super) trait Scenario {
    /// Whether the peers serve RESP and HTTP, and S3 if their release has it.
    const HAS_FRONTENDS: bool = false;

    /// Makes one change under load and checks the result. An error has one violation per line.
    async fn run(&mut self, injector: &mut Injector<'_>, change: Change, summary: &mut Summary) -> Result<(), String>;
}

/// Runs the scenario, calling `on_round` after each change. Stops at the first violation and keeps that cluster's directories.
pub async fn run(program: &Program, options: &Options, on_round: impl FnMut(&Summary)) -> Summary {
    let prepare = async |injector: &mut Injector<'_>, _: &mut Summary| Rounds::prepare(injector, options.changes.len()).await;
    run_scenario(program, options, prepare, on_round).await
}

/// Like `run`, with the scenario that `prepare` sets up on each new cluster. It may run a round of its own.
pub(super) async fn run_scenario<S: Scenario>(
    program: &Program,
    options: &Options,
    prepare: impl AsyncFn(&mut Injector<'_>, &mut Summary) -> Result<S, String>,
    mut on_round: impl FnMut(&Summary),
) -> Summary {
    let started_at = Instant::now();
    let mut summary = Summary { seed: options.seed, network: "proxies".to_string(), ..Summary::default() };
    loop {
        let result = run_cluster(program, options, &prepare, &mut summary, |summary| {
            summary.took = started_at.elapsed();
            on_round(summary);
        })
        .await;
        summary.violations.extend(result.err());
        summary.took = started_at.elapsed();
        if summary.took >= options.time || !summary.violations.is_empty() {
            return summary;
        }
    }
}

async fn run_cluster<S: Scenario>(
    program: &Program,
    options: &Options,
    prepare: &impl AsyncFn(&mut Injector<'_>, &mut Summary) -> Result<S, String>,
    summary: &mut Summary,
    on_round: impl FnMut(&mut Summary),
) -> Result<(), String> {
    let has_s3 = S::HAS_FRONTENDS && capabilities::flag(program, "--s3").await.is_ok();
    let has_serial = S::HAS_FRONTENDS && capabilities::flag(program, "--resp-serial").await.is_ok();
    let config = ClusterConfig {
        peers: PEERS,
        replicas: REPLICAS as u8,
        partitions: options.partitions,
        has_frontends: S::HAS_FRONTENDS,
        has_s3,
        has_serial,
        ..ClusterConfig::default()
    };
    let cluster = Cluster::form_first(program, config, FOUNDERS).await?;
    summary.clusters += 1;
    let capabilities = Capabilities::none();
    let mut injector = Injector {
        program,
        capabilities: &capabilities,
        shared_history: SharedHistory::new(fetch_ring(cluster.client_address(0)).await?),
        cluster,
        counts: BTreeMap::new(),
        allowances: Allowances::default(),
        rng: SimRng::new(options.seed, summary.clusters),
        replays: JoinSet::new(),
    };
    let Err(error) = run_changes(&mut injector, options.changes.clone(), prepare, summary, on_round).await else { return Ok(()) };
    summary.violations.extend(error.lines().map(String::from).chain(injector.cluster.crashes()));
    injector.cluster.preserve().await;
    // Best effort.
    let _ = std::fs::write(injector.cluster.dir().join("history.txt"), injector.shared_history.to_text());
    Err(format!("logs and data are kept in {}", injector.cluster.dir().display()))
}

async fn run_changes<S: Scenario>(
    injector: &mut Injector<'_>,
    mut pending: Vec<Change>,
    prepare: &impl AsyncFn(&mut Injector<'_>, &mut Summary) -> Result<S, String>,
    summary: &mut Summary,
    mut on_round: impl FnMut(&mut Summary),
) -> Result<(), String> {
    let earlier_rounds = summary.rounds;
    summary.last_round = "formation".to_string();
    let prepared = prepare(injector, summary).await;
    let mut scenario = conclude(prepared, injector, summary)?;
    if summary.rounds > earlier_rounds {
        on_round(summary);
    }
    injector.rng.shuffle(&mut pending);
    while let Some(next) = pending.iter().position(|change| change.is_possible(injector)) {
        let result = scenario.run(injector, pending.remove(next), summary).await;
        conclude(result, injector, summary)?;
        on_round(summary);
    }
    summary.skipped.extend(pending.iter().map(|change| (change.name(), "too few members or spare peers were left".to_string())));
    Ok(())
}

/// Adds a round's faults to the summary, and its description to an error.
fn conclude<T>(result: Result<T, String>, injector: &mut Injector<'_>, summary: &mut Summary) -> Result<T, String> {
    for (kind, count) in std::mem::take(&mut injector.counts) {
        *summary.faults.entry(kind).or_default() += count;
    }
    result.map_err(|error| format!("{error}\nafter {}", summary.last_round))
}

/// Switches to a member's ring. Restarts the non-members empty, so that later joiners reuse former members' names and addresses.
pub(super) async fn adopt_ring(injector: &mut Injector<'_>, member: usize) -> Result<Arc<RingTable>, String> {
    let ring = fetch_ring(injector.cluster.client_address(member)).await?;
    injector.shared_history = injector.shared_history.with_ring(ring.clone());
    let members = injector.members();
    for peer in (0..PEERS).filter(|peer| !members.contains(peer)) {
        injector.cluster.wipe(peer)?;
        injector.cluster.start(injector.program, peer).await?;
    }
    Ok(ring)
}
