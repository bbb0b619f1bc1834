//! Combines the state of the peer and of its frontends, for the judgement of its readiness.

use super::Driver;
use crate::membership::{AdminReply, Impairments};
use crate::server::Readiness;

/// A member that is silent for this long counts as unreachable. When packets are dropped, its link stays up, and the gossip of a
/// peer that hears nobody takes over 15 s to declare it dead.
const UNREACHABLE_AFTER_MS: u64 = 3_000;
/// The same for the probes of single ports. A load balancer waits for a second failed check, which adds the other two seconds.
const FALTERING_AFTER_MS: u64 = 1_000;

impl Driver {
    pub(in crate::server) fn readiness(&self) -> Readiness {
        let now = self.clock.now();
        let silent_for = |duration_ms: u64| self.peer.members_silent_since(now.monotonic_ms.saturating_sub(duration_ms));
        Readiness::new(&self.peer.status(now), self.impairments(), self.peer.topology())
            .without(&silent_for(UNREACHABLE_AFTER_MS))
            .with_awaited_upgrade(self.peer.awaited_upgrade())
            .with_faltering(silent_for(FALTERING_AFTER_MS))
            .with_stepped_back(self.peer.stepped_back_members())
    }

    /// Adds the impairments to a report.
    pub(super) fn complete_report(&self, reply: &mut AdminReply) {
        if let AdminReply::Report(report) = reply {
            report.reported_impairments = Some(self.impairments());
        }
    }

    /// Raises an alarm for each serial database that has lost changes since the last call.
    pub(super) fn report_serial_losses(&mut self) {
        for loss in self.frontends.serial_usage().map(|usage| usage.condition.take_losses()).unwrap_or_default() {
            self.peer.raise_alarm(loss);
        }
    }

    fn impairments(&self) -> Impairments {
        let is_loading = self.frontends.serial_usage().is_some_and(|usage| usage.condition.is_loading());
        Impairments { is_loading, ..self.peer.impairments() }
    }
}
