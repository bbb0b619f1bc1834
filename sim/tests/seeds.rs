//! A small set of simulator seeds. `.ci/run` runs a thousand.

use sim::plan::EnvBug;
use sim::runner::batch::run_seeds;
use sim::runner::case::run;

#[test]
fn fifty_seeds_pass() {
    let summary = run_seeds(0..50, 2, EnvBug::None, false, false);
    assert!(summary.failure_reasons().is_empty(), "{:?}: {:#?}", summary.failure_reasons(), summary.failures);
    assert!(summary.stats.conflicts > 0 && summary.stats.retried > 0 && summary.tracked_dots > 0, "too little coverage");
    assert!(summary.stats.ring_changes > 0, "no ring change ended");
    let transactions = summary.stats.transactions;
    assert!(transactions.succeeded > 0 && transactions.condition_failed > 0 && transactions.unknown > 0, "{transactions:?}");
    assert!(summary.stats.uploads > 0 && summary.stats.downloads > 0, "no large object was streamed");
    assert!(summary.stats.s3_writes > 0 && summary.stats.s3_reads > 0, "no S3 object was written and read");
    assert!(summary.stats.redis_replies > 0, "no Redis command ran");
    assert!(summary.stats.ordered_histories > 0 && summary.stats.linearizable_histories > 0, "no Redis race was checked");
    assert!(summary.stats.swaps_and_patches > 0 && summary.stats.scans > 0, "no swap, patch or scan succeeded");
    assert!(summary.stats.expiring > 0 && summary.stats.dropped > 0, "too few values expired");
}

#[test]
fn runs_are_deterministic() {
    for seed in [5, 6, 9] {
        assert_eq!(run(seed, EnvBug::None, false).hash, run(seed, EnvBug::None, false).hash);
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
