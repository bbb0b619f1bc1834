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
pub(in crate::peer) struct Healings {
    by_place: BTreeMap<(PartitionId, Bytes), Healing>,
    places: BTreeMap<OperationId, (PartitionId, Bytes)>,
    /// Corrupt keys that no request is waiting for. They are repaired as `HEALINGS_MAX` allows.
    queue: VecDeque<(PartitionId, Bytes)>,
}

impl Healings {
    /// True if no repair is running or queued.
    pub fn are_none(&self) -> bool {
        self.by_place.is_empty() && self.queue.is_empty()
    }
}

#[derive(Debug)]
struct Healing {
    operation: OperationId,
    lost: Damaged,
    answers: BTreeMap<MemberId, Entry>,
    begun_ms: u64,
    /// When to query all members again (monotonic milliseconds).
    ask_ms: u64,
}

/// How to rebuild a corrupt record.
struct Verdict {
    /// The versions that the record held, or their replacements.
    versions: Vec<Version>,
    /// The merged responses, applied after the record is rebuilt.
    merged: Entry,
    /// Dots in the local partition clock that no response accounts for. Any that were live in the record are lost.
    unaccounted: Seen,
}

/// The metadata of a corrupt record.
#[derive(Clone, Debug)]
enum Damaged {
    /// The record of an owned key.
    Record(Lost),
    /// The record of a hint.
    Hint(LostHint),
}

impl Damaged {
    fn location(&self) -> Location {
        match self {
            Damaged::Record(lost) => lost.location,
            Damaged::Hint(lost) => lost.location,
        }
    }
}

/// How long a key's tasks wait for a repair. They are then rejected, so that other replicas serve them.
const TASKS_WAIT_MS: u64 = 1_000;
/// Interval between repeated queries to all members.
const ASK_AGAIN_MS: u64 = 1_000;
/// Versions that no member has are declared lost after this long, by when in-flight messages have arrived.
const GIVE_UP_MS: u64 = 5_000;
/// Background repairs start only while fewer than this many repairs are running.
const HEALINGS_MAX: usize = 64;
/// The ticket of tasks waiting for a repair. No disk read uses it.
const NO_TICKET: u64 = 0;

impl Peer {
    /// Starts or joins the repair of a corrupt record, and holds `tasks` until it finishes or `TASKS_WAIT_MS` has passed.
    pub(in crate::peer) fn heal(
        &mut self,
        now: Now,
        place: (PartitionId, Bytes),
        tasks: VecDeque<Task>,
        reason: &str,
        outbox: &mut Vec<Output>,
    ) {
        let Some(lost) = self.damaged(&place) else {
            return tasks.into_iter().for_each(|task| self.refuse(now, task, reason, outbox));
        };
        let known = self.healings.by_place.get(&place);
        if known.is_some_and(|healing| {
            healing.lost.location() == lost.location() && now.monotonic_ms >= healing.begun_ms + TASKS_WAIT_MS
        }) {
            return tasks.into_iter().for_each(|task| self.refuse(now, task, reason, outbox));
        }
        self.replica.hold(place.clone(), NO_TICKET, tasks);
        if known.is_some_and(|healing| healing.lost.location() == lost.location()) {
            return;
        }
        tracing::warn!(%reason, "corrupt record; repairing it from the other owners");
        self.forget_healing(&place);
        let operation = self.next_operation_id();
        let healing = Healing { operation, lost, answers: BTreeMap::new(), begun_ms: now.monotonic_ms, ask_ms: now.monotonic_ms };
        self.healings.places.insert(operation, place.clone());
        self.healings.by_place.insert(place, healing);
        self.wake_healings(now, outbox);
    }

    /// The in-memory metadata of a key's record.
    fn damaged(&self, (partition, key): &(PartitionId, Bytes)) -> Option<Damaged> {
        let store = self.replica.store();
        match self.is_owner(*partition) {
            true => store.lost(*partition, key).map(Damaged::Record),
            false => store.lost_hint(*partition, key).map(Damaged::Hint),
        }
    }

    /// Queues repairs for the keys in corrupt WAL ranges. Once all are repaired, the next startup can skip those ranges.
    pub(in crate::peer) fn on_damage(&mut self, now: Now, keys: Vec<(PartitionId, Bytes)>, outbox: &mut Vec<Output>) {
        self.healings.queue.extend(keys);
        self.heal_queued(now, outbox);
    }

    fn heal_queued(&mut self, now: Now, outbox: &mut Vec<Output>) {
        while self.healings.by_place.len() < HEALINGS_MAX
            && let Some(place) = self.healings.queue.pop_front()
        {
            // A task already waiting for the record will detect the corruption itself.
            if self.replica.store().is_in_gap(&place) && !self.replica.is_held(&place) {
                self.heal(now, place, VecDeque::new(), "found next to another corrupt record", outbox);
            }
        }
        self.replica.store_mut().close_gaps();
    }

