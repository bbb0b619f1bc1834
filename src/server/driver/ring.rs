//! The driver's part in ring changes: admin requests, and the departure of members.

use super::{Driver, Phase};
use crate::auth::Action;
use crate::membership::{AdminReply, AdminRequest, PROTOCOL_MIN, SharedOptions};
use crate::message::{Failure, FailureKind, Request};
use crate::ring::MemberId;
use crate::server::SERIAL_MEMORY_OPTION;
use crate::server::access::Principal;
use crate::system::wall_ms;
use crate::wire::printable;

impl Driver {
    /// Authorizes a client's admin request, and logs a proposal.
    pub(super) fn authorize_admin(&mut self, principal: &Principal, address: &str, request: &AdminRequest) -> Result<(), Failure> {
        self.authorize_management(principal, address, Action::of_admin_request(request))?;
        if matches!(request, AdminRequest::Exchange(Some(_))) {
            self.signals.introduced.notify_waiters();
        }
        if let AdminRequest::Propose(proposal) = request {
            let command = printable(&format!("{:?}", proposal.command));
            tracing::info!(by = %principal.name(), %address, epoch = proposal.epoch, %command, "membership change requested");
        }
        Ok(())
    }

    /// Answers the admin requests that concern the process. `None` for those that the peer answers.
    pub(super) fn answer_for_process(&mut self, request: &AdminRequest) -> Option<AdminReply> {
        match request {
            AdminRequest::Options => Some(AdminReply::Options(self.reported_options())),
            AdminRequest::BackupCompleted => {
                self.last_backup.record(wall_ms() / 1_000);
                Some(AdminReply::Recorded)
            }
            AdminRequest::Follower(name, as_of_ms) => {
                let recorded = self.followers.record(name, *as_of_ms, wall_ms());
                Some(recorded.map_or_else(AdminReply::Refused, |()| AdminReply::Recorded))
            }
            AdminRequest::Followers => Some(AdminReply::Followers(self.followers.lags_ms(wall_ms()))),
            AdminRequest::Activity(span_ms) => Some(AdminReply::Activity(Box::new(self.frontends.monitor().report(*span_ms)))),
            AdminRequest::Counters => Some(AdminReply::Counters(self.counters())),
            AdminRequest::Warnings => Some(AdminReply::Warnings(self.warnings())),
            _ => None,
        }
    }

    /// The shared options that apply. `--serial-memory` does not if the ports share the peer's memory.
    pub(in crate::server) fn reported_options(&self) -> SharedOptions {
        let mut options = self.shared_options.clone();
        if self.frontends.is_serial_memory_shared() {
            options.remove(SERIAL_MEMORY_OPTION);
        }
        options
    }

    pub(super) fn is_running(&self) -> bool {
        self.phase != Phase::Stopping && self.signals.halted.borrow().is_none()
    }

    /// Closes the links that the configuration rules out, and has the missing ones dialled.
    pub(super) fn follow_members(&mut self) {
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

    /// Whether both this peer and `member`, another peer, are in the cluster.
    pub(in crate::server) fn wants_link(&self, member: MemberId) -> bool {
        let config = self.peer.topology().map(|topology| topology.config());
        self.is_running()
            && member != self.me
            && config.is_some_and(|config| config.is_participant(member) && config.is_participant(self.me))
    }

    /// The oldest protocol version that a link may have.
    pub(in crate::server) fn cluster_protocol(&self) -> u16 {
        self.peer.topology().map_or(PROTOCOL_MIN, |topology| topology.config().protocol)
    }

    /// The failure that sends a client elsewhere, if this peer is about to leave. A write in flight at its exit would have an
    /// unknown outcome.
    #[inline]
    pub(super) fn redirection(&self, request: &Request) -> Option<Failure> {
        if !self.peer.is_departing() {
            return None;
        }

        let is_retry = match request {
            Request::Ring | Request::Status | Request::Describe | Request::Form(_) => return None,
            Request::Read(_) | Request::Scan { .. } | Request::Query(_) | Request::Why(_) => false,
            Request::Write(write) => write.retry.is_some_and(|retry| retry.first.is_some()),
        };
        // Only this peer knows the outcome of the first attempt.
        (!is_retry || self.peer.is_removed()).then(departure_failure)
    }
}

pub(super) fn departure_failure() -> Failure {
    Failure::new(FailureKind::Unavailable, "this peer is leaving the cluster; nothing was done; try another peer").retry_after(0)
}
