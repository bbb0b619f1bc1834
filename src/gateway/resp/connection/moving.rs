//! Finds the moment at which the connection of a peer that has stepped back can close without harm.
//!
//! A client library resends a whole transaction or pipeline on its next connection, so the close must not fall inside one. Nothing
//! marks the end of a pipeline. But libraries write a long one in pieces of several kilobytes, and without a pause.

use super::Connection;
use std::time::Duration;
use tokio::time::Instant;

/// A request of at most this size is no piece of a pipeline (bytes).
const WHOLE_REQUEST_BYTES_MAX: usize = 1 << 10;
/// After a larger one, the client must be silent for this long.
const SILENCE: Duration = Duration::from_millis(50);

/// The input of a connection that is about to close.
#[derive(Default, Debug)]
pub(super) struct Move {
    /// What has arrived since the connection last had nothing to do.
    request_bytes: usize,
    /// Set once all of that has been answered.
    answered_at: Option<Instant>,
}

impl Move {
    pub fn on_input(&mut self, bytes: usize, was_idle: bool) {
        if bytes > 0 {
            self.request_bytes = if was_idle { bytes } else { self.request_bytes + bytes };
            self.answered_at = None;
        }
    }

    /// When the client will have been silent for long enough, unless that time has come.
    pub fn silent_at(&self) -> Option<Instant> {
        self.answered_at.map(|answered_at| answered_at + SILENCE).filter(|silent_at| *silent_at > Instant::now())
    }

    fn has_whole_request(&mut self, is_answered: bool, now: Instant) -> bool {
        if is_answered {
            self.answered_at.get_or_insert(now);
        }
        self.request_bytes <= WHOLE_REQUEST_BYTES_MAX || self.answered_at.is_some_and(|answered_at| now >= answered_at + SILENCE)
    }
}

impl Connection {
    /// True if the client must move, and is now between two requests.
    pub(super) fn may_move(&mut self, is_drained: bool) -> bool {
        let Some(moving) = &mut self.moving else { return false };
        let has_partial_command = self.input.len() > 0 || self.input.is_discarding();
        let is_inside_request = has_partial_command || self.session.commands.multi.is_in_transaction();
        self.closes_at.is_none() && !is_inside_request && moving.has_whole_request(is_drained, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_of_a_pipeline_is_whole_only_after_a_silence() {
        let start = Instant::now();
        let mut moving = Move::default();
        moving.on_input(5_900, true);
        moving.on_input(100, false);
        assert!(!moving.has_whole_request(false, start));
        assert!(!moving.has_whole_request(true, start + SILENCE));

        moving.on_input(6_000, true);
        assert!(!moving.has_whole_request(true, start + 2 * SILENCE));
        assert!(moving.has_whole_request(true, start + 3 * SILENCE));

        moving.on_input(100, true);
        assert!(moving.has_whole_request(false, start + 3 * SILENCE));
    }
}