    /// The number of running repairs.
    pub(in crate::peer) fn healings(&self) -> usize {
        self.healings.by_place.len()
    }

    /// The next repair timer (monotonic milliseconds).
    pub(in crate::peer) fn next_healing(&self) -> Option<u64> {
        self.healings.by_place.values().map(|healing| healing.ask_ms).min()
    }

    /// Queries all members again, rejects timed-out tasks, and gives up on versions that no member has.
    pub(in crate::peer) fn wake_healings(&mut self, now: Now, outbox: &mut Vec<Output>) {
        let due = |healing: &&mut Healing| now.monotonic_ms >= healing.ask_ms;
        let mut late = Vec::new();
        for (place, healing) in &mut self.healings.by_place {
            let Some(healing) = Some(healing).filter(due) else { continue };
            healing.ask_ms = now.monotonic_ms + ASK_AGAIN_MS;
            let fetch = Fetch { operation: healing.operation, key: place.1.clone(), mode: FetchMode::Full, hash: 0 };
            // Non-owners may hold a hint for the key.
            let others = self.placement.iter().flat_map(|placement| placement.members()).map(|founder| founder.member);
            for member in others.filter(|member| *member != self.me) {
                self.effects.send(member, Message::Fetch(fetch.clone()));
            }
            if now.monotonic_ms >= healing.begun_ms + TASKS_WAIT_MS {
                late.push(place.clone());
            }
        }
        self.flush_effects(outbox);
        for place in late {
            for task in self.replica.release(&place, NO_TICKET) {
                self.refuse(now, task, "the key's record is corrupt and has not been repaired from the other owners yet", outbox);
            }
            self.settle_healing(now, &place, outbox);
        }
    }

    /// Handles a member's response to a repair query. Returns false if the response belongs to no repair.
    pub(in crate::peer) fn on_fetched_for_healing(
        &mut self,
        now: Now,
        from: MemberId,
        fetched: &Fetched,
        outbox: &mut Vec<Output>,
    ) -> bool {
        let Some(place) = self.healings.places.get(&fetched.operation).cloned() else { return false };
        if fetched.mode == FetchMode::Full
            && !fetched.entry.is_empty()
            && let Ok(entry) = unpack(&fetched.entry)
            && let Some(healing) = self.healings.by_place.get_mut(&place)
        {
            healing.answers.insert(from, entry);
            self.settle_healing(now, &place, outbox);
        }
        true
    }

    /// If the responses suffice, rewrites the record and resumes the key's tasks.
    fn settle_healing(&mut self, now: Now, place: &(PartitionId, Bytes), outbox: &mut Vec<Output>) {
        let Some(healing) = self.healings.by_place.get(place) else { return };
        let lost = match healing.lost.clone() {
            Damaged::Record(lost) => lost,
            Damaged::Hint(lost) => return self.settle_hint(now, place, &lost, outbox),
        };
        let Some(Verdict { versions, merged, unaccounted }) = self.verdict(now, place, healing, &lost) else { return };
        let given_up = !unaccounted.is_empty();
        self.forget_healing(place);
        let store = self.replica.store_mut();
        if store.mend(place.0, &place.1, &lost, versions).is_some() {
            tracing::info!(partition = place.0.0, given_up, "repaired a corrupt record");
            // Any additional versions from the other replicas go through the normal merge.
            if let Err(error) = self.replica.store_mut().take(place.0, &place.1, &pack(&merged), None) {
                tracing::warn!(?error, "cannot apply repair data for a corrupt record; anti-entropy will repair the key");
            }
            if given_up {
                self.replica.store_mut().give_up(lost.location);
                self.losses.note_record(place, &unaccounted, self.replica.store().actor());
                let key = String::from_utf8_lossy(&place.1).into_owned();
                self.alarm(format!(
                    "the record of the key {key:?} in partition {} was corrupt, and no other peer has all of its versions: \
                     acknowledged writes of that key may be missing",
                    place.0.0
                ));
            }
        }
        self.go_on(now, place, outbox);
    }

