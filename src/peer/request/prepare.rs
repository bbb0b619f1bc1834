//! Prepares an admitted write against the local replica, and issues its dots.
//!
//! A write stays on the stack unless it has to wait. The local replica applies it before the next write to its key is prepared.

use super::counter_delete::await_all_owners;
use super::folding::folding;
use super::operation::{Caller, Machine, PendingWrite, ReplyTo, send_reply};
use super::prior_read::{PriorRead, live_majority};
use super::retry::plan_retry;
use super::write::{WriteRound, paces_uploads};
use super::{Diverted, Requests, expired};
use crate::broken::mutant;
use crate::coordinator::{Draft, DraftError, Intent, Lifetime, Plan, PrepareError, View, Write, WriteConcern};
use crate::limits::{EXPIRY_CHANGE_MS_MAX, OBJECT_LINGER_MS};
use crate::message::operation::Edit;
use crate::message::{
    Change, Condition, Expiry, FailureKind, KeyStep, Lsn, Manifest, Missing, OperationId, PlainReply, RequestError,
    TransactionRequest, is_internal_key,
};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::{Blocked, Replica, Task};
use crate::ring::PartitionId;
use crate::storage::{LookupHint, Store, StoreError};
use crate::vclock::{Dot, DotSet, Entry, ExpiresAt, Newest, Path, Selection, SignedContext, Size};
use bytes::Bytes;

/// The first protocol whose replicas compare the digest in the deadline of a string.
const PROTOCOL_STRING_DEADLINES: u16 = 7;

/// As much of a key's local state as a write needs.
#[allow(clippy::large_enum_variant, reason = "it stays on the stack, and is passed by reference")]
enum LocalState {
    /// For a plain value that replaces at most one: the dot of that version. See [`Plan::plain`].
    Plain(Option<Dot>),
    Entry(LocalEntry),
}

/// An entry or a part of it.
struct LocalEntry {
    entry: Entry,
    /// The size of the rest.
    omitted: Size,
    /// See [`Lifetime::collection`].
    collection: Option<(Newest, u64)>,
}

/// A write that is ready for replication.
struct Prepared {
    plan: Plan,
    /// The first dot issued for it. `None` for a retry, which issues none.
    first_dot: Option<Dot>,
}

/// Why a write is not replicated now.
pub(super) enum NotPrepared {
    /// This subtree of the local replica must first be updated from other owners.
    ReadFirst(Path, PriorRead),
    /// The owners must first report the amounts at these paths.
    ProbeFirst(Vec<Path>),
    /// The write is a retried delete, which reports the result of its first attempt.
    WaitsForFirstAttempt,
    /// The write changes a large object's expiry. A plain write could be acknowledged while a collector retires the object.
    NeedsTransaction,
    /// The write ends with this reply.
    Reply(Box<PlainReply>),
}

impl From<RequestError> for NotPrepared {
    fn from(rejection: RequestError) -> NotPrepared {
        NotPrepared::Reply(Box::new(rejection.into()))
    }
}

impl From<PrepareError> for NotPrepared {
    fn from(error: PrepareError) -> NotPrepared {
        RequestError::from(error).into()
    }
}

impl PendingWrite {
    #[inline(always)]
    fn read_state(&self, cx: &Cx<'_>, store: &mut Store, lookup: LookupHint) -> Result<LocalState, StoreError> {
        let partition = self.partition;
        let key = &self.key;
        let is_holder = cx.cluster.is_holder(partition);
        let is_plain = is_holder && self.signed.is_none() && self.first_attempt.is_none() && self.intent.plain_leaf().is_some();
        if is_plain
            && self.kept.is_none()
            && let Some(current) = store.plain_state(partition, key, lookup)
        {
            return Ok(LocalState::Plain(current.dot));
        }

        if is_holder
            && self.first_attempt.is_none()
            && store.is_collection_at(partition, key, lookup)
            && let Some(part) = self.read_part(cx, store)?
        {
            return Ok(LocalState::Entry(part));
        }

        let (entry, _) = if !is_holder {
            // A fallback node has only its hint for the key.
            store.read_hint(partition, key)?.unwrap_or_default()
        } else if self.first_attempt.is_some() || self.kept.is_some() || self.intent.needs_values() {
            // A patch needs the document's paths, and a retry replicates the values.
            store.read_at(partition, key, lookup).map(|(entry, position, _)| (entry, position))?
        } else if self.signed.is_none() || self.intent.only_removes() {
            // Paths and sizes matter only for the siblings of a new value.
            store.read_only_dots(partition, key)?
        } else {
            store.read_dots(partition, key)?
        };

        let is_deadline = is_holder && matches!(self.intent, Intent::Expire { .. });
        let digest = if is_deadline { self.string_digest(cx.cluster, store, &entry) } else { None };
        // The entry is whole, so there are no other values to bound.
        let collection = digest.map(|digest| (Newest::default(), digest));
        Ok(LocalState::Entry(LocalEntry { entry, omitted: Size::default(), collection }))
    }

