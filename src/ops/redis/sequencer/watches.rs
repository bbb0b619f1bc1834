//! WATCH. It stays at the client's peer, which sees every effect of the journal.

use crate::message::{DatabaseId, key_name};
use crate::serial::Effect;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The keys of one WATCH command.
pub(in crate::ops::redis) struct Watch {
    pub database: DatabaseId,
    pub(super) names: BTreeSet<Bytes>,
    /// True from the success of the command until one of the keys changes.
    is_intact: AtomicBool,
}

impl Watch {
    pub fn new(database: DatabaseId, keys: &[Bytes]) -> Watch {
        let names = keys.iter().map(|key| Bytes::copy_from_slice(key_name(key))).collect();
        Watch { database, names, is_intact: AtomicBool::new(false) }
    }

    /// True if it is intact, and would still be after these effects.
    pub(super) fn survives(&self, effects: &[Effect]) -> bool {
        let trips = |effect: &Effect| matches!(effect, Effect::Flush) || effect.keys().any(|name| self.names.contains(name));
        self.is_intact.load(Ordering::Relaxed) && !effects.iter().any(trips)
    }
}

/// The watches of one database, by key.
#[derive(Default)]
pub(super) struct Watches(BTreeMap<Bytes, Vec<Weak<Watch>>>);

impl Watches {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn insert(&mut self, watch: &Arc<Watch>) {
        watch.is_intact.store(true, Ordering::Relaxed);
        for name in &watch.names {
            self.0.entry(name.clone()).or_default().push(Arc::downgrade(watch));
        }
    }

    /// Handles a committed effect.
    pub fn observe(&mut self, effect: &Effect) {
        let tripped = match effect {
            _ if self.is_empty() => return,
            Effect::Flush => Vec::from_iter(std::mem::take(&mut self.0).into_values()),
            _ => Vec::from_iter(effect.keys().filter_map(|name| self.0.remove(name))),
        };
        for watch in tripped.iter().flatten().filter_map(Weak::upgrade) {
            watch.is_intact.store(false, Ordering::Relaxed);
        }
    }

    /// Forgets the watches that their connections have dropped.
    pub fn prune(&mut self) {
        self.0.retain(|_, watches| {
            watches.retain(|watch| watch.strong_count() > 0);
            !watches.is_empty()
        });
    }
}
