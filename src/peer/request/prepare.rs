//! Prepares an admitted write against the local replica, and issues its dots.
//!
//! A write stays on the stack unless it has to wait. The local replica applies it before the next write to its key is prepared.
//!
//! 1. `start_write` reads the key from the local replica, or suspends the write until that is possible.
//! 2. `draft` works out the new leaves and the versions that they supersede. If the local replica is not enough to decide that,
//!    the write asks other owners, and starts over in `resume_write`.
//! 3. `prepare` issues the dots. Every check comes before this, since an unused dot would leave a gap in the partition's clocks.
//! 4. `continue_write` chooses the acknowledgements to wait for, and starts the replication.

use super::counter_delete::await_all_owners;
use super::folding::folding;
use super::local_entry::LocalEntry;
use super::operation::{Caller, Machine, PendingWrite, ReplyTo, send_reply};
use super::ordered_delete::Order;
use super::prior_read::{Extent, PriorRead, live_majority};
use super::retry::plan_retry;
use super::write::{WriteRound, paces_uploads};
use super::{Diverted, Requests, expired};
use crate::broken::unless_mutant;
use crate::coordinator::{Draft, DraftError, Intent, Lifetime, Plan, PrepareError, View, Write, WriteConcern};
use crate::limits::{EXPIRY_CHANGE_MS_MAX, OBJECT_LINGER_MS};
use crate::message::operation::Edit;
use crate::message::writes::MergeResult;
use crate::message::{
    Change, Condition, Expiry, Failure, FailureKind, KeyStep, Lsn, Manifest, Missing, OperationId, Reply, TransactionRequest,
    is_internal_key,
};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::{Blocked, Replica, Task};
use crate::ring::PartitionId;
use crate::storage::LookupHint;
use crate::vclock::{Dot, DotSet, Entry, ExpiresAt, Path, SignedContext, needs_general_form};
use bytes::Bytes;

/// A write that is ready for replication.
struct Prepared {
    plan: Plan,
    /// The first dot issued for the write. `None` for a retry, which issues none.
    first_dot: Option<Dot>,
    /// The key after the write, which owners in the same state install instead of merging.
    merged: Option<Box<MergeResult>>,
}

/// Why a write is not replicated now.
pub(super) enum NotPrepared {
    /// The local replica must first be updated from other owners.
    ReadFirst(Extent, PriorRead),
    /// The owners must first report the amounts at these paths.
    ProbeFirst(Vec<Path>),
    /// The write is a retried delete, which reports the result of its first attempt.
    WaitsForFirstAttempt,
    /// The write changes a large object's expiry. A plain write could be acknowledged while a collector retires the object.
    NeedsTransaction,
    /// The write is a delete that must be [ordered with transactions](super::ordered_delete).
    NeedsOrder,
    /// The write ends with this reply.
    Reply(Box<Reply>),
}

impl From<Failure> for NotPrepared {
    fn from(rejection: Failure) -> NotPrepared {
        NotPrepared::Reply(Box::new(rejection.into()))
    }
}

impl From<PrepareError> for NotPrepared {
    fn from(error: PrepareError) -> NotPrepared {
        Failure::from(error).into()
    }
}

impl Requests {
    /// Starts an admitted write. `lookup` is the prefetched lookup of its key.
    #[inline]
    pub(super) fn start_write(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        caller: Caller,
        pending: PendingWrite,
        lookup: LookupHint,
    ) {
        let partition = pending.partition;
        let is_new_expiry = matches!(pending.intent, Intent::Expire { .. }) && pending.first_attempt.is_none();
        if is_new_expiry && pending.caught_up.is_none() {
            // An expiry applies to every acknowledged write, so it reads a majority.
            self.read_first(cx, replica, caller, pending, Extent::WholeKey, PriorRead::Majority);
            return;
        }

        let ready = replica.check_ready(partition, &pending.key);
        match ready.and_then(|()| Ok(pending.read_state(cx, replica.store_mut(), lookup)?)) {
            Ok(ref mut local) => self.continue_write(cx, replica, caller, pending, local, lookup),
            Err(blocked) => {
                let key = pending.key.clone();
                let id = self.suspend(cx, caller, pending);
                if let Err(reason) = replica.defer(cx, partition, Task::Prepare(key, id), blocked) {
                    self.fail(cx, replica, id, Failure::unreadable(reason));
                }
            }
        }
    }

