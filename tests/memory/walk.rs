//! Many clients send each request of each frontend, for long keys and large and mixed values, and then stop reading. The peers' data
//! stays within the least `--memory`, and they keep their links. There are five, so that some requests are forwarded.
//!
//! The requests come from the table of the security tests, which lacks none, and from the Redis ports' own tables of commands.
//! [`heavy_loads`] adds larger forms of those that can grow.

use super::{assert_buffers_return, assert_links_kept, form};
use crate::harness::http::{JSON, Request};
use crate::harness::s3::S3;
use crate::harness::{Cluster, Frontend, bytes, get, is_long, put, sized};
use crate::negotiation::{CLIENT_HELLO, frame};
use crate::resp::slow_readers::growing_reads;
use crate::resp_client::{Redis, encoded};
use crate::security::Message;
use crate::security::operations::{self, Need};
use bytes::Bytes;
use henge::message::{Body, Expiry, FailureKind, KeyOperation, List, Mutation, Quorum, Transaction};
use henge::unstable::changes::{ChangesReply, ChangesRequest, Subject, decode_changes_reply, encode_changes_request};
use henge::unstable::limits::MEMORY_BYTES_MIN;
use henge::unstable::{message, wire};
use serde_json::{Value, json};
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

const LARGE_BYTES: usize = 1_000_000;
const MEDIUM_BYTES: usize = 100_000;
const LONG_KEY_BYTES: usize = 2_000;
const PHOTOS: usize = 40;
const SCANS: usize = 400;
const LONG_KEYS: usize = 1_000;
/// The resident size includes at least this much of the executable, which the kernel can drop.
const PROGRAM_BYTES: u64 = 24 << 20;

/// What each of its clients sends.
#[derive(Clone)]
struct Load {
    name: String,
    frontend: Frontend,
    input: Bytes,
}

impl Load {
    fn new(name: &str, frontend: Frontend, requests: Vec<u8>) -> Load {
        let hello =
            if frontend == Frontend::Native { frame(|out| wire::encode_hello(&CLIENT_HELLO, out)).to_vec() } else { vec![] };
        Load { name: format!("{frontend:?} {name:.60}"), frontend, input: [hello, requests].concat().into() }
    }

    fn http(line: &str, body: &Value) -> Load {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Load::new(line, Frontend::Http, Request::new(line).headers(&[JSON]).body(body).encode().repeat(2))
    }

