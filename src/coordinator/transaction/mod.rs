//! Evaluates transactions on the result of a quorum read, and collects the deltas that a consensus round then orders.

mod coalesce;
mod condition;
mod dry_run;
mod evict;
mod keys;
mod restore;

use super::reply::{ReplicaCounts, Target, render_reply};
use super::{FoldScope, Intent, Lifetime, PrepareError, View, Written, receipt};
use crate::broken::mutant;
use crate::consensus::Delta;
use crate::limits::{CLOCK_AHEAD_MS_MAX, ROUND_BYTES_MAX, ROUND_BYTES_TARGET, ROUND_SEARCH_BYTES_MAX};
use crate::message::{
    Acks, Attempt, Detail, Failure, FailureKind, KeyOperation, KeyResult, Mutation, Reply, RestoreMode, Restored, Transaction,
    TransactionOutcome, TransactionReply,
};
use crate::vclock::version::Version;
use crate::vclock::{
    Dot, DotSet, Entry, HybridClock, Kind, Path, Selection, SignedContext, SigningKeys, Timestamp, has_no_versions, pack, unpack,
};
use bytes::Bytes;
use condition::{Current, Resolved};
pub(crate) use dry_run::DryRun;
pub(crate) use keys::{MergedKey, MergedKeys};
use restore::{Stamp, restore};
use smallvec::SmallVec;

/// Fencing tokens are at least this multiple of the Unix time in milliseconds, so they keep rising even if a register is lost.
const TOKENS_PER_MS: u64 = 1_000;
/// An upper bound on the size of one dot in a response.
const DOT_BYTES: usize = 24;

/// The proposer's inputs to an evaluation.
pub(crate) struct Environment<'a> {
    pub wall_ms: u64,
    pub clock: &'a mut HybridClock,
    pub signing_keys: SigningKeys,
    pub coordinator: Attempt,
    /// The number of replicas read.
    pub answered: u8,
    /// The next dot that the store will issue.
    pub first_dot: Dot,
    /// True if the cluster requires protocol 6.
    pub has_lives: bool,
    /// True if a plain delete may be about to remove this amount of this key.
    pub is_being_deleted: &'a dyn Fn(&[u8], Dot) -> bool,
}

/// The effects of one or more transactions.
#[derive(Default, Debug)]
pub(crate) struct Changes {
    /// Those of different transactions stay separate: a dot that no replica ever saw live would leave a hole in the clocks.
    pub deltas: Vec<Delta>,
    /// The number of dots used.
    pub dots: u32,
    /// The size of the deltas and results.
    bytes: usize,
}

