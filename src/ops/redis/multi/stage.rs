//! Stands in for the peer while the commands of a block run on a copy of their keys, and records their writes.

use crate::coordinator::DryRun;
use crate::gateway::resp::expiry::clamp;
use crate::gateway::resp::request::unexpected_reply;
use crate::limits::{RESP_STAGED_READ_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::{
    Condition, Expiry, Failure, FailureKind, KeyOperation, Missing, Mutation, PatchBody, Reply, Request, TTL_ABSOLUTE, Transaction,
    TransactionReply,
};
use crate::vclock::{Path, Selection};
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};

/// Reading a member costs about as much as copying this many bytes.
const MEMBER_BYTES: usize = 64;

pub(in crate::gateway::resp) struct Stage {
    copy: RefCell<DryRun>,
    writes: RefCell<Vec<(Bytes, Mutation)>>,
    /// Why the block cannot be one transaction.
    refusal: OnceCell<String>,
    /// The cost of the current command's reads.
    read_bytes: Cell<usize>,
}

impl Stage {
    pub(super) fn new(copy: DryRun) -> Stage {
        Stage { copy: RefCell::new(copy), writes: RefCell::default(), refusal: OnceCell::new(), read_bytes: Cell::new(0) }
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
    pub(in crate::gateway::resp) fn refuse(&self, reason: String) -> Failure {
        Failure::new(FailureKind::Unavailable, self.refusal.get_or_init(|| reason).clone())
    }

    /// Serves a request on a key. `None` for any other request.
    pub(in crate::gateway::resp) fn call(&self, request: &Request) -> Option<Reply> {
        let (key, mutation) = match request {
            Request::Get(get) => return Some(self.read(&get.key, &get.path).unwrap_or_else(Reply::Failed)),
            Request::Put(put) => (&put.key, Mutation::Put(put.body.clone(), expiry_of(put.ttl_ms))),
            Request::Remove(remove) => (&remove.key, Mutation::Delete(remove.path.clone())),
            Request::Update(update) => (&update.key, mutation_of(update.patch.clone())),
            Request::Expire(expire) if expire.expiry_ms == 0 => (&expire.key, Mutation::Expire(Expiry::Never)),
            Request::Expire(expire) => (&expire.key, Mutation::Expire(Expiry::At(expire.expiry_ms))),
            _ => return None,
        };
        Some(self.write(key, mutation).unwrap_or_else(Reply::Failed))
    }

    fn read(&self, key: &Bytes, path: &str) -> Result<Reply, Failure> {
        let (path, _) = Selection::parse_path(path).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?;
        if self.read_bytes.get() > RESP_STAGED_READ_BYTES_MAX {
            return Err(self.refuse(format!("one command reads more than {RESP_STAGED_READ_BYTES_MAX} bytes of values")));
        }
        let size = self.copy.borrow().size(key);
        self.read_bytes.set(self.read_bytes.get() + size.bytes + size.leaves * MEMBER_BYTES);
        self.copy.borrow().read(key, &path).ok_or_else(unexpected_reply)
    }

    fn write(&self, key: &Bytes, mutation: Mutation) -> Result<Reply, Failure> {
        let mut operation = KeyOperation::new(key.clone());
        operation.conditions.extend(matches!(mutation, Mutation::Expire(_)).then_some(Condition::Present));
        let receipt = self.transact(Transaction::new([operation.then(mutation)]))?.results.pop().and_then(|result| result.receipt);
        Ok(receipt.map_or(Reply::Missing(Missing { context: Bytes::new(), answered: 0 }), Reply::Written))
    }

    /// Evaluates a transaction. Only its mutations are recorded: the commit has conditions of its own.
    pub(in crate::gateway::resp) fn transact(&self, mut transaction: Transaction) -> TransactionReply {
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
            *expiry = if found.expiry_ms == 0 { Expiry::Never } else { clamp(Expiry::At(found.expiry_ms)) };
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

fn expiry_of(ttl_ms: u64) -> Expiry {
    if ttl_ms & TTL_ABSOLUTE == 0 { Expiry::from_ttl(ttl_ms) } else { clamp(Expiry::At(ttl_ms & !TTL_ABSOLUTE)) }
}

/// Every command that updates a value keeps its expiry.
fn mutation_of(patch: PatchBody) -> Mutation {
    match patch {
        PatchBody::Set { path, json } => Mutation::Set(path, json, Expiry::Keep),
        PatchBody::Merge { json } => Mutation::Merge(json, Expiry::Keep),
        PatchBody::Increment { path, amount } if path.is_empty() => Mutation::Add(amount),
        PatchBody::Increment { path, amount } => Mutation::AddToField(path, amount),
        PatchBody::Elements { path, add, remove } => Mutation::Elements(path, add, remove, Expiry::Keep),
    }
}
