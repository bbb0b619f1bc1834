//! Passes work from any thread to the sequencer of a database.

use super::confirmations::Confirmations;
use super::notice::{Notice, Report};
use super::request::{Request, Sender};
use crate::broken::mutant;
use crate::ops::redis::receipt::Receipt;
use crate::ops::redis::response::Response;
use crate::serial::HoldId;
use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::task::AtomicWaker;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

/// A sequencer that is further behind reads the journal instead.
const NOTICES_MAX: usize = 64;

/// A mailbox with a single reader.
#[derive(Default)]
pub(super) struct Inbox<T = Mail> {
    mail: Mutex<Option<T>>,
    reader: AtomicWaker,
    /// The reader during a round, which new writes need not wake.
    busy_reader: AtomicWaker,
    /// Never lock `mail` while this is locked.
    confirmations: Mutex<Confirmations>,
}

#[derive(Default)]
pub(super) struct Mail {
    pub requests: Vec<Request>,
    has_keyed_reads: bool,
    pub notices: Vec<Notice>,
    /// The pops whose timeouts start again.
    pub renewed: BTreeSet<HoldId>,
    /// The pops whose replies will never be written to their sockets.
    pub undelivered: Vec<HoldId>,
    /// The hashes of cache keys that other peers have announced.
    pub reads: Vec<Bytes>,
    pub wants_eviction: bool,
    pub wants_refresh: bool,
    /// A refresh is answered once the copy has caught up or is found unreadable, and dropped if the journal does not respond.
    pub refreshes: Vec<oneshot::Sender<()>>,
    pub unblocks: Vec<Unblock>,
    pub wants_stop: bool,
}

/// CLIENT UNBLOCK.
pub(super) struct Unblock {
    pub sender: Arc<Sender>,
    /// The reply of that connection's blocked command.
    pub reply: Response,
    /// Gets true if it had one.
    pub done: oneshot::Sender<bool>,
}

impl<T: Default> Inbox<T> {
    pub fn update(&self, change: impl FnOnce(&mut T)) {
        let mut mail = self.lock();
        let is_first = mail.is_none();
        change(mail.get_or_insert_default());
        drop(mail);

        // The reader sleeps only while there is no mail.
        if is_first {
            self.reader.wake();
        }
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
    pub fn push_request(&self, request: Request) {
        let mut is_first_read = false;
        self.update(|mail| {
            is_first_read = request.is_keyed_read && !mail.has_keyed_reads;
            mail.has_keyed_reads |= request.is_keyed_read;
            mail.requests.push(request);
        });
        if is_first_read {
            self.busy_reader.wake();
        }
    }

    pub fn push_notice(&self, notice: Notice) {
        self.update(|mail| {
            if let Some(Report::Renewed(ids)) = notice.report {
                mail.renewed.extend(ids);
            } else if let Some(Report::Read(hashes)) = notice.report {
                mail.reads.push(hashes);
                mail.reads.truncate(NOTICES_MAX);
            } else if let Some(last) = mail.notices.get_mut(NOTICES_MAX - 1) {
                // The journal may not have these yet.
                last.delivered.extend(notice.delivered);
                mail.wants_refresh = true;
            } else {
                mail.notices.push(notice);
            }
        });
        self.busy_reader.wake();
    }

    /// Waits until the mail has a keyed read or, if wanted, a notice.
    pub fn wait_for_reads(&self, or_notices: bool) -> impl Future<Output = ()> + Unpin {
        poll_fn(move |context| {
            self.busy_reader.register(context.waker());
            let has_any = |mail: &Mail| mail.has_keyed_reads || (or_notices && !mail.notices.is_empty());
            if self.lock().as_ref().is_some_and(has_any) { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    pub fn take_requests(&self) -> Vec<Request> {
        let Some(mail) = &mut *self.lock() else { return Vec::new() };
        mail.has_keyed_reads = false;
        std::mem::take(&mut mail.requests)
    }

    pub fn take_notices(&self) -> Vec<Notice> {
        self.lock().as_mut().map(|mail| std::mem::take(&mut mail.notices)).unwrap_or_default()
    }

    pub fn has_unread_requests(&self) -> bool {
        self.lock().as_ref().is_some_and(|mail| !mail.requests.is_empty())
    }

    /// The receipt by which a connection reports the fate of a pop.
    pub fn issue_receipt(self: Arc<Self>, id: HoldId) -> Receipt {
        let issued = self.confirmations().next_arrival();
        Receipt::new(move |is_delivered| {
            self.update(|mail| {
                if is_delivered {
                    self.confirmations().push(id, issued);
                } else {
                    mail.undelivered.push(id);
                }
            });
        })
    }

    /// Leaves this peer's unconfirmed pops to time out, because a request has failed. A worker may have needed that request to
    /// read or record any of their jobs, through any connection, and then drops the job.
    pub fn void_receipts(&self) {
        mutant!(UnrecordedPopConfirmed, return);
        self.confirmations().void();
    }

    /// Takes the confirmations that wait for no request, neither among the sequencer's open `requests` nor in the mail.
    pub fn take_confirmations<'a>(&self, requests: impl Iterator<Item = &'a Request>) -> Vec<HoldId> {
        let mail = self.lock();
        let unread = mail.iter().flat_map(|mail| &mail.requests).filter_map(|request| request.arrival);
        self.confirmations().take_ready(requests.filter_map(|request| request.arrival).chain(unread))
    }

    pub fn confirmations(&self) -> MutexGuard<'_, Confirmations> {
        self.confirmations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
