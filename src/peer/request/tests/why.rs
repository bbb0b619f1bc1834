use super::*;
use crate::message::{Explained, FailureKind, ReadOutcome, VersionStatus, Why};

fn why(key: &str, path: &str) -> Request {
    Request::Why(Why { key: bytes(key), path: path.into(), deadline_ms: 0 })
}

fn explained(reply: Reply) -> Explained {
    match reply {
        Reply::Explained(explained) => *explained,
        other => panic!("{other:?}"),
    }
}

#[test]
fn any_peer_explains_a_key_with_its_owners_and_their_versions() {
    let mut cluster = TestCluster::new(5);
    let order = cluster.owners("k");
    cluster.put(order[0], "k", "1", &NONE);
    for node in 0..5 {
        let report = explained(cluster.request(node, why("k", "")));
        assert_eq!((report.partition, report.partitions), (cluster.peer(0).env.cluster.partition_of(b"k").0, 8));
        let owners: Vec<MemberId> =
            report.replicas.iter().filter(|replica| replica.is_owner).map(|replica| replica.member).collect();
        assert_eq!(owners, order[..3].iter().map(|node| cluster.id(*node)).collect::<Vec<_>>());
        assert_eq!((report.replicas.len(), report.versions.len()), (5, 1));
        let version = &report.versions[0];
        assert_eq!((version.status, version.held_by.len()), (VersionStatus::Shown, 3));
        assert_eq!(version.author, Some(cluster.id(order[0])));
        assert!(
            report
                .quorums
                .iter()
                .flat_map(|quorum| &quorum.choices)
                .all(|choice| choice.same && choice.outcome == ReadOutcome::Found)
        );
    }
}

#[test]
fn down_owner_is_reported_without_waiting() {
    let mut cluster = TestCluster::new(3);
    let order = cluster.owners("k");
    cluster.put(order[0], "k", "1", &NONE);
    cluster.kill(order[1]);
    let id = cluster.begin(order[0], why("k", ""));
    let report = explained(cluster.replies.remove(&id).expect("all reachable members responded immediately"));
    let down = &report.replicas[1];
    assert!(!down.is_live && down.held.is_none());
    assert_eq!(report.quorums[2].choices.len(), 1);
    assert_eq!(report.quorums[2].choices[0].outcome, ReadOutcome::Unreachable);
}

#[test]
fn unresponsive_owner_is_reported_without_state_at_the_deadline() {
    let mut cluster = TestCluster::new(3);
    let order = cluster.owners("k");
    let unresponsive = order[2];
    cluster.filter = Box::new(move |to, message| to != unresponsive || matches!(message, PeerMessage::Gossip(_)));
    let report = explained(cluster.request(order[0], why("k", "")));
    assert!(report.replicas[2].is_live && report.replicas[2].held.is_none());
    assert!(report.versions.is_empty());
}

#[test]
fn invalid_key_or_path_is_rejected() {
    let mut cluster = TestCluster::new(3);
    assert_eq!(failed(cluster.request(0, why("", ""))).kind, FailureKind::BadRequest);
    assert_eq!(failed(cluster.request(0, why("k", "a..b"))).kind, FailureKind::BadRequest);
}
