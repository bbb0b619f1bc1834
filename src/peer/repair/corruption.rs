//! Corruption repair: a corrupt record is rebuilt from other replicas while the tasks for its key wait. Hints are repaired in the
//! same way as owned keys.

use crate::message::{Fetch, FetchMode, Fetched, Message, OperationId};
use crate::peer::replica::Task;
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Location, Lost, LostHint};
use crate::vclock::{Entry, Seen, Version, pack, unpack};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// Running and queued repairs.
#[derive(Debug, Default)]
pub(in crate::peer) struct RecordRepairs {
    by_key: BTreeMap<(PartitionId, Bytes), RecordRepair>,
    keys: BTreeMap<OperationId, (PartitionId, Bytes)>,
    /// Corrupt keys that no request is waiting for. They are repaired as `REPAIRS_MAX` allows.
    queue: VecDeque<(PartitionId, Bytes)>,
}

impl RecordRepairs {
    /// True if no repair is running or queued.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.queue.is_empty()
    }

    /// The number of running repairs.
    pub fn running(&self) -> usize {
        self.by_key.len()
    }

    /// The next repair timer (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.by_key.values().map(|repair| repair.resend_ms).min()
    }
}

#[derive(Debug)]
struct RecordRepair {
    operation: OperationId,
    lost: Corrupt,
    responses: BTreeMap<MemberId, Entry>,
    begun_ms: u64,
    /// When to query all members again (monotonic milliseconds).
    resend_ms: u64,
}

/// How to rebuild a corrupt record.
struct Rebuild {
    /// The versions that the record held, or their replacements.
    versions: Vec<Version>,
    /// The merged responses, applied after the record is rebuilt.
    merged: Entry,
    /// Dots in the local partition clock that no response accounts for. Any that were live in the record are lost.
    unaccounted: Seen,
}

/// The metadata of a corrupt record.
#[derive(Clone, Debug)]
enum Corrupt {
    /// The record of an owned key.
    Record(Lost),
    /// The record of a hint.
    Hint(LostHint),
}

impl Corrupt {
    fn location(&self) -> Location {
        match self {
            Corrupt::Record(lost) => lost.location,
            Corrupt::Hint(lost) => lost.location,
        }
    }
}

/// How long a key's tasks wait for a repair. They are then rejected, so that other replicas serve them.
const TASKS_WAIT_MS: u64 = 1_000;
/// Interval between repeated queries to all members.
const RESEND_MS: u64 = 1_000;
/// Versions that no member has are declared lost after this long, by when in-flight messages have arrived.
const GIVE_UP_MS: u64 = 5_000;
/// Background repairs start only while fewer than this many repairs are running.
const REPAIRS_MAX: usize = 64;
/// The ticket of tasks waiting for a repair. No disk read uses it.
const NO_TICKET: u64 = 0;

impl Peer {
    /// Starts or joins the repair of a corrupt record, and holds `tasks` until it finishes or `TASKS_WAIT_MS` has passed.
    pub(in crate::peer) fn repair_record(
        &mut self,
        now: Now,
        place: (PartitionId, Bytes),
        tasks: VecDeque<Task>,
        reason: &str,
        outbox: &mut Vec<Output>,
    ) {
        let Some(lost) = self.corrupt_record(&place) else {
            return tasks.into_iter().for_each(|task| self.reject_task(now, task, reason, outbox));
        };
        let known = self.repair.record_repairs.by_key.get(&place);
        if known
            .is_some_and(|repair| repair.lost.location() == lost.location() && now.monotonic_ms >= repair.begun_ms + TASKS_WAIT_MS)
        {
            return tasks.into_iter().for_each(|task| self.reject_task(now, task, reason, outbox));
        }
        self.replica.hold(place.clone(), NO_TICKET, tasks);
        if known.is_some_and(|repair| repair.lost.location() == lost.location()) {
            return;
        }
        tracing::warn!(%reason, "corrupt record; repairing it from the other owners");
        self.remove_repair(&place);
        let operation = self.next_operation_id();
        let repair =
            RecordRepair { operation, lost, responses: BTreeMap::new(), begun_ms: now.monotonic_ms, resend_ms: now.monotonic_ms };
        self.repair.record_repairs.keys.insert(operation, place.clone());
        self.repair.record_repairs.by_key.insert(place, repair);
        self.wake_record_repairs(now, outbox);
    }

