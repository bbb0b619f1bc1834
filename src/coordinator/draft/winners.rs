//! The edits of a client that sees only the winners of conflicts, as Redis clients do.
//!
//! An object ranks by its newest leaf. If the siblings that it hides stayed, a removal of that leaf would bring one of them back.

use super::{Draft, Intent, Lifetime, View};
use crate::broken::mutant;
use crate::coordinator::PrepareError;
use crate::vclock::{DocumentEdit, Path, hidden_above};

impl Intent {
    /// Like [`Intent::prepare_in_life`] without a context, but also supersedes the siblings that the edited value hides.
    pub(crate) fn prepare_on_winners(&self, view: View<'_>, lifetime: Lifetime) -> Result<Draft, PrepareError> {
        mutant!(EditKeepsLosers, return self.prepare_in_life(view, None, lifetime));

        let hidden = self.edited_member().map(|path| hidden_above(view.entry, path, view.wall_ms));
        let Some(hidden) = hidden.filter(|hidden| !hidden.is_empty()) else { return self.prepare_in_life(view, None, lifetime) };

        let mut entry = view.entry.clone();
        entry.supersede(&hidden);
        let mut draft = self.prepare_in_life(View { entry: &entry, ..view }, None, lifetime)?;
        draft.supersede(&hidden);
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
