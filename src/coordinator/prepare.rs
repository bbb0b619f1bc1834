//! Writes whose meaning depends on the stored value: paths into arrays, and increments near the end of the counter range.
//!
//! An edit inside an array is a read-modify-write of the array's single leaf. It supersedes only the version that it was computed
//! from. Superseding a concurrent version, as other writes without a context do, would undo an edit of another element.

use super::draft::{Draft, DraftError, Intent, View, check_seen};
use crate::message::{Failure, FailureKind};
use crate::vclock::array::{self, BadIndex};
use crate::vclock::version::Version;
use crate::vclock::{
    Actor, DocumentEdit, Dot, DotSet, Entry, ExpiresAt, Kind, Leaf, Path, SignedContext, Timestamp, Value, counter_add,
    is_disputed, render, set,
};
use bytes::Bytes;

/// Why a write is rejected. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error(transparent)]
    Draft(#[from] DraftError),
    #[error("cannot change `{0}`: {1}; to add an element, write the whole array")]
    BadIndex(Path, BadIndex),
    #[error("`{0}` is inside an array that has siblings: read the array, and write it whole with the context of that read")]
    ArrayConflict(Path),
    #[error("`{0}` is inside an array whose current version the context has not seen: read the array again, and use that context")]
    ArrayChanged(Path),
    #[error("`{0}` is inside an array, which expires as a whole: leave out the TTL, or write the whole array with it")]
    TtlInArray(Path),
    #[error("`{0}` is inside an array, which cannot hold counters or sets: write a plain value there, or use an object")]
    CrdtInArray(Path),
    #[error("`{0}` is inside a set, whose members have no positions or values: add or remove members, or replace the whole set")]
    InsideSet(Path),
    #[error("{} holds {found}, not {expected}; nothing was written. To change its type, replace or delete it", subject(path))]
    WrongType { path: Path, found: &'static str, expected: &'static str },
    #[error("{}", Failure::not_a_document(.0).message)]
    NotADocument(&'static str),
    #[error("{} has siblings; nothing was written. Read it, and write one value with the context of that read", subject(.0))]
    HasSiblings(Path),
    #[error("{} holds an integer that is not a counter", subject(.0))]
    PlainInteger(Path),
    #[error("`{0}` is in a sorted set, so its value must be a number: write one, or replace the whole key")]
    NotAScore(Path),
    #[error(
        "a counter has changed since the context was read, and its new increments cannot be told from the old ones: read the key \
         again and use that context, or delete without a context"
    )]
    CounterChanged,
    #[error("increment or decrement would overflow: {sum} plus {amount} is outside the signed 64-bit range of counters")]
    Overflow { sum: i128, amount: i64 },
    #[error("a TTL must be at most 8,000 years; omit it for a value that never expires")]
    TtlTooLong,
}

fn subject(path: &Path) -> String {
    if path.is_root() { "the key".to_string() } else { format!("`{path}`") }
}

impl From<PrepareError> for Failure {
    fn from(error: PrepareError) -> Failure {
        use DraftError::{Behind, DocumentTooLarge, SiblingsTooLarge, TooManyMembers, TooManySiblings, ValueTooLarge};
        let kind = match error {
            PrepareError::Draft(Behind) => {
                let message = "too few owners of the key are reachable to fetch the versions in the context: try again later, or \
                               write without a context";
                return Failure::new(FailureKind::Unavailable, message);
            }
            PrepareError::PlainInteger(_) => return Failure::plain_integer(error),
            PrepareError::NotADocument(found) => return Failure::not_a_document(found),
            PrepareError::Draft(TooManySiblings(_) | SiblingsTooLarge(_))
            | PrepareError::HasSiblings(_)
            | PrepareError::ArrayConflict(_)
            | PrepareError::ArrayChanged(_)
            | PrepareError::CounterChanged => FailureKind::TooManySiblings,
            PrepareError::Draft(ValueTooLarge(_) | DocumentTooLarge { .. } | TooManyMembers(_)) => FailureKind::TooLarge,
            _ => FailureKind::BadRequest,
        };
        Failure::new(kind, error.to_string())
    }
}

impl Intent {
    /// The path of a write that sets or removes exactly one path. A merge patch has none: it never indexes into arrays.
    pub(crate) fn target(&self) -> Option<&Path> {
        match self.changes() {
            [DocumentEdit::Set { path, .. } | DocumentEdit::Remove { path }] => Some(path),
            _ => None,
        }
    }

    /// True if the write deletes what is at this path.
    pub(crate) fn deletes(&self, path: &Path) -> bool {
        match self {
            Intent::Whole(leaves) => leaves.is_empty(),
            _ => self.changes().iter().any(|edit| matches!(edit, DocumentEdit::Remove { path: removed } if removed.contains(path))),
        }
    }

    /// True if the target has a segment that may be meant as an array index. A stale replica cannot tell whether it is one.
    pub(crate) fn may_index(&self) -> bool {
        let is_numeric = |segment: &str| !segment.is_empty() && segment.trim_start_matches('-').bytes().all(|b| b.is_ascii_digit());
        self.target().is_some_and(|path| path.segments().any(|segment| is_numeric(&segment)))
    }

