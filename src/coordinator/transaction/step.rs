//! Runs one step of a transaction on its copy of a key: evaluates it, and turns its edit into a delta.

use super::restore::{Stamp, restore};
use super::{Changes, Environment, Evaluator, MergedKey, superseded_in};
use crate::broken::mutant;
use crate::coordinator::reply::{ReplicaCounts, Target, render_reply};
use crate::coordinator::{FoldScope, Intent, Lifetime, PrepareError, View, Written, receipt};
use crate::evaluate::{Current, Evaluation, KeyView, evaluate, evaluate_mutation};
use crate::limits::TTL_MS_MAX;
use crate::message::operation::{Edit, Operation, OperationError, Outcome};
use crate::message::{
    Acks, Change, Detail, Expiry, Failure, FailureKind, Found, KeyOperation, KeyRead, KeyResult, PlainReply, Receipt, RestoreMode,
    Restored, WriteExpiry,
};
use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Entry, ExpiresAt, Kind, Outline, Path, Selection, SignedContext, Timestamp, pack, unpack};
use bytes::Bytes;

/// An upper bound on the size of one dot in a response.
const DOT_BYTES: usize = 24;

/// The result of a step, and the index of its first false condition.
type StepResult = Result<(KeyResult, Option<u32>), Failure>;

/// An edit as an ordinary write.
struct Write {
    intent: Intent,
    expires_at: ExpiresAt,
    /// Present if that is the key's current expiry.
    kept: Option<KeyRead>,
    /// The versions that it supersedes, unless that is all.
    signed: Option<SignedContext>,
}

impl Write {
    /// `current` is the expiry of the key, if it exists.
    fn of(Edit { change, expiry }: Edit, current: Option<ExpiresAt>, wall_ms: u64) -> Result<Write, PrepareError> {
        let expires_at = expiry.resolve(current, wall_ms);
        if expiry != Expiry::Keep && expires_at.exceeds_ttl(TTL_MS_MAX, wall_ms) {
            return Err(PrepareError::TtlTooLong);
        }

        let intent = match change {
            Change::Expire if expires_at.has_passed(wall_ms) => {
                return Write::of(Edit { change: Change::DELETE_KEY, expiry: Expiry::Never }, current, wall_ms);
            }
            Change::Expire => Intent::Expire { never: expires_at.is_never() },
            change => Intent::of(change, WriteExpiry::Unset)?,
        };
        let kept = (expiry == Expiry::Keep).then_some(KeyRead { expires_at: current, is_majority: true });
        Ok(Write { intent, expires_at, kept, signed: None })
    }
}

