//! Loads the checkpoint at startup.

use super::file::{BadFile, FileKind, Header, damaged, read_file};
use super::global::take_block;
use super::job::{StoreManifest, store_manifest};
use super::manifest::{Copies, Manifest, ManifestEntry, Part, image_path, parse_image_name, spare_path};
use super::partition::PartitionDecoder;
use super::{CHECKPOINT_DIR, MANIFEST_PATHS};
use crate::message::Position;
use crate::ring::PartitionId;
use crate::storage::io::disk::{Call, Disk, DiskError, Mode, Reason};
use crate::storage::log::record::Record;
use crate::storage::meta::identity::Identity;
use crate::storage::recovery::replay::Replay;
use crate::storage::recovery::scan::RecoveryError;
use crate::vclock::Actor;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

/// A loaded checkpoint.
pub(in crate::storage) struct Loaded {
    /// The restored state, ready for replay of the rest of the WAL.
    pub replay: Replay,
    /// The manifest that was used.
    pub manifest: Manifest,
    /// Files to rewrite or quarantine.
    pub corruption: Corruption,
}

/// Corruption in a checkpoint that is still usable.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(in crate::storage) struct Corruption {
    /// The manifest's two copies differ.
    pub manifest: bool,
    /// The store-wide tables were read from their spare copy.
    pub tables: bool,
    /// Partitions whose checkpoint files are unreadable.
    pub partitions: Vec<PartitionId>,
    /// Paths of the corrupt files.
    pub files: Vec<String>,
}

impl Corruption {
    /// The manifest's entries indexed by part, with those of unreadable partitions cleared.
    pub(in crate::storage) fn usable_images(&self, manifest: Manifest) -> Vec<ManifestEntry> {
        let is_lost =
            |part: &Part| matches!(part, Part::Partition(partition) if self.partitions.contains(&PartitionId(*partition)));
        manifest.images.into_iter().map(|(part, named)| if is_lost(&part) { ManifestEntry::default() } else { named }).collect()
    }
}

/// The result of loading a checkpoint.
#[derive(Default)]
pub(in crate::storage) struct LoadOutcome {
    /// The LSN up to which the manifest proves that the WAL was durable.
    pub proven: Position,
    /// `None` if the checkpoint is missing or unusable.
    pub loaded: Option<Box<Loaded>>,
    /// The corrupt files of an unusable checkpoint.
    pub refused: Vec<String>,
}

/// Loads a store's checkpoint. Corrupt files are logged and ignored.
///
/// # Errors
/// A file was written by a newer version of henge, or opening it failed with an I/O error, which is no evidence of corruption.
pub(in crate::storage) fn load<D: Disk>(disk: &D, identity: &Identity) -> Result<LoadOutcome, RecoveryError> {
    let copies = Copies::read(disk);
    let mut refused = Vec::new();
    for (path, bad) in copies.bad {
        report(&path, bad, "using the other copy of the manifest if it is intact")?;
        refused.push(path);
    }
    // A manifest with a different actor belongs to an abandoned WAL.
    let Some(manifest) = copies.manifest.filter(|manifest| manifest.header.actor == identity.actor) else {
        return Ok(LoadOutcome { refused, ..LoadOutcome::default() });
    };
    let proven = manifest.proven();
    let corruption = Corruption { manifest: !copies.are_same, files: refused.clone(), ..Corruption::default() };
    match Loaded::read(disk, manifest, corruption) {
        Ok(Some(loaded)) => Ok(LoadOutcome { proven, loaded: Some(Box::new(loaded)), refused: Vec::new() }),
        Ok(None) => Ok(LoadOutcome { proven, loaded: None, refused }),
        Err((path, bad)) => {
            report(&path, bad, "replaying the whole log and rebuilding the checkpoint")?;
            refused.push(path);
            Ok(LoadOutcome { proven, loaded: None, refused })
        }
    }
}

