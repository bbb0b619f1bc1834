//! Crash tests for checkpoints and compaction: each disk call fails once and loses power once.
//!
//! Recovery must keep all acknowledged writes and reach the same state with and without checkpoint files. Every bit flip in a
//! checkpoint must be detected. After compaction the full WAL no longer exists, so the test instead requires every live record to
//! be readable.

use super::power_cuts::random_cut;
use super::wal_run::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, Violation};
use super::{Counts, Extent, OTHER, each, formed};
use crate::disk::{Fate, Faults, SimDisk};
use bytes::Bytes;
use henge::message::{Position, SyncMode};
use henge::ring::PartitionId;
use henge::storage::{
    Call, Disk, DiskEvent, DiskJob, Found, Mode, OpenFiles, OpenOptions, Store, StoreBounds, StoreError, StoreOptions, check,
    execute,
};
use henge::vclock::{Actor, Dot, Entry, Kind, Path, Seen, Start, Timestamp, Version, pack};

/// Number of partitions written to. The others have no checkpoint file.
const USED: u64 = 3;
/// Directory of the checkpoint files and manifest.
const CHECKPOINT: &str = "checkpoint";

/// A running store.
struct Life {
    disk: SimDisk,
    files: OpenFiles<SimDisk>,
    store: Store,
    /// Writes not yet known to be durable.
    pending: Vec<(Position, PartitionId, Dot)>,
    /// Durable writes.
    acknowledged: Vec<(PartitionId, Dot)>,
    ms: u64,
    /// Compaction threshold, in bytes of garbage.
    garbage: u64,
}

/// A threshold that disables compaction.
const NEVER: u64 = u64::MAX;
/// A threshold low enough to compact continuously.
const ALWAYS: u64 = 1_500;

/// Injects an error and a power cut at each disk call, then flips bits in the resulting checkpoint.
pub(super) fn checkpoints(seed: u64, extent: Extent) -> Result<Counts, Violation> {
    let mut counts = each_call(seed, extent, NEVER)?;
    counts.add(each_call(seed, extent, ALWAYS)?);
    let mut whole = Life::new(seed, &SimDisk::new(), NEVER)?;
    whole.live(seed, Faults::default());
    counts.add(whole.flips(extent, &|what| format!("history {seed}, checkpoints, {what}"))?);
    Ok(counts)
}

