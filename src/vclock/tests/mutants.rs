//! Checks that the protocol model is correct as is, and that each mutant breaks it.

use crate::vclock::testing::model::{self, Rule, World};

/// Asserts that one of the first `seeds` runs detects the mutant. `seeds` must not exceed `SOUND`, the number of seeds that the
/// `random_worlds_…` test shows to pass without mutants.
fn random_runs_need(rule: Rule, seeds: u64) {
    assert!(seeds <= SOUND);
    let found = (0..seeds).find_map(|seed| World::new(seed, Some(rule)).run().map(|bad| (seed, bad)));
    let (seed, bad) = found.unwrap_or_else(|| panic!("mutant {rule:?} survived {seeds} seeds"));
    println!("mutant {rule:?}: seed {seed}: {bad}");
}

/// Asserts that a scripted scenario detects the mutant, for races that random runs rarely hit.
fn a_directed_run_needs(rule: Rule, run: fn(Option<Rule>) -> Option<String>) {
    assert_eq!(run(None), None);
    let bad = run(Some(rule)).unwrap_or_else(|| panic!("mutant {rule:?} survived the scenario"));
    println!("mutant {rule:?}: {bad}");
}

const SOUND: u64 = 2_500;

#[test]
fn random_worlds_have_no_lost_writes_resurrections_or_tombstones() {
    let (mut siblings, mut absent, mut closed, mut disasters) = (0, 0, 0, 0);
    for seed in 0..SOUND {
        let mut world = World::new(seed, None);
        assert_eq!(world.run(), None, "seed {seed}");
        siblings += u64::from(world.had_siblings);
        (closed, disasters) = (closed + world.closed, disasters + world.disasters);
        assert_eq!(world.leftover(), None, "seed {seed}");
        absent += world.absent();
    }
    let share = siblings * 100 / SOUND;
    println!("{SOUND} runs, {share} % had siblings; {absent} keys deleted, {closed} gaps sealed, {disasters} disk faults");
    assert!(share >= 50 && absent >= 500 && closed >= 100 && disasters >= 300, "the runs have too little coverage");
}

#[test]
fn a_new_dot_must_not_claim_the_earlier_ones_of_its_actor() {
    random_runs_need(Rule::VvOnly, 50);
}

#[test]
fn clock_must_not_absorb_an_incoming_context() {
    random_runs_need(Rule::AddContext, 50);
}

#[test]
fn fallback_node_must_not_fill_contexts_from_a_clock() {
    random_runs_need(Rule::StandinClock, 500);
}

#[test]
fn each_restart_must_use_a_new_generation() {
    random_runs_need(Rule::NoStart, 1_000);
}

#[test]
fn clock_gap_must_stay_open_after_power_loss() {
    random_runs_need(Rule::SkipSeen, 2_500);
}

#[test]
fn corrupt_store_must_not_keep_its_clock() {
    random_runs_need(Rule::HoleClock, 500);
}

#[test]
fn salvaged_entries_must_not_be_filled_from_the_old_clock() {
    random_runs_need(Rule::HoleFill, 500);
}

#[test]
fn pull_must_compare_every_key_before_merging_clocks() {
    random_runs_need(Rule::EarlyTakeover, 50);
}

#[test]
fn pull_must_recheck_concurrent_arrivals() {
    a_directed_run_needs(Rule::LateTakeover, model::late_arrival);
}

#[test]
fn pull_must_not_outlive_either_store() {
    random_runs_need(Rule::StaleTakeover, 2_500);
}

#[test]
fn explicit_contexts_must_be_exchanged_where_the_live_dots_are_equal() {
    a_directed_run_needs(Rule::SkipContexts, model::delete_before_write);
}

#[test]
fn counters_must_outlive_a_dropped_partition() {
    random_runs_need(Rule::DropCounter, 100);
}

#[test]
fn a_patch_must_know_which_leaf_each_dot_belongs_to() {
    random_runs_need(Rule::BlindPatch, 500);
}

#[test]
fn a_patch_must_not_travel_with_a_filled_context() {
    random_runs_need(Rule::FilledPatch, 50);
}

#[test]
fn blind_write_must_supersede_siblings_reported_by_replicas() {
    random_runs_need(Rule::BlindDelete, 50);
}

#[test]
fn messages_from_a_fenced_generation_must_be_rejected() {
    a_directed_run_needs(Rule::NoFence, model::write_of_an_ended_start);
}

#[test]
fn clock_gap_must_stay_open_while_a_hint_holds_one_of_its_dots() {
    a_directed_run_needs(Rule::CloseEarly, model::hint_of_an_ended_start);
}
