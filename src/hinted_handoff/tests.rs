use super::*;
use crate::limits::{HINT_ANSWER_MS, HINT_REST_MS_MIN, HINTS_IN_FLIGHT_MAX};
use crate::message::{OperationId, Position};
use crate::ring::{MemberId, PartitionId};
use crate::storage::OwedHint;
use crate::vclock::{Actor, Dot, Entry, Kind, Path, Seen, Timestamp, Version, pack, unpack};
use bytes::Bytes;

const ADA: MemberId = MemberId(1);

/// A fixture with one hint target. `owed` holds the LSNs of its pending hints.
struct Story {
    handoff: Handoff,
    owed: std::collections::BTreeSet<u64>,
    operations: u64,
    now: u64,
}

impl Story {
    fn new(owed: u64) -> Story {
        Story { handoff: Handoff::default(), owed: (1..=owed).collect(), operations: 0, now: 1_000 }
    }

    /// Sends as many hints as allowed, and returns their operation ids and LSNs.
    fn send(&mut self) -> Vec<(OperationId, u64)> {
        let mut sent = Vec::new();
        while let Some(after) = self.handoff.turn(self.now, ADA) {
            let Some(position) = self.owed.range(after.0 + 1..).next().copied() else {
                if !self.owed.is_empty() {
                    self.handoff.end_round(self.now, ADA);
                }
                break;
            };
            self.operations += 1;
            let id = OperationId(self.operations);
            let hint = OwedHint { partition: PartitionId(0), key: Bytes::new(), position: Position(position), bytes: 100 };
            self.handoff.send(self.now, id, ADA, hint);
            sent.push((id, position));
        }
        sent
    }

    fn paid(&mut self, id: OperationId) {
        let payment = self.handoff.on_paid(id, ADA).expect("the delivery is in flight");
        self.owed.remove(&payment.position.0);
    }
}

#[test]
fn window_grows_with_each_ack_up_to_the_limit() {
    let mut story = Story::new(5_000);
    let mut widest = 0;
    while !story.owed.is_empty() {
        let sent = story.send();
        assert!(!sent.is_empty());
        widest = widest.max(sent.len());
        sent.into_iter().for_each(|(id, _)| story.paid(id));
    }
    assert_eq!(widest, HINTS_IN_FLIGHT_MAX);
    assert_eq!(story.handoff.progress(ADA), (5_000, 0));
    assert_eq!(story.handoff.next_wake(), None);
}

#[test]
fn only_the_first_ack_from_the_target_completes_a_delivery() {
    let mut story = Story::new(1);
    let (id, _) = story.send()[0];
    assert_eq!(story.handoff.on_paid(id, MemberId(2)), None);
    assert_eq!(story.handoff.on_paid(OperationId(99), ADA), None);
    assert!(story.handoff.on_paid(id, ADA).is_some());
    assert_eq!(story.handoff.on_paid(id, ADA), None);
}

#[test]
fn rejected_hint_backs_off_without_blocking_later_hints() {
    let mut story = Story::new(6);
    let sent = story.send();
    assert!(story.handoff.on_refused(story.now, sent[0].0, ADA));
    assert_eq!(story.send(), [], "nothing is sent during the backoff");
    sent[1..].iter().for_each(|(id, _)| story.paid(*id));
    story.now += HINT_REST_MS_MIN;
    assert_eq!(story.handoff.next_wake(), Some(story.now));
    let next: Vec<u64> = story.send().iter().map(|(_, position)| *position).collect();
    assert_eq!(next, [5, 6], "unsent hints go first");
    story.paid(OperationId(5));
    story.paid(OperationId(6));
    assert_eq!(story.send(), []);
    story.now = story.handoff.next_wake().expect("another round");
    assert_eq!(story.send()[0].1, 1, "the rejected hint is retried");
}

#[test]
fn elapsed_backoff_without_pending_hints_leaves_no_timer() {
    let mut story = Story::new(1);
    let (id, _) = story.send()[0];
    story.handoff.on_refused(story.now, id, ADA);
    story.now = story.handoff.next_wake().expect("the backoff timer is set");
    // The hint is no longer pending, for example because another peer delivered a newer write.
    story.owed.clear();
    story.handoff.on_wake(story.now);
    assert_eq!(story.handoff.next_wake(), None);
}

#[test]
fn unacknowledged_hints_time_out_and_are_resent() {
    let mut story = Story::new(2);
    story.send();
    assert_eq!(story.handoff.next_wake(), Some(story.now + HINT_ANSWER_MS));
    story.now += HINT_ANSWER_MS;
    story.handoff.on_wake(story.now);
    assert_eq!(story.handoff.progress(ADA), (0, 0));
    for _ in 0..3 {
        story.send();
        story.now = story.handoff.next_wake().expect("a retry is scheduled");
    }
    assert!(story.operations > 2, "they are sent again");
}

#[test]
fn delivery_starts_over_after_the_target_goes_down() {
    let mut story = Story::new(3);
    let (id, _) = story.send()[0];
    story.handoff.forget(ADA);
    assert_eq!(story.handoff.on_paid(id, ADA), None, "a stale ack is ignored");
    assert_eq!(story.handoff.next_wake(), None);
    assert_eq!(story.send().iter().map(|(_, position)| *position).collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn expired_version_is_delivered_as_its_dot_only() {
    let dot = |counter| Dot { actor: Actor(1), counter };
    let version = |counter, expiry_ms| Version {
        dot: dot(counter),
        path: Path::ROOT,
        kind: Kind::Bytes,
        value: Bytes::from_static(b"x"),
        time: Timestamp(0),
        expiry_ms,
    };
    let entry = |versions: &[(u64, u64)], gone: &[u64]| {
        let versions = versions.iter().map(|(counter, expiry)| version(*counter, *expiry)).collect::<Vec<_>>();
        Entry::new(versions, gone.iter().map(|counter| dot(*counter)).collect::<Seen>())
    };
    let packed = pack(&entry(&[(1, 0), (2, 1_000), (3, 100_000)], &[9]));
    assert_eq!(without_expired(&packed, 60_999), None, "still within the grace period");
    let left = without_expired(&packed, 61_000).expect("one version has expired");
    assert_eq!(unpack(&left).expect("an entry"), entry(&[(1, 0), (3, 100_000)], &[2, 9]));
    let nothing = without_expired(&pack(&entry(&[(2, 1_000)], &[])), 61_000).expect("the version has expired");
    assert_eq!(unpack(&nothing).expect("an entry"), entry(&[], &[2]));
}
