//! CLIENT TRACKING. Like WATCH, it stays at the client's peer, which sees every effect of the journal.
//!
//! A connection's `commands` create a [`Tracker`]. Each sequencer keeps the keys that it has read in a `table`, and puts their
//! `invalidations` into the mailbox of that connection, or of the one to which it redirects them.

mod backlog;
pub(in crate::ops::redis) mod commands;
mod invalidations;
mod table;

pub(super) use invalidations::Mailbox;
pub use invalidations::{Invalidation, Invalidations};
pub(super) use table::{TrackedKeys, TrackedRequest, guard};

use super::request::Sender;
use crate::auth::Action;
use crate::message::DatabaseId;
use crate::ops::redis::backend::Authorizer;
use bytes::Bytes;
use invalidations::Closed;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The tables may take this share of the peer's memory, and the backlogs as much again.
const MEMORY_DIVISOR: usize = 64;
/// A backlog may always take this much, however many others there are.
const BACKLOG_BYTES_MIN: usize = 4 << 10;

/// The trackers of one peer.
#[derive(Default)]
pub(super) struct Trackers {
    bytes_max: usize,
    /// The memory of the tables of all databases.
    table_bytes: AtomicUsize,
    /// The memory of the invalidations that wait for all connections.
    backlog_bytes: AtomicUsize,
    count: AtomicUsize,
    last_id: AtomicU64,
    /// The trackers with BCAST. As in Redis, they cover every database.
    broadcasts: Mutex<Vec<Weak<Tracker>>>,
    has_broadcasts: AtomicBool,
}

/// The tracking of one connection, from ON to OFF.
pub(super) struct Tracker {
    id: u64,
    is_broadcast: bool,
    connection: Arc<Sender>,
    all: Arc<Trackers>,
    settings: Mutex<Settings>,
}

/// Which keys a tracker follows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Those that the connection reads.
    Reads,
    /// Those that it reads after CLIENT CACHING YES.
    OptIn,
    /// Those that it reads, except after CLIENT CACHING NO.
    OptOut,
    /// All keys with one of its prefixes.
    Broadcast,
}

/// The options that a further CLIENT TRACKING ON can change, and the connection's current rights.
struct Settings {
    redirect: Option<Redirect>,
    prefixes: BTreeSet<Bytes>,
    /// The option NOLOOP.
    skips_own_writes: bool,
    authorizer: Authorizer,
}

struct Redirect {
    client_id: i64,
    target: Weak<Sender>,
    /// True once an invalidation has been lost, because that connection has closed or is about to.
    has_closed: bool,
}

/// A connection's tracker, and its choice for the next command.
#[derive(Clone)]
pub(super) struct Tracking {
    pub tracker: Arc<Tracker>,
    mode: Mode,
    /// True after CLIENT CACHING, which reverses the mode's default for one command or block.
    is_exception: bool,
}

impl Trackers {
    /// `memory_bytes` is that of the peer.
    pub fn new(memory_bytes: usize) -> Trackers {
        Trackers { bytes_max: memory_bytes / MEMORY_DIVISOR, ..Trackers::default() }
    }

    fn start(self: &Arc<Self>, is_broadcast: bool, connection: Arc<Sender>, settings: Settings) -> Arc<Tracker> {
        let id = self.last_id.fetch_add(1, Relaxed);
        let tracker = Arc::new(Tracker { id, is_broadcast, connection, all: self.clone(), settings: Mutex::new(settings) });
        self.count.fetch_add(1, Relaxed);
        if is_broadcast {
            self.change_broadcasts(|broadcasts| broadcasts.push(Arc::downgrade(&tracker)));
        }
        tracker
    }

    /// True if one backlog may keep this much. Beyond its share it may use what the tables and the other backlogs leave free, so
    /// that a table can be emptied into it.
    fn allows_backlog(&self, bytes: usize) -> bool {
        let share = (self.bytes_max / self.count.load(Relaxed).max(1)).max(BACKLOG_BYTES_MIN);
        bytes <= share || self.table_bytes.load(Relaxed) + self.backlog_bytes.load(Relaxed) <= 2 * self.bytes_max
    }

    fn change_broadcasts(&self, change: impl FnOnce(&mut Vec<Weak<Tracker>>)) {
        let mut broadcasts = self.broadcasts.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut broadcasts);
        self.has_broadcasts.store(!broadcasts.is_empty(), SeqCst);
    }

    #[inline]
    fn has_broadcasts(&self) -> bool {
        self.has_broadcasts.load(SeqCst)
    }

    fn broadcasts(&self) -> Vec<Arc<Tracker>> {
        self.broadcasts.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect()
    }
}

impl Tracker {
    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_authorizer(&self, authorizer: Authorizer) {
        self.settings().authorizer = authorizer;
    }

    /// Invalidates those of the changed keys that have one of the tracker's prefixes, and that its user may read.
    fn broadcast(&self, database: DatabaseId, names: &BTreeSet<Bytes>) {
        let settings = self.settings();
        let Settings { prefixes, authorizer, .. } = &*settings;
        // The prefixes do not overlap, so only the last one up to a name can match it.
        let has_prefix = |name: &Bytes| prefixes.range::<Bytes, _>(..=name).next_back().is_some_and(|it| name.starts_with(it));
        let is_wanted = |name: &&Bytes| has_prefix(name) && authorizer.may(Action::Read(&database.key(name)));
        let wanted = Vec::from_iter(names.iter().filter(is_wanted).cloned());
        drop(settings);

        if !wanted.is_empty() {
            self.send(Invalidation::Keys(wanted));
        }
    }

    fn send(&self, invalidation: Invalidation) {
        let Settings { redirect, authorizer, .. } = &mut *self.settings();
        let Some(redirect) = redirect else { return self.send_to_own_connection(invalidation) };

        let sent = match redirect.target.upgrade() {
            Some(target) if target.has_user(authorizer.user()) => target.mailbox.push(invalidation),
            // One of the two connections has changed its token since, so the target must not learn any names.
            Some(target) => target.mailbox.push(Invalidation::All),
            None => Err(Closed),
        };
        if sent.is_err() {
            self.break_redirect(redirect);
        }
    }

    /// Handles the end of a connection that has not written all its invalidations.
    fn on_target_closed(&self, target: &Arc<Sender>) {
        if let Some(redirect) = &mut self.settings().redirect
            && redirect.target.ptr_eq(&Arc::downgrade(target))
        {
            self.break_redirect(redirect);
        }
    }

    fn break_redirect(&self, redirect: &mut Redirect) {
        redirect.has_closed = true;
        self.send_to_own_connection(Invalidation::RedirectBroken(redirect.client_id));
    }

    fn send_to_own_connection(&self, invalidation: Invalidation) {
        // A client drops its cache when its connection closes.
        _ = self.connection.mailbox.push(invalidation);
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.all.count.fetch_sub(1, Relaxed);
        if self.is_broadcast {
            self.all.change_broadcasts(|broadcasts| broadcasts.retain(|tracker| tracker.strong_count() > 0));
        }
    }
}

impl Tracking {
    /// True if the client will cache the replies of its next request.
    pub fn tracks_reads(&self) -> bool {
        match self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.is_exception,
            Mode::OptOut => !self.is_exception,
            Mode::Broadcast => false,
        }
    }

    /// Ends the choice of CLIENT CACHING.
    pub fn end_exception(&mut self) {
        self.is_exception = false;
    }
}
