//! Deltas change how a hint is logged, never what it holds.

use super::*;
use crate::storage::checkpoint::{Part, checkpoint_path};
use crate::storage::testing::harness::{Harness, OTHER, THIRD, WALL_MS, check_property, manifest_of};
use crate::storage::{check, segment_path};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Dot, ExpiresAt, Kind, Path, Timestamp};
use proptest::collection::vec;
use proptest::prelude::*;

const PARTITION: PartitionId = PartitionId(1);
const KEY: Bytes = Bytes::from_static(b"set");

fn dot(number: u64) -> Dot {
    Dot { actor: Actor(1 + number % 2), counter: 1 + number / 2 }
}

fn change(added: impl IntoIterator<Item = u64>, removed: impl IntoIterator<Item = u64>) -> Entry {
    let member = |number: u64| {
        let path = Path::parse(&format!("member{number:04}")).unwrap();
        Version {
            dot: dot(number),
            path,
            kind: Kind::Element,
            value: Bytes::new(),
            time: Timestamp(number),
            expires_at: ExpiresAt::NEVER,
            life: Life::OWN,
            whole: Default::default(),
        }
    };
    Entry::new(Vec::from_iter(added.into_iter().map(member)), removed.into_iter().map(dot).collect())
}

fn patch(harness: &mut Harness, entry: &Entry, target: MemberId) {
    harness.with_reads(|store| store.patch_hint(PARTITION, &KEY, &pack(entry), &[target], WALL_MS)).unwrap();
}

fn delivered(harness: &mut Harness) -> Option<Entry> {
    harness.with_reads(|store| store.hint_to_deliver(PARTITION, &KEY)).unwrap().map(|(packed, _)| unpack(&packed).unwrap())
}

fn hint(harness: &Harness) -> Option<&Hint> {
    harness.store.index.hints().get(&(PARTITION, KEY))
}

/// Fills some segments.
fn write_other_keys(harness: &mut Harness, count: u16) {
    for number in 0..count {
        harness.step((0, 2, 2 * number));
        harness.work(4);
    }
    harness.run_until_idle();
}

/// The hint has members 1 to 600. Its record and its delta are several segments back.
fn with_deltas() -> Harness {
    let mut harness = Harness::new(1);
    harness.checkpoint_from(1 << 30);
    patch(&mut harness, &change(0..600, []), OTHER);
    patch(&mut harness, &change([600], [0]), OTHER);
    write_other_keys(&mut harness, 300);
    assert_eq!(hint(&harness).unwrap().deltas.iter().count(), 1);
    harness
}

#[test]
fn a_hint_with_deltas_is_the_merge_of_its_changes() {
    let deltas = std::cell::Cell::new(0);
    check_property(30, &vec((0..14u8, 0..90u64, 0..90u64), 60..120), |steps| {
        let (mut harness, mut expected) = (Harness::new(1), None::<Entry>);
        for (kind, a, b) in steps {
            harness.compact_from(2_000);
            harness.store.set_collection_bytes_min(0);
            match kind {
                0..9 => {
                    let entry = if kind == 0 { change(0..a, []) } else { change([a], (a != b).then_some(b)) };
                    patch(&mut harness, &entry, if b % 9 == 0 { THIRD } else { OTHER });
                    expected.get_or_insert_default().merge(entry);
                }
                9 => harness.checkpoint(),
                10 => write_other_keys(&mut harness, a as u16),
                11 if a < 30 => {
                    let Some(Hint { targets, position, .. }) = hint(&harness).cloned() else { continue };
                    assert!(harness.store.mark_hint_delivered(PARTITION, &KEY, targets[0], position));
                    expected = expected.filter(|_| targets.len() > 1);
                }
                _ => {
                    harness.run_until_idle();
                    let before = hint(&harness).cloned();
                    harness.restart();
                    prop_assert_eq!(hint(&harness), before.as_ref());
                }
            }
            deltas.set(deltas.get() + usize::from(hint(&harness).is_some_and(|hint| !hint.deltas.is_empty())));
            prop_assert_eq!(&delivered(&mut harness), &expected);
        }
        Ok(())
    });
    assert!(deltas.get() > 500, "{}", deltas.get());
}

#[test]
fn a_corrupt_delta_is_logged_again_from_memory() {
    let mut harness = with_deltas();
    harness.corrupt_in_log(&pack(&change([600], [0])));
    harness.scrub(2);
    assert!(harness.store.log_repaired_ranges());
    harness.run_until_idle();
    harness.restart();
    assert_eq!(delivered(&mut harness), Some(change(1..601, [0])));
}

#[test]
fn the_repair_of_a_record_keeps_its_deltas() {
    let mut harness = with_deltas();
    let lost = harness.store.lost_hint(PARTITION, &KEY).unwrap();
    harness.disk.flip(&segment_path(lost.location.segment), lost.location.byte() as usize + 60);
    harness.scrub(2);
    harness.store.repair_hint(PARTITION, &KEY, &lost, &change(0..600, [])).unwrap();
    harness.run_until_idle();
    assert!(harness.store.log_repaired_ranges());
    harness.run_until_idle();
    harness.restart();
    assert_eq!(delivered(&mut harness), Some(change(1..601, [0])));
}

#[test]
fn the_log_is_under_repair_until_the_repair_record_is_durable() {
    let mut harness = with_deltas();
    assert!(!harness.store.is_repairing_log());
    harness.corrupt_in_log(&pack(&change([600], [0])));
    harness.scrub(2);
    assert!(harness.store.is_repairing_log());

    assert!(harness.store.log_repaired_ranges());
    assert!(harness.store.is_repairing_log());
    harness.run_until_idle();
    assert!(!harness.store.is_repairing_log());
}

#[test]
fn nobody_waits_for_a_repair_that_cannot_succeed() {
    let mut harness = with_deltas();
    let lost = harness.store.lost_hint(PARTITION, &KEY).unwrap();
    harness.disk.flip(&segment_path(lost.location.segment), lost.location.byte() as usize + 60);
    harness.scrub(2);
    harness.run_until_idle();
    assert!(harness.store.is_repairing_log());

    harness.store.mark_unrepairable(lost.location);
    assert!(!harness.store.is_repairing_log());
}

#[test]
fn deltas_survive_a_corrupt_checkpoint_and_quarantine() {
    for is_quarantined in [false, true] {
        let mut harness = with_deltas();
        harness.checkpoint();
        harness.checkpoint_from(1 << 30);
        let other = pack(&change([999], []));
        harness.store.store_hint(PARTITION, &Bytes::from("other"), &other, &[OTHER], WALL_MS).unwrap();
        patch(&mut harness, &change([601], []), OTHER);
        write_other_keys(&mut harness, 30);
        assert_eq!(check(&harness.disk).unwrap().findings, []);
        if is_quarantined {
            // The first delta is then only in the checkpoint, as after compaction.
            harness.corrupt_in_log(&pack(&change([600], [0])));
            harness.corrupt_in_log(&other);
            harness.quarantine();
        } else {
            let number = manifest_of(&harness.disk).entries[&Part::Partition(PARTITION.0)].number;
            harness.disk.flip(&checkpoint_path(number), 100);
            harness.restart();
        }
        assert_eq!(delivered(&mut harness), Some(change(1..602, [0])));
    }
}
