//! A reduced version of the `cargo sim gossip` measurements.

use sim::gossip::{Disturbance, detection_times, false_positives, idle_bandwidth};

#[test]
fn idle_gossip_traffic_does_not_grow_with_cluster_size() {
    let [few, more] = [5, 40].map(|count| idle_bandwidth(count, 1));
    assert!(few > 20.0 && more <= few * 1.5 && few <= more * 1.5, "{few} and {more} bytes per second");
}

#[test]
fn all_peers_detect_a_failure() {
    for count in [5, 40] {
        let deaths = detection_times(count, 10, 1);
        assert!(deaths.detected >= 9, "{deaths:?}: at most one peer may restart undetected");
        assert!(deaths.p99_ms < 30_000, "{deaths:?}");
    }
}

#[test]
fn local_health_reduces_false_positives() {
    assert_eq!(false_positives(40, Disturbance::Loss(0.05), true, 1.0, 1).healthy, 0);
    let [with, without] = [true, false].map(|health| false_positives(40, Disturbance::Starved, health, 2.0, 1));
    assert!(with.healthy == 0 && with.starved < without.starved, "{with:?} with, {without:?} without");
}
