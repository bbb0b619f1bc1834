//! Wake-ups and stop requests, shared by the driver and the background tasks.

use std::cell::{Cell, RefCell};
use tokio::sync::{Notify, watch};

/// Notifications for the background tasks.
#[derive(Default)]
pub(in crate::server) struct Signals {
    flush: Notify,
    pub(super) flush_due: Cell<bool>,
    /// The membership list has changed.
    pub(in crate::server) members: Notify,
    /// A link closed, so its dialler should reconnect.
    pub(in crate::server) link_down: Notify,
    /// A peer without a link has introduced itself, so a dial may succeed now.
    pub(in crate::server) introduced: Notify,
    /// The process must stop: immediately if `halted` is set, otherwise gracefully.
    pub(in crate::server) stop: Notify,
    pub(super) halted: RefCell<Option<String>>,
    /// The reason for a requested restart.
    restart_reason: RefCell<Option<String>>,
    /// Whether other peers refused the data directory as stale or cloned.
    pub(in crate::server) is_stale: Cell<bool>,
    /// Has a receiver for each client connection that must be closed in an orderly way before the process exits.
    pub(in crate::server) open_clients: watch::Sender<()>,
}

impl Signals {
    /// Schedules the flusher to run after the tasks that are already runnable.
    pub(in crate::server) fn request_flush(&self) {
        if !self.flush_due.replace(true) {
            self.flush.notify_one();
        }
    }

    pub(in crate::server) async fn flush_requested(&self) {
        self.flush.notified().await;
    }

    /// Stops the process immediately, with a message for the operator.
    pub(in crate::server) fn halt(&self, reason: String) {
        self.halted.borrow_mut().get_or_insert(reason);
        self.stop.notify_one();
    }

    /// Halts because other peers refused the data directory as stale or cloned.
    pub(in crate::server) fn halt_stale(&self, reason: String) {
        self.is_stale.set(true);
        self.halt(reason);
    }

    /// Requests a graceful restart.
    pub(in crate::server) fn request_restart(&self, reason: String) {
        if self.restart_reason.borrow().is_none() {
            tracing::warn!("{reason}: restarting this peer");
            *self.restart_reason.borrow_mut() = Some(reason);
            self.stop.notify_one();
        }
    }

    /// The reason for a requested restart, if any.
    pub(in crate::server) fn restart_reason(&self) -> Option<String> {
        self.restart_reason.borrow().clone()
    }

    pub(in crate::server) fn halted(&self) -> Option<String> {
        self.halted.borrow().clone()
    }
}
