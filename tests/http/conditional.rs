//! Conditional writes and linearizable reads.

use crate::harness::http::{Endpoint, JSON, Response};
use crate::harness::{Cluster, Frontend, read};
use serde_json::json;
use tokio::task::JoinSet;

const ABSENT: (&str, &str) = ("If-None-Match", "*");
const PRESENT: (&str, &str) = ("If-Match", "*");

async fn send(endpoint: &Endpoint, method: &str, path: &str, header: (&str, &str), body: &str) -> Response {
    endpoint.request(method, path, &[JSON, header], (method != "DELETE").then_some(body.as_bytes())).await
}

fn fencing_token(response: &Response) -> u64 {
    response.header("henge-fencing-token").expect("a fencing token").parse().expect("a number")
}

#[tokio::test]
async fn preconditions_make_writes_atomic() {
    let mut cluster = Cluster::new("http-conditional", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    for path in ["/kv/value", "/doc/whole", "/doc/nested/a.b/c"] {
        check_lifecycle(one, other, path).await;
    }
    check_patches(one).await;
    check_siblings(one).await;
    check_options(one).await;
    assert_ne!(read(&cluster.client().await, "lease").await.expiry_ms, 0);
    check_concurrent_swaps(&endpoints).await;

    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;
    for response in
        [send(one, "PUT", "/kv/lease?deadline=300", ABSENT, "1").await, one.get("/kv/lease?linearizable&deadline=300").await]
    {
        assert!(matches!(response.status, 503 | 504), "{response:?}");
    }
    cluster.check_events();
}

async fn check_lifecycle(one: &Endpoint, other: &Endpoint, path: &str) {
    let linearizable = format!("{path}?linearizable");
    assert_eq!(send(one, "PUT", path, PRESENT, "0").await.assert_status(412, "precondition-failed").header("etag"), None);
    let created = send(one, "PUT", path, ABSENT, "1").await;
    let etag = created.assert_status(201, "").etag();
    let weak = format!("W/{etag}");
    for header in [ABSENT, ("If-Match", &weak), ("If-Match", "\"foreign\""), ("If-None-Match", etag), ("If-None-Match", &weak)] {
        for method in ["PUT", "DELETE"] {
            assert_eq!(send(other, method, path, header, "2").await.assert_status(412, "precondition-failed").etag(), etag);
        }
    }
    for url in [path, &linearizable] {
        let found = other.get(url).await;
        assert_eq!((found.etag(), found.json()), (etag, json!(1)), "{url}");
    }
    // Writing the same value does not restore its tag.
    let replaced = send(other, "PUT", path, ("If-Match", &format!("\"foreign\", {etag}")), "1").await;
    assert!(fencing_token(replaced.assert_status(204, "")) > fencing_token(&created));
    send(one, "DELETE", path, ("If-Match", etag), "").await.assert_status(412, "precondition-failed");
    assert_eq!(send(one, "DELETE", path, ("If-Match", replaced.etag()), "").await.assert_status(204, "").header("etag"), None);
    other.get(&linearizable).await.assert_status(404, "not-found");
}

async fn check_patches(endpoint: &Endpoint) {
    send(endpoint, "PATCH", "/doc/d", ABSENT, r#"{"map":{"0":{"a":1}},"list":[{"a":1},2],"other":0}"#).await.assert_status(204, "");
    let untouched = endpoint.get("/doc/d/other").await;
    for path in ["/doc/d", "/doc/d/map", "/doc/d/map/0", "/doc/d/list/0"] {
        let before = endpoint.get(path).await;
        let unchanged = ("If-Match", before.etag());
        let patched = send(endpoint, "PATCH", path, unchanged, r#"{"b":2}"#).await;
        assert_eq!(patched.assert_status(204, "").etag(), endpoint.get(path).await.etag(), "{path}");
        for header in [unchanged, ABSENT] {
            send(endpoint, "PATCH", path, header, r#"{"b":3}"#).await.assert_status(412, "precondition-failed");
        }
    }
    send(endpoint, "PUT", "/doc/d/other", ("If-Match", untouched.etag()), "1").await.assert_status(204, "");
    send(endpoint, "PATCH", "/doc/d/new", ABSENT, r#"{"a":1,"b":null}"#).await.assert_status(204, "");
    send(endpoint, "DELETE", "/doc/d/list/1", PRESENT, "").await.assert_status(428, "precondition-required");
    let list = endpoint.get("/doc/d/list").await;
    send(endpoint, "DELETE", "/doc/d/list/1", ("If-Match", list.etag()), "").await.assert_status(204, "");
    // A patch of a missing element must not replace the array.
    for (header, status) in [(ABSENT, 400), (("If-None-Match", "\"foreign\""), 400), (PRESENT, 412)] {
        for path in ["/doc/d/list/1", "/doc/d/list/name"] {
            send(endpoint, "PATCH", path, header, "1").await.assert_status(status, "");
        }
    }
    let expected = json!({"b": 2, "map": {"0": {"a": 1, "b": 2}, "b": 2}, "list": [{"a": 1, "b": 2}], "new": {"a": 1}, "other": 1});
    assert_eq!(endpoint.get("/doc/d").await.json(), expected);
}

async fn check_siblings(endpoint: &Endpoint) {
    for (query, status) in [("", 300), ("lww", 200), ("linearizable", 300), ("linearizable&lww", 200)] {
        let base = endpoint.send_json("PUT", "/kv/both", "0").await;
        for value in ["1", "2"] {
            send(endpoint, "PUT", "/kv/both", ("Henge-Context", base.context()), value).await.assert_status(201, "");
        }
        let found = endpoint.get(&format!("/kv/both?{query}")).await;
        send(endpoint, "PUT", "/kv/both", ("If-Match", found.assert_status(status, "").etag()), "3").await.assert_status(204, "");
        assert_eq!(endpoint.get("/kv/both").await.assert_status(200, "").body, b"3");
    }
}

async fn check_options(endpoint: &Endpoint) {
    let created = send(endpoint, "PUT", "/kv/lease?ttl=3600&receipt&strict&w=quorum", ABSENT, "1").await;
    assert!(created.assert_status(201, "").json()["acks"].as_array().is_some_and(|acks| acks.len() >= 2));
    let context = ("Henge-Context", created.context());
    for (method, path, headers, kind) in [
        ("DELETE", "/kv/lease?w=all", &[PRESENT][..], "bad-query"),
        ("DELETE", "/kv/lease", &[PRESENT, context], "bad-context"),
        ("DELETE", "/kv/lease", &[("If-None-Match", "unquoted")], "bad-header"),
        ("GET", "/kv/lease?linearizable&r=all", &[], "bad-query"),
        ("GET", "/kv/lease?linearizable", &[context], "bad-context"),
    ] {
        endpoint.request(method, path, headers, None).await.assert_status(400, kind);
    }
    send(endpoint, "PUT", "/kv/lease", PRESENT, "{").await.assert_status(400, "");
    endpoint.request("GET", "/kv/lease?linearizable", &[("If-None-Match", created.etag())], None).await.assert_status(304, "");
}

async fn check_concurrent_swaps(endpoints: &[Endpoint]) {
    const SWAPS: usize = 10;
    send(&endpoints[0], "PUT", "/kv/count", ABSENT, "0").await.assert_status(201, "");
    let mut clients = JoinSet::new();
    for endpoint in endpoints {
        let endpoint = endpoint.clone();
        clients.spawn(async move {
            let mut swaps = Vec::new();
            while swaps.len() < SWAPS {
                let found = endpoint.get("/kv/count?linearizable").await;
                let next = found.assert_status(200, "").json().as_u64().expect("a number") + 1;
                let response = send(&endpoint, "PUT", "/kv/count", ("If-Match", found.etag()), &next.to_string()).await;
                if response.status != 412 {
                    swaps.push((fencing_token(response.assert_status(204, "")), next));
                }
            }
            swaps
        });
    }
    let mut swaps = clients.join_all().await.concat();
    swaps.sort_unstable();
    assert!(swaps.iter().map(|(_, value)| *value).eq(1..=swaps.len() as u64), "{swaps:?}");
}
