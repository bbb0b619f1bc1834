//! Applies replicated writes to the store and acknowledges them.

use super::reports::is_probe;
use super::{Blocked, Refusal, Replica, Task};
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::select_scope;
use crate::limits::{CLOCK_AHEAD_MS_MAX, KEY_BYTES_MAX};
use crate::message::writes::{MergeResult, ReplicatedWrite, WriteRefusal};
use crate::message::{Applied, Apply, DotReport, Failure, FailureKind, Lsn, OperationId, is_internal_key, may_use_reserve};
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::outgoing::AckClass;
use crate::ring::{MemberId, PartitionId};
use crate::storage::{ApplyOutcome, DedupEntry, KeyState, LookupHint, StoreError};
use crate::vclock::{Dots, Selection, Timestamp, has_one_member, unpack};
use bytes::Bytes;

/// A skewed clock affects every write, so the warning about it is rate-limited.
const CLOCK_WARNING_INTERVAL_MS: u64 = 60_000;

/// The acknowledgement of an applied write.
pub(in crate::peer) struct WriteAck {
    pub applied: Applied,
    /// The LSN that must be durable before it is delivered.
    pub after: Lsn,
}

/// A write on its way into the store.
#[derive(Clone, Copy)]
pub(in crate::peer) struct Incoming<'a> {
    pub apply: &'a Apply,
    /// The coordinator's merge result, which has no sibling to report.
    pub merged: Option<&'a MergeResult>,
    /// Present at the coordinator of a write that may be retried. It is logged together with the value.
    pub dedup_entry: Option<&'a DedupEntry>,
    pub lookup: LookupHint,
}

/// How a write may be applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum Method {
    /// In steps if the write is a large replacement, and otherwise by a merge.
    Any,
    /// By a merge in one step, after a stepwise replacement has failed. Another attempt in steps would let the key's record leave
    /// the cache again before the merge, perhaps forever.
    Merge,
}

/// Whether a replica can take a write whose turn has come.
enum Admission {
    Ready,
    /// The write is a deadline for values that differ here; see [`Replica::lacks_values`].
    LacksValues,
}

impl Replica {
    /// Applies writes in order, and installs the sender's results where it can. `lookups` is empty if nothing was prefetched.
    pub fn on_writes(&mut self, cx: &mut Cx<'_>, from: MemberId, writes: &[ReplicatedWrite], lookups: &[LookupHint]) {
        for (index, ReplicatedWrite { apply, merged }) in writes.iter().enumerate() {
            self.on_write(cx, from, apply, merged.as_deref(), lookups.get(index).copied().unwrap_or_default());
        }
    }

    /// Validates, applies and acknowledges a write.
    pub fn on_write(
        &mut self,
        cx: &mut Cx<'_>,
        from: MemberId,
        apply: &Apply,
        merged: Option<&MergeResult>,
        mut lookup: LookupHint,
    ) {
        let partition = *lookup.partition.get_or_insert_with(|| cx.cluster.partition_of(&apply.key));
        if let Err(reason) = self.validate_apply(cx.cluster, from, partition, apply) {
            return refuse_write(cx, from, apply.operation, reason.into());
        }

        if let Some(ack) = self.apply_in_order(cx, from, &Incoming { apply, merged, dedup_entry: None, lookup }, Method::Any) {
            self.acknowledge(cx, from, apply, ack);
        }
    }

    #[inline]
    fn validate_apply(&self, cluster: &Cluster, from: MemberId, partition: PartitionId, apply: &Apply) -> Result<(), Refusal> {
        if cluster.topology().is_none() || !(1..=KEY_BYTES_MAX).contains(&apply.key.len()) {
            cluster.partition_to_serve(&apply.key)?;
        }

        if apply.needs_sync && !self.store.is_complete(partition) && needs_complete_owner(cluster, from, partition, &apply.entry) {
            return Err(Refusal::Incomplete { name: cluster.config().name.clone() });
        }

        // This peer's own writes were checked for space on admission.
        if from == cluster.me() {
            return Ok(());
        }
        mutant!(LaggingReplicaTakesWrites, return self.check_space(cluster, partition, &apply.key, &apply.entry));
        if self.store.must_catch_up(partition) {
            return Err(Refusal::Lagging { name: cluster.config().name.clone() });
        }
        if let Err(refusal) = self.check_space(cluster, partition, &apply.key, &apply.entry)
            && !self.has_voted_for(partition, apply)
        {
            return Err(refusal);
        }
        Ok(())
    }

