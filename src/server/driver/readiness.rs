//! Combines the state of the peer and of its frontends, for the judgement of its readiness.

use super::Driver;
use crate::membership::{AdminReply, Impairments, PROTOCOL_IMPAIRMENTS};
use crate::server::Readiness;

impl Driver {
    pub(in crate::server) fn readiness(&self) -> Readiness {
        Readiness::new(&self.peer.status(self.clock.now()), self.impairments(), self.peer.topology())
    }

    /// Adds the impairments to a report for a client of this protocol version.
    pub(super) fn complete_report(&self, reply: &mut AdminReply, protocol: u16) {
        if let AdminReply::Report(report) = reply
            && protocol >= PROTOCOL_IMPAIRMENTS
        {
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
