//! Replaces the backend while the commands of a block run on a copy of their keys, and records their writes.

use crate::broken::mutant;
use crate::coordinator::DryRun;
use crate::evaluate::Evaluation;
use crate::limits::{RESP_STAGED_MESSAGE_BYTES_MAX, RESP_STAGED_READ_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::channel::Published;
use crate::message::operation::{Edit, Operation, OperationError, Outcome};
use crate::message::{
    Detail, Expiry, Failure, FailureKind, Found, KeyOperation, Mutation, PlainReply, Transaction, TransactionReply,
};
use crate::ops::redis::response::Response;
use crate::ops::{Lookup, Part, unexpected_reply};
use crate::vclock::Path;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

/// Reading a member costs about as much as copying this many bytes.
const MEMBER_BYTES: usize = 64;
/// Running a command costs about as much as copying this many bytes.
const COMMAND_BYTES: usize = 1 << 10;
/// Merging a patch copies the earlier ones.
const MERGED_BYTES_MAX: usize = 64 << 10;
/// The work after which other tasks get a turn. Each turn extends the hold on the locks.
const TURN_BYTES: usize = 64 << 10;

pub(crate) struct Stage {
    /// The keys as they were read.
    values: Arc<[(Bytes, Option<Found>)]>,
    copy: RefCell<DryRun>,
    writes: RefCell<Vec<(Bytes, Mutation)>>,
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
    has_error: Cell<bool>,
    is_committed: Cell<bool>,
    /// The local time at which the attempt began, in Unix milliseconds, or the last at which all its values were live.
    wall_ms: u64,
    /// The TIME of its scripts.
    pub(crate) script_time_ms: Option<u64>,
}

/// The start of a stage, from which another thread makes its own.
pub(crate) struct Origin {
    values: Arc<[(Bytes, Option<Found>)]>,
    wall_ms: u64,
    script_time_ms: Option<u64>,
}

/// The effects of the commands on a stage that was made from an [`Origin`].
#[derive(Default)]
pub(crate) struct Effects {
    writes: Vec<(Bytes, Mutation)>,
    refusal: Option<String>,
}

/// The number of writes and messages at some point.
pub(crate) struct Savepoint {
    writes: usize,
    messages: usize,
}

impl Origin {
    pub(crate) fn stage(&self) -> Stage {
        Stage::new(self.values.clone(), self.wall_ms, self.script_time_ms).expect("the same values have been copied before")
    }
}

impl Stage {
    /// Fails if a document exceeds the limits.
    pub(super) fn new(values: Arc<[(Bytes, Option<Found>)]>, wall_ms: u64, script_time_ms: Option<u64>) -> Result<Stage, Failure> {
        let copy = RefCell::new(copy_of(&values, wall_ms)?);
        let wall_ms = copy.borrow().wall_ms();

        Ok(Stage {
            values,
            copy,
            writes: RefCell::default(),
            messages: RefCell::default(),
            message_bytes: Cell::new(0),
            refusal: OnceCell::new(),
            read_bytes: Cell::new(0),
            turn_bytes: Cell::new(0),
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

    /// Frees the copy, since many stages may be waiting for a thread. Requires: no command runs on this stage, before or after.
    pub(crate) fn hand_over(&self) -> Origin {
        self.copy.replace(copy_of(&[], self.wall_ms).expect("no values exceed no limit"));
        Origin { values: self.values.clone(), wall_ms: self.wall_ms, script_time_ms: self.script_time_ms }
    }

    pub(crate) fn take_effects(&self) -> Effects {
        Effects { writes: self.writes.take(), refusal: self.refusal().cloned() }
    }

    /// Takes over the effects of the stage that was made from [`Stage::hand_over`].
    pub(crate) fn adopt(&self, effects: Effects) {
        self.writes.replace(effects.writes);
        if let Some(reason) = effects.refusal {
            self.refuse(reason);
        }
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint { writes: self.writes.borrow().len(), messages: self.messages.borrow().len() }
    }

    /// Undoes the writes since a savepoint, by replaying the earlier writes on a new copy. Rollbacks are too rare for an undo log.
    pub(crate) fn roll_back(&self, savepoint: Savepoint) {
        self.messages.borrow_mut().truncate(savepoint.messages);

        let mut writes = self.writes.borrow_mut();
        if writes.len() == savepoint.writes {
            return;
        }

        writes.truncate(savepoint.writes);
        let repeated = copy_of(&self.values, self.wall_ms).and_then(|mut copy| {
            for (key, mutation) in writes.iter().cloned() {
                copy.run(&Transaction::new([step_on(&key, &Part::SUMMARY).then(mutation)]))?;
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
    pub(crate) fn begin_command<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> bool {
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

    /// The mutations to commit. A key's consecutive ones of one kind are merged, since each would be evaluated and replicated.
    pub(super) fn take_writes(&self) -> Vec<(Bytes, Mutation)> {
        let mut writes = self.writes.take();
        writes.sort_by(|left, right| left.0.cmp(&right.0));
        writes.dedup_by(|next, last| next.0 == last.0 && absorb(&mut last.1, &next.1));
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
        let Evaluation { edit, outcome } = self.copy.borrow().evaluate(key, operation).ok_or_else(unexpected_reply)??;
        let previous = self.previous_value(key, operation)?;

        if let Some(Edit { change, expiry }) = edit {
            let mutation = Edit { change, expiry: self.expiry_to_commit(expiry) }.into_mutation(operation);
            self.transact(Transaction::new([KeyOperation::new(key.clone()).then(mutation)]).with_detail(Detail::Values))?;
        }
        Ok((outcome, previous))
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

    /// Evaluates a transaction. Only its mutations are recorded: the commit has conditions of its own.
    pub(super) fn transact(&self, mut transaction: Transaction) -> TransactionReply {
        let mut writes = self.writes.borrow_mut();
        for operation in &mut transaction.operations {
            let earlier = || writes.iter().filter(|(key, _)| *key == operation.key).map(|(_, mutation)| mutation);
            // All members then share one expiry. Only the commit knows it, since a TTL counts from the proposer's clock.
            let mut has_set_expiry = earlier().any(|mutation| matches!(mutation, Mutation::Expire(_) | Mutation::Put(..)));
            mutant!(BlockPinsOwnTtl, has_set_expiry = false);

            if !has_set_expiry && earlier().any(removes_members) {
                self.pin_expiry(operation);
            }
        }

        let outcome = self.copy.borrow_mut().run(&transaction)?;
        if outcome.succeeded() {
            writes.extend(transaction.operations.into_iter().filter_map(|operation| Some((operation.key, operation.mutation?))));
        }

        if writes.len() > TRANSACTION_OPERATIONS_MAX {
            return Err(self.refuse(format!("it has more than {TRANSACTION_OPERATIONS_MAX} writes")));
        }
        Ok(outcome)
    }

    /// Replaces "keep" with the expiry that the block sees. Once the block has removed the longest-lived member, the real key
    /// expires with the next one, but its copy does not.
    fn pin_expiry(&self, operation: &mut KeyOperation) {
        use Mutation::{Elements, Merge, Put, Set};
        if let Some(Put(_, expiry) | Set(.., expiry) | Merge(_, expiry) | Elements(.., expiry)) = &mut operation.mutation
            && *expiry == Expiry::Keep
            && let Some(PlainReply::Found(found)) = self.copy.borrow().read(&operation.key, &Path::ROOT, Some(&[]))
        {
            *expiry = Expiry::exactly(found.expires_at()).clamped(self.wall_ms);
        }
    }
}

/// A step of a transaction that reports a key's tag and expiry, with siblings resolved as in other commands.
pub(crate) fn step_on(key: &Bytes, sample: &Part) -> KeyOperation {
    KeyOperation { last_writer_wins: true, ..sample.of(key) }
}

fn copy_of(values: &[(Bytes, Option<Found>)], wall_ms: u64) -> Result<DryRun, Failure> {
    DryRun::new(values.iter().map(|(key, found)| (key, found.as_ref())), wall_ms)
}

fn removes_members(mutation: &Mutation) -> bool {
    match mutation {
        Mutation::Delete(path) => !path.is_empty(),
        Mutation::Elements(_, _, remove, _) => !remove.is_empty(),
        _ => false,
    }
}

/// Makes `last` also have the effect of `next`, if one mutation can.
fn absorb(last: &mut Mutation, next: &Mutation) -> bool {
    match (last, next) {
        // With one sign, the sum overflows a value only if a step does.
        (Mutation::Add(sum), Mutation::Add(amount)) if amount.signum() == sum.signum() => {
            let Some(total) = sum.checked_add(*amount) else { return false };
            *sum = total;
        }
        // Commands merge only objects of scalars, in which the last duplicate of a name wins.
        (Mutation::Merge(patch, expiry), Mutation::Merge(more, other))
            if expiry == other && patch.len() + more.len() <= MERGED_BYTES_MAX =>
        {
            *patch = [&patch[..patch.len() - 1], b",", &more[1..]].concat().into();
        }
        // Commands change only the members of the root, and a removal writes nothing that could expire.
        (Mutation::Elements(_, added, removed, _), Mutation::Elements(_, more_added, more_removed, _))
            if added.is_empty() && more_added.is_empty() =>
        {
            removed.extend_from_slice(more_removed);
        }
        (Mutation::Elements(_, added, removed, expiry), Mutation::Elements(_, more_added, more_removed, other))
            if expiry == other && removed.is_empty() && more_removed.is_empty() =>
        {
            added.extend_from_slice(more_added);
        }
        _ => return false,
    }
    true
}
