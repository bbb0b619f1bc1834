//! Disk format targets: records and batches, segment headers, the node identity, members, formations, ring states and registers.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{examples, msgpack, no_structure};
use crate::rng::SimRng;
use henge::unstable::consensus::{Register, reencode_receipts};
use henge::unstable::membership::RingState;
use henge::unstable::message::Lsn;
use henge::unstable::ring::{Change, Placement};
use henge::unstable::storage::codec::{
    decode_change, decode_identity, decode_member, decode_record, decode_segment_header, encode_change, encode_identity,
    encode_member, encode_record, encode_segment_header, recompute_checksum, recompute_record_checksum,
};
use henge::unstable::storage::{Record, SegmentInfo};

/// The segment and offset used by the examples in spec/storage-format.md.
const SEGMENT: SegmentInfo = SegmentInfo { id: 7, salt: 0x5a5b_5c5d_5e5f_6061, size: 1 << 20 };
const OFFSET: u64 = 4_096;
/// Record header length, including the kind byte.
const FRAME_BYTES: usize = 17;
const ALIGNMENT: usize = 8;
/// Used length of an identity slot; the rest is zeros.
const SLOT_BYTES: usize = 128;
const MEMBER: u8 = 13;
/// Larger rings are not placed: that would dominate the run time and exercise the same member lists.
const PARTITIONS_PLACED_MAX: u16 = 32;

const DICTIONARY: &[&[u8]] = &[
    b"\x00\x00\x00\x00",
    b"\xff\xff\xff\xff",
    b"\xff\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\x02\x03\x02\x01\x02",
    b"sixteen bytes, ok",
    b"\xff\x01",
];

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, fix_up, mutate_structure, check, memory_max| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up,
        mutate_structure,
        check,
        memory_max,
    };
    vec![
        // Record decoding is zero-copy.
        target("records", || examples("record"), fix_up_record, mutate_record, check_record, |_| 0),
        target("members", member_records, fix_up_record, mutate_record, check_member, |bytes| 512 + 4 * bytes),
        target(
            "changes",
            || membership_bodies("record-membership"),
            |_| {},
            msgpack::mutate_structure,
            check_change,
            |bytes| {
                // rmp-serde preallocates for the claimed number of founders, up to 1 MiB. That is acceptable for checksummed bytes
                // from the local disk; network input is validated first (see the `requests` target).
                (1 << 20) + 4_096 + 64 * bytes
            },
        ),
        // As for `changes`, but two configurations hold up to four member lists.
        target(
            "ring-states",
            || membership_bodies("record-ring-state"),
            |_| {},
            msgpack::mutate_structure,
            check_ring_state,
            |bytes| (4 << 20) + 64 * bytes,
        ),
        // As for `changes`, with lists of ballots and of deltas.
        target(
            "registers",
            || [membership_bodies("record-register"), vec![REGISTER_WITH_HEAD.to_vec()]].concat(),
            |_| {},
            msgpack::mutate_structure,
            check_register,
            |bytes| (2 << 20) + 64 * bytes,
        ),
        target(
            "receipts",
            || vec![RECEIPTS.to_vec()],
            |_| {},
            msgpack::mutate_structure,
            check_receipts,
            |bytes| (4 << 20) + 256 * bytes,
        ),
        target("segments", segments, |header| fix_up_header(header), no_structure, check_segment, |_| 256),
        target("identity", || examples("node"), |slot| fix_up_slot(slot), no_structure, check_identity, |_| 0),
    ]
}

/// Seeds with one copy of the header and with both.
fn segments() -> Vec<Vec<u8>> {
    examples("segment-header").into_iter().chain([encode_segment_header(SEGMENT, 7)[..2_112].to_vec()]).collect()
}

fn member_records() -> Vec<Vec<u8>> {
    examples("record-member").into_iter().filter(|record| record[FRAME_BYTES - 1] == MEMBER).collect()
}

fn membership_bodies(example: &str) -> Vec<Vec<u8>> {
    let framed = examples(example);
    let change = framed.iter().filter_map(|bytes| match decode_record(bytes, SEGMENT, OFFSET) {
        Some(Ok((_, Record::Formation(change) | Record::RingState(change) | Record::Register { register: change, .. }))) => {
            Some(change.to_vec())
        }
        _ => None,
    });
    change.collect()
}