    /// True for a write of the batch that this replica has accepted. Its partition waits for it, so it may use the reserve.
    #[cold]
    fn has_voted_for(&self, partition: PartitionId, apply: &Apply) -> bool {
        let mut deltas = self.store.register(partition).votes().value().into_iter().flat_map(|batch| batch.deltas());
        !self.store.rejects_replica_writes() && deltas.any(|delta| delta.key == apply.key && delta.entry == apply.entry)
    }

    /// Applies a valid write and returns its ack. If it has to wait or fails, the response is sent to `from` later instead. An
    /// optional hint that would be costly gets none.
    #[inline(always)]
    pub fn apply_in_order(
        &mut self,
        cx: &mut Cx<'_>,
        from: MemberId,
        write: &Incoming<'_>,
        mut method: Method,
    ) -> Option<WriteAck> {
        let &Incoming { apply, dedup_entry, .. } = write;
        let partition = write.lookup.partition.unwrap_or_else(|| cx.cluster.partition_of(&apply.key));

        // Checked again when a queued write resumes, because the ring may have changed.
        let is_holder = cx.cluster.is_holder(partition);
        let is_hint = !is_holder || !apply.hint_targets.is_empty();
        if is_hint && !self.accepts_hint(cx.cluster, partition, &apply.hint_targets) {
            let reason = format!("{} does not own partition {}", cx.cluster.config().name, partition.0);
            refuse_write(cx, from, apply.operation, Failure::new(FailureKind::Unavailable, reason));
            return None;
        }
        if apply.is_optional_hint() && self.store.is_hint_costly(partition, &apply.key, &apply.entry) {
            return None;
        }

        let applied = match self.check_admission(cx.cluster, from, partition, write) {
            Ok(Admission::LacksValues) => {
                self.declined.push((partition, from));
                refuse_write(cx, from, apply.operation, Failure::lacks_values());
                return None;
            }
            Ok(Admission::Ready) if !is_holder => self.apply_as_hint(cx, from, partition, apply),
            Ok(Admission::Ready) if dedup_entry.is_none() && is_probe(apply) => self.answer_probe(cx, partition, write),
            Ok(Admission::Ready) => self.apply_as_holder(cx, from, partition, write, &mut method),
            Err(blocked) => Err(blocked),
        };
        match applied {
            Ok((position, reported)) => Some(self.ack(apply, position, reported, is_holder && self.counts_as_complete(partition))),
            Err(blocked) => {
                let task = Task::Apply(from, apply.clone(), dedup_entry.cloned().map(Box::new), method);
                if let Err(reason) = self.defer(cx, partition, task, blocked) {
                    refuse_write(cx, from, apply.operation, reason.into());
                }
                None
            }
        }
    }

    /// Decides whether this replica can take a write. Fails if the write must wait, or its key cannot be read.
    #[inline(always)]
    fn check_admission(
        &mut self,
        cluster: &Cluster,
        from: MemberId,
        partition: PartitionId,
        write: &Incoming<'_>,
    ) -> Result<Admission, Blocked> {
        self.check_ready(partition, &write.apply.key)?;

        let is_remote_merge = from != cluster.me() && write.merged.is_none();
        if is_remote_merge && self.lacks_values(partition, write.apply)? {
            return Ok(Admission::LacksValues);
        }
        Ok(Admission::Ready)
    }

    /// True if a write is a collection's deadline alone, and this replica differs from its coordinator's. A delete here would then
    /// remove the deadline, and leave the members that it has missed with their old expiry.
    #[inline]
    fn lacks_values(
        &mut self,
        partition: PartitionId,
        Apply { key, entry, report: naming, .. }: &Apply,
    ) -> Result<bool, StoreError> {
        mutant!(LoneDeadlineAccepted, return Ok(false));
        if !matches!(naming, DotReport::Nothing) || !has_one_member(entry) {
            return Ok(false);
        }

        let Ok(entry) = unpack(entry) else { return Ok(false) };
        let [version] = entry.live() else { return Ok(false) };
        // A whole entry has a filled context.
        let is_new = !entry.context().contains(version.dot) && !self.store.clock(partition).contains(version.dot);
        let Some(deadline) = version.deadline() else { return Ok(false) };
        if !is_new || deadline.digest == 0 {
            return Ok(false);
        }
        Ok(self.store.read_collection_digest(partition, key)? != Some(deadline.digest))
    }

