//! Dropping partitions frees their disk space and memory, whatever the background jobs are doing.

use crate::message::SyncMode;
use crate::ring::PartitionId;
use crate::storage::testing::harness::{Harness, copy, idle_for_a_minute, open, reopen_with_default_limits, state};
use crate::storage::{DiskEvent, DiskJob, check, execute};
use crate::vclock::version::{Life, Version};
use crate::vclock::{DotSet, Entry, ExpiresAt, Kind, Path, Timestamp, pack};
use bytes::Bytes;

/// Writes and caches values, interleaving the four partitions in the log.
fn fill(harness: &mut Harness, keys: u16, value_bytes: usize) {
    for number in 0..keys {
        let (partition, key) = (PartitionId(number % 4), Bytes::from(format!("key {number}")));
        let (dot, value) = (harness.store.issue_dots(partition, 1), vec![7; value_bytes].into());
        let version = Version {
            dot,
            path: Path::ROOT,
            kind: Kind::Bytes,
            value,
            time: Timestamp(1),
            expires_at: ExpiresAt::NEVER,
            life: Life::OWN,
            whole: Default::default(),
        };
        harness.store.apply(partition, &key, &pack(&Entry::new([version], DotSet::new())), None).unwrap();
        harness.store.read(partition, &key).unwrap();
    }
    idle_for_a_minute(harness);
}

fn drop_three_quarters(harness: &mut Harness) {
    for partition in 1..4 {
        harness.store.reset_partition(PartitionId(partition));
    }
}

fn assert_intact(harness: &mut Harness, keys: u64) {
    harness.load();
    assert_eq!(harness.store.keys(), keys);
    assert_eq!(check(&harness.disk).unwrap().findings, []);
    assert_eq!(state(&open(&copy(&harness.disk), 900).0), state(&harness.store));
}

#[test]
fn an_idle_store_returns_disk_space_and_memory_within_a_minute() {
    for (sync, is_unloaded, is_restarted) in
        [(SyncMode::Never, false, false), (SyncMode::Always, true, false), (SyncMode::Always, false, true)]
    {
        let mut harness = Harness::new(1);
        reopen_with_default_limits(&mut harness, sync);
        harness.set_epoch(8);
        // Enough to preallocate a segment of the maximum size, but below the ordinary garbage threshold.
        fill(&mut harness, 6_000, 4_000);
        let usage = |harness: &Harness| [harness.disk.used() as usize, harness.store.trie_bytes(), harness.store.memory().cached];
        let before = usage(&harness);
        if is_unloaded {
            harness.unload();
            assert_eq!(harness.idle(), 4);
        }
        drop_three_quarters(&mut harness);
        if is_restarted {
            harness.write();
            reopen_with_default_limits(&mut harness, sync);
        }
        idle_for_a_minute(&mut harness);
        let after = usage(&harness);
        println!("bytes of disk, index and cache: {before:?} before, {after:?} after");
        assert!(after[0] < 10 << 20 && after[1] < before[1] / 3 && after[2] < 8 << 20, "6 MB of values remain");
        assert_eq!(harness.store.compaction().next_cleanup(0), None);
        assert_intact(&mut harness, 1_500);
    }
}

#[test]
fn a_second_drop_or_a_crash_may_interrupt_any_job() {
    for jobs in (0..120).step_by(2) {
        let mut harness = Harness::new(2);
        harness.compact_from(5_000);
        fill(&mut harness, 200, 200);
        harness.concurrency = 3;
        harness.store.reset_partition(PartitionId(1));
        harness.write();
        (0..jobs).for_each(|_| {
            harness.sleep(0);
            harness.work(1);
        });
        assert_eq!(open(&copy(&harness.disk), 901).0.digest(), harness.store.digest(), "after {jobs} jobs");
        drop_three_quarters(&mut harness);
        harness.run_until_idle();
        idle_for_a_minute(&mut harness);
        assert_intact(&mut harness, 50);
    }
}

#[test]
fn a_load_in_flight_does_not_revive_a_dropped_partition() {
    let (mut harness, partition) = (Harness::new(3), PartitionId(1));
    fill(&mut harness, 200, 200);
    harness.unload();
    assert_eq!(harness.idle(), 4);
    assert!(!harness.store.ensure_loaded(partition));
    let Some(load @ DiskJob::Load(_)) = harness.store.take_background_job(harness.ms, 0) else { panic!("no load") };
    drop_three_quarters(&mut harness);
    let event = harness.store.on_disk(execute(&harness.disk, &mut harness.files, load));
    assert!(matches!(event, DiskEvent::Loaded { .. }), "{event:?}");
    assert!(!harness.store.has_replica(partition));
    assert_eq!(harness.store.index().live_bytes(), harness.store.partition_usage(PartitionId(0)).disk_bytes);
    harness.run_until_idle();
    assert_intact(&mut harness, 50);
}
