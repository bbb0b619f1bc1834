//! The meaning of a transaction's conditions and mutations, given the current value.

use crate::broken::mutant;
use crate::coordinator::{Intent, PrepareError};
use crate::limits::TTL_MS_MAX;
use crate::message::{
    Body, Condition, ETag, Expiry, Failure, FailureKind, KeyRead, KeySnapshot, Manifest, Mutation, ObjectId, PatchBody, ValueType,
};
use crate::vclock::{Dot, Entry, ExpiryOf, Path, Rendered, Selection, Value, render_with, tagged};
use bytes::Bytes;
use std::cell::OnceCell;

/// The value at a path at one instant, with conflicts resolved by last-writer-wins.
pub(super) struct Current {
    rendered: Option<Rendered>,
    /// The large objects among all versions of the key, including those that `rendered` hides.
    objects: Vec<ObjectId>,
    /// The ETags without and with last-writer-wins. Cached, because they are expensive for a document.
    etags: [OnceCell<ETag>; 2],
    digest: OnceCell<u128>,
    wall_ms: u64,
    last_writer_wins: bool,
}

/// A mutation as an ordinary write.
pub(super) struct Resolved {
    pub intent: Intent,
    /// Unix milliseconds; 0 for never.
    pub expiry_ms: u64,
    /// Present if that is the key's current expiry.
    pub kept: Option<KeyRead>,
    /// See [`KeyResult::number`](crate::message::KeyResult::number).
    pub number: Option<i64>,
}

impl Current {
    pub fn at(entry: &Entry, path: &Path, wall_ms: u64, last_writer_wins: bool) -> Current {
        let mut objects: Vec<ObjectId> = entry.live().iter().filter_map(Manifest::stored_in).map(|manifest| manifest.id).collect();
        mutant!(SiblingObjectIgnored, objects.truncate(1));

        let render = |lww| render_with(entry, path, wall_ms, lww, ExpiryOf::WholeValue);
        // An element that only an older sibling array has still exists, and has a tag. So does the sibling of an expired winner,
        // unless the client sees only winners.
        let has_losers = !(last_writer_wins && path.is_root());
        Current {
            rendered: render(true).or_else(|| has_losers.then(|| render(false))?),
            objects,
            etags: Default::default(),
            digest: OnceCell::new(),
            wall_ms,
            last_writer_wins,
        }
    }

    /// Like [`Current::at`] for the root, but the tag covers only the sampled paths. It thus does not depend on how much of the key
    /// was read, or on changes to its other members.
    pub fn sampled(entry: &Entry, sample: &Selection, wall_ms: u64, last_writer_wins: bool) -> Current {
        let expiries = entry.expiries();
        let covered =
            tagged(entry.live()).filter(|version| sample.covers(&version.path) && !expiries.has_expired(version, wall_ms));
        let mut dots: Vec<Dot> = covered.map(|version| version.dot).collect();

        // No condition requires a sorted set, so the tag of a part of one differs from that of any other type.
        let whole = Current::at(entry, &Path::ROOT, wall_ms, last_writer_wins);
        if !sample.is_whole() && whole.is_sorted_set() {
            dots.push(Dot::LOWEST);
        }
        Current { etags: [false, true].map(|lww| ETag::of(&dots, lww).into()), ..whole }
    }

    pub fn etag(&self, last_writer_wins: bool) -> Option<ETag> {
        let rendered = self.rendered.as_ref()?;
        let cached = &self.etags[usize::from(last_writer_wins)];
        Some(*cached.get_or_init(|| ETag::of(&rendered.dots, last_writer_wins)))
    }

