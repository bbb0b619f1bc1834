//! The writes of Redis commands, and the additions of native transactions, as typed data. `evaluate` gives them their meaning.
//!
//! Peers exchange these types. Variants travel by name, so a later protocol can add more.

use super::{Body, Change, Condition, Expiry, Failure, FailureKind, KeyStep, Part};
use crate::vclock::Path;
use crate::vclock::sorted::Score;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A command's change to one key. Unless it names an expiry, it keeps that of the key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Replaces the value with a string.
    Put(Bytes, Expiry),
    /// Deletes the key.
    Delete,
    /// Makes the key expire after this many milliseconds.
    ExpireAfter(u64),
    /// Makes the key expire at a time.
    ExpireAt {
        /// Unix milliseconds.
        at_ms: u64,
        /// True if the key will be gone at once.
        is_past: bool,
    },
    /// Clears the expiry of the key, and those of its members.
    Persist,
    /// Changes the whole key if conditions hold.
    If(Box<Conditional>),

    /// Adds to a counter, or to a string of digits.
    Add(i64),
    /// Adds the float with these digits to a string.
    AddFloat(Bytes),
    /// Appends to a string.
    Append(Bytes),

    /// Adds to a set.
    AddMembers(BTreeSet<Bytes>),
    /// Removes from a set.
    RemoveMembers(BTreeSet<Bytes>),

    /// Writes fields of a hash.
    SetFields(BTreeMap<Bytes, Bytes>),
    /// Writes a field unless it exists.
    CreateField(Box<Field>),
    /// Adds to a field.
    AddToField(Bytes, i64),
    /// Adds the float in [`Field::value`] to a field.
    AddFloatToField(Box<Field>),
    /// Removes fields of a hash.
    RemoveFields(BTreeSet<Bytes>),

    /// Adds members to a sorted set, or changes their scores.
    SetScores(BTreeMap<Bytes, Score>),
    /// Like `SetScores` with options, for one member after the other.
    SetScoresIf(ScoreOptions, Vec<(Bytes, Score)>),
    /// Removes from a sorted set.
    RemoveScores(BTreeSet<Bytes>),

    /// Writes a path of a document.
    SetJson(Box<JsonWrite>),
    /// Deletes a path of a document, and the key if that empties its root.
    DeleteJson(Path),

    /// A native transaction's `Add`. A missing key becomes a string, unless the step resolves siblings.
    AddToValue(i64),
    /// A native transaction's `AddToField`, at a dotted path of any object.
    AddAtPath(String, i64),
    /// A native transaction's `Append`, which also turns a document into bytes.
    AppendToValue(Bytes),
    /// Adds to the integer or counter at a dotted path, which may be empty. A missing one becomes a JSON integer.
    AddToJson(String, i64),
    /// Changes the value at a path of a document.
    Amend(Box<Amendment>),
}

/// See [`Operation::Amend`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Amendment {
    /// A dotted path; empty for the whole key.
    pub(crate) path: String,
    pub(crate) amend: Amend,
    /// By default, the value keeps its expiry or gets the key's.
    pub(crate) expiry: Option<Expiry>,
}

/// The change of an [`Amendment`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Amend {
    /// Appends the elements of this JSON array.
    Append(Bytes),
    /// Like [`Operation::AddToJson`], but a missing value becomes a counter.
    Increment(i64),
    /// Applies a merge patch, also inside an array.
    Merge(Bytes),
}

/// See [`Operation::If`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Conditional {
    /// True if a hash, a set or a sorted set is an error.
    pub(crate) needs_string: bool,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) action: Action,
    pub(crate) returns: Returns,
}

/// The write of a [`Conditional`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    Put(Bytes, Expiry),
    Delete,
    Expire(Expiry),
}

/// How a [`Conditional`] reports its result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Returns {
    /// [`Outcome::Stored`] or [`Outcome::Unmet`].
    Status,
    /// [`Outcome::Flag`].
    Flag,
    /// The previous value, whether or not the conditions held.
    Previous,
}

/// A field of a hash.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Field {
    pub(crate) name: Bytes,
    pub(crate) value: Bytes,
}

/// The options of ZADD.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ScoreOptions {
    pub(crate) only_new: bool,
    pub(crate) only_existing: bool,
    pub(crate) only_greater: bool,
    pub(crate) only_less: bool,
    pub(crate) counts_changed: bool,
    pub(crate) increments: bool,
}

/// See [`Operation::SetJson`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct JsonWrite {
    pub(crate) path: Path,
    /// True if the path ends with an array index, which must exist.
    pub(crate) is_element: bool,
    pub(crate) json: Bytes,
    pub(crate) may_create: bool,
    pub(crate) may_replace: bool,
}

/// The write that results from evaluating an operation.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Edit {
    pub change: Change,
    pub expiry: Expiry,
}

