//! WAIT. A write has its quorum before its reply, and later acknowledgements are not tracked, so there is nothing to wait for.

use super::dispatch::{Session, Step};
use super::queue::KeyAccess;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use bytes::Bytes;
use std::sync::atomic::Ordering;

impl<B: RedisBackend> Session<B> {
    /// `WAIT numreplicas timeout`. As in Redis, the count leaves out one copy, which would be the master's.
    pub(crate) fn wait(&self, args: &[Bytes]) -> Result<Step, Response> {
        parse_integer(&args[1])?;
        if parse_integer(&args[2]).map_err(|_| Response::error("timeout is not an integer or out of range"))? < 0 {
            return Err(Response::error("timeout is negative"));
        }

        let db = self.db.clone();
        let reported = self.reported_sloppy_writes.clone();
        let count = async move {
            let replicas = db.acknowledging_replicas().await.unwrap_or(0);

            // Connections share writes, so any of these may be this one's. A fallback node is no replica.
            let sloppy_writes = db.listener.reads.sloppy_writes.load(Ordering::Relaxed);
            let is_known = reported.replace(sloppy_writes) == sloppy_writes;
            Ok(Response::count(if is_known { replicas.saturating_sub(1) } else { 0 }))
        };
        Ok(Step::Async(Box::pin(count), KeyAccess::All { writes: false }))
    }
}
