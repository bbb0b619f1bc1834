//! The driver's duties for ring changes: admin requests, snapshot exchange, and stopping a removed peer.

use super::handover::Handover;
use crate::oracle::Violation;
use crate::rng::SimRng;
use crate::world::{Event, World};
use henge::unstable::membership::{AdminReply, AdminRequest, Snapshot};
use henge::unstable::peer::{Call, Event as PeerEvent, Origin};

/// Client id of a snapshot exchange, whose request id is the index of the dialler.
const DIALLER: u64 = 1 << 34;
/// The origin of the second half of an exchange, whose reply is ignored.
const LOCAL: Origin = Origin { client: DIALLER + 1, request: 0 };
/// Client id of all operators.
pub(super) const OPERATOR: u64 = DIALLER + 2;
/// Client id of a dialler's request for its own snapshot, which begins an exchange. The request id has the indexes of the dialler
/// and of the other peer, in its two halves.
const OFFER: u64 = DIALLER + 3;

/// A scheduled event that concerns the ring.
#[derive(Debug)]
pub(crate) enum RingEvent {
    /// An admin request arrives at the process to which it was sent.
    Admin { node: usize, incarnation: u64, origin: Origin, request: Box<AdminRequest> },
    /// A driver closes its links to non-members.
    Prune { node: usize },
    /// An operator tries to remove the lost members.
    Evict(Box<SimRng>),
    /// A phase with pulls has ended.
    HandedOver(Handover),
}

/// How long a removed peer waits for its clients, as in the server (microseconds).
const REDIRECT_TIMEOUT: u64 = 2_000_000;

impl World {
    pub(in crate::world) fn on_ring_event(&mut self, event: RingEvent) {
        match event {
            RingEvent::Admin { node, incarnation, origin, request } => {
                if self.nodes[node].incarnation == incarnation && !self.nodes[node].stopping {
                    self.step(node, PeerEvent::Call { from: origin, call: Call::Admin(request) });
                }
            }
            RingEvent::Prune { node } => self.close_links_to_non_members(node),
            RingEvent::Evict(rng) => self.evict_lost(rng),
            RingEvent::HandedOver(handover) => self.check_handover(handover),
        }
    }

    /// Updates the oracles' view of a peer's configuration after a batch.
    pub(in crate::world) fn observe_batch(&mut self, n: usize) {
        self.observe_ring(n);
        // A sole founder has no peer to report to. At an old level, it is in epoch 1 at once.
        let is_first_epoch = self.nodes[n].epoch.is_some_and(|epoch| epoch <= 1);
        if self.plan.founders() == 1 && is_first_epoch && self.config().participants().count() == 1 {
            self.nodes[n].voter = Some(self.nodes[n].actor);
        }
    }

    pub(in crate::world) fn on_admin_reply(&mut self, to: Origin, reply: AdminReply) {
        match (to.client, reply) {
            (OPERATOR, reply) => self.on_command_reply(to.request, &reply),
            (OFFER, AdminReply::Snapshot(snapshot @ Some(_))) => {
                let origin = Origin { client: DIALLER, request: to.request >> u32::BITS };
                self.send_admin(to.request as u32 as usize, origin, AdminRequest::Exchange(snapshot));
            }
            (DIALLER, AdminReply::Snapshot(snapshot @ Some(_))) => {
                self.send_admin(to.request as usize, LOCAL, AdminRequest::Exchange(snapshot));
            }
            _ => {}
        }
    }

    pub(super) fn send_admin(&mut self, node: usize, origin: Origin, request: AdminRequest) {
        let (delay, incarnation) = (self.plan.network.base_delay(self.link_rngs.link(node, node)), self.nodes[node].incarnation);
        self.after(delay, Event::Ring(RingEvent::Admin { node, incarnation, origin, request: Box::new(request) }));
    }

    /// After a refused link, each side that dials the other offers its snapshot. Like the server, it gets that by a request,
    /// whose reply waits for the disk. A sole voter's decision could otherwise spread, and then be undone by a crash.
    pub(in crate::world) fn exchange_snapshots(&mut self, a: usize, b: usize) {
        for (dialler, other) in [(a, b), (b, a)] {
            if self.nodes[dialler].dials(self.nodes[other].member) {
                let origin = Origin { client: OFFER, request: (dialler as u64) << u32::BITS | other as u64 };
                self.send_admin(dialler, origin, AdminRequest::Exchange(None));
            }
        }
    }

    /// The snapshot for a member's replacement disk: the oldest that a running member would supply.
    pub(in crate::world) fn snapshot_for(&self, n: usize) -> Option<Snapshot> {
        let offered = self.members().filter_map(|node| node.peer.as_ref()?.ring_snapshot());
        let newest = Snapshot { formed: self.change.clone()?, config: self.config().clone() };
        let usable = offered.chain([newest]).filter(|snapshot| snapshot.config.is_participant(self.nodes[n].member));
        usable.min_by_key(|snapshot| snapshot.config.epoch)
    }

    fn close_links_to_non_members(&mut self, n: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            if self.network.considers_up(n, other) && !self.nodes[n].dials(self.nodes[other].member) {
                self.break_link(n, other, 100_000);
                self.on_hangup(n, other, self.network.link(n, other).session);
            }
        }
    }

    pub(in crate::world) fn on_removed(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if node.is_member {
            self.violations.push(Violation::new("ring", format!("{} stops as removed, but is a member", node.name)));
        }
        node.is_retired = true;
        // The listener closes at once, but requests that are on their way still get a response.
        let incarnation = node.incarnation;
        let delay = 3 * self.plan.network.delay_max + 10_000;
        if self.plan.is_fault_free() {
            // A request may take longer than that, and the server waits for its clients.
            self.after(delay, Event::Resume { client: n, step: World::drain_when_idle });
            self.after(delay.max(REDIRECT_TIMEOUT), Event::Drain { node: n, incarnation });
        } else {
            self.after(delay, Event::Drain { node: n, incarnation });
        }
    }

    fn drain_when_idle(&mut self, n: usize) {
        if self.nodes[n].peer.is_some() && (self.has_clients_at(n) || self.has_calls_at(n)) {
            self.continue_restart(n, World::drain_when_idle);
        } else {
            self.drain(n);
        }
    }
}
