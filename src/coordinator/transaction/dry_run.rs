//! Evaluates transactions on a private copy of some values, to learn their results before anything is written.

use super::{Environment, Evaluator, MergedKey, MergedKeys};
use crate::coordinator::draft::DraftError;
use crate::coordinator::reply::{ReplicaCounts, Target, render_reply};
use crate::coordinator::selection::select_step;
use crate::coordinator::{Cutoff, PrepareError};
use crate::evaluate::{self, Evaluation, KeyView};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::operation::{Action, Operation, OperationError};
use crate::message::{Attempt, Failure, Found, Reply, TransactionRequest, TransactionResult};
use crate::ring::MemberId;
use crate::vclock::{
    Actor, DocumentError, Dot, DotSet, Entry, ExpiresAt, Generation, HybridClock, IndexedEntry, Kind, Leaf, Newest, Outline, Path,
    Selection, SigningKey, SigningKeys, Size, Timestamp, Value, element_name, json_text, leaves_from_json, pack,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A copy with more versions is indexed, so that a command costs only the members that it names.
const INDEXED_LEAVES_MIN: usize = 128;

/// Values as a last-writer-wins read shows them, at a fixed time. Their dots, tags and contexts mean nothing elsewhere.
pub(crate) struct DryRun {
    keys: MergedKeys,
    /// The versions of the large keys. In `keys`, those have only the part that the last transaction needed.
    indexed: BTreeMap<Bytes, IndexedEntry>,
    clock: HybridClock,
    wall_ms: u64,
    /// The number of dots used.
    dots: u64,
}

impl DryRun {
    /// Copies the results of sample reads. Every member gets the expiry of its key. Fails if a document exceeds the limits.
    pub fn new<'a>(values: impl Iterator<Item = (&'a Bytes, Option<&'a Found>)>, wall_ms: u64) -> Result<DryRun, Failure> {
        let mut run =
            DryRun { keys: MergedKeys::default(), indexed: BTreeMap::new(), clock: HybridClock::default(), wall_ms, dots: 0 };
        let mut keys = Vec::with_capacity(values.size_hint().0);
        for (key, found) in values {
            let expires_at = found.map_or(ExpiresAt::NEVER, Found::expires_at);
            // The value was live when it was read, by another clock.
            run.wall_ms = run.wall_ms.min(expires_at.last_live_ms());

            let leaves = found.and_then(|found| found.value.as_ref()).map_or(Ok(Vec::new()), leaves).map_err(PrepareError::from)?;
            let versions: Vec<_> = leaves.into_iter().map(|leaf| leaf.stamp(run.take_dots(1), Timestamp(0), expires_at)).collect();
            let entry = Entry::new(versions, DotSet::new());
            run.indexed.extend(index(&entry).map(|indexed| (key.clone(), indexed)));
            keys.push((key.clone(), MergedKey::new(entry, None, Size::default())));
        }
        Ok(DryRun { keys: keys.into_iter().collect(), ..run })
    }

    /// The fixed time, in Unix milliseconds. All copied values are live at it.
    pub fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// The reply to a last-writer-wins read, which needs only `sample` if there is one. `None` for a key that was not copied.
    pub fn read(&self, key: &Bytes, path: &Path, sample: Option<&[Path]>) -> Option<Reply> {
        let part = self.indexed.get(key).map(|indexed| {
            let selection = sample.map_or_else(|| Selection::of(path), |paths| Selection::sample(paths.iter().cloned().collect()));
            part_of(indexed, Some(&selection)).entry
        });

        let entry = part.as_ref().unwrap_or(&self.keys.get(key)?.entry);
        Some(render_reply(entry, ReplicaCounts::default(), key, Target::Path(path, None), self.wall_ms, true))
    }

    /// Evaluates an operation, but leaves its edit to the caller. `None` for a key that was not copied.
    pub fn evaluate(&self, key: &[u8], operation: &Operation) -> Option<Result<Evaluation, OperationError>> {
        let part = self.indexed.get(key).map(|indexed| {
            let mut selection = Selection::summary();
            if !only_changes_expiry(operation) {
                evaluate::select(operation, &mut selection);
            }
            part_of(indexed, Some(&selection).filter(|selection| !selection.is_whole())).entry
        });

        let entry = part.as_ref().unwrap_or(&self.keys.get(key)?.entry);
        let outline = Outline::of_key(entry, self.wall_ms);
        Some(evaluate::evaluate(operation, &KeyView::of_versions(entry, outline.as_ref(), self.wall_ms, true)))
    }

    /// The size of a key's copy, on which the cost of reading it depends.
    pub fn size(&self, key: &[u8]) -> Size {
        if let Some(indexed) = self.indexed.get(key) {
            return indexed.totals().size();
        }
        self.keys.get(key).map(|merged| Size::measure(merged.entry.live())).unwrap_or_default()
    }

    /// Indexes a key that writes have made large.
    pub fn index_if_grown(&mut self, key: &Bytes) {
        if !self.indexed.contains_key(key)
            && let Some(merged) = self.keys.get(key)
            && let Some(indexed) = index(&merged.entry)
        {
            self.indexed.insert(key.clone(), indexed);
        }
    }

    /// Evaluates a transaction, whose writes later calls see.
    pub fn run(&mut self, transaction: &TransactionRequest) -> TransactionResult {
        let mut parts = Vec::new();
        for (key, indexed) in self.indexed.iter().filter(|(key, _)| transaction.keys().any(|named| named == *key)) {
            let part = part_for_deadline(indexed, transaction, self.wall_ms)
                .unwrap_or_else(|| part_of(indexed, selection_of(key, transaction).as_ref()));
            parts.push((key.clone(), part.entry.clone()));
            *self.keys.get_mut(key).expect("it was copied") = part;
        }

        let reply = self.run_on_parts(transaction);

        for (key, before) in parts {
            let after = self.keys.get(&key).expect("it was copied");
            let mut indexed = self.indexed.remove(&key);
            match &mut indexed {
                Some(indexed) if after.omitted.leaves > 0 => {
                    indexed.change(&before.difference(&after.entry), &after.entry.difference(&before))
                }
                _ => indexed = index(&after.entry),
            }
            self.indexed.extend(indexed.map(|indexed| (key, indexed)));
        }
        reply
    }

    fn run_on_parts(&mut self, transaction: &TransactionRequest) -> TransactionResult {
        let environment = Environment {
            keeps_wholes: false,
            time: Cutoff::unchecked(self.wall_ms),
            first_dot: self.take_dots(0),
            clock: &mut self.clock,
            signing_keys: SigningKeys { newest: SigningKey { number: 0, secret: [0; 16] }, previous: None },
            coordinator: Attempt { member: MemberId(0), generation: Generation(0) },
            answered: 0,
            is_being_deleted: &|_, _| false,
            merge_result: &|_| None,
        };

        let mut evaluator = Evaluator::new(environment, std::mem::take(&mut self.keys), 0);
        let reply = evaluator.run(transaction);

        self.dots += u64::from(evaluator.changes.dots);
        self.keys = evaluator.keys;
        reply
    }

    /// The first of the next `count` dots.
    fn take_dots(&mut self, count: u64) -> Dot {
        let first = Dot { actor: Actor(1), counter: self.dots + 1 };
        self.dots += count;
        first
    }
}

