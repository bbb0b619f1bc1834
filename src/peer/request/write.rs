//! Write coordination: read the local state, prepare the write, assign dots, replicate and count acks.

use super::operation::{Machine, ReadParams, ReplyTo};
use crate::broken::mutant;
use crate::coordinator::{
    Acknowledged, Draft, DraftError, FirstTry, Intent, Outcome, Plan, PrepareError, Question, Remembered, Shown, View, Write,
    Written, receipt,
};
use crate::limits::RETRY_HINT_MS;
use crate::message::{Applied, Attempt, FailureKind, Missing, Naming, OperationId, Position, Reply, Uncovered};
use crate::peer::replica::Task;
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{RetryNote, StoreError};
use crate::vclock::{Dot, Entry, Kind, Path, Sealed, Seen, pack, unpack};
use bytes::Bytes;
use std::sync::Arc;

impl Peer {
    /// Continues a write once the local state of its key has been read.
    pub(in crate::peer) fn on_view(&mut self, now: Now, id: OperationId, view: Result<Entry, String>, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get(&id) else { return };
        let Machine::PendingWrite(pending) = &operation.machine else { return };
        let mut entry = match view {
            Ok(entry) => entry,
            Err(reason) => return self.fail(id, FailureKind::Storage, reason, 0, outbox),
        };
        let partition = pending.partition;
        let is_owner = self.cluster.is_owner(partition);
        // Another attempt of this write may have been prepared while this one waited for the disk or for other owners.
        let meanwhile = pending
            .retry
            .as_ref()
            .and_then(|retry| self.requests.retries.get(retry.session, retry.number).filter(|first| first.digest == retry.digest));
        if pending.waits_for_first_attempt() {
            return self.reply_to_retried_delete(now, id, outbox);
        }
        let is_increment = matches!(pending.intent, Intent::Increment { .. });
        let mut is_repeated = pending.repeated_delete().is_some();
        mutant!(IncrementAgain, is_repeated |= is_increment);
        if let Some(again) = pending.again.clone().filter(|_| !is_repeated) {
            return self.replicate_retry(id, &entry, &again, outbox);
        }
        if let Some(meanwhile) = meanwhile.cloned().filter(|_| !is_repeated) {
            // This view may hold only dots, but replicating the state again needs the values.
            self.remember(id, meanwhile);
            return self.view_for(now, id, outbox);
        }
        let may_read = is_owner && !pending.has_caught_up;
        if pending.intent.may_index() && !is_repeated {
            let mut must_read = may_read;
            mutant!(StaleArrayEdit, must_read = false);
            if must_read {
                return self.read_first(now, id, self.live_majority(partition), outbox);
            }
            self.add_pending_writes(partition, &pending.key, &mut entry);
        }
        let is_expiry = matches!(pending.intent, Intent::Expire { .. });
        let everything = Question { path: Path::ROOT, wall_ms: now.wall_ms };
        let folds = if is_increment { self.compaction_bound(&pending.key.clone(), &entry) } else { None };
        let Some(Machine::PendingWrite(pending)) = self.requests.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let view = View { folds, ..self.as_view(now, &entry, partition) };
        let sealed = pending.sealed.as_deref();
        let prepared = match is_repeated {
            // The first attempt has taken effect, so its retry must not be rejected or turn into an array edit.
            true => pending.intent.draw_up(view, sealed).map_err(PrepareError::from),
            false => pending.intent.prepare(view, sealed, pending.expiry_ms != 0),
        };
        match prepared {
            Ok(_) if is_expiry && !everything.shows_any(&entry) => self.reply_missing(id, &entry, outbox),
            Ok(mut draft) => {
                pending.repeated_delete().into_iter().for_each(|covered| draft.cover_again(covered));
                if is_expiry && (1..=now.wall_ms).contains(&pending.expiry_ms) {
                    // A counter's TTL hides only amounts written before it ends, so a time in the past must remove them.
                    let amounts = entry.versions().iter().filter(|version| version.kind == Kind::Amount);
                    draft.cover_again(&amounts.map(|version| version.dot).collect());
                }
                self.replicate(now, id, draft, outbox);
            }
            Err(PrepareError::Draft(DraftError::Behind)) if may_read => self.catch_up(now, id, outbox),
            Err(PrepareError::Draft(DraftError::Behind)) => {
                let message = "too few owners of the key are reachable to fetch the versions in the context: try again later, or \
                     write without a context"
                    .to_string();
                self.fail(id, FailureKind::Unavailable, message, RETRY_HINT_MS, outbox);
            }
            Err(PrepareError::Draft(error)) => {
                let kind = match error {
                    DraftError::TooManySiblings(_) | DraftError::SiblingsTooLarge(_) => FailureKind::TooManySiblings,
                    DraftError::ValueTooLarge(_) | DraftError::DocumentTooLarge { .. } | DraftError::TooManyMembers(_) => {
                        FailureKind::TooLarge
                    }
                    DraftError::Document(_) | DraftError::Path(_) | DraftError::NoMember | DraftError::Behind => {
                        FailureKind::BadRequest
                    }
                };
                self.fail(id, kind, error.to_string(), 0, outbox);
            }
            // The refusal may be due to a stale replica.
            Err(_) if may_read => self.read_first(now, id, self.live_majority(partition), outbox),
            Err(error @ (PrepareError::ArrayConflict(_) | PrepareError::ArrayChanged(_))) => {
                self.fail(id, FailureKind::TooManySiblings, error.to_string(), 0, outbox);
            }
            Err(error) => self.fail(id, FailureKind::BadRequest, error.to_string(), 0, outbox),
        }
    }

