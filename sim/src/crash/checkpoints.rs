//! Crash tests for checkpoints and compaction: each disk call fails once and loses power once.
//!
//! Recovery must keep all acknowledged writes and reach the same state with and without checkpoint files. Every bit flip in a
//! checkpoint must be detected. After compaction the full WAL no longer exists, so the test instead requires every live record to
//! be readable. A collection, which is changed through deltas, must have all the members of an acknowledged state or a later one.

use super::power_cuts::random_cut;
use super::wal_run::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, Violation};
use super::{Counts, CrashConfig, OTHER, bootstrap_change, run_parallel};
use crate::disk::{Faults, SimDisk, WriteFate};
use bytes::Bytes;
use henge::message::SyncMode;
use henge::unstable::message::Lsn;
use henge::unstable::ring::PartitionId;
use henge::unstable::storage::{
    Call, Disk, DiskEvent, DiskJob, Mode, OpenFiles, OpenOptions, RecoverySummary, Store, StoreBounds, StoreError, StoreOptions,
    check, execute,
};
use henge::unstable::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Selection, Timestamp, Version, pack};

/// Number of partitions written to. The others have no checkpoint file.
const PARTITIONS_USED: u64 = 3;
/// The key that is changed through deltas.
const COLLECTION: (PartitionId, Bytes) = (PartitionId(1), Bytes::from_static(b"collection"));
/// Directory of the checkpoint files and manifest.
const CHECKPOINT_DIR: &str = "checkpoint";

/// A running store.
struct StoreRun {
    disk: SimDisk,
    files: OpenFiles<SimDisk>,
    store: Store,
    /// Writes not yet known to be durable.
    pending: Vec<(Lsn, PartitionId, Dot)>,
    /// Durable writes.
    acknowledged: Vec<(PartitionId, Dot)>,
    /// The live dots of the collection after each change, and the LSN of that change.
    collection: Vec<(Lsn, Vec<Dot>)>,
    /// The highest LSN reported as durable.
    durable: Lsn,
    now_ms: u64,
    /// Compaction threshold, in bytes of garbage.
    compaction_threshold: u64,
}

/// A threshold that disables compaction.
const NEVER: u64 = u64::MAX;
/// A threshold low enough to compact continuously.
const ALWAYS: u64 = 1_500;

/// Injects an error and a power cut at each disk call, then flips bits in the resulting checkpoint.
pub(super) fn checkpoints(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let mut counts = each_call(seed, config, NEVER)?;
    counts.add(each_call(seed, config, ALWAYS)?);
    let mut baseline = StoreRun::new(seed, &SimDisk::new(), NEVER)?;
    baseline.run_workload(seed, Faults::default());
    counts.add(baseline.bit_flips(config, &|description| format!("history {seed}, checkpoints, {description}"))?);
    Ok(counts)
}

