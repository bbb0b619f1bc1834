//! Test harness: a store on an in-memory disk with a synchronous driver, and generated steps that exercise its operations.

use super::memory_disk::MemoryDisk;
use crate::consensus::{Batch, Delta, Register};
use crate::membership::paxos::Ballot;
use crate::membership::{RingConfig, RingState};
use crate::message::{MemberRecord, SyncMode};
use crate::ring::{Change, ClusterId, MemberId, MemberInfo, PartitionId};
use crate::storage::checkpoint::manifest::{Manifest, ManifestCopies};
use crate::storage::{
    DedupEntry, DiskDone, DiskJob, Location, OpenFiles, OpenOptions, RecoverySummary, Store, StoreBounds, StoreError, StoreOptions,
    execute, repair,
};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, pack};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::fmt::Write;

pub const OTHER: MemberId = MemberId(77);
pub const THIRD: MemberId = MemberId(78);
pub const WALL_MS: u64 = 1_700_000_000_000;

/// A store with its disk.
pub struct Harness {
    pub disk: MemoryDisk,
    pub files: OpenFiles<MemoryDisk>,
    /// Background jobs issued but not yet executed.
    in_flight: Vec<DiskJob>,
    /// Maximum number of outstanding background jobs.
    pub concurrency: usize,
    pub store: Store,
    pub ms: u64,
    seed: u64,
    bounds: StoreBounds,
}

fn bounds() -> StoreBounds {
    StoreBounds { checkpoint_bytes_min: 3_000, ..StoreBounds::default() }
}

pub fn options(seed: u64) -> StoreOptions {
    let log = OpenOptions { segment_bytes_min: 8 << 10, segment_bytes_max: 16 << 10, ..OpenOptions::new(WALL_MS, seed) };
    StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log }
}

pub fn open(disk: &MemoryDisk, seed: u64) -> (Store, RecoverySummary) {
    let (mut store, recovery) = Store::open(disk, &options(seed)).expect("the store opens");
    store.set_bounds(bounds());
    (store, recovery)
}

pub fn copy(disk: &MemoryDisk) -> MemoryDisk {
    let copy = MemoryDisk::default();
    copy.restore(&disk.clone_files());
    copy
}

pub fn manifest_of(disk: &MemoryDisk) -> Manifest {
    let copies = ManifestCopies::read(disk);
    assert!(copies.bad.is_empty() && copies.are_same, "{copies:?}");
    copies.manifest.expect("it exists")
}

/// A register that has accepted one write of `bytes` in `round`.
pub fn accepted(round: u64, bytes: usize) -> Register {
    let (mut register, ballot) = (Register::BLANK, Ballot { round, actor: Actor(9) });
    let delta = Delta { key: Bytes::from_static(b"lock"), entry: vec![7; bytes].into() };
    register.accept(ballot, Batch::default().followed_by(ballot, round, vec![delta])).expect("nothing was promised");
    register
}

impl Harness {
    pub fn new(seed: u64) -> Harness {
        let (mut harness, _) = Harness::open(MemoryDisk::default(), seed);
        let founder = |member, name: &str| MemberInfo {
            member,
            name: name.into(),
            address: format!("{name}:1"),
            zone: String::new(),
            weight: 1,
        };
        let change = Change::Formed {
            cluster: ClusterId(5),
            secret: *b"sixteen byte key",
            partitions: 4,
            replicas: 3,
            placement_rule: 1,
            founders: vec![founder(harness.store.member(), "one"), founder(OTHER, "other"), founder(THIRD, "third")],
        };
        harness.store.append_membership(&change);
        harness.run_until_idle();
        harness
    }

    /// Sets the garbage threshold for compaction, and makes compaction work in small pieces.
    pub fn compact_from(&mut self, bytes: u64) {
        (self.bounds.compaction_bytes_min, self.bounds.compaction_piece_bytes) = (bytes, 1_000);
        self.store.set_bounds(self.bounds);
    }

    /// Stores and returns a ring state with the founders as members.
    pub fn set_epoch(&mut self, epoch: u64) -> RingState {
        let state =
            RingState::new(RingConfig { epoch, ..RingConfig::initial(&self.store.membership()[0]) }, Some(self.store.actor()));
        self.store.set_ring_state(&state);
        state
    }

    /// Sets the log bytes per checkpoint round.
    pub fn checkpoint_from(&mut self, bytes: u64) {
        self.bounds.checkpoint_bytes_min = bytes;
        self.store.set_bounds(self.bounds);
    }

