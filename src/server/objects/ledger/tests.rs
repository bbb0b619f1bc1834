//! Bounds, fairness and eviction.

use super::*;
use rand::{RngExt, SeedableRng};

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn ledger(bytes_max: usize) -> Ledger {
    Ledger { bytes_max, ..Ledger::default() }
}

fn open(ledger: &mut Ledger, direction: Direction, bytes: usize) -> DefaultKey {
    let id = ledger.open(direction, Arc::default());
    ledger.request(id, bytes);
    id
}

fn wait(stream: &mut Stream, duration: Duration) {
    let now = Instant::now();
    stream.begin_wait(now);
    stream.end_wait(now + duration);
}

#[test]
fn growing_uploads_stay_within_the_limit_and_all_finish() {
    for seed in 0..10 {
        let (mut rng, mut ledger) = (rand::rngs::ChaCha8Rng::seed_from_u64(seed), Ledger::new(4 * MIB));
        // Each with the size that it needs next, and its remaining chunks.
        let mut uploads: Vec<_> = (0..80).map(|_| (open(&mut ledger, Direction::Upload, 0), 0, 3)).collect();
        while !uploads.is_empty() {
            let runnable: Vec<usize> =
                (0..uploads.len()).filter(|i| ledger.streams[uploads[*i].0].bytes >= uploads[*i].1).collect();
            assert!(!runnable.is_empty(), "seed {seed} deadlocks");
            let index = runnable[rng.random_range(0..runnable.len())];
            let (id, bytes, chunks) = &mut uploads[index];
            wait(ledger.stream(*id), Duration::from_millis(rng.random_range(0..200)));
            if *bytes < MIB {
                *bytes = (2 * *bytes).max(STREAM_PIECE_BYTES);
                ledger.request(*id, *bytes);
            } else if *chunks > 0 {
                (*bytes, *chunks) = (STREAM_PIECE_BYTES, *chunks - 1);
                ledger.open_window(*id);
                ledger.release_to(*id, *bytes);
            } else {
                ledger.close(uploads.swap_remove(index).0);
            }
            assert!(ledger.load().1 <= 5 * MIB, "seed {seed} exceeds the limit by more than one buffer");
        }
        assert_eq!(ledger.load(), (0, 0));
    }
}

#[test]
fn pressure_evicts_downloads_then_the_most_stalled_uploads_but_no_steady_one() {
    let (mut ledger, mut now) = (ledger(4 * MIB), Instant::now());
    let [steady, paused, trickling] = [(); 3].map(|()| open(&mut ledger, Direction::Upload, MIB));
    let download = open(&mut ledger, Direction::Download, MIB);
    for (id, bytes) in [(steady, 10_000), (trickling, 1)].repeat(20) {
        wait(ledger.stream(id), SECOND);
        ledger.stream(id).record_progress(bytes);
    }
    wait(ledger.stream(paused), 5 * SECOND);
    wait(ledger.stream(download), SECOND);
    let order = [download, trickling, paused, steady];
    for id in order {
        ledger.stream(id).begin_wait(now);
    }
    for waiting in 0..6 {
        now += EVICTION_INTERVAL;
        ledger.evict(now);
        assert_eq!(order.map(|id| ledger.stream(id).is_evicted()), [waiting > 0, waiting > 1, waiting > 2, false]);
        open(&mut ledger, Direction::Upload, MIB);
    }
}

#[test]
fn slow_streams_leave_room_for_a_fast_one() {
    let mut ledger = ledger(4 * MIB);
    for _ in 0..10 {
        let slow = open(&mut ledger, Direction::Download, 0);
        wait(ledger.stream(slow), SECOND);
        ledger.request(slow, MIB);
    }
    let fast = open(&mut ledger, Direction::Download, MIB);
    assert_eq!((ledger.stream(fast).bytes(), ledger.bytes), (MIB, 4 * MIB));
}

#[test]
fn only_data_postpones_the_idle_timeout() {
    let (mut stream, now) = (Stream::default(), Instant::now());
    wait(&mut stream, IDLE_TIMEOUT - SECOND);
    stream.record_progress(0);
    assert_eq!(stream.begin_wait(now), now + SECOND);
    stream.record_progress(1);
    assert_eq!(stream.begin_wait(now), now + IDLE_TIMEOUT);
}

#[test]
fn windows_converge_on_equal_shares() {
    let mut ledger = Ledger { window_chunks_max: 6, ..Ledger::default() };
    let ids = [(); 2].map(|()| open(&mut ledger, Direction::Download, 0));
    assert_eq!([(); 5].map(|()| ids.map(|id| ledger.open_window(id))), [[6, 0], [5, 1], [4, 2], [3, 3], [3, 3]]);
}