    /// The digest with which the deadline of a large string is replicated alone. The string is stored as a collection from its
    /// first deadline on, and [`Self::read_part`] has indexed it.
    fn string_digest(&self, cluster: &Cluster, store: &Store, entry: &Entry) -> Option<u64> {
        let digest = store.collection_digest(self.partition, &self.key)?;
        let (value, others) = entry.live().split_first()?;
        let is_string = value.is_plain() && others.iter().all(|other| other.is_key_expiry() && other.is_deadline());

        // An older owner would decline the deadline, and so would the fallback node of an owner that is down.
        let is_accepted = cluster.topology().is_some_and(|topology| topology.config().protocol >= PROTOCOL_STRING_DEADLINES)
            && cluster.preference_list(self.partition).down.is_empty();
        (is_string && is_accepted && !is_internal_key(&self.key)).then_some(digest)
    }

    /// `None` if the write needs the whole collection.
    fn read_part(&self, cx: &Cx<'_>, store: &mut Store) -> Result<Option<LocalEntry>, StoreError> {
        let is_deadline = matches!(self.intent, Intent::Expire { .. });
        let collection = if is_deadline { store.read_newest(self.partition, &self.key)? } else { None };

        let Some(mut selection) = collection.map(|_| Selection::summary()).or_else(|| self.intent.selection()) else {
            return Ok(None);
        };
        if (self.kept.is_some() || self.last_writer_wins) && matches!(self.intent, Intent::Changes(_)) {
            selection.add_sample();
        }

        let part = store.read_part(self.partition, &self.key, Some(&selection))?;
        if expired::needs_whole_collection(cx, store, self, &part) {
            return Ok(None);
        }
        Ok(Some(LocalEntry {
            entry: part.entry,
            omitted: part.omitted,
            collection: collection.filter(|_| part.omitted.leaves > 0),
        }))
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
        if matches!(pending.intent, Intent::Expire { .. }) && pending.first_attempt.is_none() && pending.caught_up.is_none() {
            // An expiry applies to every acknowledged write, so it reads a majority.
            self.read_first(cx, replica, caller, pending, Path::ROOT, PriorRead::Majority);
            return;
        }

        let ready = replica.check_ready(partition, &pending.key);
        match ready.and_then(|()| Ok(pending.read_state(cx, replica.store_mut(), lookup)?)) {
            Ok(ref state) => self.continue_write(cx, replica, caller, pending, state, lookup),
            Err(blocked) => {
                let key = pending.key.clone();
                let id = self.suspend(cx, caller, pending);
                if let Err(reason) = replica.defer(cx, partition, Task::Prepare(key, id), blocked) {
                    self.fail(cx, replica, id, RequestError::unreadable(reason));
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
            self.fail(cx, replica, id, RequestError::unreadable(reason));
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
        let state = pending.read_state(cx, replica.store_mut(), lookup)?;

        if let Some(Machine::PendingWrite(pending)) = self.operations.remove(&id).map(|operation| operation.machine) {
            self.continue_write(cx, replica, caller, *pending, &state, lookup);
        }
        Ok(())
    }

    #[inline(always)]
    fn continue_write(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        caller: Caller,
        pending: PendingWrite,
        state: &LocalState,
        lookup: LookupHint,
    ) {
        // The lock of a Redis command already orders it with the increments.
        let is_update = matches!(caller.to, ReplyTo::Update(_));
        let awaits_all_owners =
            !is_update && matches!(state, LocalState::Entry(local) if pending.collects_amounts(cx, &local.entry));
        let prepared = match state {
            LocalState::Plain(current) => prepare_plain(cx, replica, &pending, *current, caller.wants_context),
            LocalState::Entry(local) => self.prepare_general(cx, replica, &pending, local, caller.wants_context),
        };

        match prepared {
            Ok(Prepared { plan, first_dot }) => {
                let mut dedup_entry =
                    pending.id.zip(first_dot).map(|(id, first)| self.record_attempt(cx.now, id, &plan, first, caller.deadline_ms));
                let is_blind_delete = pending.signed.is_none() && plan.dots.is_empty();
                let delete_id = dedup_entry.as_ref().filter(|_| is_blind_delete).map(|entry| (entry.session, entry.number));

                // The ring may have changed since the write was admitted.
                let route = cx.cluster.route(pending.partition);
                let w = |owners: &[_]| pending.quorum.capped_size(owners.len());
                let mut write = Write::new(plan, route.owners(), WriteConcern { w: w(route.owners()), ..pending.concern });
                if let Some(owners) = route.joint_owners() {
                    write.require_joint_quorum(owners, w(owners));
                }
                if is_blind_delete && matches!(pending.intent, Intent::Whole(_)) {
                    write.probe_first();
                } else if is_internal_key(&pending.key) {
                    write.linger_for(
                        route.writers().filter(|writer| paces_uploads(cx.health(), *writer)).collect(),
                        cx.now.monotonic_ms + OBJECT_LINGER_MS,
                    );
                }
                if awaits_all_owners {
                    await_all_owners(cx, &mut write);
                }

                let id = caller.resumed.unwrap_or_else(|| cx.next_operation_id());
                if write.has_probe() {
                    // The dedup entry is logged with the round that takes effect, which follows the probe.
                    self.probes.insert((pending.key, id), dedup_entry.take());
                }
                let mut operation = caller.operation(Machine::Write { write, delete_id });
                if matches!(pending.intent, Intent::Expire { .. }) {
                    operation.deadline_ms = operation.deadline_ms.min(cx.now.monotonic_ms + EXPIRY_CHANGE_MS_MAX);
                }
                let round = WriteRound { id, is_resumed: caller.resumed.is_some(), partition: pending.partition, lookup };
                self.replicate(cx, replica, round, operation, dedup_entry.as_ref());
            }
            Err(NotPrepared::ReadFirst(path, kind)) => self.read_first(cx, replica, caller, pending, path, kind),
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

    fn prepare_general(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        pending: &PendingWrite,
        local: &LocalEntry,
        wants_context: bool,
    ) -> Result<Prepared, NotPrepared> {
        let entry = &local.entry;
        if pending.waits_for_first_attempt() {
            return Err(NotPrepared::WaitsForFirstAttempt);
        }

        let is_increment = matches!(pending.intent, Intent::Increment { .. });
        let mut is_repeated = pending.repeated_delete().is_some();
        mutant!(IncrementAgain, is_repeated |= is_increment);
        if !is_repeated && let Some(first_attempt) = &pending.first_attempt {
            return Ok(Prepared { plan: plan_retry(cx, replica, pending, entry, first_attempt)?, first_dot: None });
        }

        let mut draft = self.draft(cx, replica, pending, local, is_repeated)?;
        draft.extend_context(&expired::deleted_by(cx, replica.store(), pending, entry));

        replica.store_mut().allow_lives();
        let first = issue_dots(cx.cluster, replica, pending.partition, draft.dots())?;
        if is_increment && !draft.superseded().is_empty() {
            self.counter_compaction.begin_draft(&pending.key, first, &mut draft);
        }

        let time = cx.clock.issue(cx.now.wall_ms);
        let plan = draft.into_plan(pending.key.clone(), first, time, pending.expires_at, wants_context);
        Ok(Prepared { plan, first_dot: Some(first) })
    }

    /// Works out the leaves that a write creates and the versions that it supersedes.
    fn draft(
        &mut self,
        cx: &Cx<'_>,
        replica: &Replica,
        pending: &PendingWrite,
        &LocalEntry { ref entry, omitted, collection }: &LocalEntry,
        is_repeated: bool,
    ) -> Result<Draft, NotPrepared> {
        let PendingWrite { partition, key, intent, .. } = pending;
        let is_unread =
            |path: &Path| pending.caught_up.as_ref().is_none_or(|read| !read.0.contains(path) || read.1 == PriorRead::Failed);
        let may_read = cx.cluster.is_holder(*partition) && is_unread(&Path::ROOT);
        let mut must_read = may_read && intent.may_index() && !is_repeated;
        mutant!(StaleArrayEdit, must_read = false);
        if must_read {
            let extent = intent.extent(entry).filter(|_| omitted.leaves > 0).cloned().unwrap_or_default();
            if is_unread(&extent) {
                return Err(NotPrepared::ReadFirst(extent, live_majority(cx.cluster, *partition)));
            }
        }

        if expired::needs_room(cx, replica.store(), pending, entry) && pending.may_read_majority(cx, &Path::ROOT) {
            return Err(NotPrepared::ReadFirst(Path::ROOT, PriorRead::Optional));
        }

        let compaction_bound = if matches!(intent, Intent::Increment { .. }) {
            self.compaction_bound(cx, replica, *partition, key, entry)
        } else {
            None
        };
        let view = View { folds: compaction_bound, ..as_view(cx, replica, entry, *partition) };

        let signed = pending.signed.as_deref();
        let drafted = if is_repeated {
            // The first attempt has taken effect, so its retry must not be rejected or turn into an array edit.
            intent.draft(view, signed).map_err(PrepareError::from)
        } else {
            let folding = folding(cx, pending, view)?;
            let is_cut_off = !cx.health().has_majority(*partition);
            let lifetime = Lifetime { expires_at: pending.expires_at, kept: pending.kept, folding, is_cut_off, collection };
            if pending.last_writer_wins {
                intent.prepare_on_winners(view, lifetime)
            } else {
                intent.prepare_in_life(view, signed, lifetime)
            }
        };
        let not_prepared = |error: PrepareError| match error {
            // The read also waits for the versions that the client saw.
            PrepareError::Draft(DraftError::Behind) if may_read => NotPrepared::ReadFirst(Path::ROOT, PriorRead::Of(1)),
            PrepareError::Draft(_) => error.into(),
            // The error may be due to a stale replica.
            _ if may_read => NotPrepared::ReadFirst(Path::ROOT, live_majority(cx.cluster, *partition)),
            _ => error.into(),
        };
        let mut draft = drafted.map_err(not_prepared)?;
        draft.count_omitted(view, signed, omitted).map_err(|error| not_prepared(error.into()))?;
        if let Some(superseded) = pending.repeated_delete() {
            draft.supersede(superseded);
        }

        pending.check_counters(cx, view)?;
        if signed.is_none()
            && let Some(reported) = &pending.reported
        {
            draft.supersede(reported);
        }

        if matches!(intent, Intent::Expire { .. }) {
            if !entry.has_winner(cx.now.wall_ms) {
                return Err(NotPrepared::Reply(Box::new(missing(cx.cluster, replica, pending, entry))));
            }

            let mut has_object = entry.live().iter().any(|version| Manifest::stored_in(version).is_some());
            mutant!(ExpireRevives, has_object = false);
            // An eviction that has already read the key would delete it in spite of a plain write.
            let mut leaves_cache =
                pending.expires_at.is_never() && cx.cluster.allows_eviction() && self.eviction_policy.covers(key);
            mutant!(PersistRacesEviction, leaves_cache = false);
            if has_object || leaves_cache {
                return Err(NotPrepared::NeedsTransaction);
            }
        }
        Ok(draft)
    }
}

#[inline(always)]
fn prepare_plain(
    cx: &mut Cx<'_>,
    replica: &mut Replica,
    pending: &PendingWrite,
    current: Option<Dot>,
    wants_context: bool,
) -> Result<Prepared, NotPrepared> {
    let leaf = pending.intent.plain_leaf().expect("only a plain write reads a plain state").clone();
    let dot = issue_dots(cx.cluster, replica, pending.partition, 1)?;
    let version = leaf.stamp(dot, cx.clock.issue(cx.now.wall_ms), pending.expires_at);
    let clock = replica.store().clock(pending.partition);
    Ok(Prepared { plan: Plan::plain(pending.key.clone(), &version, current, clock, wants_context), first_dot: Some(dot) })
}

/// Issues consecutive dots and returns the first.
#[inline]
fn issue_dots(cluster: &Cluster, replica: &mut Replica, partition: PartitionId, count: u32) -> Result<Dot, RequestError> {
    if !replica.store().can_issue_dots(partition, count) {
        let message = format!("{} is out of version ids and is restarting; nothing was written, try again", cluster.config().name);
        return Err(RequestError::new(FailureKind::Unavailable, message));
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
fn missing(cluster: &Cluster, replica: &Replica, pending: &PendingWrite, entry: &Entry) -> PlainReply {
    let mut entry = entry.clone();
    entry.fill(clock_for(cluster, replica, pending.partition));
    let answered = (cluster.owners_of(pending.partition).len() / 2 + 1) as u8;
    let signed = SignedContext { live: DotSet::new(), context: entry.context().clone() };
    PlainReply::Missing(Missing { context: signed.sign(&cluster.signing_keys(), &pending.key), answered })
}
