//! Evaluates transactions on the result of a quorum read, and collects the deltas that a consensus round then orders.

mod coalesce;
mod dry_run;
mod evict;
mod keys;
mod once;
mod restore;
mod step;

use crate::broken::{mutant, unless_mutant};
use crate::consensus::Delta;
use crate::coordinator::Cutoff;
use crate::limits::{CLOCK_AHEAD_MS_MAX, ROUND_BYTES_MAX, ROUND_BYTES_TARGET, ROUND_SEARCH_BYTES_MAX};
use crate::message::writes::{MergeResult, MergedWrite};
use crate::message::{
    Attempt, Detail, Failure, FailureKind, KeyResult, KeyStep, TransactionOutcome, TransactionRequest, TransactionResult,
};
use crate::vclock::{Dot, DotSet, Entry, HybridClock, SigningKeys, has_no_versions, pack, unpack};
use bytes::Bytes;
pub(crate) use dry_run::DryRun;
pub(crate) use keys::{MergedKey, MergedKeys};
use smallvec::SmallVec;

/// Fencing tokens are at least this multiple of the Unix time in milliseconds, so they keep rising even if a register is lost.
const TOKENS_PER_MS: u64 = 1_000;

/// The proposer's inputs to an evaluation.
pub(crate) struct Environment<'a> {
    pub time: Cutoff,
    pub clock: &'a mut HybridClock,
    pub signing_keys: SigningKeys,
    pub coordinator: Attempt,
    /// The number of replicas read.
    pub answered: u8,
    /// The next dot that the store will issue.
    pub first_dot: Dot,
    /// False while the cluster's protocol has no [whole values](crate::vclock::Whole).
    pub keeps_wholes: bool,
    /// True if a plain delete may be about to remove this amount of this key.
    pub is_being_deleted: &'a dyn Fn(&[u8], Dot) -> bool,
    /// Encodes what the owners can install in place of a delta.
    pub merge_result: &'a dyn Fn(MergedWrite<'_>) -> Option<Box<MergeResult>>,
}

/// The effects of one or more transactions.
#[derive(Default, Debug)]
pub(crate) struct Changes {
    /// The changes to keys. Those of different transactions stay separate: a dot that no replica ever saw live would leave a hole
    /// in the clocks.
    pub deltas: Vec<Delta>,
    /// The results of the first deltas, as far as they are known.
    pub results: Vec<Option<Box<MergeResult>>>,
    /// The number of dots used.
    pub dots: u32,
    /// The size of the deltas and results.
    bytes: usize,
    /// While a transaction runs, the positions of its deltas that include all earlier ones of their key.
    cumulative: Vec<usize>,
}

/// Runs transactions one after the other.
pub(crate) struct Evaluator<'a> {
    env: Environment<'a>,
    keys: MergedKeys,
    changes: Changes,
    /// The paths and arrays that all operations have searched, in bytes.
    searched_bytes: usize,
    fencing_token: u64,
    /// The detail that the current transaction wants in its results.
    detail: Detail,
}

impl Changes {
    fn push(&mut self, key: &Bytes, entry: Bytes) -> Result<(), Failure> {
        self.reserve(key.len() + entry.len())?;
        // The key may be a slice of a socket buffer, which the register would keep alive.
        self.deltas.push(Delta { key: Bytes::copy_from_slice(key), entry });
        Ok(())
    }

