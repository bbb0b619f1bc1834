//! Ring changes between real peers under faults. `cargo sim chaos --scenario ring` runs every kind of change.

use super::program;
use sim::chaos::ring::{self, Change, Options};
use std::time::Duration;

#[tokio::test]
async fn a_join_under_faults_loses_nothing_and_leaves_no_copies_behind() {
    let program = program();
    let options = Options { changes: vec![Change::Join], partitions: 16, time: Duration::ZERO, seed: 1 };
    let summary = ring::run(&program, &options, |summary| println!("{}", summary.last_round)).await;
    println!("{summary}");
    assert_eq!(summary.violations, Vec::<String>::new());
    assert!(summary.rounds == 1 && summary.acked > 0 && summary.reads_answered > 0, "the run is not vacuous");
    assert!(["kill", "cuts", "wipe"].iter().all(|fault| summary.faults.contains_key(fault)), "{:?}", summary.faults);
}
