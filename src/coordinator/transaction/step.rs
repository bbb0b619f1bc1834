//! Runs one step of a transaction on its copy of a key: evaluates it, and turns its edit into a delta.

use super::restore::{Stamp, restore};
use super::{Changes, Evaluator, MergedKey, superseded_in};
use crate::broken::mutant;
use crate::coordinator::reply::{ReplicaCounts, Target, render_reply};
use crate::coordinator::{DraftError, FoldScope, Intent, Lifetime, PrepareError, View, Written, receipt};
use crate::evaluate::{Current, Evaluation, KeyView, check_field_tests, evaluate};
use crate::limits::{IDEMPOTENCY_MS, TTL_MS_MAX};
use crate::message::operation::{Edit, OperationError, Outcome};
use crate::message::{
    Acks, Body, Change, Condition, Detail, Expiry, Failure, FailureKind, Found, KeyRead, KeyResult, KeyStep, Part, Receipt, Reply,
    RestoreMode, Restored, StepWrite, WriteExpiry,
};
use crate::vclock::version::Version;
use crate::vclock::{
    DotSet, Entry, ExpiresAt, Kind, Outline, Path, Selection, SignedContext, Size, Timestamp, Whole, pack, unpack,
};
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
    /// True for a Redis command.
    last_writer_wins: bool,
    /// False if its client sees only the winners of conflicts. A Redis command has checked their type.
    needs_type_check: bool,
    /// See [`Lifetime::keeps_fields`].
    keeps_fields: bool,
    /// The counters and sets that a [revision](Intent::unchanged_crdts) leaves as they are.
    spared: Vec<Path>,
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
                return Write::of(Edit::DELETE_KEY, current, wall_ms);
            }
            Change::Expire => Intent::Expire { never: expires_at.is_never() },
            Change::Increment { path, amount } => {
                Intent::Increment { path: Path::parse(&path).map_err(DraftError::from)?, amount, ends: expiry != Expiry::Keep }
            }
            change => Intent::of(change, WriteExpiry::Unset)?,
        };
        let kept = (expiry == Expiry::Keep).then_some(KeyRead { expires_at: current, is_majority: true });
        Ok(Write {
            intent,
            expires_at,
            kept,
            signed: None,
            last_writer_wins: false,
            needs_type_check: false,
            keeps_fields: false,
            spared: Vec::new(),
        })
    }
}

/// The part of a key that a step tests and returns.
enum Tested {
    Path(Path),
    Sample(Selection),
}

impl Tested {
    fn of(part: &Part) -> Result<Tested, Failure> {
        let invalid = |message: String| Failure::new(FailureKind::BadRequest, message);
        match part {
            Part::Whole => Ok(Tested::Path(Path::ROOT)),
            Part::Path(path) => Path::parse(path).map(Tested::Path).map_err(|error| invalid(error.to_string())),
            Part::Sample(paths) => Ok(Tested::Sample(Selection::sample(paths.iter().cloned().collect()))),
            Part::Members(_) | Part::Snapshot { .. } => Err(Failure::part_needs_plain_read()),
        }
    }

    fn value_in<'a>(&self, entry: &'a Entry, wall_ms: u64, last_writer_wins: bool) -> Current<'a> {
        match self {
            Tested::Path(path) => Current::at(entry, path, wall_ms, last_writer_wins),
            Tested::Sample(sample) => Current::sampled(entry, sample, wall_ms, last_writer_wins),
        }
    }
}

