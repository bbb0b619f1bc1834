//! Reads and verifies checkpoint files, and removes obsolete ones at startup.

use super::file::{BadFile, FileKind, Header, damaged, read_file};
use super::global::take_block;
use super::job::{StoreManifest, store_manifest};
use super::manifest::{Copies, Manifest, ManifestEntry, Part, image_path, parse_image_name, spare_path};
use super::{CHECKPOINT_DIR, MANIFEST_PATHS, PartitionDecoder};
use crate::ring::PartitionId;
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::log::record::Record;
use crate::vclock::Actor;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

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
    (partition, named): (PartitionId, ManifestEntry),
) -> Result<PartitionDecoder, (String, BadFile)> {
    retry_once(|| {
        let mut decoder = PartitionDecoder::new(partition);
        read_image(disk, actor, (Part::Partition(partition.0), named), |_, kind, body| decoder.take(kind, body))?;
        decoder.check().map_err(|bad| (image_path(named.number), bad))?;
        Ok(decoder)
    })
}

pub(in crate::storage) fn read_image<D: Disk>(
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
pub(in crate::storage) fn read_spare<D: Disk>(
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
