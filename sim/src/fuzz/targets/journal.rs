//! The records of a serial database's journal.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use bytes::Bytes;
use henge::unstable::limits::RESP_COMMAND_BYTES_MAX;
use henge::unstable::serial::Dataset;

/// A record that inserts two elements into the list `k`, and holds one.
const PUSH_AND_POP: &[u8] = b"\x03\x01\x92\x00\x92\x81\xa3Key\x92\xc4\x01k\x81\xa6Insert\x92\x00\x92\xc4\x01a\xc4\x01b\
    \x81\xa3Key\x92\xc4\x01k\x81\xa3Pop\x93\xa4Left\x01\x92\x00\x01";

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "journal",
        seeds,
        dictionary: &[b"\xa5Flush", b"\xa6Delete", b"\x81\xa3Key", b"\x81\xa6Remove", b"\x81\xa4Trim", b"\x90", b"\xc0", b"\xcf"],
        check,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        // A short patch can extend a string to its limit.
        memory_max: |bytes| 256 * bytes + 4 * RESP_COMMAND_BYTES_MAX,
    }]
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![include_bytes!("../../../../tests/fixtures/journal-1/entry").to_vec(), PUSH_AND_POP.to_vec()];
    seeds.push(include_bytes!("../../../../tests/fixtures/journal-2/entry").to_vec());

    // A leaf has up to 64 records and 2 KiB. It has no name above 128 bytes, and no value above 512.
    let shapes: [&[usize]; 3] = [&[3; 140], &[90; 24], &[128, 129, 512, 513]];
    for lengths in shapes {
        let strings = lengths.iter().enumerate().map(|(index, &length)| binary(&format!("{index:0length$}")));
        seeds.extend(records_of(&Vec::from_iter(strings)));
    }
    seeds
}

/// A record for each type, which stores these distinct encoded strings. Most then remove some of them.
fn records_of(strings: &[Vec<u8>]) -> [Vec<u8>; 7] {
    let all = || strings.iter().cloned();
    let key = binary("k");
    let change = |name: &str, contents: Vec<u8>| effect(&key, variant(name, contents));

    let half = strings.len() / 2;
    let id = array([number(0), number(1)]);
    let remove = change("RemoveMembers", array(all().take(half)));
    let pop = change("Pop", array([text("Left"), number(half as u64), id.clone()]));

    let puts = all().map(|string| effect(&string, variant("Put", string.clone())));
    let fields = all().map(|string| array([string.clone(), string]));
    let expiries = all().zip(0_u64..).map(|(name, time_ms)| array([name, number(time_ms % 7)]));
    let expire = [change("ExpireFields", array(expiries)), change("RemoveExpiredFields", array([number(4), number(half as u64)]))];
    let scores = all().zip(0..).map(|(name, score): (_, u32)| array([number(f64::from(score % 7).to_bits()), name]));
    [
        record(puts.chain([effect(&strings[0], text("Delete")), effect(&strings[1], variant("Expire", number(9)))])),
        record([change("SetFields", array(fields.clone())), remove.clone()]),
        record([change("SetFields", array(fields))].into_iter().chain(expire)),
        record([change("AddMembers", array(all())), remove]),
        record([change("SetScores", array(scores)), pop.clone()]),
        record([change("Insert", array([number(0), array(all())])), pop]),
        record([change("Stream", variant("Add", array([id, array(all())])))]),
    ]
}

/// A whole record in one fragment, of format 1 and time 0.
fn record(effects: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    [vec![3, 1], array([number(0), array(effects)])].concat()
}

fn effect(key: &[u8], change: Vec<u8>) -> Vec<u8> {
    variant("Key", array([key.to_vec(), change]))
}

/// A variant of an enum in MessagePack, which is a map with one entry.
fn variant(name: &str, contents: Vec<u8>) -> Vec<u8> {
    [vec![0x81], text(name), contents].concat()
}

fn array(items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let items = Vec::from_iter(items);
    let [high, low] = (items.len() as u16).to_be_bytes();
    let header = if items.len() < 16 { vec![0x90 | low] } else { vec![0xdc, high, low] };
    [header, items.concat()].concat()
}

fn binary(contents: &str) -> Vec<u8> {
    let [high, low] = (contents.len() as u16).to_be_bytes();
    let header = if high == 0 { vec![0xc4, low] } else { vec![0xc5, high, low] };
    [header, contents.as_bytes().to_vec()].concat()
}

/// Requires: the name has fewer than 32 bytes.
fn text(name: &str) -> Vec<u8> {
    [vec![0xa0 | name.len() as u8], name.as_bytes().to_vec()].concat()
}

fn number(value: u64) -> Vec<u8> {
    if value < 0x80 { vec![value as u8] } else { [vec![0xcf], value.to_be_bytes().to_vec()].concat() }
}

/// Whatever dataset a record builds, its snapshot builds the same.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("record", &[input.len()]);
    let Ok(dataset) = probe.decode(|| Dataset::from_parts([Bytes::copy_from_slice(input)])) else {
        return Ok(Outcome::Rejected(class));
    };

    match Dataset::from_parts(dataset.to_parts(4 << 10)) {
        Ok(reloaded) if reloaded == dataset => Ok(Outcome::Accepted(class)),
        other => Err(format!("{dataset:?} is reloaded as {other:?}")),
    }
}
