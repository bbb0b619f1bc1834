//! The history of client requests and responses that the oracles check.
//!
//! Every written value contains a unique number, so a value in a response identifies its write. A write with no response, or an
//! indeterminate one, is *unknown*: it may or may not take effect.

pub mod crdt;

use bytes::Bytes;
use henge::message::Typed;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Identifies a written value. Formatted as `v` followed by the number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueId(pub u64);

/// An index into [`History::writes`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WriteId(pub usize);

/// Identifies a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyId(pub u16);

/// An ordered set of values.
pub type Values = BTreeSet<ValueId>;

/// The part of a key that a write replaces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    /// The whole key.
    Whole,
    /// Some paths.
    Paths(Vec<Target>),
}

/// A path that a write changes, in the client's syntax.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// The path.
    pub path: String,
    /// Whether the write only deletes the path.
    pub is_removal: bool,
}

/// The outcome of a write, as seen by its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// No definite response; the write may or may not take effect.
    Unknown,
    /// The request was acknowledged.
    Acked {
        /// Time of the acknowledgement (microseconds).
        at: u64,
        /// Lower bound on the number of replicas that acknowledged.
        w: usize,
    },
    /// The request was rejected and had no effect.
    Refused,
}

/// The expiry of a write's values.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Expiry {
    /// The requested TTL in milliseconds; 0 for none.
    pub ttl_ms: u64,
    /// Lower bound on the expiry time (Unix milliseconds).
    pub at_ms: u64,
    /// Whether `at_ms` is exact, because it was observed in a version or requested as an absolute time.
    pub is_known: bool,
}

/// A write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The client.
    pub client: u64,
    /// The key.
    pub key: KeyId,
    /// The part of the key that it replaces.
    pub scope: Scope,
    /// Path and value of each leaf that it sets. Empty for a delete.
    pub values: Vec<(String, ValueId)>,
    /// The values covered by its causal context; `None` for a blind write.
    pub context: Option<Values>,
    /// The expiry of its values.
    pub expiry: Expiry,
    /// Invocation time (microseconds).
    pub invoked: u64,
    /// Latest time at which a peer can start the write (microseconds).
    pub until: u64,
    /// Whether it was retried, in which case the receipt may omit values that the first attempt superseded.
    pub is_retried: bool,
    /// The write's outcome.
    pub outcome: Outcome,
    /// The values that its receipt lists as superseded.
    pub covered: Values,
}

/// A read that was answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// The client.
    pub client: u64,
    /// The key.
    pub key: KeyId,
    /// The requested path.
    pub path: String,
    /// Effective R: the number of complete owners that responded, capped at the requested R.
    pub r: usize,
    /// Invocation time (microseconds).
    pub invoked: u64,
    /// Response time (microseconds).
    pub ended: u64,
    /// The highest wall-clock reading of any peer by then (Unix milliseconds); may be 0 if nothing expires.
    pub wall_ms: u64,
    /// The values that were live.
    pub shown: Values,
    /// The values seen by the session context sent with the read.
    pub session: Values,
}

/// All writes and answered reads of a run.
#[derive(Clone, Default, Debug)]
pub struct History {
    writes: Vec<Write>,
    reads: Vec<Read>,
    by_value: BTreeMap<ValueId, (WriteId, usize)>,
    by_key: BTreeMap<KeyId, Vec<WriteId>>,
    /// Values whose only copy was on a lost disk, with the time of the loss (microseconds).
    lost: BTreeMap<ValueId, u64>,
    /// The values that were written as bytes.
    opaque: Values,
}

impl History {
    /// Records the invocation of a write.
    pub fn invoke(&mut self, write: Write) -> WriteId {
        let id = WriteId(self.writes.len());
        for (leaf, (_, value)) in write.values.iter().enumerate() {
            let is_new = self.by_value.insert(*value, (id, leaf)).is_none();
            assert!(is_new, "every value is written once");
        }
        self.by_key.entry(write.key).or_default().push(id);
        self.writes.push(write);
        id
    }

    /// Records that a value is written as bytes.
    pub fn record_opaque(&mut self, value: ValueId) {
        self.opaque.insert(value);
    }