impl Evaluator<'_> {
    pub(super) fn run_step(&mut self, step: &KeyOperation, entry: &mut Entry, changes: &mut Changes) -> StepResult {
        // Each step visits the whole key, so its versions count against the round like a result.
        changes.reserve(entry.live().len() * DOT_BYTES)?;
        match &step.operation {
            Some(operation) => self.run_operation(step, operation, entry, changes),
            None => self.run_mutation(step, entry, changes),
        }
    }

    /// An operation that writes nothing counts as a false condition.
    fn run_operation(
        &mut self,
        step: &KeyOperation,
        operation: &Operation,
        entry: &mut Entry,
        changes: &mut Changes,
    ) -> StepResult {
        let wall_ms = self.env.wall_ms;
        self.count_search(entry, |_| true);

        let outline = Outline::of_key(entry, wall_ms);
        let Evaluation { edit, outcome } = match evaluate(operation, &KeyView::of_versions(entry, outline.as_ref(), wall_ms)) {
            Ok(evaluation) => evaluation,
            Err(OperationError::Failed(failure)) => return Err(*failure),
            Err(error) => return Ok((KeyResult { outcome: Some(Err(error)), ..KeyResult::default() }, Some(0))),
        };
        let previous = self.previous_value(step, entry, Target::Path(&Path::ROOT, None), changes)?;
        let result = KeyResult { previous, outcome: Some(Ok(outcome.counted())), ..KeyResult::default() };

        let Some(edit) = edit else { return Ok((result, Some(0))) };
        self.write(&step.key, entry, Write::of(edit, outline.map(|outline| outline.expires_at), wall_ms)?, changes)?;
        Ok((result, None))
    }

    fn run_mutation(&mut self, step: &KeyOperation, entry: &mut Entry, changes: &mut Changes) -> StepResult {
        let wall_ms = self.env.wall_ms;
        let lww = step.last_writer_wins;
        let (path, sample) =
            Selection::parse_path(&step.path).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?;
        self.count_search(entry, |array| array.is_array_above(&path));

        let current = current_of(entry, &path, sample.as_ref(), wall_ms, lww);
        let etag = current.etag(lww);
        let mut result = KeyResult { previous_etag: etag, etag, ..KeyResult::default() };

        let failed = step.conditions.iter().position(|condition| !current.satisfies(condition));
        if failed.is_some() || self.detail != Detail::FailedValue {
            let signing_keys = (self.detail == Detail::Full).then_some(self.env.signing_keys);
            let target = if sample.is_some() { Target::Sample(None) } else { Target::Path(&path, signing_keys) };
            result.previous = self.previous_value(step, entry, target, changes)?;
        }
        if failed.is_some() || !step.may_write() {
            return Ok((result, failed.map(|index| index as u32)));
        }

        result.etag = None;
        if let Some((packed, mode)) = step.restored() {
            result.number = Some(self.restore(&step.key, entry, packed, mode, changes)? as i64);
            return Ok((result, None));
        }
        let Some(write) = step.write() else {
            return Err(Failure::new(FailureKind::BadRequest, "an eviction cannot have conditions or other operations"));
        };

        let whole = if path.is_root() { current } else { current.at_path(&Path::ROOT) };
        let Evaluation { edit, outcome } = evaluate_mutation(write, &whole)?;
        let mut write = Write::of(edit.expect("every mutation writes"), whole.expires_at(), wall_ms)?;
        if let Some(context) = step.context() {
            let signed = SignedContext::verify(context, &self.env.signing_keys, &step.key);
            write.signed = Some(signed.map_err(|error| Failure::new(FailureKind::BadContext, error.to_string()))?);
        }
        let written = self.write(&step.key, entry, write, changes)?;

        if let Outcome::Number(number) = outcome {
            result.number = number.try_into().ok();
        }
        if self.detail == Detail::Full {
            result.receipt = Some(self.receipt(&step.key, written, changes)?);
            result.etag = current_of(entry, &path, sample.as_ref(), wall_ms, lww).etag(lww);
        }
        Ok((result, None))
    }

    /// Counts the paths of a key, and the arrays that a step may search.
    fn count_search(&mut self, entry: &Entry, is_searched: impl Fn(&Version) -> bool) {
        let bytes = |version: &Version| match version.kind {
            Kind::Array if is_searched(version) => version.value.len(),
            _ => version.path.as_bytes().len(),
        };
        self.searched_bytes += entry.live().iter().map(bytes).sum::<usize>();
    }

    /// The value to return, if the step wants one.
    fn previous_value(
        &self,
        step: &KeyOperation,
        entry: &Entry,
        target: Target<'_>,
        changes: &mut Changes,
    ) -> Result<Option<Found>, Failure> {
        if !step.wants_value {
            return Ok(None);
        }

        let replicas = ReplicaCounts { answered: self.env.answered, agreed: self.env.answered, stood_in: 0 };
        let reply = render_reply(entry, replicas, &step.key, target, self.env.wall_ms, step.last_writer_wins);
        let PlainReply::Found(found) = reply else { return Ok(None) };

        let bytes = |version: &Version| version.path.as_bytes().len() + version.value.len() + DOT_BYTES;
        changes.reserve(entry.live().iter().map(bytes).sum::<usize>() + found.context.len())?;
        Ok(Some(found))
    }

    /// Applies a write to the entry, and records its delta.
    fn write(&mut self, key: &Bytes, entry: &mut Entry, write: Write, changes: &mut Changes) -> Result<Written, Failure> {
        let Write { intent, expires_at, kept, signed } = write;
        let Environment { wall_ms, first_dot, .. } = self.env;
        let time = self.env.clock.issue(wall_ms);
        let view = View { entry, clock: &DotSet::new(), folds: None, wall_ms, time };

        let lifetime = Lifetime { expires_at, kept, folding: self.fold_scope(key, entry), is_cut_off: false, collection: None };
        let mut draft = intent.prepare_in_life(view, signed.as_ref(), lifetime)?;
        let &MergedKey { omitted, is_at_all_owners, .. } = self.keys.get(key).expect("the key was stabilized");
        if matches!(intent, Intent::Increment { .. }) && omitted.leaves == 0 {
            // A replica that has missed the previous fold would count its amounts twice.
            draft.extend_context(&superseded_in(entry));
        }
        let mut draft = draft.with_omitted(view, signed.as_ref(), omitted).map_err(PrepareError::from)?;
        let omits_values = is_at_all_owners && matches!(intent, Intent::Expire { .. });
        if omits_values {
            draft.omit_values();
        }

        let first = Dot { counter: first_dot.counter + u64::from(changes.dots), ..first_dot };
        changes.dots += draft.dots();
        let plan = draft.into_plan(key.clone(), first, time, expires_at);
        if !plan.dots.is_empty() || !plan.covered.is_empty() {
            entry.merge(unpack(&plan.entry).expect("a locally packed entry is valid"));
            if omits_values {
                self.push_with_earlier_deltas(key, &plan.entry, changes)?;
            } else {
                changes.push(key, plan.entry)?;
            }
        }
        Ok(Written { acks: Acks::new(), stood_in: Vec::new(), dots: plan.dots, covered: plan.covered, shown: plan.shown })
    }

    /// Adds the round's earlier changes of a key to its deadline. A replica may miss their deltas and still get this one.
    fn push_with_earlier_deltas(&self, key: &Bytes, deadline: &Bytes, changes: &mut Changes) -> Result<(), Failure> {
        // Merging all of a block's earlier deadlines again would take cubic time.
        let earlier = match changes.cumulative.iter().rfind(|at| changes.deltas[**at].key == *key) {
            Some(&at) => [&[], &changes.deltas[at..]],
            None => [&self.changes.deltas[..], &changes.deltas[..]],
        };

        let decode = |packed: &Bytes| unpack(packed).expect("a locally packed entry is valid");
        let mut merged = decode(deadline);
        for delta in earlier.into_iter().flatten().filter(|delta| delta.key == *key) {
            merged.merge(decode(&delta.entry));
        }

        changes.push(key, pack(&merged))?;
        changes.cumulative.push(changes.deltas.len() - 1);
        Ok(())
    }

    fn receipt(&self, key: &[u8], written: Written, changes: &mut Changes) -> Result<Receipt, Failure> {
        let receipt = receipt(written, self.env.coordinator, key, Some(self.env.signing_keys));
        changes.reserve((receipt.dots.len() + receipt.covered.len()) * DOT_BYTES + receipt.context.len())?;
        Ok(receipt)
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
}

fn current_of<'a>(entry: &'a Entry, path: &Path, sample: Option<&Selection>, wall_ms: u64, last_writer_wins: bool) -> Current<'a> {
    match sample {
        Some(sample) => Current::sampled(entry, sample, wall_ms, last_writer_wins),
        None => Current::at(entry, path, wall_ms, last_writer_wins),
    }
}
