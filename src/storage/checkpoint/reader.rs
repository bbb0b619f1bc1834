//! Reads and verifies checkpoint files, and removes obsolete ones at startup.

use super::file::{BadFile, FileKind, Header, corrupt, read_file};
use super::global::decode_global_block;
use super::job::{StoreManifest, store_manifest};
use super::manifest::{Manifest, ManifestCopies, ManifestEntry, Part, checkpoint_path, parse_checkpoint_name, spare_path};
use super::{CHECKPOINT_DIR, MANIFEST_PATHS, PartitionDecoder};
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::index::hints::{Hint, HintKey};
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::log::record::Record;
use crate::vclock::Actor;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

/// Verifies the checkpoint files and returns the path, size in bytes and error of each. Omits files that the next startup removes:
/// those left out of the manifest by a crash, and those of an abandoned WAL, which have a different actor.
pub(in crate::storage) fn verify_files<D: Disk>(disk: &D, actor: Actor) -> Result<Vec<(String, u64, Option<String>)>, DiskError> {
    let copies = ManifestCopies::read(disk);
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

    for (part, entry) in manifest.entries.iter().filter(|(_, entry)| entry.number > 0) {
        let primary = (checkpoint_path(entry.number), read_part(disk, actor, *part, *entry, |_, _, _| Ok(())));
        let spare = || (spare_path(entry.number), read_spare(disk, actor, *entry, |_, _, _| Ok(())));
        for (path, read) in iter::once(primary).chain((*part == Part::Global).then(spare)) {
            let bad = match read {
                Err((_, BadFile::Disk(error))) if error.reason != Reason::NotFound => return Err(error),
                read => read.err().map(|(_, bad)| bad.to_string()),
            };
            files.push((path, entry.bytes, bad));
        }
    }
    Ok(files)
}

/// Salvages membership and fences from the checkpoint when the WAL is corrupt. Passes every readable record to `visit`.
pub(in crate::storage) fn salvage_global<D: Disk>(disk: &D, mut visit: impl FnMut(Lsn, &Record<'_>)) {
    let Some(manifest) = ManifestCopies::read(disk).manifest else { return };
    let global = manifest.entries.get(&Part::Global).copied().unwrap_or_default();
    let mut visit_block = |_: &Header, kind: u8, body: &[u8]| {
        decode_global_block(kind, body, &mut BTreeSet::new(), |record| {
            visit(global.position, record);
            Ok(())
        })
    };

    // Falling back to the spare may repeat records; the duplicates are identical.
    let read = read_part(disk, manifest.header.actor, Part::Global, global, &mut visit_block);
    if read.is_err()
        && let Err((path, bad)) = read_spare(disk, manifest.header.actor, global, visit_block)
    {
        tracing::warn!("{path} cannot be used ({bad}): reading the membership from the log only");
    }
}

/// The hints in the readable checkpoint files of these partitions.
pub(in crate::storage) fn salvage_hints<D: Disk>(disk: &D, partitions: BTreeSet<u16>) -> Vec<(HintKey, Hint)> {
    let Some(manifest) = ManifestCopies::read(disk).manifest else { return Vec::new() };
    let read = |partition: u16| {
        let entry = manifest.entries.get(&Part::Partition(partition))?;
        read_partition(disk, manifest.header.actor, PartitionId(partition), *entry).ok()
    };
    partitions.into_iter().filter_map(read).flat_map(PartitionDecoder::into_hints).collect()
}

/// Retries once after an I/O error: discarding a checkpoint file is too costly a response to a transient failure.
pub(in crate::storage) fn retry_once<T>(mut read: impl FnMut() -> Result<T, (String, BadFile)>) -> Result<T, (String, BadFile)> {
    match read() {
        Err((_, BadFile::Disk(error))) if error.reason != Reason::NotFound => read(),
        done => done,
    }
}

/// Reads and validates a partition's checkpoint file.
pub(in crate::storage) fn read_partition<D: Disk>(
    disk: &D,
    actor: Actor,
    partition: PartitionId,
    entry: ManifestEntry,
) -> Result<PartitionDecoder, (String, BadFile)> {
    retry_once(|| {
        let mut decoder = PartitionDecoder::new(partition);
        read_part(disk, actor, Part::Partition(partition.0), entry, |_, kind, body| decoder.decode_block(kind, body))?;
        decoder.check().map_err(|bad| (checkpoint_path(entry.number), bad))?;
        Ok(decoder)
    })
}

pub(in crate::storage) fn read_part<D: Disk>(
    disk: &D,
    actor: Actor,
    part: Part,
    entry: ManifestEntry,
    visit: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(), (String, BadFile)> {
    let kind = match part {
        Part::Global => FileKind::Global,
        Part::Partition(partition) => FileKind::Partition(partition),
    };
    read_listed(disk, checkpoint_path(entry.number), actor, kind, entry, Some(entry.bytes), visit)
}

/// Reads the spare copy of the store-wide tables.
pub(in crate::storage) fn read_spare<D: Disk>(
    disk: &D,
    actor: Actor,
    global: ManifestEntry,
    visit: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(), (String, BadFile)> {
    read_listed(disk, spare_path(global.number), actor, FileKind::Global, global, None, visit)
}

fn read_listed<D: Disk>(
    disk: &D,
    path: String,
    actor: Actor,
    kind: FileKind,
    entry: ManifestEntry,
    size: Option<u64>,
    visit: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(), (String, BadFile)> {
    let check = || -> Result<(), BadFile> {
        let file = disk.open(&path, Mode::Read)?;
        if let Some(size) = size
            && disk.size(&file)? != size
        {
            return Err(corrupt("its size does not match the manifest"));
        }

        let header = read_file(disk, &file, visit)?;
        let matches_entry =
            header.kind == kind && header.number == entry.number && header.position == entry.position && header.actor == actor;
        if matches_entry { Ok(()) } else { Err(corrupt("it is not the checkpoint file listed in the manifest")) }
    };
    check().map_err(|bad| (path, bad))
}

/// Restores both copies of `manifest` and removes the files it does not list; with `None`, removes the whole checkpoint. Corrupt
/// files must already be quarantined. Returns the next file number.
pub(in crate::storage) fn remove_obsolete<D: Disk>(
    disk: &D,
    manifest: Option<&Manifest>,
    are_copies_same: bool,
) -> Result<u64, DiskError> {
    let listed: BTreeSet<u64> =
        manifest.into_iter().flat_map(|manifest| manifest.entries.values().map(|entry| entry.number)).collect();
    let mut newest = manifest.map_or(0, |manifest| manifest.header.number);

    match manifest {
        // Neither copy may list a file that is about to be removed.
        Some(manifest) if !are_copies_same => {
            store_manifest(disk, &StoreManifest { bytes: manifest.encode(), needless: Vec::new() })?
        }
        Some(_) => {}
        None => {
            for path in MANIFEST_PATHS {
                remove(disk, path)?;
            }
            disk.sync_dir(CHECKPOINT_DIR)?;
        }
    }

    for name in disk.list(CHECKPOINT_DIR)? {
        // Skip manifests and foreign files.
        let Some(number) = parse_checkpoint_name(&name) else { continue };
        newest = newest.max(number);
        if !listed.contains(&number) {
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