    /// If a transaction writes, also replicates the deletes that it saw in its other keys. Equal replicas do not prove that a plain
    /// delete is on a majority: some may never have had the version.
    fn write_back_deletes(&mut self, entries: &[(&Bytes, Entry)]) -> Result<(), Failure> {
        mutant!(ReadNotWrittenBack, return Ok(()));

        for (key, entry) in entries {
            if !self.deltas.is_empty() && self.deltas.iter().all(|delta| delta.key != **key) {
                self.push(key, pack(&Entry::new(Vec::new(), superseded_in(entry))))?;
            }
        }
        Ok(())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Failure> {
        let total = self.bytes + bytes;
        if total > ROUND_BYTES_MAX {
            return Err(too_large());
        }

        self.bytes = total;
        Ok(())
    }
}

impl<'a> Evaluator<'a> {
    /// `fencing_token` is the last one issued in the partition.
    pub fn new(env: Environment<'a>, keys: MergedKeys, fencing_token: u64) -> Evaluator<'a> {
        Evaluator { env, keys, changes: Changes::default(), searched_bytes: 0, fencing_token, detail: Detail::Full }
    }

    /// False if the transaction should wait for the next round.
    pub fn has_room_for(&self, transaction: &TransactionRequest) -> bool {
        self.changes.bytes < ROUND_BYTES_TARGET
            && self.searched_bytes < ROUND_SEARCH_BYTES_MAX
            && transaction.keys().all(|key| self.keys.get(key).is_some())
    }

    /// Evaluates a transaction. Its reply, even a failure, holds only if the deltas are chosen. Its receipts list no acks yet.
    pub fn run(&mut self, transaction: &TransactionRequest) -> TransactionResult {
        match transaction.reply_record() {
            Some(record) => self.run_once(transaction, record),
            None if transaction.is_eviction() => self.evict(transaction),
            None => self.run_steps(transaction, &transaction.steps),
        }
    }

    fn run_steps(&mut self, transaction: &TransactionRequest, steps: &[KeyStep]) -> TransactionResult {
        self.detail = transaction.detail;

        let mut entries: SmallVec<(&Bytes, Entry), 1> = SmallVec::new();
        for KeyStep { key, .. } in steps {
            if let Err(at) = entries.binary_search_by_key(&key, |(key, _)| key) {
                entries.insert(at, (key, self.stabilize(key)?));
            }
        }

        // Steps work on copies, so that an error or a false condition discards the writes of the whole transaction.
        let mut changes = Changes { dots: self.changes.dots, bytes: self.changes.bytes, ..Changes::default() };
        let mut results = Vec::with_capacity(steps.len());
        let searched_before = self.searched_bytes;
        for step in steps {
            if self.searched_bytes - searched_before > ROUND_SEARCH_BYTES_MAX {
                let message = format!(
                    "the operations of the transaction would search more than {ROUND_SEARCH_BYTES_MAX} bytes of arrays and paths: \
                     use fewer operations"
                );
                return Err(Failure::new(FailureKind::TooLarge, message));
            }

            let at = entries.binary_search_by_key(&&step.key, |(key, _)| key).expect("inserted above");
            let evaluated = self.run_step(step, &mut entries[at].1, &mut changes);
            // A transaction that fails still counts towards the size of the round.
            self.changes.bytes = changes.bytes;
            let (result, failed_condition) = evaluated?;
            results.push(result);

            if failed_condition.is_some() {
                let undo = |result: KeyResult| KeyResult { etag: result.previous_etag, receipt: None, number: None, ..result };
                return Ok(TransactionOutcome {
                    results: results.into_iter().map(undo).collect(),
                    failed_condition,
                    fencing_token: 0,
                    is_abridged: false,
                });
            }
        }

        if !transaction.is_bulk_restore() {
            self.coalesce(&mut changes, &mut entries);
            changes.write_back_deletes(&entries)?;
        }
        let fencing_token = if changes.deltas.is_empty() { 0 } else { self.next_fencing_token() };
        let reply = Ok(TransactionOutcome { results, failed_condition: None, fencing_token, is_abridged: false });
        if transaction.reply_record().is_some() {
            once::check_recordable(&reply, changes.bytes)?;
        }

        self.keep(changes, &mut entries);
        reply
    }

    /// Adds the changes of a successful transaction to the round. `entries` are its keys afterwards.
    fn keep(&mut self, mut changes: Changes, entries: &mut [(&Bytes, Entry)]) {
        if let Some(first) = changes.deltas.first() {
            self.changes.deltas.pop_if(|last| is_implied_delete(last, first));
            self.changes.results.truncate(self.changes.deltas.len());
        }
        let earlier = self.changes.deltas.len();
        self.changes.results.resize(earlier + changes.deltas.len(), None);

        let issued = self.dot_at(self.changes.dots)..self.dot_at(changes.dots);
        for (key, entry) in entries {
            let merged = self.keys.get_mut(key).expect("the key was stabilized");
            std::mem::swap(&mut merged.entry, entry);

            // The states between several deltas of one key are not known any more.
            let mut deltas = changes.deltas.iter().enumerate().filter(|(_, delta)| delta.key == **key);
            if let Some((index, delta)) = deltas.next()
                && let Some(base_digest) = merged.digest.take()
                && deltas.next().is_none()
            {
                let write = MergedWrite { key, base_digest, write: &delta.entry, issued: issued.clone(), merged: &merged.entry };
                let result = (self.env.merge_result)(write);
                merged.digest = result.as_ref().map(|result| result.digest);
                self.changes.results[earlier + index] = result;
            }
        }

        self.changes.deltas.append(&mut changes.deltas);
        self.changes.dots = changes.dots;
        self.changes.bytes = changes.bytes;
    }

    /// The dot that follows this many others in the round.
    fn dot_at(&self, offset: u32) -> Dot {
        Dot { counter: self.env.first_dot.counter + u64::from(offset), ..self.env.first_dot }
    }

    /// The keys after the transactions so far.
    pub fn keys(&self) -> &MergedKeys {
        &self.keys
    }

    /// The effects of all transactions, and the last fencing token.
    pub fn finish(self) -> (Changes, u64) {
        (self.changes, self.fencing_token)
    }

    /// Returns a key's entry, and makes sure that no later round sees an older one, whatever its quorum and its clock.
    fn stabilize(&mut self, key: &Bytes) -> Result<Entry, Failure> {
        let merged = self.keys.get_mut(key).ok_or_else(too_large)?;
        let wall_ms = self.env.time.unix_ms();
        let mut entry = merged.entry.clone();
        for version in entry.live() {
            self.env.clock.observe(version.time, wall_ms, CLOCK_AHEAD_MS_MAX);
        }

        // Delete the expired versions, or a later proposer with a slower clock would treat them as live.
        let expired = unless_mutant!(ExpiredKept, self.env.time.expired_dots(&entry), DotSet::new());
        mutant!(ReadNotWrittenBack, merged.is_divergent = false);
        if merged.is_divergent || !expired.is_empty() {
            entry.supersede(&expired);
            let delta = if merged.is_divergent { pack(&entry) } else { pack(&Entry::new(Vec::new(), expired)) };
            self.changes.push(key, delta)?;
            merged.entry = entry.clone();
            merged.digest = None;
            merged.is_divergent = false;
        }
        Ok(entry)
    }

    fn next_fencing_token(&mut self) -> u64 {
        self.fencing_token = self.fencing_token.saturating_add(1).max(self.env.time.unix_ms().saturating_mul(TOKENS_PER_MS));
        self.fencing_token
    }
}

/// True if `earlier` only deletes what `later` supersedes too, as when a lock has expired and is taken again.
fn is_implied_delete(earlier: &Delta, later: &Delta) -> bool {
    let decode = |delta: &Delta| unpack(&delta.entry).expect("a locally packed entry is valid");
    has_no_versions(&earlier.entry)
        && earlier.key == later.key
        && decode(earlier).context().is_subset_of(&superseded_in(&decode(later)))
}

fn superseded_in(entry: &Entry) -> DotSet {
    let mut superseded = entry.context().clone();
    superseded.subtract(&entry.dots().collect());
    superseded
}

fn too_large() -> Failure {
    Failure::new(
        FailureKind::TooLarge,
        format!(
            "the transaction would read or write more than {ROUND_BYTES_MAX} bytes: use fewer keys, or fewer operations on large ones"
        ),
    )
}
