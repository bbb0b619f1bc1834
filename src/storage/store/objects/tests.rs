//! Internal keys stay hidden, and chunks cost little to write, read and delete.

use crate::limits::OBJECT_CHUNK_BYTES;
use crate::message::folders::{Direction, FolderAsk};
use crate::message::{INTERNAL_PREFIX, Manifest, ObjectId, OperationId, ScanAsk, SyncMode};
use crate::ring::PartitionId;
use crate::storage::testing::harness::{Harness, WALL_MS, idle_for_a_minute, reopen_with_default_limits};
use crate::storage::{DiskJob, KeyState, StoreError, check, execute};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Dot, DotSet, Entry, ExpiresAt, Kind, Path, Timestamp, pack};
use bytes::Bytes;
use std::ops::Range;

const HOME: PartitionId = PartitionId(0);
/// A chunk size for the harness's 16 KiB segments and 4 KiB cache.
const SMALL_CHUNK: usize = 3_500;

fn id() -> ObjectId {
    ObjectId::new(b"film", 1 << 100)
}

fn chunk(index: u64) -> Bytes {
    Manifest { length: 0, checksum: 0, content_type: String::new(), ..Manifest::empty(id(), 1, u32::MAX) }.chunk_key(index)
}

fn put(harness: &mut Harness, key: &Bytes, bytes: usize, expiry_ms: u64) -> Dot {
    let dot = harness.store.issue_dots(HOME, 1);
    let version = Version {
        dot,
        path: Path::ROOT,
        kind: Kind::Bytes,
        value: vec![7; bytes].into(),
        time: Timestamp(1),
        expires_at: ExpiresAt::from_stored(expiry_ms),
        life: Life::OWN,
        whole: Default::default(),
    };
    harness.store.apply(HOME, key, &pack(&Entry::new([version], DotSet::new())), None).unwrap();
    dot
}

fn upload(harness: &mut Harness, chunks: Range<u64>, bytes: usize) {
    for index in chunks {
        put(harness, &chunk(index), bytes, 0);
        harness.run_until_idle();
    }
}

/// Panics if a delete needs a disk read.
fn delete(harness: &mut Harness, chunks: Range<u64>) {
    let removal = pack(&Entry::new(Vec::new(), harness.store.clock(HOME).clone()));
    for index in chunks {
        assert_eq!(harness.store.apply(HOME, &chunk(index), &removal, None).unwrap().held, KeyState::Absent);
    }
}

#[test]
fn scans_skip_internal_keys_from_any_prefix_and_cursor() {
    let mut harness = Harness::new(1);
    upload(&mut harness, 0..3, 1);
    let successor = [&INTERNAL_PREFIX[..15], &[INTERNAL_PREFIX[15] + 1]].concat();
    let visible = [&b"a"[..], &INTERNAL_PREFIX[..15], &successor, b"\xff\xff"].map(Bytes::copy_from_slice);
    for key in visible.iter().chain([&id().record_key()]) {
        put(&mut harness, key, 1, 0);
    }
    let bounds: Vec<Bytes> = (0..=chunk(1).len()).map(|length| chunk(1).slice(..length)).chain(visible.clone()).collect();
    for (prefix, after) in bounds.iter().flat_map(|prefix| bounds.iter().map(move |after| (prefix, after))) {
        let request =
            ScanAsk { operation: OperationId(1), partitions: vec![0, 1], prefix: prefix.clone(), after: after.clone(), limit: 2 };
        let (page, more) = harness.store.scan_page(&FolderAsk {
            scan: request.clone(),
            direction: Direction::Forward,
            delimiter: Bytes::new(),
            wall_ms: WALL_MS,
        });
        let expected: Vec<&Bytes> = visible.iter().filter(|key| key.starts_with(prefix) && *key > after).collect();
        assert!(page.iter().map(|listed| &listed.key[..]).eq(expected.iter().take(2).map(|key| &key[..])), "{request:?}");
        assert_eq!(more, expected.len() > 2, "{request:?}");

        let reverse = FolderAsk { scan: request, direction: Direction::Reverse, delimiter: Bytes::new(), wall_ms: WALL_MS };
        let expected = visible.iter().rev().filter(|key| key.starts_with(prefix) && (*key < after || after.is_empty()));
        let (page, _) = harness.store.scan_page(&reverse);
        assert!(page.iter().map(|listed| &listed.key[..]).eq(expected.take(2).map(|key| &key[..])), "{reverse:?}");
    }
    let list = |after: &[u8]| harness.store.list_internal(HOME, after, 3).into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    assert_eq!(list(b""), [0, 1, 2].map(chunk));
    assert_eq!(list(&chunk(2)), [id().record_key()]);
}

