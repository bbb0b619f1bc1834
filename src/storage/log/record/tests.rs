//! Record round trips and rejection of invalid input.

use super::*;
use crate::storage::log::frame;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

const SALT: u64 = 0x0123_4567_89ab_cdef;

fn encode(record: &Record<'_>, position: Lsn, offset: u64) -> BytesMut {
    let mut bytes = BytesMut::new();
    let size = frame::encode_unstamped(&mut bytes, record, SALT);
    assert_eq!(size, bytes.len());
    frame::stamp(&mut bytes, SALT, offset, position);
    bytes
}

/// Decodes as recovery does: length, then checksum, then body.
fn decode(bytes: &[u8], offset: u64) -> Option<(Lsn, Record<'_>)> {
    let size = frame::size(bytes.get(..frame::FRAME_BYTES)?, bytes.len() as u64).ok()?;
    frame::verify(&bytes[..size], SALT, offset).ok()?;
    Record::read(&bytes[..size]).ok()
}

fn runner() -> TestRunner {
    let config = Config { cases: 2_000, failure_persistence: None, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
}

type Parts = ((u16, u32, u64, u64, bool), Vec<u8>, Vec<u8>, Vec<u8>);

fn parts() -> impl Strategy<Value = Parts> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..60);
    (any::<(u16, u32, u64, u64, bool)>(), bytes(), bytes(), bytes())
}

/// Calls `visit` with records of various kinds built from `parts`, including a batch of those that can be batched.
fn with_each(parts: &Parts, mut visit: impl FnMut(&Record<'_>)) {
    let ((partition, epoch, number, wall_ms, flag), key, entry, gone) = parts;
    let (partition, epoch, number, wall_ms) = (*partition, *epoch, *number, *wall_ms);
    let count = epoch / 3;
    let dedup_entry =
        DedupRecord { session: !number, number, digest: wall_ms, wall_ms, first_counter: number, count, covered: gone };
    let durable = Lsn(number);
    let member = u128::from(number) << 64 | u128::from(wall_ms);
    let targets = [member.to_be_bytes(), (!member).to_be_bytes()].concat();
    let simple = [
        Record::Hint { partition, epoch, since_ms: wall_ms, hint_targets: &targets, key, entry },
        Record::HintDelivered { partition, epoch, member, position: durable, key },
        Record::Entry { partition, epoch, key, entry, gone, retry: flag.then_some(dedup_entry) },
        Record::Clock { partition, epoch, clock: entry },
        Record::Formation(entry),
        Record::RingState(entry),
        Record::Register { partition: PartitionId(partition), register: entry },
        Record::PartitionDropped { partition, epoch },
        Record::Fence { actor: Actor(number), member: MemberId(wall_ms.into()), below: Generation(epoch) },
        Record::Completeness { partition, epoch, incomplete: *flag, partners: &gone[..gone.len() / PARTNER_BYTES * PARTNER_BYTES] },
    ];
    let logged = LoggedMember {
        member: MemberId(member),
        actor: Actor(number),
        generation: Generation(epoch),
        nonce: wall_ms,
        incarnation: count,
        name: key,
        address: entry,
        retired_actors: &gone[..gone.len() / ENDED_BYTES * ENDED_BYTES],
    };
    let simple: Vec<Record<'_>> = simple.into_iter().chain([Record::Member(logged)]).collect();
    let mut batch = BytesMut::new();
    simple.iter().for_each(|record| Batch::push(&mut batch, record));
    simple.iter().for_each(&mut visit);
    visit(&Record::Batch(Batch::new(&batch).expect("the batch is valid")));
    visit(&Record::Mark { durable, generation: Generation(epoch), clean: *flag });
    visit(&Record::Seal { durable, next: epoch });
}

#[test]
fn records_round_trip() {
    let check_property = |parts: Parts| {
        with_each(&parts, |record| {
            let bytes = encode(record, Lsn(77), 4_096);
            assert!(bytes.len().is_multiple_of(frame::UNIT));
            assert_eq!(decode(&bytes, 4_096), Some((Lsn(77), *record)));
            if let Record::Batch(batch) = record {
                assert_eq!(batch.iter().count(), 11);
            }
        });
        Ok(())
    };
    runner().run(&parts(), check_property).unwrap();
}

#[test]
fn bit_flips_wrong_offsets_and_wrong_salts_are_detected() {
    let parts = ((3, 4, 5, 6, true), b"key".to_vec(), b"entry".to_vec(), b"gone".to_vec());
    with_each(&parts, |record| {
        let bytes = encode(record, Lsn(77), 4_096);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped, 4_096), None, "bit {bit} of {record:?}");
        }
        assert_eq!(decode(&bytes, 4_104), None);
        assert!(frame::verify(&bytes, SALT + 1, 4_096).is_err());
        (0..bytes.len()).for_each(|cut| assert_eq!(decode(&bytes[..cut], 4_096), None));
    });
}

