//! With a secret, input that precedes the sender's proof affects only its own connection.

use crate::errors::RawConnection;
use crate::harness::{Folder, Peer, TIMEOUT, assert_contains, free_address, henge, until};
use crate::stale_data_dir::copy_dir;
use bytes::BytesMut;
use henge::client::{Client, ClientError, Options, Secret};
use henge::message::Status;
use henge::unstable::client::Connection;
use henge::unstable::message::{Reply, Request};
use henge::unstable::vclock::Generation;
use henge::unstable::wire::{
    Authenticate, Hello, Identity, RefusalCode, Refused, Role, Versions, WireError, decode_hello, encode_authenticate,
    encode_hello, encode_refused, encode_request,
};
use tokio::net::TcpListener;
use tokio::time::timeout;

const SECRET: &[u8] = b"the secret of this test cluster";

fn options() -> Options {
    Options { secret: Some(Secret::new(SECRET).unwrap()), ..Options::default() }
}

pub fn peer_with_secret(folder: &Folder, name: &str) -> Peer {
    let file = folder.path().join("secret");
    std::fs::write(&file, SECRET).unwrap();
    let mut peer = Peer::new(folder.path(), name);
    peer.arguments = vec!["--secret-file".into(), file.display().to_string()];
    peer
}

async fn status(peer: &mut Peer) -> Status {
    until("a status", async || {
        assert!(peer.is_running(), "{}", peer.stderr());
        match Connection::open(&peer.address, &options()).await.ok()?.request(&Request::Status).await {
            Ok(Reply::Status(status)) => Some(*status),
            _ => None,
        }
    })
    .await
}

pub async fn start(peer: &mut Peer) -> Status {
    peer.launch();
    status(peer).await
}

async fn wait_for_link(peer: &mut Peer) {
    until("a link", async || status(peer).await.links.iter().any(|link| link.up).then_some(())).await;
}

/// Two linked peers. The first has the smaller id, so it is the one that dials.
async fn linked_pair(folder: &Folder) -> [Peer; 2] {
    let [mut a, mut b] = ["a", "b"].map(|name| peer_with_secret(folder, name));
    let is_ordered = start(&mut a).await.member.member < start(&mut b).await.member.member;
    let formed = henge(&["form", "--partitions", "4", &a.address, &b.address, "--secret-file", &a.arguments[1]]).await;
    assert_eq!(formed.code, Some(0), "{formed:?}");
    wait_for_link(&mut a).await;
    wait_for_link(&mut b).await;
    if is_ordered { [a, b] } else { [b, a] }
}

fn frame(encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(&mut out).unwrap();
    out.to_vec()
}

fn hello(role: Role, has_secret: bool) -> Vec<u8> {
    frame(|out| encode_hello(&Hello { versions: Versions::OURS, has_secret, nonce: [7; 16], role }, out))
}

/// Handshakes without a valid proof. They claim a later generation of `peer`, which would make the real one an old copy.
async fn unproven_handshakes(peer: &Peer) -> Vec<Vec<u8>> {
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&hello(Role::Client, true)).await;
    let Role::Peer(real) = decode_hello(&raw.frame().await.unwrap()).unwrap().role else { panic!("expected a peer") };
    let later = Role::Peer(Identity { generation: Generation(real.generation.0 + 100_000), previous: real.generation, ..real });
    let message = format!("stop\nFORGED LINE \x1b[2J{}", "x".repeat(30_000));
    let refusal = frame(|out| encode_refused(&Refused { code: RefusalCode::StaleGeneration, message }, out));
    let wrong_proof = frame(|out| encode_authenticate(&Authenticate { proofs: vec![vec![0; 32].into()], token: None }, out));
    let prefixes =
        [Vec::new(), hello(later.clone(), true), [hello(later.clone(), true), wrong_proof].concat(), hello(later, false)];
    prefixes.into_iter().map(|prefix| [prefix, refusal.clone()].concat()).collect()
}

/// Answers the next connection's hello with `response`, and waits until the dialler hangs up.
async fn answer_dial(listener: &TcpListener, response: &[u8]) {
    let mut raw = RawConnection::new(timeout(TIMEOUT, listener.accept()).await.expect("another dial").unwrap().0);
    raw.frame().await;
    raw.send(response).await;
    while raw.frame().await.is_some() {}
}

#[track_caller]
fn assert_sanitized(text: &str) {
    assert!(!text.contains("\nFORGED") && !text.contains('\x1b') && text.lines().all(|line| line.len() < 4_096), "{text}");
}

