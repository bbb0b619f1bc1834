//! One request at a time over a client connection that this peer has opened.

use super::handshake::Established;
use crate::wire::{Frame, WireError};

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum RoundTripError {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("it closed the connection")]
    Closed,
}

impl Established {
    /// Sends the queued request and waits for the next frame. The caller sets the timeout.
    pub(super) async fn round_trip(&mut self) -> Result<Frame, RoundTripError> {
        self.connection.flush();
        loop {
            if let Some(frame) = self.reader.next_frame()? {
                return Ok(frame);
            }
            if !self.reader.read(&self.connection).await {
                return Err(RoundTripError::Closed);
            }
        }
    }
}