    /// Enables unloading of partitions after one idle second.
    pub fn unload(&mut self) {
        (self.bounds.unload_after_ms, self.bounds.unload_bytes_min) = (1_000, 1);
        self.store.set_bounds(self.bounds);
    }

    /// Idles for a while and returns the number of unloaded partitions.
    pub fn idle(&mut self) -> usize {
        for _ in 0..20 {
            self.run_until_idle();
            self.ms += 1_000;
            self.store.unload_unused(self.ms, true);
        }
        self.store.index().partitions().iter().filter(|partition| !partition.is_loaded()).count()
    }

    /// Loads all partitions.
    pub fn load(&mut self) {
        while !self.store.ensure_all_loaded() {
            self.work(1);
        }
    }

    /// Advances the clock.
    pub fn sleep(&mut self, ms: u64) {
        self.ms += ms;
        self.store.on_wake();
    }

    /// Opens a store on the given disk.
    pub fn open(disk: MemoryDisk, seed: u64) -> (Harness, RecoverySummary) {
        let (store, recovery) = open(&disk, seed);
        (
            Harness {
                disk,
                files: OpenFiles::default(),
                in_flight: Vec::new(),
                concurrency: 1,
                store,
                ms: 0,
                seed,
                bounds: bounds(),
            },
            recovery,
        )
    }

    /// Flushes the log without running background jobs.
    pub fn write(&mut self) {
        while let Some(job) = self.store.take_log_write(self.ms) {
            self.store.on_disk(execute(&self.disk, &mut self.files, job));
        }
    }

    /// Runs up to `jobs` disk jobs.
    pub fn work(&mut self, jobs: usize) {
        for _ in 0..jobs {
            self.ms += 1_000;
            let more = self.concurrency - self.in_flight.len();
            self.in_flight.extend(std::iter::from_fn(|| self.store.take_background_job(self.ms, 0)).take(more));
            let job = match self.store.take_log_write(self.ms) {
                Some(write) => write,
                None if self.in_flight.is_empty() && self.store.has_unfinished_step() => continue,
                None if self.in_flight.is_empty() => return,
                // Complete jobs out of order, in an aperiodic pattern that cannot starve the oldest.
                None => self.in_flight.remove((self.ms / 1_000).count_ones() as usize % 2 % self.in_flight.len()),
            };
            self.store.on_disk(execute(&self.disk, &mut self.files, job));
        }
    }

    pub fn run_until_idle(&mut self) {
        self.work(usize::MAX);
    }

    /// Writes a full checkpoint.
    pub fn checkpoint(&mut self) {
        self.store.checkpoints_mut().expedite();
        self.sleep(0);
        self.run_until_idle();
    }

    /// Corrupts the first log record that contains `encoded`.
    pub fn corrupt_in_log(&self, encoded: &[u8]) {
        let find =
            |(path, bytes): (String, Vec<u8>)| Some((path, bytes.windows(encoded.len()).position(|window| window == encoded)?));
        let (path, at) = self.disk.files("log/").into_iter().find_map(find).expect("the bytes are in the log");
        self.disk.flip(&path, at);
    }

    /// Rebuilds the log, which must be corrupt or refused, and restarts.
    pub fn quarantine(&mut self) {
        assert_eq!(repair(&self.disk, &OpenOptions::new(WALL_MS, 500)), Ok(true));
        self.restart();
    }

    /// Runs more scrub rounds.
    pub fn scrub(&mut self, rounds: u64) {
        let until = self.store.scrub_metrics().rounds + rounds;
        self.store.set_bounds(StoreBounds { scrub_pause_ms_max: 1, ..self.bounds });
        for _ in 0..100_000 {
            if self.store.scrub_metrics().rounds >= until {
                return self.store.set_bounds(self.bounds);
            }
            self.store.on_wake();
            self.work(1);
        }
        panic!("the scrub round did not finish: {:?}", self.store.scrub_metrics());
    }

    fn warm(&mut self, location: Location) {
        let job = DiskJob::Read(self.store.read_job(0, location));
        let done = execute(&self.disk, &mut self.files, job);
        assert!(matches!(&done, DiskDone::Read(read) if read.result.is_ok()), "{done:?}");
        self.store.on_disk(done);
    }

