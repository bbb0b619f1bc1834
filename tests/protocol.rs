//! Checks spec/client-protocol.md with a Python client written from that page alone.

use crate::harness;
use crate::harness::Cluster;
use crate::harness::process::run;
use std::process::Command;

fn python(arguments: &[&str]) -> Command {
    let mut command = Command::new("python3");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/protocol_client.py")).args(arguments);
    command
}

#[tokio::test]
async fn the_python_client_works_with_real_peers() {
    let cluster = Cluster::formed("protocol", 3).await;
    let addresses = cluster.addresses();
    let session = run(&mut python(&addresses.iter().map(String::as_str).collect::<Vec<_>>())).await;
    assert_eq!((session.code, session.stdout.trim()), (Some(0), "ok"), "{session:?}");
    cluster.check_events();
}

#[tokio::test]
async fn the_python_client_matches_the_golden_files() {
    let selftest = run(&mut python(&["--selftest"])).await;
    assert_eq!((selftest.code, selftest.stdout.trim()), (Some(0), "ok"), "{selftest:?}");
}

#[tokio::test]
async fn the_python_client_fails_without_a_server() {
    let address = harness::free_address();
    let session = run(&mut python(&[&address])).await;
    assert_eq!(session.code, Some(1), "{session:?}");
}
