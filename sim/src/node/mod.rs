//! A simulated machine: one sans-I/O peer with its disk, disk jobs and clocks.

pub mod clock;
mod corruption;
pub(crate) mod pace;
pub mod requests;

use crate::disk::{Faults, NO_SPACE, SimDisk, WriteFate};
use crate::oracle::durability::Shadow;
use crate::oracle::views::ViewTracker;
use crate::plan::tuning::Tuning;
use crate::rng::SimRng;
use clock::MachineClock;
use henge::message::{MemberId, MemberInfo, SyncMode};
use henge::unstable::broken::{Rule, is_broken};
use henge::unstable::membership::{RingConfig, RingState};
use henge::unstable::message::Lsn;
use henge::unstable::peer::{DurabilityQueue, Effect, Event, EvictionPolicy, Now, Peer, PeerConfig};
use henge::unstable::storage::{
    CheckError, Disk, DiskDone, DiskJob, Finding, LogWrite, OpenFiles, OpenOptions, Store, StoreOptions, check, execute,
};
use henge::unstable::vclock::{Actor, Generation};
use pace::Pace;
use requests::{PeerRequest, PendingRequests};
use std::collections::BTreeMap;

/// How a peer goes down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Down {
    /// The process is killed; unsynced writes survive.
    Kill,
    /// The machine loses power; any subset of unsynced writes may be lost.
    PowerCut,
    /// A graceful stop after flushing the WAL.
    Clean,
}

/// The outcome of a startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Started {
    /// The peer is running.
    Up,
    /// Power failed during startup.
    Crashed,
    /// A disk call failed, and the process exited with the error.
    Failed,
    /// The disk is too full to start.
    DiskFull,
}

/// The kind of damage injected into a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskDamage {
    /// Durable bytes are corrupt.
    Damaged,
    /// The disk was rolled back to a stale copy.
    Old,
    /// A stale copy that other peers have rejected.
    Refused,
}

/// An effect held until the WAL reaches an LSN.
pub struct Held {
    /// The position among all effects of its peer.
    number: u64,
    /// The held effect.
    pub effect: Effect,
    /// The peer requests that it responds to, if any.
    pub requests: Vec<PeerRequest>,
}

