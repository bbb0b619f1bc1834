//! Counting, paging, deleting and expiring a collection do not decode it.

use super::collections::{add, cost, filled, found};
use super::*;
use crate::limits::{COLLECTION_REHASH_MS, EXPIRY_GRACE_MS};
use crate::message::{Expire, Part, Reply};
use crate::vclock::{Cardinality, MemberQuery, MemberReport, PageRequest, Selection};

fn count(key: &str, page: PageRequest) -> Request {
    let Request::Read(read) = get(key, "") else { unreachable!() };
    Request::Read(PlainRead { part: Part::Members(MemberQuery::Page(page)), ..read })
}

fn cardinality(reply: Reply) -> Cardinality {
    let Reply::Members(found) = reply else { panic!("{reply:?}") };
    let MemberReport::Page(cardinality) = found.report else { panic!("{found:?}") };
    cardinality
}

#[test]
fn a_count_and_a_page_cost_the_same_in_any_collection() {
    let [small, large] = [500, 20_000].map(|members| {
        let mut cluster = filled(members);
        [("set", 0), ("doc", 0), ("set", 10), ("doc", 10)].map(|(key, page_members)| {
            let mut costs = Vec::new();
            for round in 0..12 {
                // Otherwise the digest of the whole partition would settle the read.
                written(cluster.request(0, add([7])));
                written(cluster.request(0, set("doc", "7", "7", &NONE)));
                let (before, page) = (cost(&cluster), PageRequest { from: round << 47, members: page_members });
                let counted = cardinality(cluster.request(round as usize % 3, count(key, page)));
                assert_eq!((u64::from(counted.members), counted.has_only_strings), (members, false));
                costs.push([1, 2].map(|at| cost(&cluster)[at] - before[at]));
            }
            [0, 1].map(|at| costs.iter().map(|cost| cost[at]).max().unwrap())
        })
    });
    for (small, large) in small.iter().zip(&large) {
        assert!(large[0] <= 2 * small[0] && large[1] <= 2 * small[1] && large[1] < 400, "{small:?} {large:?}");
    }
}

#[test]
fn replicas_that_differ_are_merged_and_repaired_before_they_are_counted() {
    let mut cluster = filled(100);
    cluster.filter = Box::new(|to, message| to != 2 || !message.is_write());
    written(cluster.request(0, add([100, 101])));
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    let whole = found(cluster.request(2, count("set", PageRequest::default())));
    assert!(matches!(whole.value, Some(Value::Set(members)) if members.len() == 102));
    assert_eq!(cardinality(cluster.request(2, count("set", PageRequest::default()))).members, 102);
}

#[test]
fn a_collection_is_deleted_replaced_and_reclaimed_without_decoding_its_members() {
    // The deadline is one more version.
    let removals: [fn(&mut TestCluster); 3] = [
        |cluster| assert_eq!(written(cluster.request(1, with_w(Quorum::All, remove("set", "", &NONE)))).covered.len(), 2_002),
        |cluster| assert_eq!(cluster.put(1, "set", "1", &NONE).covered.len(), 2_002),
        |cluster| cluster.wait(EXPIRY_GRACE_MS + 20_000),
    ];
    for (index, removal) in removals.iter().enumerate() {
        for is_in_use in [false, true] {
            let mut cluster = filled(2_001);
            written(cluster.request(0, Request::from(Expire::of(bytes("set"), cluster.now.wall_ms + 10_000))));
            // The deadline is logged as a delta, after which the collection is hashed again.
            cluster.wait(COLLECTION_REHASH_MS + 100);
            (0..3).filter(|_| is_in_use).for_each(|node| drop(cluster.request(node, get("set", &Selection::sample_path([])))));
            let [.., before] = cost(&cluster);
            removal(&mut cluster);
            assert!(cost(&cluster)[2] - before < 10, "removal {index} decoded {}", cost(&cluster)[2] - before);
            assert!((0..3).all(|node| cluster.peer(node).store().keys() == 1 + u64::from(index == 1)), "removal {index}");
        }
    }
}

