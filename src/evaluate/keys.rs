//! Operations on a whole key of any type.

use super::evaluation::Evaluation;
use super::view::KeyView;
use crate::broken::mutant;
use crate::message::operation::{Action, Conditional, OperationError, Outcome};
use crate::message::{Body, Change, Expiry};
use crate::vclock::{Contents, Outline, Path};
use bytes::Bytes;

#[inline]
pub(super) fn put(value: &Bytes, expiry: Expiry) -> Evaluation {
    Evaluation::write(Change::Put(Body::Bytes(value.clone())), expiry, Outcome::Stored)
}

/// A delete writes even if the key is missing, which removes the versions that have expired.
pub(super) fn delete(key: &KeyView<'_>) -> Evaluation {
    Evaluation::remove(Change::DELETE_KEY, Outcome::Flag(key.may_exist()))
}

pub(super) fn expire(key: &KeyView<'_>, expiry: Expiry) -> Evaluation {
    if !key.may_exist() {
        return Evaluation::unchanged(Outcome::Flag(false));
    }
    Evaluation::write(Change::Expire, expiry, Outcome::Flag(true))
}

/// On a permanent key it reports no change, even if it writes.
pub(super) fn persist(key: &KeyView<'_>) -> Result<Evaluation, OperationError> {
    Ok(match key.outline {
        Some(outline) if !outline.expires_at.is_never() || has_parts(key, outline) => {
            Evaluation::write(Change::Expire, Expiry::Never, Outcome::Flag(!outline.expires_at.is_never()))
        }
        _ => Evaluation::unchanged(Outcome::Flag(false)),
    })
}

/// The parts of a permanent key may have expiries of their own. The dots of a string also count its deadline, so they are
/// only a reason for the holder of its lock to look closer.
fn has_parts(key: &KeyView<'_>, outline: &Outline) -> bool {
    mutant!(PersistSkipsMembers, return false);
    let may_differ = !key.has_versions() || matches!(outline.contents, Contents::Counter(_));
    (outline.dots.len() > 1 && may_differ) || matches!(outline.contents, Contents::Set(_) | Contents::Map { .. })
}

pub(super) fn write_if(key: &KeyView<'_>, conditional: &Conditional) -> Result<Evaluation, OperationError> {
    let Conditional { needs_string, conditions, action, returns } = conditional;
    let current = if *needs_string { key.string()? } else { key.at(&Path::ROOT)? };
    if !conditions.iter().all(|condition| current.satisfies(condition)) {
        return Ok(Evaluation::unchanged(returns.outcome(false)));
    }

    let Evaluation { edit, .. } = match action {
        Action::Put(value, expiry) => put(value, *expiry),
        Action::Delete => delete(key),
        Action::Expire(Expiry::Never) => persist(key)?,
        Action::Expire(expiry) => expire(key, *expiry),
    };
    Ok(Evaluation { edit, outcome: returns.outcome(true) })
}