fn each_call(seed: u64, extent: Extent, garbage: u64) -> Result<Counts, Violation> {
    let mut whole = Life::new(seed, &SimDisk::new(), garbage)?;
    whole.live(seed, Faults::default());
    let mut counts = Counts::default();
    let what = if garbage == ALWAYS { "compaction" } else { "checkpoints" };
    let place = |cut: String| format!("history {seed}, {what}, {cut}");
    whole.judge(&whole.disk, &mut counts, &|| place("whole".into()))?;
    if counts.from_images == 0 {
        return Err(Violation::new("no image was read", place("whole".into())));
    }
    if garbage == ALWAYS && (whole.store.compacted_bytes() == 0 || open(&without_checkpoint(&whole.disk), 1, garbage).is_ok()) {
        return Err(Violation::new("nothing was moved, or no segment was dropped", place("whole".into())));
    }
    let calls: Vec<u64> = (0..whole.disk.calls()).step_by(extent.every_call).collect();
    counts.add(each(extent, &calls, |_, call| {
        let mut counts = Counts::default();
        let crash = Faults { crash: Some(*call), ..Faults::default() };
        let fail = Faults { fail: Some(*call), ..Faults::default() };
        for faults in [crash, fail] {
            let mut life = Life::new(seed, &SimDisk::new(), garbage)?;
            let has_ended = life.live(seed, faults);
            let place = |cut: &str| place(format!("{faults:?}, {cut}"));
            // A segment that cannot be read is skipped by compaction or reported as corrupt. No data is lost, so the store may
            // continue.
            let may_go_on = matches!(life.disk.failed(), Some(Call::Read | Call::Open | Call::Size));
            if !has_ended && !may_go_on {
                return Err(Violation::new("a failed call went unnoticed", place("")));
            }
            life.disk.set_faults(Faults::default());
            let lost = life.disk.after_power_cut(|_| Fate::Lost);
            let kept = life.disk.after_power_cut(|_| Fate::Kept);
            life.judge(&life.disk, &mut counts, &|| place("started again"))?;
            life.judge(&lost, &mut counts, &|| place("all is lost"))?;
            life.judge(&kept, &mut counts, &|| place("all is kept"))?;
            for cut in 0..6 {
                life.judge(&random_cut(&life.disk, cut), &mut counts, &|| place(&format!("cut {cut}")))?;
            }
            // Lose exactly one unsynced piece, or keep exactly one.
            for piece in 0..life.disk.unsynced() {
                let but = life.disk.after_power_cut(|at| if at == piece { Fate::Lost } else { Fate::Kept });
                let only = life.disk.after_power_cut(|at| if at == piece { Fate::Kept } else { Fate::Lost });
                life.judge(&but, &mut counts, &|| place(&format!("piece {piece} is lost")))?;
                life.judge(&only, &mut counts, &|| place(&format!("piece {piece} is kept")))?;
            }
            for at in (0..512).step_by(extent.every_byte * 8) {
                let torn = life.disk.after_power_cut(|_| Fate::Torn(at));
                life.judge(&torn, &mut counts, &|| place(&format!("torn at {at}")))?;
            }
            // A crash must never invalidate a checkpoint: once segments are freed there is no fallback.
            if counts.refused > 0 {
                return Err(Violation::new("a crash has left a checkpoint that is not believed", place("one of the cuts")));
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

fn open(disk: &SimDisk, seed: u64, garbage: u64) -> Result<(Store, Found), String> {
    let (mut store, found) = Store::open(disk, &options(seed)).map_err(|error| error.to_string())?;
    let usual = StoreBounds::default();
    store.set_bounds(StoreBounds {
        checkpoint_bytes_min: 1_000,
        compaction_bytes_min: garbage,
        compaction_piece_bytes: 500,
        ..usual
    });
    Ok((store, found))
}

/// A copy of the disk without its checkpoint, which forces a full WAL replay.
fn without_checkpoint(disk: &SimDisk) -> SimDisk {
    let plain = disk.copy();
    for name in plain.list(CHECKPOINT).unwrap_or_default() {
        plain.lose(&format!("{CHECKPOINT}/{name}"));
    }
    plain
}

impl Life {
    fn new(seed: u64, disk: &SimDisk, garbage: u64) -> Result<Life, Violation> {
        let disk = disk.copy();
        let (store, _) = open(&disk, seed, garbage).map_err(|error| Violation::new(error, "an empty folder"))?;
        let (files, pending, acknowledged) = (OpenFiles::default(), Vec::new(), Vec::new());
        let mut life = Life { disk, files, store, pending, acknowledged, ms: 0, garbage };
        life.store.append_membership(&formed(life.store.member()));
        life.settle();
        Ok(life)
    }

    /// Runs a mix of writes, completing all disk jobs after each. Returns true if the disk failed.
    fn live(&mut self, seed: u64, faults: Faults) -> bool {
        self.disk.set_faults(faults);
        // Compaction needs several full segments.
        (0..if self.garbage == ALWAYS { 80 } else { 36 }).any(|number| {
            self.write(number * 7 + seed);
            !self.settle()
        })
    }

    fn write(&mut self, number: u64) {
        let partition = PartitionId((number % USED) as u16);
        let key = Bytes::from(format!("key {}", number % 11));
        let value = Bytes::from(vec![number as u8; 100 + (number % 5) as usize * 40]);
        let version = |dot| Version { dot, path: Path::ROOT, kind: Kind::Bytes, value, time: Timestamp(number), expiry_ms: 0 };
        match number % 9 {
            7 => drop(self.store.raise_fence(Actor(number % 3), OTHER, Start(number as u32))),
            8 => {
                let dot = Dot { actor: Actor(8), counter: Start(2).base() | number };
                let entry = pack(&Entry::new(vec![version(dot)], Seen::new()));
                self.with_records(|store| store.take_hint(partition, &key, &entry, &[OTHER], 5));
            }
            6 => {
                let removal = pack(&Entry::new(Vec::new(), self.store.clock(partition).clone()));
                self.with_records(|store| store.take(partition, &key, &removal, None));
            }
            _ => {
                let dot = self.store.mint(partition, 1);
                let entry = pack(&Entry::new(vec![version(dot)], self.store.clock(partition).clone()));
                if let Some(taken) = self.with_records(|store| store.take(partition, &key, &entry, None)) {
                    self.pending.push((taken.position, partition, dot));
                }
            }
        }
    }

    /// Retries `act`, loading the cold records that it needs. Returns `None`, with no effect, if a read fails.
    fn with_records<T>(&mut self, mut act: impl FnMut(&mut Store) -> Result<T, StoreError>) -> Option<T> {
        loop {
            let location = match act(&mut self.store) {
                Err(StoreError::Cold(location)) => location,
                done => return Some(done.expect("what was written can be read")),
            };
            let job = DiskJob::Read(self.store.read_job(0, location));
            let read = self.store.on_disk(execute(&self.disk, &mut self.files, job));
            if !matches!(read, DiskEvent::Record { result: Ok(()), .. }) {
                return None;
            }
        }
    }

    /// Runs all pending disk jobs. Returns false if the disk fails.
    fn settle(&mut self) -> bool {
        loop {
            self.ms += 1_000;
            let job = self.store.take_log_write(self.ms).or_else(|| self.store.take_background_job(self.ms, 0));
            let Some(job) = job else { return true };
            if let DiskEvent::Lost { .. } | DiskEvent::Failed { .. } = self.store.on_disk(execute(&self.disk, &mut self.files, job))
            {
                return false;
            }
            let durable = self.store.durable();
            let (done, pending) = std::mem::take(&mut self.pending).into_iter().partition(|write| write.0 <= durable);
            let done: Vec<(Position, PartitionId, Dot)> = done;
            self.pending = pending;
            self.acknowledged.extend(done.into_iter().map(|(_, partition, dot)| (partition, dot)));
        }
    }

    /// Opens the store twice, comparing each recovery with a full WAL replay.
    fn judge(&self, disk: &SimDisk, counts: &mut Counts, place: &dyn Fn() -> String) -> Result<(), Violation> {
        let wrong = |what: String| Violation::new(what, place());
        let disk = disk.copy();
        for round in 0..2 {
            let plain = without_checkpoint(&disk);
            let (store, found) = open(&disk, 1_000 + round, self.garbage).map_err(|error| wrong(format!("refused: {error}")))?;
            match open(&plain, 1_000 + round, self.garbage) {
                Err(error) if self.garbage != ALWAYS => return Err(wrong(format!("refused without images: {error}"))),
                Ok((all, _)) if (store.digest(), store.appended(), store.keys()) != (all.digest(), all.appended(), all.keys()) => {
                    return Err(wrong("with images a start comes to something else than without".into()));
                }
                _ => {}
            }
            if self.garbage == ALWAYS {
                let checked = check(&disk).map_err(|error| wrong(error.to_string()))?;
                if let Some(finding) = checked.findings.first() {
                    return Err(wrong(format!("{}: {}", finding.file, finding.what)));
                }
            }
            if let Some((_, dot)) = self.acknowledged.iter().find(|(partition, dot)| !store.clock(*partition).contains(*dot)) {
                return Err(wrong(format!("{dot:?} was acknowledged and is gone")));
            }
            counts.checkpoints += 1;
            counts.from_images += u64::from(found.has_images);
            counts.refused += u64::from(found.is_checkpoint_hurt);
        }
        Ok(())
    }

    /// Flips bits in the checkpoint files and manifest. Recovery must still reach the same state.
    fn flips(&self, extent: Extent, place: &(dyn Fn(String) -> String + Sync)) -> Result<Counts, Violation> {
        let disk = self.disk.after_power_cut(|_| Fate::Lost);
        // Startup removes files that the manifest does not list.
        open(&disk, 999, self.garbage).map_err(|error| Violation::new(error, place("before a bit flips".into())))?;
        let disk = disk.after_power_cut(|_| Fate::Kept);
        let files = disk.durable_files().into_iter().filter(|(path, _)| path.starts_with(CHECKPOINT));
        let bits: Vec<(String, usize)> = files
            .flat_map(|(path, bytes)| (0..bytes.len() * 8).step_by(extent.every_bit).map(move |bit| (path.clone(), bit)))
            .collect();
        assert!(!bits.is_empty(), "there are images");
        each(extent, &bits, |_, (path, bit)| {
            let mut counts = Counts::default();
            let hurt = disk.copy();
            hurt.damage(path, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
            let place = || place(format!("{path}, bit {bit}"));
            self.judge(&hurt, &mut counts, &place)?;
            // A spare is read only if its primary is corrupt. A corrupt tables file is reported by both startups, since it has not
            // been rewritten yet; other corruption only by the first.
            let is_of_tables = path.ends_with(".img") && disk.open(&path.replace(".img", ".spare"), Mode::Read).is_ok();
            let expected = if is_of_tables { 2 } else { u64::from(!path.ends_with(".spare")) };
            if counts.refused != expected {
                return Err(Violation::new("an image or a manifest with a flipped bit was believed", place()));
            }
            Ok(counts)
        })
    }
}
