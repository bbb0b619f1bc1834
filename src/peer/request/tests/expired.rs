//! Writes to keys whose TTL has ended, or is measured by another clock than their timestamps.

use super::*;
use crate::limits::{DOCUMENT_LEAVES_MAX, SIBLINGS_MAX};
use crate::message::{Expire, FailureKind, KeyRead};
use crate::peer::Origin;
use crate::vclock::ExpiresAt;
use std::ops::Range;

pub(super) fn increment(cluster: &mut TestCluster, node: usize, ttl_ms: u64) {
    written(cluster.request(node, Request::from(Update { ttl_ms, ..Update::increment(bytes("k"), "", 1) })));
}

pub(super) fn expire_in(cluster: &mut TestCluster, ttl_ms: u64) -> u64 {
    let expiry_ms = cluster.now.wall_ms + ttl_ms;
    written(cluster.request(0, Request::from(Expire::of(bytes("k"), expiry_ms))));
    expiry_ms
}

pub(super) fn count(cluster: &mut TestCluster) -> Option<Value> {
    if let Reply::Found(found) = cluster.get(0, "k") { found.value } else { None }
}

pub(super) fn counter(digits: &str) -> Option<Value> {
    Some(Value::Counter(bytes(digits)))
}

pub(super) fn change_members(add: Range<usize>, remove: Range<usize>, ttl_ms: u64) -> Request {
    let names = |numbers: Range<usize>| numbers.map(|number| number.to_string().into()).collect();
    Request::from(Update { ttl_ms, ..Update::elements(bytes("k"), "", names(add), names(remove)) })
}

/// A cluster whose peers have compared their clocks.
pub(super) fn settled_cluster() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.wait(5_000);
    cluster
}

#[test]
fn an_increment_ends_with_the_count_that_it_has_read() {
    let mut cluster = settled_cluster();
    increment(&mut cluster, 0, 0);
    let expiry_ms = expire_in(&mut cluster, 1_000);

    cluster.wait(1_500);
    increment(&mut cluster, 0, KeyRead { expires_at: Some(ExpiresAt::at(expiry_ms)), is_majority: true }.encode());
    assert_eq!(count(&mut cluster), None);

    increment(&mut cluster, 0, KeyRead::MISSING.encode());
    assert_eq!(count(&mut cluster), counter("1"));
}

#[test]
fn a_ttl_ends_a_counter_whose_timestamps_are_ahead_of_it() {
    for is_ttl_separate in [false, true] {
        let mut cluster = settled_cluster();
        cluster.now.wall_ms += 30_000;
        increment(&mut cluster, 1, 0);
        cluster.now.wall_ms -= 30_000;

        for expected in ["4", "3"] {
            increment(&mut cluster, 0, if is_ttl_separate { 0 } else { 2_000 });
            if is_ttl_separate {
                expire_in(&mut cluster, 2_000);
            }
            increment(&mut cluster, 1, 0);
            increment(&mut cluster, 2, 0);
            assert_eq!(count(&mut cluster), counter(expected));

            cluster.wait(2_000);
            assert_eq!(count(&mut cluster), None);
        }
    }
}

#[test]
fn expired_members_leave_room_for_new_ones() {
    for permanent in [0..0, 90_000..90_001] {
        let mut cluster = settled_cluster();
        written(cluster.request(0, change_members(0..40_000, 0..0, 1_000)));
        written(cluster.request(0, change_members(permanent.clone(), 0..1, crate::message::TTL_NEVER)));

        cluster.wait(1_000);
        written(cluster.request(1, change_members(40_000..80_000, 0..0, 0)));
        assert_eq!(cluster.found(2, "k").dots.len(), 40_000 + permanent.len());
        assert_eq!(failed(cluster.request(1, change_members(0..40_000, 0..0, 0))).kind, FailureKind::TooLarge);
    }
}

#[test]
fn a_set_that_has_merged_beyond_the_limit_can_shrink_but_not_grow() {
    let mut cluster = settled_cluster();
    let half = DOCUMENT_LEAVES_MAX / 2 + 5;
    // Neither owner receives the other's write before its own.
    for node in 0..2 {
        let addition = change_members(node * half..(node + 1) * half, 0..0, 0);
        cluster.step(node, requested(Origin { client: 1, request: 1_000 + node as u64 }, addition));
    }
    cluster.wait(1_000);
    assert_eq!(cluster.found(2, "k").dots.len(), 2 * half);

    written(cluster.request(2, change_members(0..0, 0..1, 0)));
    written(cluster.request(2, change_members(1..2, 0..0, 0)));
    assert_eq!(failed(cluster.request(2, change_members(0..1, 0..0, 0))).kind, FailureKind::TooLarge);
}

#[test]
fn expired_siblings_leave_room_for_new_ones() {
    let mut cluster = settled_cluster();
    let context = cluster.put(0, "k", "0", &NONE).context;
    let Request::Write(first) = put_with_ttl("k", "1", 1_000) else { unreachable!() };
    let sibling = Request::Write(PlainWrite { context, ..first });
    for _ in 0..SIBLINGS_MAX {
        written(cluster.request(0, sibling.clone()));
    }
    assert_eq!(failed(cluster.request(0, sibling.clone())).kind, FailureKind::TooManySiblings);

    cluster.wait(1_000);
    written(cluster.request(0, sibling));
}
