//! Hinted handoff: fallback nodes accept writes while two peers are down, and deliver the hints when they return.

use crate::harness::values::{document, found, key, value, write};
use crate::harness::{Cluster, assert_contains, get, henge, json, put, until};
use henge::client::Client;
use henge::message::{Get, Put, Quorum};

const WRITES: usize = 400;

/// Total pending hints on the running peers.
async fn pending_hints(cluster: &mut Cluster) -> Option<u64> {
    let mut pending_hints = 0;
    for peer in &mut cluster.peers {
        if peer.is_running() {
            pending_hints += peer.status().await?.member.hints.iter().map(|target| target.hints).sum::<u64>();
        }
    }
    Some(pending_hints)
}

async fn wait_for_delivery(cluster: &mut Cluster) {
    until("delivery of all hints", async || (pending_hints(cluster).await? == 0).then_some(())).await;
}

/// Reads every document with R=all.
async fn read_at_all_owners(client: &Client) {
    for number in 0..WRITES {
        let read = client.get(Get { r: Quorum::All, ..get(&key(number)) }).await;
        let found = found(read);
        assert_eq!(value(&found), document(number), "document {number}");
        // A copy beyond W may not have been durable when its peer was killed, so only two need to agree.
        assert!(found.answered == 3 && found.agreed >= 2, "document {number}: {} of {} agree", found.agreed, found.answered);
    }
}

#[tokio::test]
async fn writes_continue_with_two_of_five_down_and_hints_are_delivered() {
    let mut cluster = Cluster::formed("handoff", 5).await;
    let client = cluster.client().await;
    cluster.peers[1].kill().await;
    cluster.peers[3].kill().await;
    cluster.linked().await;
    write(&client, 0..WRITES).await;
    let before = pending_hints(&mut cluster).await.expect("three peers answer");
    assert!(before > WRITES as u64, "expected about 1.2 hints per write, got {before} in total");

    // Receipts show fallback writes and `status` shows pending hints.
    let addresses = cluster.addresses();
    let receipt = henge(&["--peer", &addresses[0], "--json", "put", "shown", "1", "-w", "all"]).await;
    assert_eq!(receipt.code, Some(0), "{receipt:?}");
    assert_contains(&receipt.stdout, &["stood_in"]);
    let status = henge(&["--peer", &addresses[0], "status"]).await;
    assert_contains(&status.stdout, &["pending hint", "for peer-2, oldest", "for peer-4, oldest"]);

    // Hints survive a restart.
    cluster.peers[0].kill().await;
    cluster.peers[0].start().await;
    cluster.linked().await;
    let kept = pending_hints(&mut cluster).await.expect("three peers answer");
    // Copies beyond W may not have been durable yet, but losing all of this peer's hints would cut the total by a third.
    assert!(kept > WRITES as u64, "{kept} of {before}");

    cluster.peers[1].start().await;
    cluster.peers[3].start().await;
    cluster.linked().await;
    wait_for_delivery(&mut cluster).await;
    read_at_all_owners(&cluster.client().await).await;
    cluster.check_events();
}

#[tokio::test]
async fn strict_writes_and_deletes_without_a_context_require_owners() {
    let mut cluster = Cluster::formed("handoff-strict", 4).await;
    let client = cluster.client().await;
    cluster.peers[1].kill().await;
    cluster.peers[3].kill().await;
    cluster.linked().await;
    // Among four peers with three replicas each key has one or two owners left.
    let (mut accepted, mut refused) = (0, 0);
    for number in 0..40 {
        let strict = Put { strict: true, ..put(&key(number), json(&document(number))) };
        match client.put(strict).await {
            Ok(receipt) => accepted += usize::from(receipt.stood_in.is_empty()),
            Err(failure) => {
                refused += 1;
                assert_contains(&failure.message, &["W=2"]);
                client.put(put(&key(number), json(&document(number)))).await.expect("a fallback node accepts the write");
                let removed = henge(&["--peer", &cluster.addresses()[0], "del", &key(number)]).await;
                assert_eq!(removed.code, Some(3), "{removed:?}");
                assert_contains(&removed.stderr, &["a delete without a context needs 2 owners"]);
            }
        }
    }
    assert!(accepted > 0 && refused > 0, "{accepted} accepted, {refused} refused");
    cluster.peers[1].start().await;
    cluster.peers[3].start().await;
    cluster.linked().await;
    wait_for_delivery(&mut cluster).await;
    cluster.check_events();
}