    /// Moves a write that has to wait into the operation table, which enforces its deadline.
    pub(super) fn suspend(&mut self, cx: &mut Cx<'_>, caller: Caller, pending: PendingWrite) -> OperationId {
        let id = caller.resumed.unwrap_or_else(|| cx.next_operation_id());
        self.register(cx.now, id, caller.resumed.is_some(), caller.operation(Machine::PendingWrite(Box::new(pending))));
        id
    }

    /// Resumes a suspended write, in order with the other tasks for its key.
    pub fn resume_write(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, partition: PartitionId, key: Bytes, id: OperationId) {
        let ready = replica.check_ready(partition, &key);
        if let Err(blocked) = ready.and_then(|()| self.try_resume_write(cx, replica, id))
            && let Err(reason) = replica.defer(cx, partition, Task::Prepare(key, id), blocked)
        {
            self.fail(cx, replica, id, Failure::unreadable(reason));
        }
    }

    /// Continues a suspended write whose turn for its key has come. After an error it stays suspended.
    fn try_resume_write(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) -> Result<(), Blocked> {
        let Some(operation) = self.operations.get_mut(&id) else { return Ok(()) };
        let caller = operation.caller(id);
        let Machine::PendingWrite(pending) = &mut operation.machine else { return Ok(()) };

        if pending.first_attempt.is_none()
            && let Some(write) = pending.id
        {
            // Another attempt may have been prepared in the meantime.
            let first = self.dedup.get(write.session, write.number);
            pending.first_attempt = first.filter(|first| first.digest == write.digest).cloned().map(Box::new);
        }

        let lookup = LookupHint::default();
        let mut local = pending.read_state(cx, replica.store_mut(), lookup)?;

        if let Some(Machine::PendingWrite(pending)) = self.operations.remove(&id).map(|operation| operation.machine) {
            self.continue_write(cx, replica, caller, *pending, &mut local, lookup);
        }
        Ok(())
    }

