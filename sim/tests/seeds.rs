//! The oracles detect bugs of the simulated environment. `cargo sim gate` runs the seeds that must pass.

use sim::plan::EnvBug;
use sim::runner::batch::run_seeds;
use sim::runner::case::{run, run_plan};
use sim::runner::throughput::resized_plan;

/// The gate compares two processes, which would miss state that one run leaves to the next.
#[test]
fn runs_in_one_process_are_deterministic() {
    for seed in 0..10 {
        assert_eq!(run(seed, EnvBug::None, false).hash, run(seed, EnvBug::None, false).hash, "seed {seed}");
    }
}

#[test]
fn injected_expiry_bugs_are_found() {
    let found = |env_bug, description: &str| {
        let seeds = run_seeds(0..20, 2, env_bug, false, false);
        seeds.failures.values().flatten().any(|violation| violation.contains(description))
    };
    assert!(found(EnvBug::NoExpiry, "expiry oracle") && found(EnvBug::ExpiryUncovers, "replaced"));
}

#[test]
fn every_injected_bug_is_found() {
    for (name, env_bug) in EnvBug::ALL {
        // Anti-entropy masks much of the damage, so some injected bugs need more seeds.
        let is_found = |first: u64| !run_seeds(first..first + 40, 2, env_bug, false, true).failures.is_empty();
        assert!((0..400).step_by(40).any(is_found), "{name} was not detected");
    }
}

/// Not a unit test, because those run an unoptimized simulator.
#[test]
fn fifty_peers_pass_all_oracles_and_quiesce() {
    let report = run_plan(resized_plan(7, 50), false);
    assert_eq!(report.violations, []);
    assert!(report.stats.acked > 1_000, "{} writes were acknowledged", report.stats.acked);
}
