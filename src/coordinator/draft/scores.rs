//! Keeps a sorted set one when other frontends edit it. They write plain numbers, and only its spelling makes a number a score.

use super::{Draft, Intent, View};
use crate::coordinator::PrepareError;
use crate::vclock::sorted::Score;
use crate::vclock::version::Version;
use crate::vclock::{Expiries, Kind, Leaf, Path, Size, at_path};

impl Intent {
    /// Spells as scores the numbers that a draft adds to a sorted set or writes over a score. Fails if it gives a sorted set
    /// any other value.
    pub(super) fn keep_scores(&self, mut draft: Draft, view: View<'_>) -> Result<Draft, PrepareError> {
        if matches!(self, Intent::Whole(_)) || self.target().is_some_and(Path::is_root) {
            return Ok(draft);
        }

        let expiries = view.entry.expiries();
        let mut stored = values(view.entry.live(), &expiries, view.wall_ms).peekable();
        let is_sorted_set = stored.peek().is_some() && stored.all(is_score);
        let has_score = |member: &Path| values(at_path(view.entry.live(), member), &expiries, view.wall_ms).any(is_score);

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
        Ok(draft)
    }
}

/// The number that a leaf gives to a member of the root.
fn number_of(leaf: &Leaf) -> Option<Score> {
    if leaf.kind == Kind::Scalar && leaf.path.depth() == 1 { Score::from_number(&leaf.value) } else { None }
}

/// The unexpired versions, without deadlines and the empty object to which members were added.
fn values<'a>(versions: &'a [Version], expiries: &Expiries, wall_ms: u64) -> impl Iterator<Item = &'a Version> {
    versions.iter().filter(move |version| {
        let is_empty_root = version.kind == Kind::EmptyMap && version.path.is_root();
        version.kind != Kind::Term && !is_empty_root && !expiries.has_expired(version, wall_ms)
    })
}

fn is_score(version: &Version) -> bool {
    version.kind == Kind::Scalar && version.path.depth() == 1 && Score::from_json(&version.value).is_some()
}
