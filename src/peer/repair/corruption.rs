//! Corruption repair: a corrupt record is rebuilt from other replicas while the tasks for its key wait. Hints are repaired in the
//! same way as owned keys.

use crate::message::{Fetch, FetchMode, Fetched, OperationId};
use crate::peer::Now;
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::{Replica, Task};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Location, LostHint, LostRecord};
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Entry, pack, unpack};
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

    /// Queues repairs for the keys in corrupt WAL ranges. Once all are repaired, the next startup can skip those ranges.
    pub fn enqueue(&mut self, keys: Vec<(PartitionId, Bytes)>) {
        self.queue.extend(keys);
    }

    /// The next queued key that still needs repair, if another repair may start.
    pub fn next_queued(&mut self, replica: &Replica) -> Option<(PartitionId, Bytes)> {
        if self.by_key.len() >= REPAIRS_MAX {
            return None;
        }

        // A task already waiting for the record will detect the corruption itself.
        std::iter::from_fn(|| self.queue.pop_front())
            .find(|key_id| replica.store().is_in_corrupt_range(key_id) && !replica.is_held(key_id))
    }

    /// The key being repaired under this operation id.
    pub fn key_of(&self, id: OperationId) -> Option<(PartitionId, Bytes)> {
        self.keys.get(&id).cloned()
    }

    /// Records a member's response to a repair query. Returns false if it is unusable.
    pub fn on_response(&mut self, key_id: &(PartitionId, Bytes), from: MemberId, fetched: &Fetched) -> bool {
        if fetched.mode == FetchMode::Full
            && !fetched.entry.is_empty()
            && let Ok(entry) = unpack(&fetched.entry)
            && let Some(repair) = self.by_key.get_mut(key_id)
        {
            repair.responses.insert(from, entry);
            return true;
        }
        false
    }
}

#[derive(Debug)]
struct RecordRepair {
    operation: OperationId,
    lost: Corrupt,
    responses: BTreeMap<MemberId, Entry>,
    started_ms: u64,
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
    unaccounted: DotSet,
}

/// The metadata of a corrupt record.
#[derive(Clone, Debug)]
enum Corrupt {
    /// The record of an owned key.
    Record(LostRecord),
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
pub(in crate::peer) const REPAIR_TICKET: u64 = 0;

impl RecordRepairs {
    /// Starts or joins the repair of a corrupt record, and holds `tasks` until it finishes or `TASKS_WAIT_MS` has passed. Returns
    /// whether the repair is new, or gives the tasks back if they must be rejected.
    pub fn start_or_join(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        key_id: (PartitionId, Bytes),
        tasks: VecDeque<Task>,
        reason: &str,
    ) -> Result<bool, VecDeque<Task>> {
        let Some(lost) = corrupt_record(cx.cluster, replica, key_id.0, &key_id.1) else {
            return Err(tasks);
        };

        let running = self.by_key.get(&key_id).filter(|repair| repair.lost.location() == lost.location());
        if running.is_some_and(|repair| cx.now.monotonic_ms >= repair.started_ms + TASKS_WAIT_MS) {
            return Err(tasks);
        }

        replica.hold(key_id.clone(), REPAIR_TICKET, tasks);
        if running.is_some() {
            return Ok(false);
        }

        tracing::warn!(%reason, "corrupt record; repairing it from the other owners");
        self.remove_repair(&key_id);
        let operation = cx.next_operation_id();
        let repair = RecordRepair {
            operation,
            lost,
            responses: BTreeMap::new(),
            started_ms: cx.now.monotonic_ms,
            resend_ms: cx.now.monotonic_ms,
        };
        self.keys.insert(operation, key_id.clone());
        self.by_key.insert(key_id, repair);
        Ok(true)
    }

