//! Measures balance and data movement across member counts, weights and zones. Prints a table and checks the attainable bounds.

use crate::long::sized;
use crate::ring::{Change, ClusterId, MemberId, MemberInfo, Placement};
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;

const SEEDS: u64 = 6;

/// Bound on the ratio of moved slots to the minimum necessary, averaged over seeds and over adding and removing one member.
const MEAN_MAX: f64 = 1.25;

/// Replaces [`MEAN_MAX`] with more zones than replicas, where a displaced partition may also change zone, which adds variance.
const MEAN_MAX_SPARE_ZONES: f64 = 1.30;

/// Bound on that ratio for any single change, allowing for unlucky virtual node positions.
const WORST_MAX: f64 = 1.6;

fn founders(count: usize, zones: usize, weights: &[u16], seed: u64) -> Vec<MemberInfo> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    (0..count)
        .map(|i| MemberInfo {
            member: MemberId(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())),
            name: format!("peer-{i}"),
            address: format!("127.0.0.1:{}", 7401 + i),
            zone: format!("zone-{}", i % zones),
            // Every zone has all the weights.
            weight: weights[i / zones % weights.len()],
        })
        .collect()
}

fn placement(founders: &[MemberInfo], partitions: u16, replicas: u8) -> Placement {
    Placement::from_changes(&[Change::Formed {
        cluster: ClusterId(1),
        secret: [0; 16],
        partitions,
        replicas,
        placement_rule: 1,
        founders: founders.to_vec(),
    }])
    .expect("a valid member list")
}

/// The number of slots that changed owner, divided by the minimum that the change in fair shares requires.
fn movement(before: &Placement, after: &Placement) -> f64 {
    let owns = |placement: &Placement| -> BTreeSet<(u16, MemberId)> {
        placement
            .partition_ids()
            .flat_map(|partition| {
                placement.owners(partition).iter().map(move |&owner| (partition.0, placement.member(owner).member))
            })
            .collect()
    };
    let moved = owns(after).difference(&owns(before)).count() as f64;
    let min_moved: u64 = after
        .members()
        .iter()
        .zip(after.shares())
        .map(|(member, &share)| {
            share - before.index_of(member.member).map_or(0, |index| before.shares()[index.as_usize()]).min(share)
        })
        .sum();
    if min_moved == 0 { 1.0 + moved } else { moved * 65_536.0 / min_moved as f64 }
}

/// One line of the table: the worst balance over the seeds; movement as mean and worst.
struct Measurement {
    balance: f64,
    relative_balance: f64,
    movements: Vec<f64>,
}

impl Measurement {
    fn measure(peers: usize, weights: &[u16], zones: usize, partitions: u16) -> Measurement {
        let mut row = Measurement { balance: 1.0, relative_balance: 1.0, movements: Vec::new() };
        for seed in 0..SEEDS {
            let all = founders(peers + 1, zones, weights, seed);
            let [smaller, current, larger] = [peers - 1, peers, peers + 1].map(|count| placement(&all[..count], partitions, 3));
            check_zones(&current, zones);
            let report = current.balance();
            row.balance = row.balance.min(1.0 / report.max_over_mean);
            row.relative_balance = row.relative_balance.min(report.best / report.max_over_mean);
            row.movements.push(movement(&current, &larger));
            row.movements.push(movement(&current, &smaller));
        }
        row
    }

    fn movement_mean(&self) -> f64 {
        self.movements.iter().sum::<f64>() / self.movements.len() as f64
    }

    fn movement_worst(&self) -> f64 {
        self.movements.iter().copied().fold(0.0, f64::max)
    }
}

/// Asserts three distinct owners, in three distinct zones if there are enough, and otherwise in every zone.
fn check_zones(placement: &Placement, zones: usize) {
    for partition in placement.partition_ids() {
        let owners = placement.owners(partition);
        let distinct: BTreeSet<_> = owners.iter().collect();
        let owner_zones: BTreeSet<_> = owners.iter().map(|&owner| &placement.member(owner).zone).collect();
        assert_eq!((distinct.len(), owner_zones.len()), (3, zones.min(3)), "partition {partition}");
    }
}

#[test]
fn balance_and_movement_are_within_bounds() {
    println!(
        "peers  weights  zones     Q  Q*N/peers   balance  of best   moved: mean  worst   (3 replicas; over {SEEDS} sets of ids)"
    );
    let mut failures = Vec::new();
    let peers_max = sized(16, 100);
    for peers in [3usize, 4, 5, 8, 10, 16, 32, 64, 100].into_iter().filter(|&peers| peers <= peers_max) {
        let partitions_for = |slots: usize| ((peers * slots).div_ceil(3).next_power_of_two() as u16).min(4_096);
        for (name, weights) in [("1", &[1u16][..]), ("1,2", &[1, 2]), ("1,2,4", &[1, 2, 4])] {
            for zones in [1, 3, 5].into_iter().filter(|&zones| zones <= peers) {
                for partitions in BTreeSet::from([partitions_for(100), partitions_for(150), 256]) {
                    let row = Measurement::measure(peers, weights, zones, partitions);
                    let slots = f64::from(partitions) * 3.0 / peers as f64;
                    println!(
                        "{peers:5}  {name:>7}  {zones:5}  {partitions:4}  {slots:9.0}   {:7.3}  {:7.3}         {:5.2}  {:5.2}",
                        row.balance,
                        row.relative_balance,
                        row.movement_mean(),
                        row.movement_worst(),
                    );
                    let mean_max = if zones > 3 { MEAN_MAX_SPARE_ZONES } else { MEAN_MAX };
                    let target = if slots >= 150.0 { 0.95 } else { 0.9 };
                    if slots >= 100.0
                        && (row.relative_balance < target || row.movement_mean() > mean_max || row.movement_worst() > WORST_MAX)
                    {
                        failures.push((peers, name, zones, partitions));
                    }
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
fn unbounded_consistent_hashing_misses_the_balance_target() {
    // Negative control: take the first three members of every walk, for ten peers with 154 slots each.
    let members: Vec<(MemberId, u16)> =
        placement(&founders(10, 1, &[1], 0), 512, 3).members().iter().map(|m| (m.member, 1)).collect();
    let mut loads = [0u32; 10];
    for walk in crate::ring::virtual_nodes::walks(&members, 512).chunks(10) {
        walk[..3].iter().for_each(|member| loads[member.as_usize()] += 1);
    }
    assert!(f64::from(*loads.iter().max().unwrap()) > 153.6 / 0.95);
}