fn each_call(seed: u64, config: CrashConfig, compaction_threshold: u64) -> Result<Counts, Violation> {
    let mut baseline = StoreRun::new(seed, &SimDisk::new(), compaction_threshold)?;
    baseline.run_workload(seed, Faults::default());
    let mut counts = Counts::default();
    let description = if compaction_threshold == ALWAYS { "compaction" } else { "checkpoints" };
    let scenario = |cut: String| format!("history {seed}, {description}, {cut}");
    baseline.check_recovery(&baseline.disk, &mut counts, &|| scenario("no faults".into()))?;
    if counts.from_checkpoint == 0 {
        return Err(Violation::new("no checkpoint file was loaded", scenario("no faults".into())));
    }
    if baseline.store.work().deltas == 0 {
        return Err(Violation::new("no delta was logged", scenario("no faults".into())));
    }
    if compaction_threshold == ALWAYS
        && (baseline.store.compacted_bytes() == 0 || open(&without_checkpoint(&baseline.disk), 1, compaction_threshold).is_ok())
    {
        return Err(Violation::new("compaction moved no data or freed no segment", scenario("no faults".into())));
    }
    let calls: Vec<u64> = (0..baseline.disk.calls()).step_by(config.call_stride).collect();
    counts.add(run_parallel(config, &calls, |_, call| {
        let mut counts = Counts::default();
        let crash = Faults { crash: Some(*call), ..Faults::default() };
        let fail = Faults { fail: Some(*call), ..Faults::default() };
        for faults in [crash, fail] {
            let mut run = StoreRun::new(seed, &SimDisk::new(), compaction_threshold)?;
            let has_failed = run.run_workload(seed, faults);
            let scenario = |cut: &str| scenario(format!("{faults:?}, {cut}"));
            // A segment that cannot be read is skipped by compaction or reported as corrupt. No data is lost, so the store may
            // continue.
            let may_continue = matches!(run.disk.failed(), Some(Call::Read | Call::Open | Call::Size));
            if !has_failed && !may_continue {
                return Err(Violation::new("a failed call went unnoticed", scenario("")));
            }
            run.disk.set_faults(Faults::default());
            let lost = run.disk.after_power_cut(|_| WriteFate::Lost);
            let kept = run.disk.after_power_cut(|_| WriteFate::Kept);
            run.check_recovery(&run.disk, &mut counts, &|| scenario("process restart"))?;
            run.check_recovery(&lost, &mut counts, &|| scenario("all unsynced data lost"))?;
            run.check_recovery(&kept, &mut counts, &|| scenario("all unsynced data kept"))?;
            for cut in 0..6 {
                run.check_recovery(&random_cut(&run.disk, cut), &mut counts, &|| scenario(&format!("cut {cut}")))?;
            }
            // Lose exactly one unsynced piece, or keep exactly one.
            for piece in 0..run.disk.unsynced() {
                let one_lost = run.disk.after_power_cut(|at| if at == piece { WriteFate::Lost } else { WriteFate::Kept });
                let one_kept = run.disk.after_power_cut(|at| if at == piece { WriteFate::Kept } else { WriteFate::Lost });
                run.check_recovery(&one_lost, &mut counts, &|| scenario(&format!("piece {piece} is lost")))?;
                run.check_recovery(&one_kept, &mut counts, &|| scenario(&format!("piece {piece} is kept")))?;
            }
            for at in (0..512).step_by(config.byte_stride * 8) {
                let torn = run.disk.after_power_cut(|_| WriteFate::Torn(at));
                run.check_recovery(&torn, &mut counts, &|| scenario(&format!("torn at {at}")))?;
            }
            // A crash must never invalidate a checkpoint: once segments are freed there is no fallback.
            if counts.checkpoints_rejected > 0 {
                return Err(Violation::new("a crash left an invalid checkpoint", scenario("one of the cuts")));
            }
        }
        Ok(counts)
    })?);
    Ok(counts)
}

fn options(seed: u64) -> StoreOptions {
    let log =
        OpenOptions { segment_bytes_min: SEGMENT_BYTES_MIN, segment_bytes_max: SEGMENT_BYTES_MAX, ..OpenOptions::new(1, seed) };
    StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 16, log }
}

fn open(disk: &SimDisk, seed: u64, compaction_threshold: u64) -> Result<(Store, RecoverySummary), String> {
    let (mut store, recovery) = Store::open(disk, &options(seed)).map_err(|error| error.to_string())?;
    let defaults = StoreBounds::default();
    store.set_bounds(StoreBounds {
        checkpoint_bytes_min: 1_000,
        compaction_bytes_min: compaction_threshold,
        compaction_piece_bytes: 500,
        ..defaults
    });
    store.set_collection_bytes_min(0);
    Ok((store, recovery))
}

/// A copy of the disk without its checkpoint, which forces a full WAL replay.
fn without_checkpoint(disk: &SimDisk) -> SimDisk {
    let wal_only = disk.copy();
    for name in wal_only.list(CHECKPOINT_DIR).unwrap_or_default() {
        wal_only.lose(&format!("{CHECKPOINT_DIR}/{name}"));
    }
    wal_only
}

/// Retries `operation`, loading the cold records that it needs. Returns `None`, with no effect, if a read fails.
fn with_records<T>(
    store: &mut Store,
    (disk, files): (&SimDisk, &mut OpenFiles<SimDisk>),
    mut operation: impl FnMut(&mut Store) -> Result<T, StoreError>,
) -> Option<T> {
    loop {
        let location = match operation(store) {
            Err(StoreError::Cold(location)) => location,
            done => return Some(done.expect("written records are readable")),
        };
        let job = DiskJob::Read(store.read_job(0, location));
        if !matches!(store.on_disk(execute(disk, files, job)), DiskEvent::Record { result: Ok(()), .. }) {
            return None;
        }
    }
}

impl StoreRun {
    fn new(seed: u64, disk: &SimDisk, compaction_threshold: u64) -> Result<StoreRun, Violation> {
        let disk = disk.copy();
        let (store, _) =
            open(&disk, seed, compaction_threshold).map_err(|error| Violation::new(error, "an empty data directory"))?;
        let (files, pending, acknowledged) = (OpenFiles::default(), Vec::new(), Vec::new());
        let (collection, durable) = (vec![(Lsn(0), Vec::new())], Lsn(0));
        let mut run = StoreRun { disk, files, store, pending, acknowledged, collection, durable, now_ms: 0, compaction_threshold };
        run.store.append_membership(&bootstrap_change(run.store.member()));
        run.run_disk_jobs();
        Ok(run)
    }