    /// Queries all members for the repairs that are due. Returns the keys whose tasks have timed out.
    pub fn send_queries(&mut self, cx: &mut Cx<'_>) -> Vec<(PartitionId, Bytes)> {
        let mut timed_out = Vec::new();
        for (key_id, repair) in &mut self.by_key {
            if cx.now.monotonic_ms < repair.resend_ms {
                continue;
            }
            repair.resend_ms = cx.now.monotonic_ms + RESEND_MS;

            let fetch = Fetch { operation: repair.operation, key: key_id.1.clone(), mode: FetchMode::Full, hash: 0 };
            // Non-owners may hold a hint for the key.
            let others = cx.cluster.members().iter().map(|member| member.member);
            for member in others.filter(|member| *member != cx.cluster.me()) {
                cx.outgoing.messages().send(member, PeerMessage::Fetch(fetch.clone()));
            }

            if cx.now.monotonic_ms >= repair.started_ms + TASKS_WAIT_MS {
                timed_out.push(key_id.clone());
            }
        }

        cx.send_queued();
        timed_out
    }

    /// If the responses suffice, rewrites the record and returns true.
    pub fn try_finish(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, key_id: &(PartitionId, Bytes)) -> bool {
        let Some(repair) = self.by_key.get(key_id) else { return false };
        let lost = match repair.lost.clone() {
            Corrupt::Record(lost) => lost,
            Corrupt::Hint(lost) => return self.try_finish_hint_repair(cx, replica, key_id, &lost),
        };
        let Some(Rebuild { versions, merged, unaccounted }) = plan_rebuild(cx, replica, key_id.0, &key_id.1, repair, &lost) else {
            return false;
        };

        let (partition, key) = key_id;
        let given_up = !unaccounted.is_empty();
        self.remove_repair(key_id);
        if replica.store_mut().restore_record(*partition, key, &lost, versions).is_none() {
            return true;
        }
        tracing::info!(partition = partition.0, given_up, "repaired a corrupt record");

        // Any additional versions from the other replicas go through the normal merge.
        if let Err(error) = replica.store_mut().apply(*partition, key, &pack(&merged), None) {
            tracing::warn!(?error, "cannot apply repair data for a corrupt record; anti-entropy will repair the key");
        }

        if given_up {
            replica.store_mut().mark_unrepairable(lost.location);
            replica.record_loss(key_id, &unaccounted);
            let key = String::from_utf8_lossy(key).into_owned();
            cx.stats.alarm(format!(
                "the record of the key {key:?} in partition {} was corrupt, and no other peer has all of its versions: \
                 acknowledged writes of that key may be missing",
                partition.0
            ));
        }
        true
    }

    /// Like `try_finish`, for a hint.
    fn try_finish_hint_repair(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        key_id: &(PartitionId, Bytes),
        lost: &LostHint,
    ) -> bool {
        let Some(repair) = self.by_key.get(key_id) else { return false };
        let current = replica.store().lost_hint(key_id.0, &key_id.1);

        // No repair is needed if the hint has since been delivered from memory or replaced.
        if current.is_some_and(|current| current.location == lost.location) {
            let Some((entry, given_up)) = plan_hint_rebuild(cx, key_id.0, repair, lost) else { return false };
            let store = replica.store_mut();
            if store.repair_hint(key_id.0, &key_id.1, lost, &entry).is_some() {
                tracing::info!(partition = key_id.0.0, given_up, "repaired a corrupt hint");
                if given_up {
                    store.mark_unrepairable(lost.location);
                    let key = String::from_utf8_lossy(&key_id.1).into_owned();
                    cx.stats.alarm(format!(
                        "the hint for the key {key:?} in partition {} was corrupt, and no other peer has all of its versions: \
                         acknowledged writes of that key may be missing",
                        key_id.0.0
                    ));
                }
            }
        }

        self.remove_repair(key_id);
        true
    }

