//! The edits of a client that sees only the winners of conflicts, as Redis clients do.
//!
//! A collection ranks by its newest member, so a removal could bring back a sibling that it hides. Only then are the hidden
//! siblings deleted. Otherwise they stay, since other clients can read them, and one may yet grow and win.

use super::{Draft, Intent, Lifetime, View};
use crate::broken::mutant;
use crate::coordinator::PrepareError;
use crate::vclock::{DocumentEdit, DotSet, Entry, Path, hidden_above};

impl Intent {
    /// Like [`Intent::prepare_in_life`] without a context, but hidden siblings neither fail the edit nor appear through it.
    /// Requires: the view has the versions of a majority.
    pub(crate) fn prepare_on_winners(&self, view: View<'_>, lifetime: Lifetime) -> Result<Draft, PrepareError> {
        let ordinary = self.prepare_in_life(view, None, lifetime);
        mutant!(EditKeepsLosers, return ordinary);
        // A new leaf keeps its collection the newest.
        if ordinary.as_ref().is_ok_and(|draft| !draft.leaves.is_empty()) {
            return ordinary;
        }

        let Some(path) = self.edited_member() else { return ordinary };
        let hidden = hidden_above(view.entry, path, view.wall_ms);
        if hidden.is_empty() {
            return ordinary;
        }

        let winners = without(view.entry, &hidden);
        let mut draft = ordinary.or_else(|_| self.prepare_in_life(View { entry: &winners, ..view }, None, lifetime))?;
        let rest = without(view.entry, &draft.context);
        let still_hidden = hidden_above(&rest, path, view.wall_ms);
        if draft.leaves.is_empty() && rest.dots().any(|dot| hidden.contains(dot) && !still_hidden.contains(dot)) {
            draft.supersede(&hidden);
            draft.markers.clear();
        }
        Ok(draft)
    }

    /// All members that one command edits have the same ancestors, so one stands for them.
    fn edited_member(&self) -> Option<&Path> {
        use DocumentEdit::{Add, Discard, Object, Remove, Set};
        match self {
            Intent::Changes(edits) => {
                let (Set { path, .. } | Remove { path } | Add { path } | Discard { path } | Object { path }) = edits.last()?;
                Some(path)
            }
            Intent::Increment { path, .. } if !path.is_root() => Some(path),
            _ => None,
        }
    }
}

fn without(entry: &Entry, dots: &DotSet) -> Entry {
    let mut rest = entry.clone();
    rest.supersede(dots);
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Change, WriteExpiry};
    use crate::vclock::{Actor, Dot, ExpiresAt, Kind, Leaf, Timestamp};

    /// The positions of the leaves that a change supersedes. They are listed oldest first.
    fn superseded(leaves: &[(&str, Kind, &'static str)], change: Change) -> Vec<u64> {
        let versions = Vec::from_iter(leaves.iter().zip(1..).map(|(&(path, kind, value), counter)| {
            let leaf = Leaf { path: Path::parse(path).unwrap(), kind, value: value.into() };
            leaf.stamp(Dot { actor: Actor(1), counter }, Timestamp(counter), ExpiresAt::NEVER)
        }));
        let entry = Entry::new(versions, DotSet::new());
        let view = View { entry: &entry, clock: &DotSet::new(), folds: None, wall_ms: 0, time: Timestamp(9) };

        let intent = Intent::of(change, WriteExpiry::Unset).unwrap();
        let draft = intent.prepare_on_winners(view, Lifetime::before_plan(false, view)).unwrap();
        draft.context.dots().map(|dot| dot.counter).collect()
    }

    fn remove(member: &'static str) -> Change {
        Change::Elements { path: String::new(), add: Vec::new(), remove: vec![member.into()] }
    }

    #[test]
    fn a_hidden_sibling_is_deleted_only_if_it_would_appear() {
        let set_between_fields = [("a", Kind::Scalar, "1"), ("x", Kind::Element, ""), ("b", Kind::Scalar, "2")];
        assert_eq!(superseded(&set_between_fields, remove("a")), [1]);
        assert_eq!(superseded(&set_between_fields, remove("b")), [2, 3]);

        let arrays = [("", Kind::Array, "[1]"), ("", Kind::Array, "[2]")];
        assert_eq!(superseded(&arrays, Change::Set { path: "0".into(), json: "3".into() }), [2]);
    }

    #[test]
    fn a_hash_that_has_lost_since_its_read_keeps_its_other_fields() {
        let set_wins = [("a", Kind::Scalar, "1"), ("b", Kind::Scalar, "2"), ("x", Kind::Element, "")];
        assert_eq!(superseded(&set_wins, Change::Members(vec![(Path::parse("a").unwrap(), "3".into())])), [1]);
        assert_eq!(superseded(&set_wins, remove("b")), [2]);
    }
}
