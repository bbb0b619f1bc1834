//! Serial writes that are acknowledged, but are still only in the registers when their peers are killed.

use super::serial::{connect, run, start};
use crate::harness::{Cluster, until};
use rustix::process::Signal;

const ACKNOWLEDGED: u64 = 20;

/// Creates keys one by one, and kills the victims during a further write. The third peer is down throughout, so each of the other
/// two has voted for every acknowledged write.
async fn crash_while_writing(name: &str, victims: &[usize]) -> Cluster {
    let mut cluster = start(name, 3, &[]).await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    assert_eq!(served_keys(&cluster, 0).await, 0);

    let mut redis = connect(&cluster, 0).await;
    for number in 0..ACKNOWLEDGED {
        assert_eq!(redis.call(&format!("SET key:{number} v")).await, "+OK");
    }

    // This write adds no key, so the count does not depend on its fate.
    redis.send(b"SET key:0 again\r\n").await;
    for victim in victims {
        cluster.peers[*victim].signal(Signal::KILL);
    }
    for victim in victims {
        cluster.peers[*victim].wait().await;
    }
    cluster
}

async fn served_keys(cluster: &Cluster, peer: usize) -> u64 {
    let count = async || {
        let mut redis = connect(cluster, peer).await;
        redis.send(b"DBSIZE\r\n").await;
        redis.next().await?.strip_prefix(':')?.parse::<u64>().ok()
    };
    until("the database is readable", count).await
}

async fn saved_keys(cluster: &Cluster, flags: &str) -> u64 {
    let report = run(cluster, &format!("backup $/saved --overwrite --json {flags}"), 0).await;
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    report["backup"]["keys"].as_u64().unwrap()
}

#[tokio::test]
async fn an_offline_backup_and_a_restart_have_the_last_writes() {
    let mut cluster = crash_while_writing("tail-restart", &[0, 1]).await;
    for directories in ["$", "$/peer-1 $/peer-3", "$/peer-3 $/peer-2"] {
        assert_eq!(saved_keys(&cluster, &format!("--from-dir {directories}")).await, ACKNOWLEDGED, "{directories}");
    }

    cluster.peers[1].start().await;
    cluster.peers[2].start().await;
    assert_eq!(served_keys(&cluster, 2).await, ACKNOWLEDGED);
}

#[tokio::test]
async fn the_last_writes_outlast_a_lost_disk() {
    let mut cluster = crash_while_writing("tail-wiped", &[0, 1]).await;
    std::fs::remove_dir_all(&cluster.peers[1].dir).unwrap();
    let source = cluster.peers[0].address.clone();
    cluster.peers[1].add_flags(&["--replace", "peer-2", "--from", &source]);

    cluster.start().await;
    assert_eq!(served_keys(&cluster, 1).await, ACKNOWLEDGED);
}

#[tokio::test]
async fn a_single_survivor_saves_and_recovers_the_last_writes() {
    let mut cluster = crash_while_writing("tail-recover", &[1]).await;
    cluster.linked().await;
    assert_eq!(saved_keys(&cluster, "-r one").await, ACKNOWLEDGED);

    // The survivor's copy in memory could otherwise repair the journal.
    cluster.peers[0].kill().await;
    cluster.peers[0].start().await;
    run(&cluster, "cluster recover --force --allow-fewer-replicas --accept-loss --yes --wait", 0).await;
    assert_eq!(served_keys(&cluster, 0).await, ACKNOWLEDGED);
}
