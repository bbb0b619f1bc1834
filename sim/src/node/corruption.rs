//! Loss, rollback and corruption of a peer's disk.

use super::{DiskDamage, Node};
use crate::disk::{Faults, SimDisk, WriteFate};
use crate::oracle::durability::Shadow;
use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::SyncMode;
use henge::unstable::membership::Snapshot;
use henge::unstable::message::Lsn;
use henge::unstable::ring::PartitionId;
use henge::unstable::storage::{
    DiskDone, DiskJob, Location, OpenFiles, OpenOptions, Store, StoreOptions, execute, replace, segment_path, store_refusal,
};
use henge::unstable::vclock::{Actor, Generation};
use std::ops::Range;

/// Size of a segment header.
const HEADER_BYTES: usize = 4_096;

impl Node {
    /// Erases the disk. The peer must be down.
    pub fn wipe(&mut self) {
        self.disk = SimDisk::new();
        self.files = OpenFiles::default();
        (self.disk_damage, self.quarantine, self.capacity, self.was_corrupted) = (None, false, None, false);
        self.reset_shadow();
    }

    /// Initializes an empty disk as this member's replacement, with a power cut at disk call `crash_at` if given. The peer must be
    /// down.
    pub fn replace(
        &mut self,
        time: u64,
        (snapshot, last): (&Snapshot, Generation),
        crash_at: Option<u64>,
        rng: &mut SimRng,
    ) -> Result<(), String> {
        let options = self.open_options(time, rng);
        self.disk.set_faults(Faults { crash: crash_at, ..Default::default() });
        let replaced = replace(&self.disk, &options, (self.member, last), snapshot);
        self.disk.set_faults(Faults::default());
        if crash_at.is_some() {
            self.lose_power(rng);
        }
        replaced.map_err(|error| error.to_string())
    }

    /// Snapshots the disk for a later rollback.
    pub fn snapshot_disk(&mut self) {
        self.disk_snapshot = Some(self.disk.copy());
        self.snapshot_generation = self.start;
    }

    /// Restores the snapshot, without its unsynced writes. The peer must be down.
    pub fn roll_back_disk(&mut self) {
        if let Some(old) = self.disk_snapshot.take() {
            self.disk = old.after_power_cut(|_| WriteFate::Lost);
            self.files = OpenFiles::default();
            self.reset_shadow();
            self.disk_damage = Some(DiskDamage::Old);
        }
    }

    /// Marks the data directory as rejected for being a stale copy. The next startup quarantines its contents.
    pub fn record_rejection(&mut self, reason: &str) -> Result<(), String> {
        self.reset_shadow();
        self.disk_damage = Some(DiskDamage::Refused);
        self.quarantine = true;
        store_refusal(&self.disk, reason).map_err(|error| error.to_string())
    }

    /// Corrupts a random range of the durable WAL. Returns false if nothing was corrupted.
    ///
    /// Only bytes that a later marker proves durable qualify. Corruption elsewhere looks like a torn write, and recovery truncates
    /// it.
    pub fn damage_log(&mut self, rng: &mut SimRng) -> bool {
        let end = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let files = self.disk.durable_files().into_iter().filter(|(path, _)| path.starts_with("log/"));
        let used: Vec<(String, usize)> =
            files.map(|(path, bytes)| (path, end(&bytes))).filter(|file| file.1 > HEADER_BYTES).collect();
        if used.is_empty() {
            return false;
        }
        let (path, end) = rng.pick(&used).clone();
        let first = HEADER_BYTES + rng.below((end - HEADER_BYTES) as u64) as usize;
        let last = end.min(first + rng.log_uniform(1, 2_000) as usize);
        self.damage_bytes(&path, first..last, rng)
    }

    /// Corrupts the record of a live key, so that a read hits it. Returns false if there is none or it would look like a torn
    /// write.
    pub fn damage_record(&mut self, rng: &mut SimRng) -> bool {
        let live = self.live_records();
        if live.is_empty() {
            return false;
        }
        let location = *rng.pick(&live);
        self.damage_record_at(location, rng)
    }

