use super::*;
use crate::message::{FailureKind, KeyOperation, Mutation, Transaction};
use crate::peer::EvictionPolicy;
use crate::storage::StoreBounds;
use std::ops::Range;

const MEMORY_BYTES: usize = 128 << 20;
/// Driver overhead that leaves memory only for keys from other replicas.
const OVERHEAD_HIGH: usize = MEMORY_BYTES / 32 * 27;
/// Driver overhead that leaves no memory for new keys.
const OVERHEAD_CRITICAL: usize = MEMORY_BYTES / 32 * 30;
/// A budget that a few thousand long keys exceed.
const SMALL_BYTES: usize = 16 << 20;

impl TestCluster {
    /// Sets a peer's memory limit and reports `overhead` bytes of driver overhead.
    fn limit_memory(&mut self, node: usize, overhead: usize) {
        self.set_budget(node, MEMORY_BYTES, overhead);
    }

    fn set_budget(&mut self, node: usize, memory_bytes: usize, overhead: usize) {
        let peer = self.machines[node].peer.as_mut().expect("the peer is up");
        peer.replica.store_mut().set_bounds(StoreBounds { memory_bytes, ..StoreBounds::default() });
        peer.set_memory_overhead(overhead);
        self.step(node, Event::Wake);
    }

    /// Gives a peer a cache with room for about 250 long keys.
    fn make_cache(&mut self, node: usize) {
        self.set_budget(node, SMALL_BYTES, SMALL_BYTES / 16 * 10);
        self.peer_mut(node).set_eviction_policy(EvictionPolicy { prefixes: vec!["cache:".into()], ..EvictionPolicy::default() });
    }

    /// Writes long keys that last a day, and calls `between` after every tenth.
    fn fill_cache(&mut self, numbers: Range<usize>, nodes: &[usize], mut between: impl FnMut(&mut TestCluster)) {
        for number in numbers {
            written(self.request(nodes[number % nodes.len()], put_with_ttl(&long_key("cache", number), "1", 86_400_000)));
            if number % 10 == 0 {
                self.wait(50);
                between(self);
            }
        }
    }
}

fn long_key(prefix: &str, number: usize) -> String {
    format!("{prefix}:{number}:{}", "x".repeat(4_000))
}

fn expiring_put(key: &str) -> Request {
    let Request::Write(put) = put(key, "1", &NONE) else { unreachable!() };
    Request::Write(PlainWrite { expiry: WriteExpiry::decode(60_000), ..put })
}

#[test]
fn low_memory_rejects_only_new_keys_and_expiries() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "old", "1", &NONE);
    cluster.put(0, "gone", "1", &NONE);
    (0..3).for_each(|node| cluster.limit_memory(node, OVERHEAD_HIGH));
    for refused in [put("new", "1", &NONE), set("new", "a.b", "1", &NONE), expiring_put("new"), expiring_put("old")] {
        let failure = failed(cluster.request(0, refused));
        assert_eq!(failure.kind, FailureKind::OutOfMemory);
        assert!(failure.message.contains("--memory"), "{}", failure.message);
    }
    cluster.put(0, "old", "2", &NONE);
    assert_eq!(cluster.found(1, "old").value, json("2"));
    written(cluster.request(0, remove("gone", "", &NONE)));
    written(cluster.request(0, remove("never", "", &NONE)));
    assert!(matches!(cluster.get(2, "gone"), Reply::Missing(_)));
    (0..3).for_each(|node| cluster.limit_memory(node, 0));
    cluster.put(0, "new", "1", &NONE);
}

#[test]
fn replica_out_of_memory_rejects_new_keys_until_memory_is_freed() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "old", "1", &NONE);
    cluster.limit_memory(2, OVERHEAD_CRITICAL);
    cluster.put(0, "old", "2", &NONE);
    cluster.put(0, "new", "1", &NONE);
    cluster.wait(70_000);
    assert_eq!([0, 1, 2].map(|node| cluster.peer(node).store().keys()), [2, 2, 1], "anti-entropy does not deliver it either");
    cluster.limit_memory(2, OVERHEAD_HIGH);
    cluster.wait(70_000);
    assert_eq!(cluster.peer(2).store().keys(), 2, "repair still has headroom");
}

