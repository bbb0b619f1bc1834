//! Tells a command, while it is polled, where it stands among those of its connection.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Describes the command that a [`Queue`](super::queue::Queue) is polling.
#[derive(Default, Debug)]
pub(crate) struct Turn {
    ahead: AtomicUsize,
    writes: AtomicBool,
    /// The turn of the connection, if this queue belongs to one of its commands.
    outer: Option<Arc<Turn>>,
}

impl Turn {
    pub(super) fn within(outer: Arc<Turn>) -> Turn {
        Turn { outer: Some(outer), ..Turn::default() }
    }

    /// True if the responses of all earlier commands have been taken.
    pub(crate) fn is_oldest(&self) -> bool {
        self.ahead() == 0
    }

    /// The number of responses that are to be taken before this command's.
    pub(crate) fn ahead(&self) -> usize {
        self.ahead.load(Relaxed)
    }

    /// True if the command may write.
    pub(crate) fn writes(&self) -> bool {
        self.writes.load(Relaxed)
    }

    #[inline]
    pub(super) fn begin(&self, ahead: usize, writes: bool) {
        self.ahead.store(ahead, Relaxed);
        self.outer.as_deref().unwrap_or(self).writes.store(writes, Relaxed);
    }
}
