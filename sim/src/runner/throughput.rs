//! Measures single-core simulator throughput at a given cluster size, with all oracles and codecs enabled.

use super::batch::replay_line;
use super::case::{Case, run_plan};
use crate::plan::{EnvBug, Plan};
use std::ops::Range;
use std::time::Instant;

/// Partition count for large clusters, high enough that keys have different owners.
const LARGE_CLUSTER_PARTITIONS: u16 = 256;
/// Minimum size of a large cluster.
const LARGE_CLUSTER_MIN: usize = 16;

/// A seed's plan resized to `peers`, with clients and keys scaled to match.
pub fn resized_plan(seed: u64, peers: usize) -> Plan {
    let mut plan = Plan::with_fixed_ring(seed, EnvBug::None);
    plan.peers = peers;
    plan.replicas = plan.replicas.max(3).min(peers as u8);
    plan.clients.count = plan.clients.count.max(peers as u64);
    plan.clients.keys = plan.clients.keys.max((3 * peers) as u16);
    if peers >= LARGE_CLUSTER_MIN {
        plan.partitions = LARGE_CLUSTER_PARTITIONS;
    }
    plan
}

/// Runs `seeds` on one thread and prints the throughput. Returns true if there were no violations.
pub fn measure(seeds: &Range<u64>, peers: usize) -> bool {
    let (started, mut failed) = (Instant::now(), 0);
    let (mut events, mut acked, mut time) = (0, 0, 0);
    for seed in seeds.clone() {
        let report = run_plan(resized_plan(seed, peers), false);
        (events, acked, time) = (events + report.events, acked + report.stats.acked, time + report.time);
        if let Some(violation) = report.violations.first() {
            failed += 1;
            println!(
                "seed {seed} with {peers} peers: {violation}; this size is not replayed by `{}`",
                replay_line(&Case::new(seed, EnvBug::None))
            );
        }
    }
    let seconds = started.elapsed().as_secs_f64();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!(
        "{peers} peers, {} seeds, one thread: {events} events ({:.0} per second), {acked} writes acknowledged ({:.0} per second), \
         {:.0} s simulated in {seconds:.1} s; load {}",
        seeds.end - seeds.start,
        events as f64 / seconds,
        acked as f64 / seconds,
        time as f64 / 1e6,
        load.split(' ').next().unwrap_or("unknown")
    );
    failed == 0
}
