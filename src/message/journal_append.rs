//! Recognizes the transaction that appends an entry to a journal.

use super::journal_key::{is_journal_entry, is_journal_head};
use super::operation::Edit;
use super::{Body, Change, Condition, Expiry, KeyStep, Part, StepWrite, TransactionRequest};
use bytes::Bytes;

/// A transaction that advances the head of an existing journal, and puts an entry.
pub(crate) struct Append<'a> {
    pub head_key: &'a Bytes,
    /// The value that the head must have.
    pub base: &'a Bytes,
    pub entry_key: &'a Bytes,
}

impl TransactionRequest {
    /// `None` for any other transaction. That includes a journal's first append, whose head a plain read must find at once.
    pub(crate) fn as_append(&self) -> Option<Append<'_>> {
        let [head, entry] = &self.steps[..] else { return None };
        let ([Condition::Equals(base)], []) = (&head.conditions[..], &entry.conditions[..]) else { return None };

        let is_append = is_journal_head(&head.key) && is_journal_entry(&entry.key) && only_puts(head) && only_puts(entry);
        is_append.then_some(Append { head_key: &head.key, base, entry_key: &entry.key })
    }
}

fn only_puts(step: &KeyStep) -> bool {
    let puts = matches!(step.write, Some(StepWrite::Edit(Edit { change: Change::Put(Body::Bytes(_)), expiry: Expiry::Never })));
    puts && step.part == Part::Whole && !step.wants_value
}
