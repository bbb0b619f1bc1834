//! A connection's entry in CLIENT LIST, which the connections of other threads read.

use super::encoding::Protocol;
use crate::message::DatabaseId;
use crate::ops::redis::ClientHandle;
use futures_util::task::AtomicWaker;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use tokio::time::Instant;

/// Redis's fields for what henge does not track by connection. Client libraries require them, as numbers.
const UNTRACKED_FIELDS: &str = "multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0";

pub(super) struct ClientInfo {
    pub(super) id: i64,
    /// The client's `HOST:PORT`; `local` is the server's.
    pub(super) address: String,
    pub(super) local: String,
    pub(super) since: Instant,
    /// Present on the serial port.
    pub(super) handle: Option<ClientHandle>,
    details: Mutex<Details>,
    is_killed: AtomicBool,
    killed_waker: AtomicWaker,
}

/// The fields that change.
pub(super) struct Details {
    pub(super) name: String,
    /// The name of its token; empty before it has authenticated.
    pub(super) user: String,
    pub(super) library: String,
    pub(super) library_version: String,
    pub(super) protocol: Protocol,
    pub(super) database: DatabaseId,
    /// The number of its subscriptions of each kind.
    pub(super) channels: usize,
    pub(super) patterns: usize,
    pub(super) shard_channels: usize,
    pub(super) is_monitor: bool,
    /// The reply of CLIENT GETREDIR.
    pub(super) redirect: i64,
    pub(super) last_command: &'static str,
    pub(super) last_at: Instant,
}

impl Details {
    /// The name of its token, or Redis's `default` if it has none with a name.
    pub(super) fn user_name(&self) -> &str {
        if self.user.is_empty() || self.user.starts_with('(') { "default" } else { &self.user }
    }
}

impl ClientInfo {
    pub(super) fn new(id: i64, address: String, local: String, handle: Option<ClientHandle>) -> ClientInfo {
        let now = Instant::now();
        let details = Details {
            name: String::new(),
            user: String::new(),
            library: String::new(),
            library_version: String::new(),
            protocol: Protocol::Two,
            database: DatabaseId::DEFAULT,
            channels: 0,
            patterns: 0,
            shard_channels: 0,
            is_monitor: false,
            redirect: -1,
            last_command: "NULL",
            last_at: now,
        };
        ClientInfo {
            id,
            address,
            local,
            since: now,
            handle,
            details: Mutex::new(details),
            is_killed: AtomicBool::new(false),
            killed_waker: AtomicWaker::new(),
        }
    }

    /// Makes its connection close.
    pub(super) fn kill(&self) {
        self.is_killed.store(true, Ordering::SeqCst);
        self.killed_waker.wake();
    }

    #[inline]
    pub(super) fn is_killed(&self) -> bool {
        self.is_killed.load(Ordering::SeqCst)
    }

    /// Only its own connection may wait for this.
    pub(super) fn killed(self: Arc<Self>) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            self.killed_waker.register(context.waker());
            if self.is_killed() { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    pub(super) fn details(&self) -> MutexGuard<'_, Details> {
        self.details.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_subscriber(&self) -> bool {
        let details = self.details();
        details.channels + details.patterns + details.shard_channels > 0
    }

    fn flags(&self) -> String {
        let is_subscriber = self.is_subscriber();
        let details = self.details();
        let all = [('O', details.is_monitor), ('P', is_subscriber), ('t', details.redirect >= 0)];
        let flags = String::from_iter(all.into_iter().filter(|(_, is_set)| *is_set).map(|(letter, _)| letter));
        if flags.is_empty() { "N".into() } else { flags }
    }

    pub(super) fn line(&self) -> String {
        let flags = self.flags();
        let ClientInfo { id, address, local, since, .. } = self;
        let details = self.details();
        let Details { name, library, library_version, protocol, database, channels, patterns, last_command, last_at, .. } =
            &*details;
        format!(
            "id={id} addr={address} laddr={local} fd=-1 name={name} age={} idle={} flags={flags} db={database} sub={channels} \
             psub={patterns} ssub={} {UNTRACKED_FIELDS} events=r cmd={last_command} user={} redir={} lib-name={library} \
             lib-ver={library_version} resp={}\n",
            since.elapsed().as_secs(),
            last_at.elapsed().as_secs(),
            details.shard_channels,
            details.user_name(),
            details.redirect,
            if *protocol == Protocol::Three { 3 } else { 2 },
        )
    }
}