#[test]
fn the_contexts_of_deletes_do_not_block_the_repair_that_frees_them() {
    let mut cluster = TestCluster::new(3);
    (0..2_000).for_each(|n| _ = cluster.put(0, &format!("old{n}"), "1", &NONE));
    cluster.limit_memory(2, OVERHEAD_CRITICAL);
    (0..100).for_each(|n| _ = cluster.put(0, &format!("new{n}"), "1", &NONE));
    (0..2_000).for_each(|n| _ = written(cluster.request(0, remove(&format!("old{n}"), "", &NONE))));
    cluster.wait(2_000);
    assert_eq!(cluster.peer(2).store().contexts(), 2_000);

    // Half of the contexts are above the limit.
    let excess = cluster.peer(2).store().memory().held - MEMORY_BYTES / 8 * 7;
    cluster.limit_memory(2, OVERHEAD_CRITICAL - excess + 140_000);
    cluster.wait(70_000);
    assert_eq!((cluster.peer(2).store().keys(), cluster.peer(2).store().contexts()), (100, 0));
}

#[test]
fn reads_at_a_replica_without_memory_add_no_keys_to_it() {
    let mut cluster = TestCluster::new(3);
    cluster.limit_memory(2, OVERHEAD_CRITICAL);
    cluster.put(0, "new", "1", &NONE);
    assert_eq!(cluster.found(2, "new").value, json("1"));
    assert_eq!(cluster.peer(2).store().keys(), 0);
}

#[test]
fn a_peer_that_is_full_of_a_cache_that_it_cannot_evict_forwards_new_keys() {
    let mut cluster = TestCluster::new(3);
    (0..3).for_each(|node| cluster.make_cache(node));
    cluster.set_budget(2, SMALL_BYTES, SMALL_BYTES / 32 * 27);

    cluster.put(2, "new", "1", &NONE);
    assert_eq!(cluster.found(0, "new").value, json("1"));
    assert!(!cluster.peer(2).store().hints_full());
}

#[test]
fn keys_that_are_read_at_one_peer_of_five_outlast_idle_ones_that_expire_later() {
    let mut cluster = TestCluster::new(5);
    (0..5).for_each(|node| cluster.make_cache(node));
    let keys = Vec::from_iter((0..20).map(|number| format!("cache:hot:{number}")));
    for key in keys.iter().map(String::as_str).chain(["cache:idle"]) {
        written(cluster.request(0, put_with_ttl(key, "1", 300_000)));
    }

    cluster.fill_cache(0..700, &[1, 2, 3], |cluster| keys.iter().for_each(|key| _ = cluster.found(4, key)));
    assert!(matches!(cluster.get(0, "cache:idle"), Reply::Missing(_)));
    assert!(matches!(cluster.get(0, &long_key("cache", 0)), Reply::Missing(_)));
}

#[test]
fn a_cache_that_other_keys_have_crowded_out_raises_an_alarm_until_it_has_room() {
    let mut cluster = TestCluster::new(3);
    let is_crowded_out = |cluster: &mut TestCluster| {
        cluster.wait(3_000);
        cluster.peer(0).status(cluster.now).member.alarms.iter().any(|alarm| alarm.contains("crowded out"))
    };
    cluster.make_cache(0);
    cluster.fill_cache(0..300, &[0], |_| ());
    assert!(!is_crowded_out(&mut cluster), "a full cache is normal");

    // Not even reads keep the cache from making room.
    let keys = Vec::from_iter((0..300).map(|number| long_key("cache", number)));
    keys.iter().for_each(|key| _ = cluster.get(0, key));
    (0..300).for_each(|number| _ = cluster.put(0, &long_key("kept", number), "1", &NONE));
    assert!(is_crowded_out(&mut cluster));
    assert_eq!(cluster.peer(0).store().keys(), 300);

    (0..200).for_each(|number| _ = written(cluster.request(0, remove(&long_key("kept", number), "", &NONE))));
    assert!(!is_crowded_out(&mut cluster));
}

