//! Offline, read-only verification of every checksum in a data directory.
//!
//! This finds more than recovery, which replays only the WAL after the checkpoint. It cannot detect data that was lost together
//! with the proof of its durability; that takes a comparison with the other replicas.

mod read_only;
mod records;
mod segments;
mod stopped;

pub use segments::CheckedSegment;
pub use stopped::{StoppedStore, StoppedStoreError, StoredKey};

use crate::membership::Topology;
use crate::ring::PartitionId;
use crate::storage::checkpoint::verify_files;
use crate::storage::index::Index;
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::log::error::RecoveryError;
use crate::storage::log::location::Location;
use crate::storage::log::segment::{SegmentInfo, segment_path};
use crate::storage::maintenance::compaction::ColdSegment;
use crate::storage::maintenance::compaction::cold::find;
use crate::storage::meta::identity::{Identity, IdentityError, load_identity, slots};
use crate::storage::recovery::open_log::{OpenError, OpenOptions, begin};
use crate::storage::recovery::rebuild::REFUSED_FILE;
use crate::storage::recovery::replay::{Replayed, replay_log};
use read_only::ReadOnlyDisk;
use records::Records;

/// The result of checking a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckReport {
    /// The node identity, from the newest intact slot.
    pub identity: Identity,
    /// WAL segments in order, followed by cold segments.
    pub segments: Vec<CheckedSegment>,
    /// Checkpoint files: path, size in bytes, and error if any.
    pub images: Vec<(String, u64, Option<String>)>,
    /// The state that recovery would produce; `None` if replay fails.
    pub holds: Option<RecoveredState>,
    /// Anomalies that a crash can explain.
    pub notes: Vec<String>,
    /// Problems that no crash can explain, with their remedies. Empty if the directory is intact.
    pub findings: Vec<Finding>,
}

/// A problem found by [`check`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The affected file.
    pub file: String,
    /// The problem and its consequence.
    pub what: String,
    /// True if the problem prevents startup.
    pub prevents_start: bool,
}

/// A summary of the recovered state.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct RecoveredState {
    /// Number of cluster members; 0 if the peer is not in a cluster.
    pub members: usize,
    /// Number of partitions.
    pub partitions: usize,
    /// Number of partitions that lost data and have not been repaired yet.
    pub incomplete: usize,
    /// Live keys, not counting internal ones.
    pub keys: u64,
    /// Total size of the live keys' records, in bytes.
    pub bytes: u64,
    /// Number of keys with a pending hint.
    pub hints: u64,
    /// Number of WAL records that startup would replay.
    pub replayed: u64,
    /// True if replay starts from a checkpoint, false if it reads the whole WAL.
    pub has_images: bool,
    /// Bytes of torn writes after the end of the WAL. They were never reported as durable.
    pub torn_bytes: u64,
    /// True if the last shutdown was clean.
    pub was_clean: bool,
}

/// Why a data directory could not be checked.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CheckError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory has no identity file.
    #[error("NODE.0 and NODE.1 are missing: this is not a henge data directory")]
    NoStore,
    /// The identity cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory was written by a newer version of henge.
    #[error(transparent)]
    Newer(RecoveryError),
}

/// Verifies a whole data directory, blocking until done. No other process may be using it.
pub fn check<D: Disk>(disk: &D) -> Result<CheckReport, CheckError> {
    let identity = load_identity(disk)?.ok_or(CheckError::NoStore)?;
    let disk = &ReadOnlyDisk { disk, first_segment: identity.first_segment };
    let mut report = CheckReport::new(identity);

    for (slot, is_intact) in slots(disk)? {
        if is_intact == Some(false) {
            report.notes.push(format!("{slot} is torn or corrupt. The other slot is used, and the next startup rewrites this one"));
        }
    }

    match disk.open(REFUSED_FILE, Mode::Read) {
        Err(error) if error.reason == Reason::NotFound => {}
        Err(error) => return Err(error.into()),
        Ok(_) => report.add_finding(
            REFUSED_FILE,
            "the other peers have refused this data directory as an old copy; see the file for the reason",
            false,
        ),
    }

    report.segments = segments::check_segments(disk)?;
    let cold = find(disk).map_err(|error| match error {
        RecoveryError::Disk(error) => CheckError::Disk(error),
        error => CheckError::Newer(error),
    })?;
    report.segments.extend(segments::check_cold(disk, &cold)?);
    for segment in report.segments.clone() {
        for (from, to, reason) in segment.damage {
            report.add_finding(&segment.file, format!("bytes {from} to {to} are corrupt: {reason}"), false);
        }
    }

    report.images = verify_files(disk, identity.actor)?;
    for (file, _, bad) in report.images.clone() {
        if let Some(bad) = bad {
            report.add_finding(&file, format!("{bad}; startup ignores and rebuilds it"), false);
        }
    }

    match replay_log(disk, &identity) {
        Err(RecoveryError::Disk(error)) => return Err(error.into()),
        Err(newer @ RecoveryError::Newer { .. }) => return Err(CheckError::Newer(newer)),
        Err(error) => report.add_finding("log", format!("startup would fail: {error}"), true),
        Ok(replayed) => report.check_recovered(disk, &replayed, &cold)?,
    }
    Ok(report)
}

