//! `POST /changes`.

use super::{delete_unlogged, form, start};
use crate::harness::http::{Endpoint, Request, Response, begin};
use crate::harness::{Cluster, TIMEOUT, machine, until};
use serde_json::{Value, json};
use std::io::Write;
use std::net::Shutdown;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

async fn post(http: &Endpoint, body: &Value) -> Response {
    http.send_json("POST", "/changes", &body.to_string()).await
}

/// Requests pages until one has `as_of`, and returns their events by key. The cursor in `request` advances.
async fn catch_up(http: &Endpoint, target: &str, request: &mut Value) -> Vec<Value> {
    let mut events = Vec::new();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        assert!(Instant::now() < deadline, "no page has as_of");
        let page = http.send_json("POST", target, &request.to_string()).await.ok().json();
        events.extend(page["events"].as_array().unwrap().clone());
        request["cursor"] = page["cursor"].clone();
        if page["as_of"].is_u64() {
            events.sort_by_key(|event| event["key"].to_string());
            return events;
        }
    }
}

#[tokio::test]
async fn events_are_batch_results_and_only_a_cursor_of_the_same_feed_is_continued() {
    let (mut cluster, db) = start("changes-http", 1).await;
    let http = cluster.peers[0].http();
    let context = db.put("a:siblings", "first").returning_context().await.unwrap();
    for value in ["left", "right"] {
        db.put("a:siblings", value).context(&context).await.unwrap();
    }
    db.put_stream("a:large", &vec![7; (1 << 20) + 1][..]).await.unwrap();
    db.put_json(b"a:\xff", &json!({"n": 1})).await.unwrap();

    let mut request = json!({"prefix": "a:", "cursor": null, "limit": 2, "wait": 0});
    let keys = json!({"keys": ["a:large", "a:siblings", {"base64": "YTr/"}]}).to_string();
    for query in ["?lww", ""] {
        request["cursor"] = Value::Null;
        let read = http.send_json("POST", &format!("/batch/get{query}"), &keys).await.ok().json();
        assert_eq!(json!(catch_up(&http, &format!("/changes{query}"), &mut request).await), read["results"]);
    }

    let mut from_now = json!({"prefix": "a:", "from_now": true, "wait": 0});
    assert_eq!(catch_up(&http, "/changes", &mut from_now).await, [] as [Value; 0]);

    db.delete("a:large").await.unwrap();
    assert_eq!(catch_up(&http, "/changes", &mut from_now).await, [json!({"key": "a:large", "status": 404})]);
    db.put("a:lease", "x").ttl(Duration::from_secs(600)).await.unwrap();
    request["refresh"] = json!(["a:missing"]);
    let announcing = post(&http, &request).await.ok().json();
    request = json!({"prefix": "a:", "cursor": announcing["cursor"], "wait": 0});
    let events = catch_up(&http, "/changes", &mut request).await;
    assert_eq!([&events[0], &events[2]], [&json!({"key": "a:large", "status": 404}), &json!({"key": "a:missing", "status": 404})]);
    assert!(events[1]["expiry_ms"].as_u64() > announcing["time_ms"].as_u64(), "{events:?}");

    let cursor = request["cursor"].as_str().unwrap();
    let forged = format!("{}{}{}", &cursor[..8], if &cursor[8..9] == "A" { "B" } else { "A" }, &cursor[9..]);
    for (body, kind) in [
        (json!({"prefix": "a:", "cursor": forged}), "bad-request"),
        (json!({"prefix": "a:", "cursor": cursor[..24]}), "bad-request"),
        (json!({"prefix": "a:", "cursor": "?"}), "bad-body"),
        (json!({"prefix": "a", "cursor": cursor}), "bad-request"),
        (json!({"key": "a:", "cursor": cursor}), "bad-request"),
        (json!({"prefix": "a:", "key": "a:"}), "bad-body"),
        (json!({}), "bad-body"),
        (json!({"key": ""}), "bad-key"),
        (json!({"key": "a", "wait": 61}), "bad-request"),
        (json!({"key": "a", "wait": u32::MAX}), "bad-request"),
        (json!({"key": "a", "limit": 0}), "bad-request"),
        (json!({"key": "a", "refresh": ["b"]}), "bad-request"),
    ] {
        post(&http, &body).await.assert_status(400, kind);
    }

    delete_unlogged(&mut cluster, "a:lease").await;
    post(&http, &request).await.assert_status(410, "cursor-gone");
    cluster.check_events();
}

