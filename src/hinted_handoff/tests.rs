use super::*;
use crate::limits::{HINT_BACKOFF_MS_MIN, HINT_TIMEOUT_MS, HINTS_IN_FLIGHT_MAX};
use crate::message::{Lsn, OperationId};
use crate::ring::{MemberId, PartitionId};
use crate::storage::PendingHint;
use bytes::Bytes;

const TARGET: MemberId = MemberId(1);

/// A fixture with one hint target. `pending` holds the LSNs of its pending hints.
struct Fixture {
    handoff: Handoff,
    pending: std::collections::BTreeSet<u64>,
    operations: u64,
    now: u64,
}

impl Fixture {
    fn new(pending: u64) -> Fixture {
        Fixture { handoff: Handoff::default(), pending: (1..=pending).collect(), operations: 0, now: 1_000 }
    }

    /// Sends as many hints as allowed, and returns their operation ids and LSNs.
    fn send(&mut self) -> Vec<(OperationId, u64)> {
        let mut sent = Vec::new();
        while let Some(after) = self.handoff.next_cursor(self.now, TARGET) {
            let Some(lsn) = self.pending.range(after.0 + 1..).next().copied() else {
                if !self.pending.is_empty() {
                    self.handoff.end_round(self.now, TARGET);
                }
                break;
            };
            self.operations += 1;
            let id = OperationId(self.operations);
            let hint = PendingHint { partition: PartitionId(0), key: Bytes::new(), position: Lsn(lsn), bytes: 100 };
            self.handoff.send(self.now, id, TARGET, hint);
            sent.push((id, lsn));
        }
        sent
    }

    fn ack(&mut self, id: OperationId) {
        let delivery = self.handoff.on_delivered(id, TARGET).expect("the delivery is in flight");
        self.pending.remove(&delivery.position.0);
    }
}

#[test]
fn window_grows_with_each_ack_up_to_the_limit() {
    for factor in [1, 7] {
        let mut fixture = Fixture::new(5_000);
        let mut max_window = 0;
        while !fixture.pending.is_empty() {
            fixture.handoff.set_window_factor(TARGET, factor);
            let sent = fixture.send();
            assert!(!sent.is_empty());
            max_window = max_window.max(sent.len());
            sent.into_iter().for_each(|(id, _)| fixture.ack(id));
        }
        assert_eq!(max_window, factor * HINTS_IN_FLIGHT_MAX);
        assert_eq!(fixture.handoff.progress(TARGET), (5_000, 0));
        assert_eq!(fixture.handoff.next_wake(), None);
    }
}

#[test]
fn only_the_first_ack_from_the_target_completes_a_delivery() {
    let mut fixture = Fixture::new(1);
    let (id, _) = fixture.send()[0];
    assert_eq!(fixture.handoff.on_delivered(id, MemberId(2)), None);
    assert_eq!(fixture.handoff.on_delivered(OperationId(99), TARGET), None);
    assert!(fixture.handoff.on_delivered(id, TARGET).is_some());
    assert_eq!(fixture.handoff.on_delivered(id, TARGET), None);
}

#[test]
fn rejected_hint_backs_off_without_blocking_later_hints() {
    let mut fixture = Fixture::new(6);
    let sent = fixture.send();
    assert!(fixture.handoff.on_refused(fixture.now, sent[0].0, TARGET));
    assert_eq!(fixture.send(), [], "nothing is sent during the backoff");
    sent[1..].iter().for_each(|(id, _)| fixture.ack(*id));
    fixture.now += HINT_BACKOFF_MS_MIN;
    assert_eq!(fixture.handoff.next_wake(), Some(fixture.now));
    let next: Vec<u64> = fixture.send().iter().map(|(_, lsn)| *lsn).collect();
    assert_eq!(next, [5, 6], "unsent hints go first");
    fixture.ack(OperationId(5));
    fixture.ack(OperationId(6));
    assert_eq!(fixture.send(), []);
    fixture.now = fixture.handoff.next_wake().expect("another round");
    assert_eq!(fixture.send()[0].1, 1, "the rejected hint is retried");
}

#[test]
fn elapsed_backoff_without_pending_hints_leaves_no_timer() {
    let mut fixture = Fixture::new(1);
    let (id, _) = fixture.send()[0];
    fixture.handoff.on_refused(fixture.now, id, TARGET);
    fixture.now = fixture.handoff.next_wake().expect("the backoff timer is set");
    // The hint is no longer pending, for example because another peer delivered a newer write.
    fixture.pending.clear();
    fixture.handoff.on_wake(fixture.now);
    assert_eq!(fixture.handoff.next_wake(), None);
}

#[test]
fn unacknowledged_hints_time_out_and_are_resent() {
    let mut fixture = Fixture::new(2);
    fixture.send();
    assert_eq!(fixture.handoff.next_wake(), Some(fixture.now + HINT_TIMEOUT_MS));
    fixture.now += HINT_TIMEOUT_MS;
    fixture.handoff.on_wake(fixture.now);
    assert_eq!(fixture.handoff.progress(TARGET), (0, 0));
    for _ in 0..3 {
        fixture.send();
        fixture.now = fixture.handoff.next_wake().expect("a retry is scheduled");
    }
    assert!(fixture.operations > 2, "the hints are resent");
}

#[test]
fn delivery_starts_over_after_the_target_goes_down() {
    let mut fixture = Fixture::new(3);
    let (id, _) = fixture.send()[0];
    fixture.handoff.forget(TARGET);
    assert_eq!(fixture.handoff.on_delivered(id, TARGET), None, "a stale ack is ignored");
    assert_eq!(fixture.handoff.next_wake(), None);
    assert_eq!(fixture.send().iter().map(|(_, lsn)| *lsn).collect::<Vec<_>>(), [1, 2, 3]);
}