    /// Record locations of the keys in loaded partitions.
    fn live_records(&self) -> Vec<Location> {
        let Some(store) = self.peer.as_ref().map(|peer| peer.store()) else { return Vec::new() };
        let partitions = (0..=u16::MAX).map(PartitionId).take_while(|partition| store.has_partition(*partition));
        let live = partitions.filter(|partition| store.is_loaded(*partition)).flat_map(|partition| {
            let (keys, _) = store.list(&[partition.0], &[], &[], 1_000);
            keys.into_iter().filter_map(move |listed| Some(store.lost_record(partition, &listed.key)?.location))
        });
        live.collect()
    }

    /// Whether a live record may be unreadable. Startup would not notice, since it loads a checkpoint and replays only the WAL
    /// tail.
    pub fn has_bad_records(&self) -> bool {
        let Some(store) = self.peer.as_ref().map(|peer| peer.store()).filter(|_| self.was_corrupted) else { return false };
        let mut partitions = (0..=u16::MAX).map(PartitionId).take_while(|partition| store.has_partition(*partition));
        if !partitions.all(|partition| store.is_loaded(partition)) {
            // Record locations in unloaded partitions are unknown, so assume the worst.
            return true;
        }
        let (disk, mut files) = (self.disk.copy(), OpenFiles::default());
        disk.set_faults(Faults::default());
        self.live_records().into_iter().any(|location| {
            let done = execute(&disk, &mut files, DiskJob::Read(store.read_job(0, location)));
            matches!(done, DiskDone::Read(read) if read.result.is_err())
        })
    }

    /// Like `damage_record`, for a given key.
    pub fn damage_record_of(&mut self, partition: PartitionId, key: &Bytes, rng: &mut SimRng) -> bool {
        let lost = self.peer.as_ref().and_then(|peer| peer.store().lost_record(partition, key));
        lost.is_some_and(|lost| self.damage_record_at(lost.location, rng))
    }

    fn damage_record_at(&mut self, location: Location, rng: &mut SimRng) -> bool {
        let first = location.byte() as usize + rng.below(40) as usize;
        self.damage_bytes(&segment_path(location.segment), first..first + rng.log_uniform(1, 60) as usize, rng)
    }

    /// Flips one durable bit anywhere: in a record, a header, the identity file or unused space. Returns whether startup detects
    /// it, or `None` if the flip was skipped, for example because it would look like a torn write.
    pub fn flip_bit(&mut self, rng: &mut SimRng) -> Option<bool> {
        let files = self.disk.durable_files();
        let hits_identity = rng.chance(0.2);
        let files: Vec<_> = files.iter().filter(|(path, _)| path.starts_with("NODE") == hits_identity).collect();
        let file_draw = rng.next_u64();
        let (fraction, bit) = (rng.unit(), 1 << rng.below(8));
        if files.is_empty() {
            return None;
        }
        let (path, bytes) = files[(file_draw % files.len() as u64) as usize];
        let used = bytes.iter().rposition(|byte| *byte != 0)?;
        // Occasionally lands past the written data.
        let at = ((used + 64) as f64 * fraction) as usize;
        let flip = |bytes: &mut Vec<u8>| bytes[at] ^= bit;
        let (before, after) = (self.disk.after_power_cut(|_| WriteFate::Lost), self.disk.after_power_cut(|_| WriteFate::Lost));
        let is_damaged = at < bytes.len() && after.damage_if_synced(path, flip);
        let (state_before, state_after) = (recovered_state(&before), recovered_state(&after));
        if !is_damaged
            || state_before.is_none()
            || (state_after.is_some() && state_after != state_before)
            || !self.disk.damage_if_synced(path, flip)
        {
            return None;
        }
        self.was_corrupted = true;
        let is_detected = state_after.is_none();
        if is_detected || hits_identity {
            self.disk_damage = Some(DiskDamage::Damaged);
        }
        Some(is_detected)
    }

