//! The quorum read of a round: first the local replica, and then the other owners, which return only the values that differ.
//!
//! Of a collection it reads only the part that the transactions need, as long as that is the same at every replica.
//!
//! Before a large key gets a new expiry, it waits briefly for all owners. If they have the same values, the batch can omit those.

use super::acceptor::{check_room, higher_promise, is_voter, read_key, request_sync};
use crate::broken::{mutant, unless_mutant};
use crate::consensus::{ConsensusMessage, ReadRequest, ReadResponse, Votes};
use crate::coordinator::{MergedKey, MergedKeys, select_step};
use crate::limits::ROUND_BYTES_MAX;
use crate::membership::Route;
use crate::membership::paxos::Ballot;
use crate::message::{Lsn, Manifest, OperationId, is_internal_key, may_use_reserve};
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::replica::{Refusal, Replica, Task};
use crate::peer::request::pending_transaction::PendingCall;
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Part, Store};
use crate::vclock::{DotSet, Entry, Kind, Selection, Size, packed_bytes_min, unpack};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The wait for all owners should cost no more than sending and logging the values. It is 1 ms for this multiple of the smallest
/// collection, which makes 16 KiB.
const COLLECTIONS_PER_WAIT_MS: usize = 4;
/// The wait holds up the other transactions of the partition.
const WAIT_MS_MAX: u64 = 50;

/// The progress of the proposer at its own replica.
#[derive(Clone, Copy, Debug)]
enum LocalRead {
    NotBegun,
    /// The next key waits for the disk. `bytes` is the size of those before it.
    Blocked {
        bytes: usize,
        was_voter: bool,
    },
    /// The replica has promised a higher ballot, and its rejection is about to end the round.
    Preempted,
    /// The replica has no space, or cannot read a key.
    Refused,
    /// The local replica's state counts once the log is durable up to this LSN. The others are asked meanwhile.
    Done(Lsn),
}

#[derive(Debug)]
pub(super) struct QuorumRead {
    request: ReadRequest,
    /// The part needed of each key. Empty if all are read whole.
    selections: Vec<Option<Selection>>,
    /// The keys that fitted into every response, in request order, each with its live dots at the local replica.
    merged: Vec<(MergedKey, DotSet)>,
    local: LocalRead,
    /// False if the calls only evict.
    writes_back: bool,
    /// The keys whose expiry the calls may change.
    expiring: BTreeSet<Bytes>,
    /// When the wait for the owners beyond a majority ends (monotonic milliseconds), once it has begun.
    wait_until_ms: Option<u64>,
    votes: Votes,
    /// The other replicas that have the local versions of all keys.
    confirmations: Votes,
    refusals: BTreeMap<MemberId, String>,
}

impl QuorumRead {
    pub fn new(id: OperationId, partition: PartitionId, ballot: Ballot, calls: &[PendingCall], store: &Store) -> QuorumRead {
        let mut distinct = BTreeSet::new();
        let mut keys = Vec::with_capacity(calls.len());
        for key in calls.iter().flat_map(|call| call.transaction.keys()).filter(|key| distinct.insert(*key)) {
            keys.push((key.clone(), None));
        }

        let mut selections = Vec::new();
        for (index, (key, _)) in keys.iter().enumerate().filter(|(_, (key, _))| store.is_collection(partition, key)) {
            if let Some(selection) = selection_of(key, calls) {
                selections.resize(keys.len(), None);
                selections[index] = Some(selection);
            }
        }

        let adds_data = calls.iter().any(|call| call.transaction.adds_data());
        let request = ReadRequest { partition: partition.0, id, ballot, keys, adds_data };
        let writes_back = !calls.iter().all(|call| call.transaction.is_eviction());
        let steps = calls.iter().flat_map(|call| &call.transaction.steps);
        let expiring = steps.filter(|step| step.changes_expiry()).map(|step| step.key.clone()).collect();
        QuorumRead {
            request,
            selections,
            merged: Vec::new(),
            local: LocalRead::NotBegun,
            writes_back,
            expiring,
            wait_until_ms: None,
            votes: Votes::default(),
            confirmations: Votes::default(),
            refusals: BTreeMap::new(),
        }
    }

