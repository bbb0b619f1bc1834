//! Prepares a write: the leaves it creates, the dots it supersedes, and the scope in which replicas report siblings.

mod amount;
mod deadline;
mod life;
mod limits;
mod markers;
mod revision;
mod scores;
#[cfg(test)]
mod tests;
mod winners;

pub(crate) use amount::FoldScope;
pub(crate) use life::Lifetime;

use super::write::{Plan, ReceiptContext};
use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX, DOCUMENT_PATH_BYTES_MAX, KEY_STATE_BYTES_MAX, SIBLINGS_MAX, VALUE_BYTES_MAX,
};
use crate::message::{Body, Change, DotFilter, DotReport, Scope, WriteExpiry};
use crate::vclock::version::{Life, Version, Versions};
use crate::vclock::{
    DocumentEdit, DocumentError, Dot, DotSet, Dots, Entry, ExpiresAt, Interval, Kind, Leaf, Path, PathError, SignedContext, Size,
    Timestamp, Whole, elements, leaves_from_json, merge_patch, pack, prepare_edit, remove, set, set_members,
};
use amount::draft_amount;
use bytes::Bytes;
use deadline::draft_deadline;
use smallvec::SmallVec;
use std::sync::Arc;

/// The usual single leaf is stored inline.
type Leaves = SmallVec<Leaf, 1>;

/// The change that a client requests for a key.
#[derive(Clone, Debug)]
pub enum Intent {
    /// Replaces the whole value with these leaves. An empty list deletes the key.
    Whole(Leaves),
    /// Changes individual paths.
    Changes(Vec<DocumentEdit>),
    /// Increments a counter.
    Increment {
        /// The counter's path.
        path: Path,
        /// The amount to add.
        amount: i64,
        /// Whether to also set or clear the counter's TTL (a `Kind::Term` version).
        ends: bool,
    },
    /// Sets or clears the key's expiry.
    Expire {
        /// True to clear the expiry.
        never: bool,
    },
}

/// The coordinator's local state of a key.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The local entry, with its explicit context only (not filled from the clock). Values may be omitted.
    pub entry: &'a Entry,
    /// The partition clock.
    pub clock: &'a DotSet,
    /// An increment may compact amounts that this dot's actor issued after this dot. `None` disables compaction.
    pub folds: Option<Dot>,
    /// The coordinator's time (milliseconds since 1970).
    pub wall_ms: u64,
    /// The write's timestamp.
    pub time: Timestamp,
}

/// Why a write cannot be prepared. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    /// The JSON is invalid or exceeds a limit.
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// The path is invalid.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The value is too large.
    #[error("the value is {0} bytes, over the limit of {VALUE_BYTES_MAX}: split it across several keys")]
    ValueTooLarge(usize),
    /// The document would get too large.
    #[error(
        "the document would have {leaves} leaves and {bytes} bytes; the limits are {DOCUMENT_LEAVES_MAX} and \
         {DOCUMENT_BYTES_MAX}: split it across several keys, or keep a Redis collection on the serial port (--resp-serial)"
    )]
    DocumentTooLarge {
        /// Leaves after the write.
        leaves: usize,
        /// Bytes after the write.
        bytes: usize,
    },
    /// A leaf has too many siblings.
    #[error(
        "the path `{0}` has {SIBLINGS_MAX} siblings, which is the limit: read the key, and write with the returned context to \
         resolve them"
    )]
    TooManySiblings(String),
    /// The total size of the key's siblings would exceed the limit.
    #[error(
        "the key would hold {0} bytes of siblings, over the limit of {KEY_STATE_BYTES_MAX}: read the key, and write with the \
         returned context to resolve them"
    )]
    SiblingsTooLarge(usize),
    /// This replica has not seen all live dots of the client's context, so it cannot map them to leaves.
    #[error("this replica is behind the causal context")]
    Behind,
    /// A set update lists no members.
    #[error("no set members given: specify at least one to add or remove")]
    NoMember,
    /// A set update lists more members than the document leaf limit.
    #[error("{0} set members given, but at most {DOCUMENT_LEAVES_MAX} can be changed at once: split the request")]
    TooManyMembers(usize),
}

