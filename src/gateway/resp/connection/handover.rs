//! Keeps a popped job from being lost because there is no memory to record it.
//!
//! A client's next input usually confirms its pops. While the serial databases are nearly full, the result of that input decides.

use super::Connection;
use crate::ops::redis::{ErrorCode, Response};

impl Connection {
    /// Handles input from the client, which shows that it has read the replies of its pops.
    pub(super) fn confirm_pops_on_input(&mut self) {
        if self.deliveries.due_at().is_none() {
            return;
        }

        self.awaits_record = self.shared.serial.as_ref().is_some_and(|serial| serial.usage.is_nearly_full());
        if !self.awaits_record {
            self.settle_deliveries();
        }
    }

    /// Returns the popped elements to their keys, if this reply refuses the request after the pop for lack of memory.
    pub(super) fn undo_unrecorded_pops(&mut self, reply: &Response) {
        if self.awaits_record && reply.error_code() == Some(ErrorCode::OutOfMemory) {
            self.deliveries.undo_written();
        }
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
