//! What connections of each protocol version get from a real peer.

use crate::errors::RawConnection;
use crate::harness::{Cluster, Peer, assert_contains, get, henge, until};
use bytes::BytesMut;
use henge::client::{Admin, Options};
use henge::membership::{AdminReply, AdminRequest, Command, Consent, Proposal, RingReport};
use henge::message::{FailureKind, Forward, KeyOperation, Message, OperationId, Reply, Request, Transaction};
use henge::wire::{self, Hello, RefusalCode, Role, Versions, WireError};

pub fn frame(encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> BytesMut {
    let mut out = BytesMut::new();
    encode(&mut out).unwrap();
    out
}

async fn dial(peer: &Peer, hello: &Hello, max: u16) -> RawConnection {
    let mut raw = RawConnection::open(&peer.address).await;
    raw.send(&frame(|out| wire::encode_hello(&Hello { versions: Versions { min: 1, max }, ..hello.clone() }, out))).await;
    raw
}

/// A client connection of the given version, and the peer's hello.
pub async fn client(peer: &Peer, protocol: u16) -> (RawConnection, Hello) {
    let mut raw =
        dial(peer, &Hello { versions: Versions::OURS, has_secret: false, nonce: [7; 16], role: Role::Client }, protocol).await;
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

#[tokio::test]
async fn an_admin_request_needs_protocol_2_and_a_valid_body() {
    let cluster = Cluster::formed("negotiation-admin", 1).await;
    let valid = frame(|out| wire::encode_admin_request(1, &AdminRequest::Inspect, out));
    let invalid = [&valid[..valid.len() - 1], b"?"].concat();
    for (protocol, request) in [(1, &valid[..]), (2, &invalid)] {
        let (mut raw, _) = client(&cluster.peers[0], protocol).await;
        assert!(matches!(call(&mut raw, request).await, Reply::Failed(failure) if failure.kind == FailureKind::BadRequest));
        assert!(matches!(call(&mut raw, &frame(|out| wire::encode_request(2, &Request::Ring, out))).await, Reply::Ring(_)));
    }
}

#[tokio::test]
async fn a_transaction_needs_protocol_3_and_a_valid_body() {
    let cluster = Cluster::formed("negotiation-transaction", 1).await;
    let valid = frame(|out| wire::encode_transaction(1, &Transaction::new([KeyOperation::new("key")]), out));
    let invalid = [&valid[..valid.len() - 1], b"\xc1"].concat();
    let (mut old, _) = client(&cluster.peers[0], 2).await;
    assert!(matches!(call(&mut old, &valid).await, Reply::Failed(failure) if failure.kind == FailureKind::BadRequest));
    let (mut raw, _) = client(&cluster.peers[0], 3).await;
    for (request, error) in [(&invalid[..], Some(FailureKind::BadRequest)), (&valid[..], None)] {
        raw.send(request).await;
        let reply = wire::decode_transaction_reply(&raw.frame().await.unwrap()).unwrap();
        assert_eq!(reply.err().map(|failure| failure.kind), error);
    }
}

#[tokio::test]
async fn a_protocol_1_link_carries_only_its_own_kinds_and_is_refused_after_an_upgrade() {
    let mut cluster = Cluster::new("negotiation-link", 2).form_at_protocol_1().await;
    let (_, hello) = client(&cluster.peers[1], 1).await;
    cluster.peers[1].kill().await;
    let mut link = dial(&cluster.peers[0], &hello, 1).await;
    wire::decode_hello(&link.frame().await.unwrap()).unwrap();
    // The response follows whatever the peer sends on a new link.
    let forward = Message::Forward(Box::new(Forward { operation: OperationId(1), request: Request::Ring }));
    link.send(&frame(|out| wire::encode_message(&forward, out))).await;
    while !matches!(wire::decode_message(&link.frame().await.unwrap()).expect("a protocol 1 message"), Message::Forwarded(_)) {}
    assert!(inspect(&cluster.peers[0]).await.members.iter().any(|member| member.protocol == Some(1)));
    drop(link);

    cluster.peers[1].start().await;
    cluster.linked().await;
    commit(&cluster.peers[0], Command::Upgrade(2)).await;
    let (_, hello) = client(&cluster.peers[1], 1).await;
    assert_eq!(dial(&cluster.peers[0], &hello, 1).await.refused().await.code, RefusalCode::Version);
}

/// A peer's hello as the releases before 0.4.0 encode it, which is without the last field.
fn outdated_hello(hello: &Hello, max: u16) -> Vec<u8> {
    let mut body = Hello { versions: Versions { min: 1, max }, ..hello.clone() }.body().to_vec();
    assert_eq!((body[0], body.pop()), (0x9f, Some(0xc3)));
    body[0] = 0x9e;

    let length = body.len() as u32;
    [&(13 + length).to_be_bytes()[..], &[wire::Kind::Hello as u8], &[0; 8], &length.to_be_bytes(), &body].concat()
}

#[tokio::test]
async fn a_peer_of_0_3_0_or_older_is_refused_with_the_step_to_take() {
    const ADVICE: [&str; 2] = ["runs henge 0.3.0 or older", "upgrade every peer to 0.4.0 first"];
    let mut cluster = Cluster::new("negotiation-outdated", 2).form_at_protocol_1().await;
    let (_, hello) = client(&cluster.peers[1], 1).await;
    cluster.peers[1].kill().await;

    for protocol in [1, 4, 5] {
        let mut link = RawConnection::open(&cluster.peers[0].address).await;
        link.send(&outdated_hello(&hello, protocol)).await;
        let refused = link.refused().await;
        assert_eq!(refused.code, RefusalCode::Version);
        assert_contains(&refused.message, &ADVICE);
    }
    until("the warning", async || cluster.peers[0].stderr().contains(ADVICE[1]).then_some(())).await;
}

#[tokio::test]
async fn a_member_of_protocol_4_prevents_a_change_of_n() {
    let mut cluster = Cluster::new("negotiation-replicas", 2).form_at_protocol_1().await;
    let (_, hello) = client(&cluster.peers[1], 4).await;
    cluster.peers[1].kill().await;
    let _link = dial(&cluster.peers[0], &hello, 4).await;
    let peer = &cluster.peers[0];
    until("the link", async || inspect(peer).await.members.iter().any(|member| member.protocol == Some(4)).then_some(())).await;
    let output = henge(&["--peer", &peer.address, "cluster", "set", "--replicas", "1", "--yes"]).await;
    assert_eq!(output.code, Some(4), "{output:?}");
    assert_contains(&output.stderr, &["must support protocol 5", "upgrade henge on peer-2"]);
}

/// The test takes the place of a member, and forwards requests in one write.
#[tokio::test]
async fn replies_to_forwarded_requests_share_frames_only_from_protocol_5_on() {
    const REQUESTS: usize = 200;
    let mut cluster = Cluster::new("negotiation-batches", 2).form_at_protocol_1().await;
    let (_, hello) = client(&cluster.peers[1], 1).await;
    cluster.peers[1].kill().await;
    for (protocol, expected_frames) in [(4, REQUESTS..=REQUESTS), (5, 1..=REQUESTS / 10)] {
        let mut link = dial(&cluster.peers[0], &hello, protocol).await;
        wire::decode_hello(&link.frame().await.unwrap()).unwrap();
        let (mut out, mut record, mut batch) = (BytesMut::new(), wire::BatchRecord::default(), wire::OpenBatch::default());
        for id in 1..=REQUESTS as u64 {
            let forward = Message::Forward(Box::new(Forward { operation: OperationId(id), request: Request::Ring }));
            if protocol == 5 && record.encode(&forward) {
                batch = batch.append(&record, &mut out);
            } else {
                wire::encode_message(&forward, &mut out).unwrap();
            }
        }
        link.send(&out).await;
        let (mut frames, mut answered) = (0, Vec::new());
        while answered.len() < REQUESTS {
            let (frame, before) = (link.frame().await.unwrap(), answered.len());
            let messages = if frame.kind() == wire::ExtensionKind::Batch as u8 {
                assert_eq!(protocol, 5);
                wire::decode_batch(&frame).map(Result::unwrap).collect()
            } else {
                Vec::from_iter(wire::decode_message(&frame))
            };
            let id_of = |message| if let Message::Forwarded(forwarded) = message { Some(forwarded.operation.0) } else { None };
            answered.extend(messages.into_iter().filter_map(id_of));
            frames += usize::from(answered.len() > before);
        }
        assert_eq!(answered, Vec::from_iter(1..=REQUESTS as u64));
        assert!(expected_frames.contains(&frames), "{frames} frames in protocol {protocol}");
    }
}

#[tokio::test]
async fn a_leaver_redirects_clients_of_both_versions_and_stays_stopped() {
    let mut cluster = Cluster::formed("negotiation-leaver", 1).await;
    let (leaver, mut joiner) = (&mut cluster.peers[0], Peer::new(cluster.folder.path(), "joiner"));
    joiner.start().await;
    let clients = [(client(leaver, 1).await.0, FailureKind::NotFormed), (client(leaver, 2).await.0, FailureKind::Unavailable)];
    let members = vec![inspect(&joiner).await.me];
    commit(leaver, Command::Reshape(members.clone())).await;
    let read = frame(|out| wire::encode_request(1, &Request::Get(get("key")), out));
    for (mut raw, kind) in clients {
        let failure = until("a redirection", async || match call(&mut raw, &read).await {
            Reply::Failed(failure) => Some(failure),
            _ => None,
        });
        let failure = failure.await;
        assert!(failure.kind == kind && failure.message.contains("leaving"), "{failure:?}");
        let ring = call(&mut raw, &frame(|out| wire::encode_request(2, &Request::Ring, out))).await;
        assert!(matches!(&ring, Reply::Ring(table) if table.members == members), "{ring:?}");
    }
    assert!(leaver.wait().await.success());
    assert_contains(&leaver.stderr(), &["no longer a member"]);
    assert!(!joiner.stderr().contains("belongs to no cluster"), "{}", joiner.stderr());
    let (code, log) = leaver.run_until_exit().await;
    assert_ne!(code, Some(0));
    assert_contains(&log, &["removed from its cluster"]);
}
