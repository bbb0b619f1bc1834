//! Unloaded partitions reload unchanged and are never mistaken for empty.

use crate::ring::PartitionId;
use crate::storage::checkpoint::checkpoint_path;
use crate::storage::testing::harness::{Harness, check_property, state, steps, with_checkpoint};
use crate::storage::{DiskEvent, DiskJob, execute};
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;

#[test]
fn unloading_preserves_state_and_accounting() {
    let (unloaded, runs_seen) = (Cell::new(0), Cell::new(0));
    check_property(60, &vec(steps(100), 1..6), |runs| {
        let mut harness = Harness::new(1);
        harness.compact_from(20_000);
        harness.unload();
        for (number, run) in runs.iter().enumerate() {
            run.iter().for_each(|step| harness.step(*step));
            // Let idle-time compaction finish first.
            harness.idle();
            harness.load();
            let kept = |harness: &Harness| {
                harness.store.index().partitions().iter().map(|partition| partition.bytes()).collect::<Vec<_>>()
            };
            let (before, digest, live) = (state(&harness.store), harness.store.digest(), harness.store.index().live_bytes());
            let memory = kept(&harness);
            unloaded.set(unloaded.get() + harness.idle());
            runs_seen.set(runs_seen.get() + 1);
            prop_assert_eq!((harness.store.digest(), harness.store.index().live_bytes()), (digest, live));
            prop_assert_eq!(kept(&harness), memory, "unloaded partitions keep their memory reservation");
            if number % 3 == 2 {
                harness.restart();
            }
            harness.load();
            prop_assert_eq!(state(&harness.store), before);
        }
        Ok(())
    });
    assert!(unloaded.get() * 2 > runs_seen.get(), "{} partitions unloaded in {} runs", unloaded.get(), runs_seen.get());
}

#[test]
fn partitions_in_use_stay_loaded() {
    let mut harness = with_checkpoint();
    harness.unload();
    harness.idle();
    let (used, other) = (PartitionId(1), PartitionId(2));
    harness.load();
    for _ in 0..20 {
        assert!(harness.store.ensure_loaded(used));
        harness.ms += 300;
        harness.store.unload_unused(harness.ms, true);
    }
    assert!(harness.store.is_loaded(used) && !harness.store.is_loaded(other));
    assert!(!harness.store.ensure_loaded(other), "the load is still pending");
    harness.run_until_idle();
    assert!(harness.store.ensure_loaded(other));
}

#[test]
fn a_restart_recovers_an_unloaded_partition_with_a_corrupt_checkpoint_file() {
    let mut harness = with_checkpoint();
    let before = state(&harness.store);
    harness.unload();
    assert!(harness.idle() > 0);
    let partition = PartitionId(1);
    let path = checkpoint_path(harness.store.checkpoints().entry(2).number);
    let (_, mut bytes) = harness.disk.files(&path).pop().expect("the checkpoint file exists");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    harness.disk.put(&path, bytes);
    assert!(!harness.store.ensure_loaded(partition));
    let job = harness.store.take_background_job(harness.ms, 0).expect("a load is scheduled");
    assert!(matches!(job, DiskJob::Load(_)));
    let event = harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
    assert!(matches!(&event, DiskEvent::Lost { reason } if reason.contains(&path)), "{event:?}");
    assert!(harness.restart().is_checkpoint_hurt);
    assert_eq!(state(&harness.store), before);
}
