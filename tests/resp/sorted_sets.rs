//! Sorted sets that are large enough to be indexed. `differential.rs` compares small ones with Redis.

use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, henge, until};
use crate::resp_client::Redis;

#[tokio::test]
async fn a_large_set_keeps_its_order_while_clients_pop_and_after_a_restart() {
    let mut cluster = Cluster::new("resp-sorted", 4).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let pairs = String::from_iter((0..20_000).map(|number| format!(" {number} m{number}")));
    assert_replies(&mut redis, &[(&format!("ZADD z{pairs}"), ":20000"), ("EXPIREAT z 4000000000", ":1")]).await;

    let pop = async |peer: usize| {
        let mut redis = Redis::connect(cluster.peers[peer].resp()).await;
        let mut popped = Vec::new();
        for _ in 0..25 {
            popped.push(redis.call("ZPOPMIN z").await);
            assert_replies(&mut redis, &[("ZREVRANK z m19990", ":9"), ("ZRANGEBYSCORE z (500 502", "[m501 m502]")]).await;
        }
        popped
    };
    let mut popped = <[_; 4]>::from(tokio::join!(pop(0), pop(1), pop(2), pop(3))).concat();
    popped.sort_by_key(|reply| (reply.len(), reply.clone()));
    assert_eq!(popped, Vec::from_iter((0..100).map(|number| format!("[m{number} {number}]"))));

    assert_replies(&mut redis, &[("ZINCRBY z -7000.5 m7000", "-0.5"), ("ZREMRANGEBYSCORE z 10000 +inf", ":10000")]).await;
    cluster.restart_all().await;
    for peer in &cluster.peers {
        let expected = [
            ("ZCARD z", ":9900"),
            ("ZRANK z m7000 WITHSCORE", "[:0 -0.5]"),
            ("ZRANGE z -2 -1", "[m9998 m9999]"),
            ("TYPE z", "+zset"),
            ("EXPIRETIME z", ":4000000000"),
        ];
        assert_replies(&mut Redis::connect(peer.resp()).await, &expected).await;
    }
}

#[tokio::test]
async fn scripts_blocks_and_trims_work_on_a_set_near_its_limits() {
    let cluster = Cluster::new("resp-sorted-limits", 1).serving(&[Frontend::Resp]).flags(&["--resp-allow", "scripts"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut fill = async |key: &str, thousands: usize| {
        for first in (0..thousands).map(|index| index * 1_000) {
            let pairs = String::from_iter((first..first + 1_000).map(|number| format!(" {number} member{number}")));
            assert_eq!(redis.call(&format!("ZADD {key}{pairs}")).await, ":1000");
        }
    };
    fill("jobs", 7).await;
    fill("full", 50).await;

    let take = "local due = redis.call('ZRANGE', KEYS[1], 0, 99) for _, job in ipairs(due) do
                    redis.call('ZREM', KEYS[1], job) redis.call('SADD', KEYS[2], job)
                end
                return redis.call('ZRANGE', KEYS[1], 0, 0)";
    assert_eq!(redis.call_args(&["EVAL", take, "2", "jobs", "{jobs}:taken"]).await, "[member100]");
    assert_eq!(redis.call("SCARD {jobs}:taken").await, ":100");

    let block = format!("MULTI; EXPIREAT jobs 4000000000; {}ZCARD jobs; EXEC", "ZINCRBY jobs 1 new; ".repeat(200));
    assert!(last_reply(&mut redis, &block).await.ends_with(" 199 200 :6901]"));
    assert_replies(&mut redis, &[("ZSCORE jobs new", "200"), ("EXPIRETIME jobs", ":4000000000")]).await;

    let renames = "EXPIREAT full 4000000000; ZADD {full}:old 0 stale; RENAME full {full}:old; RENAMENX {full}:old full";
    assert_eq!(last_reply(&mut redis, renames).await, ":1");
    assert_replies(&mut redis, &[("ZCARD full", ":50000"), ("EXPIRETIME full", ":4000000000"), ("EXISTS {full}:old", ":0")]).await;

    assert_replies(&mut redis, &[("ZREMRANGEBYRANK full 0 -2", ":49999"), ("ZRANGE full 0 -1", "[member49999]")]).await;
}

#[tokio::test]
async fn a_set_into_which_a_field_has_merged_takes_the_commands_of_both_types() {
    let cluster = Cluster::new("resp-sorted-mixed", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;

    // A ZADD and an HSET on two sides of a cut leave such a value.
    let scores = String::from_iter((0..1_000).map(|number| format!(r#""m{number}":{number}E-0,"#)));
    henge(&["put", "z", &format!(r#"{{{scores}"field":"text"}}"#), "--peer", &cluster.peers[0].address]).await;

    assert_replies(&mut redis, &[("ZADD z 1 new", ":1"), ("ZINCRBY z 2 other", "2"), ("ZCARD z", ":1002"), ("HDEL z field", ":1")])
        .await;
}

#[tokio::test]
async fn a_pop_of_several_writes_returns_its_members_despite_a_racing_delete() {
    let cluster = Cluster::new("resp-sorted-parts", 1).serving(&[Frontend::Resp, Frontend::Http]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for first in [0, 20_000] {
        let pairs = String::from_iter((first..first + 20_000).map(|number| format!(" {number} m{number}")));
        assert_eq!(redis.call(&format!("ZADD z{pairs}")).await, ":20000");
    }

    let http = cluster.peers[0].http();
    let delete_last = async {
        until("the first member is gone", async || (http.get("/doc/z/m0").await.status == 404).then_some(())).await;
        http.request("DELETE", "/doc/z/m38999", &[], None).await;
    };
    let (popped, ()) = tokio::join!(redis.call("ZPOPMIN z 39000"), delete_last);

    assert_eq!(popped.matches('m').count(), 39_000, "{popped:.100}");
    assert_eq!(redis.call("ZCARD z").await, if popped.contains("m38999") { ":1000" } else { ":999" });
}

#[tokio::test]
async fn a_pop_of_long_names_succeeds_while_another_frontend_keeps_writing() {
    let cluster = Cluster::new("resp-sorted-contended", 1).serving(&[Frontend::Resp, Frontend::Http]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let pairs = String::from_iter((0..8_000).map(|number| format!(" {number} {number:m>100}")));
    assert_eq!(redis.call(&format!("ZADD z -1 other{pairs}")).await, ":8001");

    let http = cluster.peers[0].http();
    let keep_writing = async {
        loop {
            let response = http.request("PUT", "/doc/z/other", &[("Content-Type", "application/json")], Some(b"-1E-0")).await;
            assert!(response.status < 300, "{}", response.status);
        }
    };
    let popped = tokio::select! {
        popped = redis.call("ZPOPMAX z 5000") => popped,
        never = keep_writing => never,
    };

    let expected = Vec::from_iter((3_000..8_000).rev().map(|number| format!("{number:m>100} {number}")));
    assert!(popped == format!("[{}]", expected.join(" ")), "{popped:.200}");
    assert_eq!(redis.call("ZCARD z").await, ":3001");
}
