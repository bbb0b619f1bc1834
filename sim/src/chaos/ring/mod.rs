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

use super::capabilities::Capabilities;
use super::checker::Allowances;
use super::cluster::{Cluster, ClusterConfig};
use super::nemesis::Summary;
use super::nemesis::injector::Injector;
use super::partition::fetch_ring;
use super::program::Program;
use super::recorder::SharedHistory;
use crate::rng::SimRng;
use round::Rounds;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Processes per cluster. Those that are not members stand by.
const PEERS: usize = 7;
/// Members at formation. With `PEERS`, this leaves room for one change of every kind.
const FOUNDERS: usize = 4;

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

/// Runs the scenario, calling `on_round` after each change. Stops at the first violation and keeps that cluster's directories.
pub async fn run(program: &Program, options: &Options, mut on_round: impl FnMut(&Summary)) -> Summary {
    let started_at = Instant::now();
    let mut summary = Summary { seed: options.seed, network: "proxies".to_string(), ..Summary::default() };
    loop {
        let result = run_cluster(program, options, &mut summary, |summary| {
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

async fn run_cluster(
    program: &Program,
    options: &Options,
    summary: &mut Summary,
    on_round: impl FnMut(&mut Summary),
) -> Result<(), String> {
    let config = ClusterConfig { peers: PEERS, partitions: options.partitions, ..ClusterConfig::default() };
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
    let Err(error) = run_changes(&mut injector, options.changes.clone(), summary, on_round).await else { return Ok(()) };
    summary.violations.extend(error.lines().map(String::from).chain(injector.cluster.crashes()));
    injector.cluster.preserve().await;
    // Best effort.
    let _ = std::fs::write(injector.cluster.dir().join("history.txt"), injector.shared_history.to_text());
    Err(format!("logs and data are kept in {}", injector.cluster.dir().display()))
}

async fn run_changes(
    injector: &mut Injector<'_>,
    mut pending: Vec<Change>,
    summary: &mut Summary,
    mut on_round: impl FnMut(&mut Summary),
) -> Result<(), String> {
    let mut rounds = Rounds::prepare(injector, pending.len()).await?;
    injector.rng.shuffle(&mut pending);
    while let Some(next) = pending.iter().position(|change| change.is_possible(injector)) {
        let result = rounds.run(injector, pending.remove(next), summary).await;
        for (kind, count) in std::mem::take(&mut injector.counts) {
            *summary.faults.entry(kind).or_default() += count;
        }
        result.map_err(|error| format!("{error}\nafter {}", summary.last_round))?;
        on_round(summary);
    }
    summary.skipped.extend(pending.iter().map(|change| (change.name(), "too few members or spare peers were left".to_string())));
    Ok(())
}
