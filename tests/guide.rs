//! Runs the experiment in each chapter of docs/guide, and checks the output of every command.

use crate::harness::{Folder, console, free_base_port, tools};
use std::path::{Path, PathBuf};

/// Ends a command whose numbers differ between runs.
const VARIES: &str = "# varies";
/// The most peers in any experiment.
const PEERS_MAX: u16 = 6;

macro_rules! chapters {
    ($($test:ident: $file:literal,)*) => {
        const CHAPTERS: &[&str] = &[$($file),*];
        $(#[tokio::test]
        async fn $test() {
            run_experiment($file).await;
        })*
    };
}

chapters! {
    a_sixth_peer_moves_about_a_sixth_of_the_replicas: "01-consistent-hashing.md",
    only_overlapping_quorums_see_the_latest_write: "02-quorums.md",
    concurrent_writes_become_siblings: "03-siblings.md",
    a_read_repairs_a_stale_replica: "04-read-repair.md",
    a_hint_alone_restores_an_owner: "05-hinted-handoff.md",
    a_frozen_peer_is_declared_dead_and_refutes_it: "06-gossip.md",
    anti_entropy_fetches_only_the_differences: "07-merkle-trie.md",
    a_returning_replica_does_not_revive_a_deleted_key: "08-deletes.md",
    recovery_tells_corruption_from_a_torn_write: "09-log.md",
    keys_stay_in_memory_and_values_are_cached: "10-memory.md",
    a_join_passes_through_every_phase_and_loses_nothing: "11-ring-changes.md",
    three_sites_survive_one_loss_and_a_lone_site_serves_itself: "12-distant-sites.md",
    every_peer_appends_to_one_journal: "13-journal.md",
    a_cursor_outlives_the_peers_that_issued_it: "14-change-feed.md",
    a_query_reads_only_the_keys_on_which_owners_differ: "15-indexes.md",
}

fn guide() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/guide")
}

fn read(file: &str) -> String {
    std::fs::read_to_string(guide().join(file)).expect("the page exists")
}

async fn run_experiment(chapter: &str) {
    if !["curl", "jq", "redis-cli"].iter().all(|tool| tools::available(tool, &["--version"])) {
        return;
    }
    let steps = console::steps(&read(chapter));
    assert!(steps.iter().any(|step| !step.printed.is_empty() && !step.command.ends_with(VARIES)), "no output is checked exactly");
    let folder = Folder::new(&format!("guide-{chapter}"));
    let base_port = free_base_port(PEERS_MAX);
    let setup = format!("LAB_BASE_PORT={base_port}; source '{}'", guide().join("lab.sh").display());
    for (step, output) in steps.iter().zip(console::run(&setup, &steps, folder.path()).await) {
        let documented_port =
            |output: String, peer| output.replace(&format!(":{}", base_port + peer), &format!(":{}", 7_400 + peer));
        let output = (1..=PEERS_MAX).fold(output, documented_port);
        let comparable = if step.command.ends_with(VARIES) { mask_numbers } else { str::to_string };
        assert_eq!(comparable(&output), comparable(&step.printed), "{chapter}: $ {}", step.command);
    }
}

/// Replaces each run of digits with `#`.
fn mask_numbers(text: &str) -> String {
    let characters: Vec<char> = text.chars().collect();
    let runs = characters.chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
    runs.map(|run| if run[0].is_ascii_digit() { '#' } else { run[0] }).collect()
}

#[test]
fn only_numbers_are_masked() {
    assert_eq!(mask_numbers("peer-1: 151 -> 0\n"), "peer-#: # -> #\n");
}

#[test]
fn every_chapter_is_tested_indexed_and_complete() {
    let names = std::fs::read_dir(guide()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut pages: Vec<String> = names.filter(|name| name.ends_with(".md") && name != "README.md").collect();
    pages.sort();
    assert_eq!(pages, CHAPTERS);
    let index = read("README.md");
    for chapter in CHAPTERS {
        assert!(index.contains(&format!("]({chapter})")), "the index lacks {chapter}");
        let page = read(chapter);
        let sections: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
        assert_eq!(sections, ["The problem", "How it works", "Experiment", "The trade-off", "Code and papers"], "{chapter}");
        assert!(page.contains("```mermaid") || page.contains(".svg)"), "{chapter} has no diagram");
    }
}
