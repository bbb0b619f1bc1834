//! WAIT and WAITAOF. A write has its quorum before its reply, and later acknowledgements are not tracked, so both answer at once.

use super::dispatch::{Session, Step};
use super::key_access::KeyAccess;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::listener::Listener;
use crate::ops::redis::response::Response;
use crate::ops::redis::table::command::Command;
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
        check_timeout(&args[2])?;

        let copies = self.count_copies();
        let reply = async move { Ok(Response::count(copies.await.saturating_sub(1))) };
        Ok(Step::Async(Box::pin(reply), KeyAccess::All { writes: false }))
    }

    /// `WAITAOF numlocal numreplicas timeout`. One synced copy counts as the local one, whichever peer has it.
    pub(crate) fn waitaof(&mut self, args: &[Bytes], syncs_writes: impl Future<Output = bool> + 'static) -> Result<Step, Response> {
        let needs_local = match parse_integer(&args[1])? {
            0 => false,
            1 => true,
            _ => return Err(Response::error("value is out of range, must be 0 or 1")),
        };
        if !matches!(parse_integer(&args[2]), Ok(0..)) {
            return Err(Response::error("value is out of range, must be positive"));
        }
        check_timeout(&args[3])?;

        let copies = self.count_copies();
        let reply = async move {
            let syncs_writes = syncs_writes.await;
            if needs_local && !syncs_writes {
                return Err(Response::error(
                    "WAITAOF cannot be used when numlocal is set, unless the peers run with --sync always",
                ));
            }

            let synced = if syncs_writes { copies.await } else { 0 };
            Ok(Response::Array(vec![Response::count(synced.min(1)), Response::count(synced.saturating_sub(1))]))
        };
        Ok(Step::Async(Box::pin(reply), KeyAccess::All { writes: false }))
    }

    /// Ends a series of writes. Once those have their replies, the future counts the copies that they are known to have.
    fn count_copies(&mut self) -> impl Future<Output = usize> + use<B> {
        let db = self.db.clone();
        let earlier_sloppy_writes = self.awaited_writes.earlier_sloppy_writes;
        self.awaited_writes.has_waited = true;

        async move {
            let replicas = db.acknowledging_replicas().await.unwrap_or(0);

            // Connections share writes, so any of these may be this one's. A fallback node is no replica.
            let is_known = sloppy_writes(&db.listener) == earlier_sloppy_writes;
            if is_known { replicas } else { replicas.min(1) }
        }
    }
}

fn check_timeout(arg: &[u8]) -> Result<(), Response> {
    match parse_integer(arg) {
        Ok(0..) => Ok(()),
        Ok(_) => Err(Response::error("timeout is negative")),
        Err(_) => Err(Response::error("timeout is not an integer or out of range")),
    }
}
