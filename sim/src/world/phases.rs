//! The phases of a run: bootstrap, inject faults, heal, read every key with R=all, check.

use super::{SMALL_CLUSTER_MAX, Stats, World};
use crate::history::crdt;
use crate::history::{KeyId, Values, key_name};
use crate::oracle::crdts::{self, Guarantees};
use crate::oracle::owners::{self, OwnerState};
use crate::oracle::siblings::{self, HealedKey};
use crate::oracle::{Violation, reads};
use crate::plan::EPOCH_MS;
use crate::plan::schedule::Occurrence;
use crate::request::NativeRequest;
use crate::trace::filter::writes_of;
use crate::workload::Operation;
use henge::message::{Get, Quorum};
use henge::unstable::message::FetchMode;
use henge::unstable::vclock::{Entry, Path, render};
use std::collections::VecDeque;

/// First client id for the final reads.
const AUDITOR: u64 = 1 << 33;
/// Timeout for each recovery step and for requests after healing (microseconds).
const TIMEOUT: u64 = 120_000_000;
/// Timeout for replica convergence after healing (microseconds).
const CONVERGENCE: u64 = 120_000_000;
/// Time for every peer to probe every other (microseconds).
const CLOCK_PROBE_TIME: u64 = 15_000_000;
/// The time in which both ends of a link send a heartbeat and receive its echo (microseconds).
const HEARTBEAT_EXCHANGE_TIME: u64 = 300_000;
/// Maximum lag between owners purging the same expired value (microseconds).
const PURGE_LAG_MAX: u64 = 10_000_000;
/// Idle time for partition clocks and causal contexts to shrink (microseconds).
const QUIET: u64 = 60_000_000;
/// Rounds of final reads. The first triggers read repair; later ones see the effect of delayed messages.
const ROUNDS: u32 = 3;

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The fingerprint of the trace.
    pub hash: u64,
    /// Number of events.
    pub events: u64,
    /// Simulated time (microseconds).
    pub time: u64,
    /// Request and fault counts.
    pub stats: Stats,
    /// Dots tracked by the durability oracle.
    pub tracked_dots: u64,
    /// Reads checked.
    pub reads: u64,
    /// Keys with several versions at one path in the end.
    pub siblings: u64,
    /// Oracle violations.
    pub violations: Vec<Violation>,
    /// Injected faults and started clients, in order.
    pub schedule: Vec<Occurrence>,
    /// The recorded writes of the key in the first violation. Filled only when the trace is printed.
    pub writes: Vec<String>,
}

impl Report {
    /// Fraction of requests that succeeded during the fault phase or, in a run without any, of transactions that were evaluated.
    /// A run with only large or S3 objects counts as answered if one was stored.
    pub fn answered_fraction(&self) -> f64 {
        let (answered, sent) = match self.stats.requests {
            0 if self.stats.transactions.sent() == 0 => ((self.stats.uploads + self.stats.s3_writes).min(1), 1),
            0 => (self.stats.transactions.evaluated(), self.stats.transactions.sent()),
            requests => (self.stats.answered, requests),
        };
        answered as f64 / sent.max(1) as f64
    }
}

impl World {
    /// Runs to completion and builds the report.
    pub(crate) fn report(mut self) -> Report {
        let siblings = self.run_phases();
        let tracked_dots = self.nodes.iter().map(|node| node.shadow.len() as u64).sum();
        let key = self.violations.first().and_then(Violation::key).filter(|_| self.trace.is_printing());
        Report {
            seed: self.plan.seed,
            hash: self.trace.hash(),
            events: self.trace.events(),
            time: self.time,
            tracked_dots,
            reads: self.history.reads().len() as u64,
            siblings,
            stats: self.stats,
            violations: self.violations,
            schedule: self.schedule.occurrences,
            writes: key.map_or(Vec::new(), |key| writes_of(&self.history, key)),
        }
    }

    /// Runs all phases. Returns the number of keys that end with siblings.
    fn run_phases(&mut self) -> u64 {
        self.set_up();
        if self.plan.is_healthy_or_calm() {
            self.wait_until("the founders are linked", World::is_fully_connected);
            self.run_to(self.time + 500_000);
        }
        if !self.faults_active {
            self.create_bucket();
            self.start_faults();
        }
        self.start_conditions();
        self.start_clients();
        self.run_to(self.time + self.plan.fault_phase);
        if self.idle_until > self.time {
            self.run_to(self.idle_until + self.plan.fault_phase / 2);
        }
        self.heal_and_check()
    }