    /// Prepares a write and replicates it, or starts the step that must come first.
    #[inline(always)]
    fn continue_write(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        caller: Caller,
        mut pending: PendingWrite,
        local: &mut LocalEntry,
        lookup: LookupHint,
    ) {
        pending.inherit_expiry(cx, replica, &local.entry);

        // The delete of a counter waits for all owners, or one of them could fold a deleted amount into a new one. A Redis command
        // need not, since its lock already orders it with the increments.
        let is_update = matches!(caller.to, ReplyTo::Update(_));
        let awaits_all_owners = !is_update && pending.collects_amounts(cx, &local.entry);

        match self.prepare(cx, replica, &pending, local, lookup, caller.wants_context) {
            Ok(Prepared { plan, first_dot, merged }) => {
                // The attempt is recorded before anything is sent, so that a retry finds its dots and does not write again.
                let mut dedup_entry =
                    pending.id.zip(first_dot).map(|(id, first)| self.record_attempt(cx.now, id, &plan, first, caller.deadline_ms));

                // A delete without a context cannot run twice, since it would remove later writes. Its receipt is kept under this
                // id for its retries.
                let is_blind_delete = pending.signed.is_none() && plan.dots.is_empty();
                let delete_id =
                    if is_blind_delete { dedup_entry.as_ref().map(|entry| (entry.session, entry.number)) } else { None };

                let id = caller.resumed.unwrap_or_else(|| cx.next_operation_id());
                let entry_bytes = plan.entry.len();

                // The ring may have changed since the write was admitted.
                let route = cx.cluster.route(pending.partition);
                let w = |owners: &[_]| pending.quorum.capped_size(owners.len());
                let mut write = Write::new(plan, route.owners(), WriteConcern { w: w(route.owners()), ..pending.concern });
                if let Some(owners) = route.joint_owners() {
                    // During a ring change, reads may ask either set of owners, so each set needs its own quorum.
                    write.require_joint_quorum(owners, w(owners));
                }
                // A fallback node would decline a deadline, and has no room for the chunks of an upload.
                if pending.concern.strict && (matches!(pending.intent, Intent::Expire { .. }) || is_internal_key(&pending.key)) {
                    write.omit_hints();
                }
                if is_blind_delete && matches!(pending.intent, Intent::Whole(_)) && pending.order != Order::Settled {
                    // The delete learns all its dots before it has any effect. Otherwise its second round could remove a value that
                    // was written because the first had freed the key.
                    write.probe_first();
                } else if is_internal_key(&pending.key) {
                    // An upload that ran at the pace of the majority would pile up its chunks in the link to the slowest owner.
                    let now_ms = cx.now.monotonic_ms;
                    let awaited = route.writers().filter(|writer| {
                        let has_stepped_back = cx.cluster.stages.of(*writer).has_stepped_back();
                        paces_uploads(cx.health(), *writer)
                            && !(has_stepped_back && self.skipped_chunks.try_skip(*writer, id, entry_bytes, now_ms))
                    });
                    write.linger_for(awaited.collect(), now_ms + OBJECT_LINGER_MS);
                }
                if awaits_all_owners {
                    await_all_owners(cx, &mut write);
                }

                if write.has_probe() {
                    // The dedup entry is logged with the round that takes effect, which follows the probe.
                    self.probes.insert((pending.key, id), dedup_entry.take());
                }
                let mut operation = caller.operation(Machine::Write { write, delete_id });
                if matches!(pending.intent, Intent::Expire { .. }) {
                    // Replicas reclaim an expired value once no extension can still be acknowledged, so that time is bounded.
                    operation.deadline_ms = operation.deadline_ms.min(cx.now.monotonic_ms + EXPIRY_CHANGE_MS_MAX);
                }
                let round = WriteRound { id, is_resumed: caller.resumed.is_some(), partition: pending.partition, lookup, merged };
                self.replicate(cx, replica, round, operation, dedup_entry.as_ref());
            }
            Err(NotPrepared::ReadFirst(extent, kind)) => self.read_first(cx, replica, caller, pending, extent, kind),
            Err(NotPrepared::NeedsOrder) => self.order_delete(cx, caller, pending),
            Err(NotPrepared::ProbeFirst(paths)) => self.probe_first(cx, replica, caller, pending, paths),
            Err(NotPrepared::WaitsForFirstAttempt) => {
                let id = self.suspend(cx, caller, pending);
                self.reply_to_retried_delete(cx, replica, id);
            }
            Err(NotPrepared::NeedsTransaction) => {
                self.diverted.push(Diverted::Request(caller, expiry_transaction(pending.key, pending.expires_at)))
            }
            Err(NotPrepared::Reply(reply)) => send_reply(cx, caller.to, *reply, Lsn(0)),
        }
    }

