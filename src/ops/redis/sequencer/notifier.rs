//! Keyspace notifications. Each peer sends the events of the journal to its own subscribers, so all see one order, and none depends
//! on the survival of the peer that has committed an event.

use super::inbox::Inbox;
use crate::broken::mutant;
use crate::limits::SERIAL_EFFECT_BYTES_MAX;
use crate::message::DatabaseId;
use crate::message::channel::{ChannelCall, Published};
use crate::message::reserved_channels::keyspace_prefixes;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::{Class, Effect, Notifications, Replay};
use bytes::Bytes;
use std::rc::Rc;

/// A peer that is further behind with its subscribers disconnects them. The events of any one request fit.
const BACKLOG_BYTES_MAX: usize = SERIAL_EFFECT_BYTES_MAX;
/// Events become messages, which are larger, only this many at a time.
const EVENTS_PER_CALL: usize = 1_024;

pub(super) struct Notifier {
    /// The last entry whose events have been handled. A reload goes over earlier ones again.
    handled_position: u64,
    /// The position of the copy when it was last observed.
    copy_position: u64,
    /// The start of the process in Unix milliseconds, until the copy has first caught up. Earlier events have no subscribers here.
    started_ms: Option<u64>,
    backlog: Rc<Inbox<Backlog>>,
}

/// The events that have yet to be passed to the peer.
#[derive(Default)]
pub(super) struct Backlog {
    /// True if some are missing before them.
    has_gap: bool,
    events: Vec<KeyEvent>,
    bytes: usize,
}

struct KeyEvent {
    event: Bytes,
    key: Bytes,
    /// The setting when it happened.
    notifications: Notifications,
}

impl Notifier {
    pub fn new(wall_ms: u64) -> Notifier {
        Notifier { handled_position: 0, copy_position: 0, started_ms: Some(wall_ms), backlog: Rc::default() }
    }

    /// The input of [`deliver`].
    pub fn backlog(&self) -> Rc<Inbox<Backlog>> {
        self.backlog.clone()
    }

    /// Handles a record that this peer has committed, which may have several entries.
    pub fn on_commit(&mut self, copy: &Replay, effects: &[Effect]) {
        self.copy_position = copy.position() - 1;
        self.observe(copy, effects);
    }

    /// Handles a copy that has applied an entry with these effects, or has been replaced by a snapshot.
    pub fn observe(&mut self, copy: &Replay, effects: &[Effect]) {
        let has_skipped = std::mem::replace(&mut self.copy_position, copy.position()) + 1 != copy.position();
        if copy.position() <= self.handled_position {
            return;
        }
        self.handled_position = copy.position();

        let notifications = copy.dataset.notifications;
        if !notifications.is_enabled() || self.started_ms.is_some_and(|started_ms| copy.dataset.time_ms < started_ms) {
            return;
        }
        if has_skipped {
            mutant!(MissedEventsUnreported, return);
            return self.backlog.update(Backlog::discard);
        }

        for effect in effects {
            let Effect::Notify { event, key } = effect else { continue };
            // Copies, since a slice would keep its whole entry in memory.
            let event = KeyEvent { event: Bytes::copy_from_slice(event), key: Bytes::copy_from_slice(key), notifications };
            self.backlog.update(|backlog| backlog.push(event, effect.bytes()));
        }
    }

    /// The position may go back here, after the loss of a majority.
    pub fn on_caught_up(&mut self, copy: &Replay) {
        self.handled_position = copy.position();
        self.started_ms = None;
    }
}

impl Backlog {
    fn push(&mut self, event: KeyEvent, bytes: usize) {
        if self.bytes > BACKLOG_BYTES_MAX {
            self.discard();
        }
        self.bytes += bytes;
        self.events.push(event);
    }

    fn discard(&mut self) {
        *self = Backlog { has_gap: true, ..Backlog::default() };
    }
}

impl KeyEvent {
    fn messages(&self, database: DatabaseId) -> impl Iterator<Item = Published> {
        let [key_prefix, event_prefix] = keyspace_prefixes(database);
        let KeyEvent { event, key, notifications } = self;
        let channels = [(Class::KeyChannels, key_prefix, key, event), (Class::EventChannels, event_prefix, event, key)];

        channels
            .into_iter()
            .filter(|(class, ..)| notifications.has(*class))
            .map(|(_, prefix, name, payload)| Published::new([prefix.as_bytes(), name].concat().into(), payload.clone()))
    }
}

/// Passes a backlog to the peer, forever. Those calls fail only once it has stopped.
pub(super) async fn deliver(backend: &impl RedisBackend, database: DatabaseId, backlog: &Inbox<Backlog>) {
    loop {
        backlog.wait().await;
        let Backlog { has_gap, events, .. } = backlog.take();
        if has_gap {
            _ = backend.call_channels(ChannelCall::ReportMissedNotifications(database)).await;
        }

        for events in events.chunks(EVENTS_PER_CALL) {
            let messages = events.iter().flat_map(|event| event.messages(database)).collect();
            _ = backend.call_channels(ChannelCall::PublishLocally(messages)).await;
        }
    }
}
