//! The parts of a collection that writes and transactions depend on.

use super::Intent;
use crate::broken::mutant;
use crate::evaluate;
use crate::message::operation::Edit;
use crate::message::{Change, Condition, Expiry, KeyStep, Part, Scope, StepWrite, WriteExpiry};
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

        if let Some(crdt) = self.crdt() {
            // These show a value of another type that is in its way.
            selection.add_object(&crdt.path);
            selection.add_sets_above(&crdt.path);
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

/// Selects the versions that a step of a transaction needs. `None` if it needs the whole entry or is invalid.
pub(crate) fn select_step(step: &KeyStep, selection: &mut Selection) -> Option<()> {
    select_tested(step, selection)?;
    match &step.write {
        None => {}
        Some(StepWrite::Operation(operation)) => evaluate::select(operation, selection),
        Some(StepWrite::Edit(Edit { change: Change::Put(_), .. })) => return None,
        Some(StepWrite::Edit(Edit { change, expiry })) => {
            if *expiry == Expiry::Keep {
                selection.add_sample();
            }
            Intent::of(change.clone(), WriteExpiry::Unset).ok()?.select(selection)?;
        }
        Some(StepWrite::PutWithContext(..) | StepWrite::Restore(..) | StepWrite::Evict) => return None,
        Some(StepWrite::Record(_) | StepWrite::RecordReply) => return None,
    }
    (!selection.is_whole()).then_some(())
}

fn select_tested(step: &KeyStep, selection: &mut Selection) -> Option<()> {
    // A digest covers the whole key, and a test of a field sees the siblings above that.
    if step.conditions.iter().any(|test| matches!(test, Condition::DigestDiffers(_) | Condition::Meets(_))) {
        return None;
    }

    let compares_bytes = step.conditions.iter().any(|test| matches!(test, Condition::Equals(_) | Condition::Differs(_)));
    match &step.part {
        Part::Path(path) => selection.add_subtree(&Path::parse(path).ok()?),
        Part::Sample(paths) if !compares_bytes => {
            for path in paths {
                selection.add_subtree(path);
            }
            mutant!(SampleUnwitnessed, return Some(()));
            selection.add_sample();
        }
        _ => return None,
    }
    Some(())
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
