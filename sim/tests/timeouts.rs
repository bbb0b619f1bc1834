//! Clients that time out at a frozen peer. `cargo sim chaos --scenario timeouts` runs more rounds.

use super::program;
use sim::chaos::applications::timeouts;

#[tokio::test]
async fn a_peer_that_wakes_runs_no_write_that_has_timed_out() {
    let program = program();
    let report = timeouts::run(&program, 1, 1).await.expect("the cluster serves its clients");
    assert_eq!(report.violations, Vec::<String>::new());
    assert!(report.replies > 0, "the run is not vacuous");
}