    fn native(name: &str, requests: impl Iterator<Item = message::Request>) -> Load {
        let frames = (1..).zip(requests).flat_map(|(id, request)| frame(|out| wire::encode_request(id, &request, out)));
        Load::new(name, Frontend::Native, frames.collect())
    }
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn long_names(prefix: &str) -> Vec<String> {
    (0..LONG_KEYS).map(|number| format!("{prefix}{number:0LONG_KEY_BYTES$}")).collect()
}

/// Writes the keys of both tables. After the restart, their values are only on disk.
async fn fill(cluster: &mut Cluster, s3: &S3) {
    s3.call("PUT /aaa").ok();
    let client = cluster.client().await;
    let large = ["a:k", "a:{t}", "aaa/k"].map(String::from).into_iter().chain(names("{shop}photo:", PHOTOS));
    let in_bucket = (0..LONG_KEYS).map(|number| format!("aaa/{number:01000}"));
    let tiny = names("{shop}order:", 100).into_iter().chain(long_names("long:")).chain(long_names("doomed:")).chain(in_bucket);
    let medium = names("scan:", SCANS).into_iter().map(|key| (key, MEDIUM_BYTES));
    let all = Vec::from_iter(large.map(|key| (key, LARGE_BYTES)).chain(medium).chain(tiny.map(|key| (key, 1))));
    for some in all.chunks(16) {
        let puts = some.iter().map(|(key, length)| client.put(put(key, bytes(&vec![b'x'; *length]))));
        futures_util::future::try_join_all(puts).await.unwrap();
    }

    let http = cluster.peers[0].http();
    // JSON needs six bytes for each of these.
    http.put("/kv/a:escaped", &"\u{1}".repeat(LARGE_BYTES)).await.ok();
    http.send_json("PUT", "/doc/a:d", &json!({"n": "x".repeat(LARGE_BYTES)}).to_string()).await.ok();
    http.put("/kv/a:large", &"x".repeat(3 * LARGE_BYTES)).await.ok();
    let mut serial = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;
    assert_eq!(serial.call(&format!("SETRANGE a:k {LARGE_BYTES} x")).await, format!(":{}", LARGE_BYTES + 1));
    cluster.restart_all().await;
}

/// Every operation that a client with write rights may send, the reads first.
fn table_loads(s3: &S3) -> [Vec<Load>; 2] {
    let operations = operations::all().into_iter().filter(|operation| operation.need <= Need::Write);
    // These would end the other loads, or the data that they read.
    let operations = operations.filter(|operation| !["flushall", "flushdb", "client"].contains(&operation.name.as_str()));
    let (reads, writes): (Vec<_>, Vec<_>) = operations.partition(|operation| operation.need < Need::Write);
    [reads, writes].map(|operations| {
        let load = |operation: operations::Operation| {
            let request = match operation.request {
                Message::Encoded(request) => request,
                Message::Http(request) if operation.frontend == Frontend::S3 => request.signed(&s3.credentials).encode(),
                Message::Http(request) => request.encode(),
            };
            Load::new(&operation.name, operation.frontend, request.repeat(4))
        };
        operations.into_iter().map(load).collect()
    })
}

/// The request for the first page of events, after the one that announces their keys.
async fn feed_requests(cluster: &Cluster) -> (Value, Vec<u8>) {
    let announcing = cluster.peers[0].http().send_json("POST", "/changes", r#"{"prefix": "{shop}"}"#).await.ok().json();

    let mut request = ChangesRequest {
        subject: Subject::Prefix("{shop}".into()),
        cursor: Bytes::new(),
        limit: 1_000,
        wait_ms: 0,
        refresh: Vec::new(),
        last_writer_wins: false,
        from_now: false,
        takes_partial_resets: false,
        takes_snapshots: false,
        partition_of: None,
    };
    let (mut raw, _) = crate::negotiation::client(&cluster.peers[0]).await;
    raw.send(&frame(|out| encode_changes_request(1, &request, out))).await;
    let Ok(ChangesReply::Page(page)) = decode_changes_reply(&raw.frame().await.unwrap()).unwrap() else { panic!("no page") };
    request.cursor = page.cursor;
    let frames = (1..=8).flat_map(|id| frame(|out| encode_changes_request(id, &request, out)));
    (json!({"prefix": "{shop}", "cursor": announcing["cursor"]}), frames.collect())
}

async fn heavy_loads(cluster: &Cluster, s3: &S3) -> Vec<Load> {
    let large = "x".repeat(LARGE_BYTES);
    let photos = names("{shop}photo:", PHOTOS);
    let scans = names("scan:", SCANS);
    let (http_feed, native_feed) = feed_requests(cluster).await;
    let entries = |keys: &[String], text: &str| Vec::from_iter(keys.iter().map(|key| json!({"key": key, "text": text})));
    let list = List { prefix: "long:".into(), after: Bytes::new(), limit: 1_000, r: Quorum::Default, deadline_ms: 0 };
    let step = KeyOperation::new("{shop}photo:0").returning_value();
    let swap = Transaction::new([step.then(Mutation::Put(Body::Bytes(large.clone().into()), Expiry::Never))]);
    let redis = |commands: Vec<Vec<&str>>| {
        Load::new(&commands[0].join(" "), Frontend::Resp, commands.iter().flat_map(|words| encoded(words)).collect())
    };
    let signed = |request: Request| Load::new(&request.target.clone(), Frontend::S3, request.signed(&s3.credentials).encode());

    let mut loads = vec![
        Load::http("GET /kv/a:k", &Value::Null),
        Load::http("GET /kv/a:escaped", &Value::Null),
        Load::http("GET /kv/a:large", &Value::Null),
        Load::http("GET /why/a:k", &Value::Null),
        Load::http("GET /keys?prefix=long:&limit=1000", &Value::Null),
        Load::http("GET /keys?prefix=a:e&values", &Value::Null),
        Load::http("GET /keys?prefix=%7Bshop%7D&values&limit=1000", &Value::Null),
        Load::http("GET /keys?prefix=scan:&where=n=1", &Value::Null),
        Load::http("GET /keys?prefix=long:&where=n+missing&count", &Value::Null),
        Load::http("GET /keys?prefix=long:&where=n+missing&order=m&limit=1000", &Value::Null),
        Load::http("POST /batch/get", &json!({"keys": photos})),
        Load::http("POST /batch/get?lww", &json!({"keys": scans})),
        Load::http("POST /changes", &http_feed),
        Load::http("PUT /kv/written", &json!(large)),
        Load::http("POST /batch/put", &json!({"entries": entries(&photos[..7], &large)})),
        Load::http("POST /batch/put?strict", &json!({"entries": entries(&long_names("doomed:"), "x")})),
        Load::http("POST /transact", &json!({"operations": entries(&photos[..2], &large)})),
        Load::http("DELETE /keys?prefix=doomed:", &Value::Null),
        signed(Request::new("GET /aaa")),
        signed(Request::new("GET /aaa/k")),
        signed(Request::new("PUT /aaa/upload").body(large.repeat(3))),
        Load::native("large gets", photos.iter().map(|key| get(key).into())),
        Load::native("medium gets", scans.iter().map(|key| get(key).into())),
        Load::native("lists", std::iter::repeat_n(list.into(), 16)),
        Load::native("puts", photos[..4].iter().map(|key| put(key, bytes(large.as_bytes())).into())),
        Load::new("transactions", Frontend::Native, frame(|out| wire::encode_transaction(1, &swap, out)).repeat(2)),
        Load::new("changes", Frontend::Native, native_feed),
        redis(photos.iter().map(|key| vec!["GET", key]).collect()),
        redis(std::iter::repeat_n("missing", 200).chain(scans.iter().map(String::as_str)).map(|key| vec!["GET", key]).collect()),
        redis(vec![std::iter::once("MGET").chain(scans[..sized(50, 100)].iter().map(String::as_str)).collect()]),
        redis(vec![vec!["KEYS", "long:*"]; 4]),
        redis(vec![vec!["SCAN", "0", "MATCH", "long:*", "COUNT", "1000"]; 16]),
        redis(vec![vec!["DBSIZE"]; 4]),
        redis(photos[..4].iter().map(|key| vec!["SET", key, &large]).collect()),
    ];
    for port in [Frontend::Resp, Frontend::Serial] {
        loads.push(Load::new("each read that grows", port, growing_reads(&cluster.peers[0], port).await));
    }
    loads
}

/// Sends each load from this many clients of the first peer, which read nothing, and leave once it has done what it will.
async fn run(cluster: &Cluster, name: &str, loads: &[Load], clients: usize) {
    let peer = &cluster.peers[0];
    let mut tasks = JoinSet::new();
    for Load { frontend, input, .. } in (0..clients).flat_map(|_| loads.iter().cloned()) {
        let socket = TcpSocket::new_v4().unwrap();
        // With its usual buffers, the kernel would take megabytes from the peer for each client.
        SockRef::from(&socket).set_tcp_mss(4 << 10).unwrap();
        socket.set_recv_buffer_size(8 << 10).unwrap();
        let mut stream = socket.connect(peer.address_of(frontend).parse().unwrap()).await.unwrap();
        tasks.spawn(async move {
            // The peer may refuse a request, and close the connection.
            let _ = stream.write_all(&input).await;
            std::future::pending::<()>().await;
        });
    }

    peer.until_idle().await;
    assert_eq!(peer.http().get("/kv/%7Bshop%7Dorder:1").await.ok().text(), "x", "{name}");
    tasks.shutdown().await;
    assert_buffers_return(peer).await;

    let peaks = Vec::from_iter(cluster.peers.iter().map(|peer| peer.status_bytes("VmHWM") >> 20));
    println!("{name}: {peaks:?} MiB");
    cluster.peers.iter().for_each(|peer| peer.assert_peak_memory_below(MEMORY_BYTES_MIN + PROGRAM_BYTES));
}

#[tokio::test]
async fn a_peer_that_is_full_of_keys_stays_within_the_memory_beside_clients_that_stop_reading_at_scale() {
    let mut cluster = form("memory-full", 1).await;
    let s3 = S3::clients(&cluster).await.swap_remove(0);
    fill(&mut cluster, &s3).await;
    let mut heavy = heavy_loads(&cluster, &s3).await;
    heavy.retain(|load| {
        is_long() || ["GET {shop}", "GET /kv/a:k", "large gets", "medium gets"].iter().any(|name| load.name.contains(name))
    });

    let client = cluster.client().await;
    for batch in 0.. {
        let keys = (0..256).map(|number| format!("{}{:0>3000}", batch * 256 + number, ""));
        if let Err(refusal) = futures_util::future::try_join_all(keys.map(|key| client.put(put(&key, bytes(b"x"))))).await {
            assert_eq!(refusal.kind, FailureKind::OutOfMemory, "{refusal}");
            break;
        }
    }
    run(&cluster, "a full peer", &heavy, sized(20, 10)).await;
}

#[tokio::test]
async fn every_request_of_clients_that_stop_reading_stays_within_the_memory_at_scale() {
    let mut cluster = form("memory-walk", 5).await;
    let s3 = S3::clients(&cluster).await.swap_remove(0);
    fill(&mut cluster, &s3).await;
    let heavy = heavy_loads(&cluster, &s3).await;
    let [reads, writes] = table_loads(&s3);
    let logged = Vec::from_iter(cluster.peers.iter().map(|peer| peer.stderr().len()));

    let clients = sized(16, 300);
    for load in heavy.iter().chain(reads.iter().filter(|_| is_long())) {
        run(&cluster, &load.name, std::slice::from_ref(load), clients).await;
    }
    run(&cluster, "all reads of the table", &reads, 4).await;
    run(&cluster, "all heavy loads", &heavy, sized(10, 30)).await;
    run(&cluster, "everything", &[heavy, reads, writes].concat(), 2).await;

    assert_links_kept(&cluster, &logged);
}
