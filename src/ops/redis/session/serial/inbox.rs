//! Passes work from any thread to the sequencer of a database.

use super::notice::Notice;
use super::request::Request;
use crate::serial::HoldId;
use futures_channel::oneshot;
use futures_util::task::AtomicWaker;
use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

/// A sequencer that is further behind reads the journal instead.
const NOTICES_MAX: usize = 64;

/// It has one reader.
#[derive(Default)]
pub(super) struct Inbox<T = Mail> {
    mail: Mutex<Option<T>>,
    reader: AtomicWaker,
}

#[derive(Default)]
pub(super) struct Mail {
    pub requests: Vec<Request>,
    pub notices: Vec<Notice>,
    /// The pops whose replies have been written to their sockets.
    pub delivered: Vec<HoldId>,
    /// The pops whose replies never will be.
    pub undelivered: Vec<HoldId>,
    pub wants_refresh: bool,
    /// Each is answered once the copy has caught up or is found unreadable, and dropped if the journal does not respond.
    pub refreshes: Vec<oneshot::Sender<()>>,
    pub wants_stop: bool,
}

impl<T: Default> Inbox<T> {
    pub fn update(&self, change: impl FnOnce(&mut T)) {
        change(self.lock().get_or_insert_default());
        self.reader.wake();
    }

    pub fn take(&self) -> T {
        self.lock().take().unwrap_or_default()
    }

    /// Waits until there is mail.
    pub fn wait(&self) -> impl Future<Output = ()> + Unpin {
        poll_fn(|context| {
            self.reader.register(context.waker());
            if self.lock().is_some() { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.mail.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inbox {
    pub fn push_notice(&self, notice: Notice) {
        self.update(|mail| {
            if let Some(last) = mail.notices.get_mut(NOTICES_MAX - 1) {
                // The journal may not have these yet.
                last.delivered.extend(notice.delivered);
                mail.wants_refresh = true;
            } else {
                mail.notices.push(notice);
            }
        });
    }

    /// The delivered pops of which the sequencer has yet to learn.
    pub fn unread_deliveries(&self) -> Vec<HoldId> {
        self.lock().as_ref().map(|mail| mail.delivered.clone()).unwrap_or_default()
    }
}
