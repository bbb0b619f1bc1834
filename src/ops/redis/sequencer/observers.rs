//! The clients that follow a database's changes without waiting in a command: by WATCH, CLIENT TRACKING or keyspace notifications.

use super::batch::Results;
use super::env::Env;
use super::notifier::{self, Notifier};
use super::tracking::{self, TrackedKeys, TrackedRequest};
use super::watches::{Watch, Watches};
use crate::broken::mutant;
use crate::ops::Runtime;
use crate::ops::journal::{Journal, Step};
use crate::ops::redis::backend::RedisBackend;
use crate::serial::{Effect, Replay};
use futures_util::future::select;
use std::cell::{RefCell, RefMut};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

pub(super) struct Observers {
    watches: Watches,
    /// Shared with [`Observers::run`], which must go on while the sequencer waits for the peer.
    tracked: Rc<RefCell<TrackedKeys>>,
    notifier: Notifier,
}

impl Observers {
    pub fn new(env: &Env<'_, impl RedisBackend>) -> Observers {
        Observers {
            watches: Watches::default(),
            tracked: Rc::new(RefCell::new(TrackedKeys::new(env.database(), env.databases.trackers.clone()))),
            notifier: Notifier::new(env.runtime().wall_ms()),
        }
    }

    /// Delivers keyspace events, and invalidates the cached keys of a copy that stays unconfirmed. Never ends.
    pub fn run<'a, B: RedisBackend>(&self, journal: Journal<'a, B>) -> impl Future<Output = ()> + use<'a, B> {
        let backlog = self.notifier.backlog();
        let tracked = self.tracked.clone();
        async move {
            let notification = pin!(notifier::deliver(journal.backend, journal.database, &backlog));
            let guard = pin!(tracking::guard(&tracked, journal.backend.runtime()));
            select(notification, guard).await;
        }
    }

    /// The keys that clients cache. The borrow must end before the sequencer next waits.
    pub fn tracked(&self) -> RefMut<'_, TrackedKeys> {
        self.tracked.borrow_mut()
    }

    /// True if any client watches or caches a key.
    pub fn has_keys(&self) -> bool {
        !self.watches.is_empty() || self.tracked().is_in_use()
    }

    pub fn watch(&mut self, watch: &Arc<Watch>) {
        self.watches.insert(watch);
    }

    /// Forgets the clients that have gone.
    pub fn prune(&mut self) {
        self.watches.prune();
        self.tracked().prune();
    }

    /// Handles a change of the copy that has come from the journal or from a notice.
    pub fn on_step(&mut self, copy: &Replay, step: Step<'_>) {
        for effect in step.effects() {
            mutant!(WatchMissesOtherPeers, continue);
            self.watches.observe(effect);
        }
        self.tracked().observe(step);
        self.notifier.observe(copy, step.effects());
    }

    pub fn on_caught_up(&mut self, copy: &Replay) {
        self.notifier.on_caught_up(copy);
    }

    /// Sends the keyspace events of a record that this peer has committed.
    pub fn on_commit(&mut self, copy: &Replay, effects: &[Effect]) {
        self.notifier.on_commit(copy, effects);
    }

    /// Handles a batch of this peer. Call it before the replies, so that a writer gets its own invalidations with its reply.
    pub fn on_batch(&mut self, effects: &[Effect], results: &mut Results) {
        // A watch of this batch begins after all of its effects. Its client has sent nothing else meanwhile.
        for effect in effects {
            self.watches.observe(effect);
        }

        let outcomes = results.queued.iter_mut().chain(results.served.values_mut());
        let tracked = outcomes.filter_map(|outcome| outcome.tracked.take()).map(|tracked| *tracked).collect();
        self.tracked().observe_batch(effects, tracked);
        results.outdated.drain(..).for_each(TrackedRequest::invalidate_reads);
    }
}