    /// True if a hint for these targets is safe here until it is delivered.
    #[cold]
    fn accepts_hint(&self, cluster: &Cluster, partition: PartitionId, targets: &[MemberId]) -> bool {
        let is_fallback = cluster.is_fallback(partition) || unless_mutant!(HolderTakesHints, false, cluster.is_holder(partition));
        let awaits_drop = !cluster.is_holder(partition) && self.store.has_replica(partition);

        is_fallback
            && !awaits_drop
            && !targets.is_empty()
            && targets.iter().all(|target| cluster.route(partition).involves(*target))
    }

    /// Rejects an entry from another peer if the disk is full, or if the key is new and memory is exhausted. Deletes free space, so
    /// they are accepted as long as they can be logged.
    #[inline]
    pub fn check_space(&self, cluster: &Cluster, partition: PartitionId, key: &Bytes, packed: &Bytes) -> Result<(), Refusal> {
        let store = self.store();
        let needs_space = || !may_use_reserve(key) && unpack(packed).is_ok_and(|entry| !entry.live().is_empty());
        if store.rejects_replica_writes() || (store.is_full() && needs_space()) {
            return Err(Refusal::DiskFull { name: cluster.config().name.clone() });
        }
        if store.is_out_of_memory() && store.needs_memory_for(partition, key) && needs_space() {
            return Err(Refusal::OutOfMemory { name: cluster.config().name.clone() });
        }
        Ok(())
    }

    /// Stores an entry in this peer's replica of the partition. Returns its LSN, and the dots to report.
    #[inline(always)]
    fn apply_as_holder(
        &mut self,
        cx: &mut Cx<'_>,
        from: MemberId,
        partition: PartitionId,
        write: &Incoming<'_>,
        method: &mut Method,
    ) -> Result<(Lsn, Dots), Blocked> {
        let &Incoming { apply, merged, dedup_entry, lookup } = write;
        let outcome = match self.store.install(partition, &apply.key, lookup, &apply.entry, merged, dedup_entry) {
            Some(outcome) => outcome,
            None => self.merge(partition, write, method, cx.now.monotonic_ms)?,
        };
        self.observe_time(cx, from, outcome.newest);

        let KeyState::Entry(entry) = &outcome.held else { return Ok((outcome.position, Dots::new())) };
        Ok((outcome.position, self.report(partition, apply, entry, cx.now.monotonic_ms)))
    }

    /// Merges an entry in steps, into a part of a collection, or with the whole key.
    fn merge(
        &mut self,
        partition: PartitionId,
        write: &Incoming<'_>,
        method: &mut Method,
        now_ms: u64,
    ) -> Result<ApplyOutcome, Blocked> {
        let &Incoming { apply, dedup_entry, lookup, .. } = write;
        if let Some(outcome) = self.replace_in_steps(partition, apply, dedup_entry, method)? {
            return Ok(outcome);
        }

        let Apply { key, entry, report: naming, .. } = apply;
        let store = &mut self.store;
        let lookup = store.refresh_lookup(partition, key, lookup);
        let reported = match naming {
            DotReport::Nothing if store.is_collection_at(partition, key, lookup) => Selection::default(),
            DotReport::Of(filter) if store.is_collection_at(partition, key, lookup) => select_scope(&filter.scope),
            _ => return Ok(store.merge(partition, key, lookup, entry, dedup_entry)?),
        };
        Ok(store.apply_patch(partition, (key, &reported), entry, dedup_entry, now_ms)?)
    }

    /// Stores an entry as a hint for its targets. A fallback node lacks the key's state, and so reports nothing.
    fn apply_as_hint(
        &mut self,
        cx: &mut Cx<'_>,
        from: MemberId,
        partition: PartitionId,
        apply: &Apply,
    ) -> Result<(Lsn, Dots), Blocked> {
        let outcome = self.store.patch_hint(partition, &apply.key, &apply.entry, &apply.hint_targets, cx.now.wall_ms)?;
        self.observe_time(cx, from, outcome.newest);
        Ok((outcome.position, Dots::new()))
    }

    /// Reads the dots of a key for its delete.
    fn answer_probe(&mut self, cx: &Cx<'_>, partition: PartitionId, write: &Incoming<'_>) -> Result<(Lsn, Dots), Blocked> {
        let (entry, position) = self.store.read_only_dots(partition, &write.apply.key, write.lookup)?;
        Ok((position, self.report(partition, write.apply, &entry, cx.now.monotonic_ms)))
    }

