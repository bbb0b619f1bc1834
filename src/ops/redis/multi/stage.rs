//! Replaces the backend while the commands of a block run on a copy of their keys, and records their writes.

use crate::coordinator::DryRun;
use crate::limits::{RESP_STAGED_READ_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::{
    Condition, Expiry, Failure, FailureKind, Found, KeyOperation, Mutation, Reply, Transaction, TransactionReply,
};
use crate::ops::redis::expiry::clamp;
use crate::ops::{Change, Lookup, Part, Write, Written, unexpected_reply};
use crate::vclock::Path;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};

/// Reading a member costs about as much as copying this many bytes.
const MEMBER_BYTES: usize = 64;

pub(in crate::ops::redis) struct Stage {
    copy: RefCell<DryRun>,
    writes: RefCell<Vec<(Bytes, Mutation)>>,
    /// Why the block cannot be one transaction.
    refusal: OnceCell<String>,
    /// The cost of the current command's reads.
    read_bytes: Cell<usize>,
    /// The local time at which the attempt began, in Unix milliseconds.
    wall_ms: u64,
}

impl Stage {
    pub(super) fn new(copy: DryRun, wall_ms: u64) -> Stage {
        Stage { copy: RefCell::new(copy), writes: RefCell::default(), refusal: OnceCell::new(), read_bytes: Cell::new(0), wall_ms }
    }

    pub(super) fn begin_command(&self) {
        self.read_bytes.set(0);
    }

    pub(super) fn take_writes(&self) -> Vec<(Bytes, Mutation)> {
        self.writes.take()
    }

    pub(super) fn refusal(&self) -> Option<&String> {
        self.refusal.get()
    }

    /// Gives up on the block, and returns a failure for the current command.
    pub(in crate::ops::redis) fn refuse(&self, reason: String) -> Failure {
        Failure::new(FailureKind::Unavailable, self.refusal.get_or_init(|| reason).clone())
    }

    /// Reads the copy, of which a sample omits nothing.
    pub(in crate::ops::redis) fn read(&self, key: &Bytes, part: &Part) -> Result<Option<Found>, Failure> {
        let path = match part {
            Part::Path(path) => Path::parse(path).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?,
            Part::Whole | Part::Sample(_) => Path::ROOT,
        };
        if self.read_bytes.get() > RESP_STAGED_READ_BYTES_MAX {
            return Err(self.refuse(format!("one command reads more than {RESP_STAGED_READ_BYTES_MAX} bytes of values")));
        }
        let size = self.copy.borrow().size(key);
        self.read_bytes.set(self.read_bytes.get() + size.bytes + size.leaves * MEMBER_BYTES);
        Ok(Lookup::of(self.copy.borrow().read(key, &path).ok_or_else(unexpected_reply)?)?.into_found())
    }

    /// Applies an unconditional write to the copy.
    pub(in crate::ops::redis) fn write(&self, Write { key, change, options }: Write) -> Result<Written, Failure> {
        let operation = KeyOperation::new(key);
        let operation = match change {
            Change::Expire => operation.when(Condition::Present).then(Mutation::Expire(options.expiry)),
            Change::Put(body) => operation.then(Mutation::Put(body, clamp(options.expiry, self.wall_ms))),
            // Every command that updates a value keeps its expiry.
            update => operation.then(update.into_mutation(Expiry::Keep)),
        };
        let receipt = self.transact(Transaction::new([operation]))?.results.pop().and_then(|result| result.receipt);
        Ok(receipt.map_or(Written::Missing, Written::Plain))
    }

    /// Evaluates a transaction. Only its mutations are recorded: the commit has conditions of its own.
    pub(in crate::ops::redis) fn transact(&self, mut transaction: Transaction) -> TransactionReply {
        let mut writes = self.writes.borrow_mut();
        if writes.len() > TRANSACTION_OPERATIONS_MAX {
            return Err(self.refuse(format!("it has more than {TRANSACTION_OPERATIONS_MAX} writes")));
        }
        for operation in &mut transaction.operations {
            if writes.iter().any(|(key, mutation)| *key == operation.key && removes_members(mutation)) {
                self.pin_expiry(operation);
            }
        }
        let outcome = self.copy.borrow_mut().run(&transaction)?;
        if outcome.succeeded() {
            writes.extend(transaction.operations.into_iter().filter_map(|operation| Some((operation.key, operation.mutation?))));
        }
        Ok(outcome)
    }

    /// Replaces "keep" with the expiry that the block sees. Once the block has removed the longest-lived member, the real key expires
    /// with the next one, but its copy does not.
    fn pin_expiry(&self, operation: &mut KeyOperation) {
        use Mutation::{Elements, Merge, Put, Set};
        if let Some(Put(_, expiry) | Set(.., expiry) | Merge(_, expiry) | Elements(.., expiry)) = &mut operation.mutation
            && *expiry == Expiry::Keep
            && let Some(Reply::Found(found)) = self.copy.borrow().read(&operation.key, &Path::ROOT)
        {
            *expiry = if found.expiry_ms == 0 { Expiry::Never } else { clamp(Expiry::At(found.expiry_ms), self.wall_ms) };
        }
    }
}

fn removes_members(mutation: &Mutation) -> bool {
    match mutation {
        Mutation::Delete(path) => !path.is_empty(),
        Mutation::Elements(_, _, remove, _) => !remove.is_empty(),
        _ => false,
    }
}
