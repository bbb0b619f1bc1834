//! Keys of the Redis frontend that HTTP and the CLI change.

use super::assert_replies;
use crate::harness::{Cluster, Frontend, assert_contains, henge};
use crate::resp_client::Redis;
use std::cell::Cell;

async fn start(name: &str, peers: usize) -> (Cluster, Redis) {
    let cluster = Cluster::new(name, peers).serving(&[Frontend::Resp, Frontend::Http]).flags(&["--sync", "never"]).form().await;
    let redis = Redis::connect(cluster.peers[0].resp()).await;
    (cluster, redis)
}

async fn run(cluster: &Cluster, arguments: &[&str]) {
    let output = henge(&[&["--peer", &cluster.peers[0].address], arguments].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test]
async fn a_sorted_set_stays_one_when_its_scores_are_edited() {
    let (cluster, mut redis) = start("resp-edit-scores", 1).await;
    let http = cluster.peers[0].http();

    // Of a large set, the coordinator reads only a part.
    for others in [0, 2_000] {
        let pairs = String::from_iter((0..others).map(|number| format!(" -1 m{number}")));
        redis.call("DEL z").await;
        redis.call(&format!("ZADD z 1 a 2 b 3 c 4 d{pairs}")).await;

        run(&cluster, &["patch", "z.a", "2000"]).await;
        run(&cluster, &["patch", "z.new", "7"]).await;
        http.call("PATCH /doc/z", r#"{"b":1.5e1,"d":null,"e":0}"#, 204).await;
        http.call("PATCH /doc/z/f", "1e999", 204).await;
        let headers = [("Content-Type", "application/json"), ("If-Match", "*")];
        assert_eq!(http.request("PUT", "/doc/z/c", &headers, Some(b"0.25")).await.status, 204);

        let old_members = [("PUT /doc/z/a", r#""high""#), ("PATCH /doc/z", r#"{"a":{"x":1}}"#), ("PUT /doc/z/a/x", "1")];
        let new_members = [("PUT /doc/z/note", r#""text""#), ("PATCH /doc/z", r#"{"g":1,"note":[]}"#), ("PUT /doc/z/g/x", "1")];
        for (line, json) in old_members.into_iter().chain(new_members) {
            assert_contains(&http.call(line, json, 400).await, &["sorted set"]);
        }
        for member in ["z.a", "z.visits"] {
            let refused = henge(&["--peer", &cluster.peers[0].address, "incr", member]).await;
            assert_contains(&refused.stderr, &["sorted set"]);
        }

        let scores = ("ZRANGEBYSCORE z 0 +inf WITHSCORES", "[e 0 c 0.25 new 7 b 15 a 2000 f inf]");
        assert_replies(&mut redis, &[("TYPE z", "+zset"), scores]).await;
    }

    redis.call("ZADD small 1 a").await;
    run(&cluster, &["update", "small", "--", "echo", r#"{"a": 5, "b": 2.5}"#]).await;
    let refused = henge(&["--peer", &cluster.peers[0].address, "update", "small", "--", "echo", r#"{"a":"x"}"#]).await;
    assert_contains(&refused.stderr, &["sorted set"]);
    assert_replies(&mut redis, &[("TYPE small", "+zset"), ("ZRANGE small 0 -1 WITHSCORES", "[b 2.5 a 5]")]).await;

    // One member that is no score makes a document of the key, even if the coordinator would not come across it.
    let scores = String::from_iter((0..2_000).map(|number| format!(r#""m{number}":1E-0,"#)));
    http.call("PUT /doc/mixed", &format!(r#"{{{scores}"the last member":"text"}}"#), 201).await;
    for member in ["note", "other"] {
        http.call(&format!("PUT /doc/mixed/{member}"), r#""text""#, 201).await;
    }

    // Other numbers keep their spelling, also in the place of a sorted set.
    http.call("PUT /doc/small", r#"{"a":1}"#, 201).await;
    http.call("PATCH /doc/small", r#"{"a":2.0,"b":3}"#, 204).await;
    assert_eq!(redis.call("GET small").await, r#"{"a":2.0,"b":3}"#);
    cluster.check_events();
}

#[tokio::test]
async fn http_and_the_cli_can_keep_a_keys_expiry() {
    let (cluster, mut redis) = start("resp-keep-ttl", 3).await;
    let http = cluster.peers[1].http();
    let kept = ("EXPIRETIME s", ":4000000000");
    assert_replies(&mut redis, &[("HSET s a 1 b 2", ":2"), ("EXPIREAT s 4000000000", ":1")]).await;

    http.call("PATCH /doc/s?ttl=keep&w=all", r#"{"a":"3"}"#, 204).await;
    http.call("PUT /doc/s/c?ttl=keep", r#""4""#, 201).await;
    run(&cluster, &["patch", "s.d", "five", "--keep-ttl"]).await;
    assert_replies(&mut redis, &[("HMGET s a b c d", "[3 2 4 five]"), kept]).await;

    // A patch with a context still leaves a concurrent write as a sibling.
    let read = http.get("/doc/s").await;
    redis.call("HSET s a concurrent").await;
    let headers = [("Content-Type", "application/json"), ("Henge-Context", read.context())];
    assert_eq!(http.request("PATCH", "/doc/s?ttl=keep", &headers, Some(br#"{"a":"mine"}"#)).await.status, 204);
    assert_contains(&http.get("/doc/s/a").await.text(), &["concurrent", "mine"]);
    assert_replies(&mut redis, &[kept]).await;

    run(&cluster, &["put", "s", "--raw", "whole", "--keep-ttl"]).await;
    assert_replies(&mut redis, &[("GET s", "whole"), kept]).await;
    http.call("POST /batch/put", r#"{"entries":[{"key":"s","text":"batch","ttl":"keep"}]}"#, 200).await;
    assert_replies(&mut redis, &[("GET s", "batch"), kept]).await;
    assert_eq!(http.request("PUT", "/kv/s?ttl=keep", &[("If-Match", "*")], Some(b"guarded")).await.status, 204);
    assert_replies(&mut redis, &[("GET s", "guarded"), kept]).await;
    assert_eq!(http.put("/kv/s?ttl=keep", &"x".repeat(1_100_000)).await.status, 201);
    assert_replies(&mut redis, &[("STRLEN s", ":1100000"), kept]).await;

    http.call("PUT /doc/new?ttl=keep", r#"{"a":"1"}"#, 201).await;
    assert_replies(&mut redis, &[("TTL new", ":-1"), ("EXPIRE new 5000", ":1")]).await;
    http.call("PATCH /doc/new?ttl=never", r#"{"b":"2"}"#, 204).await;
    assert_replies(&mut redis, &[("TTL new", ":-1")]).await;
    cluster.check_events();
}

async fn add(redis: &mut Redis, key: &str, amount: u64, is_block: bool) {
    let command = format!("INCRBY {key} {amount}");
    if is_block {
        assert_replies(redis, &[("MULTI", "+OK"), (&command, "+QUEUED")]).await;
    }
    let reply = redis.call(if is_block { "EXEC" } else { &command }).await;
    assert!(reply.trim_start_matches('[').starts_with(':'), "{reply}");
}

#[tokio::test]
async fn a_delete_with_a_context_never_leaves_the_count_that_it_has_seen() {
    let (cluster, mut redis) = start("resp-delete-context", 3).await;
    let http = cluster.peers[1].http();
    let delete = async |context: &str| http.request("DELETE", "/kv/n", &[("Henge-Context", context)], None).await;

    for is_block in [false, true] {
        add(&mut redis, "n", 100, is_block).await;
        let stale = http.get("/kv/n").await;
        add(&mut redis, "n", 1, is_block).await;

        // A busy machine can keep the increment from compacting the count.
        let response = delete(stale.context()).await;
        let left = redis.call("GET n").await;
        assert!(matches!((response.status, &*left), (409, "101") | (204, "1")), "{left} after {}", response.text());

        assert_eq!(delete(http.get("/kv/n").await.context()).await.status, 204);
        assert_eq!(redis.call("GET n").await, "nil");
    }
}

#[tokio::test]
async fn only_concurrent_increments_survive_an_http_delete() {
    const OLD: u64 = 1_000_000;
    let (cluster, mut redis) = start("resp-delete-counter", 3).await;

    for round in 0..60 {
        let key = format!("n{round}");
        let is_block = round % 2 == 1;
        add(&mut redis, &key, OLD, is_block).await;
        let http = cluster.peers[round % 3].http();

        let is_deleted = Cell::new(false);
        let increment = async {
            while !is_deleted.get() {
                add(&mut redis, &key, 1, is_block).await;
            }
        };
        let delete = async {
            assert_eq!(http.request("DELETE", &format!("/kv/{key}"), &[], None).await.status, 204);
            is_deleted.set(true);
        };
        tokio::join!(increment, delete);

        let left = redis.call(&format!("INCRBY {key} 0")).await;
        assert!(left[1..].parse::<u64>().unwrap() < OLD, "{key} is {left}");
    }
    cluster.check_events();
}
