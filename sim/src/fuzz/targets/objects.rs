//! The stored parts of large objects: manifests, internal keys and control records.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::frames::{DICTIONARY, list_memory_max};
use super::{lines, msgpack, no_fix_up, no_structure};
use bytes::Bytes;
use henge::message::Value;
use henge::unstable::message::{INTERNAL_PREFIX, InternalKey, Manifest, is_internal_key};
use henge::unstable::object::Record;
use serde::Deserialize;
use twox_hash::XxHash3_64;

pub(super) const MANIFEST: &[u8] = b"\x96\xc4\x10sixteen id bytes\xce\x10\x00\x00\x00\xce\x00\x08\x00\x00\xcc\x80\x07\xa9video/mp4";

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, check| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: list_memory_max,
    };
    vec![
        Target { mutate_structure: msgpack::mutate_structure, ..target("object-manifests", manifests, check_manifest) },
        target("object-keys", keys, check_key),
        target("object-records", || lines("o\nr\npkey"), check_record),
    ]
}

/// The manifest of a multipart upload, with chunks of two bytes. Each part's chunks lie before those of the previous one.
pub(super) fn manifest_of_parts(parts: &[&[u8]]) -> Manifest {
    let (mut extents, mut end) = (Vec::new(), 0);
    for (first_chunk, part) in (0..u32::MAX - 99).rev().step_by(100).zip(parts) {
        end += part.len() as u8;
        let checksum = XxHash3_64::oneshot(part).to_be_bytes();
        extents.extend([b"\x93\xce", &first_chunk.to_be_bytes()[..], &[0xcc, end, 0xcf], &checksum].concat());
    }
    let fields: [&[u8]; 5] =
        [b"\x97\xc4\x10sixteen id bytes\xcc", &[end], b"\x02\x03\x07\xa9video/mp4", &[0x90 | parts.len() as u8], &extents];
    Manifest::decode(&fields.concat()).expect("the seed is valid")
}

fn manifests() -> Vec<Vec<u8>> {
    let [one, three] =
        [&[&b"one part"[..]][..], &[b"first", b"second", b"3"]].map(|parts| manifest_of_parts(parts).to_typed().bytes());
    vec![MANIFEST.to_vec(), one.into(), three.into()]
}

fn keys() -> Vec<Vec<u8>> {
    let manifest = Manifest::decode(MANIFEST).expect("the seed is valid");
    let table = [&INTERNAL_PREFIX[..], b"t", &manifest.id.record_key()[INTERNAL_PREFIX.len() + 1..], &[3]].concat();
    [table.into(), manifest.id.record_key(), manifest.chunk_key(0), manifest.chunk_key(manifest.length - 1)].map(Vec::from).into()
}

/// An accepted manifest round-trips, its extents cover it, and no index of a chunk wraps.
fn check_manifest(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some(manifest) = probe.decode(|| Manifest::decode(input)) else {
        return Ok(Outcome::Rejected(outcome_class("manifest", &[input.len()])));
    };
    let (extents, mut start) = (extents(&manifest), 0);
    for Extent { first_chunk, end } in &extents {
        if *end <= start && (manifest.length > 0 || extents.len() > 1) {
            return Err(format!("{manifest:?} has an empty extent"));
        }
        for offset in [start, end.saturating_sub(1)] {
            let index = u64::from(*first_chunk) + (offset - start) / u64::from(manifest.chunk_bytes);
            let index = u32::try_from(index).map_err(|_| format!("{manifest:?} has too many chunks"))?;
            if InternalKey::parse(&manifest.chunk_key(offset)) != Some(InternalKey::Chunk(manifest.id, index)) {
                return Err(format!("byte {offset} of {manifest:?} is not in chunk {index}"));
            }
        }
        start = *end;
    }
    let is_sound = start == manifest.length && Manifest::of(&Value::Typed(manifest.to_typed())).as_ref() == Some(&manifest);
    let class = outcome_class("manifest", &[input.len(), extents.len()]);
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("{manifest:?} does not round-trip")) }
}

#[derive(Deserialize)]
struct Extent {
    first_chunk: u32,
    end: u64,
}

/// The extents, which only serialization shows. A manifest that lists none is one.
fn extents(manifest: &Manifest) -> Vec<Extent> {
    #[derive(Deserialize)]
    struct Listed {
        extents: Option<Vec<Extent>>,
    }
    let listed: Listed =
        serde_json::to_vec(manifest).and_then(|json| serde_json::from_slice(&json)).expect("a manifest is plain data");
    listed.extents.unwrap_or_else(|| vec![Extent { first_chunk: 0, end: manifest.length }])
}

/// An accepted key is internal, and ends with its id and index.
fn check_key(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("key", &[input.len(), is_internal_key(input).into()]);
    let suffix = match probe.decode(|| InternalKey::parse(input)) {
        Some(InternalKey::Record(id)) => id.to_string(),
        Some(InternalKey::Chunk(id, index)) => format!("{id}{index:08x}"),
        Some(InternalKey::Table(id, page)) => format!("{id}{page:02x}"),
        _ => return Ok(Outcome::Rejected(class)),
    };
    let is_sound = is_internal_key(input) && format!("{:x}", Bytes::copy_from_slice(input)).ends_with(&suffix);
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("{input:?} was accepted as {suffix}")) }
}

/// Transactions compare records by their bytes, so each must have one encoding.
fn check_record(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (bytes, class) = (Bytes::copy_from_slice(input), outcome_class("record", &[input.len()]));
    match probe.decode(|| Record::decode(&bytes)) {
        Some(record) if record.encode() == bytes => Ok(Outcome::Accepted(class)),
        Some(record) => Err(format!("{bytes:?} was accepted as {record:?}")),
        None => Ok(Outcome::Rejected(class)),
    }
}
