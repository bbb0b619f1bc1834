//! Counters and operator alarms for the status report.

use super::Now;
use crate::message::RequestCounts;

/// Alarms shown in the status. Older ones remain in the log.
const ALARMS_MAX: usize = 32;

/// Counters and alarms since startup.
#[derive(Debug)]
pub(super) struct Stats {
    counts: RequestCounts,
    /// The last sample for `has_clients`: its time (monotonic milliseconds), the request count and the result.
    sample: (u64, u64, bool),
    transactions: u64,
    backup_reads: u64,
    read_repairs: u64,
    /// Number of reads served with the help of fallback nodes.
    fallback_reads: u64,
    started_ms: u64,
    /// Operator alarms, kept until the process exits.
    alarms: Vec<String>,
    /// Unlike those, it ends with its cause.
    pub frontend_alarm: Option<String>,
    /// True if the driver has recently refused an upload or download for lack of memory.
    pub is_refusing_streams: bool,
}

impl Stats {
    pub fn new(now: Now) -> Stats {
        Stats {
            counts: RequestCounts::default(),
            sample: (now.monotonic_ms, 0, false),
            transactions: 0,
            backup_reads: 0,
            read_repairs: 0,
            fallback_reads: 0,
            started_ms: now.monotonic_ms,
            alarms: Vec::new(),
            frontend_alarm: None,
            is_refusing_streams: false,
        }
    }

    pub fn counts(&self) -> RequestCounts {
        self.counts
    }

    #[inline]
    pub fn counts_mut(&mut self) -> &mut RequestCounts {
        &mut self.counts
    }

    pub fn count_transaction(&mut self) {
        self.transactions += 1;
    }

    /// Marks the last read as one of a backup.
    pub fn count_backup_read(&mut self) {
        self.backup_reads += 1;
    }

    /// True if this peer coordinated more than a trickle of requests between the last two samples, which this call takes. Backups
    /// and scans do not count.
    pub fn has_clients(&mut self, now: Now) -> bool {
        const SAMPLE_MS: u64 = 250;
        const REQUESTS_PER_SECOND_MIN: u64 = 20;

        let RequestCounts { puts, removes, updates, gets, .. } = self.counts;
        let requests = puts + removes + updates + gets + self.transactions - self.backup_reads;
        let (sampled_ms, sampled_requests, had_clients) = self.sample;
        let elapsed_ms = now.monotonic_ms.saturating_sub(sampled_ms);
        if elapsed_ms < SAMPLE_MS {
            return had_clients;
        }

        let has_clients = requests - sampled_requests >= elapsed_ms * REQUESTS_PER_SECOND_MIN / 1_000;
        self.sample = (now.monotonic_ms, requests, has_clients);
        has_clients
    }

    /// Counts the read repairs of a finished quorum read, and whether it used fallback nodes.
    pub fn record_read(&mut self, stale_replicas: usize, used_fallback: bool) {
        self.read_repairs += stale_replicas as u64;
        self.fallback_reads += u64::from(used_fallback);
    }

    pub fn read_repairs(&self) -> u64 {
        self.read_repairs
    }

    pub fn fallback_reads(&self) -> u64 {
        self.fallback_reads
    }

    pub fn uptime_ms(&self, now: Now) -> u64 {
        now.monotonic_ms.saturating_sub(self.started_ms)
    }

    pub fn alarms(&self) -> &[String] {
        &self.alarms
    }

    /// Logs an alarm once and shows it in the status until the process ends or newer alarms displace it.
    pub fn alarm(&mut self, text: String) {
        if !self.alarms.contains(&text) {
            if self.alarms.len() == ALARMS_MAX {
                self.alarms.remove(0);
            }
            tracing::error!("{text}");
            self.alarms.push(text);
        }
    }

    /// Raises an alarm, or replaces an existing one with the prefix `prefix`. A replacement is not logged.
    pub fn replace_alarm(&mut self, prefix: &str, text: String) {
        match self.alarms.iter_mut().find(|alarm| alarm.starts_with(prefix)) {
            Some(alarm) => *alarm = text,
            None => self.alarm(text),
        }
    }
}
