//! Kills one of three peers with writes in flight. Only the writes at that peer may have an unknown outcome, and none may be lost.

use crate::harness::Cluster;
use crate::harness::values::{read_all, write_through_kill};
use std::sync::Mutex;
use tokio::sync::oneshot;

const WRITES: usize = 2_000;
/// The peer is killed after this many acks.
const KILLED_AT: usize = WRITES / 5;

#[tokio::test]
async fn killing_a_peer_under_load_loses_no_acknowledged_write() {
    let mut cluster = Cluster::formed("kill", 3).await;
    let client = cluster.client().await;

    let (reached, threshold) = oneshot::channel();
    let reached = Mutex::new(Some(reached));
    let writing = tokio::spawn({
        let client = client.clone();
        async move {
            let on_ack = move |acknowledged| {
                if acknowledged >= KILLED_AT
                    && let Some(reached) = reached.lock().expect("the lock is not poisoned").take()
                {
                    let _ = reached.send(());
                }
            };
            write_through_kill(&client, 0..WRITES, on_ack).await
        }
    });
    threshold.await.expect("the writer reaches the threshold");
    cluster.peers[1].kill().await;
    assert!(!writing.is_finished(), "the writes finished before the peer was killed");
    writing.await.expect("every write is acknowledged");

    read_all(&client, 0..WRITES).await;
    cluster.peers[1].start().await;
    cluster.linked().await;
    read_all(&cluster.client().await, 0..WRITES).await;
    // Read again through the original client, now that the peer has recovered and read repair has had a chance to run.
    read_all(&client, 0..WRITES).await;
    cluster.check_events();
}
