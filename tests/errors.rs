//! Error handling: each message states what failed and what to do next, and a rejection has no side effects.

use crate::harness;
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::values::{found, key, read_all, value, write};
use crate::harness::{
    Cluster, Folder, Peer, Process, assert_contains, bytes, connect, failed, free_address, free_base_port, free_ports, get, henge,
    json, put, read, until,
};
use bytes::{Bytes, BytesMut};
use henge::client::{Client, Read};
use henge::message::{Body, ClusterId, Failure, FailureKind, Get, List, MemberId, PatchBody, Put, Quorum, Update};
use henge::unstable::client::RawClient;
use henge::unstable::limits;
use henge::unstable::message::Request;
use henge::unstable::vclock::{Actor, Generation};
use henge::unstable::wire::{
    Frame, Hello, Identity, RefusalCode, Refused, Role, Versions, decode_hello, decode_refused, decode_reply, encode_hello,
    encode_request, take_frame,
};
use rustix::process::Signal;
use serde_json::json;
use std::net::TcpListener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

// ---- starting a peer ----

#[tokio::test]
async fn an_invalid_listen_address_is_refused() {
    let folder = Folder::new("refused-address");
    for wrong in ["nonsense", "127.0.0.1", "127.0.0.1:99999", "127.0.0.1:"] {
        let mut peer = Peer::new(folder.path(), "peer");
        peer.address = wrong.into();
        let (code, stderr) = peer.run_until_exit().await;
        assert_eq!(code, Some(2), "{stderr}");
        assert_contains(&stderr, &[&format!("cannot listen on {wrong}"), "give it as HOST:PORT"]);
        assert!(!peer.dir.exists(), "a failed startup created the data directory");
    }
    let mut open = Peer::new(folder.path(), "open");
    open.address = format!("0.0.0.0:{}", free_ports(1));
    let (code, stderr) = open.run_until_exit().await;
    assert_eq!(code, Some(2), "{stderr}");
    assert_contains(&stderr, &["reachable from other machines", "--secret-file"]);
}

#[tokio::test]
async fn a_port_in_use_is_refused_before_the_data_directory_is_created() {
    let folder = Folder::new("refused-port");
    let mut peer = Peer::new(folder.path(), "peer");
    let _other = TcpListener::bind(&peer.address).expect("a free port");
    let (code, stderr) = peer.run_until_exit().await;
    assert_eq!(code, Some(3), "{stderr}");
    assert_contains(&stderr, &[&peer.address, "in use", "choose another --listen"]);
    assert!(!peer.dir.exists(), "a failed startup created the data directory");

    let base_port = free_base_port(3);
    let taken = format!("127.0.0.1:{}", base_port + 2);
    let _other = TcpListener::bind(&taken).expect("a free port");
    let dir = folder.path().join("up").display().to_string();
    let up = henge(&["up", "--peers", "3", "--base-port", &base_port.to_string(), "--dir", &dir]).await;
    assert_eq!(up.code, Some(3), "{up:?}");
    assert_contains(&up.stderr, &["peer-2", &taken, "--base-port", "nothing was started"]);
    assert!(!folder.path().join("up").exists(), "a failed startup created the data directory");
}

#[tokio::test]
async fn an_invalid_data_directory_is_refused_and_left_unchanged() {
    let folder = Folder::new("refused-folder");
    // Use a regular file as the directory, since permissions would not stop root.
    let file = folder.path().join("file");
    std::fs::write(&file, "a letter").expect("written");
    for dir in [file.clone(), file.join("below")] {
        let mut peer = Peer::new(folder.path(), "peer");
        peer.dir = dir.clone();
        let (code, stderr) = peer.run_until_exit().await;
        assert_eq!(code, Some(4), "{stderr}");
        assert_contains(&stderr, &[&dir.display().to_string(), "cannot be used", "is a file", "choose a directory"]);
    }
    assert_eq!(std::fs::read(&file).expect("the path exists"), b"a letter");

    let mut peer = Peer::new(folder.path(), "foreign");
    std::fs::create_dir(&peer.dir).expect("made");
    std::fs::write(peer.dir.join("letter.txt"), "a letter").expect("written");
    let (code, stderr) = peer.run_until_exit().await;
    assert_eq!(code, Some(4), "{stderr}");
    assert_contains(&stderr, &[&peer.dir.display().to_string(), "letter.txt", "give --dir an empty or new directory"]);
    let names: Vec<_> =
        std::fs::read_dir(&peer.dir).expect("the path exists").map(|entry| entry.expect("a directory entry").file_name()).collect();
    assert_eq!(names, ["letter.txt"]);
}

