//! RFC 9110 sections 8, 9 and 13, and input that could be misread.

use super::{Answer, JSON, three};
use crate::harness::says;
use henge::limits::BATCH_ANSWER_BYTES_MAX;
use serde_json::json;

#[tokio::test]
async fn encoded_or_ambiguous_content_is_never_stored() {
    let (cluster, sites) = three("http-content").await;
    let site = &sites[0];
    let body = br#"{"entries":[{"key":"a","json":1}]}"#;
    for (method, path) in [("PUT", "/kv/a"), ("PUT", "/doc/a"), ("PATCH", "/doc/a"), ("POST", "/batch/put")] {
        let encoded =
            site.ask(method, path, &[JSON, ("Content-Encoding", "identity"), ("Content-Encoding", "gzip")], Some(body)).await;
        assert_eq!(encoded.is(415, "unsupported-type").header("accept-encoding"), Some("identity"));
        site.ask(method, path, &[JSON, ("Content-Type", "text/plain")], Some(body)).await.is(400, "bad-header");
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
             Transfer-Encoding: gzip, chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n"
        );
        Answer::take(&mut site.raw(request.as_bytes()).await.as_slice(), false).unwrap().is(501, "unsupported-transfer-coding");
    }
    site.get("/kv/a").await.is(404, "not-found");
    for no_coding in ["", "Identity, identity"] {
        site.ask("PUT", "/kv/a", &[("Content-Encoding", no_coding)], Some(b"1")).await.is(201, "");
    }
    cluster.check_events();
}

#[tokio::test]
async fn head_and_options_describe_the_resource() {
    let (cluster, sites) = three("http-methods").await;
    let site = &sites[0];
    site.put("/kv/a", "hello").await.is(201, "");
    for method in ["GET", "HEAD"] {
        let unchanged = site.ask(method, "/kv/a", &[("If-None-Match", "*")], None).await;
        assert_eq!(unchanged.is(304, "").header("content-length"), None, "{method}");
    }
    assert_eq!(site.ask("OPTIONS", "*", &[], None).await.is(204, "").header("content-length"), None);
    for (method, status) in [("OPTIONS", 204), ("PATCH", 415)] {
        let response = site.ask(method, "/doc/a", &[], None).await;
        assert_eq!(response.is(status, "").header("accept-patch"), Some("application/merge-patch+json, application/json"));
    }
    for path in ["/keys", "/status", "/ring", "/why/a", "/metrics"] {
        assert_eq!(site.get(path).await.is(200, "").header("cache-control"), Some("no-store"), "{path}");
    }
    cluster.check_events();
}

#[tokio::test]
async fn preconditions_apply_to_every_route() {
    let (cluster, sites) = three("http-preconditions").await;
    let site = &sites[0];
    let date = ("If-Modified-Since", "Wed, 21 Oct 2015 07:28:00 GMT");
    site.ask("PUT", "/doc/a", &[JSON, date], Some(b"1")).await.is(201, "");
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
                assert_eq!(site.ask(method, path, headers, None).await.status, status, "{method} {path} {headers:?}");
            }
        }
    }
    // Section 13.2.1: a request that fails anyway keeps its status.
    site.ask("GET", "/kv/missing", &[("If-Match", "*")], None).await.is(404, "not-found");

    let body = br#"{"entries":[{"key":"a","json":2}]}"#;
    for (method, path) in [("PUT", "/doc/a"), ("PATCH", "/doc/a/b"), ("DELETE", "/doc/a"), ("POST", "/batch/put")] {
        for name in ["If-Match", "If-None-Match"] {
            site.ask(method, path, &[JSON, (name, "*")], Some(body)).await.is(501, "no-preconditions");
        }
    }
    assert_eq!(site.get("/doc/a").await.body, b"1");
    cluster.check_events();
}

#[tokio::test]
async fn every_json_route_ignores_a_byte_order_mark() {
    let (cluster, sites) = three("http-bom").await;
    let site = &sites[0];
    for (method, path, body, status, key) in [
        ("PUT", "/kv/a", r#"{"n":1}"#, 201, "a"),
        ("PUT", "/doc/b", r#"{"n":0,"n":1}"#, 201, "b"),
        ("PUT", "/doc/c/n", "1", 201, "c"),
        ("PATCH", "/doc/d", r#"{"n":1}"#, 204, "d"),
        ("PATCH", "/doc/e/n", "1", 204, "e"),
        ("POST", "/batch/put", r#"{"entries":[{"key":"f","json":{"n":1}}]}"#, 200, "f"),
        ("POST", "/batch/get", r#"{"keys":["f"]}"#, 200, "f"),
    ] {
        site.send_json(method, path, &format!("\u{feff}{body}")).await.is(status, "");
        assert_eq!(site.get(&format!("/doc/{key}")).await.json(), json!({"n": 1}), "{method} {path}");
    }
    site.put("/kv/bytes", "\u{feff}1").await.is(201, "");
    assert_eq!(site.get("/kv/bytes").await.body, "\u{feff}1".as_bytes());
    cluster.check_events();
}

#[tokio::test]
async fn malformed_paths_and_batches_change_nothing() {
    let (cluster, sites) = three("http-malformed").await;
    let site = &sites[0];
    site.send_json("PUT", "/doc/a", r#"{"b":1}"#).await.is(201, "");
    for path in ["/doc/a/", "/doc/a//b", "/doc//a", "/doc/a/b/", "/doc/a/%", "/doc/a/%FF", "/doc/a?path=b"] {
        for method in ["PUT", "PATCH", "DELETE"] {
            site.send_json(method, path, "2").await.is(400, "");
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
        site.send_json("POST", "/batch/put", body).await.is(400, "bad-body");
    }
    let nested = site.send_json("POST", "/batch/get", r#"{"keys":["a",["user"]]}"#).await;
    says(nested.is(400, "bad-body").json()["detail"].as_str().unwrap(), &["entry 2"]);
    assert_eq!(site.get("/doc/a").await.json(), json!({"b": 1}));
    assert_eq!(site.get("/keys").await.json()["keys"], json!(["a"]));
    cluster.check_events();
}

#[tokio::test]
async fn the_batch_response_limit_counts_escapes() {
    let (cluster, sites) = three("http-batch-limit").await;
    sites[0].put("/kv/zeros", &"\0".repeat(1 << 20)).await.is(201, "");
    let response = sites[0].send_json("POST", "/batch/get?deadline=60000", &json!({"keys": vec!["zeros"; 4]}).to_string()).await;
    assert!(response.body.len() <= BATCH_ANSWER_BYTES_MAX, "{} bytes", response.body.len());
    let results = response.json()["results"].take();
    let count = |status: u16| results.as_array().unwrap().iter().filter(|result| result["status"] == status).count();
    assert_eq!((count(200), count(413)), (2, 2));
    cluster.check_events();
}
