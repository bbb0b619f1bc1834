//! A short soak run, which doubles as the test of rolling restarts.

use super::{machine, program};
use sim::chaos::soak::{Options, run};
use std::time::Duration;

#[tokio::test]
#[cfg(target_os = "linux")]
async fn clients_of_running_peers_see_no_error_during_rolling_restarts() {
    machine::reserve_a_core();
    let options = Options { minutes: Duration::from_secs(8), rate: 1_000, peers: 5, restarts: 8, serve_arguments: Vec::new() };
    assert_eq!(run(&program(), &options).await, Ok(vec![]));
}
