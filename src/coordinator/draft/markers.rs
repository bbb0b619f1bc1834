//! The empty objects that a patch leaves behind, where it supersedes the last version that shows something about its document.

use super::{Draft, Intent, Lifetime, View};
use crate::broken::mutant;
use crate::vclock::version::{Life, Version};
use crate::vclock::{DocumentEdit, Kind, Leaf, Path, Whole, at_path, subtree};
use bytes::Bytes;
use std::collections::BTreeMap;

impl Intent {
    /// Adds those to the draft of a patch.
    pub(super) fn leave_markers(&self, draft: &mut Draft, view: View<'_>, lifetime: Lifetime) {
        let Intent::Changes(edits) = self else { return };
        let is_replaced = |object: &Path| {
            edits
                .iter()
                .any(|edit| matches!(edit, DocumentEdit::Set { path, .. } | DocumentEdit::Remove { path } if path.contains(object)))
        };

        for (path, rival) in draft.vanishing_rivals(view) {
            if !is_replaced(&path) {
                draft.mark(path, rival, view);
            }
        }

        // Otherwise the key would seem to have the TTL of these fields, and later ones would end with them.
        let expiries = view.entry.expiries();
        let outlives_patch = |version: &&Version| version.kind == Kind::EmptyMap && expiries.of(version) > lifetime.expires_at;
        if lifetime.kept.is_none()
            && draft.markers.is_empty()
            && !draft.leaves.is_empty()
            && let Some(empty) = at_path(view.entry.live(), &Path::ROOT).iter().find(outlives_patch)
            && draft.context.contains(empty.dot)
            && !is_replaced(&Path::ROOT)
        {
            mutant!(FieldTtlEndsKey, return);
            draft.mark(Path::ROOT, empty, view);
        }
    }
}

impl Draft {
    /// The path and a leaf of each whole value that loses all its leaves, while a rival keeps some. That one would seem undisputed.
    fn vanishing_rivals<'a>(&self, view: View<'a>) -> Vec<(Path, &'a Version)> {
        mutant!(PatchEndsRivalry, return Vec::new());
        let parts = view.entry.live().iter().filter(|version| version.whole != Whole::NONE);
        let mut vanishing =
            BTreeMap::from_iter(parts.clone().filter(|part| self.context.contains(part.dot)).map(|part| (part.whole, part)));
        for survivor in parts.filter(|part| !self.context.contains(part.dot)) {
            if vanishing.is_empty() {
                break;
            }
            vanishing.remove(&survivor.whole);
        }

        let expiries = view.entry.expiries();
        let is_live = |version: &Version| !expiries.has_expired(version, view.wall_ms);
        let has_rival = |path: &Path| {
            let is_rival =
                |other: &Version| other.whole.spans(path.as_bytes().len()) && !self.context.contains(other.dot) && is_live(other);
            subtree(view.entry.live(), path).iter().any(is_rival)
        };
        let located = vanishing
            .into_values()
            .filter(|part| is_live(part))
            .filter_map(|part| Some((part.whole.path_above(&part.path)?, part)));
        located.filter(|(path, _)| has_rival(path)).collect()
    }

    /// Adds an empty object that has the timestamp, the expiry and the whole value of `old`.
    fn mark(&mut self, path: Path, old: &Version, view: View<'_>) {
        let leaf = Leaf { path, kind: Kind::EmptyMap, value: Bytes::new() };
        let marker = leaf.stamp(old.dot, old.time, view.entry.expiries().of(old));
        self.markers.push(Version { life: Life(old.born()), whole: old.whole, ..marker });
    }
}
