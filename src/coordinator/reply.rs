//! Builds client responses from read and write results.

use super::read::Merged;
use super::update::{Answer, Observed};
use super::write::{ReceiptContext, Written};
use crate::message::{Attempt, Found, KeySnapshot, Missing, Receipt, Reply, Value};
use crate::vclock::{
    Dot, DotSet, Dots, Entry, ExpiresAt, ExpiryOf, Outline, Path, PlainHeader, Rendered, SignedContext, SigningKeys, render_with,
    without_markers,
};
use bytes::Bytes;

/// The response to a read of a path or a sample.
///
/// The context of a whole-key read includes every dot seen for the key. That of a path read includes only the returned versions, so
/// that a whole-key write with it cannot supersede leaves the client did not read. An array is one version, so an element's context
/// includes its whole array.
pub(crate) fn read_reply(merged: &Merged, key: &[u8], target: Target<'_>, wall_ms: u64, lww: bool) -> Reply {
    render_reply(&merged.entry, ReplicaCounts::of(merged), key, target, wall_ms, lww)
}

/// Like [`read_reply`], for an update at this peer.
pub(crate) fn read_answer(merged: &Merged, key: &[u8], target: Target<'_>, wall_ms: u64) -> Answer {
    let Some(outline) = Outline::of(&merged.entry, target.path(), wall_ms, target.expiry()) else { return Answer::Missing };
    let context = target.context(&merged.entry, key, &outline.dots);
    Answer::Found(Box::new(Observed { outline, context, stood_in: merged.stood_in }))
}

/// The subject of a read.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    /// A path, with a context if there are keys to sign it.
    Path(&'a Path, Option<SigningKeys>),
    /// A sample. One that omits members must have no context, which would let a write supersede them.
    Sample(Option<SigningKeys>),
}

impl Target<'_> {
    fn path(&self) -> &Path {
        static ROOT: Path = Path::ROOT;
        if let Target::Path(path, _) = self { path } else { &ROOT }
    }

    fn expiry(&self) -> ExpiryOf {
        if let Target::Path(..) = self { ExpiryOf::FirstPart } else { ExpiryOf::WholeValue }
    }

    /// The signed context of a read that has returned these dots; empty for none.
    fn context(&self, entry: &Entry, key: &[u8], dots: &[Dot]) -> Bytes {
        let (Target::Path(_, Some(signing_keys)) | Target::Sample(Some(signing_keys))) = self else { return Bytes::new() };
        // DEL uses a sample's context. That of a counter is outdated by the next increment, which compacts the amounts.
        if matches!(self, Target::Sample(_)) && without_markers(entry.live()).any(|version| version.kind.is_counter()) {
            return Bytes::new();
        }

        sign_read(dots, if self.path().is_root() { filled(entry) } else { DotSet::new() }, signing_keys, key)
    }
}

/// The replica counts that a [`Found`] reports.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplicaCounts {
    pub answered: u8,
    pub agreed: u8,
    pub stood_in: u8,
}

impl ReplicaCounts {
    fn of(merged: &Merged) -> ReplicaCounts {
        ReplicaCounts { answered: merged.answered, agreed: merged.agreed, stood_in: merged.stood_in }
    }
}

/// Like [`read_reply`], for an entry and its replica counts.
#[inline]
pub(super) fn render_reply(
    entry: &Entry,
    replicas: ReplicaCounts,
    key: &[u8],
    target: Target<'_>,
    wall_ms: u64,
    lww: bool,
) -> Reply {
    let rendered = render_with(entry, target.path(), wall_ms, lww, target.expiry());
    let context = target.context(entry, key, rendered.as_ref().map_or(&[], |rendered| &rendered.dots));

    match rendered {
        None => Reply::Missing(Missing { context, answered: replicas.answered }),
        Some(rendered) => found_reply(rendered, context, replicas),
    }
}

/// Fast path of [`read_reply`] for a whole document that shows all its versions, and on which `answered` owners agree. `seen` is
/// its context, filled from the partition clock.
pub(crate) fn document_reply(
    rendered: Rendered,
    seen: DotSet,
    key: &[u8],
    signing_keys: Option<SigningKeys>,
    answered: u8,
) -> Reply {
    let context = signing_keys.map(|signing_keys| sign_read(&rendered.dots, seen, &signing_keys, key));
    found_reply(rendered, context.unwrap_or_default(), ReplicaCounts { answered, agreed: answered, stood_in: 0 })
}

