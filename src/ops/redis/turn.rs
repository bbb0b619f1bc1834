//! Tells a command, while it is polled, where it stands among those of its connection.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Describes the command that a [`Queue`](super::Queue) is polling.
#[derive(Default, Debug)]
pub(crate) struct Turn {
    is_oldest: AtomicBool,
    writes: AtomicBool,
}

impl Turn {
    /// True if the responses of all earlier commands have been taken.
    pub(crate) fn is_oldest(&self) -> bool {
        self.is_oldest.load(Relaxed)
    }

    /// True if the command may write.
    pub(crate) fn writes(&self) -> bool {
        self.writes.load(Relaxed)
    }

    #[inline]
    pub(super) fn begin(&self, is_oldest: bool, writes: bool) {
        self.is_oldest.store(is_oldest, Relaxed);
        self.writes.store(writes, Relaxed);
    }
}