#[tokio::test]
async fn a_locked_data_directory_is_refused_without_affecting_its_peer() {
    let folder = Folder::new("refused-twice");
    let mut first = Peer::new(folder.path(), "first");
    first.arguments = vec!["--found".into()];
    first.start().await;
    let mut second = Peer::new(folder.path(), "second");
    second.dir = first.dir.clone();
    let (code, stderr) = second.run_until_exit().await;
    assert_eq!(code, Some(4), "{stderr}");
    assert_contains(&stderr, &["another henge process (pid ", &first.dir.display().to_string(), "use a different directory"]);
    let client = connect(std::slice::from_ref(&first.address)).await;
    let one = Put { w: Quorum::Exactly(1), ..put("key", bytes(b"value")) };
    client.put(one).await.expect("the first peer keeps serving");
}

// ---- forming ----

#[tokio::test]
async fn form_requires_reachable_peers_that_are_in_no_other_cluster() {
    let mut one = Cluster::formed("refused-form-one", 1).await;
    let other = Cluster::formed("refused-form-other", 1).await;
    let mut fresh = Peer::new(one.folder.path(), "fresh");
    fresh.start().await;
    let (a, b, c) = (one.peers[0].address.clone(), other.peers[0].address.clone(), fresh.address.clone());
    let id = async |peer: &Peer| {
        peer.status().await.expect("the peer responds").member.cluster.expect("the cluster is formed").to_string()
    };
    let (cluster_a, cluster_b) = (id(&one.peers[0]).await, id(&other.peers[0]).await);

    let both = henge(&["form", &a, &b]).await;
    assert_eq!(both.code, Some(4), "{both:?}");
    assert_contains(&both.stderr, &[&a, &cluster_a, &b, &cluster_b, "list peers of only one cluster"]);
    let again = henge(&["form", &a]).await;
    assert_eq!(again.code, Some(0), "{again:?}");
    assert_contains(&again.stdout, &[&cluster_a, "nothing to do"]);
    let later = henge(&["form", &a, &c]).await;
    assert_eq!(later.code, Some(4), "{later:?}");
    assert_contains(&later.stderr, &[&c, "is not a member of the existing cluster", &cluster_a]);
    let twice = henge(&["form", &c, &c]).await;
    assert_eq!(twice.code, Some(2), "{twice:?}");
    assert_contains(&twice.stderr, &["are the same peer", "list each peer once"]);
    let closed_port = free_address();
    let missing = henge(&["form", &c, &closed_port]).await;
    assert_eq!(missing.code, Some(3), "{missing:?}");
    assert_contains(&missing.stderr, &[&closed_port, "no cluster was formed"]);
    let unreachable = henge(&["form", &closed_port]).await;
    assert_eq!(unreachable.code, Some(3), "{unreachable:?}");
    assert_contains(&unreachable.stderr, &["no peer can be reached", &closed_port, "check the address"]);

    // The fresh peer is still unformed, and its error points to `henge form`.
    let unformed = failed(connect(&[c]).await.put(put("key", bytes(b"value"))).await);
    assert_eq!(unformed.kind, FailureKind::NotFormed);
    assert_contains(&unformed.message, &["belongs to no cluster yet", "henge form"]);
    one.linked().await;
}

