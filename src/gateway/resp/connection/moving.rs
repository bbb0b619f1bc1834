//! Finds the moment at which the connection of a peer that has stepped back can close without harm.
//!
//! A client library resends a whole transaction or pipeline on its next connection, so the close must not fall inside one. Nothing
//! marks the end of a pipeline. But libraries write a short one at once, and the pieces of a long one without a pause. So a client
//! that has recently sent a long pipeline must fall silent first.

use super::Connection;
use crate::transport::close_probe::has_unread_input;
use std::time::Duration;
use tokio::time::Instant;

/// Client libraries split no pipeline of at most this size (bytes).
const SHORT_PIPELINE_BYTES_MAX: usize = 4 << 10;
/// A client that has sent this many other requests since its last long pipeline counts as one without any.
const RECENT_REQUESTS: u32 = 32;
const SILENCE: Duration = Duration::from_millis(50);

/// The input of a connection that is about to close.
#[derive(Default, Debug)]
pub(super) struct Move {
    /// What has arrived since the connection last had nothing to do. A MULTI block counts as one command.
    bytes: usize,
    commands: usize,
    /// Counts down from the latest long pipeline.
    requests_to_wait: u32,
    /// When such a client will have been silent for long enough.
    pub silent_at: Option<Instant>,
}

impl Move {
    pub fn on_input(&mut self, bytes: usize, was_idle: bool) {
        if bytes == 0 {
            return;
        }
        if was_idle {
            (self.bytes, self.commands) = (0, 0);
            self.requests_to_wait = self.requests_to_wait.saturating_sub(1);
        }
        self.bytes += bytes;
        self.silent_at = None;
    }

    pub fn on_command(&mut self) {
        self.commands += 1;
        if self.commands > 1 && self.bytes > SHORT_PIPELINE_BYTES_MAX {
            self.requests_to_wait = RECENT_REQUESTS;
        }
    }

    fn has_whole_request(&mut self, is_answered: bool, now: Instant) -> bool {
        if self.requests_to_wait == 0 {
            return true;
        }
        if is_answered {
            self.silent_at.get_or_insert(now + SILENCE);
        }
        self.silent_at.is_some_and(|silent_at| now >= silent_at)
    }
}

impl Connection {
    /// True if the client must move, and is now between two requests.
    pub(super) fn may_move(&mut self, is_drained: bool) -> bool {
        let Some(moving) = &mut self.moving else { return false };
        let has_partial_command = self.input.len() > 0 || self.input.is_discarding();
        let is_inside_request = has_partial_command || self.session.commands.multi.is_in_transaction();
        if self.closes_at.is_some() || is_inside_request || !moving.has_whole_request(is_drained, Instant::now()) {
            return false;
        }

        // After a pause of this process, the timer can fire before the runtime has seen the input.
        moving.silent_at.take().is_none() || !has_unread_input(self.socket.tcp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receive(moving: &mut Move, bytes: usize, commands: usize, was_idle: bool) {
        moving.on_input(bytes, was_idle);
        (0..commands).for_each(|_| moving.on_command());
    }

    #[test]
    fn only_a_client_with_long_pipelines_must_fall_silent() {
        let start = Instant::now();
        let mut moving = Move::default();
        for (bytes, commands) in [(100_000, 1), (4_000, 50)] {
            receive(&mut moving, bytes, commands, true);
            assert!(moving.has_whole_request(false, start));
        }

        receive(&mut moving, 30, 1, true);
        receive(&mut moving, 10_000, 1, false);
        assert!(!moving.has_whole_request(true, start));

        // This may be the first piece of its next pipeline.
        receive(&mut moving, 30, 1, true);
        assert!(!moving.has_whole_request(false, start + SILENCE));
        assert!(!moving.has_whole_request(true, start + 2 * SILENCE));
        assert!(moving.has_whole_request(true, start + 3 * SILENCE));

        (0..RECENT_REQUESTS).for_each(|_| receive(&mut moving, 30, 1, true));
        assert!(moving.has_whole_request(false, start + 3 * SILENCE));
    }
}
