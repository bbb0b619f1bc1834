//! Keeps a popped job from being lost because its worker cannot record it.
//!
//! The result of a client's next request decides, since that request may be the record.

use super::Connection;
use crate::ops::Backend;
use crate::ops::redis::{ErrorCode, Response};
use crate::transport::send_queue::unacknowledged_bytes;
use tokio::time::Instant;

impl Connection {
    /// Handles input from the client, which shows that it has read the replies of its pops.
    pub(super) fn confirm_pops_on_input(&mut self) {
        self.awaits_record = self.deliveries.due_at().is_some();
    }

    /// Returns the popped elements to their keys, if the request after the pop has failed for lack of a majority. If memory is
    /// lacking, the database itself returns the job whose record it refuses.
    pub(super) fn undo_unrecorded_pops(&mut self, reply: &Response) {
        if self.awaits_record && matches!(reply.error_code(), Some(ErrorCode::Unavailable | ErrorCode::Unknown)) {
            self.deliveries.undo_written();
        }
    }

    /// Confirms the pops of a silent client, unless this peer could not have taken their records.
    pub(super) fn end_due_handovers(&mut self) {
        let peer = self.session.local_client();
        peer.detect_pause();

        let now = Instant::now();
        if !self.watch.is_in_outage() && peer.checked_time().is_some() {
            self.deliveries.settle_due(unacknowledged_bytes(self.socket.tcp()), &*self.watch, now);
        }
        self.deliveries.extend_due(now);
    }

    /// Undoes the pops whose replies seem lost, as the connection ends. Requires: this end has not shut it down.
    pub(super) fn undo_unacknowledged_pops(&mut self) {
        let tcp = self.socket.tcp();
        self.deliveries.undo_unacknowledged(|| unacknowledged_bytes(tcp), Instant::now());
    }

    /// Confirms the pops once the requests after them have been answered, or the client has moved on to its next job.
    pub(super) fn confirm_recorded_pops(&mut self) {
        if !self.awaits_record {
            return;
        }

        let has_moved_on = self.deliveries.has_unwritten();
        let is_blocked = !self.queue.is_empty() && self.session.commands.is_last_command_blocking();
        let is_answered = self.queue.is_empty() && self.input.len() == 0 && !self.session.commands.multi.is_open();
        if has_moved_on || is_blocked || is_answered {
            self.awaits_record = false;
            self.settle_deliveries();
        }
    }
}