#[test]
fn a_full_replica_keeps_few_contexts_however_many_keys_come_and_go_elsewhere() {
    let mut cluster = TestCluster::new(3);
    cluster.set_budget(2, SMALL_BYTES, SMALL_BYTES / 32 * 29);
    // No pull can finish without these.
    (0..100).for_each(|number| _ = cluster.put(0, &long_key("kept", number), "1", &NONE));

    let mut was_behind = false;
    for number in 0..600 {
        was_behind |= cluster.peer(2).store().lacks_memory_to_catch_up();

        let key = long_key("brief", number);
        cluster.put(number % 2, &key, "1", &NONE);
        if number % 4 == 0 {
            cluster.transact(2, Transaction::new([KeyOperation::new(key).then(Mutation::Delete(String::new()))])).unwrap();
        } else {
            written(cluster.request(number % 3, remove(&key, "", &NONE)));
        }
        if number % 10 == 0 {
            cluster.wait(200);
        }
    }
    let store = cluster.peer(2).store();
    assert!(store.memory().held < SMALL_BYTES / 32 * 31, "{} contexts", store.contexts());

    cluster.set_budget(2, SMALL_BYTES, SMALL_BYTES / 32 * 26);
    cluster.wait(70_000);
    assert_eq!((cluster.peer(2).store().keys(), cluster.peer(2).store().contexts()), (100, 0));
    assert!(was_behind && !cluster.peer(2).store().lacks_memory_to_catch_up());
}

#[test]
fn a_peer_that_returns_to_a_cache_that_has_turned_over_stays_in_its_budget_and_fails_no_write() {
    let mut cluster = TestCluster::new(3);
    (0..3).for_each(|node| cluster.make_cache(node));
    cluster.fill_cache(0..300, &[0, 1, 2], |_| ());
    cluster.kill(2);
    cluster.fill_cache(300..600, &[0, 1], |_| ());

    // The writes outrun its pulls.
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    cluster.start(2);
    cluster.make_cache(2);
    cluster.connect(2);
    cluster.fill_cache(600..1_400, &[0, 1, 2], |cluster| {
        let store = cluster.peer(2).store();
        assert!(store.memory().held < SMALL_BYTES / 8 * 7, "{} keys and {} contexts", store.keys(), store.contexts());
        assert!(!store.hints_full());
    });

    cluster.filter = Box::new(|_, _| true);
    cluster.fill_cache(1_400..2_000, &[0, 1, 2], |_| ());
    cluster.wait(20_000);
    let [current, _, returned] = [0, 1, 2].map(|node| cluster.peer(node).store());
    assert_eq!((returned.keys(), returned.contexts()), (current.keys(), 0));
    assert!(returned.keys() > 150, "{} keys", returned.keys());
}

#[test]
fn write_is_forwarded_past_an_owner_without_memory() {
    let mut cluster = TestCluster::new(4);
    let nodes = cluster.owners("k");
    cluster.limit_memory(nodes[0], OVERHEAD_CRITICAL);
    cluster.put(nodes[3], "k", "1", &NONE);
    assert_eq!(cluster.found(nodes[3], "k").value, json("1"));
}

#[test]
fn hints_are_refused_before_new_keys_and_none_is_dropped() {
    const WRITES: usize = 4_000;
    let mut cluster = TestCluster::new(4);
    let [_, coordinator, down, fallback] = cluster.owners("{tag}").try_into().unwrap();
    cluster.kill(down);
    // Hints may take a megabyte at most.
    cluster.limit_memory(fallback, MEMORY_BYTES / 4 * 3 - (1 << 20));
    (0..WRITES).for_each(|number| drop(cluster.put(coordinator, &format!("{{tag}}{number}"), "1", &NONE)));
    let store = cluster.peer(fallback).store();
    let hints = store.hints();
    assert!((100..WRITES * 3 / 4).contains(&hints) && store.hints_full() && !store.is_short_of_memory(), "{hints} hints");
    cluster.limit_memory(fallback, OVERHEAD_HIGH);
    assert_eq!(cluster.peer(fallback).store().hints(), hints);
}

