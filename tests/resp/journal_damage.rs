//! A serial database whose journal lacks an entry at every owner.

use super::serial::{connect, run, start};
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, assert_contains, until};
use henge::message::{KeyOperation, Mutation};
use henge::unstable::message::INTERNAL_PREFIX;

/// Three peers, of which the first has a copy of the jobs a, b and c. The entry of b is lost.
async fn start_damaged(name: &str) -> Cluster {
    let cluster = start(name, 3, &[]).await;
    assert_replies(&mut connect(&cluster, 0).await, &[("RPUSH jobs a", ":1"), ("RPUSH jobs b", ":2"), ("RPUSH jobs c", ":3")])
        .await;
    run(&cluster, "backup $/whole", 0).await;

    let entry = [&INTERNAL_PREFIX[..], b"j{s\0}e", &2u64.to_be_bytes()].concat();
    let db = henge::connect(&cluster.peers[0].address).await.unwrap();
    db.transact([KeyOperation::new(entry).then(Mutation::Delete(String::new()))]).await.unwrap();
    cluster
}

async fn wait_for_jobs(cluster: &Cluster, peer: usize, jobs: &str) {
    let has_jobs = async || {
        let mut redis = connect(cluster, peer).await;
        redis.send(b"LRANGE jobs 0 -1\r\n").await;
        redis.next().await.filter(|reply| !reply.starts_with('-'))
    };
    assert_eq!(until("the database is readable", has_jobs).await, jobs);
}

async fn wait_for_alarm(cluster: &Cluster, text: &str) {
    until(text, async || run(cluster, "status --wide", 0).await.contains(text).then_some(())).await;
}

#[tokio::test]
async fn a_database_goes_on_from_its_readable_part_and_a_backup_saves_that() {
    let mut cluster = start_damaged("journal-truncated").await;
    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    cluster.peers[0].start().await;
    cluster.peers[1].start().await;
    wait_for_alarm(&cluster, "serial database 0 is unreadable").await;

    let mut redis = connect(&cluster, 0).await;
    until("the peer is ready", async || (redis.call("PING").await == "+PONG").then_some(())).await;
    assert_contains(&redis.call("LLEN jobs").await, &["-MISCONF", "unreadable"]);
    assert_eq!(last_reply(&mut redis, "SELECT 1; SET other v; SELECT 0").await, "+OK");

    assert_contains(&run(&cluster, "backup $/partial", 6).await, &["2 keys"]);
    run(&cluster, "backup $/whole --overwrite", 6).await;
    run(&cluster, "restore $/whole --verify", 0).await;

    cluster.peers[2].start().await;
    wait_for_alarm(&cluster, "serial database 0 has lost acknowledged changes").await;
    wait_for_jobs(&cluster, 2, "[a]").await;
    assert_contains(&run(&cluster, "restore $/partial", 6).await, &["2 already matching"]);
}

#[tokio::test]
async fn a_peer_with_a_whole_copy_repairs_the_journal() {
    let mut cluster = start_damaged("journal-rescued").await;
    cluster.peers[1].kill().await;
    cluster.peers[1].start().await;
    wait_for_jobs(&cluster, 1, "[a b c]").await;
    run(&cluster, "cluster wait", 0).await;

    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;
    assert_contains(&run(&cluster, "backup $/alone -r one", 0).await, &["1 key"]);
}
