//! Deltas change how a collection is logged, never what the store holds.

use super::*;
use crate::storage::checkpoint::{Part as CheckpointPart, checkpoint_path};
use crate::storage::testing::harness::{Harness, OTHER, THIRD, WALL_MS, check_property, copy, manifest_of, options};
use crate::storage::{check, segment_path};
use crate::vclock::version::Life;
use crate::vclock::{Actor, ExpiresAt, Kind, Path, Timestamp};
use proptest::collection::vec;

const PARTITION: PartitionId = PartitionId(1);
const KEY: Bytes = Bytes::from_static(b"set");

fn dot(number: u64) -> Dot {
    Dot { actor: Actor(1 + number % 2), counter: 1 + number / 2 }
}

fn member(number: u64) -> Version {
    let (path, expiry_ms) =
        (Path::parse(&format!("member{number:04}")).unwrap(), if number % 7 == 6 { WALL_MS + number } else { 0 });
    Version {
        dot: dot(number),
        path,
        kind: Kind::Element,
        value: Bytes::new(),
        time: Timestamp(number),
        expires_at: ExpiresAt::from_stored(expiry_ms),
        life: Life::OWN,
        whole: Default::default(),
    }
}

fn patch(harness: &mut Harness, key: &Bytes, added: impl IntoIterator<Item = u64>, removed: impl IntoIterator<Item = u64>) {
    let entry = pack(&Entry::new(added.into_iter().map(member).collect::<Vec<_>>(), removed.into_iter().map(dot).collect()));
    let now_ms = harness.ms;
    harness.with_reads(|store| store.apply_patch(PARTITION, (key, &Selection::default()), &entry, None, now_ms)).unwrap();
}

fn read(harness: &mut Harness, key: &Bytes) -> Vec<Version> {
    harness.with_reads(|store| store.read(PARTITION, key)).unwrap().0.live().to_vec()
}

fn members(numbers: impl IntoIterator<Item = u64>) -> Vec<Version> {
    numbers.into_iter().map(member).collect()
}

/// Writes members 0 to 399, and then other keys until that record is several segments back.
fn write_old_base(harness: &mut Harness) {
    patch(harness, &KEY, 0..400, []);
    for number in 0..300 {
        harness.step((0, 2, 2 * number));
        harness.work(4);
    }
}

/// A store whose collection has members 2 to 401, of which the last two and the removal of the first two are in deltas.
fn with_deltas() -> Harness {
    let mut harness = Harness::new(1);
    write_old_base(&mut harness);
    harness.checkpoint();
    harness.checkpoint_from(1 << 30);
    patch(&mut harness, &KEY, [400], [0]);
    patch(&mut harness, &KEY, [401], [1]);
    harness.run_until_idle();
    assert_eq!(harness.store.work().deltas, 2);
    harness
}

fn corrupt_base(harness: &Harness) {
    let location = harness.store.lost_record(PARTITION, &KEY).unwrap().location;
    harness.disk.flip(&segment_path(location.segment), location.byte() as usize + 40);
}

#[test]
fn a_store_with_deltas_equals_one_without() {
    let deltas = std::cell::Cell::new(0);
    check_property(40, &vec((0..12u8, 0..2usize, 0..90u64, 0..90u64), 60..120), |steps| {
        let mut stores = [0, usize::MAX].map(|bytes_min| (bytes_min, Harness::new(1)));
        let keys = [KEY, Bytes::from_static(b"other")];
        for (kind, key, a, b) in steps {
            let states = stores.each_mut().map(|(bytes_min, harness)| {
                harness.compact_from(2_000);
                harness.store.set_collection_bytes_min(*bytes_min);
                // A dot belongs to one key.
                let (a, b, key) = (a + 100 * key as u64, b + 100 * key as u64, &keys[key]);
                match kind {
                    0..5 => patch(harness, key, [a], [b]),
                    5 => patch(harness, key, a..a + 9, []),
                    6 => patch(harness, key, [], b..b + 9),
                    7 => harness.with_reads(|store| store.expire(PARTITION, key, WALL_MS + a / 4)).unwrap(),
                    8 => {
                        harness.run_until_idle();
                        deltas.set(deltas.get() + harness.store.work().deltas);
                        harness.restart();
                    }
                    _ => harness.work(a as usize % 6),
                }
                while let Some(due_ms) = harness.store.next_rehash() {
                    harness.store.rehash_idle_collection(due_ms);
                }
                let expiries = keys.each_ref().map(|key| harness.store.index().expiry(PARTITION, key.as_ref()));
                (keys.each_ref().map(|key| read(harness, key)), harness.store.digest(), expiries)
            });
            proptest::prop_assert_eq!(&states[0], &states[1]);
        }
        Ok(())
    });
    assert!(deltas.get() > 200, "only {} deltas", deltas.get());
}

