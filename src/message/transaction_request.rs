//! A transaction as the core and its frontends exchange it. Between peers its variants travel by name, so a later protocol
//! can add more.

#[cfg(feature = "server")]
use super::bucket_key::{BucketKey, Role};
use super::operation::{Action, Edit, Operation};
use super::{
    Body, Change, Condition, Expiry, Failure, FailureKind, Part, RestoreMode, TransactionOutcome, is_internal_key, may_use_reserve,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The response to a [`TransactionRequest`].
pub type TransactionResult = Result<TransactionOutcome, Failure>;

/// The size of a step or a condition without its data (bytes).
pub(super) const OVERHEAD: usize = 64;
/// The size of a member without its data (bytes). It is small enough that the largest set fits one transaction.
const MEMBER_OVERHEAD: usize = 16;

/// Steps that run in order and take effect together, with the rules of a [`Transaction`](super::Transaction).
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct TransactionRequest {
    pub(crate) steps: Vec<KeyStep>,
    /// Timeout in milliseconds; 0 for the default.
    pub(crate) deadline_ms: u32,
    /// The least that its caller needs.
    pub(crate) detail: Detail,
    /// True if a frontend can use an abridged outcome. Any other caller gets an error in its place.
    #[serde(skip)]
    pub(crate) accepts_abridged: bool,
    /// True for a frontend's read of a journal's head that may also return a later head, which is only proposed.
    #[serde(skip)]
    pub(crate) is_peek: bool,
}

/// How much the results of a transaction tell.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Detail {
    /// Everything.
    #[default]
    Full,
    /// The results lack receipts and contexts. Their only tags are those that conditions have tested.
    Values,
    /// Like `Values`, but each has the outcome or the error of its operation.
    Outcome,
}

/// One step of a transaction. It tests a part of its key, and then writes the key.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct KeyStep {
    pub key: Bytes,
    /// The part that is tested and returned. A sample counts as the whole key, but its tag covers only its paths.
    pub part: Part,
    /// All must hold.
    pub conditions: Vec<Condition>,
    pub write: Option<StepWrite>,
    /// Whether to return the previous value.
    pub wants_value: bool,
    /// Whether that value's conflicts are resolved by last-writer-wins.
    pub last_writer_wins: bool,
}

/// The write of a [`KeyStep`]. Unless it has a context, it supersedes every sibling in its way.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum StepWrite {
    /// The proposer evaluates it on the value that it finds.
    Operation(Operation),
    /// An edit that has been evaluated already, or does not depend on the value.
    Edit(Edit),
    /// Replaces the versions in a signed context.
    PutWithContext(Body, Expiry, Bytes),
    /// Writes an encoded [`KeySnapshot`](super::KeySnapshot).
    Restore(Bytes, RestoreMode),
    /// Deletes the key if all of its values have an expiry. Only peers may send it.
    Evict,
    /// Puts an [idempotency record](super::idempotency), which expires.
    Record(Bytes),
    /// Makes the key a record of the reply to all other steps. If it is one already, they do not run. It must be the last step.
    RecordReply,
}

impl TransactionRequest {
    /// A transaction with the default timeout.
    pub(crate) fn new(steps: impl IntoIterator<Item = KeyStep>) -> TransactionRequest {
        TransactionRequest { steps: steps.into_iter().collect(), ..TransactionRequest::default() }
    }

    /// Runs the operations in order, on one key.
    pub fn on_key(key: Bytes, operations: impl IntoIterator<Item = Operation>) -> TransactionRequest {
        TransactionRequest::new(operations.into_iter().map(|operation| KeyStep::new(key.clone()).then(operation)))
    }

    /// The transaction that runs one Redis command.
    pub(crate) fn of_operation(key: Bytes, operation: Operation) -> TransactionRequest {
        let step =
            if operation.returns_previous() { KeyStep::on(key, Part::Whole).returning_value() } else { KeyStep::writing(key) };
        TransactionRequest::new([step.then(operation)]).with_detail(Detail::Outcome).accepting_abridged()
    }

    pub(crate) fn with_detail(self, detail: Detail) -> TransactionRequest {
        TransactionRequest { detail, ..self }
    }

    /// For a caller that needs only tags, numbers and outcomes if the transaction writes.
    pub(crate) fn accepting_abridged(self) -> TransactionRequest {
        TransactionRequest { accepts_abridged: true, ..self }
    }

