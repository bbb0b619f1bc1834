//! The counts and durations of commands, for `INFO commandstats`.

use super::frontend::add;
use crate::ops::redis::Command;
use crate::server::LocalClient;
use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The totals of a listener, by the name of the command.
pub(super) struct CommandStats(HashMap<&'static str, Totals>);

#[derive(Default)]
struct Totals {
    calls: AtomicU64,
    /// From dispatch to reply, including the waits for other peers and the disk.
    microseconds: AtomicU64,
    /// Errors without any effect, which are no calls.
    rejected: AtomicU64,
    failed: AtomicU64,
}

impl CommandStats {
    pub fn new() -> CommandStats {
        CommandStats(Command::<LocalClient>::names().map(|name| (name, Totals::default())).collect())
    }

    /// Counts calls that have each taken this long.
    #[inline]
    pub fn count(&self, name: &str, calls: u64, failed: u64, took: Duration) {
        let totals = &self.0[name];
        add(&totals.calls, calls);
        add(&totals.microseconds, calls * took.as_micros() as u64);
        add(&totals.failed, failed);
    }

    pub fn count_rejected(&self, name: &str) {
        add(&self.0[name].rejected, 1);
    }

    /// The name and value of a line for each command that has been used.
    pub fn lines(&self) -> Vec<(String, String)> {
        let line = |name: &str| {
            let totals = &self.0[name];
            let [calls, usec, rejected, failed] =
                [&totals.calls, &totals.microseconds, &totals.rejected, &totals.failed].map(|count| count.load(Relaxed));
            let mean = usec as f64 / calls.max(1) as f64;

            let value =
                format!("calls={calls},usec={usec},usec_per_call={mean:.2},rejected_calls={rejected},failed_calls={failed}");
            (calls + rejected > 0).then(|| (format!("cmdstat_{name}"), value))
        };
        Command::<LocalClient>::names().filter_map(line).collect()
    }
}