    #[inline(always)]
    fn observe_time(&mut self, cx: &mut Cx<'_>, from: MemberId, newest: Timestamp) {
        let is_in_future = !cx.clock.observe(newest, cx.now.wall_ms, CLOCK_AHEAD_MS_MAX);
        if is_in_future && cx.now.monotonic_ms >= self.next_warning_ms {
            self.next_warning_ms = cx.now.monotonic_ms + CLOCK_WARNING_INTERVAL_MS;
            let ahead_ms = newest.wall_ms() - cx.now.wall_ms;
            tracing::warn!(?from, ahead_ms, "a write has a timestamp in the future; check the clocks");
        }
    }

    #[inline(always)]
    fn ack(&mut self, apply: &Apply, position: Lsn, uncovered: Dots, complete: bool) -> WriteAck {
        let sync = self.store().sync_mode();
        let applied = Applied { operations: [apply.operation].into(), sync, unsuperseded: uncovered, complete };
        WriteAck { applied, after: self.ack_barrier(apply, position) }
    }

    /// Applies a large entry that replaces a collection. `None` for any other.
    fn replace_in_steps(
        &mut self,
        partition: PartitionId,
        Apply { key, entry, report: naming, .. }: &Apply,
        dedup_entry: Option<&DedupEntry>,
        method: &mut Method,
    ) -> Result<Option<ApplyOutcome>, Blocked> {
        if let Some(ready) = self.steps.ready.take_if(|ready| ready.is_of(entry)) {
            *method = Method::Merge;
            return Ok(self.store.finish_replacement(partition, key, *ready, dedup_entry));
        }

        // A replacement leaves only the written versions, so every report but `DotReport::Of` is known to be empty.
        if *method == Method::Merge || matches!(naming, DotReport::Of(_)) || self.steps.is_full() {
            return Ok(None);
        }
        match self.store.begin_replacement(partition, key, entry)? {
            Some(replacement) => Err(Blocked::Unfinished(replacement)),
            None => Ok(None),
        }
    }

    /// Queues the ack of a write. A read repair, which belongs to no operation, gets none.
    #[inline(always)]
    pub fn acknowledge(&mut self, cx: &mut Cx<'_>, to: MemberId, apply: &Apply, WriteAck { applied, after }: WriteAck) {
        if apply.operation == OperationId(0) {
            return;
        }
        if to == cx.cluster.me() && after <= self.store.durable() {
            self.send_loopback(cx, PeerMessage::Applied(applied), after);
            return;
        }

        let class = if !applied.unsuperseded.is_empty() || is_internal_key(&apply.key) {
            AckClass::Alone
        } else if apply.needs_sync {
            AckClass::Synced
        } else {
            AckClass::Plain
        };
        let acks = if to == cx.cluster.me() { &mut cx.outgoing.own_acks } else { &mut cx.outgoing.acks };
        acks.push(to, applied, after, class);
    }
}

/// Tells a coordinator that its write was not stored.
#[cold]
pub(in crate::peer) fn refuse_write(cx: &mut Cx<'_>, to: MemberId, operation: OperationId, error: Failure) {
    let refusal = Box::new(WriteRefusal { operation, error });
    if to == cx.cluster.me() {
        cx.outgoing.loopback.push_back(PeerMessage::Refusal(refusal));
    } else {
        cx.outgoing.acks.push_refusal(to, refusal);
    }
}

/// True for a committed deadline without its values, which an incomplete owner may have lost since the round read them.
#[cold]
fn needs_complete_owner(cluster: &Cluster, from: MemberId, partition: PartitionId, packed: &Bytes) -> bool {
    mutant!(RebuiltOwnerTakesDeadline, return false);
    // A future owner serves nothing until it has copied the values, and its ring change may need this commit first.
    if !cluster.is_owner(partition) {
        return false;
    }
    // A fallback node's hint is whole, but may look the same once its values have been replaced.
    if !cluster.route(partition).is_holder(from) {
        return false;
    }

    let Ok(entry) = unpack(packed) else { return false };
    let is_whole = entry.dots().any(|dot| entry.context().contains(dot));
    !is_whole && entry.live().iter().any(|version| version.is_key_expiry() && version.is_deadline())
}