#[tokio::test]
async fn half_of_the_connections_may_wait_until_they_leave_or_a_change_or_a_shutdown_comes() {
    /// With so few descriptors, a frontend takes 64 connections.
    const WRAPPER: [&str; 3] = ["sh", "-c", r#"ulimit -n 256 && exec "$0" "$@""#];
    const WAITING_MAX: usize = 32;

    let mut cluster = Cluster::new("changes-waits", 1);
    cluster.peers[0].wrapper = WRAPPER.map(String::from).into();
    let (mut cluster, _) = form(cluster).await;
    let http = cluster.peers[0].http();
    let mut request = json!({"key": "a", "wait": 60});

    catch_up(&http, "/changes", &mut request).await;
    let wait = Request::new("POST /changes").header("Host", "localhost").header("Content-Type", "application/json");
    let wait = wait.body(request.to_string());
    let mut leaving = Vec::from_iter((0..=WAITING_MAX).map(|_| begin(&http.0, &wait)));
    let has_response = |socket: &std::net::TcpStream| {
        socket.set_nonblocking(true).unwrap();
        let has_response = socket.peek(&mut [0]).is_ok();
        socket.set_nonblocking(false).unwrap();
        has_response
    };
    let refused = until("a refusal", async || leaving.iter().position(has_response)).await;
    Response::read(&mut leaving.remove(refused)).unwrap().assert_status(503, "overloaded");
    // The peer cannot tell this from a close. The waits below need every place that these have had.
    for mut socket in leaving {
        socket.shutdown(Shutdown::Write).unwrap();
        socket.set_read_timeout(Some(TIMEOUT / 2)).unwrap();
        assert_eq!(Response::read(&mut socket).unwrap().ok().json()["events"], json!([]));
    }

    for stops in [false, true] {
        if stops {
            catch_up(&http, "/changes", &mut request).await;
        }
        let mut waiting = JoinSet::new();
        for _ in 0..=WAITING_MAX {
            let (http, request) = (http.clone(), request.clone());
            waiting.spawn(async move { post(&http, &request).await });
        }
        waiting.join_next().await.unwrap().unwrap().assert_status(503, "overloaded");
        post(&http, &json!({"key": "a", "wait": 0})).await.ok();

        let responses = if stops {
            // A shutdown that waited for these requests would reach its deadline, and refuse the write that ends after them.
            let mut write = begin(&http.0, &Request::new("PUT /kv/b").header("Content-Length", 1).header("Expect", "100-continue"));
            assert_eq!(Response::read_head(&mut write).unwrap().status, 100);
            let (status, responses) = tokio::join!(cluster.peers[0].stop(), async {
                let responses = waiting.join_all().await;
                write.write_all(b"1").unwrap();
                Response::read(&mut write).unwrap().ok();
                responses
            });
            assert!(status.success());
            responses
        } else {
            http.put("/kv/a", "1").await.ok();
            waiting.join_all().await
        };
        for response in responses {
            assert!(response.status == 200 || (stops && response.status == 503), "{response:?}");
        }
    }
    cluster.check_events();
}

#[tokio::test]
async fn consumers_that_pause_make_nobody_wait_for_memory() {
    const KEYS: usize = 200;
    machine::reserve_a_core();
    let (cluster, db) = form(Cluster::new("changes-unread", 1).flags(&["--memory", "128MiB"])).await;
    let http = cluster.peers[0].http();
    // JSON needs six bytes for each of these, so a full page has 6 MB.
    for number in 0..KEYS {
        db.put(format!("a:{number}"), "\u{1}".repeat(5_000)).await.unwrap();
    }
    db.put("large", "x".repeat(900_000)).await.unwrap();

    let announcing = post(&http, &json!({"prefix": "a:"})).await.ok().json();
    let body = json!({"prefix": "a:", "cursor": announcing["cursor"]}).to_string();
    let request = Request::new("POST /changes").header("Host", "localhost").header("Content-Type", "application/json").body(body);
    let paused = Vec::from_iter((0..30).map(|_| {
        let socket = begin(&http.0, &request);
        socket.peek(&mut [0]).expect("a response begins");
        socket
    }));

    assert_eq!(catch_up(&http, "/changes", &mut json!({"prefix": "a:", "wait": 0})).await.len(), KEYS);
    assert_eq!(http.get("/kv/large").await.ok().body.len(), 900_000);
    // A request that had waited for memory would have disconnected some of them.
    let counts = Vec::from_iter(
        paused.into_iter().map(|mut socket| Response::read(&mut socket).unwrap().json()["events"].as_array().unwrap().len()),
    );
    assert!(counts.contains(&KEYS) && counts.iter().any(|count| (1..KEYS).contains(count)), "{counts:?}");
    cluster.peers[0].assert_peak_memory_below(128 << 20);
}
