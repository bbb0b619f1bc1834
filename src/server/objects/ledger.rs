//! The policy that divides memory among streams. It has no clock and never waits.
//!
//! * A stream's *buffer* holds the chunk that it is exchanging with its client. Requests are granted oldest buffer first, so that
//!   chunks get finished. Slow streams together may grow to three quarters of the limit, which leaves room for fast ones.
//! * Uploads wait for memory while they hold some, so one at a time may exceed the limit to finish its chunk.
//! * While streams wait, slow downloads lose their chunk, and then the most stalled uploads are aborted.
//! * A stream's *window* holds further chunks in flight. Windows are optional, and are equal shares of a separate pool.

use crate::limits::{OBJECT_CHUNK_BYTES, OBJECT_WINDOW_CHUNKS, STREAM_IDLE_MS, STREAM_PIECE_BYTES};
use slotmap::{DefaultKey, SlotMap};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(super) const IDLE_TIMEOUT: Duration = Duration::from_millis(STREAM_IDLE_MS);
/// A stream is slow if its client takes this long over one chunk.
const SLOW_CHUNK: Duration = Duration::from_millis(500);
/// An upload counts as stalled once it is `LAG_MAX` behind this rate.
const BYTES_PER_SECOND_MIN: f64 = 8_192.0;
const LAG_MAX: Duration = Duration::from_secs(2);
/// Chunks in all windows. More would only wait in the backend.
const WINDOW_POOL_CHUNKS_MAX: usize = 4 * OBJECT_WINDOW_CHUNKS;
/// Every waiting stream asks for evictions; this bounds how often all streams are examined.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

/// In order of eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum Direction {
    #[default]
    Download,
    Upload,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    streams: SlotMap<DefaultKey, Stream>,
    /// The size of all buffers.
    bytes: usize,
    bytes_max: usize,
    /// By ticket, the streams that wait and their additional bytes.
    queue: BTreeMap<u64, (DefaultKey, usize)>,
    last_ticket: u64,
    overdrawn: Option<DefaultKey>,
    next_eviction: Option<Instant>,
    /// The open windows' sizes, in chunks.
    windows: BTreeMap<DefaultKey, usize>,
    window_chunks: usize,
    window_chunks_max: usize,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    direction: Direction,
    /// Notified of a grant or eviction.
    wake: Arc<Notify>,
    bytes: usize,
    /// Orders buffers by age.
    ticket: u64,
    is_evicted: bool,
    /// The start of the current wait for the client, which the durations below exclude.
    waiting_since: Option<Instant>,
    /// Time spent waiting for the client since its last progress.
    idle: Duration,
    /// The same since the buffer was started.
    chunk_time: Duration,
    /// The same, less the time that its progress would take at the minimum rate.
    lag: Duration,
    was_slow: bool,
}

impl Stream {
    /// Starts a wait for the client, and returns its deadline.
    pub fn begin_wait(&mut self, now: Instant) -> Instant {
        self.waiting_since = Some(now);
        now + IDLE_TIMEOUT.saturating_sub(self.idle)
    }

    pub fn end_wait(&mut self, now: Instant) {
        let waited = self.current_wait(now);
        self.waiting_since = None;
        self.idle += waited;
        self.chunk_time += waited;
        self.lag = (self.lag + waited).min(IDLE_TIMEOUT);
    }

