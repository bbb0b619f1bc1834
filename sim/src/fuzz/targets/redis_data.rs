//! The bytes that Redis and Valkey write: snapshots, payloads of DUMP, HyperLogLogs, replies, notifications and libraries.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::cli::{count_replies, parse_cluster_nodes, parse_notified_key};
use henge::unstable::rdb::{count_snapshot_keys, survives_dump};
use henge::unstable::redis::count_sketch;
use henge::unstable::redis::script::functions::library_name;
use std::iter::repeat;

const VALUE_BYTES_MAX: usize = 1 << 20;
const SEEDS: [&[u8]; 4] = [
    include_bytes!("../../../../tests/fixtures/rdb/redis-6.2.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/redis-8.8.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/redis-8.8-unsupported.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/valkey-9.1-unsupported.rdb"),
];
/// Without checksums: a compressed string, a list, a set of integers, a hash, a sorted set and a stream with a group.
const PAYLOADS: [&[u8]; 10] = [
    b"\0\xc3\x0a\x40P\x02\x61\x62\x61\xe0\x42\x01\x01\x61\x62\x0a\0",
    b"\x12\x01\x02\x0f\x0f\0\0\0\x03\0\x81x\x02\x07\x01\xde\xd4\x02\xff\x0a\0",
    b"\x0b\x14\x04\0\0\0\x03\0\0\0\x01\0\0\0\x02\0\0\0p\x11\x01\0\x0a\0",
    b"\x10\x12\x12\0\0\0\x04\0\x81\x66\x02\x81v\x02\x81g\x02\x0c\x01\xff\x0a\0",
    b"\x11\x15\x15\0\0\0\x04\0\x81n\x02\xdf\xfe\x02\x81m\x02\x83\x31\x2e\x35\x04\xff\x0a\0",
    b"\x13\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x1d\x1d\0\0\0\x0a\0\x01\x01\0\x01\x01\x01\x81k\x02\0\x01\x02\x01\0\x01\
      \0\x01\x81v\x02\x04\x01\xff\x01\x01\x01\x01\x01\0\0\x01\x01\x01g\x01\x01\x01\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01S\x3f\
      \xcd\xd1\xa2\x01\0\0\x01\x01\x01\x63S\x3f\xcd\xd1\xa2\x01\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x0a\0",
    // From old servers: a sorted set with scores in text, a list in one ziplist, and a zipmap.
    b"\x03\x03\x01l\xff\x01m\x08-1.5e+20\x01n\xfe\x06\0",
    b"\x0a\x12\x12\0\0\0\x0d\0\0\0\x02\0\0\x01x\x03\xc0\x07\0\xff\x06\0",
    b"\x09\x09\x01\x01f\x01\x02v..\xff\x06\0",
    // From KeyDB.
    b"\0\x01v\xfa\x0bmvcc-tstamp\xc0\x07\x09\0",
];
const SKETCH: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80zS\x88E\xa0\x84\x08";
const DENSE_SKETCH_BYTES: usize = 16 + 12_288;
const REPLIES: [&[u8]; 3] = [
    b"+OK\r\n-ERR no\r\n:-12\r\n$-1\r\n*2\r\n$1\r\n0\r\n*1\r\n$3\r\nkey\r\n",
    b"\n\n$9\r\nREDIS0011",
    b"$EOF:0123456789012345678901234567890123456789\r\nREDIS0123456789012345678901234567890123456789",
];
const CLUSTER_NODES: &[u8] = b"a 127.0.0.1:1@9,one,shard-id=x master - 0 0 1 connected 0-99 101\n\
    b ::1:2@9 myself,master - 0 0 2 connected 100 102-16383 [100->-a]\n";
const CHANNELS: [&[u8]; 2] = [b"__keyspace@0__:user:1", b"__keyevent@15__:del"];
const LIBRARIES: [&[u8]; 2] = [b"#!lua name=jobs_2\nreturn", b"#!LUA  NAME='a'\r\n"];

