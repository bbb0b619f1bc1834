//! Large values.

use crate::harness::http::{Endpoint, JSON, Request, Response, begin};
use crate::harness::process::run;
use crate::harness::{Cluster, Frontend, assert_contains, machine, put, tools, until};
use henge::message::{Body, Typed};
use serde_json::json;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use twox_hash::XxHash3_64;

const LENGTH: usize = 1_300_000;

/// Its period does not divide the chunk size, so misplaced chunks show.
fn data(seed: usize) -> Vec<u8> {
    (seed..seed + LENGTH).map(|index| (index % 251) as u8).collect()
}

fn checksum(data: &[u8]) -> String {
    format!("xxh3={:016x}", XxHash3_64::oneshot(data))
}

#[tokio::test]
async fn large_values_share_the_routes_of_small_ones() {
    let cluster = Cluster::new("http-objects", 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let [one, other] = [&endpoints[0], &endpoints[1]];
    check_small_chunked_body_is_no_stream(one).await;
    check_headers_and_ranges(one, other).await;
    check_refusals(one).await;
    check_siblings(one, other).await;
    check_types(one, &cluster).await;
    if tools::available("curl", &["--version"]) {
        check_curl(one, cluster.folder.path()).await;
    }
    one.request("DELETE", "/kv/film.mp4", &[], None).await.assert_status(204, "");
    other.get("/kv/film.mp4").await.assert_status(404, "not-found");
    until("the object to expire", async || (other.get("/kv/brief").await.status == 404).then_some(())).await;
    assert!(one.get("/status").await.json()["objects"]["pending_bytes"].is_u64());
    cluster.check_events();
}

#[tokio::test]
async fn a_paused_reader_is_served_until_connections_run_short() {
    let mut cluster = Cluster::new("http-paused", 1).serving(&[Frontend::Http]);
    // This leaves the listener 64 connections.
    cluster.peers[0].wrapper = ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"].map(Into::into).into();
    let cluster = cluster.form().await;
    let endpoint = cluster.peers[0].http();

    let value = "x".repeat(1_000_000);
    endpoint.put("/kv/k", &value).await.assert_status(201, "");
    let connect = async || TcpStream::connect(&endpoint.0).await.unwrap();
    let until_metric = async |line: &str| {
        until(line, async || endpoint.metrics().await.contains(line).then_some(())).await;
    };
    let is_complete = async |mut socket: TcpStream| {
        let mut received = Vec::new();
        socket.read_to_end(&mut received).await.is_ok() && received.ends_with(value.as_bytes())
    };

    let request = Request::new("GET /kv/k").header("Connection", "close").encode();
    let mut first = connect().await;
    let mut second = connect().await;
    first.write_all(&request).await.unwrap();
    second.write_all(&request).await.unwrap();
    until_metric("henge_buffer_bytes{class=\"responses\"} 2000000").await;
    // A response is overdue after 10 s.
    tokio::time::sleep(Duration::from_millis(10_500)).await;
    assert!(is_complete(first).await);

    let mut others = Vec::new();
    for _ in 0..50 {
        others.push(connect().await);
    }
    until_metric("henge_buffer_bytes{class=\"responses\"} 0").await;
    assert!(!is_complete(second).await);
}

#[tokio::test]
async fn readers_that_pause_stay_within_the_memory() {
    const READERS: u64 = 30;
    machine::reserve_a_core();
    let cluster = Cluster::new("http-unread", 1).serving(&[Frontend::Http]).flags(&["--memory", "128MiB"]).form().await;
    let peer = &cluster.peers[0];
    // JSON needs six bytes for each of these.
    peer.http().put("/kv/k", &"\u{1}".repeat(1_000_000)).await.assert_status(201, "");

    let reads = async || peer.status().await.unwrap().member.requests.gets;
    let before = reads().await;
    let readers =
        Vec::from_iter((0..READERS).map(|_| begin(&peer.http().0, &Request::new("GET /keys?values").header("Host", "localhost"))));
    until("each page has been read", async || (reads().await >= before + READERS).then_some(())).await;
    drop(readers);

    assert_eq!(peer.http().get("/keys?values").await.json()["keys"], json!(["k"]));
    peer.assert_peak_memory_below(128 << 20);
}

async fn check_small_chunked_body_is_no_stream(one: &Endpoint) {
    let head = Request::new("PUT /kv/small").header("Transfer-Encoding", "chunked").header("Expect", "100-continue");
    let mut socket = begin(&one.0, &head);
    assert_eq!(Response::read_head(&mut socket).unwrap().status, 100);
    assert_contains(&one.metrics().await, &["henge_streams 0"]);
}

async fn check_headers_and_ranges(one: &Endpoint, other: &Endpoint) {
    let (path, film) = ("/kv/film.mp4", data(0));
    let brief = one.request("PUT", "/kv/brief?ttl=1&w=2&receipt", &[], Some(&film)).await;
    assert_eq!(brief.assert_status(201, "").json()["key"], "brief");
    let stored = one.request("PUT", path, &[("Henge-Checksum", &checksum(&film))], Some(&film)).await;
    assert_eq!(stored.assert_status(201, "").header("henge-checksum"), Some(checksum(&film).as_str()));
    for method in ["GET", "HEAD"] {
        let found = other.request(method, path, &[], None).await;
        assert!(found.status == 200 && (method == "HEAD" || found.body == film));
        for (name, value) in [
            ("etag", stored.etag()),
            ("henge-checksum", &checksum(&film)),
            ("content-length", "1300000"),
            ("content-type", "video/mp4"),
            ("accept-ranges", "bytes"),
            ("content-security-policy", "default-src 'none'; media-src 'self'; sandbox allow-same-origin"),
        ] {
            assert_eq!(found.header(name), Some(value), "{method} {name}");
        }
    }
    let range = ("Range", "bytes=523250-523269");
    let part = other.request("GET", path, &[range, ("If-Range", stored.etag())], None).await;
    assert_eq!(part.assert_status(206, "").header("content-range"), Some("bytes 523250-523269/1300000"));
    assert_eq!(part.body, film[523_250..523_270]);
    assert_eq!(other.request("GET", path, &[range, ("If-Range", "\"old\"")], None).await.status, 200);
    other.request("GET", path, &[("Range", "bytes=1300000-")], None).await.assert_status(416, "range-not-satisfiable");
    other.request("GET", path, &[("If-None-Match", stored.etag())], None).await.assert_status(304, "");
    assert_eq!(
        other.get("/kv/film%2Emp4?redirect&lww").await.assert_status(307, "").header("location"),
        Some("/kv/film%2Emp4?lww")
    );
}

async fn check_refusals(one: &Endpoint) {
    // No body is sent, and the first response must be the final one.
    for (query, header, status, kind) in [
        ("", ("If-None-Match", "*"), 412, "precondition-failed"),
        ("?w=all", ("Accept", "*/*"), 400, "bad-query"),
        ("", ("Content-Range", "bytes 1-1300000/1300001"), 400, "bad-header"),
        ("", ("Content-Type", "video"), 400, "bad-header"),
        ("", ("Henge-Checksum", "md5=0"), 400, "bad-header"),
        ("", ("Henge-Context", "AAEC"), 400, "bad-context"),
    ] {
        let head = Request::new(&format!("PUT /kv/film.mp4{query}")).header("Content-Length", LENGTH);
        one.send(head.headers(&[("Expect", "100-continue"), header])).await.assert_status(status, kind);
    }
    for body in [data(1), b"small".to_vec()] {
        one.request("PUT", "/kv/film.mp4", &[("Henge-Checksum", &checksum(b""))], Some(&body))
            .await
            .assert_status(400, "bad-request");
    }
    let chunks = [format!("{LENGTH:x}\r\n").as_bytes(), &data(1), b"\r\nno size\r\n"].concat();
    let broken = Request::new("PUT /kv/film.mp4").header("Transfer-Encoding", "chunked").body(chunks);
    one.send_unchanged(broken).await.assert_status(400, "bad-body");
    assert!(one.get("/kv/film.mp4").await.body == data(0));
}

async fn check_siblings(one: &Endpoint, other: &Endpoint) {
    let base = one.request("PUT", "/kv/both", &[], Some(&data(0))).await;
    for seed in [1, 2] {
        one.request("PUT", "/kv/both", &[("Henge-Context", base.context())], Some(&data(seed))).await.assert_status(201, "");
    }
    let siblings = other.get("/kv/both").await;
    let mut bodies = Vec::new();
    for value in siblings.assert_status(300, "").json()["conflicts"][0]["values"].as_array().unwrap() {
        let id = value["object"]["id"].as_str().unwrap();
        let body = other.get(&format!("/kv/both?object={id}")).await.body;
        assert_eq!(*value, json!({"object": {"id": id, "length": LENGTH, "checksum": checksum(&body)}}));
        bodies.push(body);
    }
    bodies.sort();
    assert!(bodies == [data(1), data(2)]);
    other.get("/kv/both?object=0").await.assert_status(404, "not-found");
    one.request("PUT", "/kv/both", &[("If-Match", siblings.etag())], Some(&data(3))).await.assert_status(204, "");
    let batch = other.send_json("POST", "/batch/get", r#"{"keys":["both"]}"#).await.json();
    assert_eq!(batch["results"][0]["kind"], "object");
    assert_eq!(batch["results"][0]["value"]["object"]["checksum"], checksum(&data(3)));
}

async fn check_types(one: &Endpoint, cluster: &Cluster) {
    // The second is large only together with its type.
    for (header, body) in [(JSON, format!("[{}]", " ".repeat(LENGTH))), (("Content-Type", "text/html"), "x".repeat(1 << 20))] {
        one.request("PUT", "/kv/typed.mp4", &[header], Some(body.as_bytes())).await.assert_status(201, "");
        let found = one.get("/kv/typed.mp4").await;
        assert!(found.body == body.as_bytes());
        assert_eq!(found.header("content-type"), Some(header.1));
        assert_eq!(found.header("content-security-policy"), Some("default-src 'none'; sandbox"));
        let problem = one.get("/doc/typed.mp4").await.assert_status(409, "not-a-document").json();
        assert_contains(problem["detail"].as_str().unwrap(), &["large object"]);
    }
    one.put("/kv/small.mp4", "x").await.assert_status(201, "");
    assert_eq!(one.get("/kv/small.mp4").await.header("content-type"), Some("application/octet-stream"));

    let with_line_break = Typed::from_packed("\x07a/b\r\n;c".into()).unwrap();
    let refusal = cluster.client().await.put(put("broken", Body::Typed(with_line_break))).await.unwrap_err();
    assert_contains(&refusal.to_string(), &["not a valid content type"]);
}

async fn check_curl(one: &Endpoint, folder: &Path) {
    std::fs::write(folder.join("file"), data(4)).unwrap();
    let script = r#"
        status() { curl -s -w '%{http_code} ' "$@"; }
        status -T file "$URL"
        status -o copy "$URL"; cmp file copy
        status -o problem -T - "$URL?w=all" < file
        status -T - "$URL" < file
        status -r 0-599999 -o copy "$URL"
        status -L -C - -o copy "$URL?redirect"; cmp file copy
    "#;
    let url = format!("http://{}/kv/file", one.0);
    let output = run(Command::new("bash").args(["-ec", script]).env("URL", url).current_dir(folder)).await;
    assert_eq!((output.code, output.stdout.as_str()), (Some(0), "201 200 400 201 206 206 "), "{}", output.stderr);
}

#[tokio::test]
async fn a_checksum_in_a_trailer_is_verified() {
    let cluster = Cluster::new("http-trailers", 3).serving(&[Frontend::Http]).form().await;
    let one = cluster.peers[0].http();
    for (path, headers, body) in
        [("/kv/small", &[][..], b"small".to_vec()), ("/kv/large", &[], data(0)), ("/doc/d", &[JSON], b"1".to_vec())]
    {
        let right = checksum(&body);
        let wrong = checksum(b"other");
        let with_trailer =
            |sum: &str| Request::new(&format!("PUT {path}")).headers(headers).chunked(&[&body], &[("Henge-Checksum", sum)]);

        for request in [
            with_trailer(&wrong),
            with_trailer("md5=0"),
            with_trailer(&wrong).header("Henge-Checksum", &right),
            with_trailer(&right).header("Henge-Checksum", &wrong),
        ] {
            one.send(request).await.assert_status(400, "");
            one.get(path).await.assert_status(404, "not-found");
        }

        one.send(with_trailer(&right)).await.assert_status(201, "");
        assert!(one.get(path).await.body == body);
    }
    cluster.check_events();
}
