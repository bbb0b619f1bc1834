//! Bounds, fairness and eviction.

use super::Direction::{Download, Upload};
use super::State::{Admitted, Evicted, Queued};
use super::*;

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn schedule(bytes_max: usize) -> Schedule {
    Schedule { bytes_max, lane_bytes_max: bytes_max, ..Schedule::default() }
}

fn wait(stream: &mut Stream, duration: Duration) {
    let now = Instant::now();
    stream.begin_wait(now);
    stream.end_wait(now + duration);
}

#[test]
fn streams_are_admitted_in_order_and_within_the_limit() {
    let mut schedule = schedule(4 * MIB);
    let [first, abandoned, large, small] = [3, 2, 2, 1].map(|size| schedule.open(Download, size * MIB, Arc::default()));
    schedule.close(abandoned);
    assert_eq!([first, large, small].map(|id| schedule.stream(id).state), [Admitted, Queued, Queued]);
    schedule.release(first, MIB);
    assert_eq!([large, small].map(|id| schedule.stream(id).state), [Admitted, Queued]);
    schedule.set_limit(0, 1);
    schedule.close(first);
    assert_eq!(schedule.load(), (2, 2 * MIB));
    schedule.close(large);
    assert_eq!(schedule.load(), (1, MIB));
}

#[test]
fn newcomers_evict_the_worst_laggards_but_no_steady_stream() {
    let (mut schedule, mut now) = (schedule(3 * MIB), Instant::now());
    let ids = [50 << 10, 8 << 10, 0].map(|bytes_per_second| {
        let id = schedule.open(Download, MIB, Arc::default());
        let stream = schedule.stream(id);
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
        schedule.evict(now);
        assert_eq!(ids.map(|id| schedule.stream(id).state == Evicted), [false, waiting > 1, waiting > 0]);
        schedule.open(Download, MIB, Arc::default());
    }
}

#[test]
fn a_backlog_in_one_direction_leaves_a_share_to_the_other() {
    for (busy, other) in [(Download, Upload), (Upload, Download)] {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        schedule.set_limit(MIB, 1);
        let backlog = [(); 400].map(|()| schedule.open(busy, MIB / 16, Arc::default()));
        let late = [(); 5].map(|()| schedule.open(other, MIB / 16, Arc::default()));
        assert_eq!(late.map(|id| schedule.stream(id).state), [Admitted, Admitted, Admitted, Admitted, Queued]);
        schedule.close(late[4]);
        // The backlog could not use this stream's memory.
        schedule.stream(late[0]).begin_wait(now);
        schedule.evict(now + LAG_MAX);
        assert_eq!([late[0], backlog[11], backlog[12]].map(|id| schedule.stream(id).state), [Admitted, Admitted, Queued]);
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
    let mut schedule = Schedule { window_chunks_max: 6, share_max: OBJECT_WINDOW_CHUNKS, ..Schedule::default() };
    let ids = [(); 2].map(|()| schedule.open(Download, 0, Arc::default()));
    assert_eq!([(); 5].map(|()| ids.map(|id| schedule.open_window(id))), [[6, 0], [5, 1], [4, 2], [3, 3], [3, 3]]);
}

#[test]
fn a_newcomer_overtakes_a_backlog_of_stalled_streams() {
    let (mut schedule, now) = (schedule(MIB), Instant::now());
    let ids = [(); 100].map(|()| schedule.open(Download, MIB, Arc::default()));
    schedule.stream(ids[0]).begin_wait(now);
    schedule.evict(now + LAG_MAX);
    schedule.close(ids[0]);
    assert_eq!(schedule.stream(ids[99]).state, Admitted);
}

#[test]
fn a_window_follows_the_round_trip_within_the_memory_limit() {
    let window = |bytes, factor| {
        let mut schedule = Schedule::default();
        schedule.set_limit(bytes, factor);
        let id = schedule.open(Direction::Upload, 1, Arc::default());
        schedule.open_window(id)
    };
    assert_eq!([window(1 << 30, 1), window(1 << 30, 7), window(32 << 20, 7)], [OBJECT_WINDOW_CHUNKS, 7 * OBJECT_WINDOW_CHUNKS, 16]);
}

#[test]
fn a_paused_download_lasts_until_another_waits() {
    let mut schedule = schedule(MIB);
    let paused = schedule.open(Download, MIB, Arc::default());
    let now = Instant::now();
    let later = now + 20 * IDLE_TIMEOUT;

    assert!(schedule.stream(paused).begin_wait(now) > later);
    schedule.evict(later);
    assert_eq!(schedule.stream(paused).state, Admitted);

    schedule.open(Download, MIB, Arc::default());
    schedule.evict(later + SECOND);
    assert_eq!(schedule.stream(paused).state, Evicted);
}
