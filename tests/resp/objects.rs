//! Strings that are stored as large objects.

use super::{assert_replies, info_number};
use crate::harness::http::Endpoint;
use crate::harness::{Cluster, Frontend, assert_contains, until};
use crate::resp_client::Redis;
use henge::unstable::client::RawClient;

#[tokio::test]
async fn string_commands_work_on_large_values() {
    let cluster = Cluster::new("resp-objects", 1)
        .serving(&[Frontend::Resp, Frontend::Http])
        .flags(&["--object-lease", "2s", "--resp-allow", "batch-multi"])
        .form()
        .await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut other = Redis::connect(cluster.peers[0].resp()).await;
    check_queued_reply_outlives_its_lease(&mut redis, &mut other, &cluster).await;
    check_commands(&mut redis).await;
    check_append(&mut redis, &mut other).await;
    check_value_above_the_limit(&mut redis, &cluster.peers[0].http()).await;
    check_exchange_beside_another_frontend(&mut redis, &cluster.peers[0].http()).await;
    check_unread_pipeline(&mut redis, &mut other).await;
    cluster.check_events();
}

/// `#` stands for 1.1 MB of text.
async fn check_commands(redis: &mut Redis) {
    let filler = "0123456789".repeat(110_000);
    for (command, expected) in [
        ("SET k #a XX", "nil"),
        ("SET k #a NX EXAT 4000000000", "+OK"),
        ("SETNX k #b", ":0"),
        ("SET k #b KEEPTTL GET", "#a"),
        ("EXPIRETIME k", ":4000000000"),
        ("GETEX k PERSIST", "#b"),
        ("TTL k", ":-1"),
        ("GETRANGE k 523262 523266", "23456"),
        ("GETRANGE k 5 3", ""),
        ("INCR k", "-ERR value is not an integer or out of range"),
        ("SET k v IFEQ #a", "nil"),
        ("SET k v IFNE #b", "nil"),
        ("SET k #c IFEQ #b GET", "#b"),
        ("GETSET k v", "#c"),
        ("MSET m #d n w", "+OK"),
        ("MGET k m missing m n", "[v #d nil #d w]"),
        ("DELIFEQ m #d", ":1"),
        ("MSETNX m #e", ":1"),
        ("SETEX m 1000 #f", "+OK"),
        ("GETDEL m", "#f"),
        ("GET m", "nil"),
    ] {
        let args: Vec<String> = command.split(' ').map(|arg| arg.replace('#', &filler)).collect();
        let reply = redis.call_args(&args.iter().map(String::as_str).collect::<Vec<_>>()).await;
        assert!(reply == expected.replace('#', &filler), "{command}: {reply:.200}");
    }
    assert_contains(&redis.call_args(&["MSETNX", "{t}a", &filler, "{t}b", "v"]).await, &["-ERR", "with other keys"]);
}

async fn check_append(redis: &mut Redis, other: &mut Redis) {
    assert_eq!(redis.call_args(&["SET", "log", &"x".repeat(1 << 20), "EXAT", "4000000000"]).await, "+OK");
    let mut lengths: [String; 2] = tokio::join!(redis.call("APPEND log y"), other.call("APPEND log y")).into();
    lengths.sort();
    assert_eq!(lengths, [":1048577", ":1048578"]);
    assert_replies(redis, &[("GETRANGE log -3 -1", "xyy"), ("EXPIRETIME log", ":4000000000")]).await;
}

async fn check_value_above_the_limit(redis: &mut Redis, http: &Endpoint) {
    http.put("/kv/huge", &("x".repeat(16 << 20) + "y")).await.ok();
    for command in ["GET huge", "MGET k huge", "GETDEL huge", "GETSET huge v", "GETEX huge EX 9", "APPEND huge z"] {
        assert_contains(&redis.call(command).await, &["-ERR", "HTTP"]);
    }
    assert_replies(redis, &[("STRLEN huge", ":16777217"), ("GETRANGE huge -2 -1", "xy"), ("TTL huge", ":-1"), ("DEL huge", ":1")])
        .await;
}

/// The writes over HTTP take no lock, and several of them fall into each upload.
async fn check_exchange_beside_another_frontend(redis: &mut Redis, http: &Endpoint) {
    let large = "x".repeat(3_000_000);
    assert_eq!(redis.call("SET raced small").await, "+OK");

    let write_forever = async {
        loop {
            http.put("/kv/raced", "small").await.ok();
        }
    };
    let command = ["GETSET", "raced", &large];
    tokio::select! {
        previous = redis.call_args(&command) => assert_eq!(previous, "small"),
        () = write_forever => {}
    }
}

async fn check_unread_pipeline(redis: &mut Redis, observer: &mut Redis) {
    redis.send(("GET log\r\n".repeat(20) + "SET log replaced\r\n").as_bytes()).await;
    until("the pipeline to run", async || (observer.call("STRLEN log").await == ":8").then_some(())).await;
    assert!(info_number(observer, "used_memory_buffers").await < 1 << 20);
    for _ in 0..20 {
        assert_eq!(redis.next().await.map(|reply| reply.len()), Some(1_048_578));
    }
    assert_eq!(redis.next().await.as_deref(), Some("+OK"));
}

/// Runs first, so that the witness is the only garbage.
async fn check_queued_reply_outlives_its_lease(redis: &mut Redis, other: &mut Redis, cluster: &Cluster) {
    let (value, client) = ("x".repeat(1_100_000), cluster.client().await);
    for key in ["ahead", "queued", "witness"] {
        assert_eq!(other.call_args(&["SET", key, &value]).await, "+OK");
    }
    redis.send(("GET ahead\r\n".repeat(10) + "GETDEL queued\r\n").as_bytes()).await;
    until("the pipeline to run", async || (other.call("EXISTS queued").await == ":0").then_some(())).await;
    assert_eq!(other.call("DEL witness").await, ":1");
    until("the witness to be collected", async || {
        (client.object_usage_at(&cluster.peers[0].address).await.ok()?.reclaimed_bytes > 0).then_some(())
    })
    .await;
    for _ in 0..11 {
        assert_eq!(redis.next().await.map(|reply| reply.len()), Some(value.len()));
    }
}
