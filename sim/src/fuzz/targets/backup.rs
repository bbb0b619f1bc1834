//! Backups: whole files, and the records inside intact blocks.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::frames::DICTIONARY;
use super::objects::{MANIFEST, manifest_of_parts};
use super::typed::{ATTRIBUTES, pack};
use super::{no_fix_up, no_structure};
use bytes::Bytes;
use henge::message::ClusterId;
use henge::unstable::backup::{BLOCK_BYTES, BlockWriter, Encoder, Losses, Origin, ReadError, Reader, Record, check_blocks};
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