    /// True if a value was written as bytes.
    pub fn is_opaque(&self, value: ValueId) -> bool {
        self.opaque.contains(&value)
    }

    /// True if some client has tried to put bytes at a key.
    pub fn has_had_bytes(&self, key: KeyId) -> bool {
        self.opaque.iter().any(|value| self.write_of(*value).is_some_and(|(write, _)| write.key == key))
    }

    /// Records a completed read.
    pub fn record_read(&mut self, read: Read) {
        self.reads.push(read);
    }

    /// Records that a lost disk held the only guaranteed copy of `value`.
    pub fn record_lost(&mut self, value: ValueId, time: u64) {
        self.lost.entry(value).or_insert(time);
    }

    /// Whether the only copy of `value` may have been lost by time `by` (microseconds), and fewer than `min_acks` owners
    /// acknowledged it.
    pub fn may_be_lost(&self, value: ValueId, by: u64, min_acks: usize) -> bool {
        let is_kept = |write: &Write| matches!(write.outcome, Outcome::Acked { w, .. } if w >= min_acks);
        self.lost.get(&value).is_some_and(|at| *at <= by) && !self.write_of(value).is_some_and(|(write, _)| is_kept(write))
    }

    /// The writes in invocation order.
    pub fn writes(&self) -> &[Write] {
        &self.writes
    }

    /// The answered reads.
    pub fn reads(&self) -> &[Read] {
        &self.reads
    }

    /// A write.
    pub fn write(&self, id: WriteId) -> &Write {
        &self.writes[id.0]
    }

    /// A write, for recording its outcome.
    pub fn write_mut(&mut self, id: WriteId) -> &mut Write {
        &mut self.writes[id.0]
    }

    /// The writes of a key.
    pub fn of_key(&self, key: KeyId) -> impl Iterator<Item = &Write> {
        self.by_key.get(&key).into_iter().flatten().map(|id| self.write(*id))
    }

    /// Records the expiry observed in a version of `value` (Unix milliseconds, 0 for never). Fails unless it is consistent with the
    /// write's TTL and the same for all values of the write and all their copies.
    pub fn record_expiry(&mut self, value: ValueId, expiry_ms: u64) -> Result<(), String> {
        let Some((id, _)) = self.by_value.get(&value) else { return Ok(()) };
        let expiry = &mut self.writes[id.0].expiry;
        let is_valid = match expiry.ttl_ms {
            0 => expiry_ms == 0,
            _ if expiry.is_known => expiry_ms == expiry.at_ms,
            _ => expiry_ms > 0 && expiry_ms >= expiry.at_ms,
        };
        if !is_valid {
            return Err(format!("a version of {value} expires at {expiry_ms} ms, and was written with {expiry:?}"));
        }
        if expiry.ttl_ms > 0 {
            (expiry.at_ms, expiry.is_known) = (expiry_ms, true);
        }
        Ok(())
    }

    /// The write that produced `value` and the value's path, or `None` if it was never written.
    pub fn write_of(&self, value: ValueId) -> Option<(&Write, &str)> {
        let (id, leaf) = self.by_value.get(&value)?;
        let write = self.write(*id);
        Some((write, &write.values[*leaf].0))
    }
}

impl Scope {
    /// Whether the write must supersede a value that it has seen at `path`.
    pub fn replaces(&self, path: &str) -> bool {
        match self {
            Scope::Whole => true,
            Scope::Paths(targets) => {
                targets.iter().any(|target| contains(&target.path, path) || (!target.is_removal && contains(path, &target.path)))
            }
        }
    }

    /// Whether the write may supersede a value at `path`.
    pub fn may_replace(&self, path: &str) -> bool {
        match self {
            Scope::Whole => true,
            Scope::Paths(targets) => targets.iter().any(|target| contains(&target.path, path) || contains(path, &target.path)),
        }
    }
}

impl Write {
    /// True if it was acknowledged.
    pub fn is_acked(&self) -> bool {
        matches!(self.outcome, Outcome::Acked { .. })
    }

    /// Whether its values may have expired at `wall_ms` (Unix milliseconds).
    pub fn may_have_expired(&self, wall_ms: u64) -> bool {
        self.expiry.ttl_ms > 0 && self.expiry.at_ms <= wall_ms
    }

