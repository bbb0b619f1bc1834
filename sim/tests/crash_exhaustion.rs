//! A sample of the exhaustive crash tests. `cargo sim crash` runs them all.

use sim::crash::{CrashConfig, detects_noop_syncs, run_all};

#[test]
fn synced_data_survives_crashes_and_corruption_is_reported() {
    let counts = run_all(CrashConfig::sample()).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{counts:#?}");
    // Guard against a vacuous sample.
    let tried = [counts.subsets, counts.second_crashes, counts.torn, counts.faults, counts.corruptions];
    let flipped = [counts.flips_refused, counts.flips_harmless, 20 * counts.flips_in_last_batch];
    let repaired = [counts.repaired, counts.repairs - counts.repaired];
    let started = [counts.from_checkpoint, counts.checkpoints - counts.from_checkpoint];
    assert!(tried.iter().chain(&flipped).chain(&repaired).chain(&started).all(|count| *count > 500));
}

#[test]
fn no_op_syncs_are_detected() {
    assert!(detects_noop_syncs());
}