/// A prepared write whose dots are not assigned yet.
#[derive(Debug)]
pub struct Draft {
    leaves: Leaves,
    /// Timestamp to preserve for each leaf. If missing or `None`, the write's timestamp is used.
    times: Vec<Option<Timestamp>>,
    context: DotSet,
    superseded: Dots,
    scope: Option<Scope>,
    /// The dots that the receipt lists in addition to `context`. Boxed, because a draft is moved often and rarely has any.
    receipt: Option<Box<ReceiptContext>>,
    /// Overrides the expiry of the request.
    expires_at: Option<ExpiresAt>,
    /// The life of the new values.
    life: Life,
    /// For each leaf that keeps those of the value that it replaces, its expiry and life. Empty if none does.
    kept: Vec<Option<(ExpiresAt, Life)>>,
    /// The path of the object that the leaves make up, if it is written whole.
    whole_at: Option<Path>,
    /// [Empty objects](markers) that are complete except for their dots, which follow those of the leaves.
    markers: Vec<Version>,
    /// Stored versions that are replicated with the new ones.
    carried: Vec<Version>,
}

impl Intent {
    /// The intent of any plain write.
    #[inline]
    pub(crate) fn of(change: Change, expiry: WriteExpiry) -> Result<Intent, DraftError> {
        Ok(match change {
            Change::Put(body) => Intent::put(&body)?,
            Change::Delete { path } => Intent::remove(&path)?,
            Change::Expire => Intent::Expire { never: !expiry.is_set() },
            Change::Set { path, json } => Intent::Changes(set(Path::parse(&path)?, &json)?),
            Change::Merge(json) => Intent::Changes(merge_patch(&json)?),
            Change::Members(members) => Intent::Changes(set_members(members)?),
            Change::Increment { path, amount } => {
                Intent::Increment { path: Path::parse(&path)?, amount, ends: expiry.is_set() || expiry == WriteExpiry::Clear }
            }
            Change::Elements { path, add, remove } => match add.len() + remove.len() {
                0 => return Err(DraftError::NoMember),
                members @ 1..=DOCUMENT_LEAVES_MAX if members * path.len() > DOCUMENT_PATH_BYTES_MAX => {
                    return Err(DocumentError::PathsTooLong.into());
                }
                1..=DOCUMENT_LEAVES_MAX => Intent::Changes(elements(&Path::parse(&path)?, &add, &remove)?),
                members => return Err(DraftError::TooManyMembers(members)),
            },
        })
    }

    /// The intent of a put. Fails if the value is invalid or too large.
    pub fn put(body: &Body) -> Result<Intent, DraftError> {
        match body {
            Body::Bytes(bytes) if bytes.len() > VALUE_BYTES_MAX => Err(DraftError::ValueTooLarge(bytes.len())),
            Body::Bytes(bytes) => Ok(Intent::Whole([Leaf { path: Path::ROOT, kind: Kind::Bytes, value: bytes.clone() }].into())),
            Body::Json(text) => Ok(Intent::Whole(leaves_from_json(text, &Path::ROOT)?.into())),
            Body::Typed(typed) => match typed.as_packed() {
                value if value.len() > VALUE_BYTES_MAX => Err(DraftError::ValueTooLarge(value.len())),
                value => Ok(Intent::Whole([Leaf { path: Path::ROOT, kind: Kind::Typed, value: value.clone() }].into())),
            },
        }
    }

    /// The intent of a delete. Fails if the path is invalid.
    pub fn remove(path: &str) -> Result<Intent, DraftError> {
        let path = Path::parse(path)?;
        Ok(if path.is_root() { Intent::Whole(Leaves::new()) } else { Intent::Changes(remove(path)) })
    }

    /// True if preparing the write needs the stored entry, so the coordinator must be an owner.
    pub fn needs_view(&self) -> bool {
        matches!(self, Intent::Changes(_) | Intent::Expire { .. })
    }

    /// True if preparing the write needs paths and values as well as dots.
    pub fn needs_values(&self) -> bool {
        !matches!(self, Intent::Whole(_))
    }