    /// A majority of the owners, or all live ones if they are fewer: reading first must not refuse a write that can reach its W.
    fn live_majority(&self, partition: PartitionId) -> usize {
        let owners = self.cluster.owners_of(partition);
        owners.iter().filter(|owner| self.cluster.is_live(**owner)).count().min(owners.len() / 2 + 1)
    }

    /// Merges this coordinator's writes that its replica has yet to apply, so that array edits of one batch build on each other.
    fn add_pending_writes(&self, partition: PartitionId, key: &Bytes, entry: &mut Entry) {
        entry.fill(self.clock_for(partition));
        self.outgoing.loopback().writes_of(key).filter_map(|packed| unpack(packed).ok()).for_each(|pending| entry.merge(pending));
    }

    fn remember(&mut self, id: OperationId, first: Remembered) {
        if let Some(operation) = self.requests.operations.get_mut(&id)
            && let Machine::PendingWrite(pending) = &mut operation.machine
        {
            pending.again = Some(Box::new(first));
        }
    }

    /// Assigns dots to a prepared write and replicates it.
    fn replicate(&mut self, now: Now, id: OperationId, mut draft: Draft, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let until_ms = operation.deadline_ms;
        let Machine::PendingWrite(pending) = &mut operation.machine else { return };
        if !self.replica.store().can_mint(pending.partition, draft.dots()) {
            let message =
                format!("{} is out of version ids and is restarting; nothing was written, try again", self.cluster.config().name);
            return self.fail(id, FailureKind::Unavailable, message, RETRY_HINT_MS, outbox);
        }
        let is_blind_removal = pending.sealed.is_none() && draft.dots() == 0;
        let is_fold = matches!(pending.intent, Intent::Increment { .. }) && !draft.covered().is_empty();
        let (key, demand, expiry_ms, mut retry) = (pending.key.clone(), pending.demand, pending.expiry_ms, pending.retry.take());
        let partition = pending.partition;
        let first = self.replica.store_mut().mint(partition, draft.dots());
        let time = self.clock.issue(now.wall_ms);
        if is_fold {
            draft.cover_too(&self.requests.counter_compaction.below(&key, draft.covered()));
            self.requests.counter_compaction.begin(&key, first, draft.covers().clone());
        }
        if let Some(retry) = &mut retry {
            (retry.first, retry.count, retry.wall_ms) = (first, draft.dots(), now.wall_ms);
            retry.covered = draft.covered().iter().copied().collect();
            // Use the monotonic clock, so that a wall clock jump cannot evict a write that may still be retried.
            self.requests.retries.insert(now.monotonic_ms, retry.session, retry.number, remembered(retry, until_ms));
        }
        let write = Write::new(draft.plan(key.clone(), first, time, expiry_ms), self.cluster.owners_of(partition), demand);
        let removal = retry.as_ref().filter(|_| is_blind_removal).map(|retry| (retry.session, retry.number));
        self.send_write(id, partition, write, (retry, removal), outbox);
    }