impl Evaluator<'_> {
    pub(super) fn run_step(&mut self, step: &KeyStep, entry: &mut Entry, changes: &mut Changes) -> StepResult {
        // Each step visits the whole key, so its versions count against the round like a result.
        changes.reserve(entry.live().len() * DOT_BYTES)?;
        let wall_ms = self.env.time.unix_ms();
        let lww = step.last_writer_wins;

        let mut result = KeyResult::default();
        let failed = self.test(step, entry, &mut result)?;
        let Some(write) = step.write.as_ref().filter(|_| failed.is_none()) else {
            result.etag = result.previous_etag;
            result.previous = self.previous_value(step, entry, changes)?;
            return Ok((result, failed));
        };

        let outline = Outline::of_key(entry, wall_ms);
        let key = KeyView::of_versions(entry, outline.as_ref(), wall_ms, lww);
        let mut signed = None;
        let edit = match write {
            StepWrite::Edit(edit) => Some(edit.clone()),
            StepWrite::PutWithContext(body, expiry, context) => {
                let verified = SignedContext::verify(context, &self.env.signing_keys, &step.key);
                signed = Some(verified.map_err(|error| Failure::new(FailureKind::BadContext, error.to_string()))?);
                Some(Edit::put(body.clone(), *expiry))
            }
            StepWrite::Operation(operation) => match evaluate(operation, &key) {
                Ok(Evaluation { edit, outcome }) => {
                    self.report(outcome, &mut result);
                    edit
                }
                Err(error) if self.detail == Detail::Outcome && !matches!(error, OperationError::Failed(_)) => {
                    return Ok((KeyResult { outcome: Some(Err(error)), ..result }, Some(0)));
                }
                Err(error) => return Err(error.into()),
            },
            StepWrite::Restore(packed, mode) => {
                result.previous = self.previous_value(step, entry, changes)?;
                result.number = Some(self.restore(&step.key, entry, packed, *mode, changes)? as i64);
                return Ok((result, None));
            }
            StepWrite::Record(bytes) => Some(Edit::put(Body::Bytes(bytes.clone()), Expiry::After(IDEMPOTENCY_MS))),
            StepWrite::RecordReply => return Err(Failure::new(FailureKind::BadRequest, "only the last step can record the reply")),
            StepWrite::Evict => {
                return Err(Failure::new(FailureKind::BadRequest, "an eviction cannot have conditions or other operations"));
            }
        };

        result.previous = self.previous_value(step, entry, changes)?;
        // An operation that writes nothing counts as a false condition.
        let Some(edit) = edit else { return Ok((result, Some(0))) };
        let kept = if edit.expiry == Expiry::Keep { key.expires_at() } else { None };
        // Native and HTTP clients, which get the full detail, can still read the losers.
        let last_writer_wins = lww && self.detail != Detail::Full && signed.is_none();
        let write = Write::of(edit, kept, wall_ms)?;
        let is_field_increment = matches!(&step.write, Some(StepWrite::Operation(operation)) if operation.increments_field());
        let keeps_fields = self.detail == Detail::Full || is_field_increment;
        let mut write = Write { signed, last_writer_wins, needs_type_check: !lww, keeps_fields, ..write };
        if self.detail == Detail::Full && step.conditions.iter().any(|condition| matches!(condition, Condition::Matches(_))) {
            self.revise(&step.key, entry, &mut write, changes)?;
        }
        let written = self.write(&step.key, entry, write, changes)?;

        if self.detail == Detail::Full {
            result.receipt = Some(self.receipt(&step.key, written, changes)?);
            result.etag = Tested::of(&step.part)?.value_in(entry, wall_ms, lww).etag(lww);
        }
        Ok((result, None))
    }

    /// Reports the tag of the tested part, and returns the index of the first false condition.
    fn test(&mut self, step: &KeyStep, entry: &Entry, result: &mut KeyResult) -> Result<Option<u32>, Failure> {
        if step.conditions.is_empty() && self.detail != Detail::Full {
            // Only the operation of a Redis command renders the value.
            let is_rendered = self.detail == Detail::Outcome;
            self.count_search(entry, |_| is_rendered);
            return Ok(None);
        }

        let tested = Tested::of(&step.part)?;
        self.count_search(entry, |array| matches!(&tested, Tested::Path(path) if array.is_array_above(path)));
        // Each test of a field searches the whole document.
        let field_tests = check_field_tests(&step.conditions)?;
        if field_tests > 0 {
            self.searched_bytes += field_tests * Size::measure(entry.live()).bytes;
        }
        let current = tested.value_in(entry, self.env.time.unix_ms(), step.last_writer_wins);
        result.previous_etag = current.etag(step.last_writer_wins);
        Ok(step.conditions.iter().position(|condition| !current.satisfies(condition)).map(|index| index as u32))
    }

    fn report(&self, outcome: Outcome, result: &mut KeyResult) {
        match outcome {
            _ if self.detail == Detail::Outcome => result.outcome = Some(Ok(outcome.counted())),
            Outcome::Number(number) => result.number = number.try_into().ok(),
            _ => {}
        }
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
    fn previous_value(&self, step: &KeyStep, entry: &Entry, changes: &mut Changes) -> Result<Option<Found>, Failure> {
        if !step.wants_value {
            return Ok(None);
        }

        let tested = Tested::of(&step.part)?;
        let target = match &tested {
            Tested::Path(path) => Target::Path(path, (self.detail == Detail::Full).then_some(self.env.signing_keys)),
            Tested::Sample(_) => Target::Sample(None),
        };
        let replicas = ReplicaCounts { answered: self.env.answered, agreed: self.env.answered, stood_in: 0 };
        let reply = render_reply(entry, replicas, &step.key, target, self.env.time.unix_ms(), step.last_writer_wins);
        let Reply::Found(found) = reply else { return Ok(None) };

        let bytes = |version: &Version| version.path.as_bytes().len() + version.value.len() + DOT_BYTES;
        changes.reserve(entry.live().iter().map(bytes).sum::<usize>() + found.context.len())?;
        Ok(Some(found))
    }

    /// Makes a write spare the counters and sets that it does not change, provided that they can get its expiry.
    fn revise(&mut self, key: &Bytes, entry: &mut Entry, write: &mut Write, changes: &mut Changes) -> Result<(), Failure> {
        let wall_ms = self.env.time.unix_ms();
        let unchanged =
            write.intent.unchanged_crdts(View { entry, clock: &DotSet::new(), folds: None, wall_ms, time: Timestamp(0) });
        let is_permanent = |version: &Version| version.kind != Kind::Term && version.expires_at.is_never();
        let has_expiry = || write.kept.is_some() || (write.expires_at.is_never() && entry.live().iter().all(is_permanent));

        if !unchanged.is_empty() && !has_expiry() {
            // Only a whole key can be given an expiry without new versions.
            if !matches!(write.intent, Intent::Whole(_)) || write.expires_at.has_passed(wall_ms) {
                return Ok(());
            }
            self.write(key, entry, Write::of(Edit::expire(Expiry::exactly(write.expires_at)), None, wall_ms)?, changes)?;
            write.kept = Some(KeyRead { expires_at: Some(write.expires_at), is_majority: true });
        }
        write.spared = unchanged;
        Ok(())
    }

    /// Applies a write to the entry, and records its delta.
    fn write(&mut self, key: &Bytes, entry: &mut Entry, write: Write, changes: &mut Changes) -> Result<Written, Failure> {
        let Write { intent, expires_at, kept, signed, last_writer_wins, needs_type_check, keeps_fields, spared } = write;
        let wall_ms = self.env.time.unix_ms();
        let time = self.env.clock.issue(wall_ms);
        let view = View { entry, clock: &DotSet::new(), folds: None, wall_ms, time };
        if needs_type_check {
            intent.check_type(view)?;
        }

        let lifetime = Lifetime {
            expires_at,
            kept,
            keeps_fields,
            folding: self.fold_scope(key, entry),
            is_cut_off: false,
            collection: None,
            time: self.env.time,
        };
        let mut draft = if last_writer_wins {
            intent.prepare_on_winners(view, lifetime)?
        } else {
            intent.prepare_in_life(view, signed.as_ref(), lifetime)?
        };
        if !spared.is_empty() {
            draft.spare(&spared, view);
        }
        let &MergedKey { omitted, is_at_all_owners, .. } = self.keys.get(key).expect("the key was stabilized");
        if matches!(intent, Intent::Increment { .. }) && omitted.leaves == 0 {
            // A replica that has missed the previous fold would count its amounts twice.
            draft.extend_context(&superseded_in(entry));
        }
        draft.count_omitted(view, signed.as_ref(), omitted).map_err(PrepareError::from)?;
        let omits_values = is_at_all_owners && matches!(intent, Intent::Expire { .. });
        if omits_values {
            draft.omit_values();
        }
        if !self.env.keeps_wholes {
            draft.omit_whole();
        }

        let first = self.dot_at(changes.dots);
        changes.dots += draft.dots();
        let (plan, delta) = draft.into_plan(key.clone(), first, time, expires_at, self.detail == Detail::Full);
        if !plan.dots.is_empty() || !plan.covered.is_empty() {
            entry.merge(delta);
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
        let wall_ms = self.env.time.unix_ms();
        let first_dot = self.dot_at(changes.dots);
        let stamp = Stamp { first_dot, time: self.env.clock.issue(wall_ms), wall_ms };
        let (restored, delta) = restore(entry, packed, mode, stamp)?;

        if let Some(delta) = delta {
            if !self.env.keeps_wholes && delta.live().iter().any(|version| version.whole != Whole::NONE) {
                let message = "the key has whole documents as siblings, which would be merged: run `henge cluster upgrade` first";
                return Err(Failure::new(FailureKind::BadRequest, message));
            }
            changes.dots += delta.live().len() as u32;
            changes.push(key, pack(&delta))?;
            entry.merge(delta);
        }
        Ok(restored)
    }
}
