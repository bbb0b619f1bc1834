//! Loads the checkpoint at startup.

use super::replay::Replay;
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::checkpoint::file::{BadFile, Header, corrupt};
use crate::storage::checkpoint::global::decode_global_block;
use crate::storage::checkpoint::manifest::{Manifest, ManifestCopies, ManifestEntry, Part};
use crate::storage::checkpoint::reader::{read_part, read_partition, read_spare, retry_once};
use crate::storage::checkpoint::{MANIFEST_PATHS, PartitionDecoder};
use crate::storage::io::disk::{Call, Disk, DiskError, Reason};
use crate::storage::log::error::{BadRecord, RecoveryError};
use crate::storage::log::record::Record;
use crate::storage::meta::identity::Identity;
use std::collections::BTreeSet;

/// A loaded checkpoint.
pub(in crate::storage) struct LoadedCheckpoint {
    /// The restored state, ready for replay of the rest of the WAL.
    pub replay: Replay,
    /// The manifest that was used.
    pub manifest: Manifest,
    /// Files to rewrite or quarantine.
    pub corruption: CheckpointCorruption,
}

/// Corruption in a checkpoint that is still usable.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(in crate::storage) struct CheckpointCorruption {
    /// The manifest's two copies differ.
    pub manifest: bool,
    /// The store-wide tables were read from their spare copy.
    pub global: bool,
    /// Partitions whose checkpoint files are unreadable.
    pub partitions: Vec<PartitionId>,
    /// Paths of the corrupt files.
    pub files: Vec<String>,
}

impl CheckpointCorruption {
    /// The manifest's entries indexed by part, with those of unreadable partitions cleared.
    pub(in crate::storage) fn usable_entries(&self, manifest: Manifest) -> Vec<ManifestEntry> {
        let is_lost =
            |part: &Part| matches!(part, Part::Partition(partition) if self.partitions.contains(&PartitionId(*partition)));
        manifest.entries.into_iter().map(|(part, entry)| if is_lost(&part) { ManifestEntry::default() } else { entry }).collect()
    }
}

/// The result of loading a checkpoint.
#[derive(Default)]
pub(in crate::storage) struct LoadOutcome {
    /// The LSN up to which the manifest proves that the WAL was durable.
    pub proven: Lsn,
    /// `None` if the checkpoint is missing or unusable.
    pub loaded: Option<Box<LoadedCheckpoint>>,
    /// The corrupt files of an unusable checkpoint.
    pub rejected: Vec<String>,
}

/// Loads a store's checkpoint. Corrupt files are logged and ignored.
///
/// # Errors
/// A file was written by a newer version of henge, or opening it failed with an I/O error, which is no evidence of corruption.
pub(in crate::storage) fn load<D: Disk>(disk: &D, identity: &Identity) -> Result<LoadOutcome, RecoveryError> {
    let copies = ManifestCopies::read(disk);
    let mut rejected = Vec::new();
    for (path, bad) in copies.bad {
        report(&path, bad, "using the other copy of the manifest if it is intact")?;
        rejected.push(path);
    }

    // A manifest with a different actor belongs to an abandoned WAL.
    let Some(manifest) = copies.manifest.filter(|manifest| manifest.header.actor == identity.actor) else {
        return Ok(LoadOutcome { rejected, ..LoadOutcome::default() });
    };

    let proven = manifest.proven();
    let corruption =
        CheckpointCorruption { manifest: !copies.are_same, files: rejected.clone(), ..CheckpointCorruption::default() };
    match LoadedCheckpoint::read(disk, manifest, corruption) {
        Ok(Some(loaded)) => Ok(LoadOutcome { proven, loaded: Some(Box::new(loaded)), rejected: Vec::new() }),
        Ok(None) => Ok(LoadOutcome { proven, loaded: None, rejected }),
        Err((path, bad)) => {
            report(&path, bad, "replaying the whole log and rebuilding the checkpoint")?;
            rejected.push(path);
            Ok(LoadOutcome { proven, loaded: None, rejected })
        }
    }
}

/// Logs a corrupt file and the consequence. Returns errors other than corruption.
fn report(path: &str, bad: BadFile, consequence: &str) -> Result<(), RecoveryError> {
    match bad {
        BadFile::Version(_) => Err(RecoveryError::Newer { file: path.to_string(), offset: 0, found: bad.to_string() }),
        BadFile::Disk(error) if !is_corruption(&error) => Err(error.into()),
        BadFile::Corrupt(_) | BadFile::Disk(_) => {
            tracing::warn!("{path} cannot be used ({bad}): {consequence}");
            Ok(())
        }
    }
}