/// The result of an operation, from which the reply of its command follows.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// A value was written.
    Stored,
    /// A condition was false.
    Unmet,
    /// True if there was something to change.
    Flag(bool),
    /// A sum, a length or a count.
    Number(i128),
    /// The digits of a float.
    Text(Bytes),
    /// A member's new score.
    Score(Score),
    /// The members or fields that were added or removed. Commands that were combined each count their own.
    Changed(BTreeSet<Bytes>),
}

/// Why an operation has no outcome. Only a failure of kind `Unknown` may have written. The messages are those of Redis.
#[derive(Clone, PartialEq, Debug, thiserror::Error, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum OperationError {
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("increment or decrement would overflow")]
    Overflow,
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    #[error("hash value is not an integer")]
    FieldNotAnInteger,
    #[error("value is not a valid float")]
    NotAFloat,
    #[error("hash value is not a float")]
    FieldNotAFloat,
    #[error("value is NaN or Infinity")]
    InfiniteAmount,
    #[error("increment would produce NaN or Infinity")]
    InfiniteSum,
    #[error("resulting score is not a number (NaN)")]
    NotAScore,
    #[error("new objects must be created at the root")]
    MissingRoot,
    #[error("array index out of range")]
    MissingElement,
    /// The operation's edit depends on a value, as for INCR of a string, so a quorum write could lose a concurrent one.
    #[error("the operation needs a transaction")]
    NeedsTransaction,
    #[error("{}", .0.message)]
    Failed(Box<Failure>),
}

/// The end of an operation.
pub(crate) type OperationResult = Result<Outcome, OperationError>;

impl Operation {
    /// The operation as conditions and an action, if it has such a form.
    pub(crate) fn to_conditional(&self) -> Option<Conditional> {
        let on_existing = |action| Conditional::new([Condition::Present], action, Returns::Flag);
        Some(match self {
            Operation::If(conditional) => (**conditional).clone(),
            Operation::Put(value, expiry) => Conditional::new([], Action::Put(value.clone(), *expiry), Returns::Status),
            Operation::Delete => on_existing(Action::Delete),
            Operation::ExpireAfter(ttl_ms) => on_existing(Action::Expire(Expiry::After(*ttl_ms))),
            Operation::ExpireAt { at_ms, .. } => on_existing(Action::Expire(Expiry::At(*at_ms))),
            _ => return None,
        })
    }

    /// True if a quorum write can commit it, because concurrent ones merge. All others take a consensus round.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        use Operation::*;
        self.names_members() || matches!(self, Put(..) | Delete | ExpireAfter(_) | ExpireAt { .. } | Persist | Add(_))
    }

    /// True if it only adds, sets or removes members. Its outcome then lists those that it has changed.
    #[inline]
    pub(crate) fn names_members(&self) -> bool {
        matches!(self, Operation::AddMembers(_) | Operation::SetFields(_) | Operation::SetScores(_))
            || self.removed_names().is_some()
    }

    /// The members that it removes, if it does nothing else.
    pub(crate) fn removed_names(&self) -> Option<&BTreeSet<Bytes>> {
        match self {
            Operation::RemoveMembers(names) | Operation::RemoveFields(names) | Operation::RemoveScores(names) => Some(names),
            _ => None,
        }
    }

    /// True if it may need more space.
    pub(crate) fn adds_data(&self) -> bool {
        match self {
            Operation::If(conditional) => conditional.action != Action::Delete,
            Operation::Delete | Operation::DeleteJson(_) => false,
            _ => self.removed_names().is_none(),
        }
    }

    /// True if its edit holds a total, which is right only for the value that it was computed from.
    pub(crate) fn is_cumulative(&self) -> bool {
        matches!(self, Operation::Add(_) | Operation::Append(_)) || self.increments_field()
    }

    /// True for HINCRBY and HINCRBYFLOAT. Unlike HSET, they keep a field's own expiry.
    pub(crate) fn increments_field(&self) -> bool {
        matches!(self, Operation::AddToField(..) | Operation::AddFloatToField(_))
    }

    /// True if its command replies with the key's previous value.
    pub(crate) fn returns_previous(&self) -> bool {
        matches!(self, Operation::If(conditional) if conditional.returns == Returns::Previous)
    }

    /// The part of the key on which it depends.
    pub(crate) fn sample(&self) -> Part {
        match self {
            _ if let Some(names) = self.removed_names() => Part::sample_of(names),
            Operation::AddMembers(names) => Part::sample_of(names),
            Operation::SetFields(fields) => Part::sample_of(fields.keys()),
            Operation::CreateField(field) | Operation::AddFloatToField(field) => Part::sample_of([&field.name]),
            Operation::AddToField(name, _) => Part::sample_of([name]),
            Operation::SetScores(scores) => Part::sample_of(scores.keys()),
            Operation::SetScoresIf(_, scores) => Part::sample_of(scores.iter().map(|(name, _)| name)),
            Operation::SetJson(write) => Part::Sample(vec![write.path.first_segment().unwrap_or_default()]),
            // A member of the root may be its last.
            Operation::DeleteJson(path) if path.depth() > 1 => Part::Sample(Vec::from_iter(path.first_segment())),
            _ => Part::whole_sample(),
        }
    }

    /// The paths of that part.
    pub(crate) fn paths(&self) -> Vec<Path> {
        if let Part::Sample(paths) = self.sample() { paths } else { vec![Path::ROOT] }
    }

    /// The size of its arguments, with `overhead` bytes for each member.
    pub(crate) fn bytes(&self, overhead: usize) -> usize {
        use Operation::*;
        let member = |name: &Bytes| overhead + name.len();
        match self {
            Delete | ExpireAfter(_) | ExpireAt { .. } | Persist | Add(_) | AddToValue(_) => 0,
            Put(value, _) | AddFloat(value) | Append(value) | AppendToValue(value) | AddToField(value, _) => value.len(),
            AddAtPath(path, _) | AddToJson(path, _) => path.len(),
            Amend(amendment) => match &amendment.amend {
                self::Amend::Append(json) | self::Amend::Merge(json) => amendment.path.len() + json.len(),
                self::Amend::Increment(_) => amendment.path.len(),
            },
            If(conditional) => {
                let value_bytes = if let Action::Put(value, _) = &conditional.action { value.len() } else { 0 };
                value_bytes + conditional.conditions.iter().map(Condition::bytes).sum::<usize>()
            }
            AddMembers(names) | RemoveMembers(names) | RemoveFields(names) | RemoveScores(names) => names.iter().map(member).sum(),
            SetFields(fields) => fields.iter().map(|(name, value)| member(name) + value.len()).sum(),
            CreateField(field) | AddFloatToField(field) => member(&field.name) + field.value.len(),
            SetScores(scores) => scores.keys().map(member).sum(),
            SetScoresIf(_, scores) => scores.iter().map(|(name, _)| member(name)).sum(),
            SetJson(write) => write.path.as_bytes().len() + write.json.len(),
            DeleteJson(path) => path.as_bytes().len(),
        }
    }

    /// The kind of request that its plain write is, as named in metrics.
    pub(crate) fn request_kind(&self) -> &'static str {
        match self {
            Operation::Put(..) => "put",
            Operation::Delete => "remove",
            Operation::ExpireAfter(_) | Operation::ExpireAt { .. } | Operation::Persist => "expire",
            _ => "update",
        }
    }
}

