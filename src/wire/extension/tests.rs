//! Golden bytes and malformed input.

use super::*;
use crate::activity::{Counters, KeyName, Report, SlowCommand, Traffic};
use crate::limits::FRAME_BYTES_MAX;
use crate::membership::paxos::{Acceptor, Ballot};
use crate::membership::{
    Command, Consent, Impairments, MemberReport, PartitionUsage, Progress, Proposal, Resources, RingConfig, RingReport, Snapshot,
    Status,
};
use crate::message::channel::{ChannelEnvelope, ChannelMessage, Published, Topic};
use crate::message::folders::{Direction, FolderAsk};
use crate::message::heartbeat::{Cycles, Faults, Stage, StageReport};
use crate::message::key_group::Retirements;
use crate::message::lock::{Acquire, Grant, LockId, LockMessage, LockMode, LockName};
use crate::message::values::{QueryResult, ValueAnswer, ValueMessage, ValueQuery};
use crate::message::{Fetch, FetchMode, ObjectId, OperationId, PartialFetch, ScanAsk};
use crate::ring::{Change, ClusterId, MemberId, MemberInfo, PartitionId};
use crate::vclock::{Actor, Path, Selection, Timestamp};
use crate::wire::{
    Kind, decode_channels, decode_folders, decode_lock, decode_partial_fetch, decode_retired, decode_values, encode_channels,
    encode_folders, encode_lock, encode_partial_fetch, encode_retired, encode_values, take_frame,
};
use std::fmt::Debug;

fn founder(id: u128) -> MemberInfo {
    MemberInfo { member: MemberId(id), name: format!("p{id}"), address: format!("h:{id}"), zone: "z".into(), weight: 1 }
}

fn snapshot() -> Snapshot {
    let founders = vec![founder(1), founder(2)];
    let formed = Change::Formed { cluster: ClusterId(9), secret: [5; 16], partitions: 4, replicas: 3, placement_rule: 1, founders };
    Snapshot { config: RingConfig::initial(&formed).after(&Command::Remove([MemberId(2)].into())).unwrap(), formed }
}

