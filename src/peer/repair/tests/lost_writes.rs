//! Retries of writes whose first attempt the coordinator has lost or failed to apply.

use super::corruption::{alarms, corrupt_value, read_with_r1, start_with_quarantine};
use super::*;
use crate::message::{Attempt, FailureKind};
use crate::storage::store_refusal;

/// Runs a put that reaches only the first peer and ends with an unknown outcome. Returns its retry.
fn unreplicated_first_attempt(cluster: &mut TestCluster, key: &str, json: &str, number: u64) -> Request {
    let Request::Write(base) = put(key, json, &NONE) else { unreachable!() };
    let retry = Retry { session: 5, number, first: None };
    let identity = cluster.peer(0).identity();
    let first = Attempt { member: identity.member, generation: identity.generation };
    cluster.filter = Box::new(|to, _| to == 0);
    let base = PlainWrite { deadline_ms: 500, ..base };
    let reply = cluster.request(0, Request::Write(PlainWrite { retry: Some(retry), ..base.clone() }));
    assert_eq!(failed(reply).kind, FailureKind::Unknown);
    Request::Write(PlainWrite { retry: Some(Retry { first: Some(first), ..retry }), ..base })
}

#[test]
fn retry_of_a_write_lost_to_corruption_is_not_acknowledged() {
    let mut cluster = TestCluster::new(3);
    let lost = unreplicated_first_attempt(&mut cluster, "key", "\"needle-alone\"", 1);
    let kept = unreplicated_first_attempt(&mut cluster, "other", "\"sound\"", 2);
    cluster.filter = Box::new(|to, message| to == 0 && !matches!(message, PeerMessage::Exchange(_)));
    corrupt_value(&mut cluster, 0, "needle-alone");
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    read_with_r1(&mut cluster, 0, "key");
    cluster.wait(7_000);
    assert_eq!(alarms(&mut cluster, 0).len(), 1, "the data was declared lost");
    // The dot is seen but not stored, which looks the same as superseded.
    let failure = failed(cluster.request(0, lost));
    assert!(failure.kind == FailureKind::Unknown && failure.message.contains("has since lost its copy"), "{failure:?}");
    written(cluster.request(0, kept));
    assert_eq!(cluster.found(1, "other").value, json("\"sound\""));
}

#[test]
fn retry_applies_a_delete_of_a_corrupt_record_at_the_other_replicas() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "key", "\"needle\"", &NONE);
    let Request::Write(delete) = remove("key", "", &cluster.found(0, "key").context) else { unreachable!() };
    let attempt_with = |first| Request::Write(PlainWrite { retry: Some(Retry { session: 5, number: 1, first }), ..delete.clone() });
    // The record to delete is corrupt, and no other replica can be reached to repair it.
    cluster.filter = Box::new(|to, _| to == 0);
    corrupt_value(&mut cluster, 0, "needle");
    assert_eq!(failed(cluster.request(0, attempt_with(None))).kind, FailureKind::Unknown);
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(2_000);
    let identity = cluster.peer(0).identity();
    let first = Attempt { member: identity.member, generation: identity.generation };
    let receipt = written(cluster.request(0, attempt_with(Some(first))));
    assert_eq!(receipt.covered.len(), 1);
    (0..3).for_each(|node| assert!(matches!(cluster.get(node, "key"), Reply::Missing(_)), "at {node}"));
}

#[test]
fn retry_applies_a_rejected_delete_of_a_sibling_that_its_coordinator_had_missed() {
    let mut cluster = TestCluster::new(3);
    let stale = cluster.put(0, "key", "1", &NONE).context;
    cluster.put(0, "key", "\"needle\"", &stale);
    cluster.filter = Box::new(|to, _| to != 0);
    let sibling = cluster.put(1, "key", "2", &stale).context;
    let Request::Write(delete) = remove("key", "", &sibling) else { unreachable!() };
    let attempt_with = |first| Request::Write(PlainWrite { retry: Some(Retry { session: 5, number: 1, first }), ..delete.clone() });

    // The delete supersedes nothing here, so the local state does not show that it was rejected.
    cluster.filter = Box::new(|_, _| false);
    corrupt_value(&mut cluster, 0, "needle");
    assert_eq!(failed(cluster.request(0, attempt_with(None))).kind, FailureKind::Unknown);
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(2_000);
    assert_eq!(cluster.found(0, "key").dots.len(), 2);

    let first = Attempt { member: cluster.id(0), generation: cluster.peer(0).identity().generation };
    written(cluster.request(0, attempt_with(Some(first))));
    assert_eq!(cluster.found(1, "key").value, json("\"needle\""));
}

