//! Forwarded requests while their owner stops and restarts.

use super::*;
use crate::message::forwarding::ForwardMessage;
use crate::message::{KeyOperation, Transaction};

#[test]
fn a_draining_owner_finishes_forwarded_writes_and_gets_no_new_ones() {
    let mut cluster = TestCluster::new(5);
    let [owner, _, _, outsider, _] = cluster.owners("k")[..] else { unreachable!() };
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Applied(_)));
    let in_flight = cluster.begin(outsider, put("k", "1", &NONE));
    cluster.peer_mut(owner).begin_drain();
    cluster.wait(100);
    assert!(!cluster.peer(owner).is_ready_to_stop());

    cluster.filter = Box::new(|_, _| true);
    cluster.wait(500);
    assert!(cluster.peer(owner).is_ready_to_stop());
    assert_eq!(written(cluster.replies.remove(&in_flight).unwrap()).coordinator.member, cluster.id(owner));
    assert_ne!(cluster.put(outsider, "k", "2", &NONE).coordinator.member, cluster.id(owner));

    cluster.kill(owner);
    cluster.start(owner);
    cluster.connect(owner);
    assert_eq!(cluster.put(outsider, "k", "3", &NONE).coordinator.member, cluster.id(owner));
}

#[test]
fn peers_that_drain_together_all_finish() {
    let mut cluster = TestCluster::new(3);
    (0..3).for_each(|node| cluster.peer_mut(node).begin_drain());
    assert!(!cluster.peer(0).is_ready_to_stop());
    advance(&mut cluster, 50, &[]);
    assert!((0..3).all(|node| cluster.peer(node).is_ready_to_stop()));
}

#[test]
fn a_request_moves_on_from_an_owner_that_has_no_quorum_yet() {
    let mut cluster = TestCluster::new(5);
    let [owner, second, third, outsider, _] = cluster.owners("k")[..] else { unreachable!() };
    cluster.put(outsider, "k", "1", &NONE);
    for other in [second, third] {
        cluster.step(owner, Event::LinkDown { member: cluster.id(other) });
    }
    assert_eq!(written(cluster.request(outsider, remove("k", "", &NONE))).coordinator.member, cluster.id(second));
    assert!(matches!(cluster.get(outsider, "k"), Reply::Missing(_)));
}

#[test]
fn the_acknowledgement_of_a_notice_follows_a_transaction_forwarded_in_its_batch() {
    let mut cluster = TestCluster::new(4);
    let owners = cluster.owners("k");
    let (owner, now) = (cluster.peer(owners[0]).identity(), cluster.now);
    let call = Call::Transaction(Transaction::new([KeyOperation::new("k")]).into());
    let (peer, mut outbox) = (cluster.peer_mut(owners[3]), Vec::new());
    peer.handle_event(
        now,
        &mut Event::Call { from: Origin { client: 1, request: 1 }, call },
        &mut LookupHints::default(),
        &mut outbox,
    );
    step(peer, now, received(owner.member, owner.generation, ForwardMessage::DRAIN.into()), &mut outbox);
    let sent = outbox.iter().filter_map(|effect| match effect {
        Effect::Send { to, message, .. } if to[..] == [owner.member] => Some(message),
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    assert!(matches!(sent[..], [PeerMessage::Consensus(_), PeerMessage::Forwarding(_)]), "{sent:?}");
}
