//! Work that is in flight when a member falls silent, and pauses of the peer that judges.

use super::*;
use crate::limits::{HEARTBEAT_INTERVAL_MS, REQUEST_DEADLINE_MS, SILENCE_MS};
use crate::message::{FailureKind, KeyOperation, Transaction};

/// Four peers: the owners of `k` in order, and then one that is none.
fn cluster() -> (TestCluster, [usize; 4]) {
    let mut cluster = TestCluster::new(4);
    let nodes: [usize; 4] = cluster.owners("k").try_into().unwrap();
    cluster.put(nodes[0], "k", "1", &NONE);
    cluster.wait(2_000);
    (cluster, nodes)
}

#[test]
fn scans_and_linearizable_reads_in_flight_leave_a_silent_member() {
    let (mut cluster, [a, _, _, x]) = cluster();
    cluster.machines[a].peer = None;
    let list = List { prefix: bytes("{k}"), after: Bytes::new(), limit: 1, r: Quorum::Default, deadline_ms: 0 };
    let scan = cluster.begin(x, Request::from(list));
    let call = Call::Transaction(Transaction::new([KeyOperation::new("k").returning_value()]).into());
    cluster.step(x, Event::Call { from: Origin { client: 1, request: 0 }, call });
    cluster.wait(HEARTBEAT_INTERVAL_MS);
    assert!(!cluster.replies.contains_key(&scan) && cluster.transaction_reply.is_none());
    cluster.wait(SILENCE_MS);
    assert!(matches!(cluster.replies[&scan], Reply::Listed(_)));
    assert_eq!(cluster.transaction_reply.unwrap().unwrap().results[0].previous.as_ref().unwrap().value, json("1"));
}

#[test]
fn paused_peer_blames_no_other_and_is_trusted_again_at_once() {
    let (mut cluster, nodes @ [a, b, ..]) = cluster();
    let paused = cluster.machines[a].peer.take();
    cluster.wait(2 * SILENCE_MS);
    assert_eq!(cluster.peer(b).stuck_members(), 1);
    assert_eq!(cluster.peer(b).available_owners(b"k"), [cluster.id(b), cluster.id(nodes[2])]);
    cluster.machines[a].peer = paused;
    // Its heartbeat reports the paused peer as silent.
    cluster.now.monotonic_ms += HEARTBEAT_INTERVAL_MS;
    cluster.step(b, Event::Wake);
    cluster.run();
    cluster.step(a, Event::Wake);
    assert_eq!(cluster.peer(a).stuck_members(), 0);
    cluster.run();
    assert_eq!(nodes.map(|node| cluster.peer(node).stuck_members()), [0; 4]);
}

#[test]
fn status_says_while_streams_are_refused() {
    let (mut cluster, [a, ..]) = cluster();
    for is_refusing in [true, false] {
        cluster.peer_mut(a).set_refusing_streams(is_refusing);
        assert_eq!(format!("{:?}", cluster.request(a, Request::Status)).contains("refuses some uploads"), is_refusing);
    }
}

#[test]
fn a_restarted_proposer_compares_clocks_at_once() {
    let (mut cluster, [proposer, ..]) = cluster();
    for _ in 0..3 {
        cluster.wait(2_000);
        cluster.kill(proposer);
        cluster.start(proposer);
        cluster.connect(proposer);
        let before_ms = cluster.now.monotonic_ms;
        let transaction = Transaction::new([KeyOperation::new("k").returning_value()]);
        cluster.transact(proposer, transaction).unwrap();
        assert!(cluster.now.monotonic_ms <= before_ms + 100);
    }
}

#[test]
fn a_forwarded_write_does_not_run_after_its_sender_has_given_up() {
    let (mut cluster, [a, b, _, x]) = cluster();
    cluster.step(x, requested(Origin { client: 1, request: 0 }, put("k", "2", &NONE)));
    let (backlog, paused) = (std::mem::take(&mut cluster.network), cluster.machines[a].peer.take());
    assert!(backlog.iter().any(|(to, _, message)| *to == a && message.is_forwarded_request()));
    cluster.wait(REQUEST_DEADLINE_MS - 100);
    assert!(!cluster.replies.contains_key(&0));
    cluster.wait(400);
    assert!(matches!(&cluster.replies[&0], Reply::Failed(failure) if failure.kind == FailureKind::Unknown));
    cluster.put(x, "k", "3", &NONE);
    cluster.wait(50);
    (cluster.network, cluster.machines[a].peer) = (backlog, paused);
    cluster.run();
    cluster.wait(5_000);
    assert_eq!(cluster.found(b, "k").value, json("3"));
}

#[test]
fn a_write_that_is_forwarded_after_a_pause_is_not_late() {
    let (mut cluster, [.., x]) = cluster();
    let paused = cluster.machines[x].peer.take();
    cluster.wait(2 * REQUEST_DEADLINE_MS);
    cluster.machines[x].peer = paused;
    assert!(matches!(cluster.request(x, put("k", "2", &NONE)), Reply::Written(_)));
}
