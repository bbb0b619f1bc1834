//! The driver's part in ring changes: control messages, admin requests, and the departure of members.

use super::{Driver, Phase, shutdown_failure, slot_key};
use crate::auth::Action;
use crate::membership::{AdminReply, AdminRequest, Control, PROTOCOL_RING_CHANGES};
use crate::message::{Expire, Failure, FailureKind, Put, Remove, Request, Update};
use crate::peer::{Origin, RingOutput};
use crate::ring::MemberId;
use crate::vclock::Generation;
use crate::wire::{self, ExtensionKind, printable};
use slotmap::Key;
use tokio::sync::oneshot;

/// The client ID of the server's own admin requests. No connection gets this ID.
const LOCAL_CLIENT_ID: u64 = u64::MAX - 2;

impl Driver {
    /// Handles a control message, after the inputs that arrived before it.
    pub(in crate::server) fn on_control(&mut self, from: MemberId, generation: Generation, message: Control) {
        self.run_batch();
        if self.is_running() {
            self.peer.on_control(self.clock.now(), from, generation, message, &mut self.outbox);
            self.execute_outputs();
        }
    }

    /// Handles a client's admin request, after the inputs that arrived before it.
    pub(in crate::server) fn on_admin(&mut self, client: u64, id: u64, request: AdminRequest) {
        self.run_batch();
        let Some(state) = self.clients.get_mut(slot_key(client)) else { return };
        state.in_flight += 1;
        let (from, principal, address) =
            (Origin { client, request: id }, state.principal.clone(), state.connection.address.clone());
        if let Err(failure) = self.authorize_management(&principal, &address, Action::of_admin_request(&request)) {
            return self.deliver_admin_reply(from, AdminReply::Refused(failure.message));
        }
        if matches!(request, AdminRequest::Exchange(Some(_))) {
            self.signals.introduced.notify_waiters();
        }
        if let AdminRequest::Propose(proposal) = &request {
            let command = printable(&format!("{:?}", proposal.command));
            tracing::info!(by = %principal.name(), %address, epoch = proposal.epoch, %command, "membership change requested");
        }
        self.run_admin(from, request);
    }

    /// Like `on_admin`, for the server's own tasks.
    pub(in crate::server) fn local_admin(&mut self, request: AdminRequest) -> oneshot::Receiver<AdminReply> {
        self.run_batch();
        let (responder, reply) = oneshot::channel();
        let id = self.local_admins.insert(responder).data().as_ffi();
        self.run_admin(Origin { client: LOCAL_CLIENT_ID, request: id }, request);
        reply
    }

    fn run_admin(&mut self, from: Origin, request: AdminRequest) {
        if !self.is_running() || (self.phase == Phase::Draining && matches!(request, AdminRequest::Propose(_))) {
            self.deliver_admin_reply(from, AdminReply::Refused(shutdown_failure().message));
            return self.signals.request_flush();
        }
        self.peer.on_admin(self.clock.now(), from, request, &mut self.outbox);
        self.execute_outputs();
    }

    pub(super) fn is_running(&self) -> bool {
        self.phase != Phase::Stopping && self.signals.halted.borrow().is_none()
    }

    /// Executes the peer's ring outputs, and then follows a new member list. In this order, a member is told of its removal before
    /// its link closes.
    pub(super) fn execute_ring_outputs(&mut self) {
        for output in self.peer.take_ring_outputs() {
            match output {
                RingOutput::Send { to, message } => self.send_control(to, &message),
                RingOutput::Reply { to, reply } => self.deliver_admin_reply(to, reply),
                RingOutput::Removed => {
                    tracing::info!("this peer is no longer a member of its cluster: stopping");
                    self.have_members_changed = true;
                    self.signals.stop.notify_one();
                }
            }
        }
        if std::mem::take(&mut self.have_members_changed) {
            for (member, link) in &self.links {
                if !self.wants_link(*member) || link.protocol < self.cluster_protocol() {
                    link.connection.flush();
                    link.connection.close();
                }
            }
            if self.peer.topology().is_some() {
                self.access.dismiss_guests();
            }
            self.signals.members.notify_one();
        }
    }

    /// Whether both this peer and `member`, another peer, are in the cluster.
    pub(in crate::server) fn wants_link(&self, member: MemberId) -> bool {
        let config = self.peer.topology().map(|topology| topology.config());
        member != self.me && config.is_some_and(|config| config.is_participant(member) && config.is_participant(self.me))
    }

    /// The oldest protocol version that a link may have.
    pub(in crate::server) fn cluster_protocol(&self) -> u16 {
        self.peer.topology().map_or(1, |topology| topology.config().protocol)
    }

    /// The failure that sends a client elsewhere, if this peer is about to leave. A write in flight at its exit would have an
    /// unknown outcome. `protocol` is the client's version.
    #[inline]
    pub(super) fn redirection(&self, request: &Request, protocol: u16) -> Option<Failure> {
        if !self.peer.is_departing() {
            return None;
        }
        let is_retry = match request {
            Request::Ring | Request::Status | Request::Describe | Request::Form(_) => return None,
            Request::Get(_) | Request::List(_) | Request::Why(_) => false,
            Request::Put(Put { retry, .. })
            | Request::Remove(Remove { retry, .. })
            | Request::Update(Update { retry, .. })
            | Request::Expire(Expire { retry, .. }) => retry.is_some_and(|retry| retry.first.is_some()),
        };
        // Only this peer knows the outcome of the first attempt.
        if is_retry && !self.peer.is_removed() {
            return None;
        }
        // The Rust client of protocol 1 fetches the ring again only on `NotFormed`, and gives up at its second `Unavailable`.
        let is_in_ring = self.peer.topology()?.config().serving().iter().any(|founder| founder.member == self.me);
        let needs_ring = protocol < PROTOCOL_RING_CHANGES && !is_in_ring && !is_retry;
        Some(departure_failure(if needs_ring { FailureKind::NotFormed } else { FailureKind::Unavailable }))
    }

    fn send_control(&mut self, to: MemberId, message: &Control) {
        if self.links.get(&to).is_some_and(|link| ExtensionKind::Control.is_in(link.protocol)) {
            self.send_frame(&[to], |out| wire::encode_control(message, out));
        }
    }

    fn deliver_admin_reply(&mut self, to: Origin, reply: AdminReply) {
        if to.client != LOCAL_CLIENT_ID {
            self.end_request(to.client, |out| wire::encode_admin_reply(to.request, &reply, out));
        } else if let Some(responder) = self.local_admins.remove(slot_key(to.request)) {
            // The caller may have stopped waiting.
            drop(responder.send(reply));
        }
    }
}

pub(super) fn departure_failure(kind: FailureKind) -> Failure {
    Failure { kind, message: "this peer is leaving the cluster; nothing was done; try another peer".into(), retry_after_ms: 0 }
}
