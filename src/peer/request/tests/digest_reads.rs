//! Batched digest reads of partitions that have not changed recently.

use super::*;
use crate::limits::DIGEST_READ_IDLE_MS;
use crate::message::{Confirm, Confirmed, OperationId};

/// Makes the key's partition eligible for batched digest reads at a peer.
fn make_quiescent(cluster: &mut TestCluster, node: usize, key: &str) {
    cluster.found(node, key);
    cluster.now.monotonic_ms += DIGEST_READ_IDLE_MS;
}

fn digest_requests(cluster: &mut TestCluster) -> Vec<(usize, usize)> {
    let sent = cluster.take_sent();
    assert!(!sent.iter().any(|(_, message)| matches!(message, PeerMessage::Fetch(_))), "no key is fetched");
    let size_of_request = |(to, message): &(usize, PeerMessage)| match message {
        PeerMessage::Confirm(confirm) => Some((*to, confirm.sums.len())),
        _ => None,
    };
    sent.iter().filter_map(size_of_request).collect()
}

#[test]
fn reads_of_a_batch_share_one_digest_request() {
    let mut cluster = TestCluster::new(3);
    let keys = ["a", "b", "c", "d"];
    keys.iter().for_each(|key| drop(cluster.put(0, key, &format!("\"{key}\""), &NONE)));
    keys.iter().for_each(|key| make_quiescent(&mut cluster, 0, key));
    cluster.sent_log = Some(Vec::new());
    let ids = submit_batch(&mut cluster, 0, ["a", "b", "c", "d", "a"].map(|key| get(key, "")));
    for (id, key) in ids.iter().zip(["a", "b", "c", "d", "a"]) {
        let Some(Reply::Found(found)) = cluster.replies.remove(id) else { panic!("{key} was not found") };
        assert_eq!((found.value, found.answered, found.agreed), (json(&format!("\"{key}\"")), 2, 2));
        assert!(!found.context.is_empty());
    }
    let requests = digest_requests(&mut cluster);
    assert!(matches!(requests[..], [(1 | 2, 5)]), "{requests:?}");
    let Request::Read(base) = get("a", "") else { unreachable!() };
    let all = Request::Read(PlainRead { r: Quorum::All, ..base });
    assert!(matches!(cluster.request(0, all), Reply::Found(Found { answered: 3, agreed: 3, .. })));
    let mut requests = digest_requests(&mut cluster);
    requests.sort_unstable();
    assert_eq!(requests, [(1, 1), (2, 1)]);
    assert_eq!(cluster.peer(0).load().operations, 0);
}

#[test]
fn digest_mismatch_reveals_a_missed_write() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    make_quiescent(&mut cluster, 0, "k");
    cluster.filter = Box::new(|to, message| !(to == 0 && message.is_write()));
    cluster.put(1, "k", "2", &NONE);
    cluster.filter = Box::new(|_, _| true);
    cluster.sent_log = Some(Vec::new());
    let found = cluster.found(0, "k");
    assert_eq!(found.value, json("2"));
    let is_confirm = |(_, message): &(usize, PeerMessage)| matches!(message, PeerMessage::Confirm(_));
    assert!(cluster.take_sent().iter().any(is_confirm), "a digest request was sent first");
    // Read repair has changed the partition, so the next read skips the fast path.
    assert_eq!(cluster.found(0, "k").agreed, 2);
    assert!(!cluster.take_sent().iter().any(is_confirm));
}

#[test]
fn timeout_or_lost_link_falls_back_to_a_quorum_read() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    make_quiescent(&mut cluster, 0, "k");
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Confirm(_)));
    let timed_out = cluster.begin(0, get("k", ""));
    assert_eq!((cluster.replies.contains_key(&timed_out), cluster.peer(0).load().operations), (false, 1));
    let due = cluster.peer(0).next_wake().expect("the round has a timer");
    assert!(due <= cluster.now.monotonic_ms + 250, "due in {} ms", due - cluster.now.monotonic_ms);
    cluster.wait(250);
    assert!(matches!(cluster.replies.get(&timed_out), Some(Reply::Found(_))));
    cluster.now.monotonic_ms += DIGEST_READ_IDLE_MS;
    let disconnected = cluster.begin(0, get("k", ""));
    assert!(!cluster.replies.contains_key(&disconnected));
    cluster.kill(1);
    if !cluster.replies.contains_key(&disconnected) {
        // The request went to the other owner.
        cluster.start(1);
        cluster.connect(1);
        cluster.kill(2);
    }
    assert!(matches!(cluster.replies.get(&disconnected), Some(Reply::Found(_))));
}

#[test]
fn hedging_absorbs_a_steady_loss_of_one_digest_request_in_25() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    make_quiescent(&mut cluster, 0, "k");
    for lost in 0..150 {
        (0..24).for_each(|_| assert_eq!(cluster.found(0, "k").agreed, 2));
        cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Confirm(_)));
        let id = cluster.begin(0, get("k", ""));
        advance(&mut cluster, 10, &[]);
        assert!(matches!(cluster.replies.remove(&id), Some(Reply::Found(_))), "lost request {lost}");
        cluster.filter = Box::new(|_, _| true);
        cluster.now.monotonic_ms += DIGEST_READ_IDLE_MS;
    }
}

#[test]
fn wrong_hashes_and_unknown_partitions_are_not_confirmed() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let (from, start) = (cluster.id(0), cluster.peer(0).identity().generation);
    let partition = cluster.peer(1).env.cluster.partition_of(b"k");
    let hash = cluster.peer(1).store().summary(partition).1;
    let hashes = vec![(partition, hash), (partition, hash ^ 1), (PartitionId(8), 0), (PartitionId(u16::MAX), 0)];
    cluster.sent_log = Some(Vec::new());
    let message = PeerMessage::Confirm(Confirm { operation: OperationId(7), sums: hashes });
    cluster.step(1, received(from, start, message));
    let response = PeerMessage::Confirmed(Confirmed { operation: OperationId(7), others: vec![1, 2, 3] });
    assert_eq!(cluster.take_sent(), [(0, response)]);
    // Responses with an unknown id and an out-of-range index are ignored.
    let (from, start) = (cluster.id(1), cluster.peer(1).identity().generation);
    for operation in [OperationId(0), OperationId(u64::MAX)] {
        let message = PeerMessage::Confirmed(Confirmed { operation, others: vec![u32::MAX] });
        cluster.step(0, received(from, start, message));
    }
}

#[test]
fn a_confirmed_read_of_a_cold_value_needs_only_the_local_disk() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    cluster.kill(0);
    cluster.start(0);
    cluster.connect(0);
    cluster.wait(3_000);
    let partition_of = |key: &str| cluster.peer(0).env.cluster.partition_of(key.as_bytes());
    let (partition, neighbor) =
        (partition_of("k"), (0..).map(|n| format!("{n}")).find(|key| partition_of(key) == partition_of("k")));
    cluster.get(0, &neighbor.unwrap());
    cluster.now.monotonic_ms += DIGEST_READ_IDLE_MS;
    assert!(cluster.peer_mut(0).replica.store_mut().check_in_memory(partition, b"k").is_err());
    cluster.sent_log = Some(Vec::new());
    let found = cluster.found(0, "k");
    assert_eq!((found.value, found.answered, digest_requests(&mut cluster).len()), (json("1"), 2, 1));
    assert_eq!(cluster.peer(0).load().operations, 0);
}