/// Verifies the checkpoint files and returns the path, size in bytes and error of each. Omits files that the next startup removes:
/// those left out of the manifest by a crash, and those of an abandoned WAL, which have a different actor.
pub(in crate::storage) fn images<D: Disk>(disk: &D, actor: Actor) -> Result<Vec<(String, u64, Option<String>)>, DiskError> {
    let copies = Copies::read(disk);
    let mut bad: BTreeMap<String, BadFile> = copies.bad.into_iter().collect();
    let mut files = Vec::new();
    for path in MANIFEST_PATHS {
        match (bad.remove(path), disk.open(path, Mode::Read)) {
            (Some(BadFile::Disk(error)), _) => return Err(error),
            // Power was lost before the second copy was written.
            (None, Err(error)) if error.reason == Reason::NotFound => {}
            (bad, opened) => files.push((path.to_string(), disk.size(&opened?)?, bad.map(|bad| bad.to_string()))),
        }
    }
    let Some(manifest) = copies.manifest.filter(|manifest| manifest.header.actor == actor) else {
        // The next startup removes the files of an abandoned WAL.
        return Ok(files.into_iter().filter(|(.., bad)| bad.is_some()).collect());
    };
    for (part, named) in manifest.images.iter().filter(|(_, named)| named.number > 0) {
        let whole = (image_path(named.number), read_image(disk, actor, (*part, *named), |_, _, _| Ok(())));
        let spare = || (spare_path(named.number), read_spare(disk, actor, *named, |_, _, _| Ok(())));
        for (path, read) in iter::once(whole).chain((*part == Part::Tables).then(spare)) {
            let bad = match read {
                Err((_, BadFile::Disk(error))) if error.reason != Reason::NotFound => return Err(error),
                read => read.err().map(|(_, bad)| bad.to_string()),
            };
            files.push((path, named.bytes, bad));
        }
    }
    Ok(files)
}

