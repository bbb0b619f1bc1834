//! Reports whether the reply of a pop has reached its client's socket.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Unless it is confirmed before its last clone is dropped, the popped elements return to their key.
#[derive(Clone)]
pub struct Receipt(Arc<Pending>);

struct Pending {
    is_delivered: AtomicBool,
    settle: Box<dyn Fn(bool) + Send + Sync>,
}

impl Receipt {
    /// `settle` is called once, with true if the reply was delivered.
    pub(super) fn new(settle: impl Fn(bool) + Send + Sync + 'static) -> Receipt {
        Receipt(Arc::new(Pending { is_delivered: AtomicBool::new(false), settle: Box::new(settle) }))
    }

    /// Requires: the whole reply has been written to a socket that was not seen closed.
    pub fn confirm(self) {
        self.0.is_delivered.store(true, Ordering::Relaxed);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        (self.settle)(*self.is_delivered.get_mut());
    }
}

impl PartialEq for Receipt {
    fn eq(&self, other: &Receipt) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receipt").finish_non_exhaustive()
    }
}