    /// Like `settle_healing`, for a hint.
    fn settle_hint(&mut self, now: Now, place: &(PartitionId, Bytes), lost: &LostHint, outbox: &mut Vec<Output>) {
        let Some(healing) = self.healings.by_place.get(place) else { return };
        let present = self.replica.store().lost_hint(place.0, &place.1);
        // No repair is needed if the hint has since been delivered from memory or replaced.
        if present.is_some_and(|present| present.location == lost.location) {
            let Some((entry, given_up)) = self.verdict_of_hint(now, place.0, healing, lost) else { return };
            let store = self.replica.store_mut();
            if store.mend_hint(place.0, &place.1, lost, &entry).is_some() {
                tracing::info!(partition = place.0.0, given_up, "repaired a corrupt hint");
                if given_up {
                    store.give_up(lost.location);
                    let key = String::from_utf8_lossy(&place.1).into_owned();
                    self.alarm(format!(
                        "the hint for the key {key:?} in partition {} was corrupt, and no other peer has all of its versions: \
                         acknowledged writes of that key may be missing",
                        place.0.0
                    ));
                }
            }
        }
        self.forget_healing(place);
        self.go_on(now, place, outbox);
    }

    /// Resumes a key's tasks after its repair, and starts queued repairs.
    fn go_on(&mut self, now: Now, place: &(PartitionId, Bytes), outbox: &mut Vec<Output>) {
        for task in self.replica.release(place, NO_TICKET) {
            self.run_in_order(now, place.0, task, outbox);
        }
        self.heal_queued(now, outbox);
    }

    /// Decides how to rebuild the record, or returns `None` to keep waiting.
    fn verdict(&self, now: Now, (partition, key): &(PartitionId, Bytes), healing: &Healing, lost: &Lost) -> Option<Verdict> {
        let brought_back = |versions, merged| Some(Verdict { versions, merged, unaccounted: Seen::new() });
        let merged = healing.merged();
        for (member, answer) in &healing.answers {
            if self.replica.store().is_lost_state(key, lost, answer.versions()) {
                return brought_back(answer.versions().to_vec(), merged);
            }
            let Some(dot) = lost.dot else { continue };
            let same: Vec<Version> = answer.versions().iter().filter(|version| version.dot == dot).cloned().collect();
            if self.replica.store().is_lost_state(key, lost, &same) {
                return brought_back(same, merged);
            }
            // The version has been superseded, and this replica was merely stale.
            let is_gone = !answer.is_live(dot) && answer.context().contains(dot);
            if is_gone && self.owners_of(*partition).contains(member) {
                return brought_back(Vec::new(), merged);
            }
        }
        // A dot that is live elsewhere and is in the local clock may have been live here too.
        let versions: Vec<Version> = merged.versions().iter().filter(|version| lost.clock.contains(version.dot)).cloned().collect();
        let told = told_by(&merged);
        // If the responses account for the whole local clock, every lost version is either live or superseded elsewhere.
        let mut unaccounted = lost.clock.clone();
        unaccounted.subtract(&told);
        let is_told_of_all = unaccounted.is_empty();
        // Further responses can add nothing if these versions match the lost state exactly, or if every lost version has been
        // superseded, deleted or expired.
        if self.replica.store().is_lost_state(key, lost, &versions) || (is_told_of_all && versions.is_empty()) {
            return brought_back(versions, merged);
        }
        if !self.have_all_answered(now, *partition, healing) {
            return None;
        }
        // All owners have responded, so no owner has superseded a version that survived the merge.
        (is_told_of_all || healing.is_old(now)).then_some(Verdict { versions, merged, unaccounted })
    }

    /// The replacement for a corrupt hint, and whether data may have been lost. Returns `None` to keep waiting.
    ///
    /// The hint's context and dots are known. Each version is restored if it is live elsewhere, or recorded as superseded. A dot
    /// that no member has seen is omitted, as if it had never arrived.
    fn verdict_of_hint(&self, now: Now, partition: PartitionId, healing: &Healing, lost: &LostHint) -> Option<(Entry, bool)> {
        let merged = healing.merged();
        let mut unknown = lost.live.clone();
        unknown.subtract(&told_by(&merged));
        let given_up = !unknown.is_empty();
        if given_up && !(healing.is_old(now) && self.have_all_answered(now, partition, healing)) {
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
    fn have_all_answered(&self, now: Now, partition: PartitionId, healing: &Healing) -> bool {
        let may_be_silent = |member: MemberId| healing.is_old(now) && !self.owners_of(partition).contains(&member);
        let is_answered = |member: MemberId| member == self.me || healing.answers.contains_key(&member) || may_be_silent(member);
        self.founders().iter().all(|founder| is_answered(founder.member))
    }

    fn forget_healing(&mut self, place: &(PartitionId, Bytes)) {
        if let Some(healing) = self.healings.by_place.remove(place) {
            self.healings.places.remove(&healing.operation);
        }
    }
}

impl Healing {
    /// The merge of all responses.
    fn merged(&self) -> Entry {
        self.answers.values().fold(Entry::default(), |mut merged, answer| {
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
fn told_by(entry: &Entry) -> Seen {
    let mut told: Seen = entry.context().clone();
    entry.dots().for_each(|dot| told.insert(dot));
    told
}