    /// Runs `act`, reading uncached records and retrying as needed.
    pub fn with_reads<T>(&mut self, mut act: impl FnMut(&mut Store) -> Result<T, StoreError>) -> Option<T> {
        loop {
            match act(&mut self.store) {
                Ok(done) => return Some(done),
                Err(StoreError::Cold(location)) => self.warm(location),
                Err(_) => return None,
            }
        }
    }

    pub fn restart(&mut self) -> RecoverySummary {
        self.seed += 1;
        self.files = OpenFiles::default();
        self.in_flight.clear();
        let (store, recovery) = open(&self.disk, self.seed);
        self.store = store;
        self.store.set_bounds(self.bounds);
        recovery
    }

    pub fn step(&mut self, (kind, key, number): (u8, u8, u16)) {
        self.load();
        let partition = PartitionId(u16::from(key % 3));
        let name = match key % 7 {
            0 => vec![b'k'; 150 + usize::from(key)],
            1 => Vec::new(),
            _ => format!("user:{}", key % 23).into_bytes(),
        };
        let key = Bytes::from(name);
        let time = Timestamp(WALL_MS << 16 | u64::from(number));
        let version = |dot, path: &str, expiry_ms| Version {
            dot,
            path: Path::parse(path).expect("a path"),
            kind: if path.is_empty() { Kind::Bytes } else { Kind::Scalar },
            value: Bytes::from(format!("\"{number} {}\"", "x".repeat(usize::from(number % 300)))),
            time,
            expires_at: ExpiresAt::from_stored(expiry_ms),
            life: Life::OWN,
            whole: Default::default(),
        };
        let foreign = Dot {
            actor: Actor(u64::from(number % 5) + 1),
            counter: Generation(2 + u32::from(number % 3)).base() | u64::from(number),
        };
        match kind {
            0..6 => {
                let dot = if kind < 4 { self.store.issue_dots(partition, 1) } else { foreign };
                let context = if number.is_multiple_of(2) { self.store.clock(partition).clone() } else { DotSet::new() };
                let expiry_ms = if number.is_multiple_of(5) { WALL_MS + u64::from(number) } else { 0 };
                let entry = pack(&Entry::new(vec![version(dot, "", expiry_ms)], context.clone()));
                let dedup_entry = DedupEntry {
                    session: u64::from(kind),
                    number: u64::from(number),
                    digest: 7,
                    wall_ms: WALL_MS,
                    first: dot,
                    count: 1,
                    covered: context,
                };
                self.with_reads(|store| store.apply(partition, &key, &entry, (kind < 3).then_some(&dedup_entry)));
            }
            6 => {
                // A context dot that is not in the partition clock.
                let unseen: DotSet = [Dot { counter: foreign.counter + 70_000, ..foreign }].into_iter().collect();
                let dot = self.store.issue_dots(partition, 2);
                let second = Dot { counter: dot.counter + 1, ..dot };
                let entry = pack(&Entry::new(vec![version(dot, "a.b", 0), version(second, "a.c", 0)], unseen));
                self.with_reads(|store| store.apply(partition, &key, &entry, None));
            }
            7 => {
                let removal = pack(&Entry::new(Vec::new(), self.store.clock(partition).clone()));
                self.with_reads(|store| store.apply(partition, &key, &removal, None));
            }
            8 => {
                let entry = pack(&Entry::new(vec![version(foreign, "", 0)], DotSet::new()));
                let targets: &[MemberId] = if number.is_multiple_of(2) { &[OTHER] } else { &[OTHER, THIRD] };
                self.with_reads(|store| store.store_hint(partition, &key, &entry, targets, WALL_MS));
            }
            9 => {
                if let Some(hint) = self.store.next_hint_for(OTHER, crate::message::Lsn(0)) {
                    self.store.mark_hint_delivered(hint.partition, &hint.key, OTHER, hint.position);
                }
            }
            10 => drop(self.store.raise_fence(Actor(u64::from(number % 4)), OTHER, Generation(u32::from(number)))),
            11 => drop(
                self.store.merge_clock(partition, &[Dot { counter: foreign.counter + 90_000, ..foreign }].into_iter().collect()),
            ),
            12 => match number % 4 {
                0 => drop(self.store.reset_partition(partition)),
                _ => drop(self.store.record_exchange(partition, Some((OTHER, number.is_multiple_of(2))), &[OTHER, THIRD])),
            },
            13 => {
                let record = MemberRecord {
                    member: if number.is_multiple_of(2) { OTHER } else { THIRD },
                    actor: Actor(9),
                    retired_actors: Vec::new(),
                    generation: Generation(u32::from(number)),
                    nonce: 5,
                    incarnation: 1,
                    name: "other".into(),
                    address: format!("10.0.0.{number}:1"),
                    incomplete: 0,
                };
                self.store.store_member(&record);
            }
            14 => drop(self.with_reads(|store| store.expire(partition, &key, WALL_MS + u64::from(number)))),
            15 => self.store.strip_contexts(),
            16 if number.is_multiple_of(4) => drop(self.set_epoch(self.store.appended().0)),
            17 if number.is_multiple_of(4) => drop(self.store.set_register(partition, accepted(number.into(), key.len()))),
            18 if number.is_multiple_of(8) => drop(self.store.set_register(partition, Register::BLANK)),
            _ => self.work(usize::from(number % 4)),
        }
    }
}

