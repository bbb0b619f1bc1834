//! Work that takes several steps has the same result as if it took one, whatever happens in between.

use super::*;
use crate::storage::segment_path;
use crate::storage::testing::harness::{Harness, WALL_MS, check_property, copy, open, state, steps};
use crate::storage::{DedupEntry, DiskEvent, execute};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Entry, ExpiresAt, Kind, Path, Timestamp, pack};

const PARTITION: PartitionId = PartitionId(1);
const KEYS: usize = 2_000;
const STEP_KEYS: usize = 100;

fn key(number: usize) -> Bytes {
    format!("key:{number}").into()
}

fn put(harness: &mut Harness, number: usize, expiry_ms: u64) {
    let (dot, time) = (harness.store.issue_dots(PARTITION, 1), Timestamp(1));
    let version = Version {
        dot,
        path: Path::ROOT,
        kind: Kind::Bytes,
        value: key(number),
        time,
        expires_at: ExpiresAt::from_stored(expiry_ms),
        life: Life::OWN,
        whole: Default::default(),
    };
    let entry = pack(&Entry::new([version], harness.store.clock(PARTITION).clone()));
    let covered = Default::default();
    let dedup_entry = DedupEntry { session: 1, number: dot.counter, digest: 0, wall_ms: WALL_MS, first: dot, count: 1, covered };
    harness.with_reads(|store| store.apply(PARTITION, &key(number), &entry, Some(&dedup_entry))).unwrap();
}

fn delete(harness: &mut Harness, number: usize) {
    let entry = pack(&Entry::new(Vec::new(), harness.store.clock(PARTITION).clone()));
    harness.with_reads(|store| store.apply(PARTITION, &key(number), &entry, None)).unwrap();
}

/// One partition of keys with a TTL, none of which is in a checkpoint.
fn filled() -> Harness {
    let mut harness = Harness::new(1);
    harness.checkpoint_from(1 << 30);
    (0..KEYS).for_each(|number| put(&mut harness, number, WALL_MS + 1));
    harness.run_until_idle();
    harness.store.steps.keys = STEP_KEYS;
    harness.store.search_in_steps();
    harness
}

/// Runs background work to its end, and calls `between` after each step that leaves some. Returns how often that was.
fn run_steps(harness: &mut Harness, mut between: impl FnMut(&mut Harness, usize)) -> usize {
    for count in 0.. {
        harness.sleep(1);
        while let Some(job) = harness.store.take_background_job(harness.ms, 0).or_else(|| harness.store.take_log_write(harness.ms))
        {
            harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        }
        if !harness.store.has_unfinished_step() {
            return count;
        }
        assert_eq!(harness.store.next_wake().map(|due_ms| due_ms <= harness.ms + 1), Some(true));
        between(harness, count);
    }
    unreachable!()
}

fn assert_recovers(harness: &mut Harness) {
    harness.write();
    let (recovered, summary) = open(&copy(&harness.disk), 99);
    assert!(summary.has_images && !summary.is_checkpoint_hurt, "{summary:?}");
    assert_eq!(state(&recovered), state(&harness.store));
}

#[test]
fn a_checkpoint_goes_in_steps_while_its_keys_change() {
    let mut harness = filled();
    harness.store.checkpoints.expedite();
    let count = run_steps(&mut harness, |harness, step| {
        if step < 45 {
            (0..10).for_each(|more| put(harness, (step * 997 + more * 131) % (2 * KEYS), (step % 2) as u64 * (WALL_MS + 9)));
            (0..10).for_each(|more| delete(harness, (step * 613 + more * 211) % KEYS));
        }
    });
    assert!(count >= 2 * KEYS / STEP_KEYS, "the expiries and the dedup entries took {count} steps");
    assert_recovers(&mut harness);
}

#[test]
fn a_partition_may_be_emptied_or_dropped_at_any_step_of_its_checkpoint() {
    for (at, is_dropped) in (19..39).step_by(2).flat_map(|at| [(at, false), (at, true)]) {
        let mut harness = filled();
        harness.store.checkpoints.expedite();
        run_steps(&mut harness, |harness, step| {
            if step == at {
                if is_dropped {
                    _ = harness.store.reset_partition(PARTITION)
                } else {
                    (0..KEYS).for_each(|n| delete(harness, n))
                }
                put(harness, 7, WALL_MS + 1);
            }
        });
        assert_eq!(harness.store.keys(), 1);
        assert_recovers(&mut harness);
    }
}