    /// The key of each step.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.steps.iter().map(|step| &step.key)
    }

    /// True if it writes nothing, and so can always be repeated.
    pub(crate) fn is_read_only(&self) -> bool {
        self.steps.iter().all(|step| step.write.is_none())
    }

    /// True if it only restores keys, none of which depends on another.
    pub(crate) fn is_bulk_restore(&self) -> bool {
        self.steps.iter().all(|step| matches!(step.write, Some(StepWrite::Restore(..))) && step.conditions.is_empty())
    }

    /// True if it names several keys that users see, and these depend on each other.
    pub(crate) fn joins_keys(&self) -> bool {
        let mut keys = self.keys().filter(|key| !is_internal_key(key));
        keys.next().is_some_and(|first| keys.any(|other| other != first)) && !self.is_bulk_restore() && !self.is_eviction()
    }

    /// Its condition that reads a [mark](Condition::Mark), if it has one.
    pub(crate) fn mark(&self) -> Option<&Condition> {
        let mut conditions = self.steps.iter().flat_map(|step| &step.conditions);
        conditions.find(|condition| matches!(condition, Condition::Mark | Condition::MarkAndHold | Condition::MarkAndRelease))
    }

    /// True if it only reads internal keys, as a copy of a journal does that catches up. A peek stands for a client's command.
    pub(crate) fn is_internal_read(&self) -> bool {
        !self.is_peek && self.steps.iter().all(|step| step.write.is_none() && is_internal_key(&step.key))
    }

    /// True if it only evicts keys, none of which depends on another.
    pub(crate) fn is_eviction(&self) -> bool {
        self.steps.iter().all(|step| matches!(step.write, Some(StepWrite::Evict)) && step.conditions.is_empty())
    }

    /// True if it is not a Redis command, and writes something that depends on a value or belongs to it.
    pub(crate) fn amends_value(&self) -> bool {
        let amends = |step: &KeyStep| match &step.write {
            Some(StepWrite::Edit(edit)) => edit.change.is_partial() || edit.change == Change::Expire,
            write => matches!(write, Some(StepWrite::Operation(_))),
        };
        self.detail == Detail::Full
            && self.steps.iter().any(|step| amends(step) && !step.last_writer_wins && !is_internal_key(&step.key))
    }

    /// True if it has a condition or a write that peers know only from `PROTOCOL_AMENDMENTS` on.
    pub(crate) fn needs_amendments(&self) -> bool {
        self.steps.iter().any(|step| {
            matches!(step.write, Some(StepWrite::Operation(Operation::Amend(_)) | StepWrite::Record(_) | StepWrite::RecordReply))
                || step.conditions.iter().any(|condition| matches!(condition, Condition::Meets(_)))
        })
    }

    /// True if it may need more space.
    pub(crate) fn adds_data(&self) -> bool {
        self.steps.iter().any(KeyStep::adds_data)
    }

    /// The size that counts towards `limits::TRANSACTION_BYTES_MAX`.
    pub(crate) fn bytes(&self) -> usize {
        self.steps.iter().map(KeyStep::bytes).sum()
    }
}

impl KeyStep {
    /// A step that only reports the key's tag.
    pub fn new(key: impl Into<Bytes>) -> KeyStep {
        KeyStep { key: key.into(), ..KeyStep::default() }
    }

    /// A step of a Redis command, which resolves siblings by last-writer-wins.
    pub fn on(key: Bytes, part: Part) -> KeyStep {
        KeyStep { part, last_writer_wins: true, ..KeyStep::new(key) }
    }

    /// Like [`KeyStep::on`], for a step that reads only as much of the key as its write needs.
    pub fn writing(key: Bytes) -> KeyStep {
        KeyStep::on(key, Part::SUMMARY)
    }

    pub fn at(self, part: Part) -> KeyStep {
        KeyStep { part, ..self }
    }

    pub fn when(mut self, condition: Condition) -> KeyStep {
        self.conditions.push(condition);
        self
    }

    pub fn then(self, write: impl Into<StepWrite>) -> KeyStep {
        KeyStep { write: Some(write.into()), ..self }
    }

    pub fn returning_value(self) -> KeyStep {
        KeyStep { wants_value: true, ..self }
    }

    /// Fails for a part that a transaction cannot test.
    pub fn check_part(&self) -> Result<(), Failure> {
        if matches!(self.part, Part::Members(_) | Part::Snapshot { .. }) { Err(Failure::part_needs_plain_read()) } else { Ok(()) }
    }