#[tokio::test]
async fn up_rejects_a_second_instance_and_a_changed_topology() {
    let folder = Folder::new("refused-up");
    let (base_port, other_port) = (free_base_port(3).to_string(), free_base_port(3).to_string());
    let dir = folder.path().join("data").display().to_string();
    let arguments = ["up", "--peers", "3", "--base-port", &base_port, "--dir", &dir];
    let mut up = Process::start(folder.path(), "up", &arguments.map(String::from));
    until("the cluster", async || up.stdout().contains("The cluster is formed: 3 peers").then_some(())).await;

    let again = henge(&arguments).await;
    assert_eq!(again.code, Some(3), "{again:?}");
    assert_contains(&again.stderr, &["peer-1 cannot listen on", "another `henge up`?", "nothing was started"]);
    let same_dir = henge(&["up", "--peers", "3", "--base-port", &other_port, "--dir", &dir]).await;
    assert_eq!(same_dir.code, Some(3), "{same_dir:?}");
    assert_contains(&same_dir.stderr, &["did not start", "another henge process (pid ", "is using the data directory"]);
    up.signal(Signal::TERM);
    assert_eq!(up.wait().await.code(), Some(0), "{}", up.stderr());

    let moved = henge(&["up", "--peers", "3", "--base-port", &other_port, "--dir", &dir]).await;
    let fewer = henge(&["up", "--peers", "2", "--base-port", &base_port, "--dir", &dir]).await;
    for refused in [moved, fewer] {
        assert_eq!(refused.code, Some(4), "{refused:?}");
        assert_contains(&refused.stderr, &["was formed with 3 peers starting at 127.0.0.1:", "--peers and --base-port"]);
    }

    let mut up = Process::start(folder.path(), "up", &arguments.map(String::from));
    until("the cluster again", async || {
        assert!(up.exit_status().is_none(), "`henge up` exited: {}", up.stderr());
        up.stdout().contains("The cluster is back: 3 peers").then_some(())
    })
    .await;
}

// ---- invalid connections ----

pub struct RawConnection {
    stream: TcpStream,
    read_buffer: BytesMut,
}

impl RawConnection {
    pub fn new(stream: TcpStream) -> RawConnection {
        RawConnection { stream, read_buffer: BytesMut::new() }
    }

    pub async fn open(address: &str) -> RawConnection {
        RawConnection::new(TcpStream::connect(address).await.expect("the listener accepts"))
    }

    async fn after_handshake(address: &str) -> RawConnection {
        let mut raw = RawConnection::open(address).await;
        raw.send(&hello(Role::Client)).await;
        let response = raw.frame().await.expect("a hello response");
        decode_hello(&response).expect("a hello");
        raw
    }

    /// Sends bytes, ignoring errors: the peer may reject them and close before the write finishes.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = timeout(harness::TIMEOUT, self.stream.write_all(bytes)).await.expect("the peer reads in time");
    }

    /// The next frame, or `None` at EOF.
    pub async fn frame(&mut self) -> Option<Frame> {
        let reading = async {
            loop {
                if let Some(frame) = take_frame(&mut self.read_buffer, limits::FRAME_BYTES_MAX).expect("a frame") {
                    return Some(frame);
                }
                // Treat a reset as EOF.
                if self.stream.read_buf(&mut self.read_buffer).await.unwrap_or(0) == 0 {
                    return None;
                }
            }
        };
        timeout(harness::TIMEOUT, reading).await.expect("a frame or EOF")
    }

    pub async fn refused(&mut self) -> Refused {
        let refused = decode_refused(&self.frame().await.expect("a frame before EOF")).expect("a refusal");
        assert_eq!(self.frame().await, None, "expected EOF after the refusal");
        refused
    }
}

fn hello(role: Role) -> BytesMut {
    let mut out = BytesMut::new();
    let hello = Hello { versions: Versions::OURS, has_secret: false, nonce: [7; 16], role };
    encode_hello(&hello, &mut out).expect("the message fits a frame");
    out
}

fn status_request(id: u64) -> BytesMut {
    let mut out = BytesMut::new();
    encode_request(id, &Request::Status, &mut out).expect("the message fits a frame");
    out
}

/// Asserts that an established client of the same peer is unaffected.
async fn assert_unaffected(client: &Client, address: &str, round: usize) {
    let key = format!("undisturbed:{round}");
    let one = Put { w: Quorum::All, ..put(&key, bytes(b"value")) };
    let written = client.request_at(address, Request::from(one)).await;
    assert!(matches!(written, henge::unstable::message::Reply::Written(_)), "{written:?}");
    assert_eq!(read(client, &key).await.value, Some(henge::message::Value::Bytes("value".into())));
}

