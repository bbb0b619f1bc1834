//! Atomic commands under concurrency, and those that the differential test's Redis 7.0 lacks.

use super::{WRONG_TYPE, assert_replies};
use crate::harness::{Cluster, Frontend, bytes, put};
use crate::resp_client::Redis;
use henge::message::{Put, Update};
use tokio::task::JoinSet;

const CLIENTS: usize = 8;
const ROUNDS: usize = 10;

#[tokio::test]
async fn conditional_commands_are_atomic() {
    // With four peers, each key has one that must forward.
    let cluster = Cluster::new("resp-atomic", 4).serving(&[Frontend::Resp]).form().await;
    let addresses = cluster.resp_addresses();
    let mut redis = Redis::connect(&addresses[0]).await;
    check_pipelined_comparisons(&mut redis).await;
    check_single_winners(&mut redis, &addresses).await;
    check_no_update_is_lost(&mut redis, &addresses).await;
    check_counter_beside_string(&mut redis, &cluster).await;
    cluster.check_events();
}

async fn check_pipelined_comparisons(redis: &mut Redis) {
    let script = [
        ("SET a 1 IFEQ 1", "nil"),
        ("DELEX a IFNE 1", ":0"),
        ("DELEX a what 1", ":0"),
        ("SET a 1 IFNE 1", "+OK"),
        ("SET a 2 IFNE 1", "nil"),
        ("SET a 2 IFEQ 0 GET", "1"),
        ("SET a 2 ifeq 1 GET EXAT 4000000000", "1"),
        ("SET a 3 IFEQ 2 KEEPTTL", "+OK"),
        ("EXPIRETIME a", ":4000000000"),
        ("GETEX a PERSIST", "3"),
        ("TTL a", ":-1"),
        ("DELEX a IFEQ", "-ERR wrong number of arguments for 'delex' command"),
        ("DELEX a what 3", "-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"),
        ("DELEX a IFEQ 2", ":0"),
        ("DELEX a IFNE 3", ":0"),
        ("DELEX a ifeq 3", ":1"),
        ("INCR a", ":1"),
        ("DELIFEQ a 2", ":0"),
        ("DELIFEQ a 1", ":1"),
        ("DELIFEQ a 1", ":0"),
        ("MSETNX {a}b 1 a 1", ":1"),
        ("DELEX a IFNE 2", ":1"),
        ("SADD a m", ":1"),
        ("SET a 1 IFEQ m", WRONG_TYPE),
        ("SET a 1 IFNE m", WRONG_TYPE),
        ("DELIFEQ a m", WRONG_TYPE),
        ("DELEX a IFNE m", "-ERR Key should be of string type if conditions are specified"),
        ("DELEX a", ":1"),
        ("DELEX a", ":0"),
    ];
    let replies = redis.pipeline(&script.map(|(command, _)| command.to_string())).await;
    for ((command, expected), reply) in script.into_iter().zip(replies) {
        assert_eq!(reply, expected, "{command}");
    }
}

/// Sends `command` `count` times from each of [`CLIENTS`] concurrent clients, with `#` replaced by the client's number. Returns all
/// replies with that number.
async fn race(addresses: &[String], command: &str, count: usize) -> Vec<(usize, String)> {
    let mut clients = JoinSet::new();
    for (number, address) in addresses.iter().cycle().take(CLIENTS).cloned().enumerate() {
        let commands = vec![command.replace('#', &number.to_string()); count];
        clients.spawn(async move {
            let replies = Redis::connect(&address).await.pipeline(&commands).await;
            replies.into_iter().map(|reply| (number, reply)).collect::<Vec<_>>()
        });
    }
    clients.join_all().await.concat()
}

async fn check_single_winners(redis: &mut Redis, addresses: &[String]) {
    for _ in 0..ROUNDS {
        let mut winners = race(addresses, "SET lock # NX EX 1000", 1).await;
        winners.retain(|(_, reply)| reply != "nil");
        let holder = redis.call("GET lock").await.parse().expect("a client number");
        assert_eq!(winners, [(holder, "+OK".to_string())]);
        let mut releases = race(addresses, "DELEX lock IFEQ #", 2).await;
        releases.retain(|(_, reply)| reply != ":0");
        assert_eq!(releases, [(holder, ":1".to_string())]);
    }
}

async fn check_no_update_is_lost(redis: &mut Redis, addresses: &[String]) {
    assert_eq!(redis.call("SET number 0").await, "+OK");
    for command in ["INCR number", "APPEND log #"] {
        let replies = race(addresses, command, ROUNDS).await;
        let mut results: Vec<usize> = replies.iter().map(|(_, reply)| reply[1..].parse().expect(reply)).collect();
        results.sort_unstable();
        assert_eq!(results, Vec::from_iter(1..=CLIENTS * ROUNDS), "{command}");
    }
    assert_eq!(redis.call("GET number").await, (CLIENTS * ROUNDS).to_string());
    let log = redis.call("GET log").await;
    assert!((0..CLIENTS).all(|client| log.matches(&client.to_string()).count() == ROUNDS), "{log}");
}

async fn check_counter_beside_string(redis: &mut Redis, cluster: &Cluster) {
    let client = cluster.client().await;
    let context = client.update(Update::increment("both".into(), "", 0)).await.expect("written").context;
    assert_eq!(redis.call("INCR both").await, ":1");
    client.put(Put { context, ..put("both", bytes(b"100")) }).await.expect("written");
    let visible: i64 = redis.call("GET both").await.parse().expect("a number");
    let next = (visible + 1).to_string();
    assert_replies(redis, &[("INCR both", &format!(":{next}")), ("GETDEL both", &next), ("EXISTS both", ":0")]).await;
}