#[tokio::test]
async fn a_listener_without_the_secret_only_fails_the_dial() {
    let folder = Folder::new("auth-dialler");
    let [mut dialler, mut other] = linked_pair(&folder).await;
    let responses = unproven_handshakes(&other).await;
    assert!(other.stop().await.success());
    let listener = TcpListener::bind(&other.address).await.unwrap();
    for response in responses {
        answer_dial(&listener, &response).await;
        assert!(status(&mut dialler).await.links.iter().all(|link| !link.up));
    }
    drop(listener);
    start(&mut other).await;
    wait_for_link(&mut dialler).await;
    assert!(!dialler.dir.join("REFUSED").exists());
    assert_contains(&dialler.stderr(), &["refused before authentication"]);
    assert_sanitized(&dialler.stderr());
}

#[tokio::test]
async fn a_caller_without_the_secret_changes_nothing() {
    let folder = Folder::new("auth-acceptor");
    let [mut other, acceptor] = linked_pair(&folder).await;
    let mut attempts = unproven_handshakes(&other).await;
    attempts.push([hello(Role::Client, true), frame(|out| encode_request(1, &Request::Describe, out))].concat());
    let before = acceptor.stderr().len();
    for attempt in attempts {
        let mut raw = RawConnection::open(&acceptor.address).await;
        raw.send(&attempt).await;
        while let Some(frame) = raw.frame().await {
            assert!(decode_hello(&frame).is_ok() || henge::unstable::wire::decode_refused(&frame).is_ok(), "{frame:?}");
        }
    }
    let log = acceptor.stderr().split_off(before);
    assert!(!log.contains("FORGED") && !log.contains("link up") && !log.contains("link down"), "{log}");
    assert!(other.stop().await.success());
    start(&mut other).await;
    wait_for_link(&mut other).await;
    assert!(!acceptor.dir.join("REFUSED").exists());
}

#[tokio::test]
async fn the_client_rejects_a_listener_without_the_secret_and_tries_the_next_address() {
    let folder = Folder::new("auth-client");
    let mut peer = peer_with_secret(&folder, "peer");
    peer.arguments.push("--found".into());
    let cluster = start(&mut peer).await.member.cluster;
    for response in unproven_handshakes(&peer).await {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [listener.local_addr().unwrap().to_string(), peer.address.clone()];
        let (alone, ()) = tokio::join!(Client::connect(&addresses[..1], options()), answer_dial(&listener, &response));
        let Err(ClientError::Refused { message, .. }) = alone else { panic!("expected a refusal") };
        assert_sanitized(&message);
        let (client, ()) = tokio::join!(Client::connect(&addresses, options()), answer_dial(&listener, &response));
        assert_eq!(client.unwrap().known_ring().map(|ring| ring.cluster), cluster);
    }
}

#[tokio::test]
async fn an_old_copy_is_stopped_whichever_side_dials() {
    for copy_dials in [true, false] {
        let folder = Folder::new("auth-old-copy");
        let [dialler, acceptor] = linked_pair(&folder).await;
        let (mut copy, mut other) = if copy_dials { (dialler, acceptor) } else { (acceptor, dialler) };
        assert!(copy.stop().await.success());
        let backup = copy.dir.with_extension("backup");
        copy_dir(&copy.dir, &backup);
        let newest = start(&mut copy).await.member.generation;
        until("the new generation", async || (status(&mut other).await.gossip.others[0].generation == newest).then_some(())).await;
        assert!(copy.stop().await.success());
        copy.dir = backup;
        if copy_dials {
            copy.address = free_address();
        }
        let (code, log) = copy.run_until_exit().await;
        assert_eq!(code, Some(1), "{log}");
        assert_contains(&log, &["copy of its data directory"]);
        assert!(copy.dir.join("REFUSED").exists() && other.is_running());
    }
}

#[tokio::test]
async fn unauthenticated_connections_give_way_at_the_connection_limit() {
    /// The limit of a peer that is short of file descriptors.
    const LIMIT: usize = 64;
    let folder = Folder::new("auth-limit");
    let mut peer = peer_with_secret(&folder, "peer");
    peer.wrapper = ["sh", "-c", "ulimit -n 128 && exec \"$@\"", "sh"].map(String::from).into();
    start(&mut peer).await;
    let (mut idle, mut clients) = (Vec::new(), Vec::new());
    for _ in 0..LIMIT {
        idle.push(RawConnection::open(&peer.address).await);
    }
    for _ in 0..LIMIT {
        clients.push(Connection::open(&peer.address, &options()).await.expect("an idle connection is evicted"));
    }
    assert_eq!(RawConnection::open(&peer.address).await.refused().await.code, RefusalCode::TooManyConnections);
    for client in &mut clients {
        assert!(matches!(client.request(&Request::Describe).await, Ok(Reply::Description(_))));
    }
}
