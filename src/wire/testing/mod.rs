//! Sample frames for tests: a typical one of each kind, plus edge cases.

mod edge_cases;
mod peers;

pub(super) use edge_cases::{all, typed};

use super::*;
use crate::message::*;
use crate::peer_message::PeerMessage;
use crate::ring::{Change, ClusterId, MemberId, MemberInfo, PartitionId};
use crate::vclock::{Actor, Dot, DotSet, Generation, Path, Timestamp};
use bytes::{Bytes, BytesMut};
use peers::{exchange, fences, gossip, probe, pull, rank, record};
use std::sync::Arc;

/// Any decoded frame.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Sample {
    Hello(Hello),
    Refused(Refused),
    Request(u64, Request),
    Reply(u64, Reply),
    Message(PeerMessage),
}

pub(super) fn encode(sample: &Sample) -> BytesMut {
    let mut out = BytesMut::new();
    match sample {
        Sample::Hello(hello) => encode_hello(hello, &mut out),
        Sample::Refused(refused) => encode_refused(refused, &mut out),
        Sample::Request(id, request) => encode_request(*id, request, &mut out),
        Sample::Reply(id, reply) => encode_reply(*id, reply, &mut out),
        Sample::Message(message) => encode_message(message, &mut out),
    }
    .expect("samples fit a frame");
    out
}

/// Runs every decoder on a frame and asserts that at most one recognises its kind.
pub(super) fn decode(frame: &Frame) -> Result<Sample, WireError> {
    let mut decoded = Vec::new();
    let mut refused = Vec::new();
    let mut collect = |result: Result<Sample, WireError>| match result {
        Ok(sample) => decoded.push(sample),
        Err(WireError::UnknownKind { .. }) => {}
        Err(error) => refused.push(error),
    };
    collect(decode_hello(frame).map(Sample::Hello));
    collect(decode_refused(frame).map(Sample::Refused));
    collect(decode_request(frame).map(|request| Sample::Request(frame.id(), request)));
    collect(decode_reply(frame).map(|reply| Sample::Reply(frame.id(), reply)));
    collect(decode_message(frame).map(Sample::Message));
    assert!(decoded.len() + refused.len() <= 1, "two decoders accept one kind: {decoded:?} {refused:?}");
    match (decoded.pop(), refused.pop()) {
        (Some(sample), _) => Ok(sample),
        (None, Some(error)) => Err(error),
        (None, None) => Err(WireError::UnknownKind { number: frame.kind(), expected: "anything" }),
    }
}

fn member(last: u8) -> MemberId {
    MemberId(0x0011_2233_4455_6677_8899_aabb_ccdd_ee00 + u128::from(last))
}

fn founder(last: u8) -> MemberInfo {
    MemberInfo {
        member: member(last),
        name: format!("stone-{last}"),
        address: format!("10.0.0.{last}:7400"),
        zone: "west".into(),
        weight: 1,
    }
}

fn dot(n: u64) -> Dot {
    Dot { actor: Actor(0xa1a2_a3a4_a5a6_a7a8), counter: Generation(0x6553_f100).base() + n }
}

fn attempt() -> Attempt {
    Attempt { member: member(1), generation: Generation(0x6553_f100) }
}

fn formed() -> Change {
    Change::Formed {
        cluster: CLUSTER,
        secret: *b"0123456789abcdef",
        partitions: 256,
        replicas: 3,
        placement_rule: 1,
        founders: vec![founder(1), founder(2)],
    }
}

const CLUSTER: ClusterId = ClusterId(0xc0c1_c2c3_c4c5_c6c7_c8c9_cacb_cccd_cecf);