/// Salvages membership and fences from the checkpoint when the WAL is corrupt. Passes every readable record to `take`.
pub(in crate::storage) fn salvage_tables<D: Disk>(disk: &D, mut take: impl FnMut(&Record<'_>)) {
    let Some(manifest) = Copies::read(disk).manifest else { return };
    let tables = manifest.images.get(&Part::Tables).copied().unwrap_or_default();
    let mut take_it = |_: &Header, kind: u8, body: &[u8]| {
        take_block((kind, body), &mut BTreeSet::new(), |record| {
            take(record);
            Ok(())
        })
    };
    // Falling back to the spare may repeat records; the duplicates are identical.
    let read = read_image(disk, manifest.header.actor, (Part::Tables, tables), &mut take_it);
    if read.is_err()
        && let Err((path, bad)) = read_spare(disk, manifest.header.actor, tables, take_it)
    {
        tracing::warn!("{path} cannot be used ({bad}): reading the membership from the log only");
    }
}

/// Logs a corrupt file and the consequence. Returns errors other than corruption.
fn report(path: &str, bad: BadFile, consequence: &str) -> Result<(), RecoveryError> {
    match bad {
        BadFile::Version(_) => Err(RecoveryError::Newer { file: path.to_string(), offset: 0, found: bad.to_string() }),
        BadFile::Disk(error) if !is_corruption(&error) => Err(error.into()),
        BadFile::Damaged(_) | BadFile::Disk(_) => {
            tracing::warn!("{path} cannot be used ({bad}): {consequence}");
            Ok(())
        }
    }
}

/// True if the file is missing or partly unreadable, which is treated as corruption.
fn is_corruption(error: &DiskError) -> bool {
    error.reason == Reason::NotFound || error.call == Call::Read
}

/// Retries once after an I/O error: discarding a checkpoint file is too costly a response to a transient failure.
fn retry_once<T>(mut read: impl FnMut() -> Result<T, (String, BadFile)>) -> Result<T, (String, BadFile)> {
    match read() {
        Err((_, BadFile::Disk(error))) if error.reason != Reason::NotFound => read(),
        done => done,
    }
}

impl Loaded {
    /// Loads the manifest's files. Returns `None` if they would save no replay, and an error with the path if an essential file is
    /// unusable.
    fn read<D: Disk>(disk: &D, manifest: Manifest, mut corruption: Corruption) -> Result<Option<Loaded>, (String, BadFile)> {
        let tables = manifest.images.get(&Part::Tables).copied().unwrap_or_default();
        if manifest.from() == Position(0) || tables.number == 0 {
            return Ok(None);
        }
        let take = |replay: &mut Replay, header: &Header, kind: u8, body: &[u8]| apply_tables_block(replay, header, (kind, body));
        let whole = retry_once(|| {
            let mut replay = Replay::default();
            read_image(disk, manifest.header.actor, (Part::Tables, tables), |header, kind, body| {
                take(&mut replay, header, kind, body)
            })?;
            Ok(replay)
        });
        let mut replay = match whole {
            Ok(replay) => replay,
            Err((path, bad @ (BadFile::Damaged(_) | BadFile::Disk(_)))) => {
                tracing::warn!("{path} cannot be used ({bad}): rebuilding it from redundant data");
                let mut replay = Replay::default();
                read_spare(disk, manifest.header.actor, tables, |header, kind, body| take(&mut replay, header, kind, body))?;
                corruption.tables = true;
                corruption.files.push(path);
                replay
            }
            Err(newer) => return Err(newer),
        };
        let partitions = replay.index.as_ref().map_or(0, |index| index.partitions.len());
        if manifest.images.len() != partitions + 1
            || (0..partitions).any(|at| !manifest.images.contains_key(&Part::Partition(at as u16)))
        {
            return Err((MANIFEST_PATHS[0].to_string(), damaged("its partitions do not match the cluster's")));
        }
        replay.reflects = manifest.images.values().map(|named| named.reflects).collect();
        let actor = manifest.header.actor;
        let read = |(partition, named): (PartitionId, ManifestEntry)| {
            (partition, named.number, read_partition(disk, actor, (partition, named)))
        };
        let mut refused = None;
        let mut put = |(partition, number, read): (PartitionId, u64, Result<PartitionDecoder, (String, BadFile)>)| {
            let index = replay.index.as_mut().expect("there are partitions");
            match read.and_then(|decoder| decoder.finish(index).map_err(|bad| (image_path(number), bad))) {
                Ok(()) => {}
                Err((path, bad @ BadFile::Damaged(_))) => lose(&mut replay, &mut corruption, (partition, path, bad)),
                Err((path, BadFile::Disk(error))) if is_corruption(&error) => {
                    lose(&mut replay, &mut corruption, (partition, path, error.into()));
                }
                Err(other) => refused = refused.take().or(Some(other)),
            }
        };
        let images: Vec<(PartitionId, ManifestEntry)> = manifest
            .images
            .iter()
            .filter_map(|(part, named)| match part {
                Part::Partition(partition) if named.number > 0 => Some((PartitionId(*partition), *named)),
                _ => None,
            })
            .collect();
        // Load in parallel: the producer reads the first file of each pair and the consumer the second.
        disk.pipe(
            |hand_over| images.chunks(2).for_each(|two| hand_over((read(two[0]), two.get(1).copied()))),
            |(first, second)| {
                put(first);
                second.into_iter().for_each(|second| put(read(second)));
            },
        );
        if let Some(refused) = refused {
            return Err(refused);
        }
        Ok(Some(Loaded { replay, manifest, corruption }))
    }
}

/// Records that a partition's checkpoint file is unreadable.
fn lose(replay: &mut Replay, corruption: &mut Corruption, (partition, path, bad): (PartitionId, String, BadFile)) {
    tracing::warn!(partition = partition.0, "checkpoint file {path} cannot be used ({bad})");
    replay.lose(partition);
    corruption.partitions.push(partition);
    corruption.files.push(path);
}

fn apply_tables_block(replay: &mut Replay, header: &Header, block: (u8, &[u8])) -> Result<(), BadFile> {
    let mut healed = BTreeSet::new();
    take_block(block, &mut healed, |record| match record {
        Record::Membership { .. } | Record::Fence { .. } | Record::Member(_) => {
            replay.apply_from_checkpoint(header.position, record)
        }
        Record::Entry { partition, retry: Some(retry), key: [], entry: [], .. } => replay.on_retry(PartitionId(*partition), retry),
        _ => Err("it contains a record of an unexpected kind".to_string()),
    })?;
    replay.healed.extend(healed);
    Ok(())
}

/// Reads and validates a partition's checkpoint file.
pub(in crate::storage) fn read_partition<D: Disk>(
    disk: &D,
    actor: Actor,
    (partition, named): (PartitionId, ManifestEntry),
) -> Result<PartitionDecoder, (String, BadFile)> {
    retry_once(|| {
        let mut decoder = PartitionDecoder::new(partition);
        read_image(disk, actor, (Part::Partition(partition.0), named), |_, kind, body| decoder.take(kind, body))?;
        decoder.check().map_err(|bad| (image_path(named.number), bad))?;
        Ok(decoder)
    })
}

fn read_image<D: Disk>(
    disk: &D,
    actor: Actor,
    (part, named): (Part, ManifestEntry),
    take: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(), (String, BadFile)> {
    let kind = match part {
        Part::Tables => FileKind::Tables,
        Part::Partition(partition) => FileKind::Partition(partition),
    };
    read_named(disk, image_path(named.number), (actor, kind, named, Some(named.bytes)), take)
}

/// Reads the spare copy of the store-wide tables.
fn read_spare<D: Disk>(
    disk: &D,
    actor: Actor,
    tables: ManifestEntry,
    take: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(), (String, BadFile)> {
    read_named(disk, spare_path(tables.number), (actor, FileKind::Tables, tables, None), take)
}

fn read_named<D: Disk>(
    disk: &D,
    path: String,
    (actor, kind, named, size): (Actor, FileKind, ManifestEntry, Option<u64>),
    take: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(), (String, BadFile)> {
    let check = || -> Result<(), BadFile> {
        let file = disk.open(&path, Mode::Read)?;
        if let Some(size) = size
            && disk.size(&file)? != size
        {
            return Err(damaged("its size does not match the manifest"));
        }
        let header = read_file(disk, &file, take)?;
        let is_it = (header.kind, header.number, header.position) == (kind, named.number, named.position) && header.actor == actor;
        if is_it { Ok(()) } else { Err(damaged("it is not the checkpoint file listed in the manifest")) }
    };
    check().map_err(|bad| (path, bad))
}

/// Restores both copies of `manifest` and removes the files it does not list; with `None`, removes the whole checkpoint. Corrupt
/// files must already be quarantined. Returns the next file number.
pub(in crate::storage) fn sweep<D: Disk>(disk: &D, manifest: Option<&Manifest>, are_copies_same: bool) -> Result<u64, DiskError> {
    let named: BTreeSet<u64> =
        manifest.into_iter().flat_map(|manifest| manifest.images.values().map(|named| named.number)).collect();
    let mut newest = manifest.map_or(0, |manifest| manifest.header.number);
    match manifest {
        // Neither copy may list a file that is about to be removed.
        Some(manifest) if !are_copies_same => {
            store_manifest(disk, &StoreManifest { bytes: manifest.encode(), needless: Vec::new() })?
        }
        Some(_) => {}
        None => {
            MANIFEST_PATHS.iter().try_for_each(|path| remove(disk, path))?;
            disk.sync_dir(CHECKPOINT_DIR)?;
        }
    }
    for name in disk.list(CHECKPOINT_DIR)? {
        // Skip manifests and foreign files.
        let Some(number) = parse_image_name(&name) else { continue };
        newest = newest.max(number);
        if !named.contains(&number) {
            remove(disk, &format!("{CHECKPOINT_DIR}/{name}"))?;
        }
    }
    Ok(newest + 1)
}

fn remove<D: Disk>(disk: &D, path: &str) -> Result<(), DiskError> {
    match disk.remove(path) {
        Err(error) if error.reason != Reason::NotFound => Err(error),
        _ => Ok(()),
    }
}
