//! Changes of one part of a key, which must leave the rest as it is.

use super::Store;
use super::model::{Key, Minutes};
use super::sources::{Batch, Life, PROFILE};
use crate::harness::assert_contains;
use crate::harness::http::JSON;
use serde_json::{Value as Json, json};

#[tokio::test]
async fn an_edit_of_one_field_leaves_the_ttls_sets_and_counters_of_the_others() {
    let store = Store::start("values-revisions").await;
    let keys = ["command", "update", "swap", "put"].map(String::from);
    let batch = Batch { store: &store, prefix: "", keys: &keys, value: PROFILE, life: Life::Mixed };
    batch.write_from_rust().await;
    batch.shorten_field().await;

    let rename = |mut profile: Json| {
        profile["name"] = "eve".into();
        profile
    };
    store.run(&["update", "command", "--", "sed", "s/ada/eve/"]).await;
    store.db.update_json("update", |mut values: Vec<Json>| rename(values.remove(0))).await.unwrap();
    store.db.compare_and_swap_json("swap", |value: Option<Json>| value.map(rename)).await.unwrap();

    let read = store.http.get("/doc/put").await.ok();
    let body = rename(read.json()).to_string();
    store.http.request("PUT", "/doc/put?ttl=keep", &[JSON, ("If-Match", read.etag())], Some(body.as_bytes())).await.ok();

    let mut expected = Life::Mixed.given_to(PROFILE);
    expected.0.get_mut("name").unwrap().value = r#"json "eve""#.into();
    for key in &keys {
        assert_eq!(store.parts(key).await, expected, "{key}");
    }
    store.cluster.check_events();
}

#[tokio::test]
async fn a_transaction_renews_a_lease_as_a_whole_and_never_revives_it() {
    let store = Store::start("values-lease").await;
    let transact =
        async |operation: Json| store.http.send_json("POST", "/transact", &json!({"operations": [operation]}).to_string()).await;
    let lease = |step: &str, ttl: Minutes| {
        let mut lease = Key::of(&[("owner", r#"json "ada""#), ("step", "")], ttl);
        lease.0.get_mut("step").unwrap().value = format!("json {step}");
        lease
    };

    transact(json!({"key": "lease", "if_absent": true, "json": {"owner": "ada", "step": 1}, "ttl": 1_800})).await.ok();
    let etag = transact(json!({"key": "lease", "merge": {"step": 2}})).await.ok().json()["results"][0]["etag"].clone();
    assert_eq!(store.parts("lease").await, lease("2", 30));

    // The tag of a result is that after the change of expiry, so it serves for the next renewal.
    let renewal = json!({"key": "lease", "if_match": etag, "merge": {"step": 3}, "expire": 3_600});
    let etag = transact(renewal.clone()).await.ok().json()["results"][0]["etag"].clone();
    assert_eq!(store.parts("lease").await, lease("3", 60));
    transact(renewal).await.assert_status(412, "precondition-failed");
    transact(json!({"key": "lease", "if_match": etag, "expire": 7_200})).await.ok();
    assert_eq!(store.parts("lease").await, lease("3", 120));

    transact(json!({"key": "lease", "delete": true})).await.ok();
    transact(json!({"key": "lease", "merge": {"step": 4}, "expire": 3_600})).await.assert_status(412, "precondition-failed");
    assert_eq!(store.parts("lease").await, Key::default());
    store.cluster.check_events();
}

#[tokio::test]
async fn a_patch_of_json_text_or_a_large_object_is_refused_with_the_reason() {
    let mut store = Store::start("values-patch-bytes").await;
    store.redis.call(r#"SET text {"name":"ada"}"#).await;
    store.http.put("/kv/large", &"x".repeat(1_100_000)).await.ok();

    for (key, reason) in [("text", "bytes"), ("large", "a large object")] {
        let before = store.settled_versions(key).await;
        let response = store.http.send_json("PATCH", &format!("/doc/{key}"), r#"{"city":"Rome"}"#).await;
        assert_contains(&response.assert_status(409, "not-a-document").text(), &[reason]);

        let output = store.cli(&["patch", key, "city", "Rome"]).await;
        assert_eq!(output.code, Some(4), "{output:?}");
        assert_contains(&output.stderr, &["not a document", "nothing was written"]);
        assert_eq!(store.settled_versions(key).await, before);
    }
    store.cluster.check_events();
}
