//! The settings and the state that the commands of one listener share.

use super::combine::{Groups, LargeRemoval};
use super::cursors::Cursors;
use super::quorums::{Quorums, ReplicaCount};
use super::update::Updates;
use super::workspace::Lookups;
use crate::ops::redis::allowance::Allowance;
use crate::ops::redis::feature::Feature;
use crate::ops::redis::inquiry::Inquiries;
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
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
    /// True for the port of the serial databases.
    pub is_serial: bool,
    /// The limits of one script or block.
    pub allowance: Allowance,
}

impl Policy {
    /// The defaults of the serial port.
    pub fn serial() -> Policy {
        Policy { allowed: vec![Feature::Flush, Feature::Scripts], is_serial: true, ..Policy::default() }
    }
}

/// A listener as one thread sees it. Commands are combined within a thread; locks order them with those of other threads, as with
/// those of other peers.
pub(crate) struct Listener {
    pub(crate) policy: Policy,
    pub(super) replicas: ReplicaCount,
    pub(super) updates: Updates,
    pub(super) large_removals: Groups<LargeRemoval>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) inquiries: Arc<Inquiries>,
}

/// The cursors and the statistics of all threads.
pub(crate) struct Reads {
    /// A client with a pool continues its scan on any connection.
    cursors: Mutex<Cursors>,
    /// Reads that have found their key.
    pub(crate) hits: AtomicU64,
    /// Reads of missing keys.
    pub(crate) misses: AtomicU64,
    /// Reads resolved by last-writer-wins.
    pub(crate) resolved: AtomicU64,
    /// Siblings hidden by those reads.
    pub(crate) hidden: AtomicU64,
    /// Writes whose quorum has included a fallback node.
    pub(crate) sloppy_writes: AtomicU64,
}

impl Listener {
    pub(crate) fn new(policy: Policy, reads: Arc<Reads>, inquiries: Arc<Inquiries>) -> Listener {
        Listener {
            policy,
            replicas: ReplicaCount::default(),
            updates: Updates::default(),
            large_removals: Groups::default(),
            reads,
            inquiries,
        }
    }
}

impl Reads {
    /// See [`Cursors::new`] for `random`.
    pub(crate) fn new(random: u64) -> Reads {
        Reads {
            cursors: Mutex::new(Cursors::new(random)),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            resolved: AtomicU64::new(0),
            hidden: AtomicU64::new(0),
            sloppy_writes: AtomicU64::new(0),
        }
    }

    #[inline]
    pub(crate) fn record(&self, lookups: Lookups) {
        self.hits.fetch_add(lookups.hits, Ordering::Relaxed);
        self.misses.fetch_add(lookups.misses, Ordering::Relaxed);
    }

    pub(crate) fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
