//! A cache that outgrows the memory of its peers.

use super::{assert_replies, info_number};
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use crate::resp_client::Redis;

const KEYS: u64 = 36_000;

fn key(number: u64) -> String {
    format!("cache:{number}:{}", "x".repeat(4_000))
}

async fn fill(redis: &mut Redis) {
    // Pipelines bring keys faster than they are evicted.
    for first in (0..KEYS).step_by(200) {
        let commands = Vec::from_iter((first..first + 200).map(|number| format!("SET {} v EX {}", key(number), 1_000 + number)));
        for reply in redis.pipeline(&commands).await {
            assert_eq!(reply, "+OK", "after {first} keys");
        }
    }
}

#[tokio::test]
async fn a_cache_takes_more_than_fits_and_loses_only_its_oldest_keys() {
    let flags = ["--memory", "128MiB", "--sync", "never", "--evict", "cache:", "--resp-linearizable", "cache:lock"];
    let cluster = Cluster::new("resp-eviction", 1).serving(&[Frontend::Resp]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for command in ["SET cache:a v", "SET cache:b v EX 900", "SET cache:lock v EX 900", "SET session v EX 900"] {
        assert_eq!(redis.call(command).await, "+OK");
    }
    assert_eq!(redis.call("PERSIST cache:b").await, ":1");

    fill(&mut redis).await;
    assert_replies(&mut redis, &[("EXISTS cache:a cache:b cache:lock session", ":4"), ("INCR new", ":1")]).await;
    assert_eq!(redis.call(&format!("EXISTS {}", key(0))).await, ":0");
    assert_eq!(redis.call(&format!("EXISTS {}", key(KEYS - 1_000))).await, ":1");
    assert!(info_number(&mut redis, "evicted_keys").await > KEYS / 3);
    assert_contains(&redis.call("CONFIG GET maxmemory-policy").await, &["volatile-ttl"]);

    // Partly used huge pages would take a full cache above its budget.
    #[cfg(target_os = "linux")]
    assert_contains(&cluster.peers[0].process_status(), &["THP_enabled:\t0"]);
}

#[tokio::test]
async fn a_full_cache_makes_room_for_the_keys_of_a_peer_that_leaves() {
    let flags = ["--memory", "128MiB", "--sync", "never", "--evict", "cache:"];
    let cluster = Cluster::new("resp-eviction-leave", 4).serving(&[Frontend::Resp]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(redis.call("SET session v EX 900").await, "+OK");
    fill(&mut redis).await;

    let output = henge(&["cluster", "leave", "peer-4", "--yes", "--wait", "--peer", &cluster.peers[0].address]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(redis.call(&format!("EXISTS session {}", key(KEYS - 1))).await, ":2");
    assert_eq!(redis.call("INCR new").await, ":1");
}

#[tokio::test]
async fn keys_that_are_read_outlast_idle_ones_that_expire_later() {
    let flags = ["--memory", "128MiB", "--sync", "never", "--evict", "cache:"];
    let cluster = Cluster::new("resp-eviction-reads", 1).serving(&[Frontend::Resp]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(
        &mut redis,
        &[
            ("SET cache:idle v EX 900", "+OK"),
            ("SET cache:string v EX 900", "+OK"),
            ("GET cache:string", "v"),
            ("HSET cache:hash field v", ":1"),
            ("EXPIRE cache:hash 900", ":1"),
            ("HGET cache:hash field", "v"),
        ],
    )
    .await;

    fill(&mut redis).await;
    assert_replies(&mut redis, &[("MGET cache:idle cache:string", "[nil v]"), ("HGET cache:hash field", "v")]).await;
}

#[tokio::test]
async fn one_database_can_be_a_cache() {
    let flags = ["--memory", "128MiB", "--sync", "never", "--evict-db", "1", "--resp-linearizable", "lock"];
    let cluster = Cluster::new("resp-eviction-database", 1).serving(&[Frontend::Resp]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for command in ["SET a v EX 900", "SELECT 2", "SET a v EX 900", "SELECT 1", "SET a v EX 900", "SET lock v EX 900"] {
        assert_eq!(redis.call(command).await, "+OK");
    }

    fill(&mut redis).await;
    assert_replies(
        &mut redis,
        &[("MGET a lock", "[nil v]"), ("SELECT 2", "+OK"), ("GET a", "v"), ("SELECT 0", "+OK"), ("GET a", "v")],
    )
    .await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_peer_that_returns_to_a_cache_that_has_turned_over_stays_within_its_memory_and_refuses_no_write() {
    use crate::harness::budget::Budget;
    use crate::harness::until;

    /// A little more than the cache holds.
    const TURNOVER: u64 = 30_000;

    /// Half of each key is a prefix that the trie stores once, and the other half fills the memory.
    async fn write(redis: &mut Redis, numbers: std::ops::Range<u64>) {
        let half = "x".repeat(2_000);
        for first in numbers.step_by(100) {
            let commands = Vec::from_iter((first..first + 100).map(|number| format!("SET cache:{half}{number}{half} v EX 9000")));
            for reply in redis.pipeline(&commands).await {
                assert_eq!(reply, "+OK", "after {first} keys");
            }
        }
    }

    let mut budget = Budget::form_cache("resp-eviction-return", 64).await;
    let mut redis = budget.redis().await;
    write(&mut redis, 0..TURNOVER).await;
    assert!(budget.cluster.peers[2].stop().await.success());
    write(&mut redis, TURNOVER..2 * TURNOVER).await;
    assert!(budget.cluster.peers[0].status().await.unwrap().member.keys < TURNOVER);

    budget.cluster.peers[2].start().await;
    budget.cluster.linked().await;
    let peers = &budget.cluster.peers;
    let load = async {
        let mut returned = Redis::connect(peers[2].resp()).await;
        tokio::join!(write(&mut redis, 100_000..105_000), write(&mut returned, 105_000..110_000));
        until("the peer has caught up", async || {
            let current = peers[0].status().await?.member;
            let returned = peers[2].status().await?.member;
            (returned.contexts == 0 && returned.keys == current.keys).then_some(())
        })
        .await;
    };
    budget.run(load).await;
}