fn index(entry: &Entry) -> Option<IndexedEntry> {
    if entry.live().len() < INDEXED_LEAVES_MIN { None } else { IndexedEntry::new(pack(entry), entry) }
}

/// At least the selected versions, or all without a selection.
fn part_of(indexed: &IndexedEntry, selection: Option<&Selection>) -> MergedKey {
    let (entry, omitted) = match selection.and_then(|selection| indexed.select(selection)).filter(|(_, omitted)| omitted.leaves > 0)
    {
        Some((versions, omitted)) => (Entry::new(versions, DotSet::new()), omitted),
        None => (indexed.to_entry(DotSet::new()), Size::default()),
    };
    MergedKey::new(entry, None, omitted)
}

/// True for EXPIRE and its relatives. Their outcome depends on the key's expiry, but not on its members.
fn only_changes_expiry(operation: &Operation) -> bool {
    match operation {
        Operation::ExpireAfter(_) | Operation::ExpireAt { .. } | Operation::Persist => true,
        Operation::If(conditional) => matches!(conditional.action, Action::Expire(_)) && !conditional.needs_string,
        _ => false,
    }
}

/// A sample of the key, if the transaction only sets its expiry, and a deadline for that sample governs all other members too.
fn part_for_deadline(indexed: &IndexedEntry, transaction: &TransactionRequest, wall_ms: u64) -> Option<MergedKey> {
    let [step] = &transaction.steps[..] else { return None };
    let lifetimes = &indexed.totals().lifetimes;
    let reads_key = step.wants_value || !step.conditions.is_empty();
    if reads_key || !step.write.as_ref()?.sets_future_expiry(wall_ms) || !lifetimes.is_regular() {
        return None;
    }

    let sample = part_of(indexed, Some(&Selection::summary()));
    let has_latest_life = sample.entry.live().iter().any(|version| Newest::of(version).born >= lifetimes.newest().born);
    has_latest_life.then_some(sample)
}

/// `None` if the transaction needs the whole key.
fn selection_of(key: &Bytes, transaction: &TransactionRequest) -> Option<Selection> {
    let mut selection = Selection::default();
    for step in transaction.steps.iter().filter(|step| step.key == key) {
        select_step(step, &mut selection)?;
    }
    Some(selection)
}

/// A stored object can be within the limits although its text, with all its punctuation, is not.
fn leaves_of_members(json: &[u8]) -> Result<Vec<Leaf>, DraftError> {
    let members = json_text::members(json).ok_or(DocumentError::TooLarge { bytes: json.len() })?;
    let mut leaves = Vec::with_capacity(members.len());
    for (name, value) in members {
        leaves.extend(leaves_from_json(value.as_bytes(), &Path::ROOT.push(&name)?)?);
    }
    Ok(leaves)
}

/// A counter becomes its digits, which gives every command the same result.
fn leaves(value: &Value) -> Result<Vec<Leaf>, DraftError> {
    let element =
        |member: Bytes| Ok(Leaf { path: Path::ROOT.push(&element_name(&member))?, kind: Kind::Element, value: Bytes::new() });
    match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => Ok(vec![Leaf::bytes(bytes.clone())]),
        Value::Typed(typed) => Ok(vec![Leaf { kind: Kind::Typed, ..Leaf::bytes(typed.as_packed().clone()) }]),
        Value::Json(json) if json.len() > DOCUMENT_BYTES_MAX => leaves_of_members(json),
        Value::Json(json) => Ok(leaves_from_json(json, &Path::ROOT)?),
        Value::Set(members) => members.iter().map(element).collect(),
    }
}

#[cfg(test)]
mod tests;
