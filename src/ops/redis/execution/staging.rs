//! Replaces the backend while the commands of a block run on a copy of their keys, and records their writes.

use super::workspace::Lookups;
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::DryRun;
use crate::evaluate::Evaluation;
use crate::limits::{RESP_STAGED_MESSAGE_BYTES_MAX, RESP_STAGED_READ_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::channel::Published;
use crate::message::expiry_limit;
use crate::message::operation::{Edit, Operation, OperationError, Outcome};
use crate::message::{
    Body, Change, Detail, Expiry, Failure, FailureKind, Found, KeyStep, Reply, StepWrite, TransactionRequest, TransactionResult,
};
use crate::ops::redis::response::Response;
use crate::ops::{Lookup, Part, unexpected_reply};
use crate::vclock::Path;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Reading a member costs about as much as copying this many bytes.
const MEMBER_BYTES: usize = 64;
/// Running a command costs about as much as copying this many bytes.
const COMMAND_BYTES: usize = 1 << 10;
/// Keeps merged members far within the limits of one write.
const MERGED_BYTES_MAX: usize = 64 << 10;
/// The work after which other tasks get a turn. Each turn extends the hold on the locks.
const TURN_BYTES: usize = 64 << 10;

pub(crate) struct StagingArea {
    /// The keys as they were read.
    values: Arc<[(Bytes, Option<Found>)]>,
    copy: RefCell<DryRun>,
    writes: RefCell<Vec<(Bytes, StepWrite)>>,
    /// The messages of the current block.
    messages: RefCell<Vec<Published>>,
    /// The size of the messages of all blocks.
    message_bytes: Cell<usize>,
    /// Why the block cannot be one transaction.
    refusal: OnceCell<String>,
    /// The cost of the current command's reads.
    read_bytes: Cell<usize>,
    /// The cost of the commands since the last turn of other tasks.
    turn_bytes: Cell<usize>,
    /// The keyspace hits and misses. Commands may run on several copies, so only those of the last reach the statistics.
    pub(super) lookups: Cell<Lookups>,
    /// True if the current command only reads. The lookups of a command such as RENAME are neither hits nor misses.
    pub(super) is_reading: Cell<bool>,
    has_error: Cell<bool>,
    is_committed: Cell<bool>,
    /// The local time at which the attempt began, in Unix milliseconds, or the last at which all its values were live.
    wall_ms: u64,
    /// The TIME of its scripts.
    pub(crate) script_time_ms: Option<u64>,
}

/// The start of a staging area, from which another thread makes its own.
pub(crate) struct Origin {
    values: Arc<[(Bytes, Option<Found>)]>,
    wall_ms: u64,
    script_time_ms: Option<u64>,
}

/// The effects of the commands on a staging area that was made from an [`Origin`].
#[derive(Default)]
pub(crate) struct StagedWrites {
    writes: Vec<(Bytes, StepWrite)>,
    refusal: Option<String>,
    lookups: Lookups,
}

/// The number of writes and messages at some point.
pub(crate) struct Savepoint {
    writes: usize,
    /// The last of those writes, if a later one may be merged into it.
    last_put: Option<(Bytes, StepWrite)>,
    messages: usize,
    lookups: Lookups,
}

impl Origin {
    pub(crate) fn staging(&self) -> StagingArea {
        StagingArea::new(self.values.clone(), self.wall_ms, self.script_time_ms).expect("the same values have been copied before")
    }
}

impl StagingArea {
    /// Fails if a document exceeds the limits.
    pub(super) fn new(
        values: Arc<[(Bytes, Option<Found>)]>,
        wall_ms: u64,
        script_time_ms: Option<u64>,
    ) -> Result<StagingArea, Failure> {
        let copy = RefCell::new(copy_of(&values, wall_ms)?);
        let wall_ms = copy.borrow().wall_ms();

        Ok(StagingArea {
            values,
            copy,
            writes: RefCell::default(),
            messages: RefCell::default(),
            message_bytes: Cell::new(0),
            refusal: OnceCell::new(),
            read_bytes: Cell::new(0),
            turn_bytes: Cell::new(0),
            lookups: Cell::default(),
            is_reading: Cell::new(false),
            has_error: Cell::new(false),
            is_committed: Cell::new(false),
            wall_ms,
            script_time_ms,
        })
    }

    /// Records that its commands have been committed already, and run again only for their replies.
    pub(super) fn mark_committed(&self) {
        self.is_committed.set(true);
    }

    pub(crate) fn is_committed(&self) -> bool {
        self.is_committed.get()
    }

    /// Frees the copy, since many staging areas may be waiting for a thread. Requires: no command runs on this staging area, before
    /// or after.
    pub(crate) fn hand_over(&self) -> Origin {
        self.copy.replace(copy_of(&[], self.wall_ms).expect("no values exceed no limit"));
        Origin { values: self.values.clone(), wall_ms: self.wall_ms, script_time_ms: self.script_time_ms }
    }

    pub(crate) fn take_effects(&self) -> StagedWrites {
        StagedWrites { writes: self.writes.take(), refusal: self.refusal().cloned(), lookups: self.lookups.take() }
    }

    /// Takes over the effects of the staging area that was made from [`StagingArea::hand_over`].
    pub(crate) fn adopt(&self, effects: StagedWrites) {
        self.writes.replace(effects.writes);
        self.lookups.set(effects.lookups);
        if let Some(reason) = effects.refusal {
            self.refuse(reason);
        }
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        let writes = self.writes.borrow();
        let last_put = writes.last().filter(|(_, write)| puts_string(write)).cloned();
        Savepoint { writes: writes.len(), last_put, messages: self.messages.borrow().len(), lookups: self.lookups.get() }
    }

    /// Undoes the writes since a savepoint, by replaying the earlier writes on a new copy. Rollbacks are too rare for an undo log.
    pub(crate) fn roll_back(&self, savepoint: Savepoint) {
        self.messages.borrow_mut().truncate(savepoint.messages);
        self.lookups.set(savepoint.lookups);

        let mut writes = self.writes.borrow_mut();
        if writes.len() == savepoint.writes && savepoint.last_put.as_ref().is_none_or(|put| writes.last() == Some(put)) {
            return;
        }

        writes.truncate(savepoint.writes);
        if let Some(put) = savepoint.last_put {
            writes[savepoint.writes - 1] = put;
        }
        let repeated = copy_of(&self.values, self.wall_ms).and_then(|mut copy| {
            for (key, write) in writes.iter().cloned() {
                copy.run(&TransactionRequest::new([KeyStep::writing(key).then(write)]).with_detail(Detail::Values))?;
            }
            Ok(copy)
        });

        match repeated {
            Ok(copy) => *self.copy.borrow_mut() = copy,
            Err(failure) => {
                self.refuse(failure.message);
            }
        }
    }

    /// Returns true if other tasks should run before a command on these keys.
    pub(crate) fn begin_command<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, may_write: bool) -> bool {
        self.is_reading.set(!may_write);

        let is_due = self.turn_bytes.get() + self.read_bytes.take() >= TURN_BYTES;
        let earlier = if is_due { 0 } else { self.turn_bytes.get() };

        let key_bytes: usize = keys.take(TRANSACTION_OPERATIONS_MAX).map(|key| self.cost(key)).sum();
        self.turn_bytes.set(earlier + COMMAND_BYTES + key_bytes);
        is_due
    }

    fn cost(&self, key: &[u8]) -> usize {
        let size = self.copy.borrow().size(key);
        size.bytes + size.leaves * MEMBER_BYTES
    }

    /// Records that a command has failed with this reply.
    pub(crate) fn record_error(&self, error: Response) -> Response {
        self.has_error.set(true);
        error
    }

    pub(super) fn has_error(&self) -> bool {
        self.has_error.get()
    }

    /// The writes to commit. A key's consecutive ones of one kind are merged, since each would be evaluated and replicated.
    pub(super) fn take_writes(&self) -> Vec<(Bytes, StepWrite)> {
        let mut writes = self.writes.take();
        writes.sort_by(|left, right| left.0.cmp(&right.0));
        drop_replaced_expiries(&mut writes, self.wall_ms);
        writes.dedup_by(|next, last| next.0 == last.0 && absorb(&mut last.1, &next.1));

        for (_, write) in &mut writes {
            if let StepWrite::Edit(Edit { change: Change::Members(members), .. }) = write {
                // The last value of each member wins.
                *members = Vec::from_iter(BTreeMap::from_iter(std::mem::take(members)));
            }
        }
        writes
    }

    pub(crate) fn refusal(&self) -> Option<&String> {
        self.refusal.get()
    }

    /// Gives up on the block, and returns a failure for the current command.
    pub(crate) fn refuse(&self, reason: String) -> Failure {
        Failure::new(FailureKind::Unavailable, self.refusal.get_or_init(|| reason).clone())
    }

    /// Reads the copy.
    pub(super) fn read(&self, key: &Bytes, part: &Part) -> Result<Option<Found>, Failure> {
        let path = match part {
            Part::Path(path) => Path::parse(path).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?,
            Part::Whole | Part::Sample(_) | Part::Members(_) | Part::Snapshot { .. } => Path::ROOT,
        };

        if self.read_bytes.get() > RESP_STAGED_READ_BYTES_MAX {
            return Err(self.refuse(format!("one command reads more than {RESP_STAGED_READ_BYTES_MAX} bytes of values")));
        }

        self.read_bytes.set(self.read_bytes.get() + self.cost(key));
        let sample = if let Part::Sample(paths) = part { Some(&paths[..]) } else { None };
        let reply = self.copy.borrow().read(key, &path, sample).ok_or_else(unexpected_reply)?;
        Ok(Lookup::of(reply)?.into_found())
    }

    /// Records a message to send after the commit.
    pub(crate) fn publish(&self, message: Published) -> Result<(), Failure> {
        self.message_bytes.update(|bytes| bytes + message.bytes());
        if self.message_bytes.get() > RESP_STAGED_MESSAGE_BYTES_MAX {
            return Err(self.refuse(format!("it publishes more than {RESP_STAGED_MESSAGE_BYTES_MAX} bytes")));
        }

        self.messages.borrow_mut().push(message);
        Ok(())
    }

    pub(crate) fn take_messages(&self) -> Vec<Published> {
        self.messages.take()
    }

    /// Evaluates an operation, and commits its edit to the copy. Also returns the previous value, if the reply needs it.
    pub(super) fn run(&self, key: &Bytes, operation: &Operation) -> Result<(Outcome, Option<Found>), OperationError> {
        self.copy.borrow_mut().index_if_grown(key);
        let Evaluation { edit, outcome } = self.copy.borrow().evaluate(key, operation).ok_or_else(unexpected_reply)??;
        let previous = self.previous_value(key, operation)?;

        if let Some(Edit { change, expiry }) = edit {
            // The commit may guard only the key's type, and the copy does not show which numbers are counters.
            let write = if operation.is_cumulative() && !self.adds_field_after_removal(key, operation) {
                StepWrite::Operation(operation.clone())
            } else {
                StepWrite::Edit(Edit { change, expiry: self.expiry_to_commit(expiry) })
            };
            self.transact(TransactionRequest::new([KeyStep::writing(key.clone()).then(write)]).with_detail(Detail::Values))?;
        }
        Ok((outcome, previous))
    }

    /// Such a field needs [a pinned expiry](Self::pin_expiry), which only an edit has. A block that removes members guards their
    /// values, so the field is still missing at the commit.
    fn adds_field_after_removal(&self, key: &Bytes, operation: &Operation) -> bool {
        let is_missing = |path: &Path| matches!(self.copy.borrow().read(key, path, None), Some(Reply::Missing(_)));
        operation.increments_field()
            && changes_of(&self.writes.borrow(), key).any(removes_members)
            && operation.paths().iter().all(is_missing)
    }

    fn previous_value(&self, key: &Bytes, operation: &Operation) -> Result<Option<Found>, Failure> {
        if operation.returns_previous() { self.read(key, &Part::Whole) } else { Ok(None) }
    }

    /// A TTL stays relative. The proposer's clock ends the TTLs of blocks and scripts, so it must start them too.
    fn expiry_to_commit(&self, expiry: Expiry) -> Expiry {
        mutant!(
            BlockTtlByLocalClock,
            if let Expiry::After(ttl_ms) = expiry {
                return Expiry::At(self.wall_ms + ttl_ms);
            }
        );
        expiry
    }

    /// Evaluates a transaction. Only its writes are recorded: the commit has conditions of its own.
    pub(super) fn transact(&self, mut transaction: TransactionRequest) -> TransactionResult {
        let mut writes = self.writes.borrow_mut();
        for step in &mut transaction.steps {
            let Some(StepWrite::Edit(edit)) = &mut step.write else { continue };
            let earlier = || changes_of(&writes, &step.key);
            // All members then share one expiry. Only the commit knows it, since a TTL counts from the proposer's clock.
            let has_set_expiry =
                unless_mutant!(BlockPinsOwnTtl, earlier().any(|change| matches!(change, Change::Expire | Change::Put(_))), false);

            if !has_set_expiry && earlier().any(removes_members) {
                self.pin_expiry(&step.key, edit);
            }
        }

        let outcome = self.copy.borrow_mut().run(&transaction)?;
        if outcome.succeeded() {
            for (key, write) in transaction.steps.into_iter().filter_map(|step| Some((step.key, step.write?))) {
                // A string that is changed bit by bit would otherwise be kept once for each change.
                let latest = writes.last_mut();
                if !(puts_string(&write) && latest.is_some_and(|(last_key, last)| *last_key == key && absorb(last, &write))) {
                    writes.push((key, write));
                }
            }
        }

        if writes.len() > TRANSACTION_OPERATIONS_MAX {
            return Err(self.refuse(format!("it has more than {TRANSACTION_OPERATIONS_MAX} writes")));
        }
        Ok(outcome)
    }

    /// Replaces "keep" with the expiry that the block sees. Once the block has removed the longest-lived member, the real key
    /// expires with the next one, but its copy does not.
    fn pin_expiry(&self, key: &Bytes, edit: &mut Edit) {
        if edit.expiry == Expiry::Keep
            && !matches!(edit.change, Change::Delete { .. })
            && let Some(Reply::Found(found)) = self.copy.borrow().read(key, &Path::ROOT, Some(&[]))
        {
            edit.expiry = expiry_limit::shorten(Expiry::exactly(found.expires_at()), self.wall_ms);
        }
    }
}