#[test]
fn counts_omit_internal_keys_while_unloaded_and_after_a_restart() {
    let mut harness = Harness::new(2);
    for key in [id().record_key(), Bytes::from_static(b"\xff\xff")] {
        put(&mut harness, &key, 1, WALL_MS);
    }
    upload(&mut harness, 0..3, SMALL_CHUNK);
    let assert_counts = |Harness { store, disk, .. }: &Harness| {
        let checked = check(disk).unwrap().holds.unwrap().keys;
        assert_eq!([store.keys(), store.expiring_keys(), store.partition_usage(HOME).keys, checked], [1; 4]);
        assert_eq!(store.internal_keys(HOME), 4);
    };
    assert_counts(&harness);
    harness.unload();
    harness.idle();
    assert!(!harness.store.is_loaded(HOME));
    assert_counts(&harness);
    harness.restart();
    assert_counts(&harness);
}

#[test]
fn a_download_evicts_nothing_even_if_its_chunks_exceed_the_cache() {
    let mut harness = Harness::new(3);
    put(&mut harness, &"small".into(), 10, 0);
    harness.store.read(HOME, b"small").unwrap();
    upload(&mut harness, 0..5, 2 * SMALL_CHUNK);
    for index in 0..5 {
        let (entry, _) = harness.with_reads(|store| store.read(HOME, &chunk(index))).unwrap();
        assert_eq!(entry.live()[0].value, vec![7; 2 * SMALL_CHUNK]);
    }
    assert!(harness.store.read(HOME, b"small").is_ok());
}

#[test]
fn a_cold_value_is_probed_and_deleted_without_a_read() {
    let mut harness = Harness::new(4);
    let [dot, other] = [0, 1].map(|index| put(&mut harness, &chunk(index), SMALL_CHUNK, 0));
    harness.run_until_idle();
    harness.restart();
    let (probed, _) = harness.store.read_only_dots(HOME, &chunk(0), Default::default()).unwrap();
    assert!(probed.dots().eq([dot]));
    let unrelated = pack(&Entry::new(Vec::new(), [other].into_iter().collect()));
    assert!(matches!(harness.store.apply(HOME, &chunk(0), &unrelated, None), Err(StoreError::Cold(_))));
    delete(&mut harness, 0..1);
    harness.run_until_idle();
    harness.restart();
    assert_eq!(harness.store.internal_keys(HOME), 1);
}

#[test]
fn the_index_tells_how_many_records_fit_a_response() {
    let mut harness = Harness::new(5);
    upload(&mut harness, 0..3, SMALL_CHUNK);
    let keys = [0, 99, 1, 2].map(chunk);
    assert_eq!([1, 4_000, 8_000, 12_000].map(|bytes| harness.store.count_fitting(HOME, &keys, bytes)), [0, 2, 3, 4]);
}

#[test]
fn segments_are_not_zero_filled_during_an_upload() {
    let mut harness = Harness::new(6);
    reopen_with_default_limits(&mut harness, SyncMode::Always);
    for (keys, bytes, expected) in [(0..6, OBJECT_CHUNK_BYTES as usize, false), (6..160, 64 << 10, true)] {
        let mut with_zeros = None;
        for index in keys {
            put(&mut harness, &chunk(index), bytes, 0);
            while let Some(job) = harness.store.take_log_write(0).or_else(|| harness.store.take_background_job(0, 0)) {
                if let DiskJob::Prepare(prepare) = &job {
                    with_zeros = Some(prepare.with_zeros);
                }
                harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
            }
        }
        assert_eq!(with_zeros, Some(expected));
    }
}

#[test]
fn an_idle_store_returns_the_space_of_an_object_below_the_garbage_threshold() {
    let mut harness = Harness::new(7);
    reopen_with_default_limits(&mut harness, SyncMode::Always);
    upload(&mut harness, 0..20, OBJECT_CHUNK_BYTES as usize);
    idle_for_a_minute(&mut harness);
    delete(&mut harness, 0..20);
    idle_for_a_minute(&mut harness);
    assert!(harness.disk.used() < 2 << 20, "{}", harness.disk.used());
}

#[test]
fn one_object_among_many_frees_its_segments_without_copying() {
    let mut harness = Harness::new(8);
    upload(&mut harness, 0..400, SMALL_CHUNK);
    let before = harness.store.log_bytes();
    delete(&mut harness, 100..130);
    idle_for_a_minute(&mut harness);
    assert!(harness.store.log_bytes() < before - 20 * SMALL_CHUNK as u64);
    assert_eq!(harness.store.compacted_bytes(), 0);
    assert_eq!(check(&harness.disk).unwrap().findings, []);
}

#[test]
fn deleting_an_object_frees_a_full_disk() {
    let (mut harness, capacity, mut chunks) = (Harness::new(9), 400_000, 0);
    harness.disk.set_capacity(capacity);
    while !harness.store.is_full() {
        put(&mut harness, &chunk(chunks), SMALL_CHUNK, 0);
        // A full store keeps checking for space, and is never idle.
        harness.work(100);
        chunks += 1;
    }
    delete(&mut harness, 0..chunks);
    idle_for_a_minute(&mut harness);
    assert!(!harness.store.is_full() && harness.disk.used() < capacity / 2, "{}", harness.disk.used());
}