    /// Reads the local replica, unless that has begun. Returns false while the round must wait for it.
    pub fn read_locally(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) -> bool {
        if let LocalRead::NotBegun = self.local {
            self.merged.reserve_exact(self.request.keys.len());
            self.local = LocalRead::Blocked { bytes: 0, was_voter: is_voter(replica.store(), PartitionId(self.request.partition)) };
            self.resume(cx, replica, self.request.id, check_room(cx.cluster, replica.store(), &self.request));
        }
        matches!(self.local, LocalRead::Done(_) | LocalRead::Refused)
    }

    /// Continues or fails the local read with this id.
    pub fn resume(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, ready: Result<(), Refusal>) {
        if let LocalRead::Blocked { bytes, was_voter } = self.local
            && id == self.request.id
        {
            self.local = ready.and_then(|()| self.read_keys(cx, replica, bytes, was_voter)).unwrap_or_else(|refusal| {
                self.merged.clear();
                self.refusals.insert(cx.cluster.me(), refusal.to_string());
                LocalRead::Refused
            });
        }
    }

    fn read_keys(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        mut bytes: usize,
        was_voter: bool,
    ) -> Result<LocalRead, Refusal> {
        let me = cx.cluster.me();
        let partition = PartitionId(self.request.partition);

        for (key, known) in &mut self.request.keys[self.merged.len()..] {
            let selection = self.selections.get(self.merged.len()).and_then(Option::as_ref);
            let Part { entry, omitted, hash, .. } = match read_key(replica, partition, key, selection, None) {
                Ok(part) => part,
                Err(blocked) => {
                    replica.defer(cx, partition, Task::ReadForRound(key.clone(), (me, self.request.id)), blocked)?;
                    return Ok(LocalRead::Blocked { bytes, was_voter });
                }
            };

            bytes += packed_bytes_min(&entry);
            if bytes > ROUND_BYTES_MAX {
                break;
            }
            *known = Some(hash);
            let live = entry.dots().collect();
            self.merged.push((MergedKey::new(entry, selection.is_none().then_some(hash), omitted), live));
        }
        self.request.keys.truncate(self.merged.len());

        let store = replica.store_mut();
        if let Some(promised) = higher_promise(store, partition, self.request.ballot) {
            cx.send_consensus([me], ConsensusMessage::Rejected { partition: partition.0, promised });
            return Ok(LocalRead::Preempted);
        }
        // A replica that became a voter during the read may have read some keys before it had recovered them.
        self.votes.insert(me, was_voter && is_voter(store, partition));
        Ok(LocalRead::Done(request_sync(store, partition)))
    }

    /// The LSN of the local state that was read, while that is not durable.
    #[inline]
    pub fn pending_sync(&self, store: &Store) -> Option<Lsn> {
        mutant!(OwnReadUnsynced, return None);
        let LocalRead::Done(lsn) = self.local else { return None };
        (lsn > store.durable()).then_some(lsn)
    }

    /// Sends the request to the replicas that have yet to respond.
    pub fn send(&self, cx: &mut Cx<'_>) {
        let request = if self.selections.is_empty() {
            ConsensusMessage::Read(self.request.clone())
        } else {
            ConsensusMessage::ReadParts(self.request.clone(), self.selections.clone())
        };
        cx.send_consensus(self.outstanding(cx.cluster), request);
    }

