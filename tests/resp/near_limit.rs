//! The warning about collections that are close to their limits.

use crate::harness::{Cluster, Frontend, Peer, assert_contains};
use crate::resp_client::Redis;

async fn start(name: &str) -> (Cluster, Redis) {
    let cluster = Cluster::new(name, 1).serving(&[Frontend::Resp, Frontend::Http]).flags(&["--sync", "never"]).form().await;
    let redis = Redis::connect(cluster.peers[0].resp()).await;
    (cluster, redis)
}

async fn assert_gauge(peer: &Peer, count: usize) {
    let metrics = peer.http().get("/metrics").await;
    assert_contains(&metrics.text(), &[&format!("\nhenge_collections_near_limit {count}\n"), "\nhenge_alarms 0\n"]);
}

/// Adds members of 4,000 bytes each, in one command.
async fn add(redis: &mut Redis, command: &str, key: &str, members: std::ops::Range<usize>) {
    let member = |number: usize| match command {
        "HSET" => format!(" {number} {}", "v".repeat(4_000)),
        "ZADD" => format!(" 1 {number:04000}"),
        _ => format!(" {number:04000}"),
    };
    let count = members.len();
    assert_eq!(redis.call(&format!("{command} {key}{}", members.map(member).collect::<String>())).await, format!(":{count}"));
}

#[tokio::test]
async fn a_collection_is_named_while_it_is_above_three_quarters_of_its_bytes() {
    let (cluster, mut redis) = start("near-limit-bytes").await;
    let peer = &cluster.peers[0];
    assert_eq!(redis.call(&format!("SET string {}", "v".repeat(1_000_000))).await, "+OK");
    for seconds in [900, 901] {
        assert_eq!(redis.call(&format!("EXPIRE string {seconds}")).await, ":1");
    }

    for (command, key, remove) in [("HSET", "jobs", "HDEL"), ("SADD", "seen", "SREM"), ("ZADD", "ranks", "ZREM")] {
        add(&mut redis, command, key, 0..195).await;
        assert_gauge(peer, 0).await;

        // It hovers at the threshold.
        for _ in 0..2 {
            add(&mut redis, command, key, 195..197).await;
            assert_contains(&peer.stderr(), &[&format!("the key \"{key}\" is at 75% of its limit"), "split it"]);
            assert_gauge(peer, 1).await;

            let width = if command == "HSET" { 0 } else { 4_000 };
            assert_eq!(redis.call(&format!("{remove} {key} {:0width$} {:0width$}", 195, 196)).await, ":2");
            assert_gauge(peer, 0).await;
        }
        assert_eq!(peer.stderr().matches(&format!("the key \"{key}\"")).count(), 1);
    }
}

#[tokio::test]
async fn the_warning_counts_members_too_and_ends_with_its_key() {
    let (mut cluster, mut redis) = start("near-limit-members").await;
    let members: String = (0..49_152).map(|number| format!(" {number}")).collect();
    redis.call("SELECT 2").await;
    assert_eq!(redis.call(&format!("SADD ids{members}")).await, ":49152");
    assert_contains(&cluster.peers[0].stderr(), &["\"ids\" in database 2 is at 75%", "49152 of 65536 members"]);
    assert_eq!(redis.call("DEL ids").await, ":1");
    assert_gauge(&cluster.peers[0], 0).await;

    let document = format!(r#"{{"text":"{}"}}"#, "v".repeat(900_000));
    assert_eq!(redis.call(&format!("JSON.SET page $ {document}")).await, "+OK");
    assert_contains(&cluster.peers[0].stderr(), &["\"page\" in database 2 is at 85%"]);

    cluster.restart_all().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    redis.call("SELECT 2").await;
    assert_eq!(redis.call("JSON.SET page $.views 1").await, "+OK");
    assert_gauge(&cluster.peers[0], 1).await;

    assert_eq!(redis.call("DEL page").await, ":1");
    assert_gauge(&cluster.peers[0], 0).await;
}

#[tokio::test]
async fn the_warnings_are_bounded() {
    let (cluster, mut redis) = start("near-limit-many").await;
    let peer = &cluster.peers[0];
    for key in 0..34 {
        let value = "v".repeat(800_000 + 2_000 * key);
        assert_eq!(redis.call(&format!("HSET k{key} field {value}")).await, ":1");
    }

    assert_eq!(peer.stderr().matches("of its limit").count(), 32);
    assert_gauge(peer, 32).await;
}
