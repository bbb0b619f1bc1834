//! What a long outage of one peer costs the others, and how that peer catches up.

use super::*;
use crate::limits::COLLECTION_BYTES_MIN;
use crate::long::sized;
use crate::storage::StoreBounds;

fn cluster(peers: usize) -> TestCluster {
    let mut cluster = TestCluster::new(peers);
    cluster.wait(2_000);
    cluster
}

fn add(members: std::ops::Range<u32>) -> Request {
    Request::from(Update::elements(bytes("k"), "", members.map(|n| format!("m{n}").into()).collect(), Vec::new()))
}

fn restart(cluster: &mut TestCluster, node: usize) {
    cluster.start(node);
    cluster.connect(node);
}

/// The value of `k` at one owner alone.
fn local_value(cluster: &mut TestCluster, node: usize) -> Value {
    let Request::Read(get) = get("k", "") else { unreachable!() };
    let Reply::Found(found) = cluster.request(node, Request::Read(PlainRead { r: Quorum::Exactly(1), ..get })) else {
        panic!("missing")
    };
    found.value.unwrap()
}

#[test]
fn a_hint_costs_what_its_change_costs() {
    type Change = fn(u32) -> Request;
    let changes: [(u32, Change); 2] =
        [(30_000, |n| add(100_000 + n..100_001 + n)), (0, |_| Request::from(Update::increment(bytes("k"), "", 1)))];
    for (members, change) in changes {
        let mut cluster = cluster(4);
        let [owner, _, down, fallback] = cluster.owners("k").try_into().unwrap();
        let neighbour = "{k}other";
        cluster.kill(down);
        if members > 0 {
            written(cluster.request(owner, add(0..members)));
        }
        let mut log_bytes = |numbers: std::ops::Range<u32>| {
            let before = cluster.peer(fallback).store().work().log_bytes;
            for number in numbers.clone() {
                written(cluster.request(owner, change(number)));
                // Its dots lie between those that the hint of `k` has superseded, so their list grows.
                cluster.put(owner, neighbour, "1", &NONE);
            }
            (cluster.peer(fallback).store().work().log_bytes - before) / numbers.len() as u64
        };
        assert!(log_bytes(0..2_200) < COLLECTION_BYTES_MIN as u64);
        assert!(log_bytes(2_200..2_300) < 400, "only the neighbour is rewritten");
        restart(&mut cluster, down);
        cluster.wait(5_000);
        assert_eq!(cluster.peer(fallback).store().hints(), 0);
        assert_eq!(local_value(&mut cluster, down), local_value(&mut cluster, owner));
    }
}

#[test]
fn a_hint_that_is_needed_for_w_costs_what_its_change_costs() {
    let mut cluster = cluster(4);
    let [owner, _, down, fallback] = cluster.owners("k").try_into().unwrap();
    cluster.kill(down);
    written(cluster.request(owner, add(0..3_000)));

    let before = cluster.peer(fallback).store().work().log_bytes;
    for number in 3_000..4_000 {
        let Request::Write(update) = add(number..number + 1) else { unreachable!() };
        written(cluster.request(owner, Request::Write(PlainWrite { w: Quorum::All, ..update })));
    }
    let bytes = (cluster.peer(fallback).store().work().log_bytes - before) / 1_000;
    assert!(bytes < 400, "{bytes}");

    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
    cluster.kill(fallback);
    [fallback, down].into_iter().for_each(|node| restart(&mut cluster, node));
    cluster.wait(1_000);
    assert!(matches!(local_value(&mut cluster, down), Value::Set(members) if members.len() == 4_000));
}

#[test]
fn a_costly_hint_is_stored_if_the_write_needs_it() {
    for is_second_owner_known_down in [true, false] {
        let mut cluster = cluster(4);
        let [owner, second, down, fallback] = cluster.owners("k").try_into().unwrap();
        cluster.kill(down);
        written(cluster.request(owner, add(0..2_000)));
        if is_second_owner_known_down {
            cluster.kill(second);
        } else {
            cluster.filter = Box::new(move |to, message| to != second || !message.is_write());
        }
        let id = cluster.begin(owner, add(2_000..2_001));
        assert_eq!(cluster.replies.contains_key(&id), is_second_owner_known_down);
        if !is_second_owner_known_down {
            cluster.kill(second);
            cluster.wait(300);
        }
        let receipt = written(cluster.replies.remove(&id).expect("the hint completes the write"));
        assert_eq!(receipt.stood_in[0].member, cluster.id(fallback));
        cluster.kill(owner);
        cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Exchange(_)));
        restart(&mut cluster, down);
        cluster.wait(1_000);
        assert!(matches!(local_value(&mut cluster, down), Value::Set(members) if members.len() == 2_001));
    }
}

#[test]
fn a_peer_that_returns_after_more_writes_than_hints_can_hold_catches_up_while_the_cluster_serves() {
    let outage_seconds = sized(60, 600);
    let hints_max = sized(50, 500);
    let (mut cluster, mut number) = (cluster(4), 0);
    for node in 0..3 {
        cluster.peer_mut(node).replica.store_mut().set_bounds(StoreBounds { hints_max, ..StoreBounds::default() });
    }
    // A quarter of a second of new keys, overwrites, deletes and members, none of which may wait.
    let mut serve = |cluster: &mut TestCluster, peers: usize| {
        let began_ms = cluster.now.monotonic_ms;
        for _ in 0..3 {
            number += 1;
            let node = number as usize % peers;
            cluster.put(node, &format!("key{number}"), "1", &NONE);
            cluster.put(node, &format!("hot{}", number % 50), &number.to_string(), &NONE);
            assert_eq!(cluster.found((node + 1) % peers, &format!("hot{}", number % 50)).value, json(&number.to_string()));
            written(cluster.request(node, remove(&format!("key{}", number / 3), "", &NONE)));
            written(cluster.request(node, add(number..number + 1)));
        }
        assert_eq!(cluster.now.monotonic_ms, began_ms);
        cluster.wait(250);
    };
    (0..100).for_each(|_| serve(&mut cluster, 4));
    cluster.kill(3);
    (0..4 * outage_seconds).for_each(|_| serve(&mut cluster, 3));
    assert_eq!((0..3).map(|node| cluster.peer(node).store().hints()).max(), Some(hints_max));
    restart(&mut cluster, 3);
    let has_caught_up = |cluster: &TestCluster| {
        let peer = cluster.peer(3);
        let keys_at = |node: usize, partition| cluster.peer(node).store().summary(partition).0;
        let owned = peer.env.cluster.partitions().filter(|partition| peer.env.cluster.is_owner(*partition));
        owned.into_iter().all(|partition| (0..3).all(|node| [0, keys_at(3, partition)].contains(&keys_at(node, partition))))
            && (0..3).all(|node| cluster.peer(node).store().hints() == 0)
    };
    let has_converged = (0..4 * 30).any(|_| {
        serve(&mut cluster, 4);
        has_caught_up(&cluster)
    });
    assert!(has_converged);
}
