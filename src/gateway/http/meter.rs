//! Reports the requests and bytes of an HTTP or S3 connection to the peer's monitor.
//!
//! Bytes are counted at the socket, so a long transfer shows while it runs. One task serves a connection, one request at a time, and
//! carries its meter. A handler names the token and the keys as it learns them.

use crate::server::{Caller, KeyList, LocalClient, Monitor, Principal, UNAUTHENTICATED};
use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

tokio::task_local! {
    static METER: Rc<Meter>;
}

pub(super) struct Meter {
    monitor: Arc<Monitor>,
    frontend: &'static str,
    address: String,
    /// The principal of the latest request.
    principal: RefCell<Option<Principal>>,
    keys: RefCell<KeyList>,
    /// True until the head of the response is ready.
    is_handling: Cell<bool>,
    is_ignored: Cell<bool>,
    /// Bytes that have arrived before their request was handled.
    unassigned_bytes: Cell<usize>,
    /// The start of the request or, if later, the arrival of its last bytes. The time of an upload depends on its client.
    waiting_since: Cell<Instant>,
}

/// A socket whose bytes are counted.
pub(super) struct Metered<S> {
    pub socket: S,
    pub meter: Rc<Meter>,
}

/// Names the sender of the request that is being handled.
pub(crate) fn note_principal(principal: &Principal) {
    _ = METER.try_with(|meter| meter.principal.replace(Some(principal.clone())));
}

/// Names the keys of the request that is being handled.
pub(crate) fn note_keys<'a>(keys: impl IntoIterator<Item = &'a [u8]>) {
    _ = METER.try_with(|meter| meter.keys.replace(KeyList::of(keys)));
}

/// Notes that the request has waited until now because its client asked for that, which does not make it slow.
pub(super) fn note_wait() {
    _ = METER.try_with(|meter| meter.waiting_since.set(Instant::now()));
}

/// Leaves out the request that is being handled. An operator's own polling must not look like an application.
pub(super) fn ignore_request() {
    _ = METER.try_with(|meter| meter.is_ignored.set(true));
}

impl Meter {
    pub fn new(client: &LocalClient, address: String) -> Rc<Meter> {
        Rc::new(Meter {
            monitor: client.monitor().clone(),
            frontend: client.name(),
            address,
            principal: RefCell::default(),
            keys: RefCell::default(),
            is_handling: Cell::new(false),
            is_ignored: Cell::new(false),
            unassigned_bytes: Cell::new(0),
            waiting_since: Cell::new(Instant::now()),
        })
    }

    pub fn scope<F: Future>(self: Rc<Meter>, connection: F) -> impl Future<Output = F::Output> {
        METER.scope(self, connection)
    }

    pub fn begin_request(&self) {
        self.principal.take();
        self.keys.take();
        self.is_handling.set(true);
        self.is_ignored.set(false);
        self.waiting_since.set(Instant::now());
    }

    /// Call it when the head of the response is ready.
    pub fn end_request(&self, command: impl FnOnce() -> String) {
        self.is_handling.set(false);
        let took = self.waiting_since.get().elapsed();
        let bytes = self.unassigned_bytes.take();

        self.with_caller(|caller, keys| {
            self.monitor.count_request(caller, keys, bytes);
            self.monitor.slow_log.observe(caller, command, keys, took);
        });
    }

    fn on_read(&self, bytes: usize) {
        if !self.is_handling.get() {
            self.unassigned_bytes.update(|unassigned| unassigned + bytes);
        } else if bytes > 0 {
            self.waiting_since.set(Instant::now());
            self.count_bytes(bytes);
        }
    }

    fn count_bytes(&self, bytes: usize) {
        self.with_caller(|caller, keys| self.monitor.count_bytes(caller, keys, bytes));
    }

    fn with_caller(&self, report: impl FnOnce(Caller<'_>, &KeyList)) {
        if self.is_ignored.get() {
            return;
        }
        let principal = self.principal.borrow();
        let token = principal.as_ref().map_or(UNAUTHENTICATED, Principal::token_name);
        report(Caller { frontend: self.frontend, address: &self.address, token }, &self.keys.borrow());
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        self.meter.on_read(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(context, bytes))?;
        self.meter.count_bytes(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, slices))?;
        self.meter.count_bytes(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