    pub fn on_response(&mut self, from: MemberId, response: ReadResponse, route: &Route) {
        if response.id != self.request.id || self.votes.contains(from) || !matches!(self.local, LocalRead::Done(_)) {
            return;
        }

        let decoded = response.states.and_then(|states| {
            let mut entries = Vec::with_capacity(states.len());
            for state in &states {
                entries.push((state.hash, unpack(&state.entry).map_err(|error| error.to_string())?));
            }
            Ok(entries)
        });
        let states = match decoded {
            Ok(states) => states,
            Err(reason) => {
                self.refusals.insert(from, reason);
                return;
            }
        };
        self.votes.insert(from, response.is_voter);

        // A majority that has synced the same versions spares the round the wait for this peer's disk.
        let is_equal = states.iter().zip(&self.request.keys).all(|((hash, _), (_, known))| *known == Some(*hash));
        if is_equal {
            self.confirmations.insert(from, response.is_voter);
        }
        if unless_mutant!(OneReplicaConfirms, self.confirmations.is_read_quorum(route), is_equal) {
            self.local = LocalRead::Done(Lsn(0));
        }

        mutant!(RoundReadsLocally, return);
        self.merged.truncate(states.len());
        for (((key, live), (_, known)), (hash, entry)) in self.merged.iter_mut().zip(&self.request.keys).zip(states) {
            if *known == Some(hash) {
                // The replica has the local versions and sent only its context, which must not supersede them.
                if key.is_divergent || entry.context() != key.entry.context() {
                    let (_, mut superseded) = entry.split();
                    superseded.subtract(live);
                    key.entry.supersede(&superseded);
                }
            } else {
                // Equal collections can have different hashes.
                key.is_divergent |= entry.live() != key.entry.live();
                key.digest = None;
                key.entry.merge(entry);
            }
        }
    }

    /// True if a replica that has no room for new data refuses this read.
    pub fn asks_for_room(&self) -> bool {
        self.request.adds_data
    }

    pub fn is_done(&self, cluster: &Cluster) -> bool {
        matches!(self.local, LocalRead::Done(_)) && self.votes.is_read_quorum(cluster.route(PartitionId(self.request.partition)))
    }

    /// If the read has its majority, but the remaining responses could keep large values out of the batch: when to give up on them.
    pub fn wait_for_all_owners(&mut self, cx: &Cx<'_>, store: &Store) -> Option<u64> {
        let cluster = cx.cluster;
        if !self.may_omit_values(cluster) || !self.is_done(cluster) || self.has_all_owners(cluster) {
            return None;
        }

        let is_prompt = |owner| cx.health().meets(owner, Criterion::Serving) && !cluster.stages.of(owner).has_stepped_back();
        let may_respond = |owner: MemberId| self.outstanding(cluster).any(|other| other == owner) && is_prompt(owner);
        let owners = cluster.owners_of(PartitionId(self.request.partition));
        if !owners.iter().all(|owner| self.votes.has_voter(*owner) || may_respond(*owner)) {
            return None;
        }

        let now_ms = cx.now.monotonic_ms;
        if self.wait_until_ms.is_none() {
            let keys = self.request.keys.iter().zip(&self.merged);
            let bytes: usize = keys.filter_map(|((key, _), (merged, _))| self.omissible_bytes(key, merged, store)).sum();
            let wait_ms = bytes / store.collection_bytes_min().max(1) / COLLECTIONS_PER_WAIT_MS;
            self.wait_until_ms = Some(now_ms + WAIT_MS_MAX.min(wait_ms as u64));
        }
        self.wait_until_ms.filter(|until_ms| now_ms < *until_ms)
    }

    /// During a ring change, the batch also goes to future owners, which are not read.
    fn may_omit_values(&self, cluster: &Cluster) -> bool {
        !self.expiring.is_empty() && cluster.phase().is_none()
    }

    fn has_all_owners(&self, cluster: &Cluster) -> bool {
        mutant!(MajorityOmitsValues, return true);
        cluster.owners_of(PartitionId(self.request.partition)).iter().all(|owner| self.votes.has_voter(*owner))
    }

    /// The size of a large key that may get a deadline, if the replicas agree on it so far.
    fn omissible_bytes(&self, key: &Bytes, merged: &MergedKey, store: &Store) -> Option<usize> {
        if merged.is_divergent || !self.expiring.contains(key) {
            return None;
        }

        // The collector of large objects notices only the changes that are logged as whole entries.
        let versions = merged.entry.live();
        let is_object = is_internal_key(key) || versions.iter().any(|version| Manifest::stored_in(version).is_some());
        let bytes = Size::measure(versions).bytes;
        (!is_object && bytes >= store.collection_bytes_min()).then_some(bytes)
    }