    /// The name of the bucket, if the step only asks whether that exists.
    #[cfg(feature = "server")]
    pub fn probed_bucket(&self) -> Option<&str> {
        let is_probe = self.write.is_none() && !self.wants_value && self.conditions.is_empty() && self.part == Part::Whole;
        BucketKey::of(&self.key).filter(|key| is_probe && key.role == Role::Configuration).map(|key| key.bucket)
    }

    /// The whole value that it writes, if any.
    pub fn body(&self) -> Option<&Body> {
        match self.write.as_ref()? {
            StepWrite::Edit(Edit { change: Change::Put(body), .. }) | StepWrite::PutWithContext(body, ..) => Some(body),
            _ => None,
        }
    }

    /// True if it may need more space.
    pub fn adds_data(&self) -> bool {
        let adds_data = match &self.write {
            None | Some(StepWrite::Evict | StepWrite::Edit(Edit { change: Change::Delete { .. }, .. })) => false,
            Some(StepWrite::Edit(Edit { change: Change::Elements { add, .. }, .. })) => !add.is_empty(),
            Some(StepWrite::Operation(operation)) => operation.adds_data(),
            Some(_) => true,
        };
        adds_data && !may_use_reserve(&self.key)
    }

    /// True if its write changes only the key's expiry.
    pub fn changes_expiry(&self) -> bool {
        match &self.write {
            Some(StepWrite::Edit(edit)) => edit.change == Change::Expire,
            Some(StepWrite::Operation(Operation::ExpireAfter(_) | Operation::ExpireAt { .. } | Operation::Persist)) => true,
            Some(StepWrite::Operation(Operation::If(conditional))) => matches!(conditional.action, Action::Expire(_)),
            _ => false,
        }
    }

    fn bytes(&self) -> usize {
        let part = match &self.part {
            Part::Path(path) => path.len(),
            Part::Sample(paths) => paths.iter().map(|path| path.as_bytes().len()).sum(),
            Part::Whole | Part::Members(_) | Part::Snapshot { .. } => 0,
        };
        let conditions: usize = self.conditions.iter().map(Condition::bytes).sum();
        OVERHEAD + self.key.len() + part + conditions + self.write.as_ref().map_or(0, StepWrite::bytes)
    }
}

impl Failure {
    pub(crate) fn needs_upgrade() -> Failure {
        Failure::new(FailureKind::BadRequest, "the cluster's protocol is too old for this; run `henge cluster upgrade`")
    }

    pub(crate) fn part_needs_plain_read() -> Failure {
        Failure::new(FailureKind::BadRequest, "only a plain read can query members or snapshots")
    }
}

impl StepWrite {
    /// True if the write only changes or clears its key's expiry. One that has passed at `wall_ms` would delete the key instead.
    pub(crate) fn sets_future_expiry(&self, wall_ms: u64) -> bool {
        let StepWrite::Edit(Edit { change: Change::Expire, expiry }) = self else { return false };
        *expiry != Expiry::Keep && !expiry.resolve(None, wall_ms).has_passed(wall_ms)
    }

    fn bytes(&self) -> usize {
        match self {
            StepWrite::Operation(operation) => operation.bytes(MEMBER_OVERHEAD),
            StepWrite::Edit(edit) => edit.change.bytes(),
            StepWrite::PutWithContext(body, _, context) => body_bytes(body) + context.len(),
            StepWrite::Restore(bytes, _) | StepWrite::Record(bytes) => bytes.len(),
            StepWrite::Evict | StepWrite::RecordReply => 0,
        }
    }
}

impl From<Operation> for StepWrite {
    fn from(operation: Operation) -> StepWrite {
        StepWrite::Operation(operation)
    }
}

impl From<Edit> for StepWrite {
    fn from(edit: Edit) -> StepWrite {
        StepWrite::Edit(edit)
    }
}

impl Change {
    /// About the size of its data.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Change::Put(body) => body_bytes(body),
            Change::Set { path, json } => path.len() + json.len(),
            Change::Merge(json) => json.len(),
            Change::Members(members) => Change::members_bytes(members),
            Change::Delete { path } | Change::Increment { path, .. } => path.len(),
            Change::Elements { path, add, remove } => {
                path.len() + add.iter().chain(remove).map(|member| MEMBER_OVERHEAD + member.len()).sum::<usize>()
            }
            Change::Expire => 0,
        }
    }
}

fn body_bytes(body: &Body) -> usize {
    match body {
        Body::Bytes(value) | Body::Json(value) => value.len(),
        Body::Typed(typed) => typed.as_packed().len(),
    }
}
