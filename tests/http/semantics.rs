//! RFC 9110 sections 8, 9 and 13, and input that could be misread.

use crate::harness::http::{JSON, Request};
use crate::harness::{Cluster, Frontend, assert_contains, process, tools};
use henge::unstable::limits::BATCH_RESPONSE_BYTES_MAX;
use serde_json::{Value, json};
use std::process::Command;

#[tokio::test]
async fn encoded_or_ambiguous_content_is_never_stored() {
    let cluster = Cluster::new("http-content", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    let body = br#"{"entries":[{"key":"a","json":1}]}"#;
    for (method, path) in [("PUT", "/kv/a"), ("PUT", "/doc/a"), ("PATCH", "/doc/a"), ("POST", "/batch/put")] {
        let encoded = endpoint
            .request(method, path, &[JSON, ("Content-Encoding", "identity"), ("Content-Encoding", "gzip")], Some(body))
            .await;
        assert_eq!(encoded.assert_status(415, "unsupported-type").header("accept-encoding"), Some("identity"));
        endpoint.request(method, path, &[JSON, ("Content-Type", "text/plain")], Some(body)).await.assert_status(400, "bad-header");
        let request = Request::new(&format!("{method} {path}")).headers(&[JSON]).chunked(&[b"1"], &[]);
        endpoint.send(request.header("Transfer-Encoding", "gzip, chunked")).await.assert_status(501, "unsupported-transfer-coding");
    }
    endpoint.get("/kv/a").await.assert_status(404, "not-found");
    for no_coding in ["", "Identity, identity"] {
        endpoint.request("PUT", "/kv/a", &[("Content-Encoding", no_coding)], Some(b"1")).await.assert_status(201, "");
    }
    cluster.check_events();
}

#[tokio::test]
async fn head_and_options_describe_the_resource() {
    let cluster = Cluster::new("http-methods", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    endpoint.put("/kv/a", "hello").await.assert_status(201, "");
    for method in ["GET", "HEAD"] {
        let unchanged = endpoint.request(method, "/kv/a", &[("If-None-Match", "*")], None).await;
        assert_eq!(unchanged.assert_status(304, "").header("content-length"), None, "{method}");
    }
    assert_eq!(endpoint.request("OPTIONS", "*", &[], None).await.assert_status(204, "").header("content-length"), None);
    for (method, status) in [("OPTIONS", 204), ("PATCH", 415)] {
        let response = endpoint.request(method, "/doc/a", &[], None).await;
        assert_eq!(
            response.assert_status(status, "").header("accept-patch"),
            Some("application/merge-patch+json, application/json")
        );
    }
    for path in ["/keys", "/status", "/ring", "/why/a", "/metrics"] {
        assert_eq!(endpoint.get(path).await.assert_status(200, "").header("cache-control"), Some("no-store"), "{path}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn preconditions_apply_to_every_route() {
    let cluster = Cluster::new("http-preconditions", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    let date = ("If-Modified-Since", "Wed, 21 Oct 2015 07:28:00 GMT");
    endpoint.request("PUT", "/doc/a", &[JSON, date], Some(b"1")).await.assert_status(201, "");
    for path in ["/kv/a", "/doc/a", "/keys", "/status", "/openapi.json"] {
        for (headers, status) in [
            (&[("If-Match", "*")][..], 200),
            (&[("If-Match", "\"a,*,b\"")], 412),
            (&[("If-None-Match", "*")], 304),
            (&[("If-None-Match", "\"a,*,b\"")], 200),
            (&[("If-None-Match", "*"), ("If-Match", "\"a\"")], 412),
            (&[date], 200),
        ] {
            for method in ["GET", "HEAD"] {
                assert_eq!(endpoint.request(method, path, headers, None).await.status, status, "{method} {path} {headers:?}");
            }
        }
    }
    // Section 13.2.1: a request that fails anyway keeps its status.
    endpoint.request("GET", "/kv/missing", &[("If-Match", "*")], None).await.assert_status(404, "not-found");

    let body = br#"{"entries":[{"key":"a","json":2}]}"#;
    for path in ["/batch/put", "/batch/get"] {
        for name in ["If-Match", "If-None-Match"] {
            endpoint.request("POST", path, &[JSON, (name, "*")], Some(body)).await.assert_status(501, "no-preconditions");
        }
    }
    assert_eq!(endpoint.get("/doc/a").await.body, b"1");
    cluster.check_events();
}

#[tokio::test]
async fn every_json_route_ignores_a_byte_order_mark() {
    let cluster = Cluster::new("http-bom", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    for (method, path, body, status, key) in [
        ("PUT", "/kv/a", r#"{"n":1}"#, 201, "a"),
        ("PUT", "/doc/b", r#"{"n":0,"n":1}"#, 201, "b"),
        ("PUT", "/doc/c/n", "1", 201, "c"),
        ("PATCH", "/doc/d", r#"{"n":1}"#, 204, "d"),
        ("PATCH", "/doc/e/n", "1", 204, "e"),
        ("POST", "/batch/put", r#"{"entries":[{"key":"f","json":{"n":1}}]}"#, 200, "f"),
        ("POST", "/batch/get", r#"{"keys":["f"]}"#, 200, "f"),
    ] {
        endpoint.send_json(method, path, &format!("\u{feff}{body}")).await.assert_status(status, "");
        assert_eq!(endpoint.get(&format!("/doc/{key}")).await.json(), json!({"n": 1}), "{method} {path}");
    }
    endpoint.put("/kv/bytes", "\u{feff}1").await.assert_status(201, "");
    assert_eq!(endpoint.get("/kv/bytes").await.body, "\u{feff}1".as_bytes());
    cluster.check_events();
}

#[tokio::test]
async fn malformed_paths_and_batches_change_nothing() {
    let cluster = Cluster::new("http-malformed", 3).serving(&[Frontend::Http]).form().await;
    let endpoint = cluster.peers[0].http();
    endpoint.send_json("PUT", "/doc/a", r#"{"b":1}"#).await.assert_status(201, "");
    for path in ["/doc/a/", "/doc/a//b", "/doc//a", "/doc/a/b/", "/doc/a/%", "/doc/a/%FF", "/doc/a?path=b&path=c"] {
        for method in ["PUT", "PATCH", "DELETE"] {
            endpoint.send_json(method, path, "2").await.assert_status(400, "");
        }
    }
    for body in [
        r#"[[{"key":"a","json":2}]]"#,
        r#"{"entries":[["a",2]]}"#,
        r#"{"entries":[{"key":["YQ=="],"json":2}]}"#,
        r#"{"entries":[{"key":"x","key":"a","json":2}]}"#,
        r#"{"entries":[],"entries":[{"key":"a","json":2}]}"#,
        r#"{"entries":[{"key":"a","json":2},{"key":{"base64":"YQ=="},"json":3}]}"#,
        r#"{"entries":[{"key":"a\ud800","json":2}]}"#,
    ] {
        endpoint.send_json("POST", "/batch/put", body).await.assert_status(400, "bad-body");
    }
    let nested = endpoint.send_json("POST", "/batch/get", r#"{"keys":["a",["user"]]}"#).await;
    assert_contains(nested.assert_status(400, "bad-body").json()["detail"].as_str().unwrap(), &["entry 2"]);
    assert_eq!(endpoint.get("/doc/a").await.json(), json!({"b": 1}));
    assert_eq!(endpoint.get("/keys").await.json()["keys"], json!(["a"]));
    cluster.check_events();
}

#[tokio::test]
async fn the_batch_response_limit_counts_escapes() {
    let cluster = Cluster::new("http-batch-limit", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    endpoints[0].put("/kv/zeros", &"\0".repeat(1 << 20)).await.assert_status(201, "");
    let response =
        endpoints[0].send_json("POST", "/batch/get?deadline=60000", &json!({"keys": vec!["zeros"; 4]}).to_string()).await;
    assert!(response.body.len() <= BATCH_RESPONSE_BYTES_MAX, "{} bytes", response.body.len());
    let results = response.json()["results"].take();
    let count = |status: u16| results.as_array().unwrap().iter().filter(|result| result["status"] == status).count();
    assert_eq!((count(200), count(413)), (2, 2));
    cluster.check_events();
}

#[tokio::test]
async fn a_long_context_does_not_overflow_the_headers_of_stock_clients() {
    // One peer, because a patch of this size keeps an unoptimised one busy for seconds.
    let cluster = Cluster::new("http-long-context", 1).serving(&[Frontend::Http]).form().await;
    let one = cluster.peers[0].http();
    let path = "/doc/wide?deadline=60000";

    // Patching every second field fragments the context.
    let fields = |step| Value::from_iter((0..16_000).step_by(step).map(|n| (format!("f{n}"), json!(step)))).to_string();
    one.send_json("PUT", path, &fields(1)).await.assert_status(201, "");
    one.send_json("PATCH", path, &fields(2)).await.assert_status(204, "");
    let batch = one.send_json("POST", "/batch/get?deadline=60000", r#"{"keys":["wide"]}"#).await.json();
    let context = batch["results"][0]["context"].as_str().unwrap();
    assert!(context.len() > 16 << 10, "{} characters", context.len());
    if tools::available("node", &["--version"]) {
        let script = "fetch(process.argv[1]).then((r) => console.log(r.status + ' ' + r.headers.has('henge-context-length')))";
        let output = process::run(Command::new("node").args(["-e", script, &format!("http://{}{path}", one.0)])).await;
        assert_eq!(output.stdout.trim(), "200 true", "{output:?}");
    }
    one.request("PUT", path, &[JSON, ("Henge-Context", context)], Some(b"{}")).await.assert_status(201, "");
    assert_eq!(one.get(path).await.assert_status(200, "").body, b"{}");
    cluster.check_events();
}
