//! Transactions between real peers under faults. `cargo sim chaos --scenario transactions` adds ring changes.

use super::program;
use sim::chaos::nemesis::faults::Kind;
use sim::chaos::{ring, transactions};
use std::time::Duration;

#[tokio::test]
async fn transactions_stay_linearizable_across_a_kill_a_cut_and_a_lost_disk() {
    let program = program();
    let options = ring::Options { changes: Vec::new(), partitions: 8, time: Duration::ZERO, seed: 1 };
    let faults = [Kind::Kill, Kind::Cuts, Kind::Wipe];
    let summary = transactions::run(&program, &options, &faults, |_| ()).expect("the faults are supported").await;
    println!("{}\n{summary}", summary.last_round);
    assert_eq!(summary.violations, Vec::<String>::new());
    assert!(summary.rounds == 1 && summary.acked > 0 && summary.reads > 0, "the run is not vacuous");
    assert!(faults.iter().all(|fault| summary.faults.contains_key(fault.name())), "{:?}", summary.faults);
}
