//! The choice among owners at different distances.

use super::*;

/// Four peers: the owners of `k` in order, and one that is none. From there, only the last owner is near.
fn cluster() -> (TestCluster, [usize; 4]) {
    let mut cluster = TestCluster::new(4);
    let nodes @ [a, b, _, x] = cluster.owners("k").try_into().unwrap();
    cluster.put(a, "k", "1", &NONE);
    cluster.set_round_trip(x, a, 160);
    cluster.set_round_trip(x, b, 60);
    cluster.take_sent();
    (cluster, nodes)
}

fn recipients(cluster: &mut TestCluster, is_counted: fn(&PeerMessage) -> bool) -> Vec<usize> {
    let mut recipients =
        Vec::from_iter(cluster.take_sent().into_iter().filter(|(_, message)| is_counted(message)).map(|(to, _)| to));
    recipients.dedup();
    recipients
}

#[test]
fn requests_are_forwarded_to_the_nearest_owner_that_is_up() {
    let (mut cluster, [_, b, c, x]) = cluster();
    for nearest in [c, b] {
        cluster.found(x, "k");
        cluster.put(x, "k", "2", &NONE);
        assert_eq!(recipients(&mut cluster, |message| message.is_forwarded_request()), [nearest]);
        cluster.kill(nearest);
    }
}

#[test]
fn an_owner_completes_its_quorum_with_the_nearest_other() {
    let (mut cluster, [a, b, c, _]) = cluster();
    for (near, far) in [(b, c), (c, b)] {
        cluster.set_round_trip(a, near, 30);
        cluster.set_round_trip(a, far, 90);
        (0..20).for_each(|_| drop(cluster.found(a, "k")));
        assert_eq!(recipients(&mut cluster, |message| matches!(message, PeerMessage::Fetch(_) | PeerMessage::Confirm(_))), [near]);
    }
}

#[test]
fn owners_at_a_similar_distance_share_the_reads() {
    let (mut cluster, [a, b, c, _]) = cluster();
    cluster.set_round_trip(a, b, 58);
    cluster.set_round_trip(a, c, 71);
    (0..50).for_each(|_| drop(cluster.found(a, "k")));
    let asked = recipients(&mut cluster, |message| matches!(message, PeerMessage::Fetch(_) | PeerMessage::Confirm(_)));
    assert!(asked.contains(&b) && asked.contains(&c));
}

#[test]
fn a_scan_leaves_out_the_farthest_owner() {
    let (mut cluster, [a, _, _, x]) = cluster();
    let list = List { prefix: NONE, after: NONE, limit: 10, r: Quorum::Default, deadline_ms: 0 };
    assert!(matches!(cluster.request(x, Request::from(list)), Reply::Listed(page) if page.keys == ["k"]));
    let asked = recipients(&mut cluster, |message| matches!(message, PeerMessage::ScanAsk(_)));
    assert!(!asked.is_empty() && !asked.contains(&a));
}
