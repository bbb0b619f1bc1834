//! The value at a path, and the conditions that test it.

use crate::broken::mutant;
use crate::filter::Filter;
use crate::message::{Condition, ETag, Expiry, Failure, FailureKind, KeySnapshot, Manifest, ObjectId, ValueType};
use crate::vclock::{
    Dot, Entry, ExpiresAt, ExpiryOf, Kind, Path, Rendered, Selection, Value, at_path, render_winner, render_with, tagged,
};
use bytes::Bytes;
use std::cell::OnceCell;

/// The value at a path at one instant, with conflicts resolved by last-writer-wins.
pub(crate) struct Current<'a> {
    entry: &'a Entry,
    pub(super) rendered: Option<Rendered>,
    /// The large objects among all versions of the key, including those that `rendered` hides.
    objects: OnceCell<Vec<ObjectId>>,
    /// The ETags without and with last-writer-wins. Cached, because they are expensive for a document.
    etags: [OnceCell<ETag>; 2],
    digest: OnceCell<u128>,
    /// The whole key, with its conflicts.
    document: OnceCell<Option<Rendered>>,
    wall_ms: u64,
    pub(super) last_writer_wins: bool,
}

impl<'a> Current<'a> {
    pub fn at(entry: &'a Entry, path: &Path, wall_ms: u64, last_writer_wins: bool) -> Current<'a> {
        let render = |lww| render_with(entry, path, wall_ms, lww, ExpiryOf::WholeValue);
        // An element that only an older sibling array has still exists, and has a tag. So does the sibling of an expired winner,
        // unless the client sees only winners.
        let has_losers = !(last_writer_wins && path.is_root());
        Current::new(entry, render(true).or_else(|| has_losers.then(|| render(false))?), wall_ms, last_writer_wins)
    }

    /// The value as GET shows it, to which no losing sibling adds a path.
    pub(super) fn of_winners(entry: &'a Entry, path: &Path, wall_ms: u64) -> Current<'a> {
        Current::new(entry, render_winner(entry, path, wall_ms), wall_ms, true)
    }

    fn new(entry: &'a Entry, rendered: Option<Rendered>, wall_ms: u64, last_writer_wins: bool) -> Current<'a> {
        Current {
            rendered,
            entry,
            objects: OnceCell::new(),
            etags: Default::default(),
            digest: OnceCell::new(),
            document: OnceCell::new(),
            wall_ms,
            last_writer_wins,
        }
    }

    /// Like [`Current::at`] for the root, but the tag covers only the sampled paths. It thus does not depend on how much of the key
    /// was read, or on changes to its other members.
    pub fn sampled(entry: &'a Entry, sample: &Selection, wall_ms: u64, last_writer_wins: bool) -> Current<'a> {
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

    pub fn satisfies(&self, condition: &Condition) -> bool {
        let has_tag = |tags: &[ETag]| [false, true].into_iter().filter_map(|lww| self.etag(lww)).any(|tag| tags.contains(&tag));

        match condition {
            Condition::Mark | Condition::MarkAndHold | Condition::MarkAndRelease => true,
            Condition::Matches(tags) => has_tag(tags),
            Condition::NoneMatches(tags) => !has_tag(tags),
            Condition::HasType(wanted) => self.value().map(ValueType::of) == Some(*wanted) && !self.is_sorted_set(),
            Condition::Meets(text) => match (self.document(), Filter::of([text.as_str()])) {
                (Some(document), Ok(filter)) => filter.holds_in_all_siblings(document.value.as_ref(), &document.conflicts),
                _ => false,
            },
            Condition::NotASet => !matches!(self.value(), Some(Value::Set(_))),
            Condition::NotACounter => !self.is_counter(),
            Condition::NoObjectAbove(bytes) => self.manifest().is_none_or(|manifest| manifest.length <= *bytes),
            Condition::LacksObject(id) => !self.has_object(*id),
            Condition::DigestDiffers(digest) => {
                self.digest.get_or_init(|| KeySnapshot::of(self.entry, self.wall_ms).digest()) != digest
            }
            Condition::Equals(_) | Condition::Differs(_) => {
                satisfies_on_contents(condition, self.expires_at(), self.bytes().as_ref(), self.wall_ms)
            }
            Condition::Absent
            | Condition::Present
            | Condition::ExpiresBefore(_)
            | Condition::ExpiresAfter(_)
            | Condition::Persistent => satisfies_on_contents(condition, self.expires_at(), None, self.wall_ms),
        }
    }

    /// The value at another path of the same key.
    pub fn at_path(&self, path: &Path) -> Current<'a> {
        Current::at(self.entry, path, self.wall_ms, self.last_writer_wins)
    }

    /// The value at any path of the same key, with its conflicts.
    pub(super) fn with_siblings(&self, path: &Path) -> Option<Rendered> {
        render_with(self.entry, path, self.wall_ms, false, ExpiryOf::WholeValue)
    }

    /// Like [`Current::with_siblings`], for the whole key.
    pub(super) fn document(&self) -> Option<&Rendered> {
        self.document.get_or_init(|| self.with_siblings(&Path::ROOT)).as_ref()
    }

    /// `None` if there is no value.
    pub fn expires_at(&self) -> Option<ExpiresAt> {
        self.rendered.as_ref().map(Rendered::expires_at)
    }

    pub(super) fn exists(&self) -> bool {
        self.rendered.is_some()
    }

    pub(super) fn value(&self) -> Option<&Value> {
        self.rendered.as_ref()?.value.as_ref()
    }

    fn is_sorted_set(&self) -> bool {
        self.value().is_some_and(Value::is_sorted_set)
    }

    pub(super) fn is_counter(&self) -> bool {
        matches!(self.value(), Some(Value::Counter(_)))
    }

    /// True if the key has a counter at this path, even one that loses to a sibling.
    pub(super) fn has_amount_at(&self, path: &Path) -> bool {
        let mut amounts = at_path(self.entry.live(), path).iter().filter(|version| version.kind == Kind::Amount);
        amounts.any(|amount| !self.entry.expiries().has_expired(amount, self.wall_ms))
    }

    /// True if this path of the key leads into an array.
    pub(super) fn has_array_above(&self, path: &Path) -> bool {
        self.entry.live().iter().any(|version| version.is_array_above(path))
    }

    pub(super) fn manifest(&self) -> Option<Manifest> {
        Manifest::of(self.value()?)
    }

    /// `None` for a set or a large object, and if there is no value.
    pub fn bytes(&self) -> Option<Bytes> {
        match self.value()? {
            Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes) => Some(bytes.clone()),
            Value::Typed(typed) => self.manifest().is_none().then(|| typed.bytes()),
            Value::Set(_) => None,
        }
    }

    /// The bytes, or `missing` if there is no value. A set or a large object has none.
    pub(super) fn bytes_or(&self, missing: &'static [u8]) -> Bytes {
        if self.exists() { self.bytes().unwrap_or_default() } else { Bytes::from_static(missing) }
    }

    fn has_object(&self, id: ObjectId) -> bool {
        let objects = self
            .objects
            .get_or_init(|| self.entry.live().iter().filter_map(Manifest::stored_in).map(|manifest| manifest.id).collect());
        mutant!(SiblingObjectIgnored, return objects.first() == Some(&id));
        objects.contains(&id)
    }
}

/// Fails unless the [`Condition::Meets`] among these make a valid filter. Returns their number.
pub(crate) fn check_field_tests(conditions: &[Condition]) -> Result<usize, Failure> {
    let texts = conditions.iter().filter_map(Condition::field_test);
    Filter::of(texts.clone()).map_err(|reason| Failure::new(FailureKind::BadRequest, reason))?;
    Ok(texts.count())
}

/// Tests a condition that needs no versions. `expires_at` is `None` if the value is missing.
pub(super) fn satisfies_on_contents(
    condition: &Condition,
    expires_at: Option<ExpiresAt>,
    bytes: Option<&Bytes>,
    wall_ms: u64,
) -> bool {
    let end = |expiry: Expiry| expiry.resolve(expires_at, wall_ms).saturating_ms();
    let exists = expires_at.is_some();

    match condition {
        Condition::Absent => !exists,
        Condition::Present => exists,
        Condition::Equals(other) => bytes == Some(other),
        Condition::Differs(other) => bytes != Some(other),
        Condition::ExpiresBefore(expiry) => exists && end(Expiry::Keep) < end(*expiry),
        Condition::ExpiresAfter(expiry) => exists && end(Expiry::Keep) > end(*expiry),
        Condition::Persistent => expires_at == Some(ExpiresAt::NEVER),
        Condition::NoObjectAbove(limit) => bytes.is_none_or(|bytes| bytes.len() as u64 <= *limit),
        _ => unreachable!("{condition:?} needs versions, and so is not that of a Redis command"),
    }
}
