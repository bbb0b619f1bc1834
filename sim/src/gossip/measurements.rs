//! Measures gossip bandwidth, failure detection time and false positives.

use super::world::World;
use henge::unstable::gossip::GossipConfig;

/// The size of the experiment.
#[derive(Clone, Debug)]
pub struct Experiment {
    /// Cluster sizes.
    pub sizes: Vec<usize>,
    /// Peer failures per cluster size.
    pub deaths: usize,
    /// Peer-hours simulated for each false-positive measurement.
    pub peer_hours: f64,
}

impl Experiment {
    /// The settings used for the documented results.
    pub fn full() -> Experiment {
        Experiment { sizes: vec![5, 50, 500], deaths: 200, peer_hours: 20.0 }
    }
}

/// A condition that can cause false positives.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Disturbance {
    /// This fraction of messages is lost.
    Loss(f64),
    /// A tenth of the peers repeatedly pause for seconds.
    Starved,
}

/// Time until all peers detect a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DetectionTimes {
    /// Failures detected by all peers.
    pub detected: usize,
    /// Median detection time (milliseconds).
    pub p50_ms: u64,
    /// 99th percentile of detection time (milliseconds).
    pub p99_ms: u64,
}

/// Counts of running peers that were declared dead.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct FalsePositives {
    /// False positives for peers that were not starved.
    pub healthy: usize,
    /// False positives for starved peers.
    pub starved: usize,
}

/// A cluster in which all member records have propagated.
fn settled(count: usize, config: GossipConfig, seed: u64) -> World {
    let mut world = World::new(count, config, seed);
    world.run(60_000);
    assert!(world.has_converged(), "membership did not converge within a minute");
    world
}

/// Frame bytes sent per peer per second in an idle cluster.
pub fn idle_bandwidth(count: usize, seed: u64) -> f64 {
    let mut world = settled(count, GossipConfig::default(), seed);
    world.counts_bytes = true;
    let seconds = 60;
    world.run(seconds * 1_000);
    world.bytes as f64 / count as f64 / seconds as f64
}

/// Measures detection time by silently killing peers in turn. About one in twenty is down at a time, or one in a smaller cluster.
pub fn detection_times(count: usize, deaths: usize, seed: u64) -> DetectionTimes {
    let mut world = settled(count, GossipConfig::default(), seed);
    let downtime = 60_000;
    let every = downtime * 20 / count.clamp(20, 400) as u64;
    let mut last = usize::MAX;
    for _ in 0..deaths {
        let mut victim = world.below(count);
        while victim == last {
            victim = world.below(count);
        }
        last = victim;
        let delay = world.below(1_000) as u64;
        world.schedule_death(victim, delay, downtime);
        world.run(every);
    }
    world.run(2 * downtime);
    let mut detection_ms = std::mem::take(&mut world.detection_ms);
    detection_ms.sort_unstable();
    let percentile = |percentile: f64| {
        detection_ms.get(((detection_ms.len() as f64 * percentile).ceil() as usize).max(1) - 1).copied().unwrap_or(0)
    };
    DetectionTimes { detected: detection_ms.len(), p50_ms: percentile(0.5), p99_ms: percentile(0.99) }
}

/// Counts false positives while all peers keep running.
pub fn false_positives(count: usize, disturbance: Disturbance, local_health: bool, peer_hours: f64, seed: u64) -> FalsePositives {
    let mut world = settled(count, GossipConfig { local_health, ..GossipConfig::default() }, seed);
    match disturbance {
        Disturbance::Loss(loss) => world.set_loss(loss),
        Disturbance::Starved => world.starve(count.div_ceil(10)),
    }
    world.run((peer_hours * 3_600_000.0 / count as f64) as u64);
    let starved = world.false_positives.iter().filter(|(victim, ..)| world.is_starved(*victim)).count();
    FalsePositives { healthy: world.false_positives.len() - starved, starved }
}

/// Measures everything and prints it.
pub fn print_table(experiment: &Experiment, seed: u64) {
    println!("| peers | idle bytes per peer per second | failure detected by all: p50 | p99 | failures |");
    println!("|---|---|---|---|---|");
    for count in &experiment.sizes {
        let bytes = idle_bandwidth(*count, seed);
        let DetectionTimes { detected, p50_ms, p99_ms } = detection_times(*count, experiment.deaths, seed);
        let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1_000.0);
        println!("| {count} | {bytes:.0} | {} | {} | {detected} |", seconds(p50_ms), seconds(p99_ms));
    }
    println!();
    println!("False positives in {} peer-hours, with local health and without:", experiment.peer_hours);
    println!();
    println!(
        "| peers | 5 % loss | without | 20 % loss | without | a tenth starved: healthy ones | without | starved ones | without |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    for count in &experiment.sizes {
        let [five, twenty, starved] = [Disturbance::Loss(0.05), Disturbance::Loss(0.2), Disturbance::Starved].map(|disturbance| {
            [true, false].map(|health| false_positives(*count, disturbance, health, experiment.peer_hours, seed))
        });
        println!(
            "| {count} | {} | {} | {} | {} | {} | {} | {} | {} |",
            five[0].healthy,
            five[1].healthy,
            twenty[0].healthy,
            twenty[1].healthy,
            starved[0].healthy,
            starved[1].healthy,
            starved[0].starved,
            starved[1].starved
        );
    }
}
