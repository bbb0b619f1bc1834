//! The state that the connections to one listener share.

use super::combine::{Groups, Unproposed};
use super::cursors::Cursors;
use super::feature::Feature;
use super::multi::Block;
use super::quorums::{Quorums, ReplicaCount};
use super::script::{Cache, Vm};
use super::update::Updates;
use bytes::Bytes;
use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The settings of a listener's commands.
#[derive(Clone, Default, Debug)]
pub struct Policy {
    /// The optional commands that are enabled.
    pub allowed: Vec<Feature>,
    /// Commands on keys with one of these prefixes, in any database, are conditional operations.
    pub linearizable: Vec<Bytes>,
    /// The quorums of plain commands on other keys.
    pub quorums: Quorums,
}

/// The state of one thread's connections. Commands are combined within a thread; locks order them with those of other threads, as
/// with those of other peers.
pub struct Shared {
    pub(super) policy: Policy,
    pub(super) replicas: ReplicaCount,
    pub(super) updates: Updates,
    pub(super) blocks: Groups<Block>,
    pub(super) unproposed: Groups<Unproposed>,
    /// Kept between scripts, on a thread that runs them.
    pub(super) interpreter: Cell<Option<Vm>>,
    pub(super) global: Arc<Global>,
}

/// The state of all threads.
pub(crate) struct Global {
    /// A client with a pool continues its scan on any connection.
    cursors: Mutex<Cursors>,
    scripts: Mutex<Cache>,
    /// Reads that have found their key.
    pub(crate) hits: AtomicU64,
    /// Reads of missing keys.
    pub(crate) misses: AtomicU64,
    /// Reads resolved by last-writer-wins.
    pub(crate) resolved: AtomicU64,
    /// Siblings hidden by those reads.
    pub(crate) hidden: AtomicU64,
}

impl Shared {
    /// The state of a listener with one thread. `random` makes the cursors of SCAN distinct from those of other peers.
    pub fn new(policy: Policy, random: u64) -> Shared {
        Shared::for_thread(policy, Arc::new(Global::new(random)))
    }

    pub(crate) fn for_thread(policy: Policy, global: Arc<Global>) -> Shared {
        Shared {
            policy,
            replicas: ReplicaCount::default(),
            updates: Updates::default(),
            blocks: Groups::default(),
            unproposed: Groups::default(),
            interpreter: Cell::new(None),
            global,
        }
    }
}

impl Global {
    /// See [`Shared::new`] for `random`.
    pub(crate) fn new(random: u64) -> Global {
        Global {
            cursors: Mutex::new(Cursors::new(random)),
            scripts: Mutex::default(),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            resolved: AtomicU64::new(0),
            hidden: AtomicU64::new(0),
        }
    }

    pub(super) fn scripts(&self) -> MutexGuard<'_, Cache> {
        self.scripts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