    /// True if it sets nothing.
    pub fn is_removal(&self) -> bool {
        self.values.is_empty()
    }
}

/// The name of a key in the store.
pub(crate) fn key_name(key: KeyId) -> Bytes {
    match crdt::is_crdt(key) {
        true => Bytes::from(format!("tally{}", key.0)),
        false => Bytes::from(format!("key{}", key.0)),
    }
}

/// Parses a key name of the main workload.
pub(crate) fn key_of(name: &[u8]) -> Option<KeyId> {
    std::str::from_utf8(name.strip_prefix(b"key")?).ok()?.parse().ok().map(KeyId)
}

/// True if `inner` is `outer` or lies below it.
pub fn contains(outer: &str, inner: &str) -> bool {
    outer.is_empty() || inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Extracts value ids: each `v` followed by digits, at the start of the text or after a quotation mark.
pub fn values_in(text: &[u8]) -> Values {
    let mut found = Values::new();
    for offset in 0..text.len() {
        let is_start = offset == 0 || text[offset - 1] == b'"';
        let digits = text[offset + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        if is_start && text[offset] == b'v' && digits > 0 {
            let number = std::str::from_utf8(&text[offset + 1..offset + 1 + digits]).ok().and_then(|digits| digits.parse().ok());
            found.extend(number.map(ValueId));
        }
    }
    found
}

/// Extracts the id from a typed value. Empty unless the content type is the one written: `text/` followed by the id.
pub fn typed_values(typed: &Typed) -> Values {
    let mut found = values_in(&typed.bytes());
    found.retain(|value| typed.content_type() == format!("text/{value}"));
    found
}

impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

impl fmt::Debug for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_in_bytes_and_in_json() {
        assert_eq!(values_in(b"v12"), Values::from([ValueId(12)]));
        assert_eq!(values_in(br#"{"a":"v1","c":{"x":"v22"},"v":"x"}"#), Values::from([ValueId(1), ValueId(22)]));
        assert!(values_in(b"").is_empty() && values_in(b"av1").is_empty() && values_in(b"v").is_empty());
    }

    #[test]
    fn all_values_of_a_write_share_one_expiry() {
        let history = |ttl_ms, at_ms| {
            let mut history = History::default();
            history.invoke(Write {
                client: 1,
                key: KeyId(0),
                scope: Scope::Whole,
                values: vec![("a".into(), ValueId(1)), ("b".into(), ValueId(2))],
                context: None,
                expiry: Expiry { ttl_ms, at_ms, is_known: false },
                invoked: 0,
                until: 0,
                is_retried: false,
                outcome: Outcome::Unknown,
                covered: Values::new(),
            });
            history
        };
        let mut forever = history(0, 0);
        assert!(forever.record_expiry(ValueId(1), 0).is_ok() && forever.record_expiry(ValueId(2), 7).is_err());
        assert!(!forever.writes()[0].may_have_expired(u64::MAX));
        let mut short = history(5, 100);
        assert!(
            short.record_expiry(ValueId(1), 0).is_err() && short.record_expiry(ValueId(1), 99).is_err(),
            "a missing or early expiry is rejected"
        );
        assert!(short.record_expiry(ValueId(1), 103).is_ok() && short.record_expiry(ValueId(2), 103).is_ok());
        assert!(short.record_expiry(ValueId(2), 104).is_err(), "a different expiry is rejected");
        assert!(!short.writes()[0].may_have_expired(102) && short.writes()[0].may_have_expired(103));
    }

    #[test]
    fn a_write_replaces_at_and_below_its_paths_and_a_set_also_a_leaf_above() {
        let scope = |path: &str, is_removal| Scope::Paths(vec![Target { path: path.into(), is_removal }]);
        assert!(scope("c", false).replaces("c.x") && scope("c", true).replaces("c") && !scope("c", true).replaces("ca"));
        assert!(scope("c.x", false).replaces("c") && !scope("c.x", true).replaces("c") && scope("c.x", true).may_replace("c"));
        assert!(Scope::Whole.replaces("anything") && scope("a", false).replaces("") && !scope("a", false).replaces("b"));
    }
}