#[test]
fn decoding_a_malformed_body_never_panics() {
    let check_property = |(kind, body): (u8, Vec<u8>)| {
        let _ = Record::decode(kind, &body);
        let _ = Batch::new(&body).map(|batch| batch.iter().count());
        let _ = Record::read(&body);
        Ok(())
    };
    runner().run(&(0..12u8, proptest::collection::vec(any::<u8>(), 0..80)), check_property).unwrap();
    // Repeat with nearly valid bodies.
    let check_mutated = |(parts, at, byte): (Parts, usize, u8)| {
        with_each(&parts, |record| {
            let mut bytes = encode(record, Lsn(1), 0);
            let at = frame::FRAME_BYTES - 1 + at % (bytes.len() - frame::FRAME_BYTES + 1);
            bytes[at] = byte;
            let _ = Record::read(&bytes);
        });
        Ok(())
    };
    runner().run(&(parts(), any::<usize>(), any::<u8>()), check_mutated).unwrap();
}

#[test]
fn unknown_kinds_and_flags_are_distinguished_from_malformed_bodies() {
    for kind in [0, 7, 24, 255] {
        assert_eq!(Record::decode(kind, &[]), Err(Malformed::Unknown { kind, flags: 0 }));
    }
    assert_eq!(Record::decode(kind::ENTRY, &[0x84]), Err(Malformed::Unknown { kind: kind::ENTRY, flags: 0x84 }));
    assert_eq!(Record::decode(kind::HINT, &[0, 0, 0, 0, 0]), Err(Malformed::Body { kind: kind::HINT }), "a hint needs a target");
    assert_eq!(Record::decode(kind::ENTRY, &[0, 1, 1, 9]), Err(Malformed::Body { kind: kind::ENTRY }));
}

#[test]
fn a_batch_holds_no_batch_and_no_mark() {
    for inner in [vec![2, kind::BATCH, 0], vec![1, kind::BATCH], vec![24, kind::MARK], vec![0]] {
        assert!(Batch::new(&inner).is_err(), "{inner:?}");
    }
}

#[test]
fn nested_batches_are_rejected_without_stack_overflow() {
    // Build the bytes in reverse, innermost batch first: kind, then the preceding length.
    let (mut reversed, mut length) = (vec![kind::BATCH], 1u64);
    for _ in 0..500_000 {
        let mut encoded = BytesMut::new();
        put_varint(&mut encoded, length);
        reversed.extend(encoded.iter().rev());
        reversed.push(kind::BATCH);
        length += encoded.len() as u64 + 1;
    }
    reversed.reverse();
    assert_eq!(Record::decode(kind::BATCH, &reversed[1..]), Err(Malformed::Body { kind: kind::BATCH }));
}

#[test]
fn a_small_entry_costs_at_most_32_bytes_over_key_and_entry() {
    for (key, entry) in (1..40).flat_map(|key| (0..200).map(move |entry| (key, entry))) {
        let (key, entry) = (vec![1; key], vec![2; entry]);
        let record = Record::Entry { partition: 4_095, epoch: 100, key: &key, entry: &entry, gone: &[], retry: None };
        assert!(encode(&record, Lsn(u64::MAX), 0).len() - key.len() - entry.len() <= 32);
    }
}

#[test]
fn records_match_their_golden_bytes() {
    let record = Record::Entry { partition: 300, epoch: 1, key: b"key", entry: b"entry", gone: &[], retry: None };
    let bytes = encode(&record, Lsn(2), 4_136);
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN_ENTRY);
    let mark = encode(&Record::Mark { durable: Lsn(7), generation: Generation(9), clean: true }, Lsn(8), 4_096);
    let hex: String = mark.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN_MARK);
}

/// CRC, length 30, LSN 2, kind 1, flags 0, partition 300, epoch 1, key, entry, padding.
const GOLDEN_ENTRY: &str = "5e7cd1851e00000002000000000000000100ac0201036b6579656e7472790000";
/// CRC, length 40, LSN 8, kind 9, flag 1, two zeros, generation 9, durable 7, salt.
const GOLDEN_MARK: &str = "6b69dc0c28000000080000000000000009010000090000000700000000000000efcdab8967452301";