    /// The in-memory metadata of a key's record.
    fn corrupt_record(&self, (partition, key): &(PartitionId, Bytes)) -> Option<Corrupt> {
        let store = self.replica.store();
        match self.cluster.is_owner(*partition) {
            true => store.lost(*partition, key).map(Corrupt::Record),
            false => store.lost_hint(*partition, key).map(Corrupt::Hint),
        }
    }

    /// Queues repairs for the keys in corrupt WAL ranges. Once all are repaired, the next startup can skip those ranges.
    pub(in crate::peer) fn on_corruption(&mut self, now: Now, keys: Vec<(PartitionId, Bytes)>, outbox: &mut Vec<Output>) {
        self.repair.record_repairs.queue.extend(keys);
        self.start_queued_repairs(now, outbox);
    }

    fn start_queued_repairs(&mut self, now: Now, outbox: &mut Vec<Output>) {
        while self.repair.record_repairs.by_key.len() < REPAIRS_MAX
            && let Some(place) = self.repair.record_repairs.queue.pop_front()
        {
            // A task already waiting for the record will detect the corruption itself.
            if self.replica.store().is_in_gap(&place) && !self.replica.is_held(&place) {
                self.repair_record(now, place, VecDeque::new(), "found next to another corrupt record", outbox);
            }
        }
        self.replica.store_mut().close_gaps();
    }

    /// Queries all members again, rejects timed-out tasks, and gives up on versions that no member has.
    pub(in crate::peer) fn wake_record_repairs(&mut self, now: Now, outbox: &mut Vec<Output>) {
        let due = |repair: &&mut RecordRepair| now.monotonic_ms >= repair.resend_ms;
        let mut late = Vec::new();
        for (place, repair) in &mut self.repair.record_repairs.by_key {
            let Some(repair) = Some(repair).filter(due) else { continue };
            repair.resend_ms = now.monotonic_ms + RESEND_MS;
            let fetch = Fetch { operation: repair.operation, key: place.1.clone(), mode: FetchMode::Full, hash: 0 };
            // Non-owners may hold a hint for the key.
            let others =
                self.cluster.placement().into_iter().flat_map(|placement| placement.members()).map(|founder| founder.member);
            for member in others.filter(|member| *member != self.cluster.me()) {
                self.outgoing.effects().send(member, Message::Fetch(fetch.clone()));
            }
            if now.monotonic_ms >= repair.begun_ms + TASKS_WAIT_MS {
                late.push(place.clone());
            }
        }
        self.flush_effects(outbox);
        for place in late {
            for task in self.replica.release(&place, NO_TICKET) {
                self.reject_task(
                    now,
                    task,
                    "the key's record is corrupt and has not been repaired from the other owners yet",
                    outbox,
                );
            }
            self.try_finish_repair(now, &place, outbox);
        }
    }

    /// Handles a member's response to a repair query. Returns false if the response belongs to no repair.
    pub(in crate::peer) fn on_repair_response(
        &mut self,
        now: Now,
        from: MemberId,
        fetched: &Fetched,
        outbox: &mut Vec<Output>,
    ) -> bool {
        let Some(place) = self.repair.record_repairs.keys.get(&fetched.operation).cloned() else { return false };
        if fetched.mode == FetchMode::Full
            && !fetched.entry.is_empty()
            && let Ok(entry) = unpack(&fetched.entry)
            && let Some(repair) = self.repair.record_repairs.by_key.get_mut(&place)
        {
            repair.responses.insert(from, entry);
            self.try_finish_repair(now, &place, outbox);
        }
        true
    }

