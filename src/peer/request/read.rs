//! Coordination of quorum reads and scans.

use super::operation::{Machine, Operation, ReadParams, ReplyOptions, ReplyTo};
use crate::coordinator::{Merged, Outcome, Question, Read, ReadFailure, ScanStep, found_or_missing, repair};
use crate::message::{Agreed, Apply, Fetched, Listed, Naming, OperationId, Position, Reply, ScanPage};
use crate::peer::replica::Task;
use crate::peer::{Now, Output, Peer};
use crate::ring::MemberId;
use crate::vclock::{Path, pack};
use bytes::Bytes;

impl Peer {
    /// Starts a read.
    pub(super) fn begin_read(&mut self, now: Now, params: ReadParams, outbox: &mut Vec<Output>) {
        let ReadParams { id, to, deadline_ms, partition, key, r, must_see, path, last_writer_wins, wants_context } = params;
        let mut reach = self.reach(partition, must_see.is_some());
        self.probe_slow_owners(now, &key, &reach.owners);
        self.shuffle(&mut reach.owners);
        let own = self.read_local(partition, &key);
        let question = Question { path: path.clone(), wall_ms: now.wall_ms };
        let mut read = Read::new((key, question), reach, (r, must_see.map(|seen| *seen).unwrap_or_default()), self.cluster.me());
        let outcome = read.begin(id, now.monotonic_ms, own, self.outgoing.effects());
        let answer = ReplyOptions { path, last_writer_wins };
        let machine = Machine::Read { read, answer };
        self.begin(now, id, Operation { to, deadline_ms, machine, wants_context });
        if let Outcome::Done(merged) = outcome {
            return self.finish_read(now, id, &merged, outbox);
        }
        self.plan_hedge(now, id);
    }

    /// Handles a replica's read response.
    pub(in crate::peer) fn on_fetched(&mut self, now: Now, from: MemberId, fetched: &Fetched, outbox: &mut Vec<Output>) {
        let id = fetched.operation;
        if self.on_repair_response(now, from, fetched, outbox) {
            return;
        }
        self.record_latency(now, from, id);
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        if let Machine::Why { inquiry, .. } = &mut operation.machine {
            if inquiry.on_fetched(from, fetched) == Outcome::Done(()) {
                self.end_without_quorum(id, outbox);
            }
            return;
        }
        let Machine::Read { read, .. } = &mut operation.machine else { return };
        read.judge_at(now.wall_ms);
        let outcome = read.on_fetched(id, now.monotonic_ms, (from, fetched), self.outgoing.effects());
        self.advance_read(now, id, outcome, outbox);
    }

    /// Handles a digest match: the replica holds the same state as this one.
    pub(in crate::peer) fn on_agreed(&mut self, now: Now, from: MemberId, agreed: Agreed, outbox: &mut Vec<Output>) {
        let id = agreed.operation;
        self.record_latency(now, from, id);
        let Some(Machine::Read { read, .. }) = self.requests.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        read.judge_at(now.wall_ms);
        let outcome = read.on_agreed(now.monotonic_ms, (from, agreed), self.outgoing.effects());
        self.advance_read(now, id, outcome, outbox);
    }

