//! Changes of expiry over HTTP.

use super::Store;
use crate::harness::http::JSON;
use crate::harness::{assert_contains, until};

const SESSION: &str = r#"{"role":"admin","user":"ada"}"#;

/// The `Henge-TTL` of a URL.
async fn ttl_of(store: &Store, path: &str) -> Option<u64> {
    store.http.get(path).await.ok().header("henge-ttl").map(|seconds| seconds.parse().expect("a number"))
}

#[tokio::test]
async fn expire_sets_the_expiry_of_the_whole_key() {
    let mut store = Store::start("values-expire").await;
    store.http.call("PUT /doc/s?ttl=600", r#"{"user":"ada","tags":[{"n":1}]}"#, 201).await;
    store.http.call("PATCH /doc/s?ttl=300", r#"{"otp":1}"#, 204).await;
    assert!(matches!(ttl_of(&store, "/doc/s").await, Some(1..=300)));
    assert!(matches!(ttl_of(&store, "/doc/s/user").await, Some(301..=600)));

    let patches = [("", r#"{"seen":1}"#), ("", " { } "), ("/home", r#"{"city":"Rome"}"#), ("/tags/0", r#"{"m":2}"#)];
    for ((path, patch), hours) in patches.into_iter().zip(1..) {
        store.http.call(&format!("PATCH /doc/s{path}?expire={}", hours * 3_600), patch, 204).await;
        // The header shows the first part to end, and Redis the last.
        let first = ttl_of(&store, "/doc/s").await.expect("a TTL");
        let last = store.ttl("s").await as u64;
        assert!([first, last].iter().all(|ttl| ttl.div_ceil(3_600) == hours), "{first} and {last} after {patch}");
    }
    let expected = r#"json {"home":{"city":"Rome"},"otp":1,"seen":1,"tags":[{"m":2,"n":1}],"user":"ada"}"#;
    assert_eq!(store.value("s").await, expected);

    store.http.request("PATCH", "/kv/s?expire=never", &[], None).await.assert_status(204, "");
    assert_eq!(ttl_of(&store, "/kv/s").await, None);

    // A large object has its chunks under other keys.
    store.http.put("/kv/large?ttl=600", &"x".repeat(1_100_000)).await.ok();
    store.http.request("PATCH", "/kv/large?expire=3600", &[], None).await.assert_status(204, "");
    assert!(matches!(ttl_of(&store, "/kv/large").await, Some(601..=3_600)));

    // A session ends as a whole, and a late request does not bring it back.
    store.http.call("PATCH /doc/s?expire=1", r#"{"seen":2}"#, 204).await;
    until("the end of the session", async || (store.http.get("/doc/s").await.status == 404).then_some(())).await;
    store.http.send_json("PATCH", "/doc/s?expire=600", r#"{"seen":3}"#).await.assert_status(404, "not-found");
    store.http.request("PATCH", "/kv/s?expire=600", &[("If-Match", "*")], None).await.assert_status(404, "not-found");
    store.http.get("/doc/s").await.assert_status(404, "not-found");
    store.cluster.check_events();
}

#[tokio::test]
async fn a_refused_expire_changes_nothing() {
    let store = Store::start("values-expire-refused").await;
    let http = &store.http;
    let written = http.send_json("PUT", "/doc/s?ttl=600", SESSION).await;
    let before = store.read("s").await;

    for (path, header, body, status, kind) in [
        ("/doc/s?expire=9000&ttl=keep", JSON, "{}", 400, "bad-query"),
        ("/doc/s?expire=0", JSON, "{}", 400, "bad-query"),
        ("/doc/s?expire", JSON, "{}", 400, "bad-query"),
        ("/doc/s?expire=9000&w=all", JSON, "{}", 400, "bad-query"),
        ("/doc/s?expire=9000", JSON, "{", 400, "bad-request"),
        ("/kv/s?expire=9000", JSON, "{}", 400, "bad-body"),
        ("/kv/s?ttl=9000", JSON, "", 400, "bad-query"),
        ("/kv/s?expire=9000", ("Henge-Context", written.context()), "", 400, "bad-context"),
        ("/kv/s?expire=9000", ("If-Match", r#""other""#), "", 412, "precondition-failed"),
    ] {
        http.request("PATCH", path, &[header], Some(body.as_bytes())).await.assert_status(status, kind);
        let after = store.read("s").await;
        assert_eq!((&after.dots, after.expiry_ms), (&before.dots, before.expiry_ms), "{path}");
    }

    // A precondition tests the path of the URL, and the response has its new tag.
    let read = http.get("/doc/s/role").await;
    let patch =
        async || http.request("PATCH", "/doc/s/role?expire=9000", &[JSON, ("If-Match", read.etag())], Some(b"\"guest\"")).await;
    assert_eq!(patch().await.ok().etag(), http.get("/doc/s/role").await.etag());
    patch().await.assert_status(412, "precondition-failed");
    assert!(matches!(ttl_of(&store, "/doc/s").await, Some(601..)));
    store.cluster.check_events();
}

#[tokio::test]
async fn the_ttl_of_a_patch_is_for_its_fields_and_an_unused_one_is_pointed_out() {
    let store = Store::start("values-unused-ttl").await;
    store.http.call("PUT /doc/s?ttl=600", SESSION, 201).await;

    let empty = store.http.send_json("PATCH", "/doc/s?ttl=9000", "{}").await;
    assert_contains(empty.assert_status(204, "").header("henge-note").expect("a note"), &["expire="]);
    assert_contains(&store.cli(&["patch", "s", "--merge", "{}", "--ttl", "3h"]).await.stderr, &["henge expire"]);

    let field = store.http.send_json("PATCH", "/doc/s?ttl=9000", r#"{"seen":1}"#).await;
    assert_eq!(field.assert_status(204, "").header("henge-note"), None);
    assert!(matches!(ttl_of(&store, "/doc/s/user").await, Some(1..=600)));
    assert!(matches!(ttl_of(&store, "/doc/s/seen").await, Some(601..)));
    store.cluster.check_events();
}

#[tokio::test]
async fn last_writer_wins_picks_a_whole_value_whatever_its_content_type() {
    let store = Store::start("values-lww-whole").await;

    for content_type in ["application/json", "text/json"] {
        let first = store.http.put("/kv/k", "old").await;
        for document in [r#"{"a":1,"b":1}"#, r#"{"b":2,"c":2}"#] {
            let headers = [("Content-Type", content_type), ("Henge-Context", first.context())];
            store.http.request("PUT", "/kv/k", &headers, Some(document.as_bytes())).await.ok();
        }
        assert_eq!(store.http.get("/kv/k?lww").await.text(), r#"{"b":2,"c":2}"#);
    }
    store.cluster.check_events();
}