#[test]
fn memory_that_is_only_set_aside_keeps_keys_out_but_is_not_in_use() {
    let mut cluster = TestCluster::new(3);
    cluster.limit_memory(0, 0);
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");

    peer.set_memory_overhead_with_buffers(OVERHEAD_HIGH, 0, OVERHEAD_HIGH);
    let in_use = peer.held_memory_in_use();
    assert!(peer.store().is_short_of_memory());
    assert_eq!(in_use, peer.store().memory().held - OVERHEAD_HIGH);

    // This change is too small to cause an accounting pass.
    peer.set_memory_overhead_with_buffers(OVERHEAD_HIGH - 1_000, 0, OVERHEAD_HIGH - 1_000);
    assert_eq!(peer.held_memory_in_use(), in_use);
}

#[test]
fn cache_shrinks_under_memory_pressure() {
    let mut cluster = TestCluster::new(3);
    (0..50).for_each(|n| drop(cluster.put(0, &format!("k{n}"), &format!("\"{}\"", "x".repeat(1_000)), &NONE)));
    cluster.limit_memory(0, 0);
    assert!(cluster.peer(0).store().memory().cached > 50_000);
    cluster.limit_memory(0, OVERHEAD_CRITICAL);
    assert!(cluster.peer(0).store().memory().cached < 3_000, "only the newest record is cached");
    cluster.limit_memory(0, 0);

    for key in (0..1_000).map(|n| format!("k{n}")) {
        cluster.put(0, &key, &format!("\"{}\"", "x".repeat(1_000)), &NONE);
    }
    for n in 0..1_000 {
        cluster.found(0, &format!("k{n}"));
    }
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    assert!(peer.store().memory().cached > MEMORY_BYTES / 256 + 100_000);
    peer.set_resident_memory(MEMORY_BYTES);
    assert!(peer.store().memory().cached < MEMORY_BYTES / 256 + 3_000, "resident memory exceeds the peer's own accounting");
    assert_eq!(cluster.found(0, "k3").value, json(&format!("\"{}\"", "x".repeat(1_000))), "read from the disk");
}

#[test]
fn eviction_frees_the_excess_with_the_keys_that_expire_soonest() {
    const KEYS: u64 = 4_000;
    let mut cluster = TestCluster::new(3);
    let key = |rank: u64| format!("cache:{}", rank.wrapping_mul(2_654_435_761) % 1_000_003);
    for rank in (0..KEYS).map(|number| number * 7 % KEYS) {
        written(cluster.request(0, put_with_ttl(&key(rank), "1", (rank + 1) * 1_000_000)));
    }
    for other in ["cache", "other"] {
        written(cluster.request(0, expiring_put(other)));
    }

    cluster.peer_mut(1).set_eviction_policy(EvictionPolicy { prefixes: vec!["cache:".into()], ..EvictionPolicy::default() });
    cluster.limit_memory(1, 0);
    cluster.wait(2_000);
    assert_eq!(cluster.peer(1).evicted_keys(), Some(0));

    let store = cluster.peer(1).store();
    cluster.limit_memory(1, MEMORY_BYTES / 16 * 11 - store.memory().held + store.trie_bytes() / 5);
    cluster.wait(5_000);
    let evicted = cluster.peer(1).evicted_keys().unwrap();
    assert!((KEYS / 8..KEYS * 3 / 4).contains(&evicted), "{evicted}");
    assert_eq!([0, 1, 2].map(|node| cluster.peer(node).store().keys()), [KEYS + 2 - evicted; 3]);
    for rank in 0..KEYS {
        assert_eq!(matches!(cluster.get(2, &key(rank)), Reply::Missing(_)), rank < evicted, "{rank} of {evicted}");
    }
}
