//! Backups and the logs of continuous backups: whole files, and the records inside intact blocks.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::frames::DICTIONARY;
use super::objects::{MANIFEST, manifest_of_parts};
use super::typed::{ATTRIBUTES, pack};
use super::{no_fix_up, no_structure};
use bytes::Bytes;
use henge::message::ClusterId;
use henge::unstable::backup::{BLOCK_BYTES, BlockWriter, Encoder, Losses, Origin, ReadError, Reader, Record, check_blocks};
use henge::unstable::backup::{Checkpoint, Listing, LogReader, LogRecord, LogStart, LogWriter, Position, Scope};
use henge::unstable::message::{KeySnapshot, Manifest};
use henge::unstable::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Kind, Leaf, Path, Timestamp, leaves_from_json, render};

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, check| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // A block, and a few bytes can repeat the longest path.
        memory_max: |bytes| 2 * BLOCK_BYTES + 2_048 * bytes,
    };
    vec![
        Target {
            fix_up: |file| fix_checksums(file),
            ..target("backup-files", || streams().iter().map(|stream| file_of(stream)).collect(), check_file)
        },
        target("backup-records", streams, check_records),
        Target { fix_up: |file| fix_checksums(file), ..target("backup-log-files", || vec![log_of(&log_stream())], check_log) },
        target("backup-log-records", || vec![log_stream()], |stream, probe| check_log(&log_of(stream), probe)),
    ]
}

