//! Keeps a sorted set one when other frontends edit it. They write plain numbers, and only its spelling makes a number a score.

use super::{Draft, Intent, View};
use crate::coordinator::PrepareError;
use crate::vclock::sorted::Score;
use crate::vclock::version::Version;
use crate::vclock::{KeyType, Kind, Leaf, Outline, Path, Size, at_path};

impl Intent {
    /// Spells as scores the numbers that a draft adds to a sorted set or writes over a score. Fails if it gives a sorted set
    /// any other value.
    pub(super) fn keep_scores(&self, draft: &mut Draft, view: View<'_>) -> Result<(), PrepareError> {
        if matches!(self, Intent::Whole(_))
            || !view.entry.live().iter().any(is_score)
            || self.target().is_some_and(Path::is_root)
            || draft.leaves.iter().all(is_spelled_as_score)
        {
            return Ok(());
        }

        let expiries = view.entry.expiries();
        let is_sorted_set =
            Outline::of_key(view.entry, view.wall_ms).is_some_and(|outline| outline.contents.key_type() == KeyType::SortedSet);
        let has_score = |member: &Path| {
            at_path(view.entry.live(), member)
                .iter()
                .any(|version| is_score(version) && !expiries.has_expired(version, view.wall_ms))
        };

        let mut has_respelled = false;
        for leaf in &mut draft.leaves {
            if let Some(score) = number_of(leaf) {
                if Score::from_json(&leaf.value).is_none() && (is_sorted_set || has_score(&leaf.path)) {
                    leaf.value = score.to_json().into();
                    has_respelled = true;
                }
            } else if is_sorted_set && let Some(member) = leaf.path.first_segment() {
                return Err(PrepareError::NotAScore(member));
            }
        }

        if has_respelled {
            // The digits of a score are longer.
            draft.check(view, true, Size::default())?;
        }
        Ok(())
    }
}

/// The number that a leaf gives to a member of the root.
fn number_of(leaf: &Leaf) -> Option<Score> {
    if leaf.kind == Kind::Scalar && leaf.path.depth() == 1 { Score::from_number(&leaf.value) } else { None }
}

fn is_spelled_as_score(leaf: &Leaf) -> bool {
    number_of(leaf).is_some() && Score::from_json(&leaf.value).is_some()
}

fn is_score(version: &Version) -> bool {
    version.kind == Kind::Scalar && Score::from_json(&version.value).is_some() && version.path.depth() == 1
}
