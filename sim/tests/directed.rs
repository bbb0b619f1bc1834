//! The directed scenarios that have no mutant. `cargo sim mutants` runs the others, with and without theirs.

use crate::long::sized;
use sim::idioms::SKEWS_MS;
use sim::scenarios::{
    bucket_reaches_one_owner, channels_under_faults, everyday_idioms, eviction_under_faults, first_zone_is_lost, full_disk,
    large_cluster, large_string, large_string_races, splits_with_skew,
};

#[test]
fn redis_commands_store_large_strings_as_objects() {
    assert_eq!(large_string(0), []);
}

#[test]
fn writes_of_large_strings_are_ordered_with_small_ones() {
    assert_eq!(large_string_races(0), []);
}

#[test]
fn a_put_is_not_undone_while_its_bucket_is_being_created() {
    assert_eq!(bucket_reaches_one_owner(0), []);
}

#[test]
fn one_full_disk_fails_and_delays_no_request_at_other_peers() {
    (0..3).for_each(|seed| assert_eq!(full_disk(seed), []));
}

#[test]
fn majority_commands_succeed_a_second_after_one_of_three_zones_is_lost() {
    (0..3).for_each(|seed| assert_eq!(first_zone_is_lost(seed), []));
}

#[test]
fn everyday_idioms_work_through_the_ends_of_their_ttls() {
    for skew_ms in SKEWS_MS {
        for seed in 0..sized(1, 5) {
            assert_eq!(everyday_idioms(seed, skew_ms), [], "seed {seed}, with clocks {skew_ms} ms apart");
        }
    }
}

#[test]
fn deletes_and_expiries_hold_across_a_cut_with_clocks_a_minute_apart() {
    for offset_ms in [-59_000, -5_000, 5_000, 59_000] {
        assert_eq!(splits_with_skew(0, offset_ms), [], "the cut-off peer is {offset_ms} ms ahead");
    }
}

#[test]
fn eviction_spares_every_acknowledged_persist_under_faults() {
    for seed in 0..20 {
        assert_eq!(eviction_under_faults(seed), [], "seed {seed}");
    }
}

#[test]
fn thirty_peers_form_serve_lose_a_peer_and_take_a_new_one() {
    assert_eq!(large_cluster(0, 30), []);
}

#[test]
fn messages_arrive_at_most_once_and_in_order_under_faults() {
    for seed in 0..20 {
        assert_eq!(channels_under_faults(seed), [], "seed {seed}");
    }
}
