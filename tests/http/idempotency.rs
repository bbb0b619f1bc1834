//! Writes that are repeated with an `Idempotency-Key`.

use crate::harness::http::{Endpoint, JSON, Request, Response};
use crate::harness::{Cluster, Frontend};
use serde_json::json;
use std::collections::BTreeSet;

/// A route as the OpenAPI description names it, a request for it, its body, and its status.
const WRITES: &[(&str, &str, &str, u16)] = &[
    ("/kv/{key}", "PUT /kv/k", r#"{"list":[1,2,3]}"#, 201),
    ("/kv/{key}", "PUT /kv/k?w=all", "1", 201),
    ("/kv/{key}", "PUT /kv/k", "LARGE", 201),
    ("/kv/{key}", "PATCH /kv/k?expire=600", "", 204),
    ("/kv/{key}", "DELETE /kv/k", "", 204),
    ("/doc/{key}", "PUT /doc/k", "2", 201),
    ("/doc/{key}", "PATCH /doc/k?return", r#"{"a":1}"#, 200),
    ("/doc/{key}", "PATCH /doc/k?if=later+exists", r#"{"a":1}"#, 412),
    ("/doc/{key}", "POST /doc/k?path=n&w=one", r#"{"increment":1}"#, 204),
    ("/doc/{key}", "DELETE /doc/k", "", 204),
    ("/doc/{key}/{path}", "PUT /doc/k/a", "3", 201),
    ("/doc/{key}/{path}", "PATCH /doc/k/a", r#"{"b":1}"#, 204),
    ("/doc/{key}/{path}", "POST /doc/k/list?return", r#"{"append":["WIDE"]}"#, 200),
    ("/doc/{key}/{path}", "DELETE /doc/k/list/0", "", 204),
    ("/keys", "DELETE /keys?prefix=k", "", 200),
    ("/batch/put", "POST /batch/put", r#"{"entries":[{"key":"k","json":4}]}"#, 200),
    ("/batch/delete", "POST /batch/delete", r#"{"entries":[{"key":"k"}]}"#, 200),
    ("/transact", "POST /transact", r#"{"operations":[{"key":"k","path":"n","increment":1,"return":true}]}"#, 200),
];

async fn send(http: &Endpoint, line: &str, body: &str, key: &str) -> Response {
    let body = body.replace("LARGE", &"1".repeat(1_100_000)).replace("WIDE", &"w".repeat(10_000));
    let mut response = http.send(Request::new(line).headers(&[JSON]).header("Idempotency-Key", key).body(body)).await;
    response.headers.remove("date");
    response
}

#[tokio::test]
async fn every_write_runs_once_and_repeats_its_response_after_a_failover() {
    let mut cluster = Cluster::new("http-idempotency", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    check_all_routes_are_listed(&endpoints[0]).await;
    check_bodies(&endpoints[0]).await;
    check_oversized_reply(&endpoints[0]).await;
    check_wide_document(&endpoints[0]).await;

    let mut responses = Vec::new();
    for (number, (_, line, body, status)) in WRITES.iter().enumerate() {
        endpoints[0].call("PUT /doc/k", r#"{"list":[1,2,3]}"#, 201).await;
        responses.push(send(&endpoints[0], line, body, &number.to_string()).await);
        assert_eq!(responses[number].status, *status, "{line}: {:?}", responses[number]);
    }

    cluster.peers[0].kill().await;
    cluster.linked().await;
    let later = json!({"later": true, "list": [1, 2]});
    endpoints[1].call("PUT /doc/k", &later.to_string(), 201).await;
    for (number, ((_, line, body, _), first)) in WRITES.iter().zip(responses).enumerate() {
        let again = send(&endpoints[1 + number % 2], line, body, &format!("\"{number}\"")).await;
        assert_eq!((again.status, &again.headers, &again.body), (first.status, &first.headers, &first.body), "{line}");

        // Another key of the store is in another partition.
        send(&endpoints[1], "DELETE /kv/other", "", &number.to_string()).await.assert_status(422, "idempotency-key-reused");
        if !body.is_empty() {
            let other = body.replace("LARGE", &"2".repeat(1_099_999)) + " ";
            send(&endpoints[1], line, &other, &number.to_string()).await.assert_status(422, "idempotency-key-reused");
        }
    }
    assert_eq!(endpoints[2].get("/doc/k").await.json(), later);
    assert_eq!(endpoints[2].get("/keys").await.json()["keys"], json!(["k"]));

    send(&endpoints[1], "DELETE /kv/k", "", &"x".repeat(256)).await.assert_status(400, "bad-header");
    send(&endpoints[1], "POST /doc/k/n?w=all", r#"{"increment":1}"#, "all").await.assert_status(400, "bad-query");
    let most = json!({"operations": vec![json!({"key": "n", "increment": 1}); 256]}).to_string();
    assert_eq!(send(&endpoints[1], "POST /transact", &most, "most").await.ok().json()["results"][255]["sum"], 256);
    cluster.check_events();
}

async fn check_bodies(http: &Endpoint) {
    let put = |key: &str| Request::new("PUT /kv/k").header("Idempotency-Key", key);
    let lease = || put("lease").header("If-None-Match", "*");
    http.send(lease().chunked(&[b"a", b"b"], &[])).await.assert_status(201, "");
    http.send(lease().body("ab")).await.assert_status(201, "");

    for _ in 0..2 {
        send(http, "PATCH /doc/k/a", "1", "bytes").await.assert_status(409, "not-a-document");
    }

    let large = || put("damaged").body(vec![0; 1_100_000]);
    assert_eq!(http.send(large().header("Henge-Checksum", "xxh3=0000000000000000")).await.status, 400);
    http.send(large()).await.assert_status(201, "");
}

/// No repetition could get that reply, so the first attempt must not write.
async fn check_oversized_reply(http: &Endpoint) {
    http.call("PUT /doc/k", &json!({"n": 0, "text": "x".repeat(600_000)}).to_string(), 201).await;
    let increment = json!({"key": "k", "path": "n", "increment": 1});
    let read = json!({"key": "k", "return": true});
    for _ in 0..2 {
        let twice = json!({"operations": [increment, read, read]}).to_string();
        send(http, "POST /transact", &twice, "oversized").await.assert_status(413, "too-large");
        let once = json!({"operations": [increment, read]}).to_string();
        assert_eq!(send(http, "POST /transact", &once, "fitting").await.ok().json()["results"][1]["value"]["n"], 1);
    }
    assert_eq!(http.get("/doc/k/n").await.json(), 1);
}

/// The dots of what it writes and replaces exceed the size of a record.
async fn check_wide_document(http: &Endpoint) {
    let wide = serde_json::Value::from_iter((0..30_000).map(|number| (number.to_string(), 0))).to_string();
    http.call("PUT /doc/k", &wide, 201).await;
    let first = send(http, "PUT /doc/k", &wide, "wide").await;
    let again = send(http, "PUT /doc/k", &wide, "wide").await;
    assert_eq!((first.status, again.status, first.headers), (201, 201, again.headers));
}

async fn check_all_routes_are_listed(http: &Endpoint) {
    let description = http.get("/openapi.json").await.json();
    let mut routes = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let writes = ["put", "patch", "post", "delete"].into_iter().filter(|method| methods.get(method).is_some());
        routes.extend(
            writes.filter(|_| path != "/batch/get" && path != "/changes").map(|method| (path.clone(), method.to_uppercase())),
        );
    }
    let listed = WRITES.iter().map(|(route, line, ..)| (route.to_string(), line.split(' ').next().unwrap().to_string()));
    assert_eq!(routes, listed.collect());
}