    /// Whether startup would load a checkpoint.
    pub fn has_checkpoint(&self) -> bool {
        self.disk.durable_files().iter().any(|(path, _)| path == "checkpoint/MANIFEST.1")
    }

    /// Makes one partition unrecoverable by deleting the checkpointed WAL prefix and flipping a bit in its checkpoint file. Returns
    /// false if the whole WAL is still needed or there is no checkpoint file. The peer must be down.
    pub fn damage_checkpoint_file(&mut self, rng: &mut SimRng) -> bool {
        let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 10, log: OpenOptions::new(0, 1) };
        let opened = |disk: &SimDisk| {
            let (store, found) = Store::open(&disk.copy(), &options).ok()?;
            Some((store.digest(), store.appended(), found.has_images, found.lost_partitions))
        };
        let disk = self.disk.after_power_cut(|_| WriteFate::Lost);
        let baseline = opened(&disk);
        let files = disk.durable_files();
        let mut has_wal_prefix = true;
        for (path, _) in files.iter().filter(|(path, _)| path.starts_with("log/")) {
            let trial = disk.copy();
            trial.lose(path);
            if baseline.is_none_or(|baseline| !baseline.2) || opened(&trial) != baseline {
                break;
            }
            disk.lose(path);
            has_wal_prefix = false;
        }
        // A file that was being written may still be empty.
        let checkpoint_files: Vec<_> = files.iter().filter(|(path, bytes)| path.ends_with(".img") && !bytes.is_empty()).collect();
        if has_wal_prefix || checkpoint_files.is_empty() {
            return false;
        }
        let (path, bytes) = *rng.pick(&checkpoint_files);
        let at = rng.below(bytes.len() as u64) as usize;
        disk.damage(path, |bytes| bytes[at] ^= 1 << (at % 8));
        if opened(&disk).is_none_or(|found| found.3 != 1) {
            return false;
        }
        self.disk = disk;
        self.reset_disk_faults();
        (self.disk_damage, self.was_corrupted) = (Some(DiskDamage::Damaged), true);
        true
    }

    fn damage_bytes(&mut self, path: &str, range: Range<usize>, rng: &mut SimRng) -> bool {
        let mask = rng.next_u64() as u8 | 1;
        let damage = |bytes: &mut Vec<u8>| bytes[range.clone()].iter_mut().for_each(|byte| *byte ^= mask);
        let trial = self.disk.after_power_cut(|_| WriteFate::Lost);
        let has_space = self.disk.durable_files().iter().any(|(name, bytes)| name == path && range.end <= bytes.len());
        let before = recovered_state(&trial.copy());
        if !has_space || !trial.damage_if_synced(path, damage) {
            return false;
        }
        // The corruption must either fail startup or lie in bytes that startup skips, where a later read detects it.
        let is_detectable = recovered_state(&trial).is_none_or(|after| Some(after) == before);
        let is_damaged = is_detectable && self.disk.damage_if_synced(path, damage);
        if is_damaged {
            (self.disk_damage, self.was_corrupted) = (Some(DiskDamage::Damaged), true);
        }
        is_damaged
    }

    /// Resets the durability oracle, which no longer expects data acknowledged under the old actor.
    pub(crate) fn reset_shadow(&mut self) {
        self.shadow = Shadow::default();
        self.start = Generation(0);
    }
}

/// Runs recovery and returns the last LSN, actor, generation and content digest, or `None` if startup fails.
fn recovered_state(disk: &SimDisk) -> Option<(Lsn, Actor, Generation, u64)> {
    let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 0, log: OpenOptions::new(0, 1) };
    let (store, _) = Store::open(disk, &options).ok()?;
    Some((store.appended(), store.actor(), store.generation(), store.digest()))
}
