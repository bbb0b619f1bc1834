//! Tests that moved records stay readable, including after a restart, and that dead records are reclaimed.

use super::Stage;
use super::picker::QUIET_MS_MAX;
use crate::ring::PartitionId;
use crate::storage::index::usage::Usage;
use crate::storage::testing::harness::{Machine, copy, law, open, state, steps};
use crate::storage::{DiskJob, Location, Store, check, execute};
use crate::vclock::{Entry, Kind, Path, Timestamp, Version, pack};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;

/// Recomputes segment usage from the index.
fn usage(store: &Store) -> Usage {
    let mut usage = Usage::default();
    for place in &store.tables.partitions {
        let slots = place.trie().scan(&[], None);
        slots.for_each(|(_, slot)| usage.add(Location { segment: slot.segment, offset: slot.offset, class: slot.class }));
    }
    store.tables.hints.iter().for_each(|(_, hint)| usage.add(hint.location));
    usage
}

fn assert_counted(store: &Store) {
    let counted = usage(store);
    assert_eq!(store.tables.live_bytes(), counted.bytes());
    let ids = store.log.full_segments().map(|(segment, _)| segment.id).chain(store.compaction.cold.keys().copied());
    ids.for_each(|id| assert_eq!(store.tables.bytes_of(id), counted.of(id), "segment {id:x}"));
}

#[test]
fn moved_records_survive_a_crash_at_any_point() {
    let (moved, dropped) = (Cell::new(0), Cell::new(0));
    law(60, &vec(steps(200), 1..6), |lives| {
        let mut machine = Machine::new(1);
        machine.compact_from(5_000);
        machine.side_by_side = 3;
        for (number, life) in lives.iter().enumerate() {
            for step in life {
                machine.step(*step);
                machine.work(usize::from(step.2 % 4));
            }
            if number % 2 == 0 {
                machine.settle();
                prop_assert_eq!(&state(&open(&copy(&machine.disk), 900).0), &state(&machine.store));
            }
            assert_counted(&machine.store);
            moved.set(moved.get() + machine.store.compacted_bytes());
            dropped.set(
                dropped.get() + u64::from(machine.disk.files("log/").first().is_some_and(|(path, _)| !path.ends_with("01.seg"))),
            );
            let checked = check(&machine.disk).expect("it can be looked at");
            prop_assert_eq!(&checked.findings, &vec![]);
            machine.restart();
            assert_counted(&machine.store);
        }
        Ok(())
    });
    assert!(
        moved.get() > 100_000 && dropped.get() > 20,
        "{} bytes moved, {} logs without their beginning",
        moved.get(),
        dropped.get()
    );
}

#[test]
fn disk_usage_is_bounded_under_continuous_writes() {
    let mut machine = Machine::new(3);
    machine.compact_from(30_000);
    let mut sizes = Vec::new();
    for round in 0..40u16 {
        for number in 0..150u16 {
            machine.step((3, (number % 256) as u8, number + round));
            machine.work(3);
        }
        machine.settle();
        if round % 7 == 0 {
            machine.restart();
        }
        sizes.push(machine.disk.files("").iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>());
    }
    let live = machine.store.tables.live_bytes();
    let most = sizes.iter().max().copied().unwrap_or_default();
    assert!(most < 4 * live + 250_000, "{live} bytes are live, and up to {most} are on the disk: {sizes:?}");
}

#[test]
fn throttled_compaction_keeps_up_with_writes() {
    let mut machine = Machine::new(9);
    machine.checkpoint_from(10_000);
    machine.compact_from(20_000);
    let (mut moments, mut looked_through) = (0, 0);
    for number in 0..6_000u32 {
        put(&mut machine, &Bytes::from(format!("key {}", number.wrapping_mul(2_654_435_761) % 300)));
        machine.ms += 1;
        machine.write();
        let mut pieces = 0;
        while let Some(job) = machine.store.take_background_job(machine.ms, 0) {
            pieces += usize::from(matches!(job, DiskJob::Gather(_)));
            machine.store.on_disk(execute(&machine.disk, &mut machine.files, job));
        }
        if number > 2_000 {
            (moments, looked_through) = (moments + usize::from(pieces > 0), looked_through + pieces);
        }
    }
    let (garbage, live) = (machine.store.garbage(), machine.store.tables.live_bytes());
    println!("{looked_through} pieces after {moments} of 4,000 writes; {garbage} bytes of garbage beside {live}");
    assert!(looked_through > 1_000 && looked_through < 4 * moments, "{looked_through} pieces after {moments} writes");
    assert!(garbage < live + 100_000, "{garbage} bytes of garbage beside {live}");
    assert_counted(&machine.store);

    assert!(machine.store.take_background_job(machine.ms, 0).is_none(), "it waits for more writes, or until there are none");
    machine.store.on_room_measured(0);
    machine.store.on_wake();
    let next = machine.store.take_background_job(machine.ms, 0);
    assert!(matches!(next, Some(DiskJob::Gather(_))), "on a full disk it waits for nothing: {next:?}");
}

