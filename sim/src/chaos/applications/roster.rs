//! The applications of a round: their keys, and the peers to which their clients connect.

use super::client::Tally;
use super::collections::{Collection, Expiry, Type};
use super::etags::ETags;
use super::ids::Ids;
use super::ledger::Idioms;
use super::locks::Lock;
use super::queue::{Fetch, Queue};
use super::s3::{Bucket, Increments, Overwrites, Races};
use super::watch::{Layout, Watch};
use super::{Application, Shared};
use crate::chaos::cluster::name;
use crate::rng::SimRng;
use henge::message::RingTable;
use henge::unstable::ring::partition_of;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether a restart exposes a stale owner depends on the order in which the peers dial each other. With four members, this many
/// counters cover every pair of a first owner and a non-owner.
const COUNTERS: usize = 12;
/// The other applications share this many placements, so that few cuts hit them all.
const TARGETS: usize = 2;

/// A kind of application.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub enum Workload {
    /// One client increments a string with WATCH.
    Counter,
    /// Clients increment the fields of a hash with WATCH.
    Fields,
    /// Transfers between accounts with WATCH.
    Bank,
    /// Unique ids from HINCRBY.
    Ids,
    /// Leases that are acquired, renewed and released.
    Locks,
    /// Large sets and hashes.
    Collections,
    /// Large sets and hashes whose expiry changes.
    Expiries,
    /// HTTP updates with If-Match.
    Etags,
    /// S3 objects: overwrites, increments with If-Match, and races with If-None-Match.
    S3,
    /// Logins, carts, counts and rate limiters whose TTLs change and end.
    Idioms,
    /// Job queues at the serial port.
    Queue,
}

impl Workload {
    pub(super) fn name(self) -> &'static str {
        ["counter", "fields", "bank", "ids", "locks", "collections", "expiries", "etags", "s3", "idioms", "queue"][self as usize]
    }
}

/// The peers that matter to a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Placement {
    /// The first one, and then the others in ascending order.
    pub owners: Vec<usize>,
    /// A non-owner, or another owner if all members own the key.
    pub outsider: usize,
}

/// Where a client connects.
#[derive(Clone, Copy)]
pub(super) enum Route {
    Pinned(usize),
    /// To changing peers, as through a load balancer.
    Roaming,
}

/// An application with its place in the cluster.
pub(super) struct Instance {
    pub workload: Workload,
    pub key: String,
    pub placement: Placement,
    pub routes: Vec<Route>,
    pub application: Arc<dyn Application>,
    pub tally: Arc<Shared<Tally>>,
}

pub(super) struct Roster {
    pub instances: Vec<Instance>,
    /// The placements at which faults are aimed.
    pub targets: Vec<Placement>,
}

struct Builder<'a> {
    ring: &'a RingTable,
    /// The peer of each of the ring's members.
    peers: Vec<usize>,
    bucket: Option<&'a Arc<Bucket>>,
    rng: &'a mut SimRng,
    instances: Vec<Instance>,
}

impl Roster {
    /// The S3 workload needs a `bucket`.
    pub fn new(
        ring: &RingTable,
        members: &[usize],
        workloads: &[Workload],
        bucket: Option<&Arc<Bucket>>,
        rng: &mut SimRng,
    ) -> Roster {
        let peer = |member: &str| *members.iter().find(|peer| name(**peer) == member).expect("the members are those of the ring");
        let peers = ring.members.iter().map(|member| peer(&member.name)).collect();
        let mut builder = Builder { ring, peers, bucket, rng, instances: Vec::new() };
        let placements = builder.placements();
        let targets: Vec<Placement> = placements.iter().take(TARGETS).cloned().collect();
        for workload in workloads {
            for (index, placement) in if *workload == Workload::Counter { &placements } else { &targets }.iter().enumerate() {
                builder.add_workload(*workload, placement, index);
            }
        }
        Roster { instances: builder.instances, targets }
    }
}