    pub fn record_progress(&mut self, bytes: usize) {
        if bytes > 0 {
            self.idle = Duration::ZERO;
            self.lag = self.lag.saturating_sub(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN));
        }
    }

    /// Judged by this chunk and the previous one.
    pub fn is_slow(&self) -> bool {
        self.was_slow || self.chunk_time >= SLOW_CHUNK
    }

    pub fn is_evicted(&self) -> bool {
        self.is_evicted
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn current_wait(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// How far it is past the point at which it may be evicted.
    fn overdue(&self, now: Instant) -> Option<Duration> {
        self.waiting_since.filter(|_| self.bytes > 0 && !self.is_evicted)?;
        match self.direction {
            Direction::Download => (self.chunk_time + self.current_wait(now)).checked_sub(SLOW_CHUNK),
            Direction::Upload => (self.lag + self.current_wait(now)).checked_sub(LAG_MAX),
        }
    }
}

impl Ledger {
    pub fn new(bytes_max: usize) -> Ledger {
        let window_chunks_max = (bytes_max / 4 / OBJECT_CHUNK_BYTES as usize).min(WINDOW_POOL_CHUNKS_MAX);
        Ledger { bytes_max: bytes_max - window_chunks_max * OBJECT_CHUNK_BYTES as usize, window_chunks_max, ..Ledger::default() }
    }

    /// The number of streams, and the size of their buffers and windows.
    pub fn load(&self) -> (usize, usize) {
        (self.streams.len(), self.bytes + self.window_chunks * OBJECT_CHUNK_BYTES as usize)
    }

    pub fn open(&mut self, direction: Direction, wake: Arc<Notify>) -> DefaultKey {
        self.last_ticket += 1;
        self.streams.insert(Stream { direction, wake, ticket: self.last_ticket, ..Stream::default() })
    }

    pub fn close(&mut self, id: DefaultKey) {
        self.close_window(id);
        self.release_to(id, 0);
        self.streams.remove(id);
    }

    pub fn stream(&mut self, id: DefaultKey) -> &mut Stream {
        &mut self.streams[id]
    }

    /// Asks for a buffer to grow to this size, now or later.
    pub fn request(&mut self, id: DefaultKey, bytes: usize) {
        let stream = &self.streams[id];
        if bytes > stream.bytes {
            self.queue.insert(stream.ticket, (id, bytes - stream.bytes));
            self.grant_requests();
        }
    }

    /// Ends a buffer and any request for it. The next one starts with at most `bytes`.
    pub fn release_to(&mut self, id: DefaultKey, bytes: usize) {
        let stream = &mut self.streams[id];
        let released = stream.bytes.saturating_sub(bytes);
        self.bytes -= released;
        stream.bytes -= released;
        stream.is_evicted = false;
        stream.was_slow = std::mem::take(&mut stream.chunk_time) >= SLOW_CHUNK;
        self.last_ticket += 1;
        self.queue.remove(&std::mem::replace(&mut stream.ticket, self.last_ticket));
        self.overdrawn.take_if(|overdrawn| *overdrawn == id);
        self.grant_requests();
    }

    /// Tells stalled streams to release as much memory as others are waiting for.
    pub fn evict(&mut self, now: Instant) {
        if self.next_eviction.is_some_and(|next| now < next) {
            return;
        }
        self.next_eviction = Some(now + EVICTION_INTERVAL);
        let wanted: usize = self.queue.values().map(|(_, bytes)| bytes).sum();
        let mut freed = self.bytes_of(Stream::is_evicted);
        let mut stalled: Vec<&mut Stream> = self.streams.values_mut().filter(|stream| stream.overdue(now).is_some()).collect();
        stalled.sort_by_key(|stream| (stream.direction, Reverse(stream.overdue(now))));
        for stream in stalled {
            if freed >= wanted {
                break;
            }
            freed += stream.bytes;
            stream.is_evicted = true;
            stream.wake.notify_one();
        }
    }

    /// Moves a window towards its share, and returns its size. It shrinks by one chunk per call, which is how fast it empties.
    pub fn open_window(&mut self, id: DefaultKey) -> usize {
        let before = self.close_window(id);
        let share = (self.window_chunks_max / (self.windows.len() + 1)).min(OBJECT_WINDOW_CHUNKS);
        let chunks = share.min(self.window_chunks_max - self.window_chunks).max(before.saturating_sub(1));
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

    fn grant_requests(&mut self) {
        let (mut next, mut slow_bytes) = (0, None);
        while let Some((&ticket, &(id, bytes))) = self.queue.range(next..).next() {
            next = ticket + 1;
            if self.streams[id].is_slow() {
                let slow_bytes = slow_bytes.get_or_insert_with(|| self.bytes_of(Stream::is_slow));
                if *slow_bytes + bytes > self.bytes_max / 4 * 3 {
                    continue;
                }
                *slow_bytes += bytes;
            }
            if self.bytes + bytes > self.bytes_max {
                break;
            }
            self.grant(id);
        }
        // An upload keeps one piece between chunks. If it has that much already, it repays its overdraft in full.
        let mut waiting = self.queue.values().map(|(id, _)| *id);
        self.overdrawn = self.overdrawn.or_else(|| waiting.find(|id| self.streams[*id].bytes >= STREAM_PIECE_BYTES));
        if let Some(id) = self.overdrawn {
            self.grant(id);
        }
    }

    fn grant(&mut self, id: DefaultKey) {
        let stream = &mut self.streams[id];
        if let Some((_, bytes)) = self.queue.remove(&stream.ticket) {
            self.bytes += bytes;
            stream.bytes += bytes;
            stream.wake.notify_one();
        }
    }

    fn bytes_of(&self, select: fn(&Stream) -> bool) -> usize {
        self.streams.values().filter(|stream| select(stream)).map(Stream::bytes).sum()
    }
}

#[cfg(test)]
mod tests;