#[test]
fn a_replacement_in_steps_equals_a_merge() {
    let replaced = std::cell::Cell::new(0);
    check_property(150, &(2..60u64, 0..70u64, 25..50u64, 0..70u64, 0..4u8), |(count, first, seen, racing, when)| {
        let added = members(first..first + count);
        let entry = pack(&Entry::new(added, (0..seen).chain(200..210).map(dot).collect()));
        let states = [true, false].map(|is_in_steps| {
            let mut harness = Harness::new(1);
            harness.store.set_collection_bytes_min(0);
            harness.store.set_step_budget(5);
            patch(&mut harness, &KEY, 0..28, []);
            patch(&mut harness, &KEY, (when % 2 == 0).then_some(28), [3]);
            let mut begun = harness.store.begin_replacement(PARTITION, &KEY, &entry).unwrap().filter(|_| is_in_steps);
            begun.iter_mut().for_each(|begun| while !harness.store.advance_replacement(PARTITION, &KEY, begun) {});
            patch(&mut harness, &KEY, (when > 1).then_some(racing), []);
            match begun.and_then(|begun| harness.store.finish_replacement(PARTITION, &KEY, *begun, None)) {
                Some(_) => replaced.set(replaced.get() + 1),
                None => drop(harness.with_reads(|store| store.apply(PARTITION, &KEY, &entry, None)).unwrap()),
            }
            harness.store.set_step_budget(1_000);
            harness.store.rehash_idle_collection(u64::MAX);
            let (live, expiry) = (harness.store.digest(), harness.store.index().expiry(PARTITION, &KEY));
            let context = harness.store.index().context(PARTITION, &KEY);
            harness.run_until_idle();
            harness.restart();
            (live, expiry, context, read(&mut harness, &KEY), harness.store.clock(PARTITION).clone())
        });
        proptest::prop_assert_eq!(&states[0], &states[1]);
        Ok(())
    });
    assert!(replaced.get() > 20, "only {} replacements", replaced.get());
}

#[test]
fn replay_restores_deltas_and_a_clean_stop_leaves_none_to_apply() {
    let mut harness = with_deltas();
    harness.restart();
    assert_eq!(read(&mut harness, &KEY), members(2..402));
    assert!(harness.store.collections.dirty_bytes() > 0);
    assert_eq!(check(&harness.disk).unwrap().findings, []);
    harness.store.stop();
    harness.run_until_idle();
    harness.restart();
    assert_eq!((harness.store.collections.dirty_bytes(), read(&mut harness, &KEY)), (0, members(2..402)));
}

#[test]
fn a_corrupt_base_is_repaired_from_memory() {
    let mut harness = with_deltas();
    corrupt_base(&harness);
    harness.scrub(2);
    assert!(harness.store.log_repaired_ranges());
    harness.run_until_idle();
    harness.restart();
    assert_eq!(read(&mut harness, &KEY), members(2..402));
}

#[test]
fn a_repair_that_began_before_a_delta_does_not_undo_it() {
    let mut harness = with_deltas();
    let lost = harness.store.lost_record(PARTITION, &KEY).unwrap();
    assert_eq!(harness.store.restore_record(PARTITION, &KEY, &lost, members(0..400)), None);
    assert_eq!(read(&mut harness, &KEY), members(2..402));
}

#[test]
fn a_corrupt_base_prevents_startup_and_quarantine_keeps_its_deltas() {
    let mut harness = with_deltas();
    corrupt_base(&harness);
    let error = Store::open(&copy(&harness.disk), &options(9)).map(drop).unwrap_err().to_string();
    assert!(error.contains("the key \"set\"") && error.contains("--quarantine"), "{error}");
    assert!(check(&harness.disk).unwrap().findings.iter().any(|finding| finding.prevents_start));
    harness.quarantine();
    assert_eq!((read(&mut harness, &KEY), harness.store.is_complete(PARTITION)), (members(400..402), false));
}

#[test]
fn quarantine_skips_a_corrupt_delta_and_applies_the_next() {
    let mut harness = with_deltas();
    harness.corrupt_in_log(b"member0400");
    harness.quarantine();
    assert_eq!(read(&mut harness, &KEY), members([0].into_iter().chain(2..400).chain([401])));
}

#[test]
fn a_partition_with_a_corrupt_checkpoint_keeps_the_deltas_of_the_remaining_log() {
    let mut harness = Harness::new(1);
    harness.compact_from(1);
    write_old_base(&mut harness);
    [OTHER, THIRD].iter().for_each(|other| _ = harness.store.record_exchange(PARTITION, Some((*other, true)), &[OTHER, THIRD]));
    harness.checkpoint();
    harness.checkpoint_from(1 << 30);
    patch(&mut harness, &KEY, [400, 401], [0]);
    patch(&mut harness, &KEY, [402], [401]);
    harness.write();
    harness.disk.flip(&checkpoint_path(manifest_of(&harness.disk).entries[&CheckpointPart::Partition(PARTITION.0)].number), 100);
    assert_eq!(harness.restart().lost_partitions, 1);
    assert_eq!(read(&mut harness, &KEY), members([400, 402]));
    assert!(harness.store.has_seen_dots(PARTITION, &KEY, &[dot(0), dot(401)].into_iter().collect()));
}

#[test]
fn collections_stay_within_the_cache_and_are_written_back_when_they_leave_it() {
    let mut harness = Harness::new(1);
    let options = crate::storage::StoreOptions { cache_bytes: 200 << 10, ..options(2) };
    harness.store = Store::open(&harness.disk, &options).unwrap().0;
    let keys: Vec<(u64, Bytes)> = (0..20).map(|number| (400 * number, format!("set{number}").into())).collect();
    for (first, key) in &keys {
        patch(&mut harness, key, *first..first + 399, []);
        patch(&mut harness, key, [first + 399], [*first]);
        harness.run_until_idle();
        assert!(harness.store.memory().cached <= options.cache_bytes, "{:?}", harness.store.memory());
    }
    assert!(harness.store.work().deltas == 20 && harness.store.collections.dirty_keys(|_| true).len() < 10);
    keys.iter().for_each(|(first, key)| assert_eq!(read(&mut harness, key), members(first + 1..first + 400)));
}

#[test]
fn a_nearly_full_disk_has_no_dirty_collections() {
    let mut harness = with_deltas();
    harness.store.on_space_measured(0);
    patch(&mut harness, &KEY, [], [2]);
    assert_eq!((harness.store.collections.dirty_bytes(), harness.store.work().deltas), (0, 2));
    assert_eq!(read(&mut harness, &KEY), members(3..402));
}
