//! The policy that divides memory among streams. It has no clock and never waits.
//!
//! * Uploads are admitted in order of arrival, and so are downloads, with all the memory that they need. None waits for memory while
//!   it holds some. Each direction leaves a share to the other, since its streams can last for hours.
//! * While streams wait, those whose clients lag the most are evicted, which ends them. Their memory goes to the newest
//!   streams, which thus do not wait for a whole backlog of stalled ones to take their turns.
//! * A stream's *window* holds further chunks in flight. Windows are optional, and are equal shares of a separate pool.

use crate::limits::{OBJECT_CHUNK_BYTES, OBJECT_WINDOW_CHUNKS, STREAM_IDLE_MS};
use slotmap::{DefaultKey, SlotMap};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(super) const IDLE_TIMEOUT: Duration = Duration::from_millis(STREAM_IDLE_MS);
/// Players and pagers pause, and TCP shows a slow reader's progress only in large steps. Eviction protects the memory, so this
/// merely bounds how long a forgotten client keeps a deleted object on disk.
pub(crate) const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A stream times out once it is its idle timeout behind this rate.
const LIVE_BYTES_PER_SECOND: f64 = 1_024.0;
/// A stream may be evicted once it is `LAG_MAX` behind this rate.
const STEADY_BYTES_PER_SECOND: f64 = 32_768.0;
const LAG_MAX: Duration = Duration::from_secs(5);
/// Chunks in all windows within one site. More would only wait in the backend.
const WINDOW_POOL_CHUNKS_MAX: usize = 4 * OBJECT_WINDOW_CHUNKS;
/// One direction leaves 1/n of the memory to the other.
const RESERVED_SHARE: usize = 4;
/// Every waiting stream asks for evictions; this bounds how often all streams are examined.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Schedule {
    streams: SlotMap<DefaultKey, Stream>,
    /// Indexed by [`Direction`].
    lanes: [Lane; 2],
    /// The limit for all admitted streams, without their windows.
    bytes_max: usize,
    /// The limit for the admitted streams of one direction.
    lane_bytes_max: usize,
    /// When a stream last gave up waiting.
    pub refused_at: Option<Instant>,
    next_eviction: Option<Instant>,
    /// The open windows' sizes, in chunks.
    windows: BTreeMap<DefaultKey, usize>,
    window_chunks: usize,
    window_chunks_max: usize,
    /// The largest share of one window.
    share_max: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Direction {
    #[default]
    Upload,
    Download,
}

/// The streams of one direction.
#[derive(Debug, Default)]
struct Lane {
    /// The memory of the admitted ones, without their windows.
    bytes: usize,
    queue: VecDeque<DefaultKey>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum State {
    #[default]
    Queued,
    Admitted,
    /// The stream must end, and holds its memory until then.
    Evicted,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    state: State,
    direction: Direction,
    /// Notified when the state changes.
    wake: Arc<Notify>,
    bytes: usize,
    /// The start of the current wait for the client, which the durations below exclude.
    waiting_since: Option<Instant>,
    /// Time spent waiting for the client, less the time that its data would take at the live rate. A burst earns no credit.
    idle: Duration,
    /// Time spent waiting for the client, less the time that its data would take at the steady rate.
    lag: Duration,
}

impl Stream {
    /// Starts a wait for the client, and returns its deadline.
    pub fn begin_wait(&mut self, now: Instant) -> Instant {
        self.waiting_since = Some(now);
        let timeout = match self.direction {
            Direction::Upload => IDLE_TIMEOUT,
            Direction::Download => DOWNLOAD_IDLE_TIMEOUT,
        };
        now + timeout.saturating_sub(self.idle)
    }

    pub fn end_wait(&mut self, now: Instant) {
        let waited = self.current_wait(now);
        self.waiting_since = None;
        self.idle += waited;
        self.lag = (self.lag + waited).min(IDLE_TIMEOUT);
    }

    pub fn record_progress(&mut self, bytes: usize) {
        self.idle = self.idle.saturating_sub(Duration::from_secs_f64(bytes as f64 / LIVE_BYTES_PER_SECOND));
        self.lag = self.lag.saturating_sub(Duration::from_secs_f64(bytes as f64 / STEADY_BYTES_PER_SECOND));
    }

    /// Postpones the timeout, but not eviction.
    pub fn keep_alive(&mut self) {
        self.idle = Duration::ZERO;
    }

    pub fn state(&self) -> State {
        self.state
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.wake.notify_one();
    }

