//! Prepares an admitted write against the local replica, and issues its dots.
//!
//! A write stays on the stack unless it has to wait. The local replica applies it before the next write to its key is prepared.

use super::admit::Rejection;
use super::operation::{Caller, Machine, PendingWrite, ReadParams, ReplyTo};
use crate::broken::mutant;
use crate::coordinator::{Draft, DraftError, Intent, Plan, PrepareError, Question, View, Write};
use crate::limits::RETRY_HINT_MS;
use crate::message::{FailureKind, Missing, OperationId, Position, Reply};
use crate::peer::replica::Task;
use crate::peer::{Now, Output, Peer};
use crate::ring::PartitionId;
use crate::storage::{Store, StoreError, Whereabouts};
use crate::vclock::{Dot, Entry, Kind, Path, Sealed, Seen};
use bytes::Bytes;

/// As much of a key's local state as a write needs.
enum LocalState {
    /// For a plain value that replaces at most one: the dot of that version. See [`Plan::plain`].
    Plain(Option<Dot>),
    Entry(Box<Entry>),
}

/// A write that is ready for replication.
struct Prepared {
    plan: Plan,
    /// The first dot issued for it. `None` for a retry, which issues none.
    first_dot: Option<Dot>,
}

/// Why a write is not replicated now.
enum NotPrepared {
    /// The local replica must first be updated from this many owners.
    ReadFirst(usize),
    /// It is a retried delete, which reports the result of its first attempt.
    WaitsForFirstAttempt,
    /// It ends with this reply.
    Reply(Box<Reply>),
}

impl From<Rejection> for NotPrepared {
    fn from(rejection: Rejection) -> NotPrepared {
        NotPrepared::Reply(Box::new(rejection.into()))
    }
}

impl PendingWrite {
    #[inline]
    fn read_state(&self, store: &mut Store, is_owner: bool, found: Whereabouts) -> Result<LocalState, StoreError> {
        let (partition, key) = (self.partition, &self.key);
        let is_plain = is_owner && self.sealed.is_none() && self.again.is_none() && self.intent.plain_leaf().is_some();
        if is_plain && let Some(current) = store.plain_held(partition, key, found) {
            return Ok(LocalState::Plain(current.dot));
        }
        let (entry, _) = match is_owner {
            // A patch needs the document's paths, and a retry replicates the values.
            true if self.again.is_some() || self.intent.needs_values() => store.read(partition, key)?,
            true => store.read_dots(partition, key)?,
            // A fallback node has only its hint for the key.
            false => store.read_hint(partition, key)?.unwrap_or_default(),
        };
        Ok(LocalState::Entry(Box::new(entry)))
    }
}

impl Peer {
    /// Starts an admitted write. `found` is the prefetched lookup of its key.
    #[inline]
    pub(super) fn start_write(
        &mut self,
        now: Now,
        caller: Caller,
        pending: PendingWrite,
        found: Whereabouts,
        outbox: &mut Vec<Output>,
    ) {
        let partition = pending.partition;
        if matches!(pending.intent, Intent::Expire { .. }) && pending.again.is_none() {
            // An expiry applies to every acknowledged write, so it reads a majority.
            return self.read_first(now, caller, pending, self.cluster.owners_of(partition).len() / 2 + 1, outbox);
        }
        let ready = self.replica.check_ready(partition, &pending.key);
        match ready.and_then(|()| Ok(pending.read_state(self.replica.store_mut(), self.cluster.is_owner(partition), found)?)) {
            Ok(state) => self.continue_write(now, caller, pending, (state, found), outbox),
            Err(blocked) => {
                let task = Task::Prepare(pending.key.clone(), self.suspend(now, caller, pending));
                self.on_blocked(now, partition, task, blocked, outbox);
            }
        }
    }

    /// Moves a write that has to wait into the operation table, which enforces its deadline.
    fn suspend(&mut self, now: Now, caller: Caller, pending: PendingWrite) -> OperationId {
        let id = self.next_operation_id();
        self.begin(now, id, caller.operation(Machine::PendingWrite(Box::new(pending))));
        id
    }