#[tokio::test]
async fn invalid_connections_are_rejected_without_affecting_other_clients() {
    let cluster = Cluster::formed("refused-strangers", 3).await;
    let address = &cluster.peers[0].address;
    let client = cluster.client().await;

    // Connections that stay silent or send a partial frame.
    let mut silent = RawConnection::open(address).await;
    let mut partial_hello = RawConnection::open(address).await;
    partial_hello.send(&hello(Role::Client)[..7]).await;
    let mut partial = RawConnection::after_handshake(address).await;
    let request = status_request(9);
    partial.send(&request[..11]).await;
    let mut abandoned = RawConnection::after_handshake(address).await;
    abandoned.send(&request[..request.len() - 1]).await;
    drop(abandoned);
    assert_unaffected(&client, address, 1).await;

    // Connections that do not start with a hello.
    let oversized = [0x7f, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
    let contradiction = [0, 0, 0, 13, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
    let endless = vec![0x7f; 1 << 20];
    for (garbage, expected) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "over the limit"),
        (&endless[..], "over the limit"),
        (&oversized, "over the limit"),
        (&contradiction, "not henge's protocol"),
        (&request, "hello, which comes first"),
        (&[0; 17], "not henge's protocol"),
    ] {
        let mut foreign = RawConnection::open(address).await;
        foreign.send(garbage).await;
        let refused = foreign.refused().await;
        assert_eq!(refused.code, RefusalCode::NoHello, "{refused:?}");
        assert_contains(&refused.message, &[expected]);
    }
    assert_unaffected(&client, address, 2).await;

    // An oversized frame after a valid hello is rejected before it has fully arrived.
    let mut oversized_later = RawConnection::after_handshake(address).await;
    oversized_later.send(&[&oversized[..], &endless[..]].concat()).await;
    assert_contains(&oversized_later.refused().await.message, &["over the limit", "send less at once"]);
    // A well-framed but invalid request gets an error, and the connection stays usable.
    let mut invalid = RawConnection::after_handshake(address).await;
    let mut frame = status_request(5);
    frame[4] = 99;
    invalid.send(&frame).await;
    let mut malformed = BytesMut::new();
    encode_request(6, &Request::from(get("key")), &mut malformed).expect("the message fits a frame");
    malformed[17] = 0xc1;
    invalid.send(&malformed).await;
    invalid.send(&status_request(7)).await;
    for (id, expected) in [(5, Some("99")), (6, Some("malformed")), (7, None)] {
        let response = invalid.frame().await.expect("a response");
        assert_eq!(response.id(), id);
        match (decode_reply(&response).expect("a reply"), expected) {
            (henge::unstable::message::Reply::Failed(Failure { kind: FailureKind::BadRequest, message, .. }), Some(expected)) => {
                assert_contains(&message, &[expected]);
            }
            (henge::unstable::message::Reply::Status(_), None) => {}
            (other, _) => panic!("{other:?}"),
        }
    }
    assert_unaffected(&client, address, 3).await;

    // The partial frame is served once it is complete. Connections without a hello time out.
    partial.send(&request[11..]).await;
    assert_eq!(partial.frame().await.expect("a response").id(), 9);
    assert_eq!(silent.frame().await, None);
    assert_eq!(partial_hello.frame().await, None);
    assert_unaffected(&client, address, 4).await;
    cluster.check_events();
}

#[tokio::test]
async fn foreign_peers_and_duplicate_members_are_rejected() {
    let cluster = Cluster::formed("refused-dialling", 3).await;
    let peer = &cluster.peers[0];
    let member = peer.status().await.expect("the peer responds").member;
    let ours = member.cluster.expect("the cluster is formed");
    let foreign = Identity {
        cluster: Some(ClusterId(0xabcd_0123 << 96)),
        member: MemberId(0x1234_5678 << 96),
        actor: Actor(1),
        generation: Generation(1),
        previous: Generation(0),
        earlier: Vec::new(),
        address: "127.0.0.1:1".into(),
        name: "stranger".into(),
    };
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&hello(Role::Peer(foreign.clone()))).await;
    let refused = raw.refused().await;
    assert_eq!(refused.code, RefusalCode::WrongCluster, "{refused:?}");
    assert_contains(&refused.message, &[&ours.to_string()[..8], "abcd0123", "check the addresses"]);

    // The right cluster ID, but not a member.
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&hello(Role::Peer(Identity { cluster: Some(ours), ..foreign.clone() }))).await;
    let refused = raw.refused().await;
    assert_eq!(refused.code, RefusalCode::WrongMember, "{refused:?}");
    assert_contains(&refused.message, &["12345678", "is not a member"]);

    // A duplicate of a running member's generation, then an older generation.
    let other = cluster.peers[1].status().await.expect("the peer responds").member;
    let mut raw = RawConnection::open(&cluster.peers[1].address).await;
    raw.send(&hello(Role::Client)).await;
    let response = decode_hello(&raw.frame().await.expect("a hello response")).expect("a hello");
    let Role::Peer(known) = response.role else { panic!("a peer answers") };
    assert_eq!(known.member, other.member);
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&hello(Role::Peer(known.clone()))).await;
    let refused = raw.refused().await;
    assert_eq!(refused.code, RefusalCode::StaleGeneration, "{refused:?}");
    assert_contains(&refused.message, &[&known.name, &known.address, &peer.address, "with a different nonce"]);
    let old = Identity { generation: Generation(1), ..known };
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&hello(Role::Peer(old))).await;
    let refused = raw.refused().await;
    assert_eq!(refused.code, RefusalCode::StaleGeneration, "{refused:?}");
    assert_contains(&refused.message, &[&other.member.to_string()[..8], "old or second copy of its data directory"]);
    let mut cluster = cluster;
    cluster.linked().await;
    cluster.check_events();
}

