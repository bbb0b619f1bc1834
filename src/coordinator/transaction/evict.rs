//! Evicts the keys of a cache. Unlike other transactions it writes no value back, so it needs no space.

use super::{Evaluator, MergedKey, too_large};
use crate::broken::mutant;
use crate::message::{Failure, KeyResult, Manifest, TransactionOutcome, TransactionRequest, TransactionResult};
use crate::vclock::{DotSet, Entry, Kind, pack};
use bytes::Bytes;

impl Evaluator<'_> {
    /// The keys are independent, so a failure leaves the earlier ones evicted.
    pub(super) fn evict(&mut self, transaction: &TransactionRequest) -> TransactionResult {
        let mut results = Vec::with_capacity(transaction.steps.len());
        for key in transaction.keys() {
            results.push(KeyResult { number: self.evict_key(key)?, ..KeyResult::default() });
        }

        let fencing_token = if results.iter().any(|result| result.number.is_some()) { self.next_fencing_token() } else { 0 };
        Ok(TransactionOutcome { results, failed_condition: None, fencing_token, is_abridged: false })
    }

    /// Returns the size of the key's large objects, if it was evicted.
    fn evict_key(&mut self, key: &Bytes) -> Result<Option<i64>, Failure> {
        let MergedKey { entry, digest, is_divergent, .. } = self.keys.get_mut(key).ok_or_else(too_large)?;
        if !expires_whole(entry) {
            return Ok(None);
        }

        let mut gone: DotSet = entry.dots().collect();
        if *is_divergent {
            // A replica that has missed the last write must not keep the value before it.
            gone.union_with(entry.context());
        }
        self.changes.push(key, pack(&Entry::new(Vec::new(), gone.clone())))?;

        let object_bytes = Manifest::total_length(entry.live());
        entry.supersede(&gone);
        *digest = None;
        Ok(Some(object_bytes as i64))
    }
}

fn expires_whole(entry: &Entry) -> bool {
    mutant!(PermanentKeyEvicted, return !entry.live().is_empty());
    let expiries = entry.expiries();
    let mut values = entry.live().iter().filter(|version| version.kind != Kind::Term).peekable();
    values.peek().is_some() && values.all(|version| !expiries.of(version).is_never())
}
