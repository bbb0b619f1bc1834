//! The value at a path as the whole value has it under last-writer-wins. A plain render of a path ignores the conflicts above it.

use super::candidates::{candidates, hidden_by};
use super::{ExpiryOf, Rendered, render_with, with_visible};
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Entry, Kind, Path, at_path, has_rivals};
use std::borrow::Cow;

/// `None` if there is no value at the path, or only a sibling that loses at one of its ancestors.
pub(crate) fn render_winner(entry: &Entry, at: &Path, now_ms: u64) -> Option<Rendered> {
    let may_conflict = !at.is_root() && may_conflict_above(entry, at);
    let mut entry = Cow::Borrowed(entry);
    for ancestor in at.ancestors().filter(|_| may_conflict) {
        let losers = losers_at(&entry, &ancestor, now_ms)?;
        if !losers.is_empty() {
            entry.to_mut().supersede(&losers);
        }
    }
    render_with(&entry, at, now_ms, true, ExpiryOf::WholeValue)
}

/// The siblings that the objects, sets and arrays above a path hide. A removal at that path could make one of them the newest.
pub(crate) fn hidden_above(entry: &Entry, at: &Path, now_ms: u64) -> DotSet {
    let mut hidden = DotSet::new();
    if !may_conflict_above(entry, at) {
        return hidden;
    }

    let mut entry = entry.clone();
    for ancestor in at.ancestors() {
        let Some(losers) = losers_at(&entry, &ancestor, now_ms) else { break };
        entry.supersede(&losers);

        // If a plain value has won, the path belongs to a loser.
        let is_plain = |version: &Version| !matches!(version.kind, Kind::Term | Kind::EmptyMap | Kind::Array);
        let expiries = entry.expiries();
        if at_path(entry.live(), &ancestor).iter().any(|version| is_plain(version) && !expiries.has_expired(version, now_ms)) {
            break;
        }
        hidden.union_with(&losers);
    }
    hidden
}

/// False for an ordinary object or set.
fn may_conflict_above(entry: &Entry, at: &Path) -> bool {
    let values = || entry.live().iter().filter(|version| version.kind != Kind::Term);
    let is_above = |path: &Path| path.as_bytes().len() < at.as_bytes().len() && path.contains(at);
    let has_leaf_above = values().any(|version| version.kind != Kind::EmptyMap && is_above(&version.path));

    let is_element = |version: &Version| version.kind == Kind::Element;
    has_leaf_above
        || has_rivals(values(), at.as_bytes().len())
        || (values().any(is_element) && !values().all(|version| is_element(version) && version.path.depth() == 1))
}

/// The versions that lose a conflict at exactly this path. `None` if it has no value.
fn losers_at(entry: &Entry, at: &Path, now_ms: u64) -> Option<DotSet> {
    with_visible(entry, at, now_ms, true, |_, visible, _| {
        let depth = at.as_bytes().len();
        let candidates = candidates(visible, depth);
        let winner = candidates.iter().max_by_key(|candidate| candidate.rank(depth));
        winner.map_or_else(DotSet::new, |winner| hidden_by(winner, &candidates))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::version::Life;
    use crate::vclock::{Actor, Dot, ExpiresAt, Timestamp, Value, render};
    use bytes::Bytes;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    const LEAVES: [(&str, Kind, &str); 8] = [
        ("", Kind::Scalar, "1"),
        ("", Kind::Array, "[2]"),
        ("", Kind::EmptyMap, ""),
        ("0", Kind::Scalar, "3"),
        ("b", Kind::Scalar, "4"),
        ("b", Kind::Array, r#"[{"c":5}]"#),
        ("b.c", Kind::Scalar, "6"),
        ("b.0.c", Kind::Scalar, "7"),
    ];

    fn json_of(rendered: Option<Rendered>) -> Option<serde_json::Value> {
        let Some(Value::Json(json)) = rendered?.value else { panic!("every conflict is resolved to JSON") };
        Some(serde_json::from_slice(&json).unwrap())
    }

    #[test]
    fn a_path_has_the_value_that_the_whole_has_there() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for count in (0..6).cycle().take(1_000) {
            let versions = Vec::from_iter((1..=count).map(|counter| {
                let (path, kind, value) = LEAVES[rng.random_range(0..LEAVES.len())];
                Version {
                    dot: Dot { actor: Actor(1), counter },
                    path: Path::parse(path).unwrap(),
                    kind,
                    value: Bytes::from_static(value.as_bytes()),
                    time: Timestamp(rng.random_range(1..9)),
                    expires_at: ExpiresAt::NEVER,
                    life: Life::OWN,
                    whole: Default::default(),
                }
            }));
            let entry = Entry::new(versions, DotSet::new());
            let whole = json_of(render(&entry, &Path::ROOT, 0, true));

            for path in ["0", "b", "b.c", "b.0", "b.0.c"] {
                let expected = whole.as_ref().and_then(|whole| whole.pointer(&format!("/{}", path.replace('.', "/"))));
                let actual = json_of(render_winner(&entry, &Path::parse(path).unwrap(), 0));
                assert_eq!(actual.as_ref(), expected, "{path} of {entry:?}");

                let mut resolved = entry.clone();
                resolved.supersede(&hidden_above(&entry, &Path::parse(path).unwrap(), 0));
                assert_eq!(json_of(render(&resolved, &Path::ROOT, 0, true)), whole, "without the losers above {path}: {entry:?}");
            }
        }
    }
}