fn copy_of(values: &[(Bytes, Option<Found>)], wall_ms: u64) -> Result<DryRun, Failure> {
    DryRun::new(values.iter().map(|(key, found)| (key, found.as_ref())), wall_ms)
}

fn changes_of<'a>(writes: &'a [(Bytes, StepWrite)], key: &'a Bytes) -> impl Iterator<Item = &'a Change> {
    writes.iter().filter_map(move |(written, write)| match write {
        StepWrite::Edit(edit) if written == key => Some(&edit.change),
        _ => None,
    })
}

fn removes_members(change: &Change) -> bool {
    match change {
        Change::Delete { path } => !path.is_empty(),
        Change::Elements { remove, .. } => !remove.is_empty(),
        _ => false,
    }
}

fn puts_string(write: &StepWrite) -> bool {
    matches!(write, StepWrite::Edit(Edit { change: Change::Put(Body::Bytes(_)), .. }))
}

/// Drops each change of expiry that a later one replaces, with only additions of members between them. The proposer would visit
/// the whole key for each, and could not merge the additions. Requires: the writes are sorted by key.
fn drop_replaced_expiries(writes: &mut Vec<(Bytes, StepWrite)>, wall_ms: u64) {
    let mut key_with_later_expiry = None;
    writes.reverse();
    writes.retain(|(key, write)| {
        if write.sets_future_expiry(wall_ms) {
            let is_replaced = key_with_later_expiry.as_ref() == Some(key);
            key_with_later_expiry = Some(key.clone());
            return !is_replaced;
        }
        if !only_adds_members(write) {
            key_with_later_expiry = None;
        }
        true
    });
    writes.reverse();
}

