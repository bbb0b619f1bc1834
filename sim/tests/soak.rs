//! A short soak run, which doubles as the test of rolling restarts.

use super::CLUSTER_LOCK;
use sim::chaos::program::Program;
use sim::chaos::soak::{Options, run};
use std::time::Duration;

#[tokio::test]
#[cfg(target_os = "linux")]
async fn clients_of_running_peers_see_no_error_during_rolling_restarts() {
    let _guard = CLUSTER_LOCK.lock().await;
    let options = Options { minutes: Duration::from_secs(8), rate: 1_000, peers: 5, restarts: 8, serve_arguments: Vec::new() };
    assert_eq!(run(&Program::build().unwrap(), &options).await, Ok(vec![]));
}