    /// Requires: this is a value of `entry`.
    pub fn satisfies(&self, entry: &Entry, condition: &Condition) -> bool {
        let has_tag = |tags: &[ETag]| [false, true].into_iter().filter_map(|lww| self.etag(lww)).any(|tag| tags.contains(&tag));
        let end = |expiry| Some(self.expiry_ms(expiry)).filter(|expiry_ms| *expiry_ms != 0).unwrap_or(u64::MAX);
        let exists = self.rendered.is_some();

        match condition {
            Condition::Absent => !exists,
            Condition::Present => exists,
            Condition::Matches(tags) => has_tag(tags),
            Condition::NoneMatches(tags) => !has_tag(tags),
            Condition::Equals(bytes) => self.bytes().as_ref() == Some(bytes),
            Condition::Differs(bytes) => self.bytes().as_ref() != Some(bytes),
            Condition::HasType(wanted) => self.value().map(ValueType::of) == Some(*wanted) && !self.is_sorted_set(),
            Condition::NotASet => !matches!(self.value(), Some(Value::Set(_))),
            Condition::NotACounter => !self.is_counter(),
            Condition::ExpiresBefore(expiry) => exists && end(Expiry::Keep) < end(*expiry),
            Condition::ExpiresAfter(expiry) => exists && end(Expiry::Keep) > end(*expiry),
            Condition::NoObjectAbove(bytes) => self.manifest().is_none_or(|manifest| manifest.length <= *bytes),
            Condition::LacksObject(id) => !self.objects.contains(id),
            Condition::DigestDiffers(digest) => self.digest.get_or_init(|| KeySnapshot::of(entry, self.wall_ms).digest()) != digest,
            Condition::Persistent => exists && self.expiry_ms(Expiry::Keep) == 0,
        }
    }

    /// Requires: this is the whole value of `entry`, and the mutation is not a restore.
    pub fn resolve(&self, entry: &Entry, mutation: &Mutation, mut has_lives: bool) -> Result<Resolved, Failure> {
        // A string would conflict with concurrent plain increments, so a counter stays one.
        mutant!(TransactionRewritesCounter, has_lives = false);
        let increment = |path: Path, amount: i64| Ok(Intent::Increment { path, amount, ends: false });

        let mut number = None;
        let (intent, expiry) = match mutation {
            Mutation::Put(body, expiry) | Mutation::PutWithContext(body, expiry, _) => (Intent::put(body), *expiry),
            Mutation::Delete(path) => (Intent::remove(path), Expiry::Never),
            Mutation::Set(path, json, expiry) => {
                (Intent::update(&PatchBody::Set { path: path.clone(), json: json.clone() }, false), *expiry)
            }
            Mutation::Merge(json, expiry) => (Intent::update(&PatchBody::Merge { json: json.clone() }, false), *expiry),
            Mutation::Elements(path, add, remove, expiry) => {
                let patch = PatchBody::Elements { path: path.clone(), add: add.clone(), remove: remove.clone() };
                (Intent::update(&patch, false), *expiry)
            }
            Mutation::AddToField(path, amount) => {
                let parsed = Path::parse(path).map_err(|error| bad_request(&error.to_string()))?;
                let field = Current::at(entry, &parsed, self.wall_ms, self.last_writer_wins);
                let (sum, json) = self.field_sum(&field, *amount)?;
                number = Some(sum);

                if has_lives && field.is_counter() {
                    (increment(parsed, *amount), Expiry::Keep)
                } else {
                    (Intent::update(&PatchBody::Set { path: path.clone(), json }, false), Expiry::Keep)
                }
            }
            Mutation::Expire(expiry) if (1..=self.wall_ms).contains(&self.expiry_ms(*expiry)) => {
                (Intent::remove(""), Expiry::Never)
            }
            Mutation::Expire(expiry) => (Ok(Intent::Expire { never: self.expiry_ms(*expiry) == 0 }), *expiry),
            Mutation::Append(_) if !self.satisfies(entry, &Condition::NotASet) => {
                return Err(bad_request("cannot append to a set"));
            }
            Mutation::Append(_) if self.manifest().is_some() => {
                return Err(Failure::new(FailureKind::TooLarge, "cannot append to a large object: upload it again as a whole"));
            }
            Mutation::Append(suffix) => {
                let joined = [&self.bytes().unwrap_or_default()[..], &suffix[..]].concat();
                number = Some(joined.len() as i64);
                (Intent::put(&self.with_content_type(joined.into())), Expiry::Keep)
            }
            Mutation::Evict => return Err(bad_request("an eviction cannot have conditions or other operations")),
            Mutation::Restore(..) => unreachable!("the evaluator handles restores"),
            Mutation::Add(amount) => {
                let before = self.integer().ok_or_else(|| bad_request("value is not an integer or out of range"))?;
                let sum = add(before, *amount)?;
                number = Some(sum);

                let digits = Bytes::from(sum.to_string());
                let intent = match self.value() {
                    Some(Value::Counter(_)) if has_lives => increment(Path::ROOT, *amount),
                    // Redis commands, which see only winners, start a counter as a plain INCR does.
                    None if has_lives && self.last_writer_wins => increment(Path::ROOT, *amount),
                    Some(Value::Json(_)) => Intent::put(&Body::Json(digits)),
                    _ => Intent::put(&self.with_content_type(digits)),
                };
                (intent, Expiry::Keep)
            }
        };

        let expiry_ms = self.expiry_ms(expiry);
        let has_ttl = !matches!(expiry, Expiry::Never | Expiry::Keep);
        if has_ttl && expiry_ms > self.wall_ms.saturating_add(TTL_MS_MAX) {
            return Err(PrepareError::TtlTooLong.into());
        }

        let read = KeyRead { expiry_ms: self.rendered.as_ref().map(|rendered| rendered.expiry_ms), is_majority: true };
        let kept = (expiry == Expiry::Keep).then_some(read);
        Ok(Resolved { intent: intent.map_err(PrepareError::from)?, expiry_ms, kept, number })
    }