#[test]
fn idle_store_checkpoints_to_reclaim_garbage() {
    let mut machine = Machine::new(4);
    machine.checkpoint_from(10_000_000);
    machine.compact_from(20_000);
    for number in 0..400 {
        put(&mut machine, &Bytes::from(format!("key {}", number % 10)));
        machine.write();
    }
    machine.work(3);
    let while_written = machine.store.garbage();
    assert!(while_written > 150_000, "no image knows of it yet: {while_written}");
    let wake = machine.store.next_wake().expect("it wants to be woken for it");
    assert!(wake <= machine.store.fed_ms + QUIET_MS_MAX, "in {} ms", wake - machine.store.fed_ms);
    // Repeat, because the store also writes its own WAL marks in between.
    for _ in 0..3 {
        machine.sleep(2 * QUIET_MS_MAX);
        machine.settle();
    }
    assert!(machine.store.garbage() <= 40_000, "{} bytes are left", machine.store.garbage());
    assert_counted(&machine.store);
}

#[test]
fn idle_compaction_terminates() {
    let mut machine = Machine::new(5);
    machine.checkpoint_from(10_000_000);
    machine.compact_from(5_000);
    let keys: Vec<Bytes> = (0..400).map(|number| Bytes::from(format!("key {number}"))).collect();
    for number in 0..4_000 {
        // 90% of the writes go to 10% of the keys.
        put(&mut machine, &keys[if number % 10 == 0 { number / 10 } else { number * 7 % 40 }]);
        machine.write();
    }
    for _ in 0..5 {
        machine.sleep(2 * QUIET_MS_MAX);
        machine.settle();
    }
    let (garbage, live) = (machine.store.garbage(), machine.store.tables.live_bytes());
    assert!(garbage <= live / 10, "{garbage} bytes beside {live}");
    let (made, images) = (machine.store.checkpoints.made_bytes(), machine.store.checkpoint_bytes());
    assert!(made <= 3 * images, "images of {images} bytes were made anew until that came to {made}");
    assert!(machine.store.next_wake().is_none_or(|wake| wake > machine.ms + 1_000), "it has come to rest");
    assert_counted(&machine.store);
}

#[test]
fn idle_store_reclaims_garbage_despite_high_checkpoint_cost() {
    let mut machine = Machine::new(7);
    machine.compact_from(20_000);
    for number in 0..2_000 {
        put_value(&mut machine, &Bytes::from(format!("key {}", number % 200)), Bytes::from_static(b"x"));
        if number % 20 == 0 {
            machine.store.checkpoints.hurry();
        }
        machine.write();
        machine.work(3);
    }
    assert!(!machine.store.may_tidy(), "its images have cost more than they may at rest");
    let while_written = machine.store.garbage();
    assert!(while_written > 40_000, "more is let be while it is written to: {while_written}");
    for _ in 0..3 {
        machine.sleep(2 * QUIET_MS_MAX);
        machine.settle();
    }
    assert!(machine.store.garbage() <= 40_000, "{} bytes are left", machine.store.garbage());
    assert_counted(&machine.store);
}

#[test]
fn either_identity_slot_suffices_after_segments_are_dropped() {
    let mut machine = Machine::new(8);
    machine.compact_from(5_000);
    let first_segment = |machine: &Machine| machine.disk.files("log/").first().map(|(path, _)| path.clone());
    for start in 0..4 {
        let first = first_segment(&machine);
        for number in 0..600 {
            put(&mut machine, &Bytes::from(format!("key {}", number % 10)));
            machine.work(3);
        }
        machine.settle();
        assert_ne!(first_segment(&machine), first, "start {start} has let go what the one before it had");
        for slot in ["NODE.0", "NODE.1"] {
            let disk = copy(&machine.disk);
            disk.flip(slot, 50);
            assert_eq!(state(&open(&disk, 900).0), state(&machine.store), "start {start} without {slot}");
        }
        machine.restart();
    }
}

