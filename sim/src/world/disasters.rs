//! Disasters: disks that are wiped, rolled back or corrupted, one at a time.
//!
//! Durability holds only if fewer than W disks of a partition are destroyed between repairs. A disaster therefore waits until all
//! owners are complete and in sync and no hints are pending, so that every acknowledged write is on N disks. After that one disk
//! may be lost at any time, since newer acknowledged writes are on W disks.

use super::{Event, Fault, Stream, World};
use crate::history::{KeyId, key_name};
use crate::node::{DiskDamage, Down, Node};
use crate::oracle::Violation;
use crate::plan::Disaster;
use crate::plan::schedule::{Injection, Kind, OccurrenceId};
use henge::message::MemberId;
use henge::unstable::message::ExchangeMessage;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::ring::PartitionId;
use henge::unstable::storage::Store;
use henge::unstable::vclock::Dot;

/// Polling interval while a disaster waits for the cluster to recover (microseconds).
const POLL_INTERVAL: u64 = 250_000;

impl World {
    /// True if a disk may be lost.
    pub(super) fn is_ready_for_disaster(&self) -> bool {
        self.all_owners_complete()
            && (!self.plan.checks_linearizability() || self.all_owners_vote())
            && self.no_hints_pending()
            && self
                .members()
                .all(|node| node.is_bootstrapped && !node.stopping && node.disk_damage.is_none() && node.peer.is_some())
            && self.roots_are_equal()
            && !self.members().any(Node::has_bad_records)
    }

    /// True if every owner is complete.
    pub(crate) fn all_owners_complete(&self) -> bool {
        self.partitions().into_iter().all(|partition| {
            self.owners_of(partition)
                .into_iter()
                .all(|owner| self.nodes[owner].peer.as_ref().is_some_and(|peer| peer.store().is_complete(partition)))
        })
    }

    /// Resolves damage that would block further disasters forever: corruption that only a restart would detect, and a rolled-back
    /// disk that all peers accepted because it lacks nothing.
    fn resolve_latent_damage(&mut self) {
        for n in 0..self.nodes.len() {
            let node = &self.nodes[n];
            match node.disk_damage {
                Some(DiskDamage::Damaged) if node.peer.is_some() && self.schedule.chance(Kind::Disaster, 0.3) => {
                    self.go_down(n, Down::Kill)
                }
                Some(DiskDamage::Old) if self.is_fully_connected() => self.nodes[n].disk_damage = None,
                _ => {}
            }
        }
    }

    pub(super) fn on_disaster(&mut self) {
        self.resolve_latent_damage();
        if !self.is_ready_for_disaster() {
            return self.after(POLL_INTERVAL, Event::Fault(Fault::Disaster));
        }
        let Some(mut injection) = self.schedule.next_injection(Kind::Disaster).map(Box::new) else {
            return self.schedule(Fault::Disaster);
        };
        let rng = &mut injection.rng;
        let n = *rng.pick(&(0..self.nodes.len()).filter(|n| self.nodes[*n].is_member).collect::<Vec<_>>());
        let kind = *rng.pick(&self.plan.disasters.kinds);
        let is_dropped = rng.chance(self.plan.triggers.dropped_copies);
        let kind = if is_dropped { Disaster::DroppedCopy } else { kind };
        let kind = if rng.chance(self.plan.disk_faults.flips) { Disaster::Flip } else { kind };
        match rng.below(3) {
            _ if kind == Disaster::Old => self.on_disaster_at(n, kind, injection),
            0 => self.on_disaster_at(n, kind, injection),
            1 => {
                let delay = rng.log_uniform(1_000, 3_000_000);
                self.after(delay, Event::Disaster { node: n, kind, injection });
            }
            _ => self.armed_disaster = Some((kind, injection)),
        }
    }

    /// Fires an armed disaster at `source` when `puller` starts walking its Merkle trie.
    pub(super) fn fire_armed_disaster(&mut self, puller: usize, source: MemberId, message: &PeerMessage) {
        if self.armed_disaster.is_some()
            && let PeerMessage::Exchange(exchange) = message
            && matches!(**exchange, ExchangeMessage::Walk(_))
            && let Some(node) = self.index_of(source)
            && let Some((kind, mut injection)) = self.armed_disaster.take()
        {
            let delay = injection.rng.below(2 * self.plan.network.delay_max);
            self.after(delay, Event::Disaster { node, kind, injection });
            self.isolate_exchange(puller, node);
        }
    }