/// One peer, up or down.
pub struct Node {
    /// Display name: A, B, C…
    pub name: String,
    /// The peer; none while it is down.
    pub peer: Option<Peer>,
    /// The peer's member id, set at the first startup.
    pub member: MemberId,
    /// The actor under which it writes.
    pub actor: Actor,
    /// The peer's current or most recent generation.
    pub start: Generation,
    /// Number of startups in this run, used to discard events addressed to an earlier process.
    pub incarnation: u64,
    /// The last process of the previous release, once the upgrade has begun.
    pub old_incarnation: Option<u64>,
    /// Events queued for the next batch.
    pub inbox: Vec<Event>,
    /// Disk jobs in flight.
    pub jobs: BTreeMap<u64, DiskJob>,
    /// Effects that wait for the log.
    pub held: DurabilityQueue<Held>,
    /// The number of effects that have been held so far.
    effects: u64,
    /// Time of the scheduled wake-up (microseconds).
    pub wake_at: Option<u64>,
    /// End of the current process pause (microseconds).
    pub paused_until: u64,
    /// Whether it is shutting down and only flushing its WAL.
    pub stopping: bool,
    /// The peer stops as soon as its forwarded requests are finished.
    pub(crate) is_draining: bool,
    /// Set once its counters are near their limits: how long it runs on after asking for a restart (microseconds).
    pub(crate) restart_delay: Option<u64>,
    /// The clocks of its machine.
    pub clock: MachineClock,
    /// The durability oracle's record of the data that it has acknowledged.
    pub shadow: Shadow,
    /// Messages that it has not answered yet.
    pub requests: PendingRequests,
    /// Whether it has acknowledged bootstrap (membership change 0), which must then be durable.
    pub is_bootstrapped: bool,
    /// The identity files after the first startup, for `EnvBug::OldIdentity`.
    first_identity: Vec<(String, Vec<u8>)>,
    /// Disk damage from which it has not yet recovered.
    pub disk_damage: Option<DiskDamage>,
    /// Suppresses automatic restarts while set.
    pub stays_down: bool,
    /// The peer is started with `--quarantine`.
    pub(crate) quarantine: bool,
    /// The snapshot for a disk rollback.
    pub(crate) disk_snapshot: Option<SimDisk>,
    /// The generation in which `disk_snapshot` was taken.
    pub(crate) snapshot_generation: Generation,
    /// The membership oracle's state for this generation.
    pub(crate) view_tracker: ViewTracker,
    /// Time of the last wake-up on its own clock (milliseconds), and the number of wake-ups in that millisecond.
    pub(crate) woken: (u64, u32),
    /// Disk capacity in bytes during a full-disk fault.
    pub(crate) capacity: Option<u64>,
    /// A fatal I/O error was injected, so the process must exit.
    pub(crate) has_failed: bool,
    /// The process has exited on its own and receives no more inputs.
    pub(crate) is_halted: bool,
    /// Delay from the next startup to a power cut (microseconds).
    pub(crate) cut_after_start: Option<u64>,
    /// Whether this disk has ever been corrupted.
    pub(crate) was_corrupted: bool,
    /// Whether the last startup loaded a checkpoint.
    pub(crate) loaded_checkpoint: bool,
    /// Whether it is a participant of the newest ring configuration.
    pub(crate) is_member: bool,
    /// The peer has never been a member.
    pub(crate) is_spare: bool,
    /// The peer is dead or cut off, and an operator evicts it.
    pub(crate) is_lost: bool,
    /// The peer accepts no connections and never starts again.
    pub(crate) is_retired: bool,
    /// The epoch in which it was last observed.
    pub(crate) epoch: Option<u64>,
    /// An epoch that it chose alone, and the LSN at which that choice is durable.
    pub(crate) tentative_epoch: Option<(u64, Lsn)>,
    /// Control messages to it are lost. Used only by directed runs.
    pub(crate) drops_control: bool,
    /// The heartbeats that it sends are lost. Used only by directed runs.
    pub(crate) drops_heartbeats: bool,
    /// The peer's heartbeats report no faults. Used only by directed runs.
    pub(crate) hides_faults: bool,
    /// Added to each disk job (microseconds). Used only by directed runs.
    pub(crate) disk_delay: u64,
    /// Added to each read of a record from the disk (microseconds). Used only by directed runs.
    pub(crate) read_delay: u64,
    /// Added to each write of a checkpoint file (microseconds). Used only by directed runs.
    pub(crate) checkpoint_delay: u64,
    pub(crate) pace: Pace,
    /// The policy of its next processes.
    pub eviction: EvictionPolicy,
    /// Added to each message from and to it (microseconds). Used only by directed runs.
    pub(crate) link_delay: u64,
    /// The peer's actor, if it last reported that it can vote.
    pub(crate) voter: Option<Actor>,
    zone: String,
    tuning: Tuning,
    pub(crate) disk: SimDisk,
    pub(crate) files: OpenFiles<SimDisk>,
}

