//! Coordination of quorum reads and scans.

use super::Requests;
use super::hedge::{probe_slow_owners, read_targets, record_unanswered};
use super::operation::{ActiveOperation, Machine, ReadParams, ReplyOptions, ReplyTo};
use super::read_mode::ReadMode;
use super::read_reply::ReadReply;
use crate::broken::mutant;
use crate::coordinator::{Merged, Outcome, Read, ReadFailure, ReadFilter, repair};
use crate::limits::COLLECTION_REPAIR_MS;
use crate::message::{Agreed, Apply, Fetched, OperationId};
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::replica::{LocalCardinality, Replica};
use crate::ring::MemberId;
use crate::storage::LookupHint;
use crate::vclock::{Path, Selection, pack};
use bytes::Bytes;
use std::sync::Arc;

impl Requests {
    /// Starts a read.
    pub(super) fn begin_read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams) {
        let cardinality = params.count_locally(cx.cluster, replica).map(Box::new);
        let is_blocked = cardinality.is_none() && matches!(params.mode, ReadMode::Cardinality { .. });
        let Some(params) = (if is_blocked { self.wait_for_collection(cx, replica, params) } else { Some(params) }) else { return };

        let selection = if cardinality.is_some() {
            Some(Arc::new(Selection::summary()))
        } else {
            params.selection(cx.cluster, replica, LookupHint::default())
        };
        self.read_selection(cx, replica, params, selection, cardinality);
    }

    /// Follows a partial read with one of the whole key.
    pub(super) fn read_whole(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams) {
        let id = self.renumber(cx, params.id);
        self.read_selection(cx, replica, ReadParams { id, ..params }, None, None);
    }

    pub(super) fn read_selection(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        params: ReadParams,
        selection: Option<Arc<Selection>>,
        cardinality: Option<Box<LocalCardinality>>,
    ) {
        let partial = selection.is_some().then(|| Box::new(params.clone()));
        let ReadParams { id, to, deadline_ms, partition, key, r, must_see, mut path, last_writer_wins, wants_context, .. } = params;
        if partial.is_none() && matches!(to, ReplyTo::Write(_) | ReplyTo::Nowhere) {
            path = Path::ROOT;
        }

        let mut targets = read_targets(cx, partition, cx.cluster.owners_of(partition), must_see.is_some());
        probe_slow_owners(cx, &key, &targets.owners);
        self.order_for_read(cx.cluster, &mut targets.owners);
        // Cut-off owners come first: only they and fallback nodes may hold the writes that they have acknowledged.
        targets.owners.sort_by_key(|(owner, _)| cx.health().meets(*owner, Criterion::NotCutOff));

        let local = match &cardinality {
            Some(cardinality) => Some(cardinality.sample.clone()),
            // No client sees the result, and the write builds on unsynced versions in any case.
            None if matches!(to, ReplyTo::Write(_)) => replica
                .read_latest(cx.cluster, partition, &key, selection.as_deref(), LookupHint::default(), to.reuse())
                .map(|(read, _)| read),
            None => replica.read_local(cx.cluster, partition, &key, selection.as_deref(), LookupHint::default(), to.reuse()),
        };
        let filter = ReadFilter { path: path.clone(), wall_ms: cx.now.wall_ms };
        let mut read = Read::new((key, filter), targets, (r, must_see.map(|seen| *seen).unwrap_or_default()), cx.cluster.me());
        if let Some(selection) = selection {
            read.select(selection);
        }
        if params.is_strict {
            read.require_owners();
        }
        let outcome = read.begin(id, cx.now.monotonic_ms, local, cx.outgoing.messages());

        let options =
            ReplyOptions { path, last_writer_wins, mode: params.mode, precedes_write: params.precedes_write, partial, cardinality };
        let machine = Machine::Read { read, options };
        self.begin(cx.now, id, ActiveOperation { to, deadline_ms, machine, wants_context });

        if let Outcome::Done(merged) = outcome {
            self.finish_read(cx, replica, id, &merged);
        } else {
            self.widen_prior_read(cx, id, to);
            self.plan_hedge(cx, id);
        }
    }

    /// Handles a replica's read response.
    pub fn on_fetched(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, fetched: &Fetched) {
        let id = fetched.operation;
        self.record_latency(cx, from, id);
        let Some(operation) = self.operations.get_mut(&id) else { return };
        if let Machine::Why { query, .. } = &mut operation.machine {
            if query.on_fetched(from, fetched) == Outcome::Done(()) {
                self.end_without_quorum(cx, replica, id);
            }
            return;
        }

        let Machine::Read { read, .. } = &mut operation.machine else { return };
        read.set_wall_time(cx.now.wall_ms);
        let outcome = read.on_fetched(id, cx.now.monotonic_ms, (from, fetched), cx.outgoing.messages());
        self.advance_read(cx, replica, id, outcome);
    }

    /// Handles a digest match: the replica holds the same state as this one.
    pub fn on_digest_match(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, agreed: Agreed) {
        let id = agreed.operation;
        self.record_latency(cx, from, id);
        let Some(Machine::Read { read, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        read.set_wall_time(cx.now.wall_ms);
        let outcome = read.on_digest_match(cx.now.monotonic_ms, (from, agreed), cx.outgoing.messages());
        self.advance_read(cx, replica, id, outcome);
    }

    /// Records the latency of a replica's response.
    fn record_latency(&mut self, cx: &mut Cx<'_>, from: MemberId, id: OperationId) {
        if from == cx.cluster.me() {
            return;
        }

        let took_ms = match self.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Read { read, .. }) => read.took_ms(from, cx.now.monotonic_ms),
            _ => None,
        };
        cx.latency.on_read_response(from, id, took_ms, cx.now.monotonic_ms);
    }

    fn advance_read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, outcome: Outcome<Merged>) {
        match outcome {
            Outcome::Done(merged) => self.finish_read(cx, replica, id, &merged),
            Outcome::Pending | Outcome::Again => self.end_if_exhausted(cx, replica, id),
        }
    }

    pub(super) fn finish_read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, merged: &Merged) {
        let Some(mut operation) = self.operations.remove(&id) else { return };
        let Machine::Read { read, options } = &mut operation.machine else { return };
        record_unanswered(cx, read);

        if let Some(cardinality) = options.cardinality.take()
            && let Some(params) = options.partial.take()
        {
            self.finish_cardinality(cx, replica, *params, *cardinality, read, merged);
            return;
        }

        let mut partial = options.partial.as_deref();
        mutant!(PartRepairs, partial = partial.filter(|params| matches!(params.mode, ReadMode::Sample(_))));
        match partial {
            None => {
                cx.stats.record_read(merged.behind.len(), merged.stood_in > 0);
                repair_replicas(cx, replica, read.key(), merged);
            }
            Some(params) => {
                let is_stale_writer = matches!(params.to, ReplyTo::Write(_)) && !read.is_current(cx.cluster.me(), merged);
                if is_stale_writer || !read.is_representative(merged) {
                    self.read_whole(cx, replica, params.clone());
                    return;
                }
                cx.stats.record_read(0, merged.stood_in > 0);
                // Repairing only the part could split a write of several leaves.
                if !merged.behind.is_empty() && cx.now.monotonic_ms >= self.next_repair_ms {
                    self.next_repair_ms = cx.now.monotonic_ms + COLLECTION_REPAIR_MS;
                    self.read_whole(cx, replica, ReadParams { to: ReplyTo::Nowhere, ..params.clone() });
                }
            }
        }

        // A write of this peer needs the merged context too, which is not compared.
        let lacks_context = || !merged.entry.context().is_subset_of(replica.store().clock(cx.cluster.partition_of(read.key())));
        let is_stale =
            || (matches!(operation.to, ReplyTo::Write(_)) && lacks_context()) || !read.is_current(cx.cluster.me(), merged);
        if options.precedes_write && partial.is_none() && is_stale() {
            let apply = Apply::new(OperationId(0), read.key().clone(), pack(&merged.entry));
            replica.on_write(cx, cx.cluster.me(), &apply, None, LookupHint::default());
        }

        match operation.to {
            ReplyTo::Nowhere => {}
            ReplyTo::Write(write) if let Some(params) = partial => {
                self.resume_unless_abandoned(cx, replica, params.partition, params.key.clone(), write);
            }
            ReplyTo::Scan(scan) => {
                let everything = ReadFilter { path: Path::ROOT, wall_ms: cx.now.wall_ms };
                let is_visible = everything.any_visible(&merged.entry);
                self.on_scan_key(cx, scan, read.key(), is_visible);
            }
            ReplyTo::Write(write) => {
                self.resume_unless_abandoned(cx, replica, cx.cluster.partition_of(read.key()), read.key().clone(), write);
            }
            to => {
                let reply = ReadReply {
                    key: read.key(),
                    path: &options.path,
                    mode: &options.mode,
                    last_writer_wins: options.last_writer_wins,
                    wants_context: operation.wants_context,
                    is_partial: options.partial.is_some(),
                };
                reply.send(cx, replica, to, merged);
            }
        }
    }

    /// Updates a read with the currently reachable replicas.
    pub(super) fn refresh_read_targets(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        let Some(Machine::Read { read, .. }) = self.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };

        // The read keeps the owners that it began with, which may be those of either layout.
        let partition = cx.cluster.partition_of(read.key());
        let owners: Vec<MemberId> = cx.cluster.route(partition).all().collect();
        let targets = read_targets(cx, partition, &owners, read.has_session());

        let Some(operation) = self.operations.get_mut(&id) else { return };
        let Machine::Read { read, .. } = &mut operation.machine else { return };
        read.set_wall_time(cx.now.wall_ms);
        let outcome = read.update_targets(id, cx.now.monotonic_ms, &targets, cx.outgoing.messages());
        self.advance_read(cx, replica, id, outcome);
    }

    fn end_if_exhausted(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        let Some(operation) = self.operations.get(&id) else { return };
        if matches!(&operation.machine, Machine::Read { read, .. } if read.is_exhausted()) {
            self.end_without_quorum(cx, replica, id);
        }
    }
}

