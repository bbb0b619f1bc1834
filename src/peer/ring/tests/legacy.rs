//! Clusters that older releases have left below the oldest protocol of this one.

use super::*;
use crate::consensus::{ConsensusMessage, FailedProposal};
use crate::membership::{PROTOCOL_MIN, RingState};
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::message::{KeyOperation, OperationId, Transaction};

const OLD_PROTOCOL: u16 = 5;

impl Ring {
    /// Stops all peers, and leaves their directories at an old protocol. Then starts these.
    fn restart_outdated(&mut self, nodes: &[usize]) {
        for node in self.running() {
            if let Some(config) = self.cluster.peer(node).topology().map(|topology| topology.config().clone()) {
                let store = self.cluster.peer_mut(node).replica.store_mut();
                store.set_ring_state(&RingState::new(RingConfig { protocol: OLD_PROTOCOL, ..config }, Some(store.actor())));
                self.cluster.flush(node);
            }
            self.cluster.machines[node].peer = None;
            self.cluster.machines[node].held.clear();
        }

        self.cluster.network.clear();
        nodes.iter().for_each(|node| self.cluster.start(*node));
    }

    fn until_upgraded(&mut self) {
        self.until(|ring| {
            let mut configs = ring.running().into_iter().map(|node| ring.cluster.peer(node).topology().map(|it| it.config()));
            configs.all(|config| config.is_some_and(|config| config.protocol == PROTOCOL_MIN))
        });
        assert!(self.running().into_iter().all(|node| self.cluster.peer(node).awaited_upgrade().is_none()));
    }

    /// Three members, of which the last stays down.
    fn outdated_without_a_member() -> (Ring, MemberId) {
        let mut ring = Ring::new(3, 0);
        let missing = ring.cluster.id(2);
        ring.restart_outdated(&[0, 1]);
        (0..100).for_each(|_| ring.tick());
        (ring, missing)
    }
}

fn read() -> Transaction {
    Transaction::new([KeyOperation::new("k0")])
}

#[test]
fn only_plain_reads_are_served_until_every_member_has_linked() {
    let (mut ring, _) = Ring::outdated_without_a_member();
    let reason = ring.cluster.peer(0).awaited_upgrade().unwrap();
    assert!(reason.contains("waits for p2 at") && !reason.contains("p1"), "{reason}");

    let failure = failed(ring.cluster.request(0, put("k0", "1", &NONE)));
    assert_eq!((failure.kind, &failure.message), (FailureKind::Unavailable, &reason));
    let failure = ring.cluster.transact(0, read()).unwrap_err();
    assert_eq!((failure.kind, &failure.message), (FailureKind::Unavailable, &reason));
    ring.check_all(0, 0);

    ring.cluster.start(2);
    ring.until_upgraded();
    ring.write_all(0, 1);
    assert!(ring.cluster.transact(0, read()).unwrap().succeeded());
}

#[test]
fn forwarded_writes_and_proposals_are_left_to_other_owners() {
    let (mut ring, _) = Ring::outdated_without_a_member();
    let sender = ring.cluster.peer(1).identity();
    let now = ring.cluster.now;
    let id = OperationId(1);

    let write = ForwardMessage::new(id, ForwardBody::Request(put("k0", "1", &NONE), None));
    let proposal = crate::consensus::Proposal { id, transaction: read().into(), ticket: None, lock: None };
    let mut outbox = Vec::new();
    for message in [write.into(), PeerMessage::Consensus(vec![ConsensusMessage::Propose(proposal)])] {
        step(
            ring.cluster.peer_mut(0),
            now,
            Event::Message { from: sender.member, generation: sender.generation, message },
            &mut outbox,
        );
    }

    let failures = Vec::from_iter(outbox.iter().filter_map(|effect| match effect {
        Effect::Send { message: PeerMessage::Forwarding(reply), .. } => match &reply.body {
            ForwardBody::Reply(Reply::Failed(error)) => Some(error.clone()),
            _ => None,
        },
        Effect::Send { message: PeerMessage::Consensus(messages), .. } => match &messages[..] {
            [ConsensusMessage::Failed(FailedProposal { error, is_declined: true, .. })] => Some(error.clone()),
            _ => None,
        },
        _ => None,
    }));
    assert_eq!(failures, vec![ring.cluster.peer(0).env.cluster.check_upgraded().unwrap_err(); 2]);
}

#[test]
fn a_single_member_upgrades_at_once() {
    let mut ring = Ring::new(1, 0);
    ring.restart_outdated(&[0]);
    ring.tick();
    ring.write_all(0, 1);
}

#[test]
fn a_change_that_was_stopped_in_any_phase_upgrades_and_ends() {
    for phase in Phase::ALL {
        let mut ring = Ring::new(3, 1);
        ring.cluster.transact(0, read()).unwrap();
        ring.commit(0, ring.reshape(&[0, 1, 3]));
        ring.until(|ring| ring.config(0).phase() == Some(phase));

        ring.restart_outdated(&[0, 1, 2, 3]);
        ring.until_upgraded();
        assert_eq!(ring.config(0).phase(), Some(phase));
        ring.write_all(0, 1);
        ring.settle_on(&[0, 1, 3]);
        ring.check_all(3, 1);
    }
}

#[test]
fn the_removal_of_a_lost_member_ends_the_wait() {
    let (mut ring, lost) = Ring::outdated_without_a_member();
    ring.commit(0, Command::Remove([lost].into()));
    ring.until_upgraded();
    ring.write_all(0, 1);
    ring.settle_on(&[0, 1]);
}

#[test]
fn a_forced_recovery_ends_the_wait() {
    let mut ring = Ring::new(3, 0);
    let lost = [1, 2].map(|node| ring.cluster.id(node));
    ring.restart_outdated(&[0]);
    ring.commit(0, Command::Recover(lost.into()));
    ring.until_upgraded();
    assert!(ring.config(0).phase().is_some(), "the upgrade needs no consent to the loss");
    ring.settle_on(&[0]);
    ring.check_all(0, 0);
}