/// Fixes up length, padding and checksum.
fn fix_up_record(record: &mut Vec<u8>) {
    if record.len() < FRAME_BYTES {
        return;
    }
    let declared = u32::from_le_bytes([record[4], record[5], record[6], record[7]]) as usize;
    if declared < FRAME_BYTES || declared.next_multiple_of(ALIGNMENT) != record.len() {
        let length = record.len();
        record[4..8].copy_from_slice(&(length as u32).to_le_bytes());
        record.resize(length.next_multiple_of(ALIGNMENT), 0);
    }
    recompute_record_checksum(record, SEGMENT, OFFSET);
}

fn fix_up_header(header: &mut [u8]) {
    for at in [0, 2_048] {
        if let Some(copy) = header.get_mut(at..at + 64) {
            recompute_checksum(copy);
        }
    }
}

fn fix_up_slot(slot: &mut [u8]) {
    if let Some(slot) = slot.get_mut(..SLOT_BYTES) {
        recompute_checksum(slot);
    }
}

/// Kind and body of a framed record.
fn contents(record: &[u8]) -> Option<&[u8]> {
    let declared = u32::from_le_bytes(*record.get(4..)?.first_chunk()?) as usize;
    record.get(FRAME_BYTES - 1..declared.clamp(FRAME_BYTES, record.len().max(FRAME_BYTES)))
}

/// Changes the kind, swaps in the other record's body, or builds a possibly nested batch.
fn mutate_record(record: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let (Some(mine), Some(theirs)) = (contents(record), contents(other)) else { return };
    let length_prefixed = |contents: &[u8]| {
        let mut encoded: Vec<u8> = Vec::new();
        let mut length = contents.len();
        while length >= 0x80 {
            encoded.push(length as u8 | 0x80);
            length >>= 7;
        }
        encoded.push(length as u8);
        encoded.extend_from_slice(contents);
        encoded
    };
    let changed = match rng.below(4) {
        0 => [&[rng.below(20) as u8], &mine[1..]].concat(),
        1 => [&[2][..], &length_prefixed(mine), &length_prefixed(theirs)].concat(),
        2 if mine[0] == 2 => [mine, &length_prefixed(theirs)].concat(),
        2 => [&[2][..], &length_prefixed(mine)].concat(),
        _ => [&mine[..1], &theirs[1..]].concat(),
    };
    record.truncate(FRAME_BYTES - 1);
    record.extend(changed);
    let length = record.len();
    record[4..8].copy_from_slice(&(length as u32).to_le_bytes());
    record.resize(length.next_multiple_of(ALIGNMENT), 0);
}

fn check_record(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (lsn, record) = match probe.decode(|| decode_record(input, SEGMENT, OFFSET)) {
        None => {
            // Read jobs verify checksums first, but `Record::read` must also be safe on unverified bytes.
            let class = probe.decode(|| Record::read(input).is_ok());
            return Ok(Outcome::Rejected(outcome_class("no record", &[usize::from(class)])));
        }
        Some(Err(error)) => {
            let kind = char::from(input[FRAME_BYTES - 1]).to_string();
            return Ok(Outcome::Rejected(outcome_class(&format!("{kind}{error}"), &[])));
        }
        Some(Ok(read)) => read,
    };
    let written = encode_record(&record, SEGMENT, OFFSET, lsn);
    if decode_record(&written, SEGMENT, OFFSET) != Some(Ok((lsn, record))) {
        return Err(format!("{record:?} does not round-trip"));
    }
    let (mut count, mut bytes) = (0, 0);
    if let Record::Batch(batch) = record {
        let mut rebuilt = bytes::BytesMut::new();
        for record in batch.iter() {
            count += 1;
            henge::unstable::storage::Batch::push(&mut rebuilt, &record);
        }
        let rebuilt = henge::unstable::storage::Batch::new(&rebuilt)
            .map_err(|error| format!("cannot rebuild the batch from its records: {error}"))?;
        if !rebuilt.iter().eq(batch.iter()) {
            return Err(format!("{record:?} has different records when rebuilt"));
        }
        bytes = written.len();
    }
    let kind = char::from(input[FRAME_BYTES - 1]).to_string();
    Ok(Outcome::Accepted(outcome_class(&kind, &[count, bytes, written.len()])))
}

