//! Deletes without a context whose acknowledgements arrive after their timeout.
//!
//! A retry cannot run such a delete again, so its outcome would stay unknown for good. The coordinator therefore goes on counting
//! acknowledgements. It sends nothing more, which could remove what the client has written since.

use super::Requests;
use super::operation::{ActiveOperation, Machine};
use crate::broken::mutant;
use crate::coordinator::{Acknowledged, Outcome, receipt};
use crate::message::{Applied, Attempt, OperationId};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::MemberId;

/// Beyond this many, the oldest is forgotten.
const LATE_DELETES_MAX: usize = 1_024;

impl Requests {
    /// Keeps a failed operation, if it is such a delete. Its owners count only until the epoch ends.
    pub(super) fn keep_late_delete(&mut self, id: OperationId, operation: ActiveOperation) {
        mutant!(LateAcksIgnored, return);
        if matches!(operation.machine, Machine::Write { delete_id: Some(_), .. }) && !self.earlier_epochs.contains(&id) {
            self.late_deletes.insert(id, operation);
        }
        if self.late_deletes.len() > LATE_DELETES_MAX {
            self.late_deletes.pop_first();
        }
    }

    /// Counts an acknowledgement, and gives the delete's retries its receipt once it has a quorum.
    #[cold]
    pub(super) fn on_late_ack(&mut self, cx: &Cx<'_>, replica: &Replica, from: MemberId, id: OperationId, applied: &Applied) {
        let Some(operation) = self.late_deletes.get_mut(&id) else { return };
        let Machine::Write { write, delete_id: Some((session, number)) } = &mut operation.machine else { return };

        // A replica that reports further versions needs a second round.
        let outcome = if applied.unsuperseded.is_empty() { write.on_applied(from, applied) } else { Outcome::Again };
        match outcome {
            Outcome::Pending => return,
            Outcome::Again => {}
            Outcome::Done(written) => {
                let coordinator = Attempt { member: cx.cluster.me(), generation: replica.store().generation() };
                let signing_keys = operation.wants_context.then(|| cx.cluster.signing_keys());
                let receipt = receipt(written, coordinator, write.key(), signing_keys);
                self.dedup.acknowledge(*session, *number, Acknowledged { demand: write.concern(), receipt });
            }
        }
        self.late_deletes.remove(&id);
    }
}