    /// Starts all peers and bootstraps the cluster.
    pub(crate) fn set_up(&mut self) {
        (0..self.nodes.len()).for_each(|n| self.start_node(n));
        if self.plan.process.during_bootstrap {
            self.start_faults();
        }
        self.form();
    }

    /// Heals all faults, waits for the cluster to recover unaided, and runs the final checks. Returns the number of keys with
    /// siblings.
    pub(crate) fn heal_and_check(&mut self) -> u64 {
        let has_silent_links = self.network.has_silent_links();
        self.stop_faults();
        let mut slow_messages_end = self.network.last_arrival();
        if has_silent_links {
            // Until a heartbeat has crossed such a link, a forwarded write looks as if it had been held up there.
            slow_messages_end = slow_messages_end.max(self.time + HEARTBEAT_EXCHANGE_TIME);
        }
        if self.plan.ring.is_some() {
            self.settle_ring();
        }
        self.detect_corrupt_checkpoints();
        self.wait_until("the graceful restarts end", |world| {
            world.restarting.is_none() && !(0..world.nodes.len()).any(|n| world.is_draining(n))
        });
        self.wait_until("the peers are up and linked again", |world| world.is_fully_connected());
        self.await_raised_level();
        self.wait_until("every owner is complete again", |world| world.all_owners_complete());
        self.wait_until("disk jobs from the fault phase finish", World::has_done_slow_jobs);
        // Until a delayed message arrives, it can hold up all later ones on its link.
        self.run_to(self.time.max(slow_messages_end));
        self.wait_until("no peer reports a full disk", World::has_space);
        self.await_voters();
        if self.plan.needs_correct_clocks() {
            // Mere skew is within the peers' tolerance, and idling would stall uploads that must not fail.
            let is_only_skewed = self.plan.skew_ms_max > 0 && self.plan.is_fault_free();
            if self.clocks_jumped && !is_only_skewed {
                // Offsets measured before the clocks were corrected are stale.
                self.idle_until = self.time + CLOCK_PROBE_TIME;
                self.run_to(self.idle_until);
            }
            self.wait_until("every peer trusts its corrected clock", World::clocks_are_trusted);
        }
        self.is_recovered = true;
        self.limit_clients(self.plan.clients.healed_requests);
        self.wait_until("every request is answered after healing", |world| world.clients_are_done());
        self.finish_transactions();
        self.finish_collections();
        self.finish_site_clients();
        self.finish_serial();
        self.finish_redis_clients();
        self.finish_s3();
        self.finish_objects();
        self.await_settled_registers();
        self.wait_until("all hints are delivered after healing", |world| world.no_hints_pending());
        self.converge();
        self.audit_plain_redis_keys();
        self.audit_site_keys();
        self.finish_consumers();
        self.poll_until(CONVERGENCE, "ring", "former owners hold nothing", World::only_owners_hold_data);
        self.poll_until(CONVERGENCE, "membership", "membership views converge", |world| world.find_stale_view().is_none());
        if self.violations.last().is_some_and(|last| last.oracle == "membership") {
            self.violations.extend(self.find_stale_view());
        }
        self.stop_anti_entropy_if_large();
        let finals = self.read_everything();
        self.repair_all_records();
        self.quiesce();
        if self.violations.is_empty() { self.check(&finals) } else { 0 }
    }

    /// Disables anti-entropy in a large cluster, where some exchange is always running and would prevent quiescence.
    fn stop_anti_entropy_if_large(&mut self) {
        if self.nodes.len() > SMALL_CLUSTER_MAX {
            let peers = self.nodes.iter_mut().filter_map(|node| node.peer.as_mut());
            peers.for_each(|peer| peer.set_anti_entropy_interval(None));
        }
    }

    /// Convergence oracle: replicas converge within a time limit without read repair. After an idle minute their causal metadata is
    /// minimal.
    fn converge(&mut self) {
        self.poll_until(CONVERGENCE, "convergence", "replicas converge", World::roots_are_equal);
        let minute = if self.plan.idles_after_healing { self.time + QUIET } else { self.time };
        self.run_to(minute.max(self.purge_deadline()));
        self.expect_roots();
        if self.plan.idles_after_healing {
            self.poll_until(CONVERGENCE, "convergence", "contexts and clocks are minimal", World::metadata_is_minimal);
            let excess_metadata: Vec<String> = self.excess_metadata().take(3).collect();
            if let Some(violation) =
                self.violations.last_mut().filter(|violation| violation.oracle == "convergence" && !excess_metadata.is_empty())
            {
                violation.what = format!("{}: {}", violation.what, excess_metadata.join("; "));
            }
        }
    }

