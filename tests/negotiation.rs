//! The negotiation of the protocol version with a real peer, and raw connections to it.

use crate::authentication::{peer_with_secret, start};
use crate::errors::RawConnection;
use crate::harness::{Cluster, Folder, Peer, TIMEOUT, assert_contains, get, henge, until};
use bytes::BytesMut;
use henge::client::Options;
use henge::message::{FailureKind, KeyOperation, Transaction};
use henge::unstable::client::Admin;
use henge::unstable::membership::{AdminReply, AdminRequest, Command, Consent, PROTOCOL, PROTOCOL_MIN, Proposal, RingReport};
use henge::unstable::message::{Reply, Request};
use henge::unstable::wire;
use henge::unstable::wire::{Hello, RefusalCode, Refused, Role, Versions, WireError};
use tokio::net::TcpListener;
use tokio::time::timeout;

pub const CLIENT_HELLO: Hello = Hello { versions: Versions::OURS, has_secret: false, nonce: [7; 16], role: Role::Client };
const ADVICE: &str =
    "runs a release before 0.7.0. Upgrade every peer to 0.7.0 first, or stop all peers and start them with this release";

pub fn frame(encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> BytesMut {
    let mut out = BytesMut::new();
    encode(&mut out).unwrap();
    out
}

async fn dial(peer: &Peer, hello: &Hello) -> RawConnection {
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&frame(|out| wire::encode_hello(hello, out))).await;
    raw
}

/// A client connection, and the peer's hello.
pub async fn client(peer: &Peer) -> (RawConnection, Hello) {
    let mut raw = dial(peer, &CLIENT_HELLO).await;
    let hello = wire::decode_hello(&raw.frame().await.unwrap()).unwrap();
    (raw, hello)
}

pub async fn call(raw: &mut RawConnection, frame: &[u8]) -> Reply {
    raw.send(frame).await;
    wire::decode_reply(&raw.frame().await.expect("a response")).unwrap()
}

pub async fn admin(peer: &Peer, request: AdminRequest) -> AdminReply {
    Admin::connect(&peer.address, &Options::default()).await.unwrap().request(request).await.unwrap()
}

pub async fn inspect(peer: &Peer) -> RingReport {
    let AdminReply::Report(report) = admin(peer, AdminRequest::Inspect).await else { panic!("expected a report") };
    *report
}

async fn commit(peer: &Peer, command: Command) {
    let proposal = Proposal { epoch: 0, command, consent: Consent::default() };
    assert_eq!(admin(peer, AdminRequest::Propose(proposal)).await, AdminReply::Committed(1));
}

/// Refuses the next connection as release 0.6.0 refuses this one.
async fn refuse_as_old_peer(listener: &TcpListener) {
    let mut raw = RawConnection::new(timeout(TIMEOUT, listener.accept()).await.expect("another dial").unwrap().0);
    raw.frame().await;

    let message =
        format!("the remote side supports protocol versions {} and this side 1 to 8; update the older one", Versions::OURS);
    raw.send(&frame(|out| wire::encode_refused(&Refused { code: RefusalCode::Version, message }, out))).await;
    while raw.frame().await.is_some() {}
}

#[tokio::test]
async fn the_newest_common_version_is_chosen() {
    let mut cluster = Cluster::formed("negotiation-common", 2).await;
    let (_, hello) = client(&cluster.peers[1]).await;
    cluster.peers[1].kill().await;

    let peer = &cluster.peers[0];
    for (min, max, expected) in [(1, PROTOCOL, PROTOCOL), (PROTOCOL, PROTOCOL + 1, PROTOCOL)] {
        let mut link = dial(peer, &Hello { versions: Versions { min, max }, ..hello.clone() }).await;
        assert_eq!(wire::decode_hello(&link.frame().await.unwrap()).unwrap().versions, Versions::OURS);
        let is_linked = async || inspect(peer).await.members.iter().all(|member| member.protocol == Some(expected)).then_some(());
        until("the link", is_linked).await;
    }
}

#[tokio::test]
async fn a_client_without_a_common_version_is_refused_with_the_step_to_take() {
    let cluster = Cluster::formed("negotiation-client", 1).await;
    for (min, max, advice) in [
        (1, 1, "a release before 0.7.0"),
        (1, PROTOCOL_MIN - 1, "upgrade the client"),
        (PROTOCOL + 1, PROTOCOL + 2, "update the older one"),
    ] {
        let refused = dial(&cluster.peers[0], &Hello { versions: Versions { min, max }, ..CLIENT_HELLO }).await.refused().await;
        assert_eq!(refused.code, RefusalCode::Version);
        assert_contains(&refused.message, &[advice]);
    }
}

#[tokio::test]
async fn an_old_member_that_dials_is_refused_and_logged_once() {
    let mut cluster = Cluster::formed("negotiation-old-dialler", 2).await;
    let (_, hello) = client(&cluster.peers[1]).await;
    cluster.peers[1].kill().await;

    let advice = format!("peer-2 {ADVICE}");
    for max in 1..PROTOCOL_MIN {
        let refused = dial(&cluster.peers[0], &Hello { versions: Versions { min: 1, max }, ..hello.clone() }).await.refused().await;
        assert_eq!(refused.code, RefusalCode::Version);
        assert_contains(&refused.message, &[&advice]);
    }
    until("the warning", async || cluster.peers[0].stderr().contains(&advice).then_some(())).await;
    assert_eq!(cluster.peers[0].stderr().matches(&advice).count(), 1);
}

