//! Runs the tours of the README, docs/tour.md and docs/operate/security.md, and checks the output of every command.
//!
//! `HENGE_UNOPTIMIZED` may name a binary of `cargo quick build` to run them with, as .ci/quick-start does.

use crate::harness::console::{self, Step};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Cluster, Folder, Process, free_base_port, tools, until};
use std::collections::BTreeSet;
use std::path::Path;

const README: &str = include_str!("../README.md");
const LONGER_TOUR: &str = include_str!("../docs/tour.md");
const SECURITY: &str = include_str!("../docs/operate/security.md");

/// The `henge` that the tours run.
struct Binary {
    path: String,
    is_unoptimized: bool,
}

impl Binary {
    fn chosen() -> Binary {
        match std::env::var("HENGE_UNOPTIMIZED") {
            Ok(path) => Binary { path, is_unoptimized: true },
            Err(_) => Binary { path: PROGRAM.into(), is_unoptimized: cfg!(henge_unoptimized) },
        }
    }

    /// Only an unoptimized build says that it is, and in one line.
    fn assert_warning(&self, stderr: &str) {
        let warnings = stderr.lines().filter(|line| line.contains("unoptimized") && line.contains("cargo build --release"));
        assert_eq!(warnings.count(), usize::from(self.is_unoptimized), "{stderr}");
    }
}

/// False if the command needs an external tool that is not installed.
fn has_required_tool(step: &Step) -> bool {
    step.command
        .split(' ')
        .filter(|word| ["aws", "curl", "redis-cli"].contains(word))
        .all(|program| tools::available(program, &["--version"]))
}

/// Replaces the documented ports with the test cluster's.
fn with_test_ports(command: &str, base_port: u16) -> String {
    let listeners =
        (1..=5).flat_map(|peer| [("127.0.0.1:", peer), ("localhost:", 100 + peer), ("-p ", 200 + peer), ("-p ", 400 + peer)]);
    listeners.fold(command.to_string(), |command, (before, offset)| {
        command.replace(&format!("{before}{}", 7_400 + offset), &format!("{before}{}", base_port + offset))
    })
}

/// Normalises nondeterministic output: times, rates, retry counts and sibling order.
fn normalize(text: &str) -> String {
    if text.contains(": sibling ") {
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        return lines.join("\n");
    }
    let text = [" resent after an unknown outcome", " retried"]
        .iter()
        .fold(text.to_string(), |text, suffix| without_count_before(&text, suffix));
    let is_number = |word: &str| word.trim_end_matches("/s").parse::<f64>().is_ok();
    let masked = text.split_inclusive([' ', '\n']).map(|word| {
        let (bare, end) = word.split_at(word.trim_end().len());
        let is_time = bare.contains('.') && is_number(bare) || bare.ends_with("/s") && is_number(bare);
        if is_time { format!("#{end}") } else { word.to_string() }
    });
    masked.collect()
}

fn without_count_before(text: &str, suffix: &str) -> String {
    match text.split_once(suffix) {
        Some((before, after)) => format!("{}{after}", before.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches(", ")),
        None => text.to_string(),
    }
}

#[tokio::test]
async fn readme_examples_print_the_documented_output() {
    let up = README.lines().find_map(|line| line.strip_prefix("cargo quick run -- up ")).expect("the README starts a cluster");
    let flags = Vec::from_iter(up.split_whitespace().take_while(|word| *word != "#"));
    run_tour("tour", README, &flags).await;
}

#[tokio::test]
async fn the_longer_tour_prints_the_documented_output() {
    run_tour("tour-longer", LONGER_TOUR, &[]).await;
}

#[tokio::test]
async fn security_examples_print_the_documented_output() {
    run_tour("tour-tls", SECURITY, &["--tls"]).await;
}

#[tokio::test]
async fn a_benchmark_warns_only_if_the_build_is_unoptimized() {
    let cluster = Cluster::formed("tour-bench", 1).await;
    let binary = Binary::chosen();
    let load = ["--mix=put", "--connections=1", "--keys=10", "--warm-up=0", "--seconds=0.1"];
    let output = run(command(&binary.path).args(["--peer", &cluster.peers[0].address, "bench"]).args(load)).await;
    binary.assert_warning(&output.stderr);
}

async fn run_tour(name: &str, page: &str, flags: &[&str]) {
    let folder = Folder::new(name);
    let base_port = free_base_port(5);
    let data = folder.path().join("henge-data").display().to_string();
    let arguments: Vec<String> =
        ["up", "--base-port", &base_port.to_string(), "--dir", &data].iter().chain(flags).map(|word| word.to_string()).collect();

    // `cargo quick` sets RUST_MIN_STACK, but the reader's other terminals do not.
    let binary = Binary::chosen();
    let up = Process::spawn(command(&binary.path).args(arguments).env_remove("RUST_MIN_STACK"), folder.path(), "up");
    until("the cluster", async || up.stdout().contains("The cluster is formed").then_some(())).await;
    binary.assert_warning(&up.stderr());

    let mut steps = console::steps(page);
    assert!(steps.len() > 5, "found only {} commands", steps.len());
    // Skip whole blocks, since commands within a block depend on each other.
    let skipped: BTreeSet<usize> = steps.iter().filter(|step| !has_required_tool(step)).map(|step| step.block).collect();
    steps.retain(|step| !skipped.contains(&step.block));
    steps.iter_mut().for_each(|step| step.command = with_test_ports(&step.command, base_port));
    let aws = "AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null";
    let path = format!("PATH='{}':$PATH", Path::new(&binary.path).parent().unwrap().display());
    let unset = "unset AWS_PROFILE AWS_SESSION_TOKEN RUST_MIN_STACK";
    let setup = format!("{unset}; export {aws} {path} HENGE_PEER=127.0.0.1:{}", base_port + 1);
    let results = console::run(&setup, &steps, folder.path()).await;
    for (expected, actual) in steps.iter().zip(results) {
        // The output of `why` is too long to show in full.
        if !expected.command.starts_with("henge why") {
            assert_eq!(normalize(&actual), normalize(&with_test_ports(&expected.printed, base_port)), "$ {}", expected.command);
        } else {
            assert!(actual.contains("owners"), "$ {}\n{}", expected.command, actual);
        }
    }
}

#[test]
fn only_nondeterministic_output_is_masked() {
    assert_eq!(normalize("20 lines: 2 refused; 2.0 s, 9767/s\nnext"), "20 lines: 2 refused; # s, #\nnext");
    assert_eq!(normalize("9 acknowledged, 12 resent after an unknown outcome, 3 retried"), "9 acknowledged");
    assert_eq!(normalize("--- a: sibling 1 of 2\nx\ny\n"), normalize("--- a: sibling 1 of 2\ny\nx\n"));
    assert_ne!(normalize("--- a: sibling 1 of 2\nx\ny\n"), normalize("--- a: sibling 1 of 2\nx\nz\n"));
    assert_ne!(normalize("{\"born\":1815}"), normalize("{\"born\":1816}"));
}
