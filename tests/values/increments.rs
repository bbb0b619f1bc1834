//! Increments of values that are not counters.

use super::Store;
use crate::harness::{assert_contains, failed};
use henge::message::{FailureKind, Update};
use henge::unstable::client::RawClient;
use henge::unstable::message::{Reply, Request};
use std::time::Duration;
use tokio::task::JoinSet;

#[tokio::test]
async fn an_increment_adds_to_an_integer_however_it_is_spelled() {
    let mut store = Store::start("values-integers").await;

    store.run(&["put", "n", "10"]).await;
    assert_eq!(store.run(&["incr", "n"]).await, "11\n");
    assert_contains(&store.run(&["incr", "n", "-12", "--json"]).await, &[r#""value":-1"#]);

    store.redis.call("SET stock 100").await;
    assert_eq!(store.run(&["incr", "stock", "5"]).await, "105\n");
    assert_eq!(store.redis.call("INCR stock").await, ":106");

    for (content_type, written, path, expected) in [
        ("application/json", r#""9""#, "", r#"json "10""#),
        ("text/plain", "9\n", "", "text/plain 10\n"),
        ("application/json", r#"{"a":{"b":9}}"#, "a.b", r#"json {"a":{"b":10}}"#),
        ("application/json", r#"{"a":[1,{"b":9}]}"#, "a.1.b", r#"json {"a":[1,{"b":10}]}"#),
        ("application/json", "[1,9]", "1", "json [1,10]"),
    ] {
        store.http.request("PUT", "/kv/k", &[("Content-Type", content_type)], Some(written.as_bytes())).await.ok();
        assert_eq!(store.run(&["incr", "k", "--path", path]).await, "10\n", "{written}");
        assert_eq!(store.value("k").await, expected);
    }

    // A released client sends only this request.
    let request = Request::from(Update::increment("n".into(), "", 1));
    let Reply::Failed(refusal) = store.db.client().request(request).await else { panic!("the increment became a sibling") };
    assert_eq!(refusal.kind, FailureKind::BadRequest);
    assert_contains(&refusal.message, &["not a counter", "nothing was written", "transaction"]);
    assert_eq!(store.value("n").await, "json -1");
    store.cluster.check_events();
}

#[tokio::test]
async fn an_increment_of_anything_else_is_refused_and_writes_nothing() {
    let store = Store::start("values-no-integers").await;

    for (written, path, advice) in [
        ("1.5", "", "a decimal"),
        ("ten", "", "holds a string"),
        (r#"{"a":1}"#, "", "holds an object"),
        (r#"{"a":null}"#, "a", "`a` holds null"),
        (r#"{"a":1}"#, "a.b", "`a` holds an integer, not an object"),
        ("9223372036854775807", "", "overflow"),
    ] {
        store.run(&["put", "k", written]).await;
        let before = store.read("k").await;

        let output = store.cli(&["incr", "k", "--path", path]).await;
        assert_eq!(output.code, Some(4), "{output:?}");
        assert_contains(&output.stderr, &[advice]);
        assert_eq!(store.read("k").await.dots, before.dots, "{written}");
    }

    let context = store.db.put_json("k", &1).returning_context().await.unwrap();
    for number in [2, 3] {
        store.db.put_json("k", &number).context(&context).await.unwrap();
    }
    let before = store.read("k").await;
    assert_eq!(failed(store.db.client().update(Update::increment("k".into(), "", 1)).await).kind, FailureKind::TooManySiblings);
    assert_eq!(store.read("k").await.dots, before.dots);
    store.cluster.check_events();
}

#[tokio::test]
async fn a_field_keeps_its_own_expiry_unless_the_increment_sets_one() {
    let mut store = Store::start("values-field-expiry").await;
    store.http.call("PUT /doc/k", r#"{"name":"ada","list":[1]}"#, 201).await;
    store.http.call("PATCH /doc/k?ttl=3600", r#"{"n":"1"}"#, 204).await;
    let expiry_ms = store.read("k").await.expiry_ms;

    assert_eq!(store.run(&["incr", "k.n"]).await, "2\n");
    assert_eq!(store.read("k").await.expiry_ms, expiry_ms);

    assert_eq!(store.run(&["incr", "k.n", "--ttl", "2h"]).await, "3\n");
    assert!(store.read("k").await.expiry_ms >= expiry_ms + 3_600_000);
    assert_eq!(store.value("k").await, r#"json {"list":[1],"n":"3","name":"ada"}"#);
    assert_eq!(store.ttl("k").await, -1);
    store.cluster.check_events();
}

#[tokio::test]
async fn concurrent_increments_of_an_integer_all_count() {
    const EACH: usize = 20;
    let mut store = Store::start("values-concurrent").await;
    store.redis.call("SET n 1000").await;
    store.redis.call("HSET h n 1000").await;

    let mut clients = JoinSet::new();
    for ttl in [None, None, Some(Duration::from_secs(3_600))] {
        let db = store.db.clone();
        clients.spawn(async move {
            for _ in 0..EACH {
                let increment = db.increment("n", 1);
                (if let Some(ttl) = ttl { increment.ttl(ttl) } else { increment }).await.unwrap();
                let ttl_ms = ttl.map_or(0, |ttl| ttl.as_millis() as u64);
                db.client().update(Update { ttl_ms, ..Update::increment("h".into(), "n", 1) }).await.unwrap();
            }
        });
    }
    for _ in 0..EACH {
        for command in ["INCR n", "HINCRBY h n 1"] {
            assert!(store.redis.call(command).await.starts_with(':'), "{command}");
        }
    }
    clients.join_all().await;

    let sum = 1_000 + 4 * EACH;
    assert_eq!(store.value("n").await, format!("bytes {sum}"));
    assert_eq!(store.value("h").await, format!(r#"json {{"n":"{sum}"}}"#));
    store.cluster.check_events();
}
