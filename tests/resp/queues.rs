//! Real job queues on the serial port. `queues/run.py` has the scenarios.

use crate::harness::process::{self, PROGRAM};
use crate::harness::{Folder, tools};
use std::process::Command;
use std::time::Duration;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The limit of a whole run. Each of the driver's many waits has its own, shorter timeout.
const WORKERS_TIMEOUT: Duration = Duration::from_secs(7_200);

async fn run_workers(mode: &str) {
    if !tools::available("test", &["-d", &format!("{ROOT}/target/node/node_modules/bullmq")])
        || !tools::available("php", &["-r", "require 'Illuminate/autoload.php';"])
    {
        return;
    }

    let folder = Folder::new(&format!("serial-workers-{mode}"));
    let mut driver = Command::new("python3");
    driver.arg(format!("{ROOT}/tests/resp/queues/run.py")).arg(PROGRAM).arg(folder.path()).arg(mode);
    let output = process::run_within(&mut driver, WORKERS_TIMEOUT).await;
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{}", output.stderr);
}

#[tokio::test]
async fn job_queue_libraries_work_with_their_defaults() {
    run_workers("defaults").await;
}

#[tokio::test]
async fn workers_lose_no_job_in_a_failover() {
    run_workers("faults").await;
}

#[tokio::test]
async fn large_jobs_and_results_arrive_at_scale() {
    run_workers("large").await;
}

#[tokio::test]
async fn workers_finish_a_backlog_at_scale() {
    run_workers("backlog").await;
}

#[tokio::test]
async fn workers_outlast_the_loss_of_a_majority_at_scale() {
    run_workers("outage").await;
}

#[tokio::test]
async fn workers_lose_no_job_beside_a_cache_at_scale() {
    run_workers("cache").await;
}

#[tokio::test]
async fn workers_lose_no_job_or_chord_beside_a_short_lived_cache_with_a_prefix_at_scale() {
    run_workers("prefix").await;
}