/// Replaces a key with a document of this many fields.
fn replacement(key: &str, fields: u64) -> Request {
    put(key, &format!("{{{}}}", Vec::from_iter((0..fields).map(|n| format!(r#""new{n}":1"#))).join(",")), &NONE)
}

#[test]
fn a_replacement_goes_in_steps_at_every_replica_while_writes_and_counts_wait() {
    let mut cluster = filled(20_000);
    (0..3).for_each(|node| drop(cluster.request(node, count("doc", PageRequest::default()))));
    let decoded = |cluster: &TestCluster| [1, 2].map(|node| cluster.peer(node).store().work().decoded_versions);
    let mut before = decoded(&cluster);
    let requests = [replacement("doc", 20_000), set("doc", "last", "1", &NONE)].map(|request| cluster.begin(0, request));

    let mut counts = Vec::new();
    for step in 0..50 {
        counts.push(cluster.begin(step % 3, count("doc", PageRequest::default())));
        let after = decoded(&cluster);
        assert!((0..2).all(|node| after[node] - before[node] < 8_000), "from {before:?} to {after:?}");
        before = after;
        advance(&mut cluster, 1, &[]);
    }

    let receipts = requests.map(|request| written(cluster.replies.remove(&request).unwrap()));
    assert_eq!(receipts.map(|receipt| (receipt.dots.len(), receipt.covered.len())), [(20_000, 20_000), (1, 0)]);
    assert!(counts.iter().all(|id| cardinality(cluster.replies.remove(id).unwrap()).members >= 20_000));
    let partition = cluster.peer(0).env.cluster.partition_of(b"doc");
    for node in 0..3 {
        assert_eq!(cluster.peer_mut(node).replica.store_mut().read(partition, b"doc").unwrap().0.live().len(), 20_001);
    }
}

#[test]
fn long_writes_finish_one_after_the_other() {
    let mut cluster = filled(100);
    (0..3).for_each(|node| cluster.peer_mut(node).replica.store_mut().set_step_budget(5));
    let requests = ["set", "doc"].map(|key| cluster.begin(0, replacement(key, 100)));
    let [first, second] = requests.map(|request| {
        let is_done = |_: &u32| {
            advance(&mut cluster, 1, &[]);
            cluster.replies.contains_key(&request)
        };
        (0..1_000).find(is_done).unwrap()
    });
    assert!(first < 40 && second > 15, "they took {first} ms and {second} ms more");
}

#[test]
fn a_count_waits_for_a_collection_that_is_only_on_disk() {
    let mut cluster = filled(2_000);
    cluster.kill(0);
    cluster.start(0);
    cluster.connect(0);
    cluster.wait(3_000);
    assert_eq!(cardinality(cluster.request(0, count("set", PageRequest::default()))).members, 2_000);
}

#[test]
fn a_large_collection_is_hashed_again_in_steps() {
    let mut cluster = filled(20_000);
    written(cluster.request(0, add([7])));
    let partition = cluster.peer(0).env.cluster.partition_of(b"set");
    let (mut before, mut steps) = (cluster.peer(0).store().work().decoded_versions, 0);
    for _ in 0..COLLECTION_REHASH_MS + 100 {
        advance(&mut cluster, 1, &[]);
        let decoded = cluster.peer(0).store().work().decoded_versions;
        assert!(decoded - before < 5_000);
        steps += u32::from(std::mem::replace(&mut before, decoded) < decoded);
    }
    let store = cluster.peer_mut(0).replica.store_mut();
    let (entry, _, hash) = store.read_with_hash(partition, b"set").unwrap();
    assert_eq!((steps, hash), (5, crate::vclock::leaf_hash(b"set", &entry, &[9; 16])));
}

#[test]
fn repairs_of_collections_that_evict_each_other_end() {
    let mut cluster = filled(2_000);
    // Without a restart, the evicted records would still be read from the log's tail in memory.
    cluster.kill(2);
    cluster.start(2);
    cluster.peer_mut(2).replica.store_mut().set_collection_bytes_min(0);
    cluster.connect(2);
    cluster.wait(2_000);

    cluster.filter = Box::new(|to, message| to != 2 || !message.is_write());
    written(cluster.request(0, add([2_000])));
    written(cluster.request(0, set("doc", "new", "1", &NONE)));
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    cluster.peer_mut(2).replica.store_mut().set_step_budget(100);
    for key in ["set", "doc"] {
        let Request::Read(get) = get(key, "") else { unreachable!() };
        found(cluster.request(0, Request::Read(PlainRead { r: Quorum::All, ..get })));
    }
    assert!(cluster.peer(2).replica.has_waiting());
    for _ in 0..10 {
        cluster.peer_mut(2).replica.store_mut().empty_caches();
        advance(&mut cluster, 1, &[]);
    }
    assert!(!cluster.peer(2).replica.has_waiting());
}
