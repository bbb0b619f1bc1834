//! The parts of a collection that writes and transactions depend on.

use super::Intent;
use crate::broken::mutant;
use crate::evaluate;
use crate::message::operation::{Edit, StepWrite};
use crate::message::{Change, Condition, Expiry, KeyOperation, Scope, WriteExpiry};
use crate::vclock::{DocumentEdit, Path, Selection};

impl Intent {
    /// Selects what [`Intent::prepare`] needs. `None` if that is the whole entry.
    pub(crate) fn selection(&self) -> Option<Selection> {
        let mut selection = Selection::default();
        self.select(&mut selection)?;
        Some(selection)
    }

    fn select(&self, selection: &mut Selection) -> Option<()> {
        match self {
            Intent::Whole(_) | Intent::Expire { .. } => return None,
            Intent::Increment { path, .. } => selection.add_subtree(path),
            Intent::Changes(changes) => {
                if let [DocumentEdit::Set { path, .. }] = &changes[..] {
                    selection.add_sets_above(path);
                }
                for change in changes {
                    select_edit(change, selection);
                }
            }
        }

        if !self.only_removes() {
            // Another member shows whether the key is a sorted set.
            selection.add_object(&Path::ROOT);
        }
        (!selection.is_whole()).then_some(())
    }
}

fn select_edit(change: &DocumentEdit, selection: &mut Selection) {
    match change {
        DocumentEdit::Set { path, .. } | DocumentEdit::Add { path } | DocumentEdit::Discard { path } => selection.add_subtree(path),
        DocumentEdit::Object { path } => selection.add_object(path),
        DocumentEdit::Remove { path } => {
            selection.add_subtree(path);
            if let Some(parent) = path.parent() {
                selection.add_object(&parent);
            }
        }
    }
}

/// Selects the versions needed to evaluate an operation. `None` if it needs the whole entry or is invalid.
pub(crate) fn select_operation(operation: &KeyOperation, selection: &mut Selection) -> Option<()> {
    if let Some(operation) = &operation.operation {
        evaluate::select(operation, selection);
        return (!selection.is_whole()).then_some(());
    }

    // A digest covers the whole key.
    if operation.uses_snapshots() {
        return None;
    }

    match Selection::parse_sample(&operation.path) {
        None => selection.add_subtree(&Path::parse(&operation.path).ok().filter(|path| !path.is_root())?),
        Some(_) if operation.conditions.iter().any(|test| matches!(test, Condition::Equals(_) | Condition::Differs(_))) => {
            return None;
        }
        Some(sample) => {
            for path in sample.ok()?.subtrees() {
                selection.add_subtree(path);
            }
            let mut needs_witness = true;
            mutant!(SampleUnwitnessed, needs_witness = false);
            if needs_witness {
                selection.add_sample();
            }
        }
    }

    if !operation.may_write() {
        return (!selection.is_whole()).then_some(());
    }
    let Edit { change, expiry } = match operation.write()? {
        StepWrite::Edit(Edit { change: Change::Put(_), .. }) | StepWrite::Add(_) | StepWrite::Append(_) => return None,
        StepWrite::Edit(edit) => edit,
        // It depends on the same versions as a delete of the field.
        StepWrite::AddToField(path, _) => Edit { change: Change::Delete { path: path.into() }, expiry: Expiry::Keep },
    };

    if expiry == Expiry::Keep {
        selection.add_sample();
    }
    Intent::of(change, WriteExpiry::Unset).ok()?.select(selection)
}

/// Selects every version that a write of this scope creates or replaces.
pub(crate) fn select_scope(scope: &Scope) -> Selection {
    let mut selection = Selection::default();
    for path in scope.set.iter().chain(&scope.removed) {
        selection.add_subtree(path);
    }
    for path in &scope.objects {
        selection.add_object(path);
    }
    selection
}