    /// Turns a write into the plan that is sent to the owners, and issues its dots unless an earlier attempt has.
    fn prepare(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        pending: &PendingWrite,
        local: &mut LocalEntry,
        lookup: LookupHint,
        wants_context: bool,
    ) -> Result<Prepared, NotPrepared> {
        let entry = &local.entry;
        if pending.waits_for_first_attempt() {
            return Err(NotPrepared::WaitsForFirstAttempt);
        }

        // A retry reuses the dots of its first attempt, or an increment would count twice. Only a delete with a context is drafted
        // again: it removes nothing outside that context, so repeating it is harmless.
        let is_increment = matches!(pending.intent, Intent::Increment { .. });
        let is_repeated_delete = pending.repeated_delete().is_some();
        let is_repeated = unless_mutant!(IncrementAgain, is_repeated_delete, is_repeated_delete || is_increment);
        if !is_repeated && let Some(first_attempt) = &pending.first_attempt {
            return Ok(Prepared { plan: plan_retry(cx, replica, pending, entry, first_attempt)?, first_dot: None, merged: None });
        }

        let mut draft = self.draft(cx, replica, pending, local, is_repeated)?;
        draft.extend_context(&expired::deleted_by(cx, replica.store(), pending, entry));
        if !cx.cluster.keeps_wholes() {
            draft.omit_whole();
        }

        let first = issue_dots(cx.cluster, replica, pending.partition, draft.dots())?;
        if is_increment && !draft.superseded().is_empty() {
            // The increment folds earlier amounts. An owner may have missed an earlier fold, so this one also supersedes what the
            // unacknowledged folds do.
            self.counter_compaction.begin_draft(&pending.key, first, &mut draft);
        }

        let time = cx.clock.issue(cx.now.wall_ms);
        let (plan, write) = draft.into_plan(pending.key.clone(), first, time, pending.expires_at, wants_context);

        // The coordinator merges once for all owners. A plain value that replaces the key needs no merge, and a fallback node
        // lacks the state for one.
        let is_own_result = !needs_general_form(&write) && local.is_replaced_by(&write);
        let needs_result = !is_own_result && cx.cluster.is_holder(pending.partition);
        let merged = if needs_result { local.merge(replica.store(), pending.partition, lookup, &plan, first, write) } else { None };
        Ok(Prepared { plan, first_dot: Some(first), merged })
    }

    /// Works out the leaves that a write creates and the versions that it supersedes.
    #[inline(always)]
    fn draft(
        &mut self,
        cx: &Cx<'_>,
        replica: &Replica,
        pending: &PendingWrite,
        &LocalEntry { ref entry, omitted, collection, .. }: &LocalEntry,
        is_repeated: bool,
    ) -> Result<Draft, NotPrepared> {
        let PendingWrite { partition, key, intent, .. } = pending;
        let view = as_view(cx, replica, entry, *partition);
        // The first attempt has taken effect, so its retry must not be rejected or turn into an array edit.
        if !is_repeated {
            if let Some(draft) = pending.check_order(cx, view)? {
                return Ok(draft);
            }
            pending.check_partial(cx, view)?;
        }

        // Deleting expired members would make room, but only a majority can show that their TTL has not been extended.
        if expired::needs_room(cx, replica.store(), pending, entry) && pending.may_read_majority(cx, Extent::WholeKey) {
            return Err(NotPrepared::ReadFirst(Extent::WholeKey, PriorRead::Optional));
        }

        let compaction_bound = if matches!(intent, Intent::Increment { .. }) {
            self.compaction_bound(cx, replica, *partition, key, entry)
        } else {
            None
        };
        let view = View { folds: compaction_bound, ..view };

        let signed = pending.signed.as_deref();
        let drafted = if is_repeated {
            intent.draft(view, signed).map_err(PrepareError::from)
        } else {
            let lifetime = Lifetime {
                expires_at: pending.expires_at,
                kept: pending.kept,
                keeps_fields: !pending.is_type_checked,
                folding: folding(cx, pending, view),
                is_cut_off: !cx.health().has_majority(*partition),
                collection,
                time: expired::time_of_expiry_change(cx, pending, entry)?.into(),
            };
            if pending.last_writer_wins {
                intent.prepare_on_winners(view, lifetime)
            } else {
                intent.prepare_in_life(view, signed, lifetime)
            }
        };
        let may_read = || pending.may_read(cx, Extent::WholeKey);
        let not_prepared = |error: PrepareError| match error {
            // The read also waits for the versions that the client saw.
            PrepareError::Draft(DraftError::Behind) if may_read() => NotPrepared::ReadFirst(Extent::WholeKey, PriorRead::Of(1)),
            PrepareError::Draft(_) => error.into(),
            // The error may be due to a stale replica.
            _ if may_read() => NotPrepared::ReadFirst(Extent::WholeKey, live_majority(cx.cluster, *partition)),
            _ => error.into(),
        };
        let mut draft = match drafted {
            Ok(draft) => draft,
            Err(error) => return Err(not_prepared(error)),
        };
        if let Some(signed) = signed.filter(|_| pending.is_revision()) {
            draft.revise(intent, view, signed);
        }
        // The size limits apply to the whole collection, including the part that was not read.
        draft.count_omitted(view, signed, omitted).map_err(|error| not_prepared(error.into()))?;
        if let Some(superseded) = pending.repeated_delete() {
            draft.supersede(superseded);
        }

        // The delete of a counter may first need the owners to report their amounts. Without a context it removes all of those;
        // with one, only what its client has seen.
        pending.check_counters(cx, view)?;
        if signed.is_none()
            && let Some(reported) = &pending.reported
        {
            draft.supersede(reported);
        }

        if matches!(intent, Intent::Expire { .. }) {
            // A majority has been read by now, so a key without a value here is missing, and an expiry must not revive it.
            if !entry.has_winner(cx.now.wall_ms) {
                return Err(NotPrepared::Reply(Box::new(missing(cx.cluster, replica, pending, entry))));
            }

            // Only a transaction is ordered with the collector, which may be about to retire a large object.
            let has_object =
                unless_mutant!(ExpireRevives, entry.live().iter().any(|version| Manifest::stored_in(version).is_some()), false);
            // An eviction that has already read the key would delete it in spite of a plain write.
            let leaves_cache =
                unless_mutant!(PersistRacesEviction, pending.expires_at.is_never() && self.eviction_policy.covers(key), false);
            if has_object || leaves_cache {
                return Err(NotPrepared::NeedsTransaction);
            }
        }
        Ok(draft)
    }
}

