//! Changes of the replication factor.

use super::{DOCUMENTS, check_documents, json_lines, membership, run, start};
use crate::harness::values::{document, key};
use crate::harness::{Cluster, Process, assert_contains, connect, json, put, read_all, until};
use crate::negotiation::{admin, inspect};
use henge::unstable::membership::{AdminReply, AdminRequest, Command, Consent, Proposal};
use std::cell::Cell;

/// Runs a command while a client adds documents to the `count` existing ones, and reads each back. Returns its output.
async fn run_under_load(address: &str, line: &str, count: &mut usize) -> String {
    let (client, is_done) = (connect(&[address.to_string()]).await, Cell::new(false));
    let command = async {
        let output = run(address, line, 0).await;
        is_done.set(true);
        output.stdout
    };
    let load = async {
        while !is_done.get() {
            client.put(put(&key(*count), json(&document(*count)))).await.expect("a planned change fails no write");
            read_all(&client, *count..*count + 1).await;
            *count += 1;
        }
    };
    tokio::join!(command, load).0
}

/// Waits until the peers store exactly `replicas` copies of each of `count` documents, and reads them all.
async fn check_copies(cluster: &Cluster, count: usize, replicas: usize) {
    until(&format!("{replicas} copies of {count} documents"), async || {
        let mut copies = 0;
        for peer in &cluster.peers {
            copies += peer.status().await?.member.keys as usize;
        }
        (copies == count * replicas).then_some(())
    })
    .await;
    read_all(&cluster.client().await, 0..count).await;
}

#[tokio::test]
async fn n_rises_and_falls_under_load_and_survives_restarts() {
    let (mut cluster, at) = start("replicas-load", 5, 0).await;
    let mut count = DOCUMENTS;
    let raised = run_under_load(&at[0], "cluster set --replicas 5 --yes --wait", &mut count).await;
    assert_contains(&raised, &["Replicas:    3 -> 5", "R = W = 2", "The change is complete"]);
    check_copies(&cluster, count, 5).await;
    run(&at[1], &format!("get {} -r 5", key(0)), 0).await;

    let lowered = run_under_load(&at[1], "cluster set peer-1 --weight 2 --replicas 2 --yes --wait", &mut count).await;
    assert_contains(&lowered, &["Replicas:    5 -> 2", "above 2"]);
    check_copies(&cluster, count, 2).await;
    assert!(count > DOCUMENTS + 2, "the changes ran without load");

    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    cluster.start().await;
    cluster.linked().await;
    check_copies(&cluster, count, 2).await;
    assert_contains(&run(&at[2], "cluster set --replicas 2", 0).await.stdout, &["nothing to do"]);
    assert_contains(&run(&at[2], "cluster status", 0).await.stdout, &["replication factor 2,"]);
    assert_eq!(json_lines(&run(&at[2], &format!("form --json {}", at.join(" ")), 0).await.stdout)[0]["replicas"], 2);
    cluster.check_events();
}

#[tokio::test]
async fn a_join_a_replacement_and_a_removal_keep_the_new_n() {
    let (mut cluster, at) = start("replicas-kept", 4, 1).await;
    run(&at[0], "cluster set --replicas 4 --yes --wait", 0).await;
    run(&at[0], &format!("cluster join {} --yes --wait", at[4]), 0).await;
    check_copies(&cluster, DOCUMENTS, 4).await;

    let lost = &mut cluster.peers[1];
    lost.kill().await;
    std::fs::remove_dir_all(&lost.dir).unwrap();
    lost.arguments = ["--replace", "peer-2", "--from", &at[0]].map(String::from).into();
    lost.start().await;
    until("the repair", async || (lost.status().await?.member.incomplete_partitions == 0).then_some(())).await;
    check_copies(&cluster, DOCUMENTS, 4).await;

    cluster.peers.pop().unwrap().kill().await;
    cluster.linked().await;
    run(&at[0], "cluster remove peer-5 --yes --wait", 0).await;
    check_copies(&cluster, DOCUMENTS, 4).await;
    assert_contains(&run(&at[0], "cluster leave peer-4 --yes", 4).await.stderr, &["only 3 of 4 replicas"]);
}

#[tokio::test]
async fn a_stalled_change_of_n_is_shown_survives_a_restart_and_can_be_cancelled() {
    let (mut cluster, at) = start("replicas-cancel", 3, 1).await;
    let mut target = Vec::new();
    for peer in &cluster.peers {
        target.push(inspect(peer).await.me);
    }
    // A dead joiner stalls the change.
    cluster.peers.pop().unwrap().kill().await;
    let proposal = Proposal { epoch: 0, command: Command::Replicate(target, 4), consent: Consent::default() };
    assert_eq!(admin(&cluster.peers[0], AdminRequest::Propose(proposal)).await, AdminReply::Committed(1));
    cluster.peers[0].kill().await;
    cluster.peers[0].start().await;
    cluster.linked().await;

    assert_contains(&run(&at[0], "status", 0).await.stdout, &["replication factor 3 -> 4"]);
    let change = membership(&at[0]).await["ring_change"].take();
    assert_eq!((&change["replicas_before"], &change["replicas_after"]), (&3.into(), &4.into()));
    assert_contains(&run(&at[0], "cluster set --replicas 3 --yes", 4).await.stderr, &["already running"]);
    run(&at[0], &format!("get {} -r 4", key(0)), 0).await;

    let mut waiter =
        Process::start(cluster.folder.path(), "waiter", &["--peer", &at[0], "cluster", "status", "--wait"].map(String::from));
    until("progress", async || waiter.stderr().contains("waiting for").then_some(())).await;
    run(&at[0], "cluster cancel --yes --wait", 0).await;
    assert_eq!(waiter.wait().await.code(), Some(4));
    assert_eq!(membership(&at[0]).await["replicas"], 3);
    check_documents(&at[0]).await;
}
