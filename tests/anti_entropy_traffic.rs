//! Network cost of an anti-entropy exchange. `cargo bench --bench compare` measures it for a million keys.

#[path = "harness/two_owners.rs"]
mod two_owners;

use two_owners::{Cost, TwoOwners, random_key, sequential_key};

const KEYS: u64 = 100_000;

#[test]
fn anti_entropy_traffic_scales_with_the_number_of_differences() {
    for (kind, name) in [("sequential", sequential_key as fn(u64) -> String), ("random", random_key)] {
        let mut owners = TwoOwners::new(&format!("exchange-traffic-{kind}"));
        owners.fill((0..KEYS).map(name));
        let equal = owners.pull(0);
        assert!(equal.frames == 2 && equal.bytes < 100, "{equal:?}");
        let mut costs: Vec<(u64, Cost)> = Vec::new();
        for (count, bytes_max) in [(10, 8 << 10), (1_000, 300 << 10)] {
            owners.diverge(count, KEYS, name);
            assert!(!owners.are_equal(), "the replicas must differ before the pull");
            let cost = owners.pull(0);
            assert!(owners.are_equal(), "{count} {kind} differences were not all found");
            assert!(cost.bytes < bytes_max, "{count} {kind} differences: {cost:?}");
            costs.push((count, cost));
        }
        println!("{kind}: equal {equal:?}, {costs:?}");
    }
}
