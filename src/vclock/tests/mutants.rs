//! Checks that the protocol model is correct as is, and that each mutant breaks it.

use crate::long::sized;
use crate::vclock::testing::model::{self, Mutant, World};

/// Asserts that one of the first `seeds` runs detects the mutant. `seeds` must not exceed `CLEAN_SEEDS`, the number of seeds that
/// the `random_worlds_…` test shows to pass without mutants.
fn assert_random_runs_detect(mutant: Mutant, seeds: u64) {
    assert!(seeds <= CLEAN_SEEDS);
    let found = (0..seeds).find_map(|seed| World::new(seed, Some(mutant)).run().map(|violation| (seed, violation)));
    let (seed, violation) = found.unwrap_or_else(|| panic!("mutant {mutant:?} survived {seeds} seeds"));
    println!("mutant {mutant:?}: seed {seed}: {violation}");
}

/// Asserts that a scripted scenario detects the mutant, for races that random runs rarely hit.
fn assert_scenario_detects(mutant: Mutant, run: fn(Option<Mutant>) -> Option<String>) {
    assert_eq!(run(None), None);
    let violation = run(Some(mutant)).unwrap_or_else(|| panic!("mutant {mutant:?} survived the scenario"));
    println!("mutant {mutant:?}: {violation}");
}

const CLEAN_SEEDS: u64 = 500;

#[test]
fn random_worlds_have_no_lost_writes_resurrections_or_tombstones() {
    let seeds = sized(CLEAN_SEEDS, 2_500);
    let (mut siblings, mut deleted_keys, mut gaps_sealed, mut disk_faults) = (0, 0, 0, 0);
    for seed in 0..seeds {
        let mut world = World::new(seed, None);
        assert_eq!(world.run(), None, "seed {seed}");
        siblings += u64::from(world.had_siblings);
        (gaps_sealed, disk_faults) = (gaps_sealed + world.gaps_sealed, disk_faults + world.disk_faults);
        assert_eq!(world.check_no_tombstones(), None, "seed {seed}");
        deleted_keys += world.deleted_keys();
    }
    let percent = siblings * 100 / seeds;
    println!(
        "{seeds} runs, {percent} % had siblings; {deleted_keys} keys deleted, {gaps_sealed} gaps sealed, \
         {disk_faults} disk faults"
    );
    assert!(percent >= 50 && deleted_keys >= sized(100, 500), "the runs have too few siblings or deletes");
    assert!(gaps_sealed >= sized(20, 100) && disk_faults >= sized(60, 300), "the runs have too few faults");
}

#[test]
fn a_new_dot_must_not_claim_the_earlier_ones_of_its_actor() {
    assert_random_runs_detect(Mutant::VvOnly, 50);
}

#[test]
fn clock_must_not_absorb_an_incoming_context() {
    assert_random_runs_detect(Mutant::AddContext, 50);
}

#[test]
fn fallback_node_must_not_fill_contexts_from_a_clock() {
    assert_random_runs_detect(Mutant::FallbackClock, 500);
}

#[test]
fn each_restart_must_use_a_new_generation() {
    assert_random_runs_detect(Mutant::SameGeneration, 500);
}

#[test]
fn clock_gap_must_stay_open_after_power_loss() {
    assert_random_runs_detect(Mutant::SkipSeen, 500);
}

#[test]
fn corrupt_store_must_not_keep_its_clock() {
    assert_random_runs_detect(Mutant::CorruptKeepsClock, 500);
}

#[test]
fn salvaged_entries_must_not_be_filled_from_the_old_clock() {
    assert_random_runs_detect(Mutant::SalvageFilled, 500);
}

#[test]
fn pull_must_compare_every_key_before_merging_clocks() {
    assert_random_runs_detect(Mutant::EarlyClockMerge, 50);
}

#[test]
fn pull_must_recheck_concurrent_arrivals() {
    assert_scenario_detects(Mutant::NoLateRecheck, model::late_arrival);
}

#[test]
fn pull_must_not_outlive_either_store() {
    assert_random_runs_detect(Mutant::StalePull, 500);
}

#[test]
fn explicit_contexts_must_be_exchanged_where_the_live_dots_are_equal() {
    assert_scenario_detects(Mutant::SkipContexts, model::delete_before_write);
}

#[test]
fn counters_must_outlive_a_dropped_partition() {
    assert_random_runs_detect(Mutant::DropCounter, 100);
}

#[test]
fn a_patch_must_know_which_leaf_each_dot_belongs_to() {
    assert_random_runs_detect(Mutant::BlindPatch, 500);
}

#[test]
fn a_patch_must_not_travel_with_a_filled_context() {
    assert_random_runs_detect(Mutant::FilledPatch, 50);
}

#[test]
fn blind_write_must_supersede_siblings_reported_by_replicas() {
    assert_random_runs_detect(Mutant::BlindDelete, 50);
}

#[test]
fn messages_from_a_fenced_generation_must_be_rejected() {
    assert_scenario_detects(Mutant::NoFence, model::write_from_fenced_generation);
}

#[test]
fn clock_gap_must_stay_open_while_a_hint_holds_one_of_its_dots() {
    assert_scenario_detects(Mutant::SealEarly, model::hint_from_fenced_generation);
}