impl Conditional {
    /// An action on a key of any type.
    pub(crate) fn new(conditions: impl IntoIterator<Item = Condition>, action: Action, returns: Returns) -> Conditional {
        Conditional { needs_string: false, conditions: conditions.into_iter().collect(), action, returns }
    }

    pub(crate) fn on_string(self) -> Conditional {
        Conditional { needs_string: true, ..self }
    }

    /// The step of a transaction that does the same, except that it cannot require a string.
    pub(crate) fn to_step(&self, key: &Bytes) -> KeyStep {
        let edit = match &self.action {
            Action::Put(value, expiry) => Edit::put(Body::Bytes(value.clone()), *expiry),
            Action::Delete => Edit::DELETE_KEY,
            Action::Expire(expiry) => Edit { change: Change::Expire, expiry: *expiry },
        };
        KeyStep { conditions: self.conditions.clone(), ..KeyStep::new(key.clone()) }.then(edit)
    }
}

impl Edit {
    pub const DELETE_KEY: Edit = Edit { change: Change::DELETE_KEY, expiry: Expiry::Never };

    pub fn put(body: Body, expiry: Expiry) -> Edit {
        Edit { change: Change::Put(body), expiry }
    }

    pub fn expire(expiry: Expiry) -> Edit {
        Edit { change: Change::Expire, expiry }
    }
}

impl From<Amendment> for Operation {
    fn from(amendment: Amendment) -> Operation {
        Operation::Amend(Box::new(amendment))
    }
}

impl From<Conditional> for Operation {
    fn from(conditional: Conditional) -> Operation {
        Operation::If(Box::new(conditional))
    }
}

impl Returns {
    pub(crate) fn outcome(self, is_met: bool) -> Outcome {
        match self {
            Returns::Flag => Outcome::Flag(is_met),
            _ if is_met => Outcome::Stored,
            _ => Outcome::Unmet,
        }
    }
}

impl Outcome {
    /// Replaces names by their number, which fits the receipt of a transaction.
    pub(crate) fn counted(self) -> Outcome {
        if let Outcome::Changed(names) = self { Outcome::Number(names.len() as i128) } else { self }
    }
}

impl From<Failure> for OperationError {
    fn from(failure: Failure) -> OperationError {
        OperationError::Failed(Box::new(failure))
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Failure {
        match error {
            OperationError::Failed(failure) => *failure,
            other => Failure::new(FailureKind::BadRequest, other.to_string()),
        }
    }
}