/// Runs the store on nothing but its own timers.
pub fn idle_for_a_minute(harness: &mut Harness) {
    let end_ms = harness.ms + 60_000;
    while harness.ms < end_ms {
        while let Some(job) = harness.store.take_log_write(harness.ms).or_else(|| harness.store.take_background_job(harness.ms, 0))
        {
            harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        }
        let wake_ms = harness.store.next_wake().unwrap_or(end_ms).min(end_ms);
        harness.sleep(wake_ms.saturating_sub(harness.ms).max(1));
    }
    harness.store.account_memory(0);
}

pub fn reopen_with_default_limits(harness: &mut Harness, sync: SyncMode) {
    let log = OpenOptions::new(WALL_MS, 77 + harness.ms);
    harness.store = Store::open(&harness.disk, &StoreOptions { sync, cache_bytes: 128 << 20, log }).unwrap().0;
}

/// A dump of the store's state that does not depend on which parts were loaded from a checkpoint.
pub fn state(store: &Store) -> String {
    let registers: Vec<_> = store.index().registers().iter().collect();
    let mut text = format!("{:?} {:?} {registers:?}\n", store.membership(), store.ring_state());
    for (index, partition) in store.index().partitions().iter().enumerate() {
        partition.trie().check().expect("the trie is valid");
        let contexts: Vec<_> = partition
            .contexts()
            .iter()
            .filter_map(|(key, context)| {
                let mut context = context.clone();
                context.subtract(partition.clock());
                (!context.is_empty()).then_some((key, context))
            })
            .collect();
        let expiries = partition.expiring_keys();
        writeln!(text, "{index}: {:?} {:?} {contexts:?} {expiries:?}", partition.clock(), partition.completeness())
            .expect("writing to a String cannot fail");
        for (key, slot) in partition.trie().scan(&[], None) {
            let located = store.index().locate_with_dot(PartitionId(index as u16), &key);
            let expiry = partition.trie().expiry(&key);
            writeln!(text, "  {key:?} {:x} {located:?} {expiry:?}", slot.hash).expect("writing to a String cannot fail");
        }
    }
    let hints: Vec<_> = store.index().hints().iter().collect();
    let members: Vec<_> = store.members().collect();
    let fences: Vec<_> = store.fences().map(|(actor, fence)| (actor, fence.member, fence.below)).collect();
    let backlogs: Vec<_> = store.hint_backlogs().collect();
    writeln!(text, "{hints:?} {backlogs:?} {members:?} {fences:?}").expect("writing to a String cannot fail");
    let dedup: Vec<_> = store.checkpoints().dedup_log().encoded(0..u64::MAX).collect();
    writeln!(text, "{dedup:?} {:?} {}", store.repair().repaired(), store.digest()).expect("writing to a String cannot fail");
    text
}

pub fn check_property<S: Strategy>(cases: u32, strategy: &S, test: impl Fn(S::Value) -> Result<(), TestCaseError>) {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 2_000, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    if let Err(failure) = runner.run(strategy, test) {
        panic!("{failure}");
    }
}

pub fn steps(count: usize) -> impl Strategy<Value = Vec<(u8, u8, u16)>> {
    vec((0..24u8, any::<u8>(), 0..2_000u16), count / 2..count)
}

/// A store with a complete checkpoint and further records after it.
pub fn with_checkpoint() -> Harness {
    let mut harness = Harness::new(3);
    for number in 0..400u16 {
        harness.step(((number % 16) as u8, (number * 7 % 256) as u8, number));
        harness.work(2);
    }
    harness.run_until_idle();
    harness
}