    /// Like [`Intent::draft`], but resolves the write against the stored value first.
    #[inline(always)]
    pub(crate) fn prepare(&self, view: View<'_>, signed: Option<&SignedContext>, has_ttl: bool) -> Result<Draft, PrepareError> {
        self.check_increment(view)?;

        let is_in_array = |path: &Path| unexpired(view).any(|version| version.is_array_above(path));
        match self.changes() {
            [DocumentEdit::Set { path, .. }] if has_ttl && is_in_array(path) => Err(PrepareError::TtlInArray(path.clone())),
            [DocumentEdit::Set { path, leaves }] if is_in_array(path) => {
                edit_array(path, Some(&json_of(leaves, path)), view, signed)
            }
            [DocumentEdit::Set { path, .. }] if is_in_set(view, path) => Err(PrepareError::InsideSet(path.clone())),
            [DocumentEdit::Remove { path }] if is_in_array(path) => edit_array(path, None, view, signed),
            [DocumentEdit::Remove { .. }] => Ok(self.draft(view, signed)?.inheriting_expiry(view.entry)),
            [DocumentEdit::Add { path } | DocumentEdit::Discard { path }, ..] if is_in_array(path) => {
                Err(PrepareError::CrdtInArray(path.clone()))
            }
            _ => Ok(self.draft(view, signed)?),
        }
    }

    pub(super) fn check_increment(&self, view: View<'_>) -> Result<(), PrepareError> {
        let Intent::Increment { path, amount, .. } = self else { return Ok(()) };

        let mut sum = 0;
        for version in unexpired(view) {
            if version.is_array_above(path) {
                return Err(PrepareError::CrdtInArray(path.clone()));
            }
            if version.kind == Kind::Amount && version.path == *path {
                sum += i128::from(version.amount());
            }
        }
        counter_add(sum, *amount).map(drop).ok_or(PrepareError::Overflow { sum, amount: *amount })
    }

    fn changes(&self) -> &[DocumentEdit] {
        if let Intent::Changes(changes) = self { changes } else { &[] }
    }
}

/// Sets or removes a path inside an array.
fn edit_array(path: &Path, value: Option<&[u8]>, view: View<'_>, signed: Option<&SignedContext>) -> Result<Draft, PrepareError> {
    check_seen(view, signed)?;

    let is_known = |dot: Dot| signed.is_none_or(|signed| signed.context.contains(dot) || signed.live.contains(dot));
    let known = || unexpired(view).filter(|version| is_known(version.dot));
    let base = known().find(|version| version.is_array_above(path)).ok_or_else(|| PrepareError::ArrayChanged(path.clone()))?;

    // Equal siblings are one value, as they are to a reader.
    let is_copy = |version: &Version| (&version.path, version.kind, &version.value) == (&base.path, base.kind, &base.value);
    if known().any(|version| base.path.contains(&version.path) && version.kind != Kind::Term && !is_copy(version))
        || is_disputed(Vec::from_iter(known()).into_iter(), &base.path)
    {
        return Err(PrepareError::ArrayConflict(path.clone()));
    }

    let edited = array::edit(&base.value, &path.segments_below(&base.path), value)
        .map_err(|error| PrepareError::BadIndex(path.clone(), error))?
        .expect("the path is below the array, so the array remains");
    let rewrite = Intent::Changes(set(base.path.clone(), &edited).map_err(DraftError::from)?);

    // Supersede only the array that was edited. A concurrent version may hold an edit of another element.
    let copies: DotSet = known().filter(|version| is_copy(version)).map(|version| version.dot).collect();
    let read = SignedContext { live: DotSet::new(), context: copies };
    Ok(rewrite.draft(view, Some(&read))?.inheriting_expiry(view.entry).with_client_context(view.entry, signed))
}

fn is_in_set(view: View<'_>, path: &Path) -> bool {
    let mut sets = unexpired(view).filter(|version| version.kind == Kind::Element).filter_map(|version| version.path.parent());
    sets.any(|set| set != *path && set.contains(path))
}

pub(super) fn unexpired(view: View<'_>) -> impl Iterator<Item = &Version> {
    let expiries = view.entry.expiries();
    view.entry.live().iter().filter(move |version| !expiries.has_expired(version, view.wall_ms))
}

/// The JSON text that was split into these leaves.
fn json_of(leaves: &[Leaf], path: &Path) -> Bytes {
    let version =
        |(counter, leaf): (u64, &Leaf)| leaf.clone().stamp(Dot { actor: Actor(0), counter }, Timestamp(0), ExpiresAt::NEVER);
    let entry = Entry::new((1..).zip(leaves).map(version).collect::<Vec<_>>(), DotSet::new());
    match render(&entry, path, 0, false).and_then(|rendered| rendered.value) {
        Some(Value::Json(json)) => json,
        other => unreachable!("the leaves of one JSON value render as {other:?}"),
    }
}