fn put() -> Put {
    Put {
        key: Bytes::from_static(b"user7"),
        body: Body::Json(Bytes::from_static(br#"{"city":"Rome"}"#)),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    }
}

fn expire() -> Expire {
    Expire {
        key: Bytes::from_static(b"user7"),
        expiry_ms: 1_700_000_060_000,
        context: Bytes::from_static(b"sealed"),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: Some(Retry { session: 1, number: 2, first: None }),
        strict: false,
    }
}

fn found() -> Found {
    Found {
        value: Some(Value::Json(Bytes::from_static(br#"{"city":"Rome"}"#))),
        conflicts: vec![Conflict {
            path: "name".into(),
            values: vec![Value::Json(Bytes::from_static(b"\"Ada\"")), Value::Json(Bytes::from_static(b"\"Eve\""))],
        }],
        hidden: 0,
        context: Bytes::from_static(b"sealed"),
        answered: 2,
        agreed: 1,
        dots: vec![dot(1), dot(2), dot(3)].into(),
        stood_in: 1,
        expiry_ms: 1_700_000_060_000,
    }
}

fn failure() -> Failure {
    Failure { kind: FailureKind::Overloaded, message: "too much to do; try again soon".into(), retry_after_ms: 50, reason: None }
}

fn explained() -> Explained {
    let replica = Replica {
        member: member(1),
        name: "stone-1".into(),
        address: "10.0.0.1:7400".into(),
        zone: "west".into(),
        is_owner: true,
        is_live: true,
        held: Some(Held { is_readable: true, complete: true, versions: 2, context_intervals: 1, hint_targets: vec![member(2)] }),
    };
    let version = VersionReport {
        dot: dot(1),
        author: Some(member(1)),
        path: "address.city".into(),
        kind: 1,
        bytes: 6,
        wall_ms: 1_700_000_000_000,
        expiry_ms: 0,
        held_by: vec![member(1)],
        status: VersionStatus::Replaced,
        superseded_at: vec![member(2)],
        concurrent: vec![dot(2)],
    };
    let choice = Choice { members: vec![member(1)], outcome: ReadOutcome::Found, same: true };
    Explained {
        key: Bytes::from_static(b"user7"),
        path: "address.city".into(),
        group: Bytes::from_static(b"user7"),
        hash: 0x0102_0304_0506_0708,
        partition: 1,
        partitions: 256,
        replicas: vec![replica],
        versions: vec![version],
        more: 0,
        quorums: vec![QuorumOutcomes { r: 1, choices: vec![choice] }],
    }
}

fn path(encoded: &'static [u8]) -> Path {
    Path::from_encoded(Bytes::from_static(encoded)).expect("an encoded path")
}

/// One sample per kind, in numeric order. The golden file is built from these.
pub(super) fn one_of_each() -> Vec<Sample> {
    let key = Bytes::from_static(b"user7");
    let context = Bytes::from_static(b"sealed");
    let operation = OperationId(0x6553_f100_0000_0007);
    let request = |request| Sample::Request(0x0102_0304_0506_0708, request);
    let reply = |reply| Sample::Reply(0x0102_0304_0506_0708, reply);
    let identity = Identity {
        cluster: Some(CLUSTER),
        member: member(1),
        actor: Actor(0xa1a2_a3a4_a5a6_a7a8),
        generation: Generation(0x6553_f100),
        previous: Generation(0x6553_f0ff),
        earlier: vec![Generation(0x6553_f0fe), Generation(7)],
        address: "10.0.0.1:7400".into(),
        name: "stone-1".into(),
    };
    vec![
        Sample::Hello(Hello {
            versions: Versions { min: 1, max: 9 },
            has_secret: true,
            nonce: *b"sixteen at last!",
            role: Role::Peer(identity),
        }),
        Sample::Refused(Refused { code: RefusalCode::SecretWrong, message: "no".into() }),
        request(Request::from(put())),
        request(Request::from(Remove {
            key: key.clone(),
            path: "address.city".into(),
            context: context.clone(),
            w: Quorum::All,
            deadline_ms: 500,
            retry: None,
            strict: false,
        })),
        request(Request::from(Update {
            key: key.clone(),
            patch: PatchBody::Set { path: "address.city".into(), json: Bytes::from_static(b"\"Oslo\"") },
            context: context.clone(),
            w: Quorum::Exactly(2),
            deadline_ms: 70_000,
            retry: Some(Retry { session: 0xfeed_face_cafe_beef, number: 7, first: Some(attempt()) }),
            strict: true,
            ttl_ms: 60_000,
        })),
        request(Request::from(Get {
            key: key.clone(),
            path: String::new(),
            r: Quorum::Default,
            session: context.clone(),
            last_writer_wins: true,
            deadline_ms: 0,
            wants_context: true,
        })),
        request(Request::from(List {
            prefix: Bytes::from_static(b"user"),
            after: key.clone(),
            limit: 1_000,
            r: Quorum::Exactly(1),
            deadline_ms: 0,
        })),
        request(Request::Ring),
        request(Request::Status),
        request(Request::Describe),
        request(Request::Form(Form { change: formed() })),
        request(Request::Why(Why { key: key.clone(), path: "address.city".into(), deadline_ms: 2_000 })),
        request(Request::from(expire())),
        reply(Reply::Written(Receipt {
            coordinator: attempt(),
            acks: [Ack { member: member(1), sync: SyncMode::Always }, Ack { member: member(2), sync: SyncMode::Interval(1_000) }]
                .into(),
            dots: vec![dot(4)].into(),
            covered: vec![dot(1), dot(3)].into(),
            context: context.clone(),
            stood_in: vec![FallbackAck { member: member(2), hint_targets: vec![member(3)] }],
        })),
        reply(Reply::Found(found())),
        reply(Reply::Missing(Missing { context: context.clone(), answered: 3 })),
        reply(Reply::Listed(Listed {
            keys: vec![key.clone(), Bytes::from_static(b"user8")],
            more: true,
            resume_after: Bytes::from_static(b"user8"),
        })),
        reply(Reply::Ring(RingTable {
            cluster: CLUSTER,
            replicas: 2,
            members: vec![founder(1), founder(2)],
            owners: vec![vec![0, 1], vec![1, 0]],
        })),
        reply(Reply::Status(Box::new(Status {
            member: MemberStatus {
                member: member(1),
                name: "stone-1".into(),
                address: "10.0.0.1:7400".into(),
                cluster: Some(CLUSTER),
                generation: Generation(0x6553_f100),
                version: "0.1.0".into(),
                sync: SyncMode::Never,
                uptime_ms: 3_600_000,
                partitions: 154,
                keys: 60_000,
                contexts: 3,
                log_bytes: 1 << 33,
                trie_bytes: 2_900_000,
                memory_bytes_max: 1 << 30,
                memory_held_bytes: 30_000_000,
                memory_cache_bytes: 5_000_000,
                in_flight: 2,
                requests: RequestCounts { puts: 1, removes: 2, updates: 3, gets: 4, lists: 5, failed: 6 },
                repairs: 9,
                hints: vec![HintStatus {
                    member: member(3),
                    name: "stone-3".into(),
                    hints: 12,
                    bytes: 4_000,
                    oldest_ms: 90_000,
                    delivered: 5,
                    in_flight: 1,
                }],
                hints_full: false,
                shared: 153,
                in_step: 152,
                hedges: 10,
                stood_in: 11,
                incomplete_partitions: 12,
                exchanges_done: 7,
                exchanges_needed: 24,
                open_gaps: 1,
                alarms: vec!["something is missing".into()],
                scrub_rounds: 2,
                scrubbed_bytes: 70_000,
                scrub_damage: 1,
                index_bytes: 0,
                indexes: Vec::new(),
            },
            links: vec![LinkStatus { member: member(2), name: "stone-2".into(), address: "10.0.0.2:7400".into(), up: true }],
            exchanges: vec![ExchangeStatus {
                member: member(2),
                partitions: 153,
                in_step: 152,
                all_within_ms: Some(60_000),
                pulls: 1_000,
                keys: 7,
                sent_bytes: 33_000,
                received_bytes: 1 << 33,
            }],
            gossip: GossipStatus {
                incarnation: 2,
                local_health: 1,
                clock_trouble: Some("its clock is slow".into()),
                others: vec![MemberView {
                    member: member(2),
                    state: ViewState::Suspect,
                    since_ms: 1_500,
                    generation: Generation(0x6553_f100),
                    incarnation: 3,
                    incomplete: 0,
                    wall_offset_ms: Some(-61_000),
                }],
            },
        }))),
        reply(Reply::Description(Description {
            info: founder(1),
            changes: vec![formed()],
            generations: vec![(member(1), Generation(0x6553_f100))],
        })),
        reply(Reply::Formed),
        reply(Reply::Failed(failure())),
        reply(Reply::Explained(Box::new(explained()))),
        Sample::Message(PeerMessage::Apply(Apply {
            operation,
            key: key.clone(),
            entry: Bytes::from_static(b"packed"),
            report: DotReport::Of(Arc::new(DotFilter {
                scope: Scope {
                    set: vec![Path::ROOT, path(b"a\0b\x01\x01\0")].into(),
                    removed: vec![path(b"c\0")],
                    objects: vec![],
                },
                dots: vec![dot(4)].into(),
                before: Timestamp(1_700_000_000_000 << 16),
            })),
            hint_targets: vec![member(3)],
            needs_sync: true,
        })),
        Sample::Message(PeerMessage::Applied(Applied {
            operations: [operation].into(),
            sync: SyncMode::Always,
            unsuperseded: vec![dot(1)].into(),
            complete: true,
        })),
        Sample::Message(PeerMessage::Fetch(Fetch { operation, key, mode: FetchMode::Dots, hash: 0x0123_4567_89ab_cdef })),
        Sample::Message(PeerMessage::Fetched(Fetched {
            operation,
            entry: Bytes::from_static(b"packed"),
            mode: FetchMode::Explain,
            complete: true,
            holding: Some(Box::new(ReplicaDiagnostics { context_intervals: 2, hint_targets: vec![member(3)] })),
        })),
        Sample::Message(PeerMessage::ScanAsk(ScanAsk {
            operation,
            partitions: vec![0, 7, 255],
            prefix: Bytes::from_static(b"user"),
            after: Bytes::new(),
            limit: 100,
        })),
        Sample::Message(PeerMessage::ScanPage(ScanPage {
            operation,
            items: vec![ScanItem { key: Bytes::from_static(b"user7"), hash: u64::MAX, hidden_ms: 0 }],
            more: false,
            complete: false,
            incomplete: vec![7],
        })),
        gossip(Gossip::Probe(probe(vec![]))),
        gossip(Gossip::ProbeAck(probe(vec![
            MemberUpdate::Record(Box::new(record())),
            MemberUpdate::Suspect { member: member(2), rank: rank(), from: member(3) },
            MemberUpdate::Dead { member: member(4), rank: rank() },
        ]))),
        gossip(Gossip::ProbeFor { number: operation.0, target: member(2), news: vec![] }),
        gossip(Gossip::ProbeMissed { number: operation.0 }),
        gossip(Gossip::Tell { news: vec![MemberUpdate::Dead { member: member(4), rank: rank() }] }),
        gossip(Gossip::Compare {
            standings: vec![
                MemberSummary { member: member(1), record: rank(), dead: None },
                MemberSummary { member: member(2), record: Rank::default(), dead: Some(rank()) },
            ],
        }),
        gossip(Gossip::CatchUp { news: vec![], wanted: vec![member(2)] }),
    ]
    .into_iter()
    .chain(pull().into_iter().map(exchange))
    .chain(fences(operation))
    .collect()
}