    /// Injects a disaster. No other may have occurred since the cluster was last fully repaired.
    pub(super) fn on_disaster_at(&mut self, n: usize, kind: Disaster, mut injection: Box<Injection>) {
        if !self.faults_active {
            return;
        }
        // The ring may have changed, or lost a member, since this disaster was scheduled.
        let is_tolerable =
            || self.nodes[n].is_member && self.is_ready_for_disaster() && self.ring_survives(&[self.nodes[n].member]);
        if self.plan.ring.is_some() && !is_tolerable() {
            return self.after(POLL_INTERVAL, Event::Fault(Fault::Disaster));
        }
        match kind {
            Disaster::Old => {
                self.nodes[n].snapshot_disk();
                let delay = injection.rng.log_uniform(300_000, 3_000_000);
                return self.after(delay, Event::DiskRollback { node: n, name: injection.name });
            }
            Disaster::Wiped => self.wipe_disk(n, Some(injection.name)),
            Disaster::DroppedCopy => {
                if self.drop_copy(n, &mut injection.rng) {
                    self.record_disaster(n, kind, Some(injection.name));
                }
            }
            Disaster::Flip if self.nodes[n].has_checkpoint() && injection.rng.chance(0.5) => {
                self.go_down(n, Down::PowerCut);
                if self.nodes[n].damage_checkpoint_file(&mut injection.rng) {
                    self.stats.count_fault("image that nothing replaces");
                    self.record_disaster(n, kind, Some(injection.name));
                }
            }
            Disaster::Flip => self.flip_bit(n, &mut injection),
            Disaster::Hole => {
                self.go_down(n, Down::PowerCut);
                if self.nodes[n].damage_log(&mut injection.rng) {
                    self.record_disaster(n, kind, Some(injection.name));
                }
            }
            Disaster::BadRecord => {
                let is_record = injection.rng.chance(0.7);
                let node = &mut self.nodes[n];
                let is_damaged = is_record && node.damage_record(&mut injection.rng) || node.damage_log(&mut injection.rng);
                if is_damaged {
                    self.record_disaster(n, kind, Some(injection.name));
                }
            }
        }
        self.schedule(Fault::Disaster);
    }

    /// Rolls a disk back to its snapshot.
    pub(super) fn on_disk_rollback(&mut self, n: usize, name: OccurrenceId) {
        if !self.faults_active {
            return;
        }
        if !self.is_ready_for_disaster() {
            return self.after(POLL_INTERVAL, Event::DiskRollback { node: n, name });
        }
        if self.nodes[n].snapshot_generation >= self.nodes[n].start {
            // A rollback within one generation is undetectable.
            self.go_down(n, Down::Kill);
            return self.after(POLL_INTERVAL, Event::DiskRollback { node: n, name });
        }
        // So is one that reuses a generation number, which can happen when several restarts per second run ahead of the clock.
        if u64::from(self.nodes[n].start.0) >= self.nodes[n].now(self.time).wall_ms / 1_000 {
            return self.after(POLL_INTERVAL, Event::DiskRollback { node: n, name });
        }
        self.record_disaster(n, Disaster::Old, Some(name));
        self.go_down(n, Down::Kill);
        self.nodes[n].roll_back_disk();
        self.schedule(Fault::Disaster);
    }

    /// Replaces a peer's disk with an empty one.
    pub(crate) fn lose_disk(&mut self, n: usize) {
        self.wipe_disk(n, None);
    }

    /// Corrupts a peer's record of `key`. Returns false if that is impossible or would look like a torn write.
    pub(crate) fn damage_record_of(&mut self, n: usize, key: KeyId) -> bool {
        let (partition, mut rng) = (self.partition(key), self.rng_for(Stream::Downs, n));
        let is_damaged = self.nodes[n].damage_record_of(partition, &key_name(key), &mut rng);
        if is_damaged {
            self.record_disaster(n, Disaster::BadRecord, None);
        }
        is_damaged
    }

    fn wipe_disk(&mut self, n: usize, name: Option<OccurrenceId>) {
        self.record_disaster(n, Disaster::Wiped, name);
        self.go_down(n, Down::PowerCut);
        self.replace_disk(n);
    }