fn streams() -> Vec<Vec<u8>> {
    let mut manifest = Manifest::decode(MANIFEST).expect("the seed is valid");
    (manifest.length, manifest.checksum) = (4, twox_hash::XxHash3_64::oneshot(b"data"));
    let root = |kind, value: Bytes| Leaf { path: Path::ROOT, kind, value };
    let keys = [
        vec![root(Kind::Bytes, "value".into())],
        leaves_from_json(br#"{"a":{"b":[1,{"c":"\n"}],"d":{}},"e":-1.5}"#, &Path::ROOT).expect("the seed is JSON"),
        vec![root(Kind::Amount, "12345678".into()), root(Kind::Term, Bytes::new()), root(Kind::Typed, manifest.to_typed().into())],
        vec![root(Kind::Typed, pack(&manifest_of_parts(&[b"dat", b"a"]).to_typed(), ATTRIBUTES).into())],
    ];
    let stream = |leaves: Vec<Leaf>| {
        let version =
            |(counter, leaf): (u64, Leaf)| leaf.stamp(Dot { actor: Actor(1), counter }, Timestamp(counter), ExpiresAt::NEVER);
        let snapshot = KeySnapshot::of(&Entry::new((1..).zip(leaves).map(version).collect::<Vec<_>>(), DotSet::new()), 0);
        let mut encoder = Encoder::new(&Origin { cluster: ClusterId(1), started_ms: 2, prefix: "k".into() });
        encoder.key(b"key", &snapshot, &snapshot.encode());
        if snapshot.objects().next().is_some() {
            encoder.cancel();
            encoder.key(b"key", &snapshot, &snapshot.encode());
            encoder.data(b"data");
        }
        encoder.end(Losses::default());
        std::mem::take(encoder.buffer())
    };
    keys.map(stream).into()
}

fn file_of(stream: &[u8]) -> Vec<u8> {
    let mut blocks = BlockWriter::new(Vec::new()).expect("memory is writable");
    blocks.write(stream).and_then(|()| blocks.finish()).expect("memory is writable").0
}

/// The origin, and all records up to and including the last.
fn read(file: &[u8]) -> Result<(Origin, Vec<Record>), ReadError> {
    let (mut reader, mut records) = (Reader::open(file)?, Vec::new());
    while !matches!(records.last(), Some(Record::End(..))) {
        records.push(reader.read()?);
    }
    Ok((reader.origin().clone(), records))
}

fn rejected(error: &ReadError) -> Outcome {
    let words: String = error.to_string().chars().filter(char::is_ascii_alphabetic).take(48).collect();
    Outcome::Rejected(outcome_class(&words, &[]))
}

/// Makes the headers of all whole blocks right, as `spec/backup-format.md` defines them.
fn fix_checksums(file: &mut [u8]) {
    let (mut rest, mut checksum) = (file.get_mut(16..).unwrap_or_default(), 0);
    while let Some((header, after)) = rest.split_first_chunk_mut::<16>() {
        let length = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
        let Some((data, after)) = after.split_at_mut_checked(length as usize) else { return };
        checksum = twox_hash::XxHash3_64::oneshot_with_seed(checksum, data);
        header[..8].copy_from_slice(&checksum.to_le_bytes());
        let crc = crc32c::crc32c(&header[..12]);
        header[12..].copy_from_slice(&crc.to_le_bytes());
        rest = after;
    }
}

/// A file whose records are accepted also passes the check of its blocks.
fn check_file(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match (probe.decode(|| read(input)), check_blocks(input)) {
        (Ok((_, records)), Ok(())) => Ok(Outcome::Accepted(outcome_class("file", &[records.len()]))),
        (Ok(_), Err(error)) => Err(format!("its records were accepted, but it {error}")),
        (Err(error), _) => Ok(rejected(&error)),
    }
}

/// Accepted records round-trip, and a valid snapshot reads as valid JSON and splits without loss.
fn check_records(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let file = file_of(input);
    let (origin, records) = match probe.decode(|| read(&file)) {
        Ok(read) => read,
        Err(error) => return Ok(rejected(&error)),
    };
    let (mut encoder, mut valid) = (Encoder::new(&origin), 0);
    for record in &records {
        match record {
            Record::Key { key, snapshot, .. } => {
                encoder.key(key, snapshot, &snapshot.encode());
                if snapshot.validate().is_ok() {
                    check_snapshot(snapshot)?;
                    valid += 1;
                }
            }
            Record::Data(piece) => encoder.data(piece),
            Record::Cancel => encoder.cancel(),
            Record::End(_, losses) => encoder.end(*losses),
        }
    }
    let class = outcome_class("records", &[records.len(), valid]);
    if encoder.buffer() == input { Ok(Outcome::Accepted(class)) } else { Err(format!("{records:?} do not round-trip")) }
}

fn check_snapshot(snapshot: &KeySnapshot) -> Result<(), String> {
    if let Some(henge::message::Value::Json(text)) = render(snapshot.entry(), &Path::ROOT, 0, true).and_then(|read| read.value) {
        serde_json::from_slice::<serde::de::IgnoredAny>(&text)
            .map_err(|error| format!("{snapshot:?} reads as invalid JSON: {error}"))?;
    }
    let versions: usize = snapshot.parts(100).iter().map(|part| part.live().len()).sum();
    if versions == snapshot.live().len() { Ok(()) } else { Err(format!("{snapshot:?} loses versions in its parts")) }
}

/// The contents of a log's blocks, with a record of each kind.
fn log_stream() -> Vec<u8> {
    let scope = Scope { cluster: ClusterId(1), partitions: 2, prefix: Some("k".into()) };
    let start = LogStart { scope, number: 3, previous_checksum: 4, time_ms: 5, base: 2, is_after_base: true };
    let records = [
        LogRecord::Listing(0),
        LogRecord::Key("key".into(), "snapshot".into()),
        LogRecord::Objects("key".into(), "snapshot".into()),
        LogRecord::Gone("key".into()),
        LogRecord::SerialPart(1, "part".into()),
        LogRecord::SerialRecord(1, vec!["entry".into()]),
        LogRecord::Libraries(vec!["source".into()]),
        LogRecord::Bucket(None),
        LogRecord::Closed(2),
        LogRecord::Position(1, Position { cursor: "cursor".into(), unsettled: vec!["key".into()] }, Listing::Begun),
        LogRecord::Checkpoint(Checkpoint { as_of_ms: 6, time_ms: 7 }),
    ];
    let bodies = [rmp_serde::to_vec(&start)].into_iter().chain(records.iter().map(rmp_serde::to_vec));
    let frame = |body: Vec<u8>| [&[0][..], &(body.len() as u32).to_le_bytes(), &body].concat();
    bodies.flat_map(|body| frame(body.expect("they serialize"))).collect()
}

fn log_of(stream: &[u8]) -> Vec<u8> {
    let mut file = file_of(stream);
    file[..8].copy_from_slice(b"HENGELOG");
    let crc = crc32c::crc32c(&file[..12]);
    file[12..16].copy_from_slice(&crc.to_le_bytes());
    file
}

fn read_log(file: &[u8]) -> Result<(LogStart, Vec<LogRecord>), ReadError> {
    let mut reader = LogReader::open(file)?;
    let records = std::iter::from_fn(|| reader.read().transpose()).collect::<Result<_, _>>()?;
    Ok((reader.start().clone(), records))
}

/// The records of an accepted log, with a last checkpoint, are read back from a new one.
fn check_log(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (start, mut records) = match probe.decode(|| read_log(input)) {
        Ok(read) => read,
        Err(error) => return Ok(rejected(&error)),
    };
    records.push(LogRecord::Checkpoint(Checkpoint::default()));

    let mut file = Vec::new();
    let mut writer = LogWriter::new(&mut file, &start).expect("memory is writable");
    records.iter().try_for_each(|record| writer.push(record)).and_then(|()| writer.finish()).expect("memory is writable");
    match read_log(&file) {
        Ok(read) if read == (start, records.clone()) => Ok(Outcome::Accepted(outcome_class("log", &[records.len()]))),
        other => Err(format!("{records:?} are read back as {other:?}")),
    }
}
