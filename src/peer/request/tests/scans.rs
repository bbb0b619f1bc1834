//! Scans over expired keys, and while an owner goes down.

use super::*;

fn list(after: Bytes, limit: u32) -> Request {
    Request::from(List { prefix: NONE, after, limit, r: Quorum::Default, deadline_ms: 0 })
}

/// Scans to the end and returns the pages.
fn pages(cluster: &mut TestCluster, limit: u32) -> Vec<Vec<Bytes>> {
    let (mut pages, mut after) = (Vec::new(), NONE);
    loop {
        let Reply::Listed(page) = cluster.request(0, list(after, limit)) else { panic!("the scan failed") };
        assert!(page.keys.len() <= limit as usize);
        pages.push(page.keys);
        if !page.more {
            return pages;
        }
        after = page.resume_after;
    }
}

#[test]
fn a_small_limit_takes_no_more_round_trips_over_expired_keys() {
    let mut cluster = TestCluster::new(5);
    for n in 0..2_500 {
        written(cluster.request(0, put_with_ttl(&format!("k{n}"), "1", 1_000)));
    }
    cluster.put(0, "z", "1", &NONE);
    cluster.wait(1_000);
    assert_eq!(pages(&mut cluster, 1), [vec![], vec![], vec![bytes("z")]]);

    let live = ["a", "k10x", "k10y", "k77x", "z"];
    for key in live {
        cluster.put(0, key, "1", &NONE);
    }
    for limit in [1, 2, 1_000] {
        assert_eq!(pages(&mut cluster, limit).concat(), live);
    }
}

#[test]
fn a_scan_fails_over_when_an_owner_goes_down() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::ScanAsk(_)));
    cluster.take_sent();
    let id = cluster.begin(0, list(NONE, 10));
    let (queried, _) = cluster.take_sent().into_iter().find(|(_, message)| matches!(message, PeerMessage::ScanAsk(_))).unwrap();
    cluster.filter = Box::new(|_, _| true);
    cluster.kill(queried);
    assert!(matches!(&cluster.replies[&id], Reply::Listed(page) if page.keys == ["k"]));
}