    /// Initializes an empty replacement disk. The peer must be down.
    fn replace_disk(&mut self, n: usize) {
        self.record_lost_values(n);
        let Some(snapshot) = self.snapshot_for(n) else { return self.retire(n) };
        // The peer that supplies the member list also supplies the newest generation that it knows for this member.
        let member = self.nodes[n].member;
        let known = self.nodes.iter().filter_map(|node| node.peer.as_ref()?.newest_generation(member)).max();
        // If all are down, an operator first starts another peer, which has stored the last generation that it saw.
        let last = known.unwrap_or(self.nodes[n].start);
        self.nodes[n].wipe();
        if self.schedule.chance(Kind::CrashInReplacement, self.plan.process.crash_in_recovery)
            && let Some(mut injection) = self.schedule.next_injection(Kind::CrashInReplacement)
        {
            let call = injection.rng.below(30);
            // The result is irrelevant: the replacement is repeated below.
            let _ = self.nodes[n].replace(self.time, (&snapshot, last), Some(call), &mut injection.rng);
            self.stats.count_fault("crash in a replacement");
            self.record(injection.name, |world| format!("the replacement of {} is interrupted", world.nodes[n].name));
        }
        let mut rng = self.rng_for(Stream::Replacements, n);
        if let Err(reason) = self.nodes[n].replace(self.time, (&snapshot, last), None, &mut rng) {
            let what = format!("{} cannot rejoin with an empty disk: {reason}", self.nodes[n].name);
            self.violations.push(Violation::new("liveness", what));
        }
    }

    /// Handles a failed startup. Replaces the disk if it was corrupted and the error recommends `--replace`; anything else is a
    /// violation.
    pub(super) fn on_start_failure(&mut self, n: usize, reason: String) {
        if self.nodes[n].disk_damage != Some(DiskDamage::Damaged) || !reason.contains("--replace") {
            return self.cannot_start(n, reason);
        }
        self.stats.count_fault("replaced as nothing else was left");
        self.trace.event(self.time, format_args!("replace {n}"), || format!("{} is replaced: {reason}", self.nodes[n].name));
        self.replace_disk(n);
    }

    pub(super) fn record_disaster(&mut self, n: usize, kind: Disaster, name: Option<OccurrenceId>) {
        if let Some(name) = name {
            self.record(name, |world| format!("the disk of {} is corrupt: {kind:?}", world.nodes[n].name));
        }
        self.record_lost_values(n);
        self.disks_lost += 1;
        self.disk_rolled_back |= kind == Disaster::Old;
        self.stats.count_fault(&format!("{kind:?} disk"));
        self.trace.event(self.time, format_args!("disaster {n} {kind:?}"), || {
            format!("the disk of {} is corrupt: {kind:?}", self.nodes[n].name)
        });
    }

    /// When peer `n` loses data, records the values that have no guaranteed copy elsewhere.
    ///
    /// Another peer's copy is guaranteed if that peer has acknowledged it, or is an owner that has seen the dot and has a fully
    /// synced WAL.
    pub(super) fn record_lost_values(&mut self, n: usize) {
        let others: Vec<(usize, &Node, Option<&Store>)> = (0..self.nodes.len())
            .zip(&self.nodes)
            .map(|(index, node)| (index, node, durable_store(node)))
            .filter(|other| other.0 != n && other.1.is_member && !other.1.is_lost)
            .collect();
        let is_held = |partition: u16, dot: Dot, key: KeyId| {
            let (name, owners) = (key_name(key), self.owners(key));
            let has_seen = |store: &Store| store.clock(PartitionId(partition)).contains(dot);
            others.iter().any(|(index, node, store)| {
                node.shadow.has_acked(&name, dot) || (owners.contains(index) && store.is_some_and(has_seen))
            })
        };
        let lost = self.dots.all().filter(|(partition, dot, info)| !is_held(*partition, *dot, info.key));
        let lost: Vec<_> = lost.map(|(_, _, info)| info.value).collect();
        lost.into_iter().for_each(|value| self.history.record_lost(value, self.time));
    }

    /// Stops a peer that was rejected as a stale copy. It restarts empty under a new actor.
    pub(super) fn on_stale_copy_rejected(&mut self, n: usize, reason: &str) {
        if self.nodes[n].disk_damage != Some(DiskDamage::Old) {
            return self.violations.push(Violation::new("liveness", format!("{} is refused: {reason}", self.nodes[n].name)));
        }
        self.stats.count_fault("refused as an old copy");
        self.record_lost_values(n);
        self.go_down(n, Down::Kill);
        // Free disk space, as an operator would, so that the rejection can be recorded.
        self.free_disk(n);
        if let Err(error) = self.nodes[n].record_rejection(reason) {
            self.violations
                .push(Violation::new("liveness", format!("{} cannot record its rejection: {error}", self.nodes[n].name)));
        }
    }
}

/// The store of a running peer whose WAL is fully synced.
pub(super) fn durable_store(node: &Node) -> Option<&Store> {
    let store = node.peer.as_ref()?.store();
    (store.durable() >= store.appended()).then_some(store)
}