#[inline]
fn found_reply(rendered: Rendered, context: Bytes, replicas: ReplicaCounts) -> Reply {
    let Rendered { value, conflicts, hidden, dots, expiry_ms } = rendered;
    let ReplicaCounts { answered, agreed, stood_in } = replicas;
    Reply::Found(Found { value, conflicts, hidden, context, answered, agreed, dots, stood_in, expiry_ms })
}

/// The context of a read that has returned these dots, and has also seen those of `context`.
fn sign_read(dots: &[Dot], mut context: DotSet, signing_keys: &SigningKeys, key: &[u8]) -> Bytes {
    let live: DotSet = dots.iter().copied().collect();
    context.union_with(&live);
    SignedContext { live, context }.sign(signing_keys, key)
}

/// The response to a [snapshot read](crate::message::Part::Snapshot).
pub(crate) fn snapshot_reply(merged: &Merged, wall_ms: u64, bytes_max: u32) -> Reply {
    let snapshot = KeySnapshot::of(&merged.entry, wall_ms);
    let &Merged { answered, agreed, stood_in, .. } = merged;
    if snapshot.is_empty() {
        return Reply::Missing(Missing { context: Bytes::new(), answered });
    }

    let value = Some(snapshot.encode()).filter(|packed| packed.len() <= bytes_max as usize).map(Value::Bytes);
    Reply::Found(Found {
        value,
        conflicts: Vec::new(),
        hidden: 0,
        context: Bytes::new(),
        answered,
        agreed,
        dots: Dots::new(),
        stood_in,
        expiry_ms: ExpiresAt::NEVER.to_stored(),
    })
}

/// Fast path of [`read_reply`] for the common case: a whole-key read of one plain version, with no context requested. Returns
/// `None` if the value is not bytes or has expired.
pub(crate) fn plain_reply(plain: &PlainHeader, value: Bytes, answered: u8, wall_ms: u64) -> Option<Reply> {
    if !plain.is_bytes_at(wall_ms) {
        return None;
    }

    Some(Reply::Found(Found {
        value: Some(Value::Bytes(value)),
        conflicts: Vec::new(),
        hidden: 0,
        context: Bytes::new(),
        answered,
        agreed: answered,
        dots: [plain.dot].into(),
        stood_in: 0,
        expiry_ms: plain.expiry_ms,
    }))
}

/// The response to a write. It has a context only if `signing_keys` is given.
pub fn receipt(written: Written, coordinator: Attempt, key: &[u8], signing_keys: Option<SigningKeys>) -> Receipt {
    let Written { acks, stood_in: fallbacks_used, dots, covered: superseded, shown } = written;
    let context = signing_keys.map(|signing_keys| {
        let ReceiptContext { mut context, left: remaining } = shown.map(|shown| *shown).unwrap_or_default();
        let mut live: DotSet = dots.iter().copied().collect();
        live.union_with(&remaining);
        context.union_with(&live);
        SignedContext { live, context }.sign(&signing_keys, key)
    });

    Receipt { coordinator, acks, dots, covered: superseded, context: context.unwrap_or_default(), stood_in: fallbacks_used }
}

fn filled(entry: &Entry) -> DotSet {
    let mut seen = entry.context().clone();
    seen.union_with(&entry.dots().collect());
    seen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Kind;
    use crate::vclock::version::Life;
    use crate::vclock::version::Version;
    use crate::vclock::{Actor, Dot, Timestamp, pack, plain};

    #[test]
    fn fast_path_response_matches_the_general_path() {
        const NOW_MS: u64 = 10;
        for (kind, expiry_ms, is_eligible) in
            [(Kind::Bytes, 0, true), (Kind::Bytes, 11, true), (Kind::Bytes, NOW_MS, false), (Kind::Scalar, 0, false)]
        {
            let (dot, value) = (Dot { actor: Actor(1), counter: 2 }, Bytes::from_static(b"1"));
            let version = Version {
                dot,
                path: Path::ROOT,
                kind,
                value: value.clone(),
                time: Timestamp(3),
                expires_at: ExpiresAt::from_stored(expiry_ms),
                life: Life::OWN,
                whole: Default::default(),
            };
            let entry = Entry::new([version], DotSet::new());
            let fast = plain_reply(&plain(&pack(&entry)).expect("the entry is a plain value"), value, 2, NOW_MS);
            let merged = Merged { entry, answered: 2, agreed: 2, stood_in: 0, behind: Vec::new() };
            let general = read_reply(&merged, b"k", Target::Path(&Path::ROOT, None), NOW_MS, false);
            assert_eq!(fast, is_eligible.then_some(general));
        }
    }
}