fn check_member(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let read = decode_record(input, SEGMENT, OFFSET);
    let Some(Ok((lsn, Record::Member(record)))) = read else {
        let is_other = input.get(FRAME_BYTES - 1).is_some_and(|kind| *kind != MEMBER);
        return Ok(Outcome::Rejected(outcome_class("no member", &[usize::from(is_other)])));
    };
    let member = match probe.decode(|| decode_member(&record)) {
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error, &[]))),
        Ok(member) => member,
    };
    let mut written = None;
    encode_member(&member, |record| written = Some(encode_record(&Record::Member(record), SEGMENT, OFFSET, lsn)));
    let written = written.expect("the callback ran");
    match decode_record(&written, SEGMENT, OFFSET) {
        Some(Ok((Lsn(_), Record::Member(record)))) if decode_member(&record).as_ref() == Ok(&member) => {
            Ok(Outcome::Accepted(outcome_class("member", &[member.retired_actors.len(), member.name.len(), member.address.len()])))
        }
        other => Err(format!("{member:?} is read back as {other:?}")),
    }
}

fn check_change(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let change = match probe.decode(|| decode_change(input)) {
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error, &[]))),
        Ok(change) => change,
    };
    if decode_change(&encode_change(&change)).as_ref() != Ok(&change) {
        return Err(format!("{change:?} does not round-trip"));
    }
    let Change::Formed { partitions, founders, .. } = &change;
    let placed = if *partitions > PARTITIONS_PLACED_MAX {
        "large".into()
    } else {
        Placement::from_changes(std::slice::from_ref(&change)).map_or_else(|error| error.to_string(), |_| "placed".into())
    };
    Ok(Outcome::Accepted(outcome_class(&placed, &[founders.len()])))
}

fn check_ring_state(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match probe.decode(|| RingState::decode(input)) {
        None => Ok(Outcome::Rejected(outcome_class("no ring state", &[input.len()]))),
        Some(state) if RingState::decode(&state.encode()).as_ref() != Some(&state) => Err(format!("{state:?} does not round-trip")),
        Some(state) => Ok(Outcome::Accepted(outcome_class("ring state", &[state.config().participants().count(), input.len()]))),
    }
}

/// A settled batch with one head and no receipts.
const REGISTER_WITH_HEAD: &[u8] =
    b"\x92\x92\x92\x06\x01\x92\x92\x05\x01\x95\x90\x07\x90\xc4\x00\x91\x92\xc4\x01\x68\xc4\x01\x65\xc2";

fn check_register(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some(register) = probe.decode(|| Register::decode(input)) else {
        return Ok(Outcome::Rejected(outcome_class("no register", &[input.len()])));
    };
    if Register::decode(&register.encode()).as_ref() != Some(&register) {
        return Err(format!("{register:?} does not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("register", &[register.unsettled().len(), input.len()])))
}

/// One sender that has closed two transactions, and has a receipt for a third.
const RECEIPTS: &[u8] = b"\x81\x92\x01\x02\x92\x91\x92\x00\x02\x81\x02\x92\xc3\xc4\x08\x81\xa2Ok\x93\x90\xc0\x07";

fn check_receipts(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some(encoded) = probe.decode(|| reencode_receipts(input)) else {
        return Ok(Outcome::Rejected(outcome_class("no receipts", &[input.len()])));
    };
    if reencode_receipts(&encoded).as_ref() != Some(&encoded) {
        return Err(format!("{encoded:?} does not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("receipts", &[encoded.len()])))
}

fn check_segment(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match probe.decode(|| decode_segment_header(input, SEGMENT.id)) {
        Err(error) => Ok(Outcome::Rejected(outcome_class(error.get(..14).unwrap_or(""), &[]))),
        Ok(info) if decode_segment_header(&encode_segment_header(info, 0), SEGMENT.id) != Ok(info) => {
            Err(format!("{info:?} does not round-trip"))
        }
        Ok(info) => Ok(Outcome::Accepted(outcome_class("segment", &[info.size as usize]))),
    }
}

fn check_identity(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    // The store reads only this much of the file.
    let slot = &input[..input.len().min(SLOT_BYTES)];
    match probe.decode(|| decode_identity(slot)) {
        None => Ok(Outcome::Rejected(outcome_class("no slot", &[]))),
        Some(Err(_)) => Ok(Outcome::Rejected(outcome_class("another version", &[]))),
        Some(Ok(identity)) if decode_identity(&encode_identity(&identity)[..SLOT_BYTES]) != Some(Ok(identity)) => {
            Err(format!("{identity:?} does not round-trip"))
        }
        Some(Ok(identity)) => {
            let class = [usize::from(identity.cluster.is_some()), identity.segment as usize, identity.first_segment as usize];
            Ok(Outcome::Accepted(outcome_class("identity", &class)))
        }
    }
}