pub(super) fn read_failure(failure: &ReadFailure) -> String {
    match failure {
        ReadFailure::TooFew { answered, needed } => {
            format!("the read failed: {answered} of the {needed} owners required responded; try again, or use a smaller R")
        }
        ReadFailure::Unsure { complete, needed } => {
            format!(
                "the read failed: {complete} of the {needed} owners required to confirm that the key is absent responded, and \
                 the fallback nodes have no complete value; try again when more owners are up"
            )
        }
        ReadFailure::SessionAhead => {
            "the reachable owners and fallback nodes are behind this session: try again, or read without the session".to_string()
        }
    }
}

/// Sends a read's result to the stale replicas. This peer's own writes bypass its checks of memory, so those come first.
fn repair_replicas(cx: &mut Cx<'_>, replica: &Replica, key: &Bytes, merged: &Merged) {
    let me = cx.cluster.me();
    let store = replica.store();
    let lacks_memory =
        |partition| store.must_catch_up(partition) || (store.is_out_of_memory() && store.needs_memory_for(partition, key));

    if merged.behind.contains(&me) && lacks_memory(cx.cluster.partition_of(key)) {
        let behind = merged.behind.iter().copied().filter(|member| *member != me).collect();
        repair(key, &Merged { entry: merged.entry.clone(), behind, ..*merged }, OperationId(0), cx.outgoing.messages());
    } else {
        repair(key, merged, OperationId(0), cx.outgoing.messages());
    }
}
