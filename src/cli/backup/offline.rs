//! Turns copies of data directories into a backup, one partition at a time.

use super::sink::{SerialData, Sink};
use super::summary::{self, KEYS_LISTED, Summary, quoted};
use super::{Args, bucket};
use crate::auth::{BUCKETS_ROOT, is_bucket_key};
use crate::backup::{Copies, CopiesError, Losses, Origin};
use crate::cli::key_filter::KeyFilter;
use crate::cli::{Exit, output};
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{KeySnapshot, Manifest, Verifier};
use crate::ops::libraries::Libraries;
use crate::server::file_disk::FileDisk;
use crate::storage::{StoppedStore, StoppedStoreError};
use crate::system::wall_ms;
use bytes::Bytes;
use std::path::{Path, PathBuf};

const PARTIAL_ADVICE: &str = "no backup was made: add the directories of the other peers, or accept the loss with --allow-partial";

pub(super) async fn run(args: &Args, filter: KeyFilter) -> Result<(Summary, u64), Exit> {
    let prefix = filter.prefix();
    let mut copies = open_all(&args.from_dir)?;

    let missing = copies.missing_partitions();
    let partitions = copies.partitions().len();
    if missing > 0 && !args.allow_partial {
        let cause = format!("{missing} of {partitions} partitions have less than half of their replicas in these directories");
        return Err(Exit::new(Exit::DAMAGED, format!("{cause}, so acknowledged writes may be missing; {PARTIAL_ADVICE}")));
    }

    let progress = summary::progress(Some(partitions as u64));
    let started_ms = wall_ms();
    let origin = Origin { cluster: copies.cluster(), started_ms, prefix: prefix.clone() };
    let mut losses = Losses { missing_partitions: missing, damaged_keys: 0 };
    let mut accept_damage = |damage: String| {
        if !args.allow_partial {
            return Err(Exit::new(Exit::DAMAGED, format!("{damage}; {PARTIAL_ADVICE}")));
        }
        losses.damaged_keys += 1;
        if losses.damaged_keys <= KEYS_LISTED as u64 {
            progress.suspend(|| output::eprint_line(format!("henge: warning: {damage}")));
        }
        Ok(())
    };

    let serial_data = read_serial_data(&mut copies, &filter, &mut accept_damage)?;
    let bucket = read_bucket(&mut copies, &origin)?;
    let mut sink = Sink::create(&args.dest, origin, bucket, serial_data, &progress)?;

    // Buckets must precede their objects in the backup.
    let mut buckets: Vec<Bytes> =
        copies.partitions().flat_map(|partition| copies.keys(partition, BUCKETS_ROOT.as_bytes())).collect();
    buckets.retain(|key| is_bucket_key(key) && filter.contains(key));

    for partition in copies.partitions() {
        let others = copies.keys(partition, &prefix).into_iter().filter(|key| !is_bucket_key(key) && filter.contains(key));
        for key in buckets.drain(..).chain(others) {
            let (snapshot, is_corrupt) = copies.read_as_written(&key, started_ms)?;
            let damage = match write_key(&mut copies, &key, snapshot, &mut sink).await? {
                // The data of an object that has expired may have been collected.
                false if !is_corrupt && copies.read(&key, started_ms)?.0.objects().next().is_none() => continue,
                false => "no directory has all the data of its large object",
                true if is_corrupt => "its record is corrupt, and no other directory has the same version",
                true => continue,
            };
            accept_damage(format!("key {} is damaged: {damage}", quoted(&key)))?;
        }
        progress.inc(1);
    }

    sink.finish(losses).await
}

/// The S3 bucket of the selected objects, if the backup includes one.
fn read_bucket(copies: &mut Copies<FileDisk>, origin: &Origin) -> Result<Option<KeySnapshot>, Exit> {
    let Some(key) = bucket_of_prefix(&origin.prefix) else { return Ok(None) };
    let (snapshot, is_corrupt) = copies.read_as_written(&key, origin.started_ms)?;
    // An older version may have a policy that has since been withdrawn.
    if is_corrupt {
        bucket::leave_out(&key, "since that key is damaged");
        return Ok(None);
    }
    Ok(bucket::include(snapshot))
}