    /// Records the latency of a replica's response.
    fn record_latency(&mut self, now: Now, from: MemberId, id: OperationId) {
        if from == self.cluster.me() {
            return;
        }
        let took_ms = match self.requests.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Read { read, .. }) => read.took_ms(from, now.monotonic_ms),
            _ => None,
        };
        self.latency.on_read_response(from, id, took_ms, now.monotonic_ms);
    }

    fn advance_read(&mut self, now: Now, id: OperationId, outcome: Outcome<Merged>, outbox: &mut Vec<Output>) {
        match outcome {
            Outcome::Done(merged) => self.finish_read(now, id, &merged, outbox),
            Outcome::Pending | Outcome::Again => self.end_if_exhausted(id, outbox),
        }
    }

    pub(super) fn finish_read(&mut self, now: Now, id: OperationId, merged: &Merged, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.remove(&id) else { return };
        let Machine::Read { read, answer } = &operation.machine else { return };
        self.stats.record_read(merged.behind.len(), merged.stood_in > 0);
        self.note_unanswered(now, read);
        repair(read.key(), merged, OperationId(0), self.outgoing.effects());
        match operation.to {
            ReplyTo::Scan(scan) => {
                let everything = Question { path: Path::ROOT, wall_ms: now.wall_ms };
                let is_visible = everything.shows_any(&merged.entry);
                self.on_scan_key(scan, read.key(), is_visible, outbox);
            }
            ReplyTo::Write(write) => {
                // Apply the merged versions and context locally before preparing the write.
                let entry = pack(&merged.entry);
                let apply = Apply {
                    operation: OperationId(0),
                    key: read.key().clone(),
                    entry,
                    naming: Naming::Nothing,
                    owed: Vec::new(),
                    relief: false,
                };
                self.apply_all(now, self.cluster.me(), (&[apply], &[]), outbox);
                self.run_in_order(now, self.cluster.partition_of(read.key()), Task::Prepare(read.key().clone(), write), outbox);
            }
            to => {
                let lww = answer.last_writer_wins;
                let seal = operation.wants_context.then(|| self.cluster.seal_keys());
                let reply = found_or_missing(merged, read.key(), &answer.path, now.wall_ms, lww, seal);
                self.reply(to, reply, Position(0), outbox);
            }
        }
    }

    /// Handles a replica's page of scan results.
    pub(in crate::peer) fn on_scan_page(&mut self, now: Now, from: MemberId, page: ScanPage, outbox: &mut Vec<Output>) {
        let id = page.operation;
        let Some(placement) = self.cluster.placement() else { return };
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let Machine::Scan(scan) = &mut operation.machine else { return };
        let outcome = scan.on_page(from, page, &|key| placement.partition(key).0, now.wall_ms);
        self.advance_scan(now, id, outcome, outbox);
    }

    /// Continues a scan at other owners after a member that it waits for went down.
    pub(super) fn fail_over_scan(&mut self, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(Machine::Scan(scan)) = self.requests.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        match scan.fail_over(|owner| owner == self.cluster.me() || self.cluster.gossip().is_reachable(owner)) {
            true => self.advance_scan(self.now, id, Outcome::Again, outbox),
            false => self.end_without_quorum(id, outbox),
        }
    }

    fn on_scan_key(&mut self, id: OperationId, key: &Bytes, is_live: bool, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let Machine::Scan(scan) = &mut operation.machine else { return };
        let outcome = scan.on_read(key, is_live);
        if let Outcome::Done(ScanStep::Page { keys, resume_after }) = outcome {
            self.finish_scan(id, keys, resume_after, outbox);
        }
    }

    fn advance_scan(&mut self, now: Now, id: OperationId, outcome: Outcome<ScanStep>, outbox: &mut Vec<Output>) {
        match outcome {
            Outcome::Pending => {}
            Outcome::Again => {
                let Some(operation) = self.requests.operations.remove(&id) else { return };
                let new_id = self.next_operation_id();
                if let Machine::Scan(scan) = &operation.machine {
                    scan.send(new_id, self.outgoing.effects());
                }
                self.begin(now, new_id, operation);
            }
            Outcome::Done(ScanStep::Page { keys, resume_after }) => self.finish_scan(id, keys, resume_after, outbox),
            Outcome::Done(ScanStep::Read(keys)) => {
                let Some(operation) = self.requests.operations.get(&id) else { return };
                let deadline_ms = operation.deadline_ms;
                for key in keys {
                    let partition = self.cluster.partition_of(&key);
                    let r = self.cluster.owners_of(partition).len() / 2 + 1;
                    let params = ReadParams {
                        id: self.next_operation_id(),
                        to: ReplyTo::Scan(id),
                        deadline_ms,
                        partition,
                        key,
                        r,
                        must_see: None,
                        path: Path::ROOT,
                        last_writer_wins: false,
                        wants_context: false,
                    };
                    self.begin_read(now, params, outbox);
                }
            }
        }
    }

    fn finish_scan(&mut self, id: OperationId, keys: Vec<Bytes>, resume_after: Option<Bytes>, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.remove(&id) else { return };
        let listed = Listed { keys, more: resume_after.is_some(), resume_after: resume_after.unwrap_or_default() };
        self.reply(operation.to, Reply::Listed(listed), Position(0), outbox);
    }

    /// Updates a read with the currently reachable replicas.
    pub(super) fn refresh_read_targets(&mut self, now: Now, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(Machine::Read { read, .. }) = self.requests.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let reach = self.reach(self.cluster.partition_of(read.key()), read.has_session());
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let Machine::Read { read, .. } = &mut operation.machine else { return };
        read.judge_at(now.wall_ms);
        let outcome = read.look(id, now.monotonic_ms, &reach, self.outgoing.effects());
        self.advance_read(now, id, outcome, outbox);
    }

    fn end_if_exhausted(&mut self, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get(&id) else { return };
        if matches!(&operation.machine, Machine::Read { read, .. } if read.is_exhausted()) {
            self.end_without_quorum(id, outbox);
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