const PARTITION: PartitionId = PartitionId(1);

fn put(machine: &mut Machine, key: &Bytes) {
    put_value(machine, key, Bytes::from(vec![b'x'; 500]));
}

fn put_value(machine: &mut Machine, key: &Bytes, value: Bytes) {
    let dot = machine.store.mint(PARTITION, 1);
    let version = Version { dot, path: Path::ROOT, kind: Kind::Bytes, value, time: Timestamp(1), expiry_ms: 0 };
    let entry = pack(&Entry::new(vec![version], machine.store.clock(PARTITION).clone()));
    machine.again(|store| store.take(PARTITION, key, &entry, None)).expect("it is taken in");
}

fn remove(machine: &mut Machine, key: &Bytes) {
    let seen = machine.store.read_dots(PARTITION, key).expect("its dot stands in its slot").0.dots().collect();
    let removal = pack(&Entry::new(Vec::new(), seen));
    machine.again(|store| store.take(PARTITION, key, &removal, None)).expect("it is taken in");
}

#[test]
fn concurrent_scan_and_copy_lose_no_records() {
    let mut machine = Machine::new(6);
    machine.compact_from(5_000);
    // Small pieces, so that each segment takes several copies.
    machine.store.compaction.set_bounds(5_000, 200);
    machine.side_by_side = 3;
    let value = |round: usize| Bytes::from(vec![round as u8; 100]);
    let mut written = vec![0; 600];
    let (mut together, mut without_room) = (0, 0);
    for round in 1..60 {
        for number in (0..written.len()).filter(|number| round == 1 || number * 5 % 7 == round % 7) {
            put_value(&mut machine, &Bytes::from(format!("key {number}")), value(round));
            written[number] = round;
            // Periodically make the disk full.
            machine.disk.set_capacity(if number % 50 < 5 { machine.disk.used() } else { 0 });
            for _ in 0..6 {
                machine.work(1);
                let compaction = &machine.store.compaction;
                let is_gathering = compaction.stage == Stage::Gathering;
                together += u32::from(is_gathering && compaction.copying.is_some());
                without_room += u32::from(is_gathering && compaction.is_full);
            }
        }
    }
    println!("{together} steps with both under way, {without_room} after a copy for which there was no room");
    assert!(together > 20 && without_room > 0, "{together} {without_room}");
    machine.disk.set_capacity(0);
    machine.settle();
    assert_counted(&machine.store);
    for _ in 0..2 {
        for (number, round) in written.iter().enumerate() {
            let key = Bytes::from(format!("key {number}"));
            let (entry, _) = machine.again(|store| store.read(PARTITION, &key)).expect("it can be read");
            assert_eq!(entry.versions().first().map(|version| &version.value), Some(&value(*round)), "key {number}");
        }
        machine.restart();
    }
}

fn still_full(machine: &mut Machine) -> bool {
    machine.work(500);
    machine.store.is_full()
}

#[test]
fn full_disk_accepts_deletes_and_recovers_space() {
    let mut machine = Machine::new(5);
    let capacity = 1_000_000;
    machine.disk.set_capacity(capacity);
    let keys: Vec<Bytes> = (0..5_000).map(|number| Bytes::from(format!("key {number}"))).collect();
    for round in 0..3 {
        let mut written = 0;
        // Write until the disk stays full even after compaction.
        while !machine.store.is_full() || !still_full(&mut machine) {
            put(&mut machine, &keys[written]);
            written += 1;
            machine.work(20);
        }
        let left = capacity - machine.disk.used();
        assert!(written > 600 && left > 32 << 10, "round {round}: {written} keys, {left} bytes are left");
        // Delete across the whole WAL, so that no segment empties without compaction.
        for (number, key) in keys[..written].iter().enumerate().filter(|(number, _)| number % 3 == round) {
            assert!(machine.store.takes_removals(), "round {round}: key {number} cannot be removed");
            remove(&mut machine, key);
            machine.work(20);
        }
        machine.work(2_000);
        assert!(!machine.store.is_full(), "round {round}: {} bytes are left", capacity - machine.disk.used());
        assert_counted(&machine.store);
        machine.restart();
        let held = keys[..written].iter().filter(|key| machine.store.knows(PARTITION, key)).count();
        assert_eq!(held, (0..written).filter(|number| number % 3 != round).count());
    }
}