/// Makes a data directory usable again, as `serve --quarantine` does: readable data is kept under a new actor, the corrupt WAL
/// moves to `quarantine/`, and nothing is deleted. Returns false if the peer could already start.
pub fn repair<D: Disk>(disk: &D, options: &OpenOptions) -> Result<bool, OpenError> {
    let before = load_identity(disk)?.map(|identity| identity.actor);
    let startup = begin(disk, &OpenOptions { quarantine: true, ..*options })?;
    Ok(before.is_some_and(|actor| actor != startup.identity.actor))
}

impl CheckReport {
    fn new(identity: Identity) -> CheckReport {
        CheckReport { identity, segments: Vec::new(), images: Vec::new(), holds: None, notes: Vec::new(), findings: Vec::new() }
    }

    fn add_finding(&mut self, file: &str, problem: impl Into<String>, prevents_start: bool) {
        self.findings.push(Finding { file: file.to_string(), what: problem.into(), prevents_start });
    }

    /// Checks the recovered state and every record it references.
    fn check_recovered<D: Disk>(&mut self, disk: &D, replayed: &Replayed, cold: &[ColdSegment]) -> Result<(), DiskError> {
        let Replayed { replay, recovered, manifest, corruption, .. } = replayed;
        if let Some(reason) = &replay.invalid {
            self.add_finding("log", format!("startup would fail: {reason}"), true);
        }
        if self.identity.cluster.is_some() && replay.index.is_none() {
            self.add_finding("log", "startup would fail: NODE.0 and NODE.1 name a cluster that is not recorded in the log", true);
        }
        for partition in corruption.partitions.iter().filter(|_| manifest.is_some()) {
            let problem = format!(
                "the checkpoint file of partition {} is corrupt and the log no longer has its full history: startup rebuilds it \
                 from the remaining log, and the other owners restore the rest",
                partition.0
            );
            self.add_finding("checkpoint", problem, false);
        }

        let mut state = RecoveredState {
            replayed: recovered.records,
            has_images: manifest.is_some(),
            torn_bytes: recovered.cut_bytes,
            was_clean: recovered.clean.is_some(),
            ..RecoveredState::default()
        };
        if let Some(index) = &replay.index {
            state.members = index.member_count();
            state.partitions = index.partitions().len();
            state.incomplete = self.count_incomplete(index);
            self.note_unsettled(index);
            let segments = recovered.segments.iter().copied().chain(cold.iter().map(|segment| segment.info));
            self.read_records(disk, index, segments.collect(), &mut state)?;
        }

        self.holds = Some(state);
        Ok(())
    }

    /// Notes the registers whose writes may be missing from the keys.
    fn note_unsettled(&mut self, index: &Index) {
        let count = index.registers().iter().filter(|(_, register)| !register.unsettled().is_empty()).count();
        if count > 0 {
            self.notes.push(format!("partitions with unsettled transactions: {count}. Their owners resolve them after startup"));
        }
    }

    /// Counts the incomplete replicas. A ring change also leaves the partitions that this member does not hold marked incomplete.
    fn count_incomplete(&self, index: &Index) -> usize {
        let config = index.ring_state().map(|state| state.config()).filter(|config| config.epoch > 0);
        let topology = index.membership().first().zip(config).map(|(formed, config)| Topology::new(formed, config.clone(), None));
        // Replay has already reported an invalid configuration.
        let topology = topology.and_then(Result::ok);
        let is_held = |at: usize| topology.as_ref().is_none_or(|topology| topology.routes()[at].is_holder(self.identity.member));
        index.partitions().iter().enumerate().filter(|(at, partition)| !partition.is_complete() && is_held(*at)).count()
    }

    fn read_records<D: Disk>(
        &mut self,
        disk: &D,
        index: &Index,
        segments: Vec<SegmentInfo>,
        state: &mut RecoveredState,
    ) -> Result<(), DiskError> {
        let mut records = Records::new(segments);
        for partition in (0..index.partitions().len()).map(|partition| PartitionId(partition as u16)) {
            let mut locations: Vec<(Location, Vec<u8>, bool)> = Vec::new();
            let mut scan = index.partition(partition).trie().scan(&[], None);
            let mut key = Vec::new();
            while let Some(slot) = scan.next_into(&mut key) {
                let location = Location { segment: slot.segment, offset: slot.offset, class: slot.class };
                locations.push((location, key.clone(), false));
            }

            state.keys += index.partition(partition).user_keys();
            for (key, hint) in index.hints().in_partition(partition) {
                locations.push((hint.location, key.to_vec(), true));
                state.hints += 1;
            }

            locations.sort_unstable();
            for (location, key, is_hint) in locations {
                match records.read(disk, location, partition, &key, is_hint)? {
                    Ok((bytes, _)) => state.bytes += if is_hint { 0 } else { bytes as u64 },
                    Err(reason) => {
                        let problem = if is_hint { "the hint for key" } else { "the record of key" };
                        let key = key[..key.len().min(KEY_BYTES_SHOWN)].escape_ascii();
                        let problem = format!(
                            "{problem} {key:?} at byte {} cannot be read: {reason}; the peer will repair it from the other owners",
                            location.byte(),
                            key = key.to_string()
                        );
                        self.add_finding(&segment_path(location.segment), problem, false);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Keys in findings are truncated to this length.
const KEY_BYTES_SHOWN: usize = 64;

#[cfg(test)]
mod tests;
