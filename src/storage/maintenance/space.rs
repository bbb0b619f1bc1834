//! Disk space monitoring and disk-full handling.
//!
//! A log-structured store needs space to free space: a delete is a record, and compaction copies before it frees. The disk
//! therefore counts as full while a reserve for those two remains:
//!
//! | Free space | Available operations |
//! |---|---|
//! | above the reserve | all |
//! | below it | reads; deletes, which still get new log segments; any compaction that frees space |
//! | too little for compaction | the same, but deletes only until the last log segment fills |
//!
//! Free space is measured after each new or deleted segment, and every second while the disk is full. A disk that does not report free space
//! counts as full when a write fails for lack of it.

use crate::limits::LOG_PENDING_BYTES_FULL;
use crate::storage::log::writer::Log;

/// Disk space state.
#[derive(Debug)]
pub(in crate::storage) struct DiskSpace {
    /// True if only the reserve for deletes and compaction remains.
    is_low: bool,
    /// Free bytes above the reserve at the last measurement, if the disk reports them.
    available: Option<u64>,
    /// The sum of `available` and the size of all segments at the last measurement.
    capacity: Option<u64>,
    /// Forces a measurement.
    is_due: bool,
    is_measuring: bool,
    /// The next measurement while space is scarce, in monotonic milliseconds.
    next_ms: u64,
    /// Bytes that may be queued on a full disk before writes from other peers are rejected.
    waiting_bytes_max: usize,
}

impl Default for DiskSpace {
    fn default() -> DiskSpace {
        DiskSpace {
            is_low: false,
            available: None,
            capacity: None,
            is_due: true,
            is_measuring: false,
            next_ms: 0,
            waiting_bytes_max: LOG_PENDING_BYTES_FULL,
        }
    }
}

/// Interval between measurements while the disk is full.
const MEASURE_MS: u64 = 1_000;

impl DiskSpace {
    /// Returns true if a measurement is due, which the caller must then issue.
    pub fn take_measurement(&mut self, log: &Log, monotonic_ms: u64) -> bool {
        let is_due = self.is_due || self.next_measurement(log).is_some_and(|next_ms| next_ms <= monotonic_ms);
        if !is_due || self.is_measuring || !log.is_running() {
            return false;
        }

        self.is_due = false;
        self.is_measuring = true;
        self.next_ms = monotonic_ms + MEASURE_MS;
        true
    }

    /// The timer deadline for the next measurement, in monotonic milliseconds.
    pub fn next_measurement(&self, log: &Log) -> Option<u64> {
        (self.is_low && !self.is_measuring && log.is_running()).then_some(self.next_ms)
    }

    /// Makes a measurement due.
    pub fn invalidate(&mut self) {
        self.is_due = true;
    }

    /// Handles a measurement of `free` bytes, beside `used` bytes of segments.
    pub fn on_measured(&mut self, free: u64, used: u64, reserved: u64, segment_bytes: u64) {
        // Hysteresis: leaving the full state requires space for one more log segment.
        let more = if self.is_low { segment_bytes } else { 0 };
        self.is_measuring = false;
        self.is_low = free < reserved + more;
        self.available = (free != u64::MAX).then(|| free.saturating_sub(reserved));
        self.capacity = (free != u64::MAX).then(|| free.saturating_add(used).saturating_sub(reserved));
    }

    /// The size of all segments at which the disk counts as full, if known.
    pub fn capacity(&self) -> Option<u64> {
        self.capacity
    }

    /// Bytes that can be written before the disk counts as full, if known.
    pub fn available(&self, log: &Log) -> Option<u64> {
        if self.is_full(log) { Some(0) } else { self.available }
    }

    pub fn is_full(&self, log: &Log) -> bool {
        self.is_low || log.is_full()
    }

    /// True if the write queue has reached its limit for a full disk.
    pub fn is_queue_full(&self, log: &Log) -> bool {
        log.pending_bytes() >= self.waiting_bytes_max
    }

    pub fn set_waiting_bytes_max(&mut self, bytes: usize) {
        self.waiting_bytes_max = bytes;
    }
}