    /// True if any part of the write is a delete.
    pub fn removes(&self) -> bool {
        match self {
            Intent::Whole(leaves) => leaves.is_empty(),
            Intent::Changes(changes) => {
                changes.iter().any(|change| matches!(change, DocumentEdit::Remove { .. } | DocumentEdit::Discard { .. }))
            }
            Intent::Increment { .. } | Intent::Expire { .. } => false,
        }
    }

    /// True if the write only deletes.
    pub fn only_removes(&self) -> bool {
        match self {
            Intent::Whole(leaves) => leaves.is_empty(),
            Intent::Changes(changes) => {
                changes.iter().all(|change| matches!(change, DocumentEdit::Remove { .. } | DocumentEdit::Discard { .. }))
            }
            Intent::Increment { .. } | Intent::Expire { .. } => false,
        }
    }

    /// Prepares the write against the coordinator's local state.
    ///
    /// With a context, the write supersedes the dots in that context. Without one, it supersedes the local versions and the
    /// replicas report any others. A whole-value write carries the filled context; a patch carries only the dots it replaces
    /// (mutant `filled_patch`).
    #[inline]
    pub fn draft(&self, view: View<'_>, signed: Option<&SignedContext>) -> Result<Draft, DraftError> {
        let draft = match self {
            Intent::Whole(leaves) => draft_whole(leaves, view, signed),
            Intent::Changes(changes) => draft_patch(changes, view, signed)?,
            Intent::Increment { path, amount, ends: has_ttl } => {
                let mut draft = draft_amount(path, *amount, *has_ttl, view, Lifetime::before_plan(*has_ttl, view));
                draft.pass_context(signed);
                if *has_ttl { Draft { expires_at: None, ..draft } } else { draft }
            }
            // The value does not grow, so the size checks are skipped.
            Intent::Expire { never } => return draft_deadline(view, signed, Lifetime::before_plan(!never, view)),
        };

        draft.check(view, !matches!(self, Intent::Whole(_)), Size::default())?;
        Ok(draft)
    }
}

#[inline(always)]
fn draft_whole(leaves: &[Leaf], view: View<'_>, signed: Option<&SignedContext>) -> Draft {
    let context = signed.map_or(view.clock, |signed| &signed.context).clone();
    let mut draft = Draft::with_context(Leaves::new(), Dots::new(), context);
    draft.leaves.reserve_exact(leaves.len());
    for leaf in leaves {
        draft.leaves.push(leaf.clone());
    }
    draft.whole_at = is_object(leaves, &Path::ROOT).then_some(Path::ROOT);

    if let Some(signed) = signed {
        draft.context.union_with(&signed.live);
        mutant!(CoversUnseen, draft.context.union_with(view.clock));
        draft.superseded.extend(view.entry.dots().filter(|dot| draft.context.contains(*dot)));
    } else {
        draft.scope = Some(Scope::whole());
        draft.context.union_with(view.entry.context());
        for dot in view.entry.dots() {
            draft.superseded.push(dot);
        }
        // The clock has all live dots, except at a fallback node and after a loss of data.
        if !draft.superseded.iter().all(|dot| draft.context.contains(*dot)) {
            draft.context.extend(view.entry.dots());
        }
    }
    draft
}

fn draft_patch(changes: &[DocumentEdit], view: View<'_>, signed: Option<&SignedContext>) -> Result<Draft, DraftError> {
    // The patch could not supersede a version that the client read but this replica has not received.
    unless_mutant!(BlindPatch, check_seen(view, signed), Ok(()))?;

    let edit = prepare_edit(view.entry, changes);
    let mut superseded = Dots::from(edit.covers);
    if let Some(signed) = signed {
        superseded.retain(|dot| signed.context.contains(*dot) || signed.live.contains(*dot));
    }

    // The context has only the replaced dots. The partition clock would also supersede the leaves that the patch keeps.
    let mut context: DotSet = superseded.iter().copied().collect();
    mutant!(FilledPatch, context.union_with(view.clock));

    let scope = Scope { set: edit.paths.into(), removed: edit.removed, objects: edit.objects };
    let mut draft = Draft::with_context(edit.leaves.into(), superseded, context);
    draft.scope = signed.is_none().then_some(scope);
    if let [DocumentEdit::Set { path, leaves }] = changes {
        draft.whole_at = is_object(leaves, path).then(|| path.clone());
    }
    Ok(draft.with_client_context(view.entry, signed))
}

