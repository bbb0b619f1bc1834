//! The time and randomness of the operating system, for the operations of a real client or peer.

use crate::ops::Runtime;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

pub struct SystemRuntime;

impl Runtime for SystemRuntime {
    fn wall_ms(&self) -> u64 {
        wall_ms()
    }

    fn monotonic(&self) -> Duration {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        START.elapsed()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(duration)
    }

    fn yield_now(&self) -> impl Future<Output = ()> {
        tokio::task::yield_now()
    }

    fn random_fraction(&self) -> f64 {
        rand::random()
    }
}

/// Unix time in milliseconds; 0 if the clock is set before 1970.
pub(crate) fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// The processor time of all threads of this process.
pub(crate) struct CpuTime {
    pub user_seconds: f64,
    pub system_seconds: f64,
}

impl CpuTime {
    /// `None` on systems without `/proc`.
    pub fn of_process() -> Option<CpuTime> {
        let text = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The parenthesised command name may contain spaces. User and system time are the 12th and 13th fields after it, in
        // hundredths of a second.
        let mut fields = text.rsplit_once(')')?.1.split_whitespace().skip(11);
        let user_seconds = fields.next()?.parse::<f64>().ok()? / 100.0;
        let system_seconds = fields.next()?.parse::<f64>().ok()? / 100.0;
        Some(CpuTime { user_seconds, system_seconds })
    }
}