#[test]
fn retry_of_a_write_lost_with_a_dropped_partition_is_not_acknowledged() {
    for (is_restarted, is_dropped) in [(false, true), (true, true), (false, false)] {
        let mut cluster = TestCluster::new(3);
        let retry = unreplicated_first_attempt(&mut cluster, "key", "1", 1);
        // End the generation so that its gaps can be sealed.
        cluster.kill(0);
        cluster.start(0);
        if is_dropped {
            let partition = cluster.peer(0).env.cluster.partition_of(b"key");
            cluster.machines[0].peer.as_mut().expect("the peer is up").drop_partition(partition);
            cluster.step(0, Event::Wake);
        }
        cluster.filter = Box::new(|_, _| true);
        cluster.connect(0);
        // A write in the new generation leaves a gap before its dot, which is then sealed.
        cluster.put(0, "{key}beside", "1", &NONE);
        cluster.wait(60_000);
        if is_restarted {
            cluster.kill(0);
            cluster.start(0);
            cluster.connect(0);
        }
        let reply = cluster.request(0, retry);
        assert_eq!(matches!(cluster.get(1, "key"), Reply::Found(_)), !is_dropped, "{is_restarted}");
        match is_dropped {
            true => {
                let failure = failed(reply);
                assert_eq!(failure.kind, FailureKind::Unknown, "{is_restarted}");
                // The dedup entry does not survive the restart.
                assert_eq!(failure.message.contains("has since lost its copy"), !is_restarted, "{}", failure.message);
            }
            false => assert_eq!(written(reply).acks.len(), 2),
        }
    }
}

#[test]
fn retry_of_a_put_that_no_replica_has_applied_is_not_acknowledged() {
    let mut cluster = TestCluster::new(3);
    let stale = cluster.put(0, "key", "1", &NONE).context;
    cluster.put(0, "key", "\"needle\"", &stale);
    let Request::Write(sibling) = put("key", "2", &stale) else { unreachable!() };
    let attempt_with =
        |first| Request::Write(PlainWrite { retry: Some(Retry { session: 5, number: 1, first }), ..sibling.clone() });

    // The put gets its dot from the index, but cannot be merged with the corrupt record.
    cluster.filter = Box::new(|to, _| to == 0);
    corrupt_value(&mut cluster, 0, "needle");
    assert_eq!(failed(cluster.request(0, attempt_with(None))).kind, FailureKind::Unknown);
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(2_000);

    let first = Attempt { member: cluster.id(0), generation: cluster.peer(0).identity().generation };
    let reply = cluster.request(0, attempt_with(Some(first)));
    assert_eq!(cluster.found(1, "key").value, json("\"needle\""));
    assert_eq!(failed(reply).kind, FailureKind::Unknown);
}

#[test]
fn rebuilt_peer_does_not_forward_the_retry_of_its_own_write() {
    let mut cluster = TestCluster::new(3);
    let attempt_with = |first| {
        let retry = Some(Retry { session: 5, number: 1, first });
        Request::from(Update { retry, ..Update::increment(bytes("key"), "", 1) })
    };
    let first = written(cluster.request(0, attempt_with(None))).coordinator;

    cluster.kill(0);
    store_refusal(&cluster.machines[0].disk, "an old copy").expect("the marker is written");
    start_with_quarantine(&mut cluster, 0);
    cluster.connect(0);
    // Until the others have confirmed its ring, it coordinates nothing.
    cluster.peer_mut(0).env.cluster.set_confirmed(false);

    let reply = cluster.request(0, attempt_with(Some(first)));
    assert_eq!(cluster.found(1, "key").value, Some(Value::Counter(bytes("1"))));
    assert_eq!(failed(reply).kind, FailureKind::Unknown);
}