    fn current_wait(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// How far it is past the point at which it may be evicted.
    fn overdue(&self, now: Instant) -> Option<Duration> {
        if self.waiting_since.is_none() || self.state != State::Admitted {
            return None;
        }
        (self.lag + self.current_wait(now)).checked_sub(LAG_MAX)
    }
}

impl Schedule {
    /// Sets the memory for streams and windows, and how many times their usual size windows may be. Admitted streams keep theirs.
    pub fn set_limit(&mut self, bytes: usize, window_factor: usize) {
        self.share_max = window_factor * OBJECT_WINDOW_CHUNKS;
        self.window_chunks_max = (bytes / 4 / OBJECT_CHUNK_BYTES as usize).min(window_factor * WINDOW_POOL_CHUNKS_MAX);
        self.bytes_max = bytes - self.window_chunks_max * OBJECT_CHUNK_BYTES as usize;
        self.lane_bytes_max = self.bytes_max - self.bytes_max / RESERVED_SHARE;
        self.admit();
    }

    /// The number of streams, and the size of their buffers and windows.
    pub fn load(&self) -> (usize, usize) {
        (self.streams.len(), self.admitted_bytes() + self.window_chunks * OBJECT_CHUNK_BYTES as usize)
    }

    /// Queues a stream that needs this much memory.
    pub fn open(&mut self, direction: Direction, bytes: usize, wake: Arc<Notify>) -> DefaultKey {
        let id = self.streams.insert(Stream { direction, bytes, wake, ..Stream::default() });
        self.lanes[direction as usize].queue.push_back(id);
        self.admit();
        id
    }

    pub fn close(&mut self, id: DefaultKey) {
        self.close_window(id);
        let Some(Stream { state, direction, bytes, .. }) = self.streams.remove(id) else { return };
        let lane = &mut self.lanes[direction as usize];
        match state {
            State::Queued => lane.queue.retain(|queued| *queued != id),
            State::Admitted => lane.bytes -= bytes,
            State::Evicted => {
                lane.bytes -= bytes;
                for lane in &mut self.lanes {
                    lane.queue.rotate_right(lane.queue.len().min(1));
                }
            }
        }
        self.admit();
    }

    pub fn stream(&mut self, id: DefaultKey) -> &mut Stream {
        &mut self.streams[id]
    }

    /// Takes back a part of an admitted stream's memory for good.
    pub fn release(&mut self, id: DefaultKey, bytes: usize) {
        self.streams[id].bytes -= bytes;
        self.lanes[self.streams[id].direction as usize].bytes -= bytes;
        self.admit();
    }

    /// Evicts the worst laggards, until the queued streams would fit.
    pub fn evict(&mut self, now: Instant) {
        if self.next_eviction.is_some_and(|next| now < next) {
            return;
        }
        self.next_eviction = Some(now + EVICTION_INTERVAL);

        let mut wanted = [0; 2];
        for stream in self.streams.values().filter(|stream| stream.state != State::Evicted) {
            wanted[stream.direction as usize] += stream.bytes;
        }

        let mut laggards: Vec<&mut Stream> = self.streams.values_mut().filter(|stream| stream.overdue(now).is_some()).collect();
        laggards.sort_by_key(|stream| Reverse(stream.overdue(now)));
        for stream in laggards {
            let total: usize = wanted.iter().map(|bytes| self.lane_bytes_max.min(*bytes)).sum();
            let lane = &mut wanted[stream.direction as usize];
            if total > self.bytes_max || *lane > self.lane_bytes_max {
                *lane -= stream.bytes;
                stream.enter(State::Evicted);
            }
        }
    }

    /// Moves a window towards its share, and returns its size. It shrinks by one chunk per call, which is how fast it empties.
    pub fn open_window(&mut self, id: DefaultKey) -> usize {
        let before = self.close_window(id);
        let share = (self.window_chunks_max / (self.windows.len() + 1)).min(self.share_max);
        let chunks = share.min(self.window_chunks_max.saturating_sub(self.window_chunks)).max(before.saturating_sub(1));
        self.windows.insert(id, chunks);
        self.window_chunks += chunks;
        chunks
    }

    /// Returns the size that the window had.
    pub fn close_window(&mut self, id: DefaultKey) -> usize {
        let chunks = self.windows.remove(&id).unwrap_or_default();
        self.window_chunks -= chunks;
        chunks
    }

    fn admitted_bytes(&self) -> usize {
        self.lanes[0].bytes + self.lanes[1].bytes
    }

    /// One stream in each direction can run under any limit.
    fn admit(&mut self) {
        let mut total = self.admitted_bytes();
        for Lane { bytes, queue } in &mut self.lanes {
            while let Some(id) = queue.pop_front_if(|id| {
                let needed = self.streams[*id].bytes;
                *bytes == 0 || (total + needed <= self.bytes_max && *bytes + needed <= self.lane_bytes_max)
            }) {
                let stream = &mut self.streams[id];
                *bytes += stream.bytes;
                total += stream.bytes;
                stream.enter(State::Admitted);
            }
        }
    }
}

#[cfg(test)]
mod tests;