    /// If the responses suffice, rewrites the record and resumes the key's tasks.
    fn try_finish_repair(&mut self, now: Now, place: &(PartitionId, Bytes), outbox: &mut Vec<Output>) {
        let Some(repair) = self.repair.record_repairs.by_key.get(place) else { return };
        let lost = match repair.lost.clone() {
            Corrupt::Record(lost) => lost,
            Corrupt::Hint(lost) => return self.try_finish_hint_repair(now, place, &lost, outbox),
        };
        let Some(Rebuild { versions, merged, unaccounted }) = self.plan_rebuild(now, place, repair, &lost) else { return };
        let given_up = !unaccounted.is_empty();
        self.remove_repair(place);
        let store = self.replica.store_mut();
        if store.mend(place.0, &place.1, &lost, versions).is_some() {
            tracing::info!(partition = place.0.0, given_up, "repaired a corrupt record");
            // Any additional versions from the other replicas go through the normal merge.
            if let Err(error) = self.replica.store_mut().take(place.0, &place.1, &pack(&merged), None) {
                tracing::warn!(?error, "cannot apply repair data for a corrupt record; anti-entropy will repair the key");
            }
            if given_up {
                self.replica.store_mut().give_up(lost.location);
                self.repair.losses.note_record(place, &unaccounted, self.replica.store().actor());
                let key = String::from_utf8_lossy(&place.1).into_owned();
                self.stats.alarm(format!(
                    "the record of the key {key:?} in partition {} was corrupt, and no other peer has all of its versions: \
                     acknowledged writes of that key may be missing",
                    place.0.0
                ));
            }
        }
        self.resume_after_repair(now, place, outbox);
    }

    /// Like `try_finish_repair`, for a hint.
    fn try_finish_hint_repair(&mut self, now: Now, place: &(PartitionId, Bytes), lost: &LostHint, outbox: &mut Vec<Output>) {
        let Some(repair) = self.repair.record_repairs.by_key.get(place) else { return };
        let present = self.replica.store().lost_hint(place.0, &place.1);
        // No repair is needed if the hint has since been delivered from memory or replaced.
        if present.is_some_and(|present| present.location == lost.location) {
            let Some((entry, given_up)) = self.plan_hint_rebuild(now, place.0, repair, lost) else { return };
            let store = self.replica.store_mut();
            if store.mend_hint(place.0, &place.1, lost, &entry).is_some() {
                tracing::info!(partition = place.0.0, given_up, "repaired a corrupt hint");
                if given_up {
                    store.give_up(lost.location);
                    let key = String::from_utf8_lossy(&place.1).into_owned();
                    self.stats.alarm(format!(
                        "the hint for the key {key:?} in partition {} was corrupt, and no other peer has all of its versions: \
                         acknowledged writes of that key may be missing",
                        place.0.0
                    ));
                }
            }
        }
        self.remove_repair(place);
        self.resume_after_repair(now, place, outbox);
    }

    /// Resumes a key's tasks after its repair, and starts queued repairs.
    fn resume_after_repair(&mut self, now: Now, place: &(PartitionId, Bytes), outbox: &mut Vec<Output>) {
        for task in self.replica.release(place, NO_TICKET) {
            self.run_in_order(now, place.0, task, outbox);
        }
        self.start_queued_repairs(now, outbox);
    }

