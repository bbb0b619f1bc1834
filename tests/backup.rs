//! `henge backup` and `henge restore`, between real clusters of different shapes.

mod contents;
pub(crate) mod continuous;
mod mirror;
mod offline;
mod online;
mod transactions;
mod uploads;

use crate::harness::process::{CommandOutput, PROGRAM, command, run};
use crate::harness::{Cluster, assert_contains};
use serde_json::Value;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-1/backup.henge");

/// A cluster with up to three replicas.
async fn start(name: &str, peers: usize, partitions: u16) -> Cluster {
    let flags = ["--partitions", &partitions.to_string(), "--replicas", &peers.min(3).to_string()];
    Cluster::new(name, peers).form_with(&flags).await
}

/// Runs a script in the cluster's directory and checks its exit code.
async fn sh(cluster: &Cluster, script: &str, code: i32) -> CommandOutput {
    let mut shell = command("bash");
    shell.args(["-eo", "pipefail", "-c", &format!("henge() {{ \"$0\" \"$@\"; }}; {script}"), PROGRAM]);
    let output = run(shell.env("HENGE_PEER", cluster.addresses().join(",")).current_dir(cluster.folder.path())).await;
    assert_eq!(output.code, Some(code), "{script}: {output:?}");
    output
}

async fn sh_json(cluster: &Cluster, script: &str, code: i32) -> Value {
    serde_json::from_str(&sh(cluster, script, code).await.stdout).unwrap()
}

/// Runs a restore with `--json`. Returns the keys that were created, replaced, unchanged and in conflict.
async fn restore(cluster: &Cluster, script: &str, code: i32) -> [u64; 4] {
    let report = sh_json(cluster, &format!("{script} --json"), code).await;
    ["created", "replaced", "unchanged", "conflicts"].map(|count| report[count].as_u64().unwrap())
}

/// If this fails, fix the code: every later release must restore format 1.
#[tokio::test]
async fn a_backup_in_format_1_is_restored() {
    let cluster = start("backup-fixture", 1, 4).await;
    let verified = sh_json(&cluster, &format!("henge restore --verify --json '{FIXTURE}'"), 0).await;
    assert_eq!((&verified["state"], &verified["backup"]["format"]), (&"whole".into(), &1.into()));
    let report = sh_json(&cluster, &format!("henge restore --json '{FIXTURE}'"), 0).await;
    assert_eq!((&report["created"], &report["expired"]), (&contents::KEYS.into(), &1.into()));
    contents::check(&cluster).await;
    assert_contains(&sh(&cluster, "henge get short-lived", 1).await.stderr, &["short-lived"]);
}

#[tokio::test]
#[ignore = "it overwrites the fixture"]
async fn generate_fixture() {
    let cluster = start("backup-generate", 3, 16).await;
    contents::fill(&cluster).await;
    sh(&cluster, &format!("henge put short-lived 1 --ttl 20s; henge backup --overwrite '{FIXTURE}'"), 0).await;
}
