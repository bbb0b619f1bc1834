//! The counts and durations of commands, for `INFO commandstats`.
//!
//! A pipeline tends to repeat a command, so consecutive ones of a batch are recorded together.

use super::frontend::add;
use crate::ops::redis::Command;
use crate::server::LocalClient;
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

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

/// The commands whose replies a connection has yet to send, in order.
#[derive(Default)]
pub(super) struct Unanswered {
    streaks: VecDeque<Streak>,
    /// True if the last streak belongs to the current batch.
    is_open: bool,
}

struct Streak {
    /// `None` for responses that do not count.
    name: Option<&'static str>,
    started: Instant,
    calls: u64,
    answered: u64,
    failed: u64,
}

impl CommandStats {
    pub fn new() -> CommandStats {
        CommandStats(Command::<LocalClient>::names().map(|name| (name, Totals::default())).collect())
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

impl Unanswered {
    #[inline]
    pub fn push(&mut self, name: Option<&'static str>) {
        let open = if self.is_open { self.streaks.back_mut() } else { None };
        match open {
            Some(last) if last.name == name => last.calls += 1,
            _ => {
                let started = open.map_or_else(Instant::now, |last| last.started);
                self.streaks.push_back(Streak { name, started, calls: 1, answered: 0, failed: 0 });
            }
        }
        self.is_open = true;
    }

    pub fn end_batch(&mut self) {
        self.is_open = false;
    }

    #[inline]
    pub fn on_reply(&mut self, is_error: bool, stats: &CommandStats) {
        let Some(oldest) = self.streaks.front_mut() else { return };
        oldest.answered += 1;
        oldest.failed += u64::from(is_error);

        if let Some(Streak { name: Some(name), started, calls, failed, .. }) =
            self.streaks.pop_front_if(|oldest| oldest.answered == oldest.calls)
        {
            let totals = &stats.0[name];
            add(&totals.calls, calls);
            add(&totals.microseconds, calls * started.elapsed().as_micros() as u64);
            add(&totals.failed, failed);
        }
    }
}
