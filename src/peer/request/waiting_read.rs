//! Reads that wait for the local replica, because going on without it would cost far more.
//!
//! * A read whose partition digest is confirmed, but whose record is only on disk. One local disk read then does for all R
//!   replicas.
//! * A count of a collection that is busy or only on disk. The alternative is a read of all its members.

use super::Requests;
use super::local_read::reply_from_local;
use super::operation::ReadParams;
use crate::message::{OperationId, is_internal_key};
use crate::peer::CHECK_MS;
use crate::peer::env::Cx;
use crate::peer::replica::{Blocked, Replica, Task};
use crate::storage::LookupHint;
use std::collections::{BTreeMap, BTreeSet};

/// After this long, a confirmed read asks the other replicas too, since the local disk may have stalled.
const CONFIRMED_WAIT_MS_MAX: u64 = 10;
const COUNT_WAIT_MS_MAX: u64 = CHECK_MS;

#[derive(Default, Debug)]
pub(super) struct WaitingReads {
    by_id: BTreeMap<OperationId, Waiting>,
    by_due: BTreeSet<(u64, OperationId)>,
}

#[derive(Debug)]
struct Waiting {
    params: ReadParams,
    /// The hash of the key's confirmed state; `None` for a count.
    digest: Option<u64>,
    /// In monotonic milliseconds.
    due_ms: u64,
}

impl WaitingReads {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The earliest timeout (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.by_due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Returns the read if waiting would not help.
    fn add(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, read: Waiting, blocked: Blocked) -> Option<ReadParams> {
        let ReadParams { partition, id, .. } = read.params;
        if replica.defer(cx, partition, Task::Read(read.params.key.clone(), id), blocked).is_err() {
            return Some(read.params);
        }
        self.by_due.insert((read.due_ms, id));
        self.by_id.insert(id, read);
        None
    }

    fn remove(&mut self, id: OperationId) -> Option<Waiting> {
        let read = self.by_id.remove(&id)?;
        self.by_due.remove(&(read.due_ms, id));
        Some(read)
    }
}

impl Requests {
    /// Loads the record of a confirmed read. Returns the read if loading would not help.
    pub(super) fn wait_for_record(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams) -> Option<ReadParams> {
        // Loading a chunk takes longer than `CONFIRMED_WAIT_MS_MAX`.
        let digest = replica.digest(cx.cluster, params.partition, &params.key).filter(|_| !is_internal_key(&params.key));
        let Some(cold) = digest.and_then(|_| replica.store_mut().check_in_memory(params.partition, &params.key).err()) else {
            return Some(params);
        };

        let read = Waiting { params, digest, due_ms: cx.now.monotonic_ms + CONFIRMED_WAIT_MS_MAX };
        self.waiting_reads.add(cx, replica, read, cold.into())
    }

    /// Queues a count that cannot run now. Returns it if waiting would not help.
    #[cold]
    pub(super) fn wait_for_collection(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams) -> Option<ReadParams> {
        let partition = params.partition;
        let key = &params.key;
        let now_ms = cx.now.monotonic_ms;
        let may_be_collection =
            |replica: &mut Replica| !replica.store_mut().ensure_loaded(partition) || replica.store().is_collection(partition, key);
        if !cx.cluster.is_owner(partition) || now_ms >= params.deadline_ms || !may_be_collection(replica) {
            return Some(params);
        }

        let ready = replica.check_ready(partition, key).and_then(|()| Ok(replica.store_mut().check_in_memory(partition, key)?));
        let Err(blocked) = ready else { return Some(params) };

        // Steps do not depend on the disk.
        let due_ms = if replica.is_stepping(partition, key) { params.deadline_ms } else { now_ms + COUNT_WAIT_MS_MAX };
        self.waiting_reads.add(cx, replica, Waiting { params, digest: None, due_ms }, blocked)
    }

    /// Called when it is the read's turn for its key.
    pub fn resume_read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        let Some(Waiting { params, digest, .. }) = self.waiting_reads.remove(id) else { return };
        // A write may have changed the key while its record was being loaded.
        let is_confirmed = digest.is_some() && replica.digest(cx.cluster, params.partition, &params.key) == digest;
        if !(is_confirmed && reply_from_local(cx, replica, &params, LookupHint::default())) {
            self.begin_read(cx, replica, params);
        }
    }

    /// Continues a read without the local replica.
    pub fn stop_waiting(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        if let Some(Waiting { params, .. }) = self.waiting_reads.remove(id) {
            let selection = params.selection(cx.cluster, replica, LookupHint::default());
            self.read_selection(cx, replica, params, selection, None);
        }
    }

    /// Calls [`Requests::stop_waiting`] for every read that is due by `by_ms`.
    pub fn end_waiting_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, by_ms: u64) {
        while let Some((_, id)) = self.waiting_reads.by_due.first().copied().filter(|(due_ms, _)| *due_ms <= by_ms) {
            self.stop_waiting(cx, replica, id);
        }
    }
}