pub(super) fn frame(encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Frame {
    let mut out = BytesMut::new();
    encode(&mut out).unwrap();
    take_frame(&mut out, FRAME_BYTES_MAX).unwrap().unwrap()
}

pub(super) fn assert_golden<T: PartialEq + Debug>(
    kind: ExtensionKind,
    samples: &[T],
    encode: fn(&T, &mut BytesMut) -> Result<(), WireError>,
    decode: fn(&Frame) -> Result<T, ExtensionError>,
) {
    let prefix = format!("{} {kind:?} ", kind as u8);
    let files = [
        include_str!("../../../tests/golden/frames-2.txt"),
        include_str!("../../../tests/golden/frames-3.txt"),
        include_str!("../../../tests/golden/frames-4.txt"),
        include_str!("../../../tests/golden/frames-4-parts.txt"),
        include_str!("../../../tests/golden/frames-5.txt"),
        include_str!("../../../tests/golden/frames-6.txt"),
        include_str!("../../../tests/golden/frames-7.txt"),
        include_str!("../../../tests/golden/frames-8.txt"),
        include_str!("../../../tests/golden/frames-9.txt"),
        include_str!("../../../tests/golden/frames-10.txt"),
    ];
    let golden: Vec<&str> = files.into_iter().flat_map(str::lines).filter_map(|line| line.strip_prefix(&prefix)).collect();
    assert_eq!(golden.len(), samples.len());
    for (sample, golden) in samples.iter().zip(golden) {
        let frame = frame(|out| encode(sample, out));
        assert_eq!(format!("{:x}", frame.bytes()), golden, "a changed encoding needs a new protocol version: {sample:?}");
        assert_eq!(decode(&frame).as_ref(), Ok(sample));
    }
}

#[test]
fn admin_requests_match_the_golden_file() {
    let propose = |command| {
        AdminRequest::Propose(Proposal { epoch: 8, command, consent: Consent { fewer_replicas: true, data_loss: false } })
    };
    let samples = [
        AdminRequest::Inspect,
        propose(Command::Reshape(vec![founder(1)])),
        propose(Command::Remove([MemberId(2)].into())),
        propose(Command::Cancel),
        propose(Command::Recover([MemberId(2)].into())),
        propose(Command::Upgrade(2)),
        AdminRequest::Exchange(None),
        AdminRequest::Exchange(Some(snapshot())),
        AdminRequest::RoundTrips,
        propose(Command::Replicate(vec![founder(1)], 2)),
        AdminRequest::Options,
        AdminRequest::BackupCompleted,
        AdminRequest::Activity(9),
        AdminRequest::Counters,
        AdminRequest::Time,
        AdminRequest::Warnings,
        AdminRequest::JournalTail(3),
        AdminRequest::Follower("backup /b".into(), Some(7)),
        AdminRequest::Followers,
    ];
    assert_golden(
        ExtensionKind::AdminRequest,
        &samples,
        |request, out| encode_admin_request(7, request, out),
        decode_admin_request,
    );
}

fn activity() -> Report {
    let key = KeyName { name: "k".into(), database: 3, is_serial: true };
    let traffic = Traffic { requests: 1, bytes: 2 };
    let slow = SlowCommand {
        id: 5,
        time_ms: 6,
        microseconds: 7,
        frontend: "resp".into(),
        client: "h:1".into(),
        client_name: "n".into(),
        token: "t".into(),
        command: "get".into(),
        key: Some(key.clone()),
        batch: 8,
    };
    Report {
        elapsed_ms: 9,
        total: traffic,
        keys: vec![(key.clone(), traffic)],
        tokens: vec![("t".into(), traffic)],
        clients: vec![("h".into(), traffic)],
        largest: vec![(key, 4)],
        is_largest_complete: true,
        slow: vec![slow],
    }
}

#[test]
fn admin_replies_match_the_golden_file() {
    let progress = Progress { done: 3, total: 4, has_clients: true };
    let report = RingReport {
        me: founder(1),
        ring: Some(snapshot()),
        members: vec![MemberReport { member: founder(1), is_live: true, protocol: Some(2), is_awaited: false, progress }],
        resources: Resources { memory_free: 10, disk_free: Some(11) },
        partitions: vec![PartitionUsage { partition: 3, keys: 12, disk_bytes: 13, memory_bytes: 14, is_complete: true }],
        database_keys: Vec::new(),
        reported_impairments: None,
    };
    let with_databases = AdminReply::Report(Box::new(RingReport { database_keys: vec![(3, 1, 5)], ..report.clone() }));
    let impairments = Impairments { is_disk_stalled: true, is_loading: true, ..Impairments::default() };
    let impaired = AdminReply::Report(Box::new(RingReport { reported_impairments: Some(impairments), ..report.clone() }));
    let repairing = Some(Impairments { is_repairing_log: true, ..impairments });
    let repairing = AdminReply::Report(Box::new(RingReport { reported_impairments: repairing, ..report.clone() }));
    let slow = Some(Impairments { slowness: Some(Slowness::Lag), ..impairments });
    let slow = AdminReply::Report(Box::new(RingReport { reported_impairments: slow, ..report.clone() }));
    let samples = [
        AdminReply::Report(Box::new(report)),
        AdminReply::Snapshot(Some(snapshot())),
        AdminReply::Committed(9),
        AdminReply::Conflict,
        AdminReply::Refused("no".into()),
        AdminReply::Unknown("late".into()),
        AdminReply::RoundTrips(vec![(MemberId(2), 60)]),
        with_databases.clone(),
        AdminReply::Options([("evict".into(), "unset".into())].into()),
        AdminReply::Recorded,
        AdminReply::Activity(Box::new(activity())),
        AdminReply::Counters(Counters {
            latency: vec![(Some(100), 1), (None, 2)],
            transactions: 3,
            failed_transactions: 4,
            syncs: 5,
            sync_microseconds: 6,
        }),
        impaired,
        AdminReply::Time(9, true),
        AdminReply::Warnings(vec!["slow".into()]),
        AdminReply::JournalTail(Some(Ballot { round: 2, actor: Actor(6) }), [(5, "e".into())].into()),
    ];
    assert_golden(ExtensionKind::AdminReply, &samples, |reply, out| encode_admin_reply(7, reply, out), decode_admin_reply);

    for reply in [repairing, slow] {
        assert_eq!(decode_admin_reply(&frame(|out| encode_admin_reply(7, &reply, out))), Ok(reply));
    }

    // Release 0.4.0 reads only the first element of the body.
    let newer = frame(|out| encode_admin_reply(7, &with_databases, out));
    assert_eq!(decode::<AdminReply>(ExtensionKind::AdminReply, &newer).as_ref(), Ok(&samples[0]));
}

#[test]
fn control_messages_match_the_golden_file() {
    let (ballot, config, progress) =
        (Ballot { round: 2, actor: Actor(6) }, snapshot().config, Progress { done: 3, total: 4, has_clients: true });
    let probe = Status {
        recipient: Actor(5),
        epoch: 0,
        is_finished: false,
        is_current: true,
        can_vote: false,
        votes: Acceptor::default(),
        progress,
    };
    let mut status = Status { can_vote: true, ..probe.clone() };
    status.votes.accept(ballot, config.clone());
    let mut samples = vec![
        Control::Status(status),
        Control::Probe(probe),
        Control::Prepare(0, ballot),
        Control::Accept(0, ballot, config.clone()),
    ];
    samples.extend(std::iter::successors(Some(config), RingConfig::advanced).map(Control::Chosen));
    let lowered = RingConfig { protocol: 5, replicas: Some(2), ..RingConfig::initial(&snapshot().formed) };
    samples.push(Control::Chosen(lowered.after(&Command::Replicate(vec![founder(1)], 1)).unwrap()));
    assert_golden(ExtensionKind::Control, &samples, encode_control, decode_control);
}

/// A selection that uses every field.
pub(super) fn selection() -> Selection {
    let path = Path::parse("a.b").unwrap();
    let mut selection = Selection::of(&path);
    selection.add_sets_above(&path);
    selection.add_sample();
    selection
}

#[test]
fn a_partial_fetch_matches_the_golden_file() {
    let fetch = Fetch { operation: OperationId(7), key: "k".into(), mode: FetchMode::Dots, hash: 5 };
    let samples = [PartialFetch { fetch, selection: selection().into() }];
    assert_golden(ExtensionKind::PartialFetch, &samples, encode_partial_fetch, decode_partial_fetch);
}

#[test]
fn a_lock_message_matches_the_golden_file() {
    let (id, name) = (LockId(7), LockName(5));
    let acquires = vec![
        Acquire { id, name, mode: LockMode::Exclusive, digest_of: Some("k".into()) },
        Acquire { id, name, mode: LockMode::Shared, digest_of: None },
    ];
    let grants = vec![Grant { id, digest: Some(0), is_forced: false }, Grant { id, digest: None, is_forced: true }];
    let header = LockMessage { time: Timestamp(1), ping: 2, pong: 3, ..LockMessage::default() };
    let samples = [
        LockMessage { acquires, releases: vec![(id, name)], advanced: vec![id], grants, ..header.clone() },
        LockMessage { extensions: vec![OperationId(9)], ..header.clone() },
        LockMessage { digest_queries: vec![(id, "k".into())], ..header },
    ];
    assert_golden(ExtensionKind::Lock, &samples, encode_lock, decode_lock);
}

#[test]
fn value_queries_and_answers_match_the_golden_file() {
    let queries = vec![ValueQuery::Partition(PartitionId(3)), ValueQuery::Digest("k".into()), ValueQuery::Entry("k".into())];
    let answered = QueryResult::Answered(ValueAnswer { hash: 5, entry: "e".into() });
    let answers = |first| ValueMessage::Answers(OperationId(7), vec![first, answered.clone()]);
    let samples = [ValueMessage::Queries(OperationId(7), queries), answers(QueryResult::Declined), answers(QueryResult::Omitted)];
    assert_golden(ExtensionKind::Values, &samples, encode_values, decode_values);
}

#[test]
fn a_heartbeat_matches_the_golden_file() {
    let faults = Faults { is_stalled: true, unreachable: vec![crate::ring::MemberId(7)] };
    let report =
        StageReport { own: Stage::Stopping, acknowledged: Some(Stage::Serving), time: Timestamp(3), cycles: Cycles::default() };
    let returning = StageReport { own: Stage::SteppedBack, cycles: Cycles { own: 4, acknowledged: 5 }, ..report };
    let none = Pace::default();
    let pace = Pace { sync_us: Some(6), lag_us: None, wants_probes: true };

    let samples = [(report, false, none), (report, true, none), (returning, false, pace)];
    let samples = samples.map(|(stages, is_idle, pace)| Heartbeat {
        time_ms: 1,
        echo_ms: Some(2),
        faults: faults.clone(),
        stages,
        is_idle,
        pace,
    });
    assert_golden(ExtensionKind::Heartbeat, &samples, encode_heartbeat, decode_heartbeat);
}

#[test]
fn a_slow_notice_matches_the_golden_file() {
    let encode = |flag: &bool, out: &mut BytesMut| {
        encode_slow(*flag, out);
        Ok(())
    };
    assert_golden(ExtensionKind::Slow, &[true], encode, decode_slow);
}

#[test]
fn extension_kinds_are_documented_and_absent_from_version_1() {
    for &kind in ExtensionKind::ALL {
        assert!(Kind::from_number(kind as u8).is_none(), "{kind:?}");
        assert!(crate::manual::protocol().contains(&format!("| {} | {kind:?} |", kind as u8)), "{kind:?}");
    }
}

#[test]
fn appended_fields_are_ignored_and_malformed_frames_rejected() {
    let decode = |kind, body: &[u8], payload: &[u8]| {
        decode_admin_request(&frame(|out| write_numbered_frame(out, kind, 0, 0, |out| out.extend_from_slice(body), payload)))
    };
    assert_eq!(decode(27, b"\x92\xa7Inspect\xc0", b""), Ok(AdminRequest::Inspect));
    assert!(decode(96, b"\x91\xa7Inspect", b"").is_err(), "another kind");
    assert!(decode(27, b"\x91\xa7Inspect", b"payload").is_err());
    let nested = |prefix: &[u8], depth| [prefix, &b"\x91".repeat(depth), b"\xc0"].concat();
    let deep = nested(b"\x91\x81\xa7Propose\x81\xa1x", 100_000);
    let oversized = nested(b"\x92\xa7Inspect", MEMBERSHIP_BODY_BYTES_MAX);
    for body in [&b"\x90"[..], b"\x91\xa5Other", b"\x91\xa7Inspect\xc0", b"\x91\xdd\xff\xff\xff\xff", &deep, &oversized] {
        assert!(decode(27, body, b"").is_err(), "a body of {} bytes", body.len());
    }
}

#[test]
fn a_scan_of_folders_matches_the_golden_file() {
    let scan = ScanAsk { operation: OperationId(7), partitions: vec![3], prefix: "p".into(), after: "a".into(), limit: 2 };
    let folders = FolderAsk { scan, delimiter: "/".into(), wall_ms: 9, direction: Direction::Forward };
    let reverse = FolderAsk { delimiter: "".into(), direction: Direction::Reverse, ..folders.clone() };
    assert_golden(ExtensionKind::Folders, &[folders, reverse], encode_folders, decode_folders);
}

#[test]
fn a_reverse_list_matches_the_golden_file() {
    use super::folders::{decode_reverse_list, encode_reverse_list};
    use crate::message::{List, Quorum};

    let list = List { prefix: "p".into(), after: "a".into(), limit: 2, r: Quorum::Default, deadline_ms: 3 };
    assert_golden(ExtensionKind::ReverseList, &[list], |list, out| encode_reverse_list(7, list, out), decode_reverse_list);
}

#[test]
fn retired_objects_match_the_golden_file() {
    let ids = vec![ObjectId::parse(&format!("{:032x}", 7)).unwrap()];
    let retired = Retirements { ids, evicted_bytes: 9, pending_bytes: 10, ..Retirements::default() };
    let reads = Retirements { read_hashes: "abcd".into(), ..Retirements::default() };
    assert_golden(ExtensionKind::Retired, &[retired, reads], encode_retired, decode_retired);
}

#[test]
fn channel_messages_match_the_golden_file() {
    let counts = vec![(Topic::Channel("a".into()), 2), (Topic::Pattern("*".into()), 0)];
    let messages = [
        ChannelMessage::Announce { number: 7, is_reset: true, counts, missed: Vec::new() },
        ChannelMessage::Announced(7),
        ChannelMessage::Publish { position: 9, messages: vec![Published::new("a".into(), "b".into())] },
        ChannelMessage::Received(9),
        ChannelMessage::Part { position: 9, part: Published::new("a".into(), "b".into()), is_first: true, is_last: false },
    ];
    let envelopes = messages.map(|message| ChannelEnvelope { recipient: crate::vclock::Generation(3), message });
    assert_golden(ExtensionKind::Channels, &envelopes, encode_channels, decode_channels);
}