    /// Starts over without selections if a part would have to be written back, if its witness may have expired, or if its
    /// amounts may be folded.
    pub fn restart_for_whole_keys(&mut self, cx: &mut Cx<'_>) -> bool {
        let needs_whole = |MergedKey { entry, is_divergent, .. }: &MergedKey| {
            mutant!(PartWrittenBack, return false);
            let expiries = entry.expiries();
            *is_divergent
                || entry.live().iter().any(|version| !version.is_deadline() && expiries.has_expired(version, cx.now.wall_ms))
        };

        let mut keys = self.merged.iter().zip(&self.selections);
        let restarts = keys.any(|((merged, _), selection)| {
            selection.as_ref().is_some_and(|selection| needs_whole(merged) || may_fold(&merged.entry, selection))
        });
        if restarts {
            self.selections.clear();
            self.restart(cx);
        }
        restarts
    }

    /// Starts over if the result must be written back, and the replicas have not confirmed that they have space. A batch that a
    /// majority cannot store would block the partition.
    pub fn restart_for_write_back(&mut self, cx: &mut Cx<'_>) -> bool {
        let mut keys = self.merged.iter().zip(&self.request.keys).filter(|(_, (key, _))| !may_use_reserve(key));
        let restarts = self.writes_back
            && !self.request.adds_data
            && keys.any(|((merged, _), _)| merged.is_divergent && !merged.entry.live().is_empty());

        if restarts {
            self.request.adds_data = true;
            self.restart(cx);
        }
        restarts
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        for (_, known) in &mut self.request.keys {
            *known = None;
        }

        // With a new id, late responses to the previous request are ignored.
        self.request.id = cx.next_operation_id();
        self.merged.clear();
        self.local = LocalRead::NotBegun;
        self.wait_until_ms = None;
        self.votes = Votes::default();
        self.confirmations = Votes::default();
        self.refusals = BTreeMap::new();
    }

    /// The reason if no further response can complete the read.
    pub fn failure(&self, cluster: &Cluster) -> Option<&str> {
        let is_exhausted = self.refusals.contains_key(&cluster.me()) || self.outstanding(cluster).next().is_none();
        is_exhausted.then(|| self.refusals.values().next().map_or(TOO_FEW_VOTERS, String::as_str))
    }

    pub fn into_keys(mut self, cluster: &Cluster, store: &Store) -> MergedKeys {
        let mut merged = std::mem::take(&mut self.merged);
        if self.may_omit_values(cluster) && self.has_all_owners(cluster) {
            for ((key, _), (merged, _)) in self.request.keys.iter().zip(&mut merged) {
                merged.is_at_all_owners = self.omissible_bytes(key, merged, store).is_some();
            }
        }

        let keys = self.request.keys.into_iter().map(|(key, _)| key);
        let merged = merged.into_iter().map(|(merged, _)| merged);
        keys.zip(merged).collect()
    }

    fn outstanding(&self, cluster: &Cluster) -> impl Iterator<Item = MemberId> {
        let owners = cluster.owners_of(PartitionId(self.request.partition)).iter().copied();
        owners.filter(move |owner| cluster.is_live(*owner) && !self.votes.contains(*owner) && !self.refusals.contains_key(owner))
    }
}

/// A fold also names the amounts of earlier folds, or a replica that has missed one would count them twice. A part does not show them.
fn may_fold(part: &Entry, selection: &Selection) -> bool {
    part.live().iter().any(|version| version.kind == Kind::Amount && version.is_transacted() && selection.covers(&version.path))
}

/// The part of a key that the calls need; `None` for all of it. A transaction on several keys writes back their whole contexts.
fn selection_of(key: &Bytes, calls: &[PendingCall]) -> Option<Selection> {
    let mut selection = Selection::default();
    let transactions =
        calls.iter().map(|call| &call.transaction).filter(|transaction| transaction.keys().any(|named| named == key));
    for step in transactions.flat_map(|transaction| &transaction.steps) {
        if step.key != *key {
            return None;
        }
        select_step(step, &mut selection)?;
    }
    Some(selection)
}

pub(super) const TOO_FEW_VOTERS: &str =
    "too few of the key's owners can vote, because a new or rebuilt owner first needs all the others to be up";