/// Issues consecutive dots and returns the first.
#[inline]
fn issue_dots(cluster: &Cluster, replica: &mut Replica, partition: PartitionId, count: u32) -> Result<Dot, Failure> {
    if !replica.store().can_issue_dots(partition, count) {
        let message = format!("{} is out of version ids and is restarting; nothing was written, try again", cluster.config().name);
        return Err(Failure::new(FailureKind::Unavailable, message));
    }
    Ok(replica.store_mut().issue_dots(partition, count))
}

/// The partition clock to prepare a write with. It is empty on a fallback node (mutant `standin_clock`).
pub(super) fn clock_for<'a>(cluster: &Cluster, replica: &'a Replica, partition: PartitionId) -> &'a DotSet {
    if cluster.is_holder(partition) { replica.store().clock(partition) } else { const { &DotSet::new() } }
}

/// The local state against which a write is prepared.
pub(super) fn as_view<'a>(cx: &Cx<'_>, replica: &'a Replica, entry: &'a Entry, partition: PartitionId) -> View<'a> {
    let clock = clock_for(cx.cluster, replica, partition);
    let time = cx.clock.next(cx.now.wall_ms);
    View { entry, clock, folds: None, wall_ms: cx.now.wall_ms, time }
}

#[cold]
fn expiry_transaction(key: Bytes, expires_at: ExpiresAt) -> TransactionRequest {
    let expiry = Expiry::exactly(expires_at);
    TransactionRequest::new([KeyStep::new(key).when(Condition::Present).then(Edit { change: Change::Expire, expiry })])
}

/// The response to an expiry request whose majority read found no value.
fn missing(cluster: &Cluster, replica: &Replica, pending: &PendingWrite, entry: &Entry) -> Reply {
    let mut entry = entry.clone();
    entry.fill(clock_for(cluster, replica, pending.partition));
    let answered = (cluster.owners_of(pending.partition).len() / 2 + 1) as u8;
    let signed = SignedContext { live: DotSet::new(), context: entry.context().clone() };
    Reply::Missing(Missing { context: signed.sign(&cluster.signing_keys(), &pending.key), answered })
}