/// True if the file is missing or partly unreadable, which is treated as corruption.
fn is_corruption(error: &DiskError) -> bool {
    error.reason == Reason::NotFound || error.call == Call::Read
}

impl LoadedCheckpoint {
    /// Loads the manifest's files. Returns `None` if they would save no replay, and an error with the path if an essential file is
    /// unusable.
    fn read<D: Disk>(
        disk: &D,
        manifest: Manifest,
        mut corruption: CheckpointCorruption,
    ) -> Result<Option<LoadedCheckpoint>, (String, BadFile)> {
        let global = manifest.entries.get(&Part::Global).copied().unwrap_or_default();
        if manifest.min_reflected() == Lsn(0) || global.number == 0 {
            return Ok(None);
        }

        let primary = retry_once(|| {
            let mut replay = Replay::default();
            read_part(disk, manifest.header.actor, Part::Global, global, |header, kind, body| {
                apply_global_block(&mut replay, header, kind, body)
            })?;
            Ok(replay)
        });
        let mut replay = match primary {
            Ok(replay) => replay,
            Err((path, bad @ (BadFile::Corrupt(_) | BadFile::Disk(_)))) => {
                tracing::warn!("{path} cannot be used ({bad}): rebuilding it from redundant data");
                let mut replay = Replay::default();
                read_spare(disk, manifest.header.actor, global, |header, kind, body| {
                    apply_global_block(&mut replay, header, kind, body)
                })?;
                corruption.global = true;
                corruption.files.push(path);
                replay
            }
            Err(newer) => return Err(newer),
        };

        let partitions = replay.index.as_ref().map_or(0, |index| index.partitions().len());
        if manifest.entries.len() != partitions + 1
            || (0..partitions).any(|at| !manifest.entries.contains_key(&Part::Partition(at as u16)))
        {
            return Err((MANIFEST_PATHS[0].to_string(), corrupt("its partitions do not match the cluster's")));
        }
        replay.reflects = manifest.entries.values().map(|entry| entry.reflects).collect();

        let actor = manifest.header.actor;
        let read = |(partition, entry): (PartitionId, ManifestEntry)| (partition, read_partition(disk, actor, partition, entry));
        let mut rejected = None;
        let mut put = |(partition, read): (PartitionId, Result<PartitionDecoder, (String, BadFile)>)| {
            let index = replay.index.as_mut().expect("there are partitions");
            match read {
                Ok(decoder) => decoder.finish(index),
                Err((path, bad @ BadFile::Corrupt(_))) => mark_lost(&mut replay, &mut corruption, partition, path, bad),
                Err((path, BadFile::Disk(error))) if is_corruption(&error) => {
                    mark_lost(&mut replay, &mut corruption, partition, path, error.into());
                }
                Err(other) => rejected = rejected.take().or(Some(other)),
            }
        };

        let entries: Vec<(PartitionId, ManifestEntry)> = manifest
            .entries
            .iter()
            .filter_map(|(part, entry)| match part {
                Part::Partition(partition) if entry.number > 0 => Some((PartitionId(*partition), *entry)),
                _ => None,
            })
            .collect();
        // Load in parallel: the producer reads the first file of each pair and the consumer the second.
        disk.pipe(
            |send| {
                for pair in entries.chunks(2) {
                    send((read(pair[0]), pair.get(1).copied()));
                }
            },
            |(first, second)| {
                put(first);
                if let Some(second) = second {
                    put(read(second));
                }
            },
        );

        if let Some(rejected) = rejected {
            return Err(rejected);
        }
        Ok(Some(LoadedCheckpoint { replay, manifest, corruption }))
    }
}

/// Records that a partition's checkpoint file is unreadable.
fn mark_lost(replay: &mut Replay, corruption: &mut CheckpointCorruption, partition: PartitionId, path: String, bad: BadFile) {
    tracing::warn!(partition = partition.0, "checkpoint file {path} cannot be used ({bad})");
    replay.mark_lost(partition);
    corruption.partitions.push(partition);
    corruption.files.push(path);
}

fn apply_global_block(replay: &mut Replay, header: &Header, kind: u8, body: &[u8]) -> Result<(), BadFile> {
    let mut repaired = BTreeSet::new();
    decode_global_block(kind, body, &mut repaired, |record| match record {
        Record::Formation(_) | Record::RingState(_) | Record::Register { .. } | Record::Fence { .. } | Record::Member(_) => {
            replay.apply_from_checkpoint(header.position, record)
        }
        Record::Entry { partition, retry: Some(dedup_entry), key: [], entry: [], .. } => {
            replay.on_retry(PartitionId(*partition), dedup_entry)
        }
        _ => Err(BadRecord::UnexpectedKind),
    })?;

    replay.repaired.extend(repaired);
    Ok(())
}
