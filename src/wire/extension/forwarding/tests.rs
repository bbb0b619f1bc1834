use super::*;
use crate::limits::FRAME_BYTES_MAX;
use crate::message::forwarding::LockUse;
use crate::message::{Attempt, Failure, FailureKind, FoundMembers, KeyRead, Missing, Quorum, Receipt, Value};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::vclock::sorted::{RankQuery, Ranked, Span};
use crate::vclock::{Cardinality, ExpiresAt, Generation, MemberQuery, MemberReport, PageRequest, Path};
use crate::wire::extension::tests::{assert_golden, frame};
use crate::wire::testing::{self, Sample};
use crate::wire::{BatchRecord, OpenBatch, decode_batch, take_frame};

fn message(body: ForwardBody) -> ForwardMessage {
    ForwardMessage::new(OperationId(7), body)
}

fn write(change: Change, expiry: WriteExpiry) -> Request {
    Request::Write(PlainWrite {
        key: "k".into(),
        change,
        expiry,
        context: "c".into(),
        w: Quorum::All,
        strict: false,
        deadline_ms: 9,
        retry: None,
        wants_context: true,
        last_writer_wins: false,
        is_type_checked: expiry.kept().is_some(),
    })
}

fn requests() -> Vec<Request> {
    let parts = [
        Part::Whole,
        Part::Path("a.b".into()),
        Part::Sample(vec![Path::parse("a").unwrap()]),
        Part::Members(MemberQuery::Page(PageRequest { from: 1, members: 2 })),
        Part::Members(MemberQuery::Ranks(Box::new(RankQuery::of(Span::ALL)))),
        Part::Snapshot { bytes_max: 5 },
    ];
    let reads = parts.map(|part| Request::Read(PlainRead { part, ..PlainRead::of_value("k".into()) }));

    let as_read = WriteExpiry::AsRead(KeyRead { expires_at: Some(ExpiresAt::at(6)), is_majority: true });
    let writes = [
        write(Change::Put(Body::Bytes("v".into())), WriteExpiry::Unset),
        write(Change::Put(Body::Json("1".into())), WriteExpiry::After(5)),
        write(Change::Set { path: "a".into(), json: "1".into() }, WriteExpiry::At(5)),
        write(Change::Merge("{}".into()), WriteExpiry::Inherited(5)),
        write(Change::DELETE_KEY, WriteExpiry::Unset),
        write(Change::Increment { path: "a".into(), amount: -1 }, as_read),
        write(
            Change::Elements { path: "a".into(), add: vec!["x".into()], remove: vec!["y".into()] },
            WriteExpiry::AsRead(KeyRead::MISSING),
        ),
        write(Change::Expire, WriteExpiry::Clear),
    ];
    reads.into_iter().chain(writes).collect()
}

fn replies() -> Vec<Reply> {
    let found = Found {
        value: Some(Value::Bytes("v".into())),
        conflicts: Vec::new(),
        hidden: 1,
        context: "c".into(),
        answered: 3,
        agreed: 2,
        dots: Default::default(),
        stood_in: 0,
        expiry_ms: 5,
    };
    let receipt = Receipt {
        coordinator: Attempt { member: MemberId(1), generation: Generation(2) },
        acks: Default::default(),
        dots: Default::default(),
        covered: Default::default(),
        context: "c".into(),
        stood_in: Vec::new(),
    };
    let members = |report| Reply::Members(Box::new(FoundMembers { sample: found.clone(), report }));

    vec![
        Reply::Written(receipt),
        Reply::Found(found.clone()),
        Reply::Missing(Missing { context: "c".into(), answered: 2 }),
        members(MemberReport::Page(Cardinality { members: 3, has_only_strings: true, page_end: 4 })),
        members(MemberReport::Ranks(Ranked { rank: 1, count: 2, members: Vec::new() })),
        Reply::Diverged { answered: 2 },
        Reply::Failed(Failure::new(FailureKind::Unknown, "m")),
    ]
}

fn unlocked() -> Vec<ForwardMessage> {
    let requests = requests().into_iter().map(|request| ForwardBody::Request(request, None));
    let bodies = requests.chain(replies().into_iter().map(ForwardBody::Reply));
    bodies.map(message).chain([ForwardMessage::DRAIN, ForwardMessage::DRAINED]).collect()
}

fn samples() -> Vec<ForwardMessage> {
    let locked = [LockUse::Acquire, LockUse::Held { digest: Some((MemberId(3), 4)) }].map(|lock| {
        let request = write(Change::Members(vec![(Path::parse("a").unwrap(), "1".into())]), WriteExpiry::Unset);
        ForwardMessage { clock: Some(Timestamp(8)), ..message(ForwardBody::Request(request, Some(lock))) }
    });

    let Request::Write(kept) = write(Change::Merge("{}".into()), WriteExpiry::Inherited(5)) else { unreachable!() };
    let unchecked = message(ForwardBody::Request(Request::Write(PlainWrite { is_type_checked: false, ..kept }), None));
    unlocked().into_iter().chain(locked).chain([unchecked]).collect()
}

#[test]
fn forwarding_matches_the_golden_file() {
    assert_golden(ExtensionKind::Forwarding, &samples(), encode_forwarding, |frame| Ok(decode_forwarding(frame).unwrap()));
}

#[test]
fn every_read_and_write_of_a_client_can_be_forwarded_and_answered() {
    let bodies = testing::all().into_iter().filter_map(|sample| match sample {
        Sample::Request(_, request @ (Request::Read(_) | Request::Write(_))) => Some(ForwardBody::Request(request, None)),
        Sample::Reply(_, reply @ (Reply::Written(_) | Reply::Found(_) | Reply::Missing(_) | Reply::Failed(_))) => {
            Some(ForwardBody::Reply(reply))
        }
        _ => None,
    });

    for sent in bodies.map(message) {
        assert_eq!(decode_forwarding(&frame(|out| encode_forwarding(&sent, out))).unwrap(), sent);
    }
}

#[test]
fn a_batch_holds_forwarding() {
    let sent = Vec::from_iter(samples().into_iter().map(PeerMessage::from));
    let mut out = BytesMut::new();
    let mut record = BatchRecord::default();
    let mut batch = OpenBatch::default();
    for message in &sent {
        assert!(record.encode(message));
        batch = batch.append(&record, &mut out);
    }

    let frame = take_frame(&mut out, FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!(Vec::from_iter(decode_batch(&frame).map(Result::unwrap)), sent);
}

#[test]
fn a_member_without_a_name_is_refused() {
    let request = write(Change::Members(vec![(Path::ROOT, "1".into())]), WriteExpiry::Unset);
    assert!(decode_forwarding(&frame(|out| encode_forwarding(&message(ForwardBody::Request(request, None)), out))).is_err());
}
