//! Runs the README's tour and checks the output of every command.

use crate::harness::process::PROGRAM;
use crate::harness::{Folder, Process, free_base_port, tools, until};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const README: &str = include_str!("../README.md");

/// A README command and its output, including stderr.
#[derive(PartialEq, Debug)]
struct Step {
    /// Index of its `console` block.
    block: usize,
    command: String,
    printed: String,
}

/// The commands of all `console` blocks, in order.
fn steps() -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let (mut is_console, mut block) = (false, 0);
    for line in README.lines() {
        match line {
            "```console" => (is_console, block) = (true, block + 1),
            "```" => is_console = false,
            _ if !is_console => {}
            _ => match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(Step { block, command: command.to_string(), printed: String::new() }),
                (None, Some(step)) => step.printed += &format!("{line}\n"),
                (None, None) => panic!("output before the first command: {line}"),
            },
        }
    }
    steps
}

/// Runs the commands in one shell and captures the output of each.
fn run_steps(steps: &[Step], folder: &Path, peer: &str) -> Vec<Step> {
    const SEPARATOR: &str = "=== end of output ===";
    let mut script = format!("henge() {{ '{PROGRAM}' \"$@\"; }}\n");
    for step in steps {
        script += &format!("{}\necho '{SEPARATOR}'\n", step.command);
    }
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("exec 2>&1\n{script}")]).current_dir(folder).env("HENGE_PEER", peer);
    let actual = String::from_utf8(shell.output().expect("bash starts").stdout).expect("text");
    let separator = format!("{SEPARATOR}\n");
    let responses = actual.split(separator.as_str());
    let response =
        |(step, actual): (&Step, &str)| Step { block: step.block, command: step.command.clone(), printed: actual.to_string() };
    steps.iter().zip(responses).map(response).collect()
}

/// False if the command needs an external tool that is not installed.
fn has_required_tool(step: &Step) -> bool {
    let program = step.command.split(' ').next().unwrap_or_default();
    !["curl", "redis-cli"].contains(&program) || tools::available(program, &["--version"])
}

/// Replaces the README's HTTP and RESP ports with the test cluster's.
fn with_test_ports(command: &str, base_port: u16) -> String {
    let listeners = (1..=5).flat_map(|peer| [("localhost:", 100 + peer), ("-p ", 200 + peer)]);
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
    let folder = Folder::new("tour");
    let base_port = free_base_port(5);
    let data = folder.path().join("henge-data").display().to_string();
    let arguments = ["up", "--base-port", &base_port.to_string(), "--dir", &data].map(String::from);
    let up = Process::start(folder.path(), "up", &arguments);
    until("the cluster", async || up.stdout().contains("The cluster is formed").then_some(())).await;

    let mut steps = steps();
    assert!(steps.len() > 20, "found only {} commands", steps.len());
    // Skip whole blocks, since commands within a block depend on each other.
    let skipped: BTreeSet<usize> = steps.iter().filter(|step| !has_required_tool(step)).map(|step| step.block).collect();
    steps.retain(|step| !skipped.contains(&step.block));
    steps.iter_mut().for_each(|step| step.command = with_test_ports(&step.command, base_port));
    let results = run_steps(&steps, folder.path(), &format!("127.0.0.1:{}", base_port + 1));
    assert_eq!(results.len(), steps.len(), "not every command ran");
    for (expected, actual) in steps.iter().zip(results) {
        // The output of `why` is too long to show in full.
        if !expected.command.starts_with("henge why") {
            assert_eq!(normalize(&actual.printed), normalize(&expected.printed), "$ {}", expected.command);
        } else {
            assert!(actual.printed.contains("owners"), "$ {}\n{}", expected.command, actual.printed);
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
