//! A *revision* is a put on the condition that the value is still as its client has read it.
//!
//! That client has got counters and sets as JSON numbers and arrays. Where it sends one back unchanged, the stored versions stay.
//! Otherwise an edit of another field would turn them into plain values, which no longer take concurrent changes.

use super::{Draft, Intent, View};
use crate::vclock::{DocumentEdit, DotSet, Kind, Leaf, Path, Value, copies, render, subtree};

impl Intent {
    /// The sorted paths of the counters and sets to which the write gives the value that they have.
    pub(crate) fn unchanged_crdts(&self, view: View<'_>) -> Vec<Path> {
        let leaves = match self {
            Intent::Whole(leaves) => &leaves[..],
            Intent::Changes(edits) if let [DocumentEdit::Set { leaves, .. }] = &edits[..] => leaves,
            _ => &[],
        };

        let is_unchanged = |leaf: &&Leaf| {
            let is_crdt = subtree(view.entry.live(), &leaf.path).iter().any(|old| matches!(old.kind, Kind::Amount | Kind::Element));
            let stored = || render(view.entry, &leaf.path, view.wall_ms, false)?.value;
            let is_equal =
                |value: Value| matches!(value, Value::Counter(_) | Value::Set(_)) && copies::to_bytes(&value) == leaf.value;
            matches!(leaf.kind, Kind::Scalar | Kind::Array) && is_crdt && stored().is_some_and(is_equal)
        };
        leaves.iter().filter(is_unchanged).map(|leaf| leaf.path.clone()).collect()
    }
}

impl Draft {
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
