//! A new TTL must add the same to the log, whatever the size of its key.

use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;

const ROUNDS: usize = 40;
/// The log grows by whole segments. Rewriting a key of these tests in each round would add over twice as much.
const GROWTH_BYTES_MAX: u64 = 8 << 20;

/// Runs the first commands once, and the others in each round.
async fn assert_log_stays_small(name: &str, setup: &[String], round: &[&str], last_reply: &str) {
    let cluster = Cluster::new(name, 1).serving(&[Frontend::Resp]).form().await;
    let log_bytes = async || cluster.peers[0].status().await.unwrap().member.log_bytes;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert!(redis.pipeline(setup).await.iter().all(|reply| !reply.starts_with('-')));

    let before = log_bytes().await;
    let round = Vec::from_iter(round.iter().map(ToString::to_string));
    for _ in 0..ROUNDS {
        assert_eq!(redis.pipeline(&round).await.last().unwrap(), last_reply);
    }
    let growth = log_bytes().await.saturating_sub(before);
    assert!(growth < GROWTH_BYTES_MAX, "the log grew by {growth} bytes");
}

fn large_hash() -> Vec<String> {
    let fields = |part: usize| String::from_iter((0..1_000).map(|field| format!(" {part}-{field} {:x<60}", "")));
    (0..10).map(|part| format!("HSET h{}", fields(part))).collect()
}

#[tokio::test]
async fn a_large_hash_is_not_rewritten() {
    assert_log_stays_small("resp-expiry-cost-hash", &large_hash(), &["HSET h 0-0 v", "EXPIRE h 900"], ":1").await;
}

#[tokio::test]
async fn a_large_hash_is_not_rewritten_in_a_block() {
    let block = ["MULTI", "HSET h 0-0 v", "EXPIRE h 900", "EXEC"];
    assert_log_stays_small("resp-expiry-cost-block", &large_hash(), &block, "[:0 :1]").await;
}

#[tokio::test]
async fn a_large_hash_is_not_rewritten_in_a_block_that_changes_its_ttl_twice() {
    let block = ["MULTI", "HSET h 0-0 v", "EXPIRE h 900", "HSET h 0-1 v", "EXPIRE h 901", "EXEC"];
    assert_log_stays_small("resp-expiry-cost-twice", &large_hash(), &block, "[:0 :1 :0 :1]").await;
}

#[tokio::test]
async fn a_large_string_is_not_rewritten() {
    let setup = [format!("SET s {}", "x".repeat(500_000))];
    assert_log_stays_small("resp-expiry-cost-string", &setup, &["EXPIRE s 900"], ":1").await;
}

#[tokio::test]
async fn a_block_that_sets_a_ttl_after_each_addition_logs_each_field_once() {
    let fields = |part: usize| String::from_iter((0..5).map(|field| format!(" {part}-{field} {:x<100}", "")));
    let pairs = (0..60).flat_map(|part| [format!("HSET h{}", fields(part)), format!("EXPIREAT h {}", 4_000_000_100 - part)]);
    let pairs = Vec::from_iter(pairs).join("; ");

    let round = format!("MULTI; {pairs}; EXEC; MULTI; HLEN h; EXPIRETIME h; EXEC");
    assert_log_stays_small("resp-expiry-cost-pairs", &[], &Vec::from_iter(round.split("; ")), "[:300 :4000000041]").await;
}
