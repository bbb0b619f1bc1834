//! Bounds, fairness and eviction.

use super::Direction::{Download, Upload};
use super::State::{Admitted, Evicted, Queued};
use super::*;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn ledger(bytes_max: usize) -> Ledger {
    Ledger { bytes_max, lane_bytes_max: bytes_max, ..Ledger::default() }
}

fn wait(stream: &mut Stream, duration: Duration) {
    let now = Instant::now();
    stream.begin_wait(now);
    stream.end_wait(now + duration);
}

#[test]
fn streams_are_admitted_in_order_and_within_the_limit() {
    let mut ledger = ledger(4 * MIB);
    let [first, abandoned, large, small] = [3, 2, 2, 1].map(|size| ledger.open(Download, size * MIB, Arc::default()));
    ledger.close(abandoned);
    assert_eq!([first, large, small].map(|id| ledger.stream(id).state), [Admitted, Queued, Queued]);
    ledger.release(first, MIB);
    assert_eq!([large, small].map(|id| ledger.stream(id).state), [Admitted, Queued]);
    ledger.set_limit(0, 1);
    ledger.close(first);
    assert_eq!(ledger.load(), (2, 2 * MIB));
    ledger.close(large);
    assert_eq!(ledger.load(), (1, MIB));
}

#[test]
fn newcomers_evict_the_worst_laggards_but_no_steady_stream() {
    let (mut ledger, mut now) = (ledger(3 * MIB), Instant::now());
    let ids = [50 << 10, 8 << 10, 0].map(|bytes_per_second| {
        let id = ledger.open(Download, MIB, Arc::default());
        let stream = ledger.stream(id);
        stream.record_progress(513 << 10);
        for _ in 0..10 {
            wait(stream, SECOND);
            stream.record_progress(bytes_per_second);
            stream.keep_alive();
        }
        stream.begin_wait(now);
        id
    });
    for waiting in 0..5 {
        now += EVICTION_INTERVAL;
        ledger.evict(now);
        assert_eq!(ids.map(|id| ledger.stream(id).state == Evicted), [false, waiting > 1, waiting > 0]);
        ledger.open(Download, MIB, Arc::default());
    }
}

#[test]
fn a_backlog_in_one_direction_leaves_a_share_to_the_other() {
    for (busy, other) in [(Download, Upload), (Upload, Download)] {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.set_limit(MIB, 1);
        let backlog = [(); 400].map(|()| ledger.open(busy, MIB / 16, Arc::default()));
        let late = [(); 5].map(|()| ledger.open(other, MIB / 16, Arc::default()));
        assert_eq!(late.map(|id| ledger.stream(id).state), [Admitted, Admitted, Admitted, Admitted, Queued]);
        ledger.close(late[4]);
        // The backlog could not use this stream's memory.
        ledger.stream(late[0]).begin_wait(now);
        ledger.evict(now + LAG_MAX);
        assert_eq!([late[0], backlog[11], backlog[12]].map(|id| ledger.stream(id).state), [Admitted, Admitted, Queued]);
    }
}

#[test]
fn a_trickle_times_out_unless_it_is_kept_alive() {
    let (mut stream, now) = (Stream::default(), Instant::now());
    wait(&mut stream, IDLE_TIMEOUT - SECOND);
    stream.record_progress(1);
    assert!(stream.begin_wait(now) < now + 2 * SECOND);
    stream.record_progress(10 << 10);
    assert!(stream.begin_wait(now) > now + 10 * SECOND);
    stream.keep_alive();
    assert_eq!(stream.begin_wait(now), now + IDLE_TIMEOUT);
}

#[test]
fn windows_converge_on_equal_shares() {
    let mut ledger = Ledger { window_chunks_max: 6, share_max: OBJECT_WINDOW_CHUNKS, ..Ledger::default() };
    let ids = [(); 2].map(|()| ledger.open(Download, 0, Arc::default()));
    assert_eq!([(); 5].map(|()| ids.map(|id| ledger.open_window(id))), [[6, 0], [5, 1], [4, 2], [3, 3], [3, 3]]);
}

#[test]
fn a_newcomer_overtakes_a_backlog_of_stalled_streams() {
    let (mut ledger, now) = (ledger(MIB), Instant::now());
    let ids = [(); 100].map(|()| ledger.open(Download, MIB, Arc::default()));
    ledger.stream(ids[0]).begin_wait(now);
    ledger.evict(now + LAG_MAX);
    ledger.close(ids[0]);
    assert_eq!(ledger.stream(ids[99]).state, Admitted);
}

#[test]
fn a_window_follows_the_round_trip_within_the_memory_limit() {
    let window = |bytes, factor| {
        let mut ledger = Ledger::default();
        ledger.set_limit(bytes, factor);
        let id = ledger.open(Direction::Upload, 1, Arc::default());
        ledger.open_window(id)
    };
    assert_eq!([window(1 << 30, 1), window(1 << 30, 7), window(32 << 20, 7)], [OBJECT_WINDOW_CHUNKS, 7 * OBJECT_WINDOW_CHUNKS, 16]);
}

#[test]
fn a_paused_download_lasts_until_another_waits() {
    let mut ledger = ledger(MIB);
    let paused = ledger.open(Download, MIB, Arc::default());
    let now = Instant::now();
    let later = now + 20 * IDLE_TIMEOUT;

    assert!(ledger.stream(paused).begin_wait(now) > later);
    ledger.evict(later);
    assert_eq!(ledger.stream(paused).state, Admitted);

    ledger.open(Download, MIB, Arc::default());
    ledger.evict(later + SECOND);
    assert_eq!(ledger.stream(paused).state, Evicted);
}