fn read_serial_data(
    copies: &mut Copies<FileDisk>,
    filter: &KeyFilter,
    accept_damage: &mut dyn FnMut(String) -> Result<(), Exit>,
) -> Result<SerialData, Exit> {
    let mut data = SerialData::default();
    for database in filter.databases() {
        if !copies.has_journal(database)? {
            continue;
        }
        let (dataset, is_whole) = copies.read_serial(database)?;
        if !is_whole {
            accept_damage(format!("serial database {database} lacks its latest changes: no directory has all of its journal"))?;
        }
        data.databases.push((database, filter.extract(dataset)));
    }

    if *filter == KeyFilter::AllDatabases {
        let (stored, is_corrupt) = copies.read_libraries()?;
        let decoded = stored.as_ref().map(Libraries::decode).transpose();
        if is_corrupt || decoded.is_err() {
            accept_damage("the function libraries are damaged: no directory has an intact record of their latest version".into())?;
        }
        data.libraries = decoded.ok().flatten().unwrap_or_default().sources.into_values().collect();
    }
    Ok(data)
}

fn open_all(paths: &[PathBuf]) -> Result<Copies<FileDisk>, Exit> {
    let progress = summary::progress(None);
    let stores = paths.iter().flat_map(|path| data_dirs(path)).map(|dir| {
        progress.set_message(format!("reading the index of {dir:?}"));
        Ok((format!("{dir:?}"), open(&dir)?))
    });
    Ok(Copies::new(stores.collect::<Result<_, Exit>>()?)?)
}

/// The data directories in `path`, as `henge up` lays them out, or else the path itself.
fn data_dirs(path: &Path) -> Vec<PathBuf> {
    let is_data_dir = |dir: &Path| ["NODE.0", "NODE.1"].iter().any(|slot| dir.join(slot).exists());
    let mut inside: Vec<PathBuf> = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    // A directory that cannot be examined must not be skipped silently.
    inside.retain(|dir| is_data_dir(dir) || (dir.is_dir() && !dir.ends_with("lost+found") && dir.read_dir().is_err()));
    inside.sort();
    if inside.is_empty() || is_data_dir(path) { vec![path.into()] } else { inside }
}

fn open(dir: &Path) -> Result<StoppedStore<FileDisk>, Exit> {
    let unusable = |code, reason: &dyn std::fmt::Display| Exit::new(code, format!("cannot use {dir:?}: {reason}"));
    let disk = FileDisk::open_stopped(dir).map_err(|error| unusable(Exit::USAGE, &error))?;
    let disk = disk.ok_or_else(|| unusable(Exit::USAGE, &"a peer is running in it; stop it, or back up without --from-dir"))?;
    StoppedStore::open(disk).map_err(|error| match error {
        StoppedStoreError::Corrupt(_) => {
            unusable(Exit::DAMAGED, &format!("{error}. Leave it out, or run `henge check --repair` on a second copy and use that"))
        }
        _ => unusable(Exit::USAGE, &error),
    })
}

/// Writes a key unless it has no value. Returns false if an object had to be left out.
async fn write_key(copies: &mut Copies<FileDisk>, key: &[u8], mut snapshot: KeySnapshot, sink: &mut Sink) -> Result<bool, Exit> {
    let mut is_whole = true;
    'attempt: while !snapshot.is_empty() {
        sink.key(key, &snapshot, &snapshot.encode()).await?;
        for object in snapshot.objects().collect::<Vec<_>>() {
            if !write_object(copies, &object, sink).await? {
                sink.cancel();
                snapshot = snapshot.without_object(&object);
                is_whole = false;
                continue 'attempt;
            }
        }
        break;
    }
    Ok(is_whole)
}

/// Returns false, before the last chunk is written, if a chunk is missing or the checksum is wrong.
async fn write_object(copies: &mut Copies<FileDisk>, object: &Manifest, sink: &mut Sink) -> Result<bool, Exit> {
    let mut verifier = Verifier::starting_at(0);
    while verifier.offset() < object.length {
        let Some(chunk) = copies.read_chunk(object, verifier.offset())? else { return Ok(false) };
        if !verifier.accepts(object, &chunk) {
            return Ok(false);
        }
        sink.data(&chunk).await?;
    }
    Ok(true)
}

impl From<CopiesError> for Exit {
    fn from(error: CopiesError) -> Exit {
        Exit::new(Exit::USAGE, error.to_string())
    }
}
