//! One-minute nemesis runs against real processes, and a negative control. `cargo sim chaos` runs longer.

#[path = "../../tests/harness/tools.rs"]
mod tools;

use super::program;
use clap::ValueEnum;
use sim::chaos::applications::{self, Workload};
use sim::chaos::cluster::ClusterConfig;
use sim::chaos::nemesis::faults::{KINDS, Kind};
use sim::chaos::nemesis::{self, Network, Options};
use sim::chaos::program::Program;
use sim::chaos::{capabilities, ring};
use sim::idioms::SKEWS_MS;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

fn options(faults: &[Kind], seconds: u64) -> Options {
    let (config, time) = (ClusterConfig::default(), Duration::from_secs(seconds));
    Options { config, time, faults: faults.to_vec(), seed: 1, only_full_power_cuts: false, network: Network::Auto }
}

#[tokio::test]
async fn a_short_nemesis_run_finds_no_violations() {
    let program = program();
    let original_network = network();
    let summary = nemesis::run(&program, &options(&KINDS.map(|(_, kind)| kind), 50), |_| ()).await;
    println!("{summary}");
    summary.skipped.iter().for_each(|(kind, reason)| report_skipped(kind, reason));
    assert_eq!(summary.violations, Vec::<String>::new());
    assert!(summary.rounds > 0 && summary.acked > 0 && summary.reads > 0, "the run is not vacuous");
    assert!(summary.success_rate() >= 0.6, "most requests succeed: {:.2}", summary.success_rate());
    // With namespaces every cut is verified, so an ineffective one would have been a violation.
    let is_cut = summary.network.starts_with("namespaces; cut verified");
    assert!(is_cut || summary.skipped.contains_key("loss"), "{} and {:?}", summary.network, summary.skipped);
    assert!(summary.rounds < 2 || summary.faults.contains_key("cuts"), "every other round has a cut");
    assert_eq!(network(), original_network, "this thread is back in its original namespace, with no leaked interfaces");
    for kind in ["kill", "power"] {
        let is_injected = summary.faults.get(kind).is_some_and(|count| *count > 0);
        assert!(is_injected || summary.skipped.contains_key(kind), "{kind} was injected or reported as skipped");
    }
    assert_no_leaks(&program);
}

#[tokio::test]
async fn no_op_syncs_are_detected() {
    let program = program().with_noop_syncs();
    let options = Options { only_full_power_cuts: true, ..options(&[Kind::Power, Kind::Fsync], 50) };
    let summary = nemesis::run(&program, &options, |_| ()).await;
    println!("{summary}");
    // This test needs both per-peer disks (as for `Power`) and strace (as for `Fsync`).
    if let Some((kind, reason)) = summary.skipped.iter().find(|(kind, _)| **kind != "clock") {
        report_skipped(kind, reason);
        return;
    }
    let is_lost = |line: &&String| line.contains("lost-write oracle: LOST") || line.contains("quorum-read oracle:");
    assert!(summary.violations.iter().any(|line| is_lost(&line)), "{:#?}", summary.violations);
    let dir = summary.violations.last().and_then(|line| line.rsplit(' ').next()).expect("the report names the directory");
    assert!(std::fs::metadata(dir).is_ok_and(|dir| dir.is_dir()), "the directory is kept for inspection: {dir}");
    std::fs::remove_dir_all(dir).expect("the directory is removable");
    assert_no_leaks(&program);
}

#[tokio::test]
async fn redis_http_and_s3_applications_lose_nothing_across_restarts_and_cuts() {
    let program = program();
    let options = ring::Options { changes: Vec::new(), partitions: 32, time: Duration::ZERO, seed: 1 };
    let run = applications::run(&program, &options, &applications::FAULTS, Workload::value_variants(), |_| ());
    let summary = run.expect("the faults are supported").await;
    println!("{}\n{summary}", summary.last_round);
    assert!(summary.violations.is_empty(), "{:#?}", summary.violations);
    assert!(summary.rounds == 1 && summary.acked > 0 && summary.reads > 0, "the run is not vacuous");
    assert!(summary.skipped.is_empty(), "{:?}", summary.skipped);
    assert!(applications::FAULTS.iter().all(|fault| summary.faults.contains_key(fault.name())), "{:?}", summary.faults);
}

#[tokio::test]
async fn everyday_idioms_work_with_skewed_clocks() {
    if let Err(reason) = capabilities::faketime().await {
        return tools::skip(&reason);
    }

    let program = program();
    for skew_ms in SKEWS_MS {
        let report = applications::idioms::run(&program, skew_ms, 1).await.expect("the cluster starts");
        assert!(report.replies > 0 && report.violations.is_empty(), "clocks {skew_ms} ms apart: {report:#?}");
    }
}

#[tokio::test]
async fn deletes_and_expiries_hold_across_a_cut() {
    let program = program();
    let report = applications::idioms::run_splits(&program).await.expect("the cluster starts and heals");
    assert!(report.replies > 0 && report.violations.is_empty(), "{report:#?}");
}

/// Reports a fault that could not be injected. In CI a missing tool fails the test; missing privileges, which no installation
/// can supply, do not.
fn report_skipped(fault: &str, reason: &str) {
    let message = format!("fault {fault}: {reason}");
    let programs = ["ip", "unshare", "nsenter", "mount", "mkfs.ext4", "perl", "strace"];
    // libfaketime needs no privileges.
    if fault == "clock" {
        tools::skip(&message);
    } else if programs.iter().all(|program| tools::available(program, &["-V"])) {
        let _ = writeln!(std::io::stderr(), "SKIPPED {message}");
    }
}

/// This thread's network namespace and its interface names.
fn network() -> (Option<PathBuf>, Vec<String>) {
    let links = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    let names = links.lines().filter_map(|line| Some(line.split_once(':')?.0.trim().to_string()));
    (std::fs::read_link("/proc/thread-self/ns/net").ok(), names.collect())
}

/// Asserts that this test left no mount or loop device. The kernel releases loop devices asynchronously.
fn assert_no_leaks(program: &Program) {
    let test = program.temp_root().file_name().expect("each test has a directory").display();
    let prefix = format!("{test}/henge-chaos-{}-", std::process::id());
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    assert!(!mounts.contains(&prefix), "{mounts}");
    let is_attached = || {
        let devices = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
        let files = devices.filter_map(|device| std::fs::read_to_string(device.path().join("loop/backing_file")).ok());
        files.filter(|file| file.contains(&prefix)).count() > 0
    };
    for _ in 0..600 {
        if !is_attached() {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("loop devices are still attached");
}