impl Builder<'_> {
    fn owners(&self, partition: usize) -> Vec<usize> {
        let mut owners: Vec<usize> = self.ring.owners[partition].iter().map(|member| self.peers[usize::from(*member)]).collect();
        owners[1..].sort_unstable();
        owners
    }

    /// Distinct placements, in random order.
    fn placements(&mut self) -> Vec<Placement> {
        let distinct: BTreeSet<Vec<usize>> = (0..self.ring.owners.len()).map(|partition| self.owners(partition)).collect();
        let mut placements = Vec::new();
        for owners in distinct {
            let others: Vec<usize> = self.peers.iter().copied().filter(|peer| !owners.contains(peer)).collect();
            let outsider = *self.rng.pick(if others.is_empty() { &owners[1..] } else { &others });
            placements.push(Placement { owners, outsider });
        }
        self.rng.shuffle(&mut placements);
        placements.truncate(COUNTERS);
        placements
    }

    fn add_workload(&mut self, workload: Workload, placement: &Placement, index: usize) {
        let bucket = self.bucket;
        let mut add = |label: &str, new: &dyn Fn(&str) -> Arc<dyn Application>| self.add(workload, placement, label, new);
        // Collections are costly, so each target gets one type.
        let (kind, label) = if index.is_multiple_of(2) { (Type::Set, "set") } else { (Type::Hash, "hash") };
        match workload {
            Workload::Counter => add("counter", &|key| Arc::new(Watch::new(key, Layout::Counter))),
            Workload::Fields => add("fields", &|key| Arc::new(Watch::new(key, Layout::Fields))),
            Workload::Bank => add("bank", &|key| Arc::new(Watch::new(key, Layout::Bank))),
            Workload::Ids => add("ids", &|key| Arc::new(Ids::new(key))),
            Workload::Idioms => add("idioms", &|key| Arc::new(Idioms::new(key))),
            Workload::Queue if index.is_multiple_of(2) => add("popped", &|key| Arc::new(Queue::new(key, Fetch::Pop))),
            Workload::Queue => add("moved", &|key| Arc::new(Queue::new(key, Fetch::Move))),
            Workload::Locks => add("lock", &|key| Arc::new(Lock::new(key))),
            Workload::Collections => add(label, &|key| Arc::new(Collection::new(key, kind, Expiry::Unchanged))),
            Workload::Expiries => {
                add(&format!("plain-{label}"), &|key| Arc::new(Collection::new(key, kind, Expiry::Plain)));
                add(&format!("atomic-{label}"), &|key| Arc::new(Collection::new(key, kind, Expiry::Atomic)));
            }
            Workload::Etags => {
                add("value", &|key| Arc::new(ETags::value(key)));
                add("document", &|key| Arc::new(ETags::document(key)));
            }
            Workload::S3 => {
                let bucket = bucket.expect("the S3 workload has a bucket");
                add("overwrites", &|key| Arc::new(Overwrites::new(bucket.clone(), key)));
                add("increments", &|key| Arc::new(Increments::new(bucket.clone(), key)));
                add("races", &|key| Arc::new(Races::new(bucket.clone(), key)));
            }
        }
    }

    fn add(&mut self, workload: Workload, placement: &Placement, label: &str, new: &dyn Fn(&str) -> Arc<dyn Application>) {
        // A hash tag has the partition of the key that equals it.
        let key = loop {
            let key = format!("{label}-{:012x}", self.rng.next_u64() >> 16);
            if self.owners(usize::from(partition_of(key.as_bytes(), self.ring.owners.len() as u16).0)) == placement.owners {
                break key;
            }
        };
        let mut routes = vec![Route::Pinned(placement.outsider)];
        if workload != Workload::Counter {
            routes.extend([Route::Pinned(placement.owners[0]), Route::Roaming]);
        }
        let (application, placement) = (new(&key), placement.clone());
        self.instances.push(Instance { workload, key, placement, routes, application, tally: Arc::default() });
    }
}