// ---- requests ----

#[tokio::test]
async fn oversized_and_invalid_requests_are_rejected_without_effect() {
    let cluster = Cluster::formed("refused-requests", 3).await;
    let client = cluster.client().await;
    let refused = async |put: Put| failed(client.put(put).await);

    // Keys.
    let empty = refused(put("", bytes(b"x"))).await;
    assert_eq!(empty.kind, FailureKind::BadRequest);
    assert_contains(&empty.message, &["a key must be 1 to 4096 bytes, got 0"]);
    let longest = "k".repeat(limits::KEY_BYTES_MAX);
    client.put(put(&longest, bytes(b"x"))).await.expect("the longest key");
    let longer = refused(put(&(longest + "k"), bytes(b"x"))).await;
    assert_eq!(longer.kind, FailureKind::TooLarge);
    assert_contains(&longer.message, &["a key must be 1 to 4096 bytes, got 4097"]);

    // Values: at the limit, one byte over, over the request frame limit, and over the limit for any frame.
    client.put(put("value", bytes(&vec![1; limits::VALUE_BYTES_MAX]))).await.expect("the largest value");
    for size in [limits::VALUE_BYTES_MAX + 1, 3 << 20, 20 << 20] {
        let larger = refused(put("value", bytes(&vec![2; size]))).await;
        assert_eq!(larger.kind, FailureKind::TooLarge, "{size} bytes: {larger:?}");
        assert_contains(&larger.message, &["bytes"]);
    }
    let Some(henge::message::Value::Bytes(kept)) = read(&client, "value").await.value else { panic!("expected bytes") };
    assert!(kept == vec![1; limits::VALUE_BYTES_MAX], "the value is not the one that was acknowledged");

    // JSON.
    for (text, position) in [("{\"a\": 1,\n \"b\": }", "line 2, column 7"), ("[1, 2", "line 1, column 6"), ("", "line 1, column 1")]
    {
        let broken = refused(put("broken", Body::Json(text.into()))).await;
        assert_eq!(broken.kind, FailureKind::BadRequest);
        assert_contains(&broken.message, &["not JSON", position]);
    }
    let deep = "[".repeat(100) + &"]".repeat(100);
    let deep_map = "{\"a\":".repeat(100) + "1" + &"}".repeat(100);
    for text in [deep, deep_map] {
        let deep = refused(put("broken", Body::Json(text.into()))).await;
        assert_eq!(deep.kind, FailureKind::BadRequest);
        assert_contains(&deep.message, &["nested more than 64 deep"]);
    }
    let patch = PatchBody::Set { path: "a..b".into(), json: "1".into() };
    let update = Update {
        key: "broken".into(),
        patch,
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
    };
    let path = failed(client.update(update).await);
    assert_eq!(path.kind, FailureKind::BadRequest);
    assert_contains(&path.message, &["a name is missing", "path"]);
    assert!(matches!(client.get(get("broken")).await, Ok(Read::Missing(_))), "a rejected write took effect");

    // Quorums.
    let r = failed(client.get(Get { r: Quorum::Exactly(4), ..get("value") }).await);
    let w = refused(Put { w: Quorum::Exactly(4), ..put("value", bytes(b"x")) }).await;
    for (failure, name) in [(r, "R=4"), (w, "W=4")] {
        assert_eq!(failure.kind, FailureKind::BadRequest, "{failure:?}");
        assert_contains(&failure.message, &[name, "3"]);
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_context_not_signed_for_the_key_is_rejected() {
    let cluster = Cluster::formed("refused-context", 3).await;
    let client = cluster.client().await;
    for name in ["one", "other"] {
        client.put(put(name, json(&json!({ "name": name })))).await.expect("written");
    }
    let own_context = read(&client, "one").await.context;
    let other_context = read(&client, "other").await.context;
    let mut forged =
        vec![Bytes::from_static(b"forged"), other_context, own_context.slice(..own_context.len() - 1), Bytes::from(vec![0; 64])];
    for at in 0..own_context.len() {
        let mut flipped = own_context.to_vec();
        flipped[at] ^= 1;
        forged.push(flipped.into());
    }
    for context in forged {
        let refused = failed(client.put(Put { context: context.clone(), ..put("one", bytes(b"x")) }).await);
        assert_eq!(refused.kind, FailureKind::BadContext, "{context:02x?}: {refused:?}");
        assert_contains(&refused.message, &["context", "read the key again"]);
        let session = failed(client.get(Get { session: context, ..get("one") }).await);
        assert_eq!(session.kind, FailureKind::BadContext, "{session:?}");
    }
    let kept = read(&client, "one").await;
    assert_eq!((value(&kept), kept.conflicts.len()), (json!({ "name": "one" }), 0));
    client.put(Put { context: own_context, ..put("one", bytes(b"x")) }).await.expect("the valid context is accepted");
    cluster.check_events();
}

#[tokio::test]
async fn quorum_loss_names_the_down_peers_and_never_reports_not_found() {
    let mut cluster = Cluster::formed("refused-unavailable", 3).await;
    write(&cluster.client().await, 0..20).await;
    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    let client = cluster.client().await;

    let list = List { prefix: Bytes::new(), after: Bytes::new(), limit: 100, r: Quorum::Default, deadline_ms: 0 };
    for failure in [
        failed(client.get(get(&key(1))).await),
        failed(client.get(get("never written")).await),
        failed(client.put(put("new", bytes(b"x"))).await),
        failed(client.list(list).await),
    ] {
        assert_eq!(failure.kind, FailureKind::Unavailable, "{failure:?}");
        assert_contains(&failure.message, &["1 of", "peer-2", "peer-3", "try again later"]);
        assert!(!failure.message.contains("not found"), "{failure:?}");
    }
    // R=1 and W=1 still work.
    for number in 0..20 {
        let one = found(client.get(Get { r: Quorum::Exactly(1), ..get(&key(number)) }).await);
        assert_eq!(value(&one), harness::values::document(number));
    }
    client.put(Put { w: Quorum::Exactly(1), ..put("one", bytes(b"x")) }).await.expect("W=1 succeeds");

    cluster.peers[1].start().await;
    cluster.peers[2].start().await;
    cluster.linked().await;
    let client = cluster.client().await;
    read_all(&client, 0..20).await;
    assert!(matches!(client.get(get("new")).await, Ok(Read::Missing(_))), "a rejected write took effect");
    until("the W=1 write to reach all replicas", async || match client.get(Get { r: Quorum::All, ..get("one") }).await {
        Ok(Read::Found(found)) if found.agreed == 3 => Some(()),
        _ => None,
    })
    .await;
    cluster.check_events();
}

// ---- the shell ----

#[tokio::test]
async fn a_piped_shell_sums_up_its_failures_and_keeps_its_exit_code() {
    let cluster = Cluster::formed("shell-summary", 1).await;
    let shell = async |script: &str| {
        let arguments = ["-c", r#"printf "$1" | "$0" --peer "$2" shell"#, PROGRAM, script, &cluster.peers[0].address];
        run(command("sh").args(arguments)).await
    };

    let output = shell("# note\n\nput k v\nput k w --if-absent\nnonsense\nput 'k\nget absent --json\nget k\nexit\nnonsense").await;
    assert_eq!(output.code, Some(0));
    assert!(output.stdout.ends_with("}\nv\n"), "{output:?}");
    assert_eq!(output.stderr.lines().last(), Some("henge: 4 of 6 commands failed; the first is on line 4"));

    let output = shell("help\nhelp put\nget k\n").await;
    assert_eq!((output.code, &*output.stderr), (Some(0), ""));

    let output = shell("get absent\n\\377\n").await;
    assert_eq!(output.code, Some(2));
    assert_contains(&output.stderr, &["1 of 1 command failed", "cannot read standard input at line 2"]);
}