/// True if the leaves of a value at this path are those of an object. Any other value is one leaf, and so cannot blend.
#[inline]
fn is_object(leaves: &[Leaf], path: &Path) -> bool {
    leaves.first().is_some_and(|leaf| leaf.kind == Kind::EmptyMap || leaf.path != *path)
}

/// This replica must have seen every dot that the client saw live.
pub(super) fn check_seen(view: View<'_>, signed: Option<&SignedContext>) -> Result<(), DraftError> {
    let Some(signed) = signed else { return Ok(()) };
    let mut unseen = signed.live.clone();
    unseen.subtract(view.clock);
    unseen.subtract(view.entry.context());
    if unseen.is_empty() { Ok(()) } else { Err(DraftError::Behind) }
}

impl Draft {
    /// A write of these leaves that supersedes exactly these versions.
    fn new(leaves: Leaves, superseded: Dots) -> Draft {
        let context = superseded.iter().copied().collect();
        Draft::with_context(leaves, superseded, context)
    }

    #[inline(always)]
    fn with_context(leaves: Leaves, superseded: Dots, context: DotSet) -> Draft {
        Draft {
            leaves,
            times: Vec::new(),
            receipt: None,
            context,
            superseded,
            scope: None,
            expires_at: None,
            life: Life::OWN,
            kept: Vec::new(),
            whole_at: None,
            markers: Vec::new(),
            carried: Vec::new(),
        }
    }

    /// The dots that only the receipt's context has.
    fn receipt_mut(&mut self) -> &mut DotSet {
        &mut self.receipt.get_or_insert_default().context
    }

    /// Passes the client's context through to the receipt. `live` are those of its live dots that may still be.
    fn show_context(&mut self, signed: &SignedContext, mut live: DotSet) {
        live.subtract(&self.context);
        let receipt = self.receipt.get_or_insert_default();
        receipt.context.union_with(&signed.context);
        receipt.context.union_with(&signed.live);
        receipt.left = live;
    }

    /// Passes the client's context through to the receipt of a write that does not depend on it.
    #[inline]
    fn pass_context(&mut self, signed: Option<&SignedContext>) {
        if let Some(signed) = signed {
            self.show_context(signed, signed.live.clone());
        }
    }

    /// Number of dots needed: one per leaf and marker.
    pub fn dots(&self) -> u32 {
        (self.leaves.len() + self.markers.len()) as u32
    }

    /// The explicit context sent with the write.
    pub fn context(&self) -> &DotSet {
        &self.context
    }

    /// Also supersedes these dots, without reporting them as replaced. They have expired, or were absorbed by earlier counter
    /// compactions that may not have reached the replicas.
    pub fn extend_context(&mut self, dots: &DotSet) {
        self.context.union_with(dots);
    }

    /// Supersedes exactly these dots.
    pub(crate) fn removal_of(dots: &DotSet) -> Draft {
        Draft::with_context(Leaves::new(), dots.dots().collect(), dots.clone())
    }

    /// Deletes a key as far as this replica has seen it.
    pub(crate) fn removal_of_seen(view: View<'_>) -> Draft {
        Draft { scope: None, ..draft_whole(&[], view, None) }
    }

    /// Also supersedes these dots, such as those of an earlier attempt, and reports them as replaced.
    pub fn supersede(&mut self, superseded: &DotSet) {
        self.extend_context(superseded);
        let mut more = superseded.clone();
        more.subtract(&self.superseded.iter().copied().collect());
        self.superseded.extend(more.dots());
    }

    /// Lets the new leaves live as long as the last of the versions they supersede. An edited array thus keeps its TTL, and the
    /// empty object left by a removal does not outlive the document.
    pub(super) fn inheriting_expiry(mut self, entry: &Entry) -> Draft {
        let superseded = entry.live().iter().filter(|version| self.context.contains(version.dot));
        let expiries = entry.expiries();
        self.expires_at = superseded.map(|version| expiries.of(version)).max();
        self
    }