    fn value(&self) -> Option<&Value> {
        self.rendered.as_ref()?.value.as_ref()
    }

    fn is_sorted_set(&self) -> bool {
        self.value().is_some_and(Value::is_sorted_set)
    }

    fn is_counter(&self) -> bool {
        matches!(self.value(), Some(Value::Counter(_)))
    }

    fn manifest(&self) -> Option<Manifest> {
        Manifest::of(self.value()?)
    }

    fn bytes(&self) -> Option<Bytes> {
        match self.value()? {
            Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes) => Some(bytes.clone()),
            Value::Typed(typed) => self.manifest().is_none().then(|| typed.bytes()),
            Value::Set(_) => None,
        }
    }

    /// The value as an integer in its canonical spelling, or 0 if it is absent.
    fn integer(&self) -> Option<i64> {
        if self.rendered.is_none() {
            return Some(0);
        }
        parse_integer(&self.bytes()?)
    }

    /// The sum of a field of this document and `amount`, and its JSON text.
    fn field_sum(&self, field: &Current, amount: i64) -> Result<(i64, Bytes), Failure> {
        if self.value().is_some_and(|value| ValueType::of(value) != ValueType::Map) {
            return Err(bad_request("cannot add to a field: the value is not a JSON object"));
        }

        let json = if field.rendered.is_some() { field.bytes().unwrap_or_default() } else { Bytes::from_static(b"\"0\"") };

        let quoted = json.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
        let before = parse_integer(quoted.unwrap_or(&json)).ok_or_else(|| bad_request("hash value is not an integer"))?;
        let sum = add(before, amount)?;

        let text = if quoted.is_some() { format!("\"{sum}\"") } else { sum.to_string() };
        Ok((sum, text.into()))
    }

    fn with_content_type(&self, bytes: Bytes) -> Body {
        match self.value() {
            Some(Value::Typed(typed)) => Body::Typed(typed.with_bytes(&bytes)),
            _ => Body::Bytes(bytes),
        }
    }

    /// Unix milliseconds; 0 for never.
    fn expiry_ms(&self, expiry: Expiry) -> u64 {
        match expiry {
            Expiry::Never => 0,
            Expiry::After(ttl_ms) => self.wall_ms.saturating_add(ttl_ms),
            Expiry::At(at_ms) => at_ms.max(1),
            Expiry::Keep => self.rendered.as_ref().map_or(0, |rendered| rendered.expiry_ms),
        }
    }
}

/// Accepts only the canonical spelling.
fn parse_integer(digits: &[u8]) -> Option<i64> {
    std::str::from_utf8(digits).ok()?.parse().ok().filter(|number: &i64| number.to_string().as_bytes() == digits)
}

fn add(before: i64, amount: i64) -> Result<i64, Failure> {
    before.checked_add(amount).ok_or_else(|| bad_request("increment or decrement would overflow"))
}

fn bad_request(message: &str) -> Failure {
    Failure::new(FailureKind::BadRequest, message)
}