#[tokio::test]
async fn an_old_member_that_is_dialled_is_logged_once() {
    let mut cluster = Cluster::formed("negotiation-old-acceptor", 2).await;
    cluster.peers[1].kill().await;

    let listener = TcpListener::bind(&cluster.peers[1].address).await.unwrap();
    for _ in 0..4 {
        refuse_as_old_peer(&listener).await;
    }

    let advice = format!("peer-2 {ADVICE}");
    until("the warning", async || cluster.peers[0].stderr().contains(&advice).then_some(())).await;
    assert_eq!(cluster.peers[0].stderr().matches(&advice).count(), 1);
}

#[tokio::test]
async fn the_command_names_the_step_to_take_for_an_old_peer() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let arguments = ["get", "key", "--peer", &address];
    let refuse_all = async {
        loop {
            refuse_as_old_peer(&listener).await;
        }
    };

    let output = tokio::select! {
        output = henge(&arguments) => output,
        () = refuse_all => unreachable!("it never ends"),
    };
    assert_eq!(output.code, Some(4), "{output:?}");
    assert_contains(&output.stderr, &[&address, ADVICE]);
}

/// Frame 2 carried a SipHash proof. It is refused for its kind, so not even a correct one could pass.
#[tokio::test]
async fn the_retired_proof_is_refused() {
    const PROOF: &[u8] = b"\0\0\0\x20\x02\0\0\0\0\0\0\0\0\0\0\0\x13\x91\xc4\x10a proof of it is";
    let folder = Folder::new("negotiation-proof");
    let mut peer = peer_with_secret(&folder, "peer");
    start(&mut peer).await;

    let mut raw = dial(&peer, &Hello { has_secret: true, ..CLIENT_HELLO }).await;
    wire::decode_hello(&raw.frame().await.unwrap()).unwrap();
    raw.send(PROOF).await;

    let refused = raw.refused().await;
    assert_eq!(refused.code, RefusalCode::Credentials);
    assert_contains(&refused.message, &["expected an Authenticate frame"]);
}

#[tokio::test]
async fn an_invalid_admin_request_fails_without_closing_the_connection() {
    let cluster = Cluster::formed("negotiation-admin", 1).await;
    let valid = frame(|out| wire::encode_admin_request(1, &AdminRequest::Inspect, out));
    let invalid = [&valid[..valid.len() - 1], b"?"].concat();

    let (mut raw, _) = client(&cluster.peers[0]).await;
    assert!(matches!(call(&mut raw, &invalid).await, Reply::Failed(failure) if failure.kind == FailureKind::BadRequest));
    assert!(matches!(call(&mut raw, &frame(|out| wire::encode_request(2, &Request::Ring, out))).await, Reply::Ring(_)));
}

#[tokio::test]
async fn an_invalid_transaction_fails_without_closing_the_connection() {
    let cluster = Cluster::formed("negotiation-transaction", 1).await;
    let valid = frame(|out| wire::encode_transaction(1, &Transaction::new([KeyOperation::new("key")]), out));
    let invalid = [&valid[..valid.len() - 1], b"\xc1"].concat();

    let (mut raw, _) = client(&cluster.peers[0]).await;
    for (request, error) in [(&invalid[..], Some(FailureKind::BadRequest)), (&valid[..], None)] {
        raw.send(request).await;
        let reply = wire::decode_transaction_reply(&raw.frame().await.unwrap()).unwrap();
        assert_eq!(reply.err().map(|failure| failure.kind), error);
    }
}

#[tokio::test]
async fn a_leaver_redirects_its_clients_and_stays_stopped() {
    let mut cluster = Cluster::formed("negotiation-leaver", 1).await;
    let mut joiner = Peer::new(cluster.folder.path(), "joiner");
    joiner.start().await;

    let leaver = &mut cluster.peers[0];
    let (mut raw, _) = client(leaver).await;
    let members = vec![inspect(&joiner).await.me];
    commit(leaver, Command::Reshape(members.clone())).await;

    let read = frame(|out| wire::encode_request(1, &Request::from(get("key")), out));
    let failure = until("a redirection", async || match call(&mut raw, &read).await {
        Reply::Failed(failure) => Some(failure),
        _ => None,
    });
    let failure = failure.await;
    assert!(failure.kind == FailureKind::Unavailable && failure.message.contains("leaving"), "{failure:?}");

    let ring_request = frame(|out| wire::encode_request(2, &Request::Ring, out));
    until("the new ring", async || {
        matches!(call(&mut raw, &ring_request).await, Reply::Ring(table) if table.members == members).then_some(())
    })
    .await;
    drop(raw);

    assert!(leaver.wait().await.success());
    assert_contains(&leaver.stderr(), &["no longer a member"]);
    assert!(!joiner.stderr().contains("belongs to no cluster"), "{}", joiner.stderr());
    let (code, log) = leaver.run_until_exit().await;
    assert_ne!(code, Some(0));
    assert_contains(&log, &["removed from its cluster"]);
}
