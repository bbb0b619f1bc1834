//! Failures as released programs know them. Those have no field for a reason, so a fixed part of the message stands for it. No
//! other file reads a message.

use crate::message::writes::WriteRefusal;
use crate::message::{Applied, Failure, FailureKind, Message, RequestError, SyncMode};
use crate::vclock::Dots;
use smallvec::smallvec;

/// From this version, a stopping peer dismisses its clients: it refuses each connection once no request of it is running.
pub(crate) const PROTOCOL_DISMISSAL: u16 = 6;

impl WriteRefusal {
    /// The message for a link below protocol 7. Nothing was stored, so its recipient ignores the sync mode.
    pub fn into_client_form(self) -> Message {
        Message::Applied(Applied {
            operations: smallvec![self.operation],
            sync: SyncMode::Always,
            uncovered: Dots::new(),
            refused: Some(self.error.message),
            complete: false,
        })
    }
}

impl Applied {
    /// The failure of its operations, if it comes from a link below protocol 7 and is no ack.
    #[inline]
    pub(crate) fn refusal(&self) -> Option<RequestError> {
        self.refused.as_deref().map(|message| Failure::new(FailureKind::Unavailable, message).into())
    }
}