    fn remove_repair(&mut self, key_id: &(PartitionId, Bytes)) {
        if let Some(repair) = self.by_key.remove(key_id) {
            self.keys.remove(&repair.operation);
        }
    }
}

/// The in-memory metadata of a key's record.
fn corrupt_record(cluster: &Cluster, replica: &Replica, partition: PartitionId, key: &Bytes) -> Option<Corrupt> {
    let store = replica.store();
    if cluster.is_holder(partition) {
        store.lost_record(partition, key).map(Corrupt::Record)
    } else {
        store.lost_hint(partition, key).map(Corrupt::Hint)
    }
}

/// Decides how to rebuild the record, or returns `None` to keep waiting.
fn plan_rebuild(
    cx: &Cx<'_>,
    replica: &Replica,
    partition: PartitionId,
    key: &Bytes,
    repair: &RecordRepair,
    lost: &LostRecord,
) -> Option<Rebuild> {
    let restored = |versions, merged| Some(Rebuild { versions, merged, unaccounted: DotSet::new() });
    let merged = repair.merged();

    for (member, response) in &repair.responses {
        if replica.store().has_lost_hash(key, lost, response.live()) {
            return restored(response.live().to_vec(), merged);
        }

        let Some(dot) = lost.dot else { continue };
        let same: Vec<Version> = response.live().iter().filter(|version| version.dot == dot).cloned().collect();
        if replica.store().has_lost_hash(key, lost, &same) {
            return restored(same, merged);
        }

        // The version has been superseded, and this replica was merely stale.
        let is_superseded = !response.is_live(dot) && response.context().contains(dot);
        if is_superseded && cx.cluster.owners_of(partition).contains(member) {
            return restored(Vec::new(), merged);
        }
    }

    // A dot that is live elsewhere and is in the local clock may have been live here too.
    let versions: Vec<Version> = merged.live().iter().filter(|version| lost.clock.contains(version.dot)).cloned().collect();
    let seen = dots_seen_by(&merged);
    // If the responses account for the whole local clock, every lost version is either live or superseded elsewhere.
    let mut unaccounted = lost.clock.clone();
    unaccounted.subtract(&seen);
    let is_accounted_for = unaccounted.is_empty();

    // Further responses can add nothing if these versions match the lost state exactly, or if every lost version has been
    // superseded, deleted or expired.
    if replica.store().has_lost_hash(key, lost, &versions) || (is_accounted_for && versions.is_empty()) {
        return restored(versions, merged);
    }

    if !have_all_answered(cx, partition, repair) {
        return None;
    }
    // All owners have responded, so no owner has superseded a version that survived the merge.
    (is_accounted_for || repair.is_past_grace_period(cx.now)).then_some(Rebuild { versions, merged, unaccounted })
}

/// The replacement for a corrupt hint, and whether data may have been lost. Returns `None` to keep waiting.
///
/// The hint's context and dots are known. Each version is restored if it is live elsewhere, or recorded as superseded. A dot
/// that no member has seen is omitted, as if it had never arrived.
fn plan_hint_rebuild(cx: &Cx<'_>, partition: PartitionId, repair: &RecordRepair, lost: &LostHint) -> Option<(Entry, bool)> {
    let merged = repair.merged();
    let mut unknown = lost.live.clone();
    unknown.subtract(&dots_seen_by(&merged));
    let given_up = !unknown.is_empty();
    if given_up && !(repair.is_past_grace_period(cx.now) && have_all_answered(cx, partition, repair)) {
        return None;
    }

    let (mut versions, _) = merged.split();
    versions.retain(|version| lost.live.contains(version.dot));

    let mut superseded = lost.live.clone();
    superseded.subtract(&versions.iter().map(|version| version.dot).collect());
    let mut context = lost.context.clone();
    context.union_with(&superseded);
    context.subtract(&unknown);
    Some((Entry::new(versions, context), given_up))
}

/// True if all members have responded. After `GIVE_UP_MS`, only the owners are required.
fn have_all_answered(cx: &Cx<'_>, partition: PartitionId, repair: &RecordRepair) -> bool {
    let is_optional = |member: MemberId| repair.is_past_grace_period(cx.now) && !cx.cluster.route(partition).is_holder(member);
    let is_answered = |member: MemberId| member == cx.cluster.me() || repair.responses.contains_key(&member) || is_optional(member);
    cx.cluster.members().iter().all(|member| is_answered(member.member))
}

impl RecordRepair {
    /// The merge of all responses.
    fn merged(&self) -> Entry {
        let mut merged = Entry::default();
        for response in self.responses.values() {
            merged.merge(response.clone());
        }
        merged
    }

    /// True once messages that were in flight when the repair started can be assumed to have arrived.
    fn is_past_grace_period(&self, now: Now) -> bool {
        now.monotonic_ms >= self.started_ms + GIVE_UP_MS
    }
}

/// All dots that an entry has seen, live or superseded.
fn dots_seen_by(entry: &Entry) -> DotSet {
    let mut seen: DotSet = entry.context().clone();
    seen.extend(entry.dots());
    seen
}
