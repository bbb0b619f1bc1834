//! Scripted scenarios without random faults. The oracles check the final state as for any seed.

mod abandonment;
mod amendments;
mod appends;
mod changes;
mod channels;
mod clocks;
mod copies;
pub mod directed;
mod distant_locks;
mod duplicates;
mod eviction;
mod extensions;
mod failover;
mod fairness;
mod field_ttls;
mod frontends;
mod functions;
mod handovers;
mod inquiries;
mod installs;
mod isolation;
mod journal_damage;
mod late_forwards;
mod lifetimes;
mod links;
mod lost_locks;
mod objects;
mod ordering;
mod peeks;
mod prior_reads;
mod queries;
mod ranges;
mod redis;
mod replica_repair;
mod replication_factor;
mod requests;
mod restarts;
mod rewrites;
mod ring_changes;
mod s3;
mod scale;
mod scarce_memory;
pub(crate) mod serial;
mod serial_memory;
mod serial_outages;
mod shared_rounds;
mod sites;
mod slow;
mod tracking;
mod transactions;
mod upgrades;
mod values;

pub use channels::channels_under_faults;
pub use clocks::everyday_idioms;
pub use eviction::eviction_under_faults;
pub use isolation::full_disk;
pub use lifetimes::splits_with_skew;
pub use ordering::large_string_races;
pub use redis::large_string;
pub use s3::bucket_reaches_one_owner;
pub use scale::large_cluster;
pub use sites::first_zone_is_lost;

use crate::network::CutShape;
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::rng::SimRng;
use crate::world::World;

/// A scenario's description and entry point.
pub type Scenario = (&'static str, fn(u64) -> Vec<Violation>);

/// All scenarios.
pub const SCENARIOS: [Scenario; 5] = [
    ("a thousand crashes under load leave one clock interval per actor and no trace of deleted keys", repeated_crashes),
    ("a peer that was down without hints catches up and resurrects nothing", outage_without_hints),
    ("writes and deletes on both sides of a network partition merge without loss or resurrection", network_partition),
    ("eviction under crashes and cuts removes the cache, and no key that was made permanent", eviction_under_faults),
    ("under crashes and broken links, messages arrive at most once and in order", channels_under_faults),
];

const SECOND: u64 = 1_000_000;
/// RNG stream for the scenarios' own draws.
const STREAM: u64 = 2;

fn repeated_crashes(seed: u64) -> Vec<Violation> {
    let mut world = World::new(Plan::fault_free(seed, 5), false);
    world.set_up();
    world.start_clients();
    world.faults_active = true;
    let rng = &mut SimRng::new(seed, STREAM);
    for _ in 0..1_000 {
        let n = rng.below(world.nodes.len() as u64) as usize;
        let how = if rng.chance(0.5) { Down::Kill } else { Down::PowerCut };
        world.go_down(n, how);
        world.run_to(world.time + SECOND / 4);
    }
    world.heal_and_check();
    world.violations
}

/// One of three peers is down, so there is no fallback node.
fn outage_without_hints(seed: u64) -> Vec<Violation> {
    let mut world = World::new(Plan::fault_free(seed, 3), false);
    world.set_up();
    world.start_clients();
    world.run_to(world.time + 5 * SECOND);
    world.nodes[0].stays_down = true;
    world.go_down(0, Down::Kill);
    world.run_to(world.time + 20 * SECOND);
    world.heal_and_check();
    world.violations
}

fn network_partition(seed: u64) -> Vec<Violation> {
    let mut world = World::new(Plan::fault_free(seed, 6), false);
    world.set_up();
    world.start_clients();
    world.run_to(world.time + 5 * SECOND);
    world.faults_active = true;
    let mut rng = SimRng::new(seed, STREAM);
    let directions = world.network.draw_cut(CutShape::Halves, 0.0, &mut rng);
    world.cut_links(directions, 60 * SECOND, 0, rng);
    world.run_to(world.time + 20 * SECOND);
    world.heal_and_check();
    world.violations
}