    /// The partition clock to prepare a write with. It is empty on a fallback node (mutant `standin_clock`).
    fn clock_for(&self, partition: PartitionId) -> &Seen {
        if self.cluster.is_owner(partition) { self.replica.store().clock(partition) } else { const { &Seen::new() } }
    }

    /// The local state against which a write is prepared.
    fn as_view<'a>(&'a self, now: Now, entry: &'a Entry, partition: PartitionId) -> View<'a> {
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

    /// Responds with `Missing` to an expiry request whose majority read found no value.
    fn reply_missing(&mut self, id: OperationId, entry: &Entry, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.remove(&id) else { return };
        let Machine::PendingWrite(pending) = operation.machine else { return };
        let partition = pending.partition;
        let mut entry = entry.clone();
        entry.fill(self.clock_for(partition));
        let answered = (self.cluster.owners_of(partition).len() / 2 + 1) as u8;
        let sealed = Sealed { live: Seen::new(), context: entry.context().clone() };
        let context = sealed.seal(&self.cluster.seal_keys(), &pending.key);
        self.reply(operation.to, Reply::Missing(Missing { context, answered }), Position(0), outbox);
    }

    fn send_write(
        &mut self,
        id: OperationId,
        partition: PartitionId,
        mut write: Write,
        (retry, removal): (Option<Box<RetryNote>>, Option<(u64, u64)>),
        outbox: &mut Vec<Output>,
    ) {
        let walk = self.cluster.preference_list(partition);
        write.send(id, &walk, self.outgoing.effects());
        self.outgoing.loopback_mut().note_write(partition);
        if let Some(operation) = self.requests.operations.get_mut(&id) {
            operation.machine = Machine::Write { write, removal };
            operation.retry = retry;
        }
        self.flush_effects(outbox);
    }

    /// Gives a retried delete without a context the result of its first attempt, once that has ended. `FirstTry` explains why
    /// nothing is replicated.
    pub(super) fn reply_to_retried_delete(&mut self, now: Now, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(Machine::PendingWrite(pending)) = self.requests.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let remembered = pending.retry.as_ref().and_then(|retry| self.requests.retries.get(retry.session, retry.number));
        match remembered.map_or(FirstTry::Unknown, |first| first.first_try(now.monotonic_ms, pending.demand)) {
            // `check` polls again.
            FirstTry::UnderWay => {}
            FirstTry::Acknowledged(acknowledged) => {
                let Some(operation) = self.requests.operations.remove(&id) else { return };
                self.reply(operation.to, Reply::Written(acknowledged.receipt.clone()), Position(0), outbox);
            }
            FirstTry::Unknown => {
                let message = format!(
                    "{} started this delete earlier and has no record of its acknowledgement. It may or may not have taken \
                     effect: read the key to check, or delete it again with a new write number",
                    self.cluster.config().name
                );
                self.fail(id, FailureKind::Unknown, message, 0, outbox);
            }
        }
    }

    /// Handles a retry by replicating the key's current state, which holds the first attempt's versions or their successors.
    fn replicate_retry(&mut self, id: OperationId, entry: &Entry, again: &Remembered, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get(&id) else { return };
        let Machine::PendingWrite(pending) = &operation.machine else { return };
        let (partition, key, demand) = (pending.partition, pending.key.clone(), pending.demand);
        if !self.cluster.is_owner(partition) && !still_holds(entry, again, pending.sealed.as_deref()) {
            let message =
                "this peer accepted the write as a fallback node and has since delivered it to the owners: read the key to check"
                    .to_string();
            return self.fail(id, FailureKind::Unknown, message, 0, outbox);
        }
        let place = (partition, key);
        let is_lost = |dot: Dot| !entry.is_live(dot) && self.repair.losses().may_hold(&place, dot);
        let mut has_lost_dot = again.dots().into_iter().any(is_lost);
        mutant!(LossesForgotten, has_lost_dot = false);
        if has_lost_dot {
            // The version is missing without having been superseded.
            let message = format!(
                "{} started this write earlier and has since lost its copy of the key. It may or may not have taken effect: read \
                 the key to check, or write again with a new write number",
                self.cluster.config().name
            );
            return self.fail(id, FailureKind::Unknown, message, 0, outbox);
        }
        let (_, key) = place;
        let clock = self.clock_for(partition);
        let is_unseen = |dot: Dot| !entry.has_seen(dot) && !clock.contains(dot);
        if again.dots().into_iter().any(is_unseen) || entry.dots().any(|dot| again.covered.contains(dot)) {
            // The local state predates the write, so replicating it would not include the write.
            let message = format!(
                "{} has not applied the first attempt yet, which is waiting for disk I/O: read the key to see whether it took \
                 effect",
                self.cluster.config().name
            );
            return self.fail(id, FailureKind::Unknown, message, 0, outbox);
        }
        // Replicas must not report versions newer than the first attempt for superseding: they may have been acknowledged since.
        let written = entry.versions().iter().find(|version| version.dot == again.first);
        let before = written.map(|version| version.time);
        let is_array_edit = written.zip(pending.intent.target()).is_some_and(|(version, path)| version.is_array_above(path));
        let scope = match pending.sealed.is_none() && !is_array_edit {
            true => pending.intent.draw_up(self.as_view(self.now, entry, partition), None).ok().and_then(Draft::scope),
            false => None,
        };
        let naming = scope
            .zip(before)
            .map_or(Naming::Nothing, |(scope, before)| Naming::Of(Arc::new(Uncovered { scope, dots: again.dots(), before })));
        let mut entry = entry.clone();
        entry.fill(clock);
        // Return the context that the first attempt would have, including the client's own (a retry carries the same one). An
        // increment does not require this replica to have the versions the client has seen, so the session must keep requiring
        // them.
        let (mut context, mut left) = (again.covered.clone(), Seen::new());
        if let Some(sealed) = &pending.sealed {
            context.union_with(&sealed.context);
            context.union_with(&sealed.live);
            left = sealed.live.clone();
            left.subtract(&again.covered);
        }
        let plan = Plan {
            key: key.clone(),
            entry: pack(&entry),
            naming,
            dots: again.dots(),
            covered: again.covered.dots().collect(),
            shown: Some(Box::new(Shown { context, left })),
        };
        let write = Write::new(plan, self.cluster.owners_of(partition), demand);
        self.send_write(id, partition, write, (None, None), outbox);
    }

    /// Reads the key from other owners before an expiry change, or a patch whose context is ahead of this replica.
    pub(super) fn catch_up(&mut self, now: Now, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(pending) = self.pending(id) else { return };
        let is_expiry = matches!(pending.intent, Intent::Expire { .. });
        // A patch needs only the versions its client saw. An expiry needs every acknowledged write, and so a majority.
        let r = if is_expiry { self.cluster.owners_of(pending.partition).len() / 2 + 1 } else { 1 };
        self.read_first(now, id, r, outbox);
    }

    /// Updates the local replica from `r` owners, then prepares the write again.
    fn read_first(&mut self, now: Now, id: OperationId, r: usize, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let Machine::PendingWrite(pending) = &mut operation.machine else { return };
        pending.has_caught_up = true;
        let (partition, key, deadline_ms) = (pending.partition, pending.key.clone(), operation.deadline_ms);
        let must_see = pending.sealed.as_ref().map(|sealed| sealed.live.clone()).filter(|live| !live.is_empty());
        let params = ReadParams {
            id: self.next_operation_id(),
            to: ReplyTo::Write(id),
            deadline_ms,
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

    /// Handles a replica's response to one or more writes or hint deliveries.
    pub(in crate::peer) fn on_applied(&mut self, now: Now, from: MemberId, applied: &Applied, outbox: &mut Vec<Output>) {
        for id in &applied.operations {
            if !self.on_hint_applied(now, from, *id, applied) {
                self.on_write_applied(now, from, *id, applied, outbox);
            }
        }
    }

    fn on_write_applied(&mut self, now: Now, from: MemberId, id: OperationId, applied: &Applied, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        let Machine::Write { write, .. } = &mut operation.machine else { return };
        match write.on_applied(from, applied) {
            // Another fallback node may accept it.
            Outcome::Pending if applied.refused.is_some() => self.replicate_to_fallbacks(id, outbox),
            Outcome::Pending => {}
            Outcome::Again => {
                let Some(mut operation) = self.requests.operations.remove(&id) else { return };
                let new_id = self.next_operation_id();
                if let Machine::Write { write, .. } = &mut operation.machine {
                    let walk = self.cluster.preference_list(self.cluster.partition_of(write.key()));
                    write.send(new_id, &walk, self.outgoing.effects());
                }
                operation.retry = None;
                self.begin(now, new_id, operation);
                self.flush_effects(outbox);
            }
            Outcome::Done(written) => self.finish_write(id, written, outbox),
        }
    }

    /// Sends a write to newly selected fallback nodes.
    pub(super) fn replicate_to_fallbacks(&mut self, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(Machine::Write { write, .. }) = self.requests.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let walk = self.cluster.preference_list(self.cluster.partition_of(write.key()));
        if let Some(Machine::Write { write, .. }) = self.requests.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            write.send_to_new(id, &walk, self.outgoing.effects());
            self.flush_effects(outbox);
        }
    }

    fn finish_write(&mut self, id: OperationId, written: Written, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get(&id) else { return };
        let Machine::Write { write, removal } = &operation.machine else { return };
        self.requests.counter_compaction.acknowledge(write.key(), &written.dots);
        let coordinator = Attempt { member: self.cluster.me(), start: self.replica.store().start() };
        let seal = operation.wants_context.then(|| self.cluster.seal_keys());
        let receipt = receipt(written, coordinator, write.key(), seal);
        if let Some((session, number)) = *removal {
            self.requests.retries.acknowledge(session, number, Acknowledged { demand: write.demand(), receipt: receipt.clone() });
        }
        let to = operation.to;
        self.requests.operations.end(&id);
        self.reply(to, Reply::Written(receipt), Position(0), outbox);
    }

    /// Reads the local state of the key for a write that this peer coordinates, and passes it to [`Peer::on_view`].
    pub(super) fn view_for(&mut self, now: Now, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(pending) = self.pending(id) else { return };
        let (partition, key) = (pending.partition, pending.key.clone());
        self.run_in_order(now, partition, Task::View(key, id), outbox);
    }

    pub(in crate::peer) fn try_view(
        &mut self,
        now: Now,
        partition: PartitionId,
        key: &Bytes,
        id: OperationId,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let entry = match (self.cluster.is_owner(partition), self.pending_needs_values(id)) {
            (true, true) => self.replica.store_mut().read(partition, key)?.0,
            (true, false) => self.replica.store_mut().read_dots(partition, key)?.0,
            // A fallback node has only its hint for the key.
            (false, _) => self.replica.store_mut().read_hint(partition, key)?.map(|held| held.0).unwrap_or_default(),
        };
        self.on_view(now, id, Ok(entry), outbox);
        Ok(())
    }
}

/// True if a fallback node's hint still has every dot that the first attempt created or superseded. An owner keeps them
/// permanently, a fallback node only until delivery. Replicating less would acknowledge a write that the replicas do not hold.
fn still_holds(entry: &Entry, again: &Remembered, sealed: Option<&Sealed>) -> bool {
    let mut needed: Seen = again.dots().into_iter().collect();
    needed.union_with(&again.covered);
    if let Some(sealed) = sealed {
        needed.union_with(&sealed.context);
        needed.union_with(&sealed.live);
    }
    needed.subtract(entry.context());
    needed.subtract(&entry.dots().collect());
    needed.is_empty()
}

/// Converts a persisted dedup entry to its in-memory form. `until_ms` is the first attempt's deadline, or 0 if it ran in an earlier
/// generation.
pub(in crate::peer) fn remembered(note: &RetryNote, until_ms: u64) -> Remembered {
    let RetryNote { digest, first, count, .. } = *note;
    Remembered { digest, first, count, covered: note.covered.clone(), until_ms, acknowledged: None }
}