impl Node {
    /// Whether the peer is repairing corrupt records from other replicas.
    pub fn is_repairing(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.load().healings > 0)
    }

    /// A peer that was never started, with an empty disk.
    pub fn new(index: usize, zones: u64, tuning: Tuning, is_founder: bool) -> Node {
        Node {
            name: match index {
                0..26 => char::from(b'A' + index as u8).to_string(),
                _ => format!("P{index}"),
            },
            peer: None,
            member: MemberId(0),
            actor: Actor(0),
            start: Generation(0),
            incarnation: 0,
            old_incarnation: None,
            inbox: Vec::new(),
            jobs: BTreeMap::new(),
            held: DurabilityQueue::default(),
            effects: 0,
            wake_at: None,
            paused_until: 0,
            stopping: false,
            is_draining: false,
            restart_delay: None,
            clock: MachineClock::default(),
            shadow: Shadow::default(),
            requests: PendingRequests::default(),
            is_bootstrapped: false,
            first_identity: Vec::new(),
            disk_damage: None,
            stays_down: false,
            quarantine: false,
            disk_snapshot: None,
            snapshot_generation: Generation(0),
            view_tracker: ViewTracker::default(),
            woken: (0, 0),
            capacity: None,
            has_failed: false,
            is_halted: false,
            cut_after_start: None,
            was_corrupted: false,
            loaded_checkpoint: false,
            is_member: is_founder,
            is_spare: !is_founder,
            is_lost: false,
            is_retired: false,
            epoch: None,
            tentative_epoch: None,
            drops_control: false,
            drops_heartbeats: false,
            hides_faults: false,
            disk_delay: 0,
            read_delay: 0,
            checkpoint_delay: 0,
            pace: Pace::default(),
            eviction: EvictionPolicy::default(),
            link_delay: 0,
            voter: None,
            zone: format!("zone {}", index as u64 % zones),
            tuning,
            disk: SimDisk::new(),
            files: OpenFiles::default(),
        }
    }

    /// Holds an effect, which responds to `requests`, until the WAL is durable up to `after`.
    pub(crate) fn hold(&mut self, after: Lsn, effect: Effect, requests: Vec<PeerRequest>) {
        self.effects += 1;
        self.held.push(after, Held { number: self.effects, effect, requests });
    }

    /// Takes the effects that wait for no LSN above `durable`, in the order in which the peer produced them.
    pub(crate) fn release(&mut self, durable: Lsn) -> Vec<Held> {
        let mut released = Vec::from_iter(std::iter::from_fn(|| self.held.pop_durable(durable)));
        released.sort_unstable_by_key(|held| held.number);
        released
    }

    /// This peer's clock readings at true time `time`.
    pub fn now(&self, time: u64) -> Now {
        self.clock.now(time)
    }

    /// The peer's advertised address.
    pub fn address(&self) -> String {
        format!("{}:7400", self.name)
    }

    /// The peer's entry in a member list.
    pub fn founder(&self) -> MemberInfo {
        MemberInfo { member: self.member, name: self.name.clone(), address: self.address(), zone: self.zone.clone(), weight: 1 }
    }

    /// Whether it is running and keeps a link to `member`.
    pub fn dials(&self, member: MemberId) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.members().iter().any(|known| known.member == member))
    }

    /// Turns the disk's syncs into no-ops.
    pub fn disable_syncs(&self) {
        self.disk.set_faults(Faults { sync_lies: true, ..Faults::default() });
    }

    /// Options for opening the WAL at `time`.
    pub(crate) fn open_options(&self, time: u64, rng: &mut SimRng) -> OpenOptions {
        OpenOptions {
            segment_bytes_min: self.tuning.segment_bytes_min,
            segment_bytes_max: self.tuning.segment_bytes_max,
            quarantine: self.quarantine,
            ..OpenOptions::new(self.now(time).wall_ms, rng.next_u64())
        }
    }

    /// Starts the peer, injecting `faults` during recovery. Fails if the store cannot be opened or a recovery check fails.
    pub fn start(&mut self, time: u64, sync: SyncMode, faults: Faults, rng: &mut SimRng) -> Result<Started, String> {
        let now = self.now(time);
        let log = self.open_options(time, rng);
        let peer_seed = rng.next_u64();
        self.disk.set_faults(Faults { capacity: self.capacity, ..faults });
        let options = StoreOptions { sync, cache_bytes: self.tuning.cache_bytes, log };
        let before = self.disk.copy();
        before.set_faults(Faults::default());
        if self.disk_damage.is_none() && !self.was_corrupted {
            check_no_corruption(&before)?;
        }
        let opened = Store::open(&self.disk, &options);
        let was_reached = |call: Option<u64>| call.is_some_and(|call| self.disk.calls() > call);
        let (has_crashed, has_failed) = (was_reached(faults.crash), was_reached(faults.fail));
        self.reset_disk_faults();
        if has_crashed {
            self.lose_power(rng);
            return Ok(Started::Crashed);
        }
        if opened.is_err() && has_failed {
            return Ok(Started::Failed);
        }
        if self.capacity.is_some() && opened.as_ref().is_err_and(|error| is_disk_full(&error.to_string())) {
            return Ok(Started::DiskFull);
        }
        if opened.is_err() && self.disk_damage == Some(DiskDamage::Damaged) && !self.quarantine {
            // Act as an operator who reads the error and restarts with `--quarantine`.
            self.quarantine = true;
            return self.start(time, sync, Faults::default(), rng);
        }
        let (mut store, found) = opened.map_err(|error| error.to_string())?;
        // A crash must not invalidate the checkpoint: once segments are freed, there is nothing to fall back on.
        if found.is_checkpoint_hurt && !self.was_corrupted && !has_failed {
            return Err("its checkpoint was rejected, although no corruption was injected".to_string());
        }
        self.loaded_checkpoint = found.has_images;
        if found.has_images {
            check_matches_full_replay(&store, &before, &options)?;
        }
        if found.lost_partitions > 0 {
            // The other owners have to restore the acknowledged data of those partitions.
            self.reset_shadow();
        }
        store.set_bounds(self.tuning.bounds);
        store.set_collection_bytes_min(self.tuning.collection_bytes_min);
        if self.disk_damage.is_some_and(|disk_damage| disk_damage != DiskDamage::Old) {
            // A quarantined peer may lose acknowledged data. A peer whose corruption was repaired may not.
            if self.quarantine || self.disk_damage != Some(DiskDamage::Damaged) {
                self.reset_shadow();
            }
            (self.disk_damage, self.quarantine) = (None, false);
        }
        if store.generation() <= self.start && !is_broken(Rule::NoStart) {
            return Err(format!("generation {} is not above the previous generation {}", store.generation().0, self.start.0));
        }
        (self.member, self.actor, self.start) = (store.member(), store.actor(), store.generation());
        self.incarnation += 1;
        (self.wake_at, self.stopping) = (None, false);
        (self.is_draining, self.restart_delay) = (false, None);
        (self.has_failed, self.is_halted, self.view_tracker) = (false, false, ViewTracker::default());
        let (name, address, zone) = (self.name.clone(), self.address(), self.zone.clone());
        let config = PeerConfig { name, address, zone, weight: 1, hedges: self.tuning.hedges };
        store.audit_installs();
        let mut peer = Peer::new(store, config, peer_seed, now);
        if self.tuning.anti_entropy_round_ms.is_some() {
            peer.set_anti_entropy_interval(self.tuning.anti_entropy_round_ms);
        }
        peer.set_eviction_policy(self.eviction.clone());
        self.peer = Some(peer);
        Ok(Started::Up)
    }

    /// Whether its disk is free of damage, failures and a limit.
    pub(crate) fn has_intact_disk(&self) -> bool {
        self.disk_damage.is_none() && !self.was_corrupted && !self.has_failed && self.capacity.is_none()
    }

    /// Durably replaces the ring configuration in the directory of a stopped peer, which forgets its votes on the next one.
    pub(crate) fn store_config(&mut self, time: u64, config: &RingConfig, rng: &mut SimRng) -> Result<(), String> {
        self.reset_disk_faults();
        let options =
            StoreOptions { sync: SyncMode::Always, cache_bytes: self.tuning.cache_bytes, log: self.open_options(time, rng) };
        let (mut store, _) = Store::open(&self.disk, &options).map_err(|error| error.to_string())?;
        let position = store.set_ring_state(&RingState::new(config.clone(), Some(store.actor())));

        let mut files = OpenFiles::default();
        while store.durable() < position {
            let job = store.take_log_write(0).or_else(|| store.take_background_job(0, 0));
            store.on_disk(execute(&self.disk, &mut files, job.ok_or("its store does not sync the configuration")?));
        }
        Ok(())
    }

    /// Leaves the disk with this many free bytes.
    pub(crate) fn limit_free_space(&mut self, bytes: u64) {
        self.capacity = Some(self.disk.used() + bytes);
        self.reset_disk_faults();
    }

    /// Clears all disk faults except the capacity limit.
    pub(crate) fn reset_disk_faults(&self) {
        self.disk.set_faults(Faults { capacity: self.capacity, ..Faults::default() });
    }

    /// Implements `EnvBug::OldIdentity`. The first call saves the identity files; later calls restore them, as if no update had
    /// been synced.
    pub fn restore_first_identity(&mut self) {
        let files = self.disk.durable_files().into_iter().filter(|(path, _)| path.starts_with("NODE"));
        if self.first_identity.is_empty() {
            self.first_identity = files.map(|(path, bytes)| (path, bytes.to_vec())).collect();
            return;
        }
        for (path, bytes) in self.first_identity.clone() {
            self.disk.damage(&path, |now| *now = bytes);
        }
        self.start = Generation(0);
    }

    /// Ends the process, discarding its memory and, in a power cut, some unsynced writes.
    pub fn go_down(&mut self, how: Down, rng: &mut SimRng) {
        (self.peer, self.tentative_epoch) = (None, None);
        self.inbox.clear();
        self.held = DurabilityQueue::default();
        self.requests.clear();
        for (_, job) in std::mem::take(&mut self.jobs) {
            // A job in flight may have run fully, partly or not at all.
            match job {
                DiskJob::Read(_) => {}
                DiskJob::Write(write) if rng.chance(0.7) => {
                    let write = LogWrite { sync: write.sync && rng.chance(0.2), ..write };
                    execute(&self.disk, &mut self.files, DiskJob::Write(write));
                }
                job if rng.chance(0.3) => {
                    execute(&self.disk, &mut self.files, job);
                }
                _ => {}
            }
        }
        if how == Down::PowerCut {
            self.lose_power(rng);
        }
        self.files = OpenFiles::default();
    }

    /// Keeps a random subset of the unsynced writes. All-or-nothing outcomes are as likely as mixed ones.
    pub(crate) fn lose_power(&mut self, rng: &mut SimRng) {
        let kept = *rng.pick(&[0.0, 0.0, 0.2, 0.5, 0.8, 1.0]);
        self.disk = self.disk.after_power_cut(|_| match rng.unit() {
            share if share >= kept => WriteFate::Lost,
            share if share < kept * 0.1 => WriteFate::Torn((share * 1e6) as usize % 512),
            _ => WriteFate::Kept,
        });
        self.files = OpenFiles::default();
        self.reset_disk_faults();
    }

    /// Runs a disk job.
    pub fn execute(&mut self, job: DiskJob) -> DiskDone {
        execute(&self.disk, &mut self.files, job)
    }
}