/// Runs transactions one after the other.
pub(crate) struct Evaluator<'a> {
    env: Environment<'a>,
    keys: MergedKeys,
    changes: Changes,
    /// The paths and arrays that all operations have searched, in bytes.
    searched_bytes: usize,
    fencing_token: u64,
    /// That of the current transaction.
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
                self.push(key, pack(&Entry::of(Vec::new(), superseded_in(entry))))?;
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
    pub fn has_room_for(&self, transaction: &Transaction) -> bool {
        self.changes.bytes < ROUND_BYTES_TARGET
            && self.searched_bytes < ROUND_SEARCH_BYTES_MAX
            && transaction.operations.iter().all(|operation| self.keys.get(&operation.key).is_some())
    }

    /// Evaluates a transaction. Its reply, even a failure, holds only if the deltas are chosen. Its receipts list no acks yet.
    pub fn run(&mut self, transaction: &Transaction) -> TransactionReply {
        if transaction.is_eviction() {
            return self.evict(transaction);
        }
        self.detail = transaction.detail;

        let mut entries: SmallVec<[(&Bytes, Entry); 1]> = SmallVec::new();
        for KeyOperation { key, .. } in &transaction.operations {
            if let Err(at) = entries.binary_search_by_key(&key, |(key, _)| key) {
                entries.insert(at, (key, self.stabilize(key)?));
            }
        }

        // Operations work on copies, so that an error or a false condition discards the writes of the whole transaction.
        let mut changes = Changes { deltas: Vec::new(), ..self.changes };
        let mut results = Vec::with_capacity(transaction.operations.len());
        let searched_before = self.searched_bytes;
        for operation in &transaction.operations {
            if self.searched_bytes - searched_before > ROUND_SEARCH_BYTES_MAX {
                let message = format!(
                    "the operations of the transaction would search more than {ROUND_SEARCH_BYTES_MAX} bytes of arrays and paths: \
                     use fewer operations"
                );
                return Err(Failure::new(FailureKind::TooLarge, message));
            }

            let at = entries.binary_search_by_key(&&operation.key, |(key, _)| key).expect("inserted above");
            let evaluated = self.run_operation(operation, &mut entries[at].1, &mut changes);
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

        for (key, entry) in entries {
            self.keys.get_mut(key).expect("the key was stabilized").entry = entry;
        }
        if let Some(first) = changes.deltas.first() {
            self.changes.deltas.pop_if(|last| is_implied_delete(last, first));
        }
        self.changes.deltas.append(&mut changes.deltas);
        self.changes.dots = changes.dots;
        self.changes.bytes = changes.bytes;
        Ok(TransactionOutcome { results, failed_condition: None, fencing_token, is_abridged: false })
    }

    /// The effects of all transactions, and the last fencing token.
    pub fn finish(self) -> (Changes, u64) {
        (self.changes, self.fencing_token)
    }

    /// Returns a key's entry, and makes sure that no later round sees an older one, whatever its quorum and its clock.
    fn stabilize(&mut self, key: &Bytes) -> Result<Entry, Failure> {
        let merged = self.keys.get_mut(key).ok_or_else(too_large)?;
        let wall_ms = self.env.wall_ms;
        let mut entry = merged.entry.clone();
        for version in entry.live() {
            self.env.clock.observe(version.time, wall_ms, CLOCK_AHEAD_MS_MAX);
        }

        // Delete the expired versions, or a later proposer with a slower clock would treat them as live.
        let mut expired = entry.expired_dots(wall_ms);
        mutant!(ExpiredKept, expired = DotSet::new());
        mutant!(ReadNotWrittenBack, merged.is_divergent = false);
        if merged.is_divergent || !expired.is_empty() {
            entry.supersede(&expired);
            let delta = if merged.is_divergent { pack(&entry) } else { pack(&Entry::of(Vec::new(), expired)) };
            self.changes.push(key, delta)?;
            merged.entry = entry.clone();
            merged.is_divergent = false;
        }
        Ok(entry)
    }

    /// Returns the result, and the index of the first false condition.
    fn run_operation(
        &mut self,
        operation: &KeyOperation,
        entry: &mut Entry,
        changes: &mut Changes,
    ) -> Result<(KeyResult, Option<u32>), Failure> {
        let wall_ms = self.env.wall_ms;
        let lww = operation.last_writer_wins;
        let (path, sample) =
            Selection::parse_path(&operation.path).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?;
        let current_of = |entry: &Entry| match &sample {
            Some(sample) => Current::sampled(entry, sample, wall_ms, lww),
            None => Current::at(entry, &path, wall_ms, lww),
        };
        let signing_keys = (self.detail == Detail::Full).then_some(self.env.signing_keys);
        let target = if sample.is_some() { Target::Sample(None) } else { Target::Path(&path, signing_keys) };

        // Each operation renders the whole key, so its versions count against the round like a result.
        changes.reserve(entry.live().len() * DOT_BYTES)?;
        let searched = |version: &Version| match version.kind {
            Kind::Array if version.is_array_above(&path) => version.value.len(),
            _ => version.path.as_bytes().len(),
        };
        self.searched_bytes += entry.live().iter().map(searched).sum::<usize>();

        let current = current_of(entry);
        let etag = current.etag(lww);
        let mut result = KeyResult { previous_etag: etag, etag, ..KeyResult::default() };

        let replicas = ReplicaCounts { answered: self.env.answered, agreed: self.env.answered, stood_in: 0 };
        let failed = operation.conditions.iter().position(|condition| !current.satisfies(entry, condition));
        if operation.wants_value
            && (failed.is_some() || self.detail != Detail::FailedValue)
            && let Reply::Found(found) = render_reply(entry, replicas, &operation.key, target, wall_ms, lww)
        {
            let bytes = |version: &Version| version.path.as_bytes().len() + version.value.len() + DOT_BYTES;
            changes.reserve(entry.live().iter().map(bytes).sum::<usize>() + found.context.len())?;
            result.previous = Some(found);
        }

        if let Some(failed) = failed {
            return Ok((result, Some(failed as u32)));
        }

        if let Some(Mutation::Restore(packed, mode)) = &operation.mutation {
            let restored = self.restore(&operation.key, entry, packed, *mode, changes)?;
            result.etag = None;
            result.number = Some(restored as i64);
        } else if let Some(mutation) = &operation.mutation {
            let whole = if path.is_root() { current } else { Current::at(entry, &Path::ROOT, wall_ms, lww) };
            self.mutate(&operation.key, entry, &whole, mutation, changes, &mut result)?;
            result.etag = if self.detail == Detail::Full { current_of(entry).etag(lww) } else { None };
        }

        Ok((result, None))
    }

    fn mutate(
        &mut self,
        key: &Bytes,
        entry: &mut Entry,
        current: &Current,
        mutation: &Mutation,
        changes: &mut Changes,
        result: &mut KeyResult,
    ) -> Result<(), Failure> {
        let has_lives = self.env.has_lives || entry.has_lives();
        let Resolved { intent, expiry_ms, kept, number } = current.resolve(entry, mutation, has_lives)?;
        let Environment { wall_ms, first_dot, coordinator, signing_keys, .. } = self.env;

        let context = if let Mutation::PutWithContext(_, _, context) = mutation { Some(context) } else { None };
        let signed = context.map(|context| SignedContext::verify(context, &signing_keys, key)).transpose();
        let signed = signed.map_err(|error| Failure::new(FailureKind::BadContext, error.to_string()))?;

        let time = self.env.clock.issue(wall_ms);
        let view = View { entry, clock: &DotSet::new(), folds: None, wall_ms, time };
        let mut draft = if has_lives {
            let lifetime = Lifetime { expiry_ms, kept, folding: self.fold_scope(key, entry), is_cut_off: false, collection: None };
            intent.prepare_in_life(view, signed.as_ref(), lifetime)?
        } else {
            intent.prepare(view, signed.as_ref(), expiry_ms != 0 && kept.is_none())?
        };
        let omitted = self.keys.get(key).expect("the key was stabilized").omitted;
        if matches!(intent, Intent::Increment { .. }) && omitted.leaves == 0 {
            // A replica that has missed the previous fold would count its amounts twice.
            draft.extend_context(&superseded_in(entry));
        }
        let draft = draft.with_omitted(view, signed.as_ref(), omitted).map_err(PrepareError::from)?;

        let first = Dot { counter: first_dot.counter + u64::from(changes.dots), ..first_dot };
        changes.dots += draft.dots();
        let plan = draft.plan(key.clone(), first, time, expiry_ms);
        if !plan.dots.is_empty() || !plan.covered.is_empty() {
            entry.merge(unpack(&plan.entry).expect("a locally packed entry is valid"));
            changes.push(key, plan.entry)?;
        }

        result.number = number;
        if self.detail != Detail::Full {
            return Ok(());
        }

        let written =
            Written { acks: Acks::new(), stood_in: Vec::new(), dots: plan.dots, covered: plan.covered, shown: plan.shown };
        let receipt = receipt(written, coordinator, key, Some(signing_keys));
        changes.reserve((receipt.dots.len() + receipt.covered.len()) * DOT_BYTES + receipt.context.len())?;
        result.receipt = Some(receipt);
        Ok(())
    }

    /// An amount that is being deleted would escape its delete under a new dot.
    fn fold_scope(&self, key: &[u8], entry: &Entry) -> FoldScope {
        mutant!(TransactionFoldsDeleted, return FoldScope::Transacted(Timestamp(0)));
        let amounts = entry.live().iter().filter(|version| version.kind == Kind::Amount);
        let held = amounts.filter(|amount| (self.env.is_being_deleted)(key, amount.dot));
        FoldScope::Transacted(held.map(|amount| amount.time.successor()).max().unwrap_or(Timestamp(0)))
    }

    fn restore(
        &mut self,
        key: &Bytes,
        entry: &mut Entry,
        packed: &Bytes,
        mode: RestoreMode,
        changes: &mut Changes,
    ) -> Result<Restored, Failure> {
        let Environment { wall_ms, first_dot, .. } = self.env;
        let first_dot = Dot { counter: first_dot.counter + u64::from(changes.dots), ..first_dot };
        let (restored, delta) = restore(entry, packed, mode, Stamp { first_dot, time: self.env.clock.issue(wall_ms), wall_ms })?;

        if let Some(delta) = delta {
            changes.dots += delta.live().len() as u32;
            changes.push(key, pack(&delta))?;
            entry.merge(delta);
        }
        Ok(restored)
    }

    fn next_fencing_token(&mut self) -> u64 {
        self.fencing_token = self.fencing_token.saturating_add(1).max(self.env.wall_ms.saturating_mul(TOKENS_PER_MS));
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
