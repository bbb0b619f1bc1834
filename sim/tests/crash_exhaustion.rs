//! A sample of the exhaustive crash tests. `cargo sim crash` runs them all.

use sim::crash::{Extent, exhaust, lying_disk_is_noticed};

#[test]
fn synced_data_survives_crashes_and_corruption_is_reported() {
    let counts = exhaust(Extent::slice()).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{counts:#?}");
    // Guard against a vacuous sample.
    let tried = [counts.subsets, counts.second_crashes, counts.torn, counts.faults, counts.damages];
    let flipped = [counts.flips_refused, counts.flips_harmless, 20 * counts.flips_in_last_batch];
    let healed = [counts.healed, counts.healings - counts.healed];
    let started = [counts.from_images, counts.checkpoints - counts.from_images];
    assert!(tried.iter().chain(&flipped).chain(&healed).chain(&started).all(|count| *count > 500));
}

#[test]
fn no_op_syncs_are_detected() {
    assert!(lying_disk_is_noticed());
}
