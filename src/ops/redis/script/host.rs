//! The threads and the memory that a frontend provides for scripts.

use super::{ScriptJob, ScriptOutcome};
use std::cell::Cell;
use std::pin::Pin;
use std::time::Duration;

/// The limits under which a block with scripts runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// Every block starts here, with too little time and memory to delay others for long.
    Light,
    /// A block that needs more starts over here, alone and with the full limits.
    Heavy,
}

/// Why a host has no outcome for a job.
#[derive(Debug)]
pub(crate) enum HostError {
    /// No thread or memory became free in time.
    Busy,
    /// The job has not ended in time.
    Stuck,
}

pub(crate) type HostFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, HostError>> + 'a>>;

/// Runs the scripts of one connection. Without a host they run inline, and deterministically.
pub(crate) trait Host {
    /// Runs a job on another thread.
    fn run(&self, job: ScriptJob) -> HostFuture<'_, ScriptOutcome>;

    /// Waits until the calling command may use the heavy lane. It must hold no locks, and call [`Host::end_heavy`] afterwards.
    fn begin_heavy(&self) -> HostFuture<'_, ()>;

    /// Records that the command has its reply, of this size.
    fn end_heavy(&self, result_bytes: usize);

    /// The room that is left for the results of a heavy block's scripts, in bytes.
    fn result_bytes_max(&self) -> usize;
}

/// Measures the work of a job. It is read about every microsecond.
pub(crate) trait Clock {
    /// The processor time since an arbitrary start, or `None` once nobody waits for the job.
    fn now(&self) -> Option<Duration>;
}

/// The clock of inline jobs, which advances with each reading.
#[derive(Default)]
pub(in crate::ops::redis) struct CountingClock(Cell<u64>);

impl Clock for CountingClock {
    fn now(&self) -> Option<Duration> {
        self.0.update(|readings| readings + 1);
        Some(Duration::from_micros(self.0.get()))
    }
}