    /// Loads every key on disks that were corrupted. An unloaded key may exist only in a corrupt checkpoint file, and a peer that
    /// detects this restarts.
    fn detect_corrupt_checkpoints(&mut self) {
        for n in (0..self.nodes.len()).filter(|n| self.nodes[*n].was_corrupted).collect::<Vec<_>>() {
            for key in self.all_keys() {
                self.fetch_entry(n, &key, FetchMode::Dots);
            }
        }
        self.run_to(self.time + 1);
    }

    /// Waits for matching Merkle roots, since owners may purge a recently expired value at different times.
    fn expect_roots(&mut self) {
        if self.plan.has_expiries() {
            self.poll_until(PURGE_LAG_MAX, "convergence", "all owners purge the same expired values", World::roots_are_equal);
        }
    }

    /// Reads every record to trigger repair of latent corruption. Cached records hide the disk's state, so this needs two clean
    /// rounds: after the first, either all keys stay cached or the second reads each from disk.
    fn repair_all_records(&mut self) {
        let end = self.time + TIMEOUT;
        let mut clean_rounds = 0;
        while self.disks_lost > 0 && self.violations.is_empty() && self.time < end {
            let keys = self.all_keys();
            let copies: Vec<_> = keys
                .iter()
                .flat_map(|key| self.owners_of(self.partition_of(key)).into_iter().map(move |owner| (owner, key)))
                .collect();
            let unread = copies.into_iter().filter(|(owner, key)| self.fetch_entry(*owner, key, FetchMode::Full).is_none());
            clean_rounds = if unread.count() == 0 { clean_rounds + 1 } else { 0 };
            if clean_rounds == 2 {
                return;
            }
            self.run_to(self.time + 100_000);
        }
    }

    /// Waits until no messages, jobs or operations are in flight and all owners have purged the same expired values.
    fn quiesce(&mut self) {
        self.wait_until("all operations and pulls finish", World::is_idle);
        if let Some(violation) = self.violations.last_mut().filter(|violation| violation.oracle == "liveness") {
            let busy = self.nodes.iter().filter_map(|node| Some((&node.name, node.peer.as_ref()?.load())));
            let busy: Vec<String> = busy.map(|(name, load)| format!("{name}: {load:?}")).collect();
            violation.what = format!("{}; {}", violation.what, busy.join("; "));
        }
        let has_expiries = self.plan.has_expiries();
        self.wait_until("the cluster is quiescent and converged", |world| {
            world.is_idle() && world.is_quiet() && (!has_expiries || world.roots_are_equal())
        });
    }

    /// Like `wait_until`, but polls every 100 ms, for expensive conditions.
    pub(crate) fn poll_until(&mut self, limit: u64, oracle: &'static str, what: &str, condition: impl Fn(&World) -> bool) {
        let end = self.time + limit;
        while self.violations.is_empty() && !condition(self) {
            if self.time >= end {
                let what = format!("timed out after {} s of simulated time waiting until {what}", limit / 1_000_000);
                return self.violations.push(Violation::new(oracle, what));
            }
            self.run_to(self.time + 100_000);
        }
    }

    pub(crate) fn wait_until(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        if self.violations.is_empty() && !self.run_until(TIMEOUT, condition) && self.violations.is_empty() {
            let what = format!("timed out after {} s of simulated time waiting until {what}", TIMEOUT / 1_000_000);
            self.violations.push(Violation::new("liveness", what));
        }
    }

    /// Waits until all peers acknowledge bootstrap. With faults active, waits at most a second after the first acknowledgement; the
    /// other peers finish during the run.
    fn form(&mut self) {
        self.begin_bootstrap();
        self.wait_until("a peer acknowledges bootstrap", |world| world.bootstrapped_count() > 0);
        let limit = if self.faults_active { 1_000_000 } else { TIMEOUT };
        self.run_until(limit, |world| world.bootstrapped_count() == world.plan.founders());
    }

    /// Reads every key with R=all in several rounds and returns the last results. All messages in flight, including late
    /// duplicates, are delivered between rounds.
    fn read_everything(&mut self) -> Vec<(KeyId, Values)> {
        let mut finals = Vec::new();
        for round in 0..ROUNDS {
            if round > 0 {
                self.wait_until("all messages in flight arrive", |world| world.is_quiet());
                self.wait_until("hints from late messages are delivered", |world| world.no_hints_pending());
            }
            let script: VecDeque<Operation> = self.keys().map(|key| self.read_all(key)).collect();
            let auditor = self.add_client(AUDITOR + u64::from(round), Some(script));
            self.wait_until("every key can be read with R=all", |world| world.clients_are_done());
            let found = &self.clients[auditor].found;
            finals = found.iter().map(|(key, values)| (*key, values.clone())).collect();
        }
        self.wait_until("all messages in flight arrive", |world| world.is_quiet());
        finals
    }