    /// Decides how to rebuild the record, or returns `None` to keep waiting.
    fn plan_rebuild(
        &self,
        now: Now,
        (partition, key): &(PartitionId, Bytes),
        repair: &RecordRepair,
        lost: &Lost,
    ) -> Option<Rebuild> {
        let restored = |versions, merged| Some(Rebuild { versions, merged, unaccounted: Seen::new() });
        let merged = repair.merged();
        for (member, answer) in &repair.responses {
            if self.replica.store().is_lost_state(key, lost, answer.versions()) {
                return restored(answer.versions().to_vec(), merged);
            }
            let Some(dot) = lost.dot else { continue };
            let same: Vec<Version> = answer.versions().iter().filter(|version| version.dot == dot).cloned().collect();
            if self.replica.store().is_lost_state(key, lost, &same) {
                return restored(same, merged);
            }
            // The version has been superseded, and this replica was merely stale.
            let is_gone = !answer.is_live(dot) && answer.context().contains(dot);
            if is_gone && self.cluster.owners_of(*partition).contains(member) {
                return restored(Vec::new(), merged);
            }
        }
        // A dot that is live elsewhere and is in the local clock may have been live here too.
        let versions: Vec<Version> = merged.versions().iter().filter(|version| lost.clock.contains(version.dot)).cloned().collect();
        let seen = dots_seen_by(&merged);
        // If the responses account for the whole local clock, every lost version is either live or superseded elsewhere.
        let mut unaccounted = lost.clock.clone();
        unaccounted.subtract(&seen);
        let is_accounted_for = unaccounted.is_empty();
        // Further responses can add nothing if these versions match the lost state exactly, or if every lost version has been
        // superseded, deleted or expired.
        if self.replica.store().is_lost_state(key, lost, &versions) || (is_accounted_for && versions.is_empty()) {
            return restored(versions, merged);
        }
        if !self.have_all_answered(now, *partition, repair) {
            return None;
        }
        // All owners have responded, so no owner has superseded a version that survived the merge.
        (is_accounted_for || repair.is_old(now)).then_some(Rebuild { versions, merged, unaccounted })
    }

    /// The replacement for a corrupt hint, and whether data may have been lost. Returns `None` to keep waiting.
    ///
    /// The hint's context and dots are known. Each version is restored if it is live elsewhere, or recorded as superseded. A dot
    /// that no member has seen is omitted, as if it had never arrived.
    fn plan_hint_rebuild(&self, now: Now, partition: PartitionId, repair: &RecordRepair, lost: &LostHint) -> Option<(Entry, bool)> {
        let merged = repair.merged();
        let mut unknown = lost.live.clone();
        unknown.subtract(&dots_seen_by(&merged));
        let given_up = !unknown.is_empty();
        if given_up && !(repair.is_old(now) && self.have_all_answered(now, partition, repair)) {
            return None;
        }
        let (mut versions, _) = merged.into_parts();
        versions.retain(|version| lost.live.contains(version.dot));
        let mut gone = lost.live.clone();
        gone.subtract(&versions.iter().map(|version| version.dot).collect());
        let mut context = lost.context.clone();
        context.union_with(&gone);
        context.subtract(&unknown);
        Some((Entry::new(versions, context), given_up))
    }

    /// True if all members have responded. After `GIVE_UP_MS`, only the owners are required.
    fn have_all_answered(&self, now: Now, partition: PartitionId, repair: &RecordRepair) -> bool {
        let may_be_silent = |member: MemberId| repair.is_old(now) && !self.cluster.owners_of(partition).contains(&member);
        let is_answered =
            |member: MemberId| member == self.cluster.me() || repair.responses.contains_key(&member) || may_be_silent(member);
        self.cluster.founders().iter().all(|founder| is_answered(founder.member))
    }

    fn remove_repair(&mut self, place: &(PartitionId, Bytes)) {
        if let Some(repair) = self.repair.record_repairs.by_key.remove(place) {
            self.repair.record_repairs.keys.remove(&repair.operation);
        }
    }
}

impl RecordRepair {
    /// The merge of all responses.
    fn merged(&self) -> Entry {
        self.responses.values().fold(Entry::default(), |mut merged, answer| {
            merged.merge(answer.clone());
            merged
        })
    }

    /// True once messages that were in flight when the repair started can be assumed to have arrived.
    fn is_old(&self, now: Now) -> bool {
        now.monotonic_ms >= self.begun_ms + GIVE_UP_MS
    }
}

/// All dots that an entry has seen, live or superseded.
fn dots_seen_by(entry: &Entry) -> Seen {
    let mut seen: Seen = entry.context().clone();
    entry.dots().for_each(|dot| seen.insert(dot));
    seen
}
