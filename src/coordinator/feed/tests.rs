//! The format of cursors, and the rules that depend on time. `sim/src/model/feed/` covers the others.

use super::*;
use crate::message::OperationId;
use crate::message::changes::{Answer, ChangesRequest, Difference, Listed, ReplicaView, Subject};
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;

const PARTITION: PartitionId = PartitionId(5);

/// The view of an owner that knows the cursor, if it has `keys`.
fn view(fingerprint: u64, keys: Option<&[(&'static str, u64)]>) -> ReplicaView {
    let difference = keys.map(|keys| Difference {
        keys: keys.iter().map(|(key, hash)| ((*key).into(), *hash)).collect(),
        listed: Listed::All,
        bookmark: None,
    });
    ReplicaView { fingerprint, delivered: Vec::new(), difference }
}

/// Compares with three owners, of which only the first may answer.
fn compare(cursor: Cursor, time_ms: u64, views: &[ReplicaView]) -> (Cursor, Finding) {
    compare_for(&request(false), cursor, time_ms, views)
}

fn request(from_now: bool) -> ChangesRequest {
    ChangesRequest {
        subject: Subject::Prefix("k".into()),
        cursor: Bytes::new(),
        limit: 10,
        wait_ms: 0,
        refresh: Vec::new(),
        last_writer_wins: false,
        from_now,
        takes_partial_resets: false,
        takes_snapshots: false,
        partition_of: None,
    }
}

fn compare_for(request: &ChangesRequest, cursor: Cursor, time_ms: u64, views: &[ReplicaView]) -> (Cursor, Finding) {
    let replicas = |_| Replicas { owners: [0, 1, 2].map(MemberId).into(), others: Default::default(), majority: 2 };
    let mut comparison = Comparison::new(cursor, time_ms, request, replicas);
    for (member, view) in (0..).zip(views) {
        comparison
            .on_answer(MemberId(member), Answer { operation: OperationId(0), partitions: vec![(PARTITION, Some(view.clone()))] });
    }
    comparison.conclude()
}

fn current_cursor() -> Cursor {
    let (cursor, finding) = compare(Cursor::start(5..6), 1_000, &[view(0, Some(&[])), view(0, Some(&[]))]);
    assert_eq!((finding, cursor.as_of_ms()), (Finding::Nothing, Some(1_000)));
    cursor
}

#[test]
fn cursors_match_the_golden_file() {
    let changed = view(9, Some(&[("k1", 4), ("k2", 5)]));
    let (mut pending, _) = compare(current_cursor(), 2_000, &[changed.clone(), changed]);
    pending.deliver(PARTITION, &"k1".into(), [6, 7]);

    let (key, subject) = (CursorKey::new(&[7; 16]), Subject::Prefix("k".into()));
    let cursors = [Cursor::start(0..2), pending];
    let sealed = cursors.each_ref().map(|cursor| key.seal(cursor, &subject));
    let golden = Vec::from_iter(include_str!("../../../tests/golden/cursors.txt").lines().skip(1));
    assert_eq!(
        golden,
        sealed.each_ref().map(|bytes| format!("{bytes:x}")),
        "consumers store cursors: a change needs a new version"
    );
    assert_eq!(sealed.map(|bytes| key.open(&bytes, &subject)), cursors.map(Ok));
}

#[test]
fn a_cursor_opens_only_unchanged_in_its_cluster_and_for_its_subject() {
    let (key, subject) = (CursorKey::new(&[7; 16]), Subject::Prefix("k".into()));
    let sealed = key.seal(&current_cursor(), &subject);

    assert_eq!(CursorKey::new(&[8; 16]).open(&sealed, &subject), Err(InvalidCursor));
    for other in [Subject::Key("k".into()), Subject::Prefix("k1".into()), Subject::Prefix("".into())] {
        assert_eq!(key.open(&sealed, &other), Err(InvalidCursor));
    }
    for index in 0..sealed.len() {
        let mut flipped = sealed.to_vec();
        flipped[index] ^= 1;
        assert_eq!([&flipped[..], &sealed[..index]].map(|bytes| key.open(bytes, &subject).is_ok()), [false; 2]);
    }
}

#[test]
fn a_cursor_ends_only_once_every_live_owner_has_answered() {
    let unknown = [view(1, None), view(1, None), view(1, None)];
    let findings = [1, 2, 3].map(|count| compare(current_cursor(), 2_000, &unknown[..count]).1);
    assert_eq!(findings, [Finding::NoMajority(PARTITION), Finding::Unconfirmed, Finding::Gone(PARTITION)]);
}

#[test]
fn a_cursor_that_only_a_stale_owner_knows_ends_after_two_minutes() {
    let views = [view(0, Some(&[])), view(1, None), view(1, None)];
    let (cursor, finding) = compare(current_cursor(), 2_000, &views);
    assert_eq!((finding, cursor.as_of_ms()), (Finding::Unconfirmed, None));

    let findings = [122_000, 122_001].map(|time_ms| compare(cursor.clone(), time_ms, &views).1);
    assert_eq!(findings, [Finding::Unconfirmed, Finding::Gone(PARTITION)]);
}

#[test]
fn refreshes_do_not_pile_up_behind_a_backlog() {
    let mut cursor = current_cursor();
    cursor.has_backlog = true;
    let keys = Vec::from_iter((0..1_000).map(|number| Bytes::from(format!("{number:1000}"))));
    for key in &keys {
        if cursor.refresh([(PARTITION, key)].into_iter()) {
            cursor.deliver(PARTITION, key, [1, 2]);
        }
    }
    assert_eq!(cursor.positions[0].question(PARTITION, false).delivered.len(), 130);

    cursor.has_backlog = false;
    assert!(cursor.refresh([(PARTITION, &keys[999])].into_iter()));
}

#[test]
fn a_lost_partition_stays_gone_until_it_is_restarted() {
    let (mut cursor, _) = compare(current_cursor(), 2_000, &[view(1, None), view(1, None), view(1, None)]);
    // A coordinator of protocol 9 asks the same, and so reports a whole reset.
    let asked = cursor.positions[0].question(PARTITION, false);
    assert_eq!((&asked.fingerprints[..], asked.listed, cursor.as_of_ms()), (&[][..], Listed::All, None));

    assert_eq!(cursor.restart_lost(), [PARTITION.0]);
    assert_eq!(cursor.positions, Cursor::start(5..6).positions);
    assert!(cursor.restart_lost().is_empty() && current_cursor().restart_lost().is_empty());
}

#[test]
fn a_feed_without_a_listing_starts_from_the_state_of_a_majority() {
    let start = |states: [u64; 3]| {
        let (cursor, finding) = compare_for(&request(true), Cursor::start(5..6), 1_000, &states.map(|state| view(state, None)));
        (cursor.positions[0].question(PARTITION, true).fingerprints.to_vec(), finding)
    };
    assert_eq!(start([1, 2, 3]), (vec![], Finding::Unconfirmed));
    assert_eq!(start([1, 2, 2]), (vec![2], Finding::News));
}