    /// Continues a suspended write whose turn for its key has come. After an error it stays suspended.
    pub(in crate::peer) fn try_resume_write(
        &mut self,
        now: Now,
        id: OperationId,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return Ok(()) };
        let caller = operation.caller();
        let Machine::PendingWrite(pending) = &mut operation.machine else { return Ok(()) };
        if let (None, Some(write)) = (&pending.again, pending.id) {
            // Another attempt may have been prepared in the meantime.
            let first = self.requests.retries.get(write.session, write.number);
            pending.again = first.filter(|first| first.digest == write.digest).cloned().map(Box::new);
        }
        let found = Whereabouts::default();
        let state = pending.read_state(self.replica.store_mut(), self.cluster.is_owner(pending.partition), found)?;
        if let Some(Machine::PendingWrite(pending)) = self.requests.operations.remove(&id).map(|operation| operation.machine) {
            self.continue_write(now, caller, *pending, (state, found), outbox);
        }
        Ok(())
    }

    fn continue_write(
        &mut self,
        now: Now,
        caller: Caller,
        pending: PendingWrite,
        (state, found): (LocalState, Whereabouts),
        outbox: &mut Vec<Output>,
    ) {
        let prepared = match state {
            LocalState::Plain(current) => self.prepare_plain(now, &pending, current, caller.wants_context),
            LocalState::Entry(entry) => self.prepare_general(now, &pending, &entry),
        };
        match prepared {
            Ok(Prepared { plan, first_dot }) => {
                let dedup_entry =
                    pending.id.zip(first_dot).map(|(id, first)| self.record_attempt(now, id, &plan, first, caller.deadline_ms));
                let is_blind_delete = pending.sealed.is_none() && plan.dots.is_empty();
                let removal = dedup_entry.as_ref().filter(|_| is_blind_delete).map(|entry| (entry.session, entry.number));
                let write = Write::new(plan, self.cluster.owners_of(pending.partition), pending.demand);
                let operation = caller.operation(Machine::Write { write, removal });
                self.replicate(now, operation, (pending.partition, found), dedup_entry.as_ref(), outbox);
            }
            Err(NotPrepared::ReadFirst(r)) => self.read_first(now, caller, pending, r, outbox),
            Err(NotPrepared::WaitsForFirstAttempt) => {
                let id = self.suspend(now, caller, pending);
                self.reply_to_retried_delete(now, id, outbox);
            }
            Err(NotPrepared::Reply(reply)) => self.reply(caller.to, *reply, Position(0), outbox),
        }
    }

    #[inline]
    fn prepare_plain(
        &mut self,
        now: Now,
        pending: &PendingWrite,
        current: Option<Dot>,
        wants_context: bool,
    ) -> Result<Prepared, NotPrepared> {
        let leaf = pending.intent.plain_leaf().expect("only a plain write reads a plain state").clone();
        let dot = self.issue_dots(pending.partition, 1)?;
        let version = leaf.into_version(dot, self.clock.issue(now.wall_ms), pending.expiry_ms);
        let clock = self.replica.store().clock(pending.partition);
        Ok(Prepared { plan: Plan::plain(pending.key.clone(), &version, current, clock, wants_context), first_dot: Some(dot) })
    }

    fn prepare_general(&mut self, now: Now, pending: &PendingWrite, entry: &Entry) -> Result<Prepared, NotPrepared> {
        if pending.waits_for_first_attempt() {
            return Err(NotPrepared::WaitsForFirstAttempt);
        }
        let is_increment = matches!(pending.intent, Intent::Increment { .. });
        let mut is_repeated = pending.repeated_delete().is_some();
        mutant!(IncrementAgain, is_repeated |= is_increment);
        if let Some(again) = pending.again.as_ref().filter(|_| !is_repeated) {
            return Ok(Prepared { plan: self.plan_retry(pending, entry, again)?, first_dot: None });
        }
        let mut draft = self.draft(now, pending, entry, is_repeated)?;
        let first = self.issue_dots(pending.partition, draft.dots())?;
        if is_increment && !draft.covered().is_empty() {
            draft.cover_too(&self.requests.counter_compaction.below(&pending.key, draft.covered()));
            self.requests.counter_compaction.begin(&pending.key, first, draft.covers().clone());
        }
        let plan = draft.plan(pending.key.clone(), first, self.clock.issue(now.wall_ms), pending.expiry_ms);
        Ok(Prepared { plan, first_dot: Some(first) })
    }

    /// Works out the leaves that a write creates and the versions that it supersedes.
    fn draft(&mut self, now: Now, pending: &PendingWrite, entry: &Entry, is_repeated: bool) -> Result<Draft, NotPrepared> {
        let PendingWrite { partition, key, intent, .. } = pending;
        let may_read = self.cluster.is_owner(*partition) && !pending.has_caught_up;
        let mut must_read = may_read && intent.may_index() && !is_repeated;
        mutant!(StaleArrayEdit, must_read = false);
        if must_read {
            return Err(NotPrepared::ReadFirst(self.live_majority(*partition)));
        }
        let folds = if matches!(intent, Intent::Increment { .. }) { self.compaction_bound(key, entry) } else { None };
        let view = View { folds, ..self.as_view(now, entry, *partition) };
        let drafted = match is_repeated {
            // The first attempt has taken effect, so its retry must not be rejected or turn into an array edit.
            true => intent.draw_up(view, pending.sealed.as_deref()).map_err(PrepareError::from),
            false => intent.prepare(view, pending.sealed.as_deref(), pending.expiry_ms != 0),
        };
        let mut draft = drafted.map_err(|error| match error {
            // The read also waits for the versions that the client saw.
            PrepareError::Draft(DraftError::Behind) if may_read => NotPrepared::ReadFirst(1),
            PrepareError::Draft(_) => rejection(&error).into(),
            // The error may be due to a stale replica.
            _ if may_read => NotPrepared::ReadFirst(self.live_majority(*partition)),
            _ => rejection(&error).into(),
        })?;
        pending.repeated_delete().into_iter().for_each(|covered| draft.cover_again(covered));
        if matches!(intent, Intent::Expire { .. }) {
            if !(Question { path: Path::ROOT, wall_ms: now.wall_ms }).shows_any(entry) {
                return Err(NotPrepared::Reply(Box::new(self.missing(pending, entry))));
            }
            if (1..=now.wall_ms).contains(&pending.expiry_ms) {
                // A counter's TTL hides only amounts written before it ends, so a time in the past must remove them.
                let amounts = entry.versions().iter().filter(|version| version.kind == Kind::Amount);
                draft.cover_again(&amounts.map(|version| version.dot).collect());
            }
        }
        Ok(draft)
    }

    /// Issues consecutive dots and returns the first.
    #[inline]
    fn issue_dots(&mut self, partition: PartitionId, count: u32) -> Result<Dot, Rejection> {
        if !self.replica.store().can_mint(partition, count) {
            let message =
                format!("{} is out of version ids and is restarting; nothing was written, try again", self.cluster.config().name);
            return Err(Rejection(FailureKind::Unavailable, message, RETRY_HINT_MS));
        }
        Ok(self.replica.store_mut().mint(partition, count))
    }

    /// A majority of the owners, or all live ones if they are fewer: reading first must not refuse a write that can reach its W.
    fn live_majority(&self, partition: PartitionId) -> usize {
        let owners = self.cluster.owners_of(partition);
        owners.iter().filter(|owner| self.cluster.is_live(**owner)).count().min(owners.len() / 2 + 1)
    }

    /// The partition clock to prepare a write with. It is empty on a fallback node (mutant `standin_clock`).
    pub(super) fn clock_for(&self, partition: PartitionId) -> &Seen {
        if self.cluster.is_owner(partition) { self.replica.store().clock(partition) } else { const { &Seen::new() } }
    }

    /// The local state against which a write is prepared.
    pub(super) fn as_view<'a>(&'a self, now: Now, entry: &'a Entry, partition: PartitionId) -> View<'a> {
        let (clock, time) = (self.clock_for(partition), self.clock.next(now.wall_ms));
        View { entry, clock, folds: None, wall_ms: now.wall_ms, time }
    }

    /// The dot after which an increment may compact this actor's amounts, or `None` if it may compact none. A fallback node never
    /// compacts: it keeps no trace of delivered hints, so it could accept an already compacted amount again.
    fn compaction_bound(&mut self, key: &Bytes, entry: &Entry) -> Option<Dot> {
        let partition = self.cluster.partition_of(key);
        if !self.cluster.is_owner(partition) {
            return None;
        }
        let store = self.replica.store();
        if let Some(placement) = self.cluster.placement() {
            self.requests.counter_compaction.sweep(|key, dot| store.clock(placement.partition(key)).contains(dot));
        }
        let clock = store.clock(partition);
        let may_fold = self.requests.counter_compaction.may_fold(key, |dot| clock.contains(dot) || entry.has_seen(dot));
        may_fold.then(|| store.began_behind(partition))
    }

    /// The response to an expiry request whose majority read found no value.
    fn missing(&self, pending: &PendingWrite, entry: &Entry) -> Reply {
        let mut entry = entry.clone();
        entry.fill(self.clock_for(pending.partition));
        let answered = (self.cluster.owners_of(pending.partition).len() / 2 + 1) as u8;
        let sealed = Sealed { live: Seen::new(), context: entry.context().clone() };
        Reply::Missing(Missing { context: sealed.seal(&self.cluster.seal_keys(), &pending.key), answered })
    }

    /// Suspends a write until the local replica has been updated from `r` owners.
    fn read_first(&mut self, now: Now, caller: Caller, pending: PendingWrite, r: usize, outbox: &mut Vec<Output>) {
        let (partition, key) = (pending.partition, pending.key.clone());
        let must_see = pending.sealed.as_ref().map(|sealed| sealed.live.clone()).filter(|live| !live.is_empty());
        let params = ReadParams {
            to: ReplyTo::Write(self.suspend(now, caller, PendingWrite { has_caught_up: true, ..pending })),
            id: self.next_operation_id(),
            deadline_ms: caller.deadline_ms,
            partition,
            key,
            r,
            must_see: must_see.map(Box::new),
            path: Path::ROOT,
            last_writer_wins: false,
            wants_context: false,
        };
        self.begin_read(now, params, outbox);
    }
}

/// The client's error for a write that cannot be prepared.
pub(super) fn rejection(error: &PrepareError) -> Rejection {
    use DraftError::*;
    let kind = match error {
        PrepareError::Draft(Behind) => {
            let message = "too few owners of the key are reachable to fetch the versions in the context: try again later, or write \
                 without a context";
            return Rejection(FailureKind::Unavailable, message.to_string(), RETRY_HINT_MS);
        }
        PrepareError::Draft(TooManySiblings(_) | SiblingsTooLarge(_))
        | PrepareError::ArrayConflict(_)
        | PrepareError::ArrayChanged(_) => FailureKind::TooManySiblings,
        PrepareError::Draft(ValueTooLarge(_) | DocumentTooLarge { .. } | TooManyMembers(_)) => FailureKind::TooLarge,
        _ => FailureKind::BadRequest,
    };
    Rejection(kind, error.to_string(), 0)
}
