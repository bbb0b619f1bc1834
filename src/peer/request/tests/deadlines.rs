//! The costs and bounds of deadlines and amounts, and their place in the native protocol.

use super::expired::{change_members, count, counter, expire_in, increment, settled_cluster};
use super::*;
use crate::limits::{AMOUNTS_KEPT, EXPIRY_GRACE_MS};
use crate::message::{Expire, KeyOperation, Mutation, Transaction};

fn stored_keys(cluster: &TestCluster) -> [u64; 3] {
    [0, 1, 2].map(|node| cluster.peer(node).store().keys())
}

#[test]
fn the_work_of_a_change_of_expiry_does_not_grow_with_the_collection() {
    let mut cluster = settled_cluster();
    written(cluster.request(0, change_members(0..5_000, 0..0, 0)));
    expire_in(&mut cluster, 9_000);

    let before = [0, 1, 2].map(|node| cluster.peer(node).store().work());
    let expiry_ms = expire_in(&mut cluster, 20_000);
    for (node, before) in before.iter().enumerate() {
        let work = cluster.peer(node).store().work();
        assert!(work.log_bytes - before.log_bytes < 1_000 && work.decoded_versions - before.decoded_versions < 1_000, "{work:?}");
        assert_eq!(cluster.peer(node).store().next_expiry(), Some(expiry_ms));
    }

    cluster.wait(EXPIRY_GRACE_MS + 25_000);
    assert_eq!(stored_keys(&cluster), [0; 3]);
}

#[test]
fn a_deadline_is_reclaimed_after_its_last_member() {
    let mut cluster = settled_cluster();
    written(cluster.request(0, change_members(0..2, 0..0, 9_000)));
    written(cluster.request(0, Request::from(Expire::of(bytes("k"), 0))));
    written(cluster.request(0, change_members(0..0, 0..2, 0)));
    assert_eq!(count(&mut cluster), None);

    cluster.wait(EXPIRY_GRACE_MS + 5_000);
    assert_eq!(stored_keys(&cluster), [0; 3]);
}

#[test]
fn a_put_with_a_context_from_before_or_after_a_change_of_expiry_replaces_the_value() {
    for is_after in [false, true] {
        let mut cluster = settled_cluster();
        let before = cluster.put(0, "k", "1", &Bytes::new()).context;
        let after = written(cluster.request(0, Request::from(Expire::of(bytes("k"), cluster.now.wall_ms + 9_000)))).context;

        cluster.put(1, "k", "2", if is_after { &after } else { &before });
        let found = cluster.found(2, "k");
        assert_eq!((found.value, found.expiry_ms), (json("2"), 0));
    }
}

#[test]
fn a_counter_has_few_versions_whoever_increments_it() {
    let mut cluster = settled_cluster();
    for _ in 0..50 {
        increment(&mut cluster, 0, 0);
        increment(&mut cluster, 1, 60_000);
        written(cluster.request(2, Request::from(Update { w: Quorum::Exactly(1), ..Update::increment(bytes("k"), "", 1) })));
        cluster.transact(0, Transaction::new([KeyOperation::new("k").then(Mutation::Add(1))])).unwrap();
        assert!(cluster.found(0, "k").dots.len() <= 3 * AMOUNTS_KEPT + 3);
    }
    assert_eq!(count(&mut cluster), counter("200"));

    cluster.wait(60_000);
    assert_eq!(count(&mut cluster), None);
}