    /// Carries the client's context over to the receipt of a write that was prepared under a narrower one.
    #[inline(always)]
    pub(super) fn with_client_context(mut self, entry: &Entry, signed: Option<&SignedContext>) -> Draft {
        if let Some(signed) = signed {
            // The coordinator of the next patch with that context must be able to map each live dot to its leaf (mutant `blind_patch`).
            self.show_context(signed, entry.dots().filter(|dot| signed.live.contains(*dot)).collect());
        }
        self
    }

    /// Completes a patch that was prepared against a part of the entry. `omitted` is the size of the rest.
    #[inline]
    pub(crate) fn count_omitted(
        &mut self,
        view: View<'_>,
        signed: Option<&SignedContext>,
        omitted: Size,
    ) -> Result<(), DraftError> {
        if omitted.leaves > 0 {
            // A deadline counts towards no limit.
            if self.leaves.iter().any(|leaf| leaf.kind != Kind::Term) {
                self.check(view, true, omitted)?;
            }
            // The view does not show which of the client's other dots are still live. Repeating a dead one is harmless.
            self.pass_context(signed);
        }
        Ok(())
    }

    /// Leaves out what a member of the previous release could not read. Concurrent objects then merge by field.
    #[inline]
    pub(crate) fn omit_whole(&mut self) {
        self.whole_at = None;
    }

    /// The scope in which replicas report siblings, for a write without a context.
    pub fn scope(self) -> Option<Scope> {
        self.scope
    }

    /// The local versions that the write supersedes.
    pub fn superseded(&self) -> &[Dot] {
        &self.superseded
    }

    /// Builds the plan, assigning consecutive dots from `first`, one per leaf in path order. Also returns the plan's entry in
    /// decoded form. Only a plan that `wants_context` can give its receipt one.
    #[inline(always)]
    pub(crate) fn into_plan(
        self,
        key: Bytes,
        first: Dot,
        time: Timestamp,
        expires_at: ExpiresAt,
        wants_context: bool,
    ) -> (Plan, Entry) {
        let shown = wants_context.then(|| {
            let mut receipt = self.receipt.unwrap_or_default();
            receipt.context.union_with(&self.context);
            receipt
        });

        let expires_at = self.expires_at.unwrap_or(expires_at);
        let whole = self.whole_at.map_or(Whole::NONE, |path| Whole::new(&path, first, time));
        let mut dots = Dots::new();
        let mut versions = Versions::new();
        versions.reserve_exact(self.leaves.len() + self.carried.len());
        for (index, leaf) in self.leaves.into_iter().enumerate() {
            let dot = Dot { actor: first.actor, counter: first.counter + index as u64 };
            let time = self.times.get(index).copied().flatten().unwrap_or(time);
            let (expires_at, life) = self.kept.get(index).copied().flatten().unwrap_or((expires_at, self.life));
            dots.push(dot);
            versions.push(Version { life, whole, ..leaf.stamp(dot, time, expires_at) });
        }
        for marker in self.markers {
            let dot = Dot { actor: first.actor, counter: first.counter + dots.len() as u64 };
            dots.push(dot);
            versions.push(Version { dot, ..marker });
        }
        for version in self.carried {
            versions.push(version);
        }

        let mut context = self.context;
        mutant!(
            VvOnly,
            if let Some(last) = dots.last() {
                context.insert_interval(Interval { actor: last.actor, first: 1, last: last.counter })
            }
        );
        let entry = Entry::new(versions, context);

        let before = if dots.is_empty() { Timestamp(u64::MAX) } else { time };
        let naming = match self.scope {
            None => DotReport::Nothing,
            Some(scope) if scope.is_whole() && !dots.is_empty() => DotReport::Rest,
            Some(scope) => DotReport::Of(Arc::new(DotFilter { scope, dots: dots.clone(), before })),
        };

        (Plan { key, entry: pack(&entry), report: naming, dots, covered: self.superseded, shown }, entry)
    }
}
