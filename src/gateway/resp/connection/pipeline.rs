//! Decides whether a failure may be reported in a way that makes clients wait and try again.
//!
//! No library knows `-UNAVAILABLE`, and a Celery or RQ worker exits on it. They all know a closed connection and `-LOADING`, but
//! many then resend their whole pipeline. So a connection uses those two only if no command of the pipeline has run.

use super::Connection;
use crate::ops::redis::{ErrorCode, KeyAccess, Step};

/// The commands that have arrived since the connection was last idle. Those with an immediate reply change no data, and do not count.
#[derive(Default)]
pub(super) struct Pipeline {
    started: u64,
    /// How many of the started commands have failed without any effect.
    refused: u64,
    /// True if a command concerns the server, as SENTINEL does. Its client wants the reason of a failure.
    has_server_command: bool,
}

impl Pipeline {
    #[inline]
    pub(super) fn record(&mut self, step: &Step) {
        self.started += u64::from(!matches!(step, Step::Response(_) | Step::Close(_)));
        self.has_server_command |= matches!(step, Step::Async(_, KeyAccess::Nothing));
    }
}

impl Connection {
    /// Adapts an error that has just left the queue. Returns true if the connection must close instead of sending it.
    #[cold]
    pub(super) fn closes_instead_of(&mut self, code: &mut ErrorCode) -> bool {
        if !matches!(code, ErrorCode::Unavailable | ErrorCode::Loading) {
            return false;
        }

        self.pipeline.refused += 1;
        let may_be_resent = self.pipeline.refused == self.pipeline.started && self.input.len() == 0;
        if !may_be_resent {
            *code = ErrorCode::Unavailable;
        }

        // At the sharded port, most other keys go on working, and so must the connection.
        may_be_resent && self.shared.serial.is_some() && !self.pipeline.has_server_command
    }
}
