//! A *revision* is the put of a value that its client has read and changed. It has the ETag of that read, or else its context and
//! expiry.
//!
//! That client has got counters and sets as JSON numbers and arrays. Where it sends one back unchanged, the stored versions stay.
//! Otherwise an edit of another field would turn them into plain values, which no longer take concurrent changes.

use super::{Draft, Intent, View};
use crate::broken::mutant;
use crate::vclock::version::Version;
use crate::vclock::{DocumentEdit, DotSet, Entry, Kind, Leaf, Path, SignedContext, Value, copies, render, subtree};

impl Intent {
    /// The sorted paths of the counters and sets to which the write gives the value that they have.
    pub(crate) fn unchanged_crdts(&self, view: View<'_>) -> Vec<Path> {
        let leaves = match self {
            Intent::Whole(leaves) => &leaves[..],
            Intent::Changes(edits) if let [DocumentEdit::Set { leaves, .. }] = &edits[..] => leaves,
            _ => &[],
        };

        let is_unchanged = |leaf: &&Leaf| {
            let is_crdt = subtree(view.entry.live(), &leaf.path).iter().any(is_crdt_part);
            let stored = || render(view.entry, &leaf.path, view.wall_ms, false)?.value;
            let is_equal =
                |value: Value| matches!(value, Value::Counter(_) | Value::Set(_)) && copies::to_bytes(&value) == leaf.value;
            matches!(leaf.kind, Kind::Scalar | Kind::Array) && is_crdt && stored().is_some_and(is_equal)
        };
        leaves.iter().filter(is_unchanged).map(|leaf| leaf.path.clone()).collect()
    }
}

impl Draft {
    /// Spares the counters and sets to which a put gives the value that its client has read, whatever was added to them since.
    pub(crate) fn revise(&mut self, intent: &Intent, view: View<'_>, signed: &SignedContext) {
        mutant!(RevisionFlattens, return);
        if !view.entry.live().iter().any(is_crdt_part) {
            return;
        }

        let seen = view.entry.live().iter().filter(|version| signed.live.contains(version.dot)).cloned();
        let as_read = Entry::new(Vec::from_iter(seen), DotSet::new());
        self.spare(&intent.unchanged_crdts(View { entry: &as_read, ..view }), view);
    }

    /// Neither writes nor supersedes anything at these sorted paths.
    pub(crate) fn spare(&mut self, paths: &[Path], view: View<'_>) {
        let spared: DotSet = paths.iter().flat_map(|path| subtree(view.entry.live(), path)).map(|version| version.dot).collect();
        self.context.subtract(&spared);
        self.superseded.retain(|dot| !spared.contains(*dot));
        self.receipt_mut().union_with(&spared);

        let is_written = |leaf: &Leaf| paths.binary_search(&leaf.path).is_err();
        self.kept = self.kept.iter().zip(&self.leaves).filter(|(_, leaf)| is_written(leaf)).map(|(kept, _)| *kept).collect();
        self.leaves.retain(|leaf| is_written(leaf));
    }
}

fn is_crdt_part(version: &Version) -> bool {
    matches!(version.kind, Kind::Amount | Kind::Element)
}
