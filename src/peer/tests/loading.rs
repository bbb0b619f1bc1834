//! Idle partitions are unloaded from memory and reloaded transparently.

use super::*;
use crate::storage::StoreBounds;

const KEYS: usize = 40;

impl TestCluster {
    /// A cluster that unloads partitions after one idle second, with `KEYS` keys written and every partition unloaded.
    fn unloaded() -> TestCluster {
        let mut cluster = TestCluster::new(3);
        let bounds = StoreBounds { unload_after_ms: 1_000, unload_bytes_min: 1, checkpoint_bytes_min: 1, ..StoreBounds::default() };
        for machine in &mut cluster.machines {
            machine.peer.as_mut().expect("the peer is up").replica.store_mut().set_bounds(bounds);
        }
        for number in 0..KEYS {
            cluster.put(0, &format!("k{number}"), &number.to_string(), &NONE);
        }
        cluster.wait(10_000);
        assert_eq!([0, 1, 2].map(|node| cluster.loaded(node)), [0; 3], "each partition has keys, and none of them is in memory");
        cluster
    }

    /// How many partitions have their keys in memory.
    fn loaded(&self, node: usize) -> usize {
        let store = self.peer(node).store();
        (0..8).filter(|partition| store.is_loaded(PartitionId(*partition))).count()
    }
}

#[test]
fn unloaded_keys_can_be_read_written_deleted_and_listed() {
    let mut cluster = TestCluster::unloaded();
    for number in 0..KEYS {
        assert_eq!(cluster.found(number % 3, &format!("k{number}")).value, json(&number.to_string()));
    }
    let mut cluster = TestCluster::unloaded();
    cluster.put(1, "k7", "\"new\"", &NONE);
    written(cluster.request(2, remove("k8", "", &NONE)));
    cluster.put(0, "one more", "1", &NONE);
    let list = List { prefix: bytes("k"), after: NONE, limit: 1_000, r: Quorum::Default, deadline_ms: 0 };
    let Reply::Listed(listed) = cluster.request(0, Request::from(list)) else { panic!("expected a page") };
    assert_eq!(listed.keys.len(), KEYS - 1);
    assert_eq!(cluster.found(2, "k7").value, json("\"new\""));
    assert!(matches!(cluster.get(1, "k8"), Reply::Missing(_)));
}

#[test]
fn digest_reads_and_matching_merkle_hashes_do_not_load_a_partition() {
    let mut cluster = TestCluster::unloaded();
    let owner = cluster.owners("k3")[0];
    // Only the first read fetches the key from other replicas.
    for _ in 0..100 {
        assert_eq!(cluster.found(owner, "k3").value, json("3"));
        cluster.wait(100);
    }
    let loaded = [0, 1, 2].map(|node| cluster.loaded(node));
    assert_eq!((loaded[owner], loaded.iter().sum::<usize>()), (1, 1));
    cluster.wait(130_000);
    assert_eq!([0, 1, 2].map(|node| cluster.loaded(node)), [0; 3], "every pair has completed an exchange");
}

#[test]
fn anti_entropy_repairs_an_unloaded_partition() {
    let mut cluster = TestCluster::unloaded();
    cluster.filter = Box::new(|to, message| !(to == 2 && message.is_write()));
    cluster.put(0, "k5", "\"new\"", &NONE);
    cluster.wait(10_000);
    assert_eq!(cluster.loaded(2), 0);
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(130_000);
    let partition = cluster.peer(0).env.cluster.partition_of(b"k5");
    let summaries = [0, 1, 2].map(|node| cluster.peer(node).store().summary(partition));
    assert_eq!(summaries, [summaries[0]; 3]);
}

#[test]
fn an_unloaded_partition_keeps_its_expiries_and_is_loaded_to_reclaim_them() {
    let mut cluster = TestCluster::unloaded();
    written(cluster.request(0, put_with_ttl("short", "1", 20_000)));
    written(cluster.request(0, put_with_ttl("long", "1", 900_000)));

    for (wait_ms, expiring) in [(10_000, 2), (crate::limits::EXPIRY_GRACE_MS + 25_000, 1)] {
        cluster.wait(wait_ms);
        for node in 0..3 {
            let store = cluster.peer(node).store();
            assert_eq!((cluster.loaded(node), store.expiring_keys(), store.keys()), (0, expiring, KEYS as u64 + expiring));
        }
    }
}
