//! Requests that would take more than their share of a peer's memory or time.

use super::frontends::run;
use crate::harness::http::{Response, begin};
use crate::harness::s3::{Credentials, Request, S3, pattern};
use crate::harness::{Cluster, Frontend, machine};
use std::io::Read;
use std::net::TcpStream;

fn deletion(objects: &[String]) -> Request {
    Request::new("POST /bucket?delete=").body(format!("<Delete><Object>{}</Object></Delete>", objects.join("</Object><Object>")))
}

/// Sends a request, and reads only the head of its response.
fn read_status(s3: &S3, request: Request) -> (u16, TcpStream) {
    let mut socket = begin(&s3.address, &request.signed(&s3.credentials));
    (Response::read_head(&mut socket).unwrap().status, socket)
}

#[tokio::test]
async fn oversized_parts_of_a_request_are_refused_and_not_repeated() {
    let cluster = Cluster::new("s3-oversized", 1).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    let s3 = &clients[0];
    s3.call("PUT /bucket").ok();
    s3.call("PUT /bucket/key").ok();

    let long = "\"".repeat(4_000_000);
    let after_key = |object| deletion(&["<Key>key</Key>".into(), object]);
    let preflight = Request::new("OPTIONS /bucket").header("origin", "a").header("access-control-request-method", "GET");
    for (request, expected) in [
        (after_key(format!("<Key>{long}</Key>")), "400 KeyTooLongError"),
        (after_key(format!("<Key>a</Key><VersionId>{long}</VersionId>")), "400 MalformedXML"),
        (after_key(format!("<Key>a</Key><ETag>{long}</ETag>")), "400 MalformedXML"),
        (Request::new(&format!("GET /bucket/key?{}", ["a="; 2_000].join("&"))), "400 InvalidURI"),
        (Request::new("DELETE /bucket?x-id=DeleteObject"), "400 InvalidRequest"),
        (preflight.header("access-control-request-headers", ["a"; 101].join(",")), "400 BadRequest"),
    ] {
        let response = s3.send(request);
        assert_eq!(response.outcome(), expected);
        assert!(response.body.len() < 1_000);
    }
    s3.call("GET /bucket/key").ok();
}

#[tokio::test]
async fn only_a_writer_may_send_a_large_document() {
    let cluster = Cluster::new("s3-documents", 1).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    clients[0].call("PUT /bucket").ok();
    let upload = clients[0].begin_upload("/bucket/dir/key", &[]);

    for (rights, expected) in [("read", 403), ("write", 100)] {
        let created = run(&cluster, &["token", "create", rights, "--rights", rights, "--prefix", "bucket/dir/", "--s3"]).await;
        let s3 = S3::of(&cluster.peers[0], Credentials::parse(&created));
        for target in ["/bucket?delete=", &upload] {
            let request =
                Request::new(&format!("POST {target}")).header("content-length", 1 << 20).header("expect", "100-continue");
            assert_eq!(read_status(&s3, request).0, expected, "{rights} {target}");
        }
        assert_eq!(s3.send(deletion(&["<Key>key</Key>".into()])).outcome(), "200 AccessDenied");
    }
}

#[tokio::test]
async fn responses_wait_for_memory_and_evict_paused_readers() {
    let cluster =
        Cluster::new("s3-responses", 1).serving(&[Frontend::S3, Frontend::Http]).flags(&["--memory", "128MiB"]).form().await;
    let clients = S3::clients(&cluster).await;
    let s3 = &clients[0];
    s3.call("PUT /bucket").ok();
    let data = pattern(1 << 20, 0);
    cluster.peers[0].http().send(Request::new("PUT /kv/bucket/foreign").body(&data[..])).await.ok();
    s3.send(Request::new("PUT /bucket/streamed").body(&data[..])).ok();

    std::thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| assert!(s3.call("GET /bucket/foreign").body == data));
        }
    });

    // The memory for responses holds 32 of these.
    let mut paused = Vec::new();
    for _ in 0..34 {
        let (status, socket) = read_status(s3, Request::new("GET /bucket/foreign"));
        assert_eq!(status, 200);
        paused.push(socket);

        assert_eq!(s3.call("GET /bucket").fields("Key"), ["foreign", "streamed"]);
        assert!(s3.call("GET /bucket/streamed").body == data);
    }
    assert!(paused[0].read_exact(&mut vec![0; data.len()]).is_err());
}

#[tokio::test]
async fn more_listings_than_may_run_at_once_all_finish() {
    let cluster =
        Cluster::new("s3-listings", 1).serving(&[Frontend::S3, Frontend::Http]).flags(&["--memory", "256MiB"]).form().await;
    let clients = S3::clients(&cluster).await;
    clients[0].call("PUT /bucket").ok();
    for name in ["a", "b", "c"] {
        cluster.peers[0].http().send(Request::new(&format!("PUT /kv/bucket/{name}")).body(name)).await.ok();
    }

    std::thread::scope(|scope| {
        for _ in 0..100 {
            scope.spawn(|| assert_eq!(clients[0].call("GET /bucket").fields("Key"), ["a", "b", "c"]));
        }
    });
}

#[tokio::test]
async fn more_copies_than_may_hold_their_source_all_finish() {
    let cluster =
        Cluster::new("s3-copy-sources", 1).serving(&[Frontend::S3, Frontend::Http]).flags(&["--memory", "256MiB"]).form().await;
    let clients = S3::clients(&cluster).await;
    let s3 = &clients[0];
    s3.call("PUT /bucket").ok();
    let data = pattern(100 << 10, 0);
    cluster.peers[0].http().send(Request::new("PUT /kv/bucket/foreign").body(&data[..])).await.ok();

    std::thread::scope(|scope| {
        for number in 0..80 {
            let copy = Request::new(&format!("PUT /bucket/copy-{number}")).header("x-amz-copy-source", "bucket/foreign");
            scope.spawn(move || s3.send(copy).ok());
        }
    });
    assert_eq!(s3.call("GET /bucket").fields("Size"), ["102400"; 81]);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn conditional_writes_of_a_large_value_stay_within_the_memory_limit() {
    machine::reserve_a_core();
    let cluster =
        Cluster::new("s3-if-match", 1).serving(&[Frontend::S3, Frontend::Http]).flags(&["--memory", "512MiB"]).form().await;
    let clients = S3::clients(&cluster).await;
    clients[0].call("PUT /bucket").ok();
    cluster.peers[0].http().send(Request::new("PUT /kv/bucket/foreign").body(&pattern(1 << 20, 0)[..])).await.ok();

    let request = Request::new("DELETE /bucket/foreign").header("if-match", "\"00\"").signed(&clients[0].credentials);
    let sockets = Vec::from_iter((0..400).map(|_| begin(&clients[0].address, &request)));
    for mut socket in sockets {
        assert_eq!(Response::read_head(&mut socket).unwrap().status, 412);
    }
    cluster.peers[0].assert_peak_memory_below(512 << 20);
}