    /// Runs a mix of writes, completing all disk jobs after each. Returns true if the disk failed.
    fn run_workload(&mut self, seed: u64, faults: Faults) -> bool {
        self.disk.set_faults(faults);
        // Compaction needs several full segments.
        (0..if self.compaction_threshold == ALWAYS { 80 } else { 36 }).any(|number| {
            self.write(number * 7 + seed);
            if number.is_multiple_of(2) {
                self.change_collection(number / 2 + seed);
            }
            !self.run_disk_jobs()
        })
    }

    fn write(&mut self, number: u64) {
        let partition = PartitionId((number % PARTITIONS_USED) as u16);
        let key = Bytes::from(format!("key {}", number % 11));
        let value = Bytes::from(vec![number as u8; 100 + (number % 5) as usize * 40]);
        let version = |dot| Version {
            dot,
            path: Path::ROOT,
            kind: Kind::Bytes,
            value,
            time: Timestamp(number),
            expires_at: ExpiresAt::NEVER,
            life: Default::default(),
            whole: Default::default(),
        };
        match number % 9 {
            7 => drop(self.store.raise_fence(Actor(number % 3), OTHER, Generation(number as u32))),
            8 => {
                let dot = Dot { actor: Actor(8), counter: Generation(2).base() | number };
                let entry = pack(&Entry::new(vec![version(dot)], DotSet::new()));
                self.with_records(|store| store.store_hint(partition, &key, &entry, &[OTHER], 5));
            }
            6 => {
                let removal = pack(&Entry::new(Vec::new(), self.store.clock(partition).clone()));
                self.with_records(|store| store.apply(partition, &key, &removal, None));
            }
            _ => {
                let dot = self.store.issue_dots(partition, 1);
                let entry = pack(&Entry::new(vec![version(dot)], self.store.clock(partition).clone()));
                if let Some(applied) = self.with_records(|store| store.apply(partition, &key, &entry, None)) {
                    self.pending.push((applied.position, partition, dot));
                }
            }
        }
    }

    /// Adds members to the collection, and in two of three changes removes one.
    fn change_collection(&mut self, number: u64) {
        let (partition, key) = COLLECTION;
        let mut live = self.collection.last().map(|(_, live)| live.clone()).unwrap_or_default();
        let removes = !live.is_empty() && !number.is_multiple_of(3);
        let removed: DotSet = removes.then(|| live.remove(number as usize * 5 % live.len())).into_iter().collect();
        let added: Vec<Dot> = (0..if live.is_empty() { 8 } else { 1 }).map(|_| self.store.issue_dots(partition, 1)).collect();
        let member = |dot: &Dot| {
            let path = Path::ROOT.push(&dot.counter.to_string()).expect("a short name");
            Version {
                dot: *dot,
                path,
                kind: Kind::Element,
                value: Bytes::new(),
                time: Timestamp(number),
                expires_at: ExpiresAt::NEVER,
                life: Default::default(),
                whole: Default::default(),
            }
        };
        let patch = pack(&Entry::new(added.iter().map(member).collect::<Vec<_>>(), removed));
        let reported = Selection::default();
        if let Some(applied) = self.with_records(|store| store.apply_patch(partition, (&key, &reported), &patch, None, 0)) {
            self.collection.push((applied.position, [live, added].concat()));
        }
    }

    /// Checks that a recovered store has the collection as of the last acknowledged change, or a later one.
    fn check_collection(&self, disk: &SimDisk, store: &mut Store) -> Result<(), String> {
        let (partition, key) = COLLECTION;
        let read = with_records(store, (disk, &mut OpenFiles::default()), |store| store.read(partition, &key));
        let mut live: Vec<Dot> = read.ok_or("the collection cannot be read")?.0.dots().collect();
        live.sort_unstable();
        let acknowledged = self.collection.partition_point(|(position, _)| *position <= self.durable) - 1;
        match self.collection[acknowledged..].iter().any(|(_, state)| *state == live) {
            true => Ok(()),
            false => Err(format!("the collection has {live:?}, but {:?} was acknowledged", self.collection[acknowledged].1)),
        }
    }

    fn with_records<T>(&mut self, operation: impl FnMut(&mut Store) -> Result<T, StoreError>) -> Option<T> {
        with_records(&mut self.store, (&self.disk, &mut self.files), operation)
    }

