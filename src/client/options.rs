//! Client configuration.

use crate::limits;
use crate::wire::Secret;
use std::time::Duration;

/// Client configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The cluster's shared secret, if it has one. The handshake proves knowledge of it without sending it.
    pub secret: Option<Secret>,
    /// Timeout for requests whose `deadline_ms` is 0.
    pub deadline: Duration,
    /// Timeout for connecting, including the handshake.
    pub connect_timeout: Duration,
    /// Whether to hedge slow reads to a second owner and temporarily avoid stalled or slow owners. On by default.
    pub hedges: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            secret: None,
            deadline: Duration::from_millis(limits::REQUEST_DEADLINE_MS),
            connect_timeout: Duration::from_millis(limits::CONNECT_TIMEOUT_MS),
            hedges: true,
        }
    }
}
