//! Tells whether a client has given up its writes.
//!
//! A client that times out closes its connection and goes on at another peer. A write that it has left behind would replace what it
//! writes there. But a close alone means nothing, since a client may also send its commands and leave. So a write counts as given
//! up only if a pause or a cut has held it up as well. `src/peer/README.md` lists where the peer checks that.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod connection;
mod interruptions;
#[cfg(test)]
mod tests;

pub use connection::ConnectionWatch;
pub use interruptions::Interruptions;

use std::fmt::Debug;
use std::sync::Arc;

/// The client that waits for a write, or for changes.
pub trait Requester: Debug + Send + Sync {
    /// True if its writes must no longer begin. It then stays true.
    fn has_given_up(&self) -> bool;

    /// Records that a request waits for memory that other connections hold. They may keep it for longer than this client waits.
    fn on_lack_of_memory(&self) {}

    /// True if it has closed its sending side, which ends a wait for changes. It may be a system call.
    fn has_left(&self) -> bool {
        false
    }
}

/// A [`Requester`] that a call carries into the peer.
pub type SharedRequester = Arc<dyn Requester>;

/// The clients of a combined write, which must not begin if it includes a command that has been given up.
impl Requester for Vec<SharedRequester> {
    fn has_given_up(&self) -> bool {
        self.iter().any(|requester| requester.has_given_up())
    }
}