fn only_adds_members(write: &StepWrite) -> bool {
    match write {
        StepWrite::Edit(Edit { change: Change::Members(_), expiry: Expiry::Keep }) => true,
        StepWrite::Edit(Edit { change: Change::Elements { remove, .. }, expiry: Expiry::Keep }) => remove.is_empty(),
        StepWrite::Operation(operation) => operation.increments_field(),
        _ => false,
    }
}

/// Makes `last` also have the effect of `next`, if one write can.
fn absorb(last: &mut StepWrite, next: &StepWrite) -> bool {
    match (last, next) {
        // With one sign, the sum overflows a value only if a step does.
        (StepWrite::Operation(Operation::Add(sum)), StepWrite::Operation(Operation::Add(amount))) => {
            let Some(total) = sum.checked_add(*amount).filter(|_| amount.signum() == sum.signum()) else { return false };
            *sum = total;
            true
        }
        (StepWrite::Edit(last), StepWrite::Edit(next)) => {
            last.expiry == next.expiry && absorb_change(&mut last.change, &next.change)
        }
        _ => false,
    }
}

/// Commands change only the members of the root.
fn absorb_change(last: &mut Change, next: &Change) -> bool {
    match (last, next) {
        (Change::Put(Body::Bytes(string)), Change::Put(Body::Bytes(newer))) => *string = newer.clone(),
        (Change::Members(members), Change::Members(more))
            if Change::members_bytes(members) + Change::members_bytes(more) <= MERGED_BYTES_MAX =>
        {
            members.extend_from_slice(more);
        }
        (Change::Elements { add, remove, .. }, Change::Elements { add: more_added, remove: more_removed, .. })
            if (add.is_empty() && more_added.is_empty()) || (remove.is_empty() && more_removed.is_empty()) =>
        {
            add.extend_from_slice(more_added);
            remove.extend_from_slice(more_removed);
        }
        _ => return false,
    }
    true
}