    /// Runs all pending disk jobs. Returns false if the disk fails.
    fn run_disk_jobs(&mut self) -> bool {
        loop {
            self.now_ms += 1_000;
            let job = self.store.take_log_write(self.now_ms).or_else(|| self.store.take_background_job(self.now_ms, 0));
            let Some(job) = job else { return true };
            if let DiskEvent::Lost { .. } | DiskEvent::Failed { .. } = self.store.on_disk(execute(&self.disk, &mut self.files, job))
            {
                return false;
            }
            let durable = self.store.durable();
            self.durable = durable;
            let (done, pending) = std::mem::take(&mut self.pending).into_iter().partition(|write| write.0 <= durable);
            let done: Vec<(Lsn, PartitionId, Dot)> = done;
            self.pending = pending;
            self.acknowledged.extend(done.into_iter().map(|(_, partition, dot)| (partition, dot)));
        }
    }

    /// Opens the store twice, comparing each recovery with a full WAL replay.
    fn check_recovery(&self, disk: &SimDisk, counts: &mut Counts, scenario: &dyn Fn() -> String) -> Result<(), Violation> {
        let violation = |description: String| Violation::new(description, scenario());
        let disk = disk.copy();
        for round in 0..2 {
            let wal_only = without_checkpoint(&disk);
            let (mut store, recovery) = open(&disk, 1_000 + round, self.compaction_threshold)
                .map_err(|error| violation(format!("failed to open: {error}")))?;
            match open(&wal_only, 1_000 + round, self.compaction_threshold) {
                Err(error) if self.compaction_threshold != ALWAYS => {
                    return Err(violation(format!("failed to open without the checkpoint: {error}")));
                }
                Ok((replayed, _))
                    if (store.digest(), store.appended(), store.keys())
                        != (replayed.digest(), replayed.appended(), replayed.keys()) =>
                {
                    return Err(violation("recovery from the checkpoint differs from a full WAL replay".into()));
                }
                _ => {}
            }
            if self.compaction_threshold == ALWAYS {
                let checked = check(&disk).map_err(|error| violation(error.to_string()))?;
                if let Some(finding) = checked.findings.first() {
                    return Err(violation(format!("{}: {}", finding.file, finding.what)));
                }
            }
            if let Some((_, dot)) = self.acknowledged.iter().find(|(partition, dot)| !store.clock(*partition).contains(*dot)) {
                return Err(violation(format!("{dot:?} was acknowledged but is lost")));
            }
            self.check_collection(&disk, &mut store).map_err(violation)?;
            counts.checkpoints += 1;
            counts.from_checkpoint += u64::from(recovery.has_images);
            counts.checkpoints_rejected += u64::from(recovery.is_checkpoint_hurt);
        }
        Ok(())
    }

    /// Flips bits in the checkpoint files and manifest. Recovery must still reach the same state.
    fn bit_flips(&self, config: CrashConfig, scenario: &(dyn Fn(String) -> String + Sync)) -> Result<Counts, Violation> {
        let disk = self.disk.after_power_cut(|_| WriteFate::Lost);
        // Startup removes files that the manifest does not list.
        open(&disk, 999, self.compaction_threshold)
            .map_err(|error| Violation::new(error, scenario("before flipping bits".into())))?;
        let disk = disk.after_power_cut(|_| WriteFate::Kept);
        let files = disk.durable_files().into_iter().filter(|(path, _)| path.starts_with(CHECKPOINT_DIR));
        let bits: Vec<(String, usize)> = files
            .flat_map(|(path, bytes)| (0..bytes.len() * 8).step_by(config.bit_stride).map(move |bit| (path.clone(), bit)))
            .collect();
        assert!(!bits.is_empty(), "checkpoint files exist");
        run_parallel(config, &bits, |_, (path, bit)| {
            let mut counts = Counts::default();
            let corrupted = disk.copy();
            corrupted.damage(path, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
            let scenario = || scenario(format!("{path}, bit {bit}"));
            self.check_recovery(&corrupted, &mut counts, &scenario)?;
            // A spare is read only if its primary is corrupt. A corrupt index file is reported by both startups, since it has not
            // been rewritten yet; other corruption only by the first.
            let is_index_file = path.ends_with(".img") && disk.open(&path.replace(".img", ".spare"), Mode::Read).is_ok();
            let expected = if is_index_file { 2 } else { u64::from(!path.ends_with(".spare")) };
            if counts.checkpoints_rejected != expected {
                return Err(Violation::new("a bit flip in a checkpoint file or manifest went undetected", scenario()));
            }
            Ok(counts)
        })
    }
}
