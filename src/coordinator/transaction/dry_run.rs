//! Evaluates transactions on a private copy of some values, to learn their results before anything is written.

use super::{Environment, Evaluator, MergedKey, MergedKeys};
use crate::coordinator::PrepareError;
use crate::coordinator::draft::DraftError;
use crate::coordinator::reply::{ReplicaCounts, Target, render_reply};
use crate::message::{Attempt, Failure, Found, Reply, Transaction, TransactionReply};
use crate::ring::MemberId;
use crate::vclock::{
    Actor, Dot, DotSet, Entry, Generation, HybridClock, Kind, Leaf, Path, SigningKey, SigningKeys, Size, Timestamp, Value,
    element_name, leaves_from_json,
};
use bytes::Bytes;

/// Values as a last-writer-wins read shows them, at a fixed time. Their dots, tags and contexts mean nothing elsewhere.
pub(crate) struct DryRun {
    keys: MergedKeys,
    clock: HybridClock,
    wall_ms: u64,
    /// The number of dots used.
    dots: u64,
}

impl DryRun {
    /// Copies the results of sample reads. Every member gets the expiry of its key. Fails if a document exceeds the limits.
    pub fn new<'a>(values: impl Iterator<Item = (&'a Bytes, Option<&'a Found>)>, wall_ms: u64) -> Result<DryRun, Failure> {
        let mut run = DryRun { keys: MergedKeys::default(), clock: HybridClock::default(), wall_ms, dots: 0 };
        let mut keys = Vec::with_capacity(values.size_hint().0);
        for (key, found) in values {
            let expiry_ms = found.map_or(0, |found| found.expiry_ms);
            if expiry_ms != 0 {
                // The value was live when it was read, by another clock.
                run.wall_ms = run.wall_ms.min(expiry_ms - 1);
            }

            let leaves = found.and_then(|found| found.value.as_ref()).map_or(Ok(Vec::new()), leaves).map_err(PrepareError::from)?;
            let versions: Vec<_> = leaves.into_iter().map(|leaf| leaf.stamp(run.take_dots(1), Timestamp(0), expiry_ms)).collect();
            let entry = Entry::of(versions, DotSet::new());
            keys.push((key.clone(), MergedKey { entry, is_divergent: false, omitted: Size::default() }));
        }
        Ok(DryRun { keys: keys.into_iter().collect(), ..run })
    }

    /// The fixed time, in Unix milliseconds. All copied values are live at it.
    pub fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// The reply to a last-writer-wins read. `None` for a key that was not copied.
    pub fn read(&self, key: &Bytes, path: &Path) -> Option<Reply> {
        let entry = &self.keys.get(key)?.entry;
        Some(render_reply(entry, ReplicaCounts::default(), key, Target::Path(path, None), self.wall_ms, true))
    }

    /// The size of a key's copy, on which the cost of reading it depends.
    pub fn size(&self, key: &[u8]) -> Size {
        self.keys.get(key).map(|merged| Size::measure(merged.entry.live())).unwrap_or_default()
    }

    /// Evaluates a transaction, whose writes later calls see.
    pub fn run(&mut self, transaction: &Transaction) -> TransactionReply {
        let environment = Environment {
            wall_ms: self.wall_ms,
            first_dot: self.take_dots(0),
            clock: &mut self.clock,
            signing_keys: SigningKeys { newest: SigningKey { number: 0, secret: [0; 16] }, previous: None },
            coordinator: Attempt { member: MemberId(0), start: Generation(0) },
            answered: 0,
            has_lives: true,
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

/// A counter becomes its digits, which gives every command the same result.
fn leaves(value: &Value) -> Result<Vec<Leaf>, DraftError> {
    let element =
        |member: Bytes| Ok(Leaf { path: Path::ROOT.push(&element_name(&member))?, kind: Kind::Element, value: Bytes::new() });
    match value {
        Value::Bytes(bytes) | Value::Counter(bytes) => Ok(vec![Leaf::bytes(bytes.clone())]),
        Value::Typed(typed) => Ok(vec![Leaf { kind: Kind::Typed, ..Leaf::bytes(typed.as_packed().clone()) }]),
        Value::Json(json) => Ok(leaves_from_json(json, &Path::ROOT)?),
        Value::Set(members) => members.iter().map(element).collect(),
    }
}
