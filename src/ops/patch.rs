//! Merge patches at a path of a document.
//!
//! An array element must be [written whole](crate::evaluate::patch). It is read, merged here, and written back, which fails if the
//! array has changed in between. A write that needs the proposer's amendments anyway leaves all that to the proposer.

use super::element::may_index;
use super::{
    Backend, Change, Consistency, Lookup, Part, Read, Renewal, RenewalError, Scope, Verdict, Write, WriteOptions, unexpected_reply,
};
use crate::evaluate::patch::{merge, patch_element, wrap};
use crate::message::operation::Amend;
use crate::message::{Condition, Expiry, Failure, FailureKind, Found, KeyStep, Quorum, TransactionRequest};
use crate::vclock::{DocumentError, Path, strip_bom};
use bytes::Bytes;

/// An RFC 7396 merge patch for the subtree at a path.
#[derive(Debug)]
pub struct Patch {
    pub key: Bytes,
    pub path: Path,
    pub json: Bytes,
    /// The options of the write, whose guard applies to `path`.
    pub options: WriteOptions,
    /// A new expiry for the whole key, which must then exist. The options' expiry, context and quorum are ignored.
    pub key_expiry: Option<Expiry>,
}

/// Why a patch failed. Nothing was written, unless the [`Failure`] leaves the outcome unknown.
#[derive(Debug, thiserror::Error)]
pub enum PatchError {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error(transparent)]
    Invalid(DocumentError),
    #[error("`{0}` is inside an array that has siblings")]
    ArrayHasSiblings(Path),
    #[error("the value changed during the request; nothing was written")]
    Contended,
    /// Only with a [`Patch::key_expiry`].
    #[error(transparent)]
    NotRenewed(RenewalError),
}

impl Patch {
    pub async fn send(mut self, backend: &impl Backend) -> Result<Verdict, PatchError> {
        let whole = wrap(&self.path, self.json.clone()).map_err(PatchError::Invalid)?;
        self.options.guard.scope = Scope::Path(self.path.to_text());
        if !self.path.is_root() && self.key_expiry.is_none() && self.options.is_amending() {
            let written = self.options.amend(backend, self.key, self.path.to_text(), Amend::Merge(self.json));
            return Ok(Box::pin(written).await?.into_verdict()?);
        }

        let preconditions = self.options.guard.conditions.len();
        let change = if self.path.is_root() {
            None
        } else if self.options.guard.conditions.iter().all(|condition| condition.field_test().is_some()) {
            match self.resolve_plain(backend).await? {
                // A renewal is a transaction, which needs a condition in place of the context.
                Some(_) if self.key_expiry.is_some() => self.resolve_conditional(backend).await?,
                change => change,
            }
        } else {
            self.resolve_conditional(backend).await?
        };

        match self.write(change.unwrap_or(Change::Merge(whole)), backend).await? {
            // Conditions beyond the client's were added by `resolve_conditional`.
            Verdict::ConditionFailed { index, .. } if index >= preconditions => Err(PatchError::Contended),
            verdict => Ok(verdict),
        }
    }

    async fn write(self, change: Change, backend: &impl Backend) -> Result<Verdict, PatchError> {
        let Patch { key, options, key_expiry, .. } = self;
        let Some(expiry) = key_expiry else { return Ok(Write { key, change, options }.send(backend).await?.into_verdict()?) };

        // An empty patch would replace any value but an object.
        let change = if is_empty_patch(&change) { None } else { Some(change) };
        let renewal = Renewal { key, expiry, change, options };
        Box::pin(renewal.send(backend)).await.map_err(PatchError::NotRenewed)
    }

    /// The change for a target inside an array; `None` if a merge patch of the whole document will do. A change that depends on a
    /// read is tied to it by a context.
    async fn resolve_plain(&mut self, backend: &impl Backend) -> Result<Option<Change>, PatchError> {
        let WriteOptions { ref context, strict, deadline_ms, .. } = self.options;
        let read = Read { session: context.clone(), wants_context: context.is_empty(), deadline_ms, ..Read::of(self.key.clone()) };
        let consistency = if strict || may_index(&self.path) { Consistency::Strict } else { Consistency::Sloppy };

        // A sample shows every array on the way to the target, at the cost of the target alone.
        let sample = Read { part: Part::Sample(vec![self.path.clone()]), consistency: Consistency::Strict, ..read.clone() };
        let r = match sample.send(backend).await {
            Ok(Lookup::Found(sample)) if !matches!(patch_found(&sample, &self.path, &self.json), Ok(None)) => Quorum::Default,
            Ok(_) => return Ok(None),
            // The write may succeed without a majority of owners.
            Err(Failure { kind: FailureKind::Unavailable | FailureKind::NotFormed | FailureKind::Overloaded, .. })
                if consistency == Consistency::Sloppy =>
            {
                Quorum::Exactly(1)
            }
            Err(failure) => return Err(failure.into()),
        };

        let lookup = Read { r, consistency, ..read }.send(backend).await?;
        let change = if let Lookup::Found(found) = &lookup { patch_found(found, &self.path, &self.json)? } else { None };

        // With this context, an array that a stale owner did not show survives the merge patch as a sibling.
        if self.options.context.is_empty() && (change.is_some() || r != Quorum::Default) {
            self.options.context = lookup.context().clone();
        }
        Ok(change)
    }

    /// Reads only if the preconditions leave the change open, and then adds the condition that the target is unchanged. A missing
    /// target is set by its path, which never replaces an array.
    async fn resolve_conditional(&mut self, backend: &impl Backend) -> Result<Option<Change>, PatchError> {
        let conditions = &mut self.options.guard.conditions;
        if conditions.contains(&Condition::Absent) {
            return Ok(Some(merge(&self.path, b"", &self.json)));
        }

        let must_exist = conditions.iter().any(|condition| matches!(condition, Condition::Present | Condition::Matches(_)));
        if must_exist && !may_index(&self.path) {
            return Ok(None);
        }

        let whole = KeyStep::new(self.key.clone());
        let steps = [whole.clone().returning_value(), whole.at(Part::Path(self.path.to_text()))];
        let outcome = backend
            .transact(TransactionRequest { deadline_ms: self.options.deadline_ms, ..TransactionRequest::new(steps) })
            .await?;
        let [document, element] = &outcome.results[..] else { return Err(unexpected_reply().into()) };

        conditions.push(element.previous_etag.map_or(Condition::Absent, |etag| Condition::Matches(vec![etag])));
        match (&document.previous, element.previous_etag) {
            (Some(found), Some(_)) => patch_found(found, &self.path, &self.json),
            _ => Ok(Some(merge(&self.path, b"", &self.json))),
        }
    }
}

fn is_empty_patch(change: &Change) -> bool {
    let Change::Merge(json) = change else { return false };
    matches!(strip_bom(json).trim_ascii(), [b'{', members @ .., b'}'] if members.iter().all(|byte| b" \t\r\n".contains(byte)))
}

fn patch_found(found: &Found, path: &Path, patch: &[u8]) -> Result<Option<Change>, PatchError> {
    patch_element(found.value.as_ref(), &found.conflicts, path, patch).map_err(|_| PatchError::ArrayHasSiblings(path.clone()))
}
