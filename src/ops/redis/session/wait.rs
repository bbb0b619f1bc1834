//! WAIT. A write has its quorum before its reply, and later acknowledgements are not tracked, so there is nothing to wait for.

use super::command::Command;
use super::dispatch::{Session, Step};
use super::queue::KeyAccess;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::listener::Listener;
use crate::ops::redis::response::Response;
use bytes::Bytes;
use std::sync::atomic::Ordering;

/// The writes that a WAIT covers: all since the previous one, or the same again if there have been none.
pub(super) struct AwaitedWrites {
    /// The listener's count before the first of them.
    earlier_sloppy_writes: u64,
    /// True if the next write is the first of a new series.
    has_waited: bool,
}

impl AwaitedWrites {
    pub fn new(listener: &Listener) -> AwaitedWrites {
        AwaitedWrites { earlier_sloppy_writes: sloppy_writes(listener), has_waited: true }
    }
}

fn sloppy_writes(listener: &Listener) -> u64 {
    listener.reads.sloppy_writes.load(Ordering::Relaxed)
}

impl<B: RedisBackend> Session<B> {
    #[inline]
    pub(super) fn note_for_wait(&mut self, command: &Command<B>) {
        if self.awaited_writes.has_waited && command.may_write() {
            self.awaited_writes = AwaitedWrites { has_waited: false, ..AwaitedWrites::new(&self.db.listener) };
        }
    }

    /// `WAIT numreplicas timeout`. As in Redis, the count leaves out one copy, which would be the master's.
    pub(crate) fn wait(&mut self, args: &[Bytes]) -> Result<Step, Response> {
        parse_integer(&args[1])?;
        if parse_integer(&args[2]).map_err(|_| Response::error("timeout is not an integer or out of range"))? < 0 {
            return Err(Response::error("timeout is negative"));
        }

        let db = self.db.clone();
        let earlier_sloppy_writes = self.awaited_writes.earlier_sloppy_writes;
        self.awaited_writes.has_waited = true;

        let count = async move {
            let replicas = db.acknowledging_replicas().await.unwrap_or(0);

            // Connections share writes, so any of these may be this one's. A fallback node is no replica.
            let is_known = sloppy_writes(&db.listener) == earlier_sloppy_writes;
            Ok(Response::count(if is_known { replicas.saturating_sub(1) } else { 0 }))
        };
        Ok(Step::Async(Box::pin(count), KeyAccess::All { writes: false }))
    }
}
