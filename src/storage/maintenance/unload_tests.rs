//! Unloaded partitions reload unchanged and are never mistaken for empty.

use crate::ring::PartitionId;
use crate::storage::checkpoint::image_path;
use crate::storage::testing::harness::{Machine, law, state, steps, with_images};
use crate::storage::{DiskEvent, DiskJob, execute};
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;

#[test]
fn unloading_preserves_state_and_accounting() {
    let (unloaded, lives_seen) = (Cell::new(0), Cell::new(0));
    law(60, &vec(steps(100), 1..6), |lives| {
        let mut machine = Machine::new(1);
        machine.compact_from(20_000);
        machine.unload();
        for (number, life) in lives.iter().enumerate() {
            life.iter().for_each(|step| machine.step(*step));
            // Let idle-time compaction finish first.
            machine.rest();
            machine.load();
            let kept =
                |machine: &Machine| machine.store.tables.partitions.iter().map(|partition| partition.bytes()).collect::<Vec<_>>();
            let (before, digest, live) = (state(&machine.store), machine.store.digest(), machine.store.tables.live_bytes());
            let memory = kept(&machine);
            unloaded.set(unloaded.get() + machine.rest());
            lives_seen.set(lives_seen.get() + 1);
            prop_assert_eq!((machine.store.digest(), machine.store.tables.live_bytes()), (digest, live));
            prop_assert_eq!(kept(&machine), memory, "nobody else gets their room");
            if number % 3 == 2 {
                machine.restart();
            }
            machine.load();
            prop_assert_eq!(state(&machine.store), before);
        }
        Ok(())
    });
    assert!(unloaded.get() * 2 > lives_seen.get(), "{} partitions went in {} lives", unloaded.get(), lives_seen.get());
}

#[test]
fn partitions_in_use_stay_loaded() {
    let mut machine = with_images();
    machine.unload();
    machine.rest();
    let (used, other) = (PartitionId(1), PartitionId(2));
    machine.load();
    for _ in 0..20 {
        assert!(machine.store.ensure_loaded(used));
        machine.ms += 300;
        machine.store.unload_unused(machine.ms, true);
    }
    assert!(machine.store.is_loaded(used) && !machine.store.is_loaded(other));
    assert!(!machine.store.ensure_loaded(other), "they are on their way");
    machine.settle();
    assert!(machine.store.ensure_loaded(other));
}

#[test]
fn a_restart_recovers_an_unloaded_partition_with_a_corrupt_checkpoint_file() {
    let mut machine = with_images();
    let before = state(&machine.store);
    machine.unload();
    assert!(machine.rest() > 0);
    let partition = PartitionId(1);
    let path = image_path(machine.store.checkpoints.named(2).number);
    let (_, mut bytes) = machine.disk.files(&path).pop().expect("its image is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    machine.disk.put(&path, bytes);
    assert!(!machine.store.ensure_loaded(partition));
    let job = machine.store.take_background_job(machine.ms, 0).expect("it is to be loaded");
    assert!(matches!(job, DiskJob::Load(_)));
    let event = machine.store.on_disk(execute(&machine.disk, &mut machine.files, job));
    assert!(matches!(&event, DiskEvent::Lost { reason } if reason.contains(&path)), "{event:?}");
    assert!(machine.restart().is_checkpoint_hurt);
    assert_eq!(state(&machine.store), before);
}