pub(super) fn targets() -> Vec<Target> {
    vec![
        Target {
            name: "redis-snapshot",
            seeds: || SEEDS.map(<[u8]>::to_vec).into(),
            dictionary: &[b"\x80\x7f\xff\xff\xff", b"\x81", b"\xc3", b"\xf0", b"\xf3", b"\xf7", b"\xfa", b"\xfc", b"\xfd", b"\xff"],
            check: check_snapshot,
            fix_up: clear_checksum,
            mutate_structure: no_structure,
            // A value is held in up to three forms while it is converted.
            memory_max: |_| 8 * VALUE_BYTES_MAX,
        },
        Target {
            name: "redis-payload",
            seeds: || PAYLOADS.map(<[u8]>::to_vec).into(),
            dictionary: &[b"\x80\x7f\xff\xff\xff", b"\x81", b"\xc3", b"\xf0", b"\xf3", b"\xff"],
            check: check_payload,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            // The value is also encoded and decoded again.
            memory_max: |_| 16 * VALUE_BYTES_MAX,
        },
        Target {
            name: "hyperloglog",
            seeds: || vec![SKETCH.to_vec(), b"HYLL\0".iter().copied().chain(repeat(1)).take(DENSE_SKETCH_BYTES).collect()],
            dictionary: &[b"\x7f\xff", b"\x3f", b"\xff"],
            check: check_sketch,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            memory_max: |_| 16 * DENSE_SKETCH_BYTES,
        },
        Target {
            name: "redis-replies",
            seeds: || REPLIES.map(<[u8]>::to_vec).into(),
            dictionary: &[b"*1\r\n", b"$536870912\r\n", b"*4294967295\r\n", b"$EOF:", b"\r\n"],
            check: check_replies,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            memory_max: |length| VALUE_BYTES_MAX + 64 * length,
        },
        Target {
            name: "redis-cluster-nodes",
            seeds: || vec![CLUSTER_NODES.to_vec()],
            dictionary: &[b" 0-65535", b" 9-1", b",", b"@", b"\n"],
            check: check_cluster_nodes,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            memory_max: |length| 4_096 + 128 * length,
        },
        Target {
            name: "redis-notification",
            seeds: || CHANNELS.map(<[u8]>::to_vec).into(),
            dictionary: &[b"__:", b"@", b"18446744073709551616"],
            check: check_notification,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            memory_max: |length| 4_096 + 4 * length,
        },
        Target {
            name: "redis-library-header",
            seeds: || LIBRARIES.map(<[u8]>::to_vec).into(),
            dictionary: &[b" name=", b"\"", b"'", b"\n", b"\xff"],
            check: check_library_header,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            memory_max: |length| 4_096 + 16 * length,
        },
    ]
}

/// A checksum of zero is not verified.
#[expect(clippy::ptr_arg, reason = "the type of `Target::fix_up`")]
fn clear_checksum(input: &mut Vec<u8>) {
    let start = input.len().saturating_sub(8);
    input[start..].fill(0);
}

fn check_snapshot(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    Ok(match probe.decode(|| count_snapshot_keys(input, VALUE_BYTES_MAX as u64)) {
        Some(keys) => Outcome::Accepted(outcome_class("keys", &[keys, input.len()])),
        None => Outcome::Rejected(outcome_class("snapshot", &[input.len()])),
    })
}

fn check_payload(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let class = outcome_class("payload", &[input.first().copied().map_or(0, usize::from), input.len()]);
    match probe.decode(|| survives_dump(input, VALUE_BYTES_MAX as u64)) {
        Some(true) => Ok(Outcome::Accepted(class)),
        Some(false) => Err("the value changes in DUMP and RESTORE".into()),
        None => Ok(Outcome::Rejected(class)),
    }
}

fn check_sketch(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match probe.decode(|| count_sketch(input)) {
        Some([first, again]) if first == again => Ok(Outcome::Accepted(outcome_class("estimate", &[first as usize]))),
        Some([first, again]) => Err(format!("the estimate {first} becomes {again} once the sketch is encoded again")),
        None => Ok(Outcome::Rejected(outcome_class("sketch", &[input.len()]))),
    }
}

fn check_replies(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    Ok(match probe.decode(|| count_replies(input)) {
        (0, false) => Outcome::Rejected(outcome_class("replies", &[input.len()])),
        (replies, is_snapshot) => Outcome::Accepted(outcome_class("replies", &[replies, is_snapshot.into()])),
    })
}

fn check_cluster_nodes(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let (masters, has_all_slots) = probe.decode(|| parse_cluster_nodes(&text));
    let class = outcome_class("masters", &[masters.len(), has_all_slots.into(), input.len()]);
    Ok(if masters.is_empty() { Outcome::Rejected(class) } else { Outcome::Accepted(class) })
}

/// Takes the input as a key's name, which must arrive whole, and then as a channel.
fn check_notification(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let channel = [b"__keyspace@7__:".as_slice(), input].concat();
    if parse_notified_key(&channel, b"set") != Some((7, input.to_vec())) {
        return Err("a notification names another key".into());
    }

    Ok(match probe.decode(|| parse_notified_key(input, b"set")) {
        Some((_, name)) => Outcome::Accepted(outcome_class("key", &[name.len()])),
        None => Outcome::Rejected(outcome_class("channel", &[input.len()])),
    })
}

fn check_library_header(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some(name) = probe.decode(|| library_name(input)) else {
        return Ok(Outcome::Rejected(outcome_class("header", &[input.len()])));
    };
    if library_name(format!("#!lua name={name}\n").as_bytes()).as_ref() != Some(&name) {
        return Err("a library's name cannot be written again".into());
    }
    Ok(Outcome::Accepted(outcome_class("name", &[name.len()])))
}
