//! Compatibility with release 0.3.0, at commit 28a9865.

pub mod buckets;
pub mod contents;
mod files;
mod program;
mod server_program;
mod types;

use crate::harness::process::run;
use crate::harness::{Cluster, Folder, assert_contains, free_ports, henge};
use std::process::Command;

#[tokio::test]
async fn a_program_written_against_the_release_compiles_and_runs() {
    let cluster = Cluster::formed("compat-0.3-program", 3).await;
    // Spawned, because users rely on the futures being `Send`.
    tokio::spawn(program::run(cluster.addresses())).await.unwrap();
    cluster.check_events();
}

#[tokio::test]
async fn a_program_written_against_the_release_embeds_a_peer() {
    let arguments = ["--ignored", "--exact", "compat::release_0_3::embedded_peer"];
    let output = run(Command::new(std::env::current_exe().unwrap()).args(arguments)).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_contains(&output.stdout, &[" 1 passed"]);
}

#[tokio::test]
#[ignore = "a peer takes over the signals of its process, so another test runs this in a process of its own"]
async fn embedded_peer() {
    let folder = Folder::new("compat-0.3-embedded");
    let issued = henge(&["tls", "init", "--dir", &folder.path().display().to_string(), "peer,127.0.0.1"]).await;
    assert_eq!(issued.code, Some(0), "{issued:?}");
    server_program::run(folder.path(), free_ports(4)).await;
}
