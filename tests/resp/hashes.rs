//! What the differential test cannot compare: hashes as documents, concurrent writers, and paging.

use super::{WRONG_TYPE, assert_replies};
use crate::harness::{Cluster, Frontend, json, put};
use crate::resp_client::Redis;
use henge::message::Update;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

#[tokio::test]
async fn hashes_and_documents_are_the_same_values() {
    let cluster = Cluster::new("resp-hashes", 1).serving(&[Frontend::Resp, Frontend::Http]).form().await;
    let client = cluster.client().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    redis.send(b"HSET h name Ada \"\" \"\" a.b\\ 1 \"\\xff\\x00\" \"\\xfe\"\r\nHSTRLEN h \"\\xff\\x00\"\r\n").await;
    assert_eq!([redis.next().await.unwrap(), redis.next().await.unwrap()], [":4", ":1"]);
    let document = "{\"\":\"\",\"a.b\\\\\":\"1\",\"name\":\"Ada\",\"\u{10FFFF}ff00\":\"\u{10FFFF}fe\"}";
    assert_eq!(redis.call("GET h").await, document);
    assert_eq!(cluster.peers[0].http().get("/doc/h").await.text(), document);
    client.put(put("copy", json(&document.parse().unwrap()))).await.unwrap();
    assert_eq!(redis.call("HGETALL copy").await, redis.call("HGETALL h").await);

    client.put(put("d", json(&serde_json::json!({"n": 1, "o": {"a": null}, "s": "x"})))).await.unwrap();
    client.update(Update::increment("d".into(), "hits", 5)).await.unwrap();
    assert_replies(
        &mut redis,
        &[
            ("TYPE copy", "+hash"),
            ("TYPE d", "+string"),
            ("HGETALL d", r#"[hits 5 n 1 o {"a":null} s x]"#),
            ("HINCRBY d n 2", ":3"),
            ("HINCRBY d hits 2", ":7"),
            ("HINCRBY d o 1", "-ERR hash value is not an integer"),
            ("HDEL d o s", ":2"),
            ("JSON.SET list $ [1]", "+OK"),
            ("HSET list 0 x", WRONG_TYPE),
        ],
    )
    .await;
    client.update(Update::increment("d".into(), "hits", 1)).await.unwrap();
    assert_eq!(redis.call("GET d").await, r#"{"hits":8,"n":3}"#);
    cluster.check_events();
}

#[tokio::test]
async fn concurrent_writers_lose_no_field_and_no_increment() {
    let cluster = Cluster::new("resp-hash-writers", 3).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let addresses = cluster.resp_addresses();
    let mut clients = JoinSet::new();
    for (number, address) in addresses.iter().cycle().take(6).cloned().enumerate() {
        clients.spawn(async move {
            let (mut redis, mut replies) = (Redis::connect(&address).await, Vec::new());
            for round in 0..10 {
                assert_eq!(redis.call(&format!("HSET h {number}:{round} v")).await, ":1");
                replies.push((redis.call("HINCRBY h n 1").await, redis.call(&format!("HSETNX h once:{round} {number}")).await));
            }
            replies
        });
    }
    let (sums, created): (BTreeSet<String>, Vec<String>) = clients.join_all().await.into_iter().flatten().unzip();
    assert_eq!(sums, (1..=60).map(|sum| format!(":{sum}")).collect());
    assert_eq!(created.iter().filter(|reply| *reply == ":1").count(), 10);
    assert_eq!(Redis::connect(&addresses[1]).await.call("HLEN h").await, ":71");
    cluster.check_events();
}

#[tokio::test]
async fn pages_return_each_lasting_member_once_on_any_peer() {
    let cluster = Cluster::new("resp-member-scans", 2).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let mut peers = [Redis::connect(cluster.peers[0].resp()).await, Redis::connect(cluster.peers[1].resp()).await];
    let names: BTreeSet<String> = (0..500).map(|number| format!("m{number}")).collect();
    for (add, remove, scan, key, value) in [("HSET", "HDEL", "HSCAN", "h", " v"), ("SADD", "SREM", "SSCAN", "s", "")] {
        let members: String = names.iter().map(|name| format!(" {name}{value}")).collect();
        assert_eq!(peers[0].call(&format!("{add} {key}{members}")).await, ":500");
        let (mut cursor, mut found, mut pages) = ("0".to_string(), Vec::new(), 0);
        while pages == 0 || cursor != "0" {
            let redis = &mut peers[pages % 2];
            let page = redis.call(&format!("{scan} {key} {cursor} MATCH m* COUNT 50")).await;
            let mut words = page.split([' ', '[', ']']).filter(|word| !word.is_empty() && *word != "v").map(str::to_string);
            cursor = words.next().expect("a cursor");
            let listed: Vec<String> = words.collect();
            assert!(listed.len() <= 50, "{page}");
            redis.call(&format!("{remove} {key} absent {}", listed.join(" "))).await;
            redis.call(&format!("{add} {key} new{pages}{value}")).await;
            found.extend(listed);
            pages += 1;
        }
        found.sort();
        assert!(found.iter().eq(&names) && (10..=11).contains(&pages), "{pages} pages: {found:?}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn pipelined_reads_of_whole_keys_each_get_their_own_reply() {
    let cluster = Cluster::new("resp-whole-reads", 4).serving(&[Frontend::Resp]).form().await;
    let mut writer = Redis::connect(cluster.peers[0].resp()).await;
    assert_replies(&mut writer, &[("HSET h f v", ":1"), ("SADD s m", ":1"), ("SET t x", "+OK")]).await;

    let reads = [
        ("HGETALL h", "[f v]"),
        ("HGETALL t", WRONG_TYPE),
        ("HGETALL none", "[]"),
        ("HGETALL s", WRONG_TYPE),
        ("HKEYS h", "[f]"),
        ("HVALS h", "[v]"),
        ("GET t", "x"),
        ("SMEMBERS t", WRONG_TYPE),
        ("SMEMBERS s", "[m]"),
    ];
    for peer in &cluster.peers {
        let mut redis = Redis::connect(peer.resp()).await;
        redis.send(reads.map(|(command, _)| format!("{command}\r\n")).concat().as_bytes()).await;
        for (command, expected) in reads {
            let reply = redis.next().await.unwrap();
            assert!(reply.starts_with(expected), "{command}: {reply}");
        }
    }
}
