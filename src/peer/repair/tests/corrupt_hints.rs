//! Repair of corrupt hints.

use super::corruption::{alarms, corrupt_value, options, version_count};
use super::*;
use crate::storage::memory_disk::MemoryDisk;

/// Five peers with the last owner of "key" down. Returns the cluster, the peers with owners first, and the fallback node holding
/// the hint.
fn with_fallback(value: &str) -> (TestCluster, Vec<usize>, usize) {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("key");
    cluster.kill(owners[2]);
    cluster.put(owners[0], "key", value, &NONE);
    let fallback =
        owners[3..].iter().copied().find(|node| cluster.peer(*node).store().hints() == 1).expect("a fallback node is used");
    (cluster, owners, fallback)
}

/// Blocks anti-entropy, which would mask the effect of hint delivery.
fn block_anti_entropy(cluster: &mut TestCluster) {
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
}

fn start_later(cluster: &mut TestCluster, node: usize) {
    cluster.now.wall_ms += 2_000;
    cluster.start(node);
    cluster.connect(node);
}

#[test]
fn corrupt_hint_is_repaired_and_delivered() {
    for value in ["\"needle\"", "{\"a\":\"needle\",\"b\":1}"] {
        let (mut cluster, owners, fallback) = with_fallback(value);
        block_anti_entropy(&mut cluster);
        corrupt_value(&mut cluster, fallback, "needle");
        start_later(&mut cluster, owners[2]);
        cluster.wait(3_000);
        assert_eq!(cluster.peer(fallback).store().hints(), 0, "{value}: the hint was delivered");
        assert_eq!(version_count(&mut cluster, owners[2], "key"), version_count(&mut cluster, owners[0], "key"), "{value}");
        assert_eq!(alarms(&mut cluster, fallback), Vec::<String>::new());
        // The next startup skips the corrupt range.
        let actor = cluster.peer(fallback).identity().actor;
        cluster.kill(fallback);
        start_later(&mut cluster, fallback);
        assert_eq!((cluster.peer(fallback).store().actor(), cluster.peer(fallback).store().hints()), (actor, 0));
    }
}

#[test]
fn write_to_a_corrupt_hint_waits_for_repair_and_survives_a_restart() {
    let (mut cluster, owners, fallback) = with_fallback("{\"a\":\"needle\"}");
    block_anti_entropy(&mut cluster);
    corrupt_value(&mut cluster, fallback, "needle");
    let receipt = written(cluster.request(owners[0], set("key", "b", "2", &NONE)));
    assert_eq!(receipt.acks.len(), 2);
    cluster.wait(300);
    let digest = cluster.peer(fallback).store().digest();
    cluster.kill(fallback);
    start_later(&mut cluster, fallback);
    assert_eq!((cluster.peer(fallback).store().digest(), cluster.peer(fallback).store().hints()), (digest, 1));
    start_later(&mut cluster, owners[2]);
    cluster.wait(3_000);
    assert_eq!((cluster.peer(fallback).store().hints(), version_count(&mut cluster, owners[2], "key")), (0, 2));
}

#[test]
fn superseded_corrupt_hint_is_delivered_as_a_context_only() {
    let (mut cluster, owners, fallback) = with_fallback("\"needle\"");
    let old = Box::new(move |to, message: &PeerMessage| to != fallback || !message.is_write());
    cluster.filter = old;
    cluster.put(owners[0], "key", "\"new\"", &NONE);
    let dots = |cluster: &mut TestCluster, node: usize| {
        let partition = cluster.peer(node).env.cluster.partition_of(b"key");
        let store = cluster.machines[node].peer.as_mut().expect("the peer is up").replica.store_mut();
        store.clock(partition).dots().collect::<Vec<_>>()
    };
    let seen = dots(&mut cluster, owners[0]);
    block_anti_entropy(&mut cluster);
    corrupt_value(&mut cluster, fallback, "needle");
    start_later(&mut cluster, owners[2]);
    cluster.wait(3_000);
    assert_eq!((cluster.peer(fallback).store().hints(), version_count(&mut cluster, owners[2], "key")), (0, 0));
    let partition = cluster.peer(owners[2]).env.cluster.partition_of(b"key");
    let store = cluster.machines[owners[2]].peer.as_mut().expect("the peer is up").replica.store_mut();
    let (entry, _) = store.read(partition, b"key").expect("the read succeeds");
    assert!(seen.len() == 2 && entry.has_seen(seen[0]) && !entry.has_seen(seen[1]), "{entry:?}");
    assert_eq!(alarms(&mut cluster, fallback), Vec::<String>::new());
}

#[test]
fn unreplicated_corrupt_hint_raises_an_alarm_only_after_all_owners_respond() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("key");
    let fallback = owners[3];
    owners[..3].iter().for_each(|owner| cluster.kill(*owner));
    cluster.filter = Box::new(move |to, message| to == fallback || !message.is_write());
    let Request::Write(base) = put("key", "\"needle\"", &NONE) else { unreachable!() };
    written(cluster.request(fallback, Request::Write(PlainWrite { w: Quorum::Exactly(1), ..base })));
    block_anti_entropy(&mut cluster);
    corrupt_value(&mut cluster, fallback, "needle");
    let target_count = |cluster: &TestCluster| {
        let peer = cluster.peer(fallback);
        peer.store().targets_of_hint(peer.env.cluster.partition_of(b"key"), b"key").len()
    };
    let hint_targets = target_count(&cluster);
    assert!(hint_targets >= 2, "the other fallback node would have held the remaining hints");
    start_later(&mut cluster, owners[0]);
    start_later(&mut cluster, owners[1]);
    cluster.wait(12_000);
    assert_eq!((alarms(&mut cluster, fallback).len(), target_count(&cluster)), (0, hint_targets), "one owner has not responded");
    start_later(&mut cluster, owners[2]);
    cluster.wait(12_000);
    let reported = alarms(&mut cluster, fallback);
    assert!(reported.len() == 1 && reported[0].contains("\"key\""), "{reported:?}");
    assert_eq!(target_count(&cluster), 0, "no hint remains to deliver");
    cluster.kill(fallback);
    let disk = MemoryDisk::default();
    disk.restore(&cluster.machines[fallback].disk.clone_files());
    let error = Store::open(&disk, &options(&cluster, false)).err().map(|error| error.to_string());
    assert!(error.is_some_and(|reason| reason.contains("is corrupt at byte")), "lost data is not skipped");
}