    fn read_all(&self, key: KeyId) -> Operation {
        let request = NativeRequest::Get(Get {
            key: key_name(key),
            path: String::new(),
            r: Quorum::All,
            session: Default::default(),
            last_writer_wins: false,
            deadline_ms: 0,
            wants_context: true,
        });
        Operation { key, request, scope: None, values: Vec::new(), quorum: Quorum::All }
    }

    fn check(&mut self, finals: &[(KeyId, Values)]) -> u64 {
        let replicas = self.replicas();
        let (clocks_agree, wall_ms) = (!self.clocks_jumped, self.latest_wall());
        let mut siblings = 0;
        if finals.len() != usize::from(self.plan.clients.keys) {
            let what = format!("{} of {} keys could be read with R=all after healing", finals.len(), self.plan.clients.keys);
            self.violations.push(Violation::new("liveness", what));
        }
        if self.stats.answered_healed < self.stats.requests_healed {
            let what =
                format!("{} of {} requests were answered after healing", self.stats.answered_healed, self.stats.requests_healed);
            self.violations.push(Violation::new("liveness", what));
        }
        for (key, live) in finals {
            let healed =
                HealedKey { key: *key, live: live.clone(), replicas, disks_lost: self.disks_lost > 0, clocks_agree, wall_ms };
            self.violations.extend(siblings::check(&self.history, &healed));
            let paths =
                live.iter().filter_map(|value| Some(self.history.write_of(*value)?.1)).collect::<std::collections::BTreeSet<_>>();
            siblings += u64::from(paths.len() < live.len());
            self.check_converged(*key, live);
        }
        self.check_merkle_roots();
        self.check_crdts();
        self.check_named_keys();
        self.check_expired_purged();
        let min_acks = if self.disks_lost > 0 { replicas / 2 + 1 } else { 1 };
        let misses = reads::check(&self.history, replicas, min_acks);
        // A peer on a rolled-back disk cannot detect that it is stale until it contacts another peer.
        let is_guaranteed = |violation: &Violation| !self.disk_rolled_back || violation.oracle != "quorum-read";
        self.violations.extend(misses.into_iter().filter(is_guaranteed).collect::<Vec<_>>());
        siblings
    }

    /// CRDT oracle: checks every owner's final counters and sets, and all reads of them.
    fn check_crdts(&mut self) {
        if !self.plan.crdts && self.crdts.writes.is_empty() {
            return;
        }
        let (replicas, no_disk_lost) = (self.replicas(), self.disks_lost == 0);
        let min_acks = if no_disk_lost { 1 } else { replicas / 2 + 1 };
        let guarantees = Guarantees { replicas, min_acks, no_disk_lost, reads_are_regular: !self.disk_rolled_back };
        for key in crdt::KEYS {
            for owner in self.owners(key) {
                let Some(entry) = self.fetch_entry(owner, &key_name(key), FetchMode::Full) else { continue };
                let path = Path::parse(crdt::path_of(key)).expect("a path");
                let value = render(&entry, &path, 0, false).and_then(|rendered| rendered.value);
                match crdt::read(key, value.as_ref()) {
                    Ok(shown) => self.violations.extend(crdts::check_final(&self.history, &self.crdts, guarantees, key, &shown)),
                    Err(what) => self.violations.push(Violation::new("crdt", format!("key {}: {what}", key.0))),
                }
            }
        }
        self.violations.extend(crdts::check_reads(&self.history, &self.crdts, guarantees));
        self.stats.counted += self.crdts.writes.iter().filter(|done| self.history.write(done.write).is_acked()).count() as u64;
    }

    /// Convergence oracle: all owners hold the same live dots, and these match the final read.
    fn check_converged(&mut self, key: KeyId, live: &Values) {
        let partition = self.partition(key);
        let mut owners = Vec::new();
        for owner in self.owners(key) {
            let entry = self.fetch_entry(owner, &key_name(key), FetchMode::Full);
            if let Some(entry) = &entry {
                self.record_versions(key, entry);
            }
            let dots: Vec<_> = entry.iter().flat_map(Entry::dots).collect();
            let values = self.dots.values(partition.0, &dots);
            owners.push(OwnerState { owner: self.nodes[owner].name.clone(), entry, values });
        }
        let wall_ms = EPOCH_MS + self.time / 1_000;
        self.violations.extend(owners::check(&self.history, (key, live), &owners, wall_ms));
    }
}