#[test]
fn a_full_store_has_room_again_after_scattered_deletes_whenever_a_checkpoint_begins() {
    for checkpoint_at in [0, 7, 15] {
        let mut harness = filled();
        harness.store.account_memory(0);
        harness.store.set_memory(harness.store.memory().held * 1_000);
        (0..KEYS).filter(|number| number % 4 > 0).for_each(|number| delete(&mut harness, number));
        harness.run_until_idle();

        let mut external = harness.store.memory().bytes_max * 3 / 4;
        while !harness.store.is_short_of_memory() {
            external += 10_000;
            harness.store.account_memory(external);
        }

        let sparse_bytes = harness.store.trie_bytes();
        let count = run_steps(&mut harness, |harness, step| {
            if step == checkpoint_at {
                harness.store.checkpoints.expedite();
            }
        });
        harness.store.account_memory(external);
        assert!(count > 10 && harness.store.trie_bytes() < sparse_bytes / 2 && !harness.store.is_short_of_memory());
        assert_recovers(&mut harness);
    }
}

#[test]
fn the_smallest_steps_lose_nothing() {
    check_property(20, &steps(200), |steps| {
        let mut harness = Harness::new(1);
        harness.store.steps.keys = 2;
        steps.into_iter().for_each(|step| harness.step(step));
        harness.checkpoint();
        assert_recovers(&mut harness);
        Ok(())
    });
}

#[test]
fn a_dropped_partition_is_gone_at_once_and_accounted_for_in_steps() {
    let mut harness = filled();
    let live_bytes = harness.store.index.live_bytes();
    harness.store.reset_partition(PARTITION);
    assert_eq!((harness.store.keys(), harness.store.expiring_keys(), harness.store.next_expiry()), (0, 0, None));
    assert!(harness.store.index.live_bytes() > live_bytes / 2);
    // Keys that return keep their expiries.
    (0..KEYS).step_by(10).for_each(|number| put(&mut harness, number, WALL_MS + 1));
    assert!(run_steps(&mut harness, |_, _| ()) >= KEYS / STEP_KEYS - 1, "the reset itself takes the first step");
    assert_eq!(harness.store.expired(u64::MAX, KEYS).len(), KEYS / 10);
    assert_eq!(harness.store.index.live_bytes(), harness.store.partition_usage(PARTITION).disk_bytes);
}

#[test]
fn a_partition_may_be_loaded_or_dropped_while_it_is_unloaded_in_steps() {
    for (steps_before, is_reloaded) in [0, 3, KEYS].into_iter().flat_map(|steps| [(steps, false), (steps, true)]) {
        let mut harness = filled();
        harness.checkpoint();
        harness.store.index.unload(PARTITION);
        harness.store.release_detached(&mut (steps_before * STEP_KEYS));
        if is_reloaded {
            harness.load();
            assert_eq!(harness.store.index.live_bytes(), harness.store.partition_usage(PARTITION).disk_bytes);
        }
        harness.store.reset_partition(PARTITION);
        harness.run_until_idle();
        assert_eq!((harness.store.index.live_bytes(), harness.store.next_expiry()), (0, None));
    }
}

#[test]
fn corrupt_keys_are_found_in_steps_and_their_range_stays_open_meanwhile() {
    let mut harness = filled();
    let location = harness.store.index.location(PARTITION, &key(999)).unwrap();
    harness.disk.flip(&segment_path(location.segment), location.byte() as usize + 40);
    harness.store.repair.schedule_scan(location.segment, harness.store.durable());
    while !harness.store.steps.is_searching() {
        harness.sleep(1);
        let job = harness.store.take_background_job(harness.ms, 0).unwrap();
        let event = harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        assert!(!matches!(event, DiskEvent::Damage { keys } if !keys.is_empty()));
    }
    assert!(run_steps(&mut harness, |harness, _| assert!(!harness.store.log_repaired_ranges())) >= KEYS / STEP_KEYS - 2);
    assert_eq!(harness.store.take_corrupt_keys(), Some(vec![(PARTITION, key(999))]));
}
