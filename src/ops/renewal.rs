//! A new expiry for a whole key, such as a session, optionally with a change of its document.

use super::{Backend, Change, Part, Verdict, WriteOptions, unexpected_reply};
use crate::broken::mutant;
use crate::message::operation::Edit;
use crate::message::{Condition, Expiry, Failure, KeyStep, ValueType};
use bytes::Bytes;

/// Sets the expiry of every part of an existing key, and applies a change, in one transaction.
#[derive(Debug)]
pub struct Renewal {
    pub key: Bytes,
    pub expiry: Expiry,
    /// Its values get the new expiry too.
    pub change: Option<Change>,
    /// Their expiry, context and quorum are ignored.
    pub options: WriteOptions,
}

/// Why a renewal failed. Nothing was written, unless the [`Failure`] leaves the outcome unknown.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error("the key does not exist")]
    Missing,
    #[error("the value is not a JSON object, so the patch would discard it")]
    NotAnObject,
}

impl Renewal {
    pub async fn send(self, backend: &impl Backend) -> Result<Verdict, RenewalError> {
        let Renewal { key, expiry, change, options } = self;

        // Otherwise a late request would bring an ended session back with only the fields of its patch.
        let mut exists = KeyStep::new(key.clone()).at(Part::SUMMARY).when(Condition::Present);
        if matches!(change, Some(Change::Merge(_))) {
            exists = exists.when(Condition::HasType(ValueType::Map));
        }
        mutant!(RenewalCreatesKey, exists.conditions.clear());

        let mut expire = options.guard.clone().into_step(key.clone()).then(Edit { change: Change::Expire, expiry });
        mutant!(RenewalSkipsOldFields, expire.write = None);
        let mut kept = Expiry::Keep;
        mutant!(RenewedPatchIsPermanent, kept = Expiry::Never);
        let edit = change.map(|change| KeyStep::new(key.clone()).at(expire.part.clone()).then(Edit { change, expiry: kept }));

        let steps = [exists, expire].into_iter().chain(edit);
        let (mut outcome, value) = options.transact(backend, key, steps.collect()).await?;
        match (outcome.results.len(), outcome.failed_condition) {
            (0, _) => Err(unexpected_reply().into()),
            (1, Some(0)) => Err(RenewalError::Missing),
            (1, Some(_)) => Err(RenewalError::NotAnObject),
            _ => {
                // A verdict begins with the result of the guard.
                outcome.results.remove(0);
                Ok(Verdict::of(outcome)?.with_value(value))
            }
        }
    }
}