/// Verifies that `henge check` does not report the effects of a crash as corruption.
fn check_no_corruption(disk: &SimDisk) -> Result<(), String> {
    match check(disk) {
        Err(CheckError::NoStore) => Ok(()),
        Err(error) => Err(format!("cannot check its data directory: {error}")),
        Ok(checked) => match checked.findings.first() {
            None => Ok(()),
            Some(Finding { file, what, .. }) => {
                Err(format!("`henge check` reports {file} as corrupt, although no corruption was injected: {what}"))
            }
        },
    }
}

/// Verifies that recovery from a checkpoint matches a full WAL replay, if one is still possible.
fn check_matches_full_replay(store: &Store, before: &SimDisk, options: &StoreOptions) -> Result<(), String> {
    before.set_faults(Faults::default());
    for name in before.list("checkpoint").unwrap_or_default() {
        before.lose(&format!("checkpoint/{name}"));
    }
    match Store::open(before, options) {
        Ok((all, _)) if (all.digest(), all.appended()) != (store.digest(), store.appended()) => {
            Err("recovery from the checkpoint differs from a full WAL replay".to_string())
        }
        _ => Ok(()),
    }
}

/// Whether a startup error means a full disk. A log rebuild has its own message for this.
fn is_disk_full(error: &str) -> bool {
    error.contains(NO_SPACE) || error.contains("there is no room for the new log")
}
