//! Clients that record their requests and responses as a history for the oracles.
//!
//! A pinned client uses the real client library against one peer, bypassing the proxy and never failing over, so it is always on
//! that peer's side of a cut. All clients record into one [`SharedHistory`].

use crate::history::{Expiry, History, KeyId, Outcome, Read, Scope, Target, ValueId, Values, Write, WriteId, values_in};
use crate::oracle::Violation;
use crate::oracle::dots::{DotValue, Dots};
use crate::oracle::receipts::{Participants, check_acks};
use bytes::Bytes;
use henge::client::{Client, Options};
use henge::message::{
    Body, Failure, FailureKind, Found, Get, List, MemberId, PatchBody, Put, Quorum, Receipt, Remove, RingTable, Update, Value,
};
use henge::unstable::client::RawClient;
use henge::unstable::message::{Reply, Request};
use henge::unstable::ring::partition_of;
use henge::unstable::vclock::{Dot, Path};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

/// A shared handle to the history recorded by all clients.
#[derive(Clone)]
pub struct SharedHistory {
    inner: Arc<Mutex<Recorded>>,
    started_at: Instant,
    ring: Arc<RingTable>,
    /// If N changes during this history, the lower of its values.
    lower_replicas: Option<usize>,
}

/// The history and statistics recorded so far.
#[derive(Default)]
pub struct Recorded {
    /// All writes and answered reads.
    pub history: History,
    /// The value of each dot seen in a receipt.
    pub dots: Dots,
    /// Violations found in individual responses.
    pub violations: Vec<Violation>,
    /// Writes acknowledged by at least one fallback node.
    pub fallback_writes: u64,
    /// A disk fault was injected, so storage errors are allowed.
    pub may_fail_storage: bool,
    /// The ring is changing, so a key's owners are unknown and a peer may belong to no cluster.
    pub is_ring_changing: bool,
    /// Reads issued, including failed ones.
    pub reads_issued: u64,
    next_value: u64,
    last_failure: String,
}

/// A write operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteOp {
    /// Writes a new plain value.
    Put,
    /// Writes a new plain value with this many bytes of padding.
    PutLarge(usize),
    /// Writes a document with a new value at each of these paths.
    PutDocument(&'static [&'static str]),
    /// Sets a new value at a path.
    Set(&'static str),
    /// Deletes the key.
    Remove,
}

/// A signed context and the values that it supersedes.
#[derive(Clone, Debug)]
pub struct Context {
    signed: Bytes,
    supersedes: Values,
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// The values that are live.
    pub live: Values,
    /// The context that came with them.
    pub context: Context,
    /// Number of owners with complete data that responded.
    pub owners: usize,
    /// True if all responders held the same state.
    pub is_agreed: bool,
}

/// A history-recording client.
#[derive(Clone)]
pub struct Recorder {
    /// Index of the peer that this client is pinned to. Unpinned clients are numbered after the peers.
    pub peer: usize,
    client: Client,
    /// `None` for an unpinned client.
    address: Option<String>,
    shared_history: SharedHistory,
}

impl Recorded {
    /// Records a violation for a failure that the injected faults cannot explain.
    fn check_failure(&mut self, failure: &Failure) {
        match failure.kind {
            FailureKind::Unavailable | FailureKind::Unknown | FailureKind::Overloaded => {}
            FailureKind::Storage if self.may_fail_storage => {}
            FailureKind::NotFormed if self.is_ring_changing => {}
            kind => self.violations.push(Violation::new("liveness", format!("refused as {kind:?}: {}", failure.message))),
        }
    }
}

impl SharedHistory {
    /// An empty history for a cluster with this ring.
    pub fn new(ring: Arc<RingTable>) -> SharedHistory {
        SharedHistory { inner: Arc::default(), started_at: Instant::now(), ring, lower_replicas: None }
    }

    /// Starts a new history for the same cluster, carrying over the known dots and the value counter.
    pub fn next_history(&self) -> SharedHistory {
        let mut recorded = self.lock();
        let (dots, next_value) = (std::mem::take(&mut recorded.dots), recorded.next_value);
        let next = Recorded { dots, next_value, ..Recorded::default() };
        drop(recorded);
        SharedHistory {
            inner: Arc::new(Mutex::new(next)),
            started_at: self.started_at,
            ring: self.ring.clone(),
            lower_replicas: None,
        }
    }

    /// A handle that counts quorums out of `lower`, for a history in which N changes from or to that value. A majority of more
    /// owners is recorded as a majority of these.
    pub fn with_lower_replicas(&self, lower: usize) -> SharedHistory {
        SharedHistory { lower_replicas: Some(lower), ..self.clone() }
    }

    /// A handle to the same history, after the ring has changed.
    pub fn with_ring(&self, ring: Arc<RingTable>) -> SharedHistory {
        SharedHistory { ring, ..self.clone() }
    }

    /// Formats the history with one operation per line, sorted by key.
    pub fn to_text(&self) -> String {
        let recorded = self.lock();
        let line = |key: KeyId, invoked: u64, operation: &dyn std::fmt::Debug| {
            format!("key {:>4} {:>9} ms {operation:?}", key.0, invoked / 1_000)
        };
        let writes = recorded.history.writes().iter().map(|write| line(write.key, write.invoked, write));
        let reads = recorded.history.reads().iter().map(|read| line(read.key, read.invoked, read));
        let mut lines: Vec<String> = writes.chain(reads).collect();
        lines.sort_unstable();
        lines.join("\n") + "\n"
    }

    /// Marks the cluster as quiescent: unacknowledged writes can no longer take effect.
    pub fn mark_quiescent(&self) {
        let now = self.now();
        let mut recorded = self.lock();
        for id in 0..recorded.history.writes().len() {
            let write = recorded.history.write_mut(WriteId(id));
            write.until = write.until.min(now);
        }
    }

    /// Adds the latest failure of any client to the description of a problem.
    pub(super) fn explain(&self, problem: &str) -> String {
        format!("{problem}; last failure: {}", self.lock().last_failure)
    }

    /// Locks the recorded state.
    pub fn lock(&self) -> MutexGuard<'_, Recorded> {
        // Poisoning can be ignored: a panic ends the run anyway.
        self.inner.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// The N out of which this history counts quorums.
    pub fn replicas(&self) -> usize {
        self.lower_replicas.unwrap_or(self.ring_replicas())
    }

    /// The effective replication factor N of the ring.
    pub fn ring_replicas(&self) -> usize {
        usize::from(self.ring.replicas).min(self.ring.members.len())
    }

    /// The member of this name.
    pub fn member(&self, name: &str) -> Option<MemberId> {
        self.ring.members.iter().find(|member| member.name == name).map(|member| member.member)
    }

    /// True if the member of this name owns a key.
    pub fn is_owner(&self, key: KeyId, name: &str) -> bool {
        self.member(name).is_some_and(|member| self.owners(key).contains(&member))
    }

    fn partition(&self, key: KeyId) -> u16 {
        partition_of(&name(key), self.ring.owners.len() as u16).0
    }

    fn owners(&self, key: KeyId) -> BTreeSet<MemberId> {
        let owners = &self.ring.owners[usize::from(self.partition(key))];
        owners.iter().map(|owner| self.ring.members[usize::from(*owner)].member).collect()
    }

    /// Microseconds since the run began.
    fn now(&self) -> u64 {
        self.started_at.elapsed().as_micros() as u64
    }

    fn invoke(&self, client: u64, key: KeyId, op: WriteOp, context: Option<&Context>) -> WriteId {
        let mut recorded = self.lock();
        let mut new = |path: &str| {
            recorded.next_value += 1;
            (path.to_string(), ValueId(recorded.next_value))
        };
        let (scope, values) = match op {
            WriteOp::Put | WriteOp::PutLarge(_) => (Scope::Whole, vec![new("")]),
            WriteOp::PutDocument(paths) => (Scope::Whole, paths.iter().map(|path| new(path)).collect()),
            WriteOp::Set(path) => (Scope::Paths(vec![Target { path: path.to_string(), is_removal: false }]), vec![new(path)]),
            WriteOp::Remove => (Scope::Whole, Vec::new()),
        };
        recorded.history.invoke(Write {
            client,
            key,
            scope,
            values,
            context: context.map(|context| context.supersedes.clone()),
            expiry: Expiry::default(),
            invoked: self.now(),
            // A message held by a cut can be delivered arbitrarily late.
            until: u64::MAX,
            is_retried: false,
            outcome: Outcome::Unknown,
            covered: Values::new(),
        })
    }

    /// Records an acknowledged write and returns the client's new context.
    fn on_written(&self, id: WriteId, receipt: &Receipt, may_be_retried: bool) -> Context {
        let (now, owners, replicas) = (self.now(), self.owners(self.lock().history.write(id).key), self.replicas());
        let mut recorded = self.lock();
        let Recorded { history, dots, violations, fallback_writes, is_ring_changing, .. } = &mut *recorded;
        let key = history.write(id).key;
        let partition = self.partition(key);
        let acked: BTreeSet<MemberId> = receipt.acks.iter().map(|ack| ack.member).collect();
        let owners = if *is_ring_changing { claimed_owners(receipt) } else { owners };
        let ackers = Participants { owners: &owners, acked: &acked, stood_in: &receipt.stood_in };
        violations.extend(check_acks(history.write(id), replicas / 2 + 1, &ackers));
        *fallback_writes += u64::from(!receipt.stood_in.is_empty());
        violations.extend(record_dots(dots, history, id, partition, &receipt.dots));
        let all_known = receipt.covered.iter().all(|dot| dots.is_known(partition, *dot));
        let covered = dots.values(partition, &receipt.covered);
        let write = history.write_mut(id);
        // Only owners count towards quorum intersection.
        let w = match *is_ring_changing {
            // The acks may span two layouts, and a fallback node may have counted in each.
            true => (replicas / 2 + 1).saturating_sub(receipt.stood_in.len()),
            false => (replicas / 2 + 1).min(acked.intersection(&owners).count()),
        };
        write.outcome = Outcome::Acked { at: now, w };
        write.until = now;
        // The oracle cannot trace unknown dots, so the write is then allowed to have superseded any value present.
        write.is_retried = !all_known || may_be_retried;
        write.covered = covered;
        let mut supersedes: Values = write.values.iter().map(|(_, value)| *value).collect();
        supersedes.extend(write.covered.iter().chain(write.context.iter().flatten()));
        Context { signed: receipt.context.clone(), supersedes }
    }

    fn on_write_failed(&self, id: WriteId, failure: &Failure) {
        let mut recorded = self.lock();
        let outcome = if failure.kind == FailureKind::Unknown { Outcome::Unknown } else { Outcome::Refused };
        recorded.history.write_mut(id).outcome = outcome;
        recorded.check_failure(failure);
    }

    fn on_read(&self, mut read: Read, reply: Reply) -> Option<ReadResult> {
        let fallbacks = if let Reply::Found(found) = &reply { found.stood_in } else { 0 };
        let (live, signed, owners, is_agreed, dots) = match reply {
            Reply::Found(found) => {
                let owners = found.answered.saturating_sub(found.stood_in);
                (values_of(&found), found.context, owners, found.agreed == found.answered, found.dots)
            }
            Reply::Missing(missing) => (Values::new(), missing.context, missing.answered, true, Default::default()),
            Reply::Failed(failure) => {
                self.lock().check_failure(&failure);
                return None;
            }
            other => {
                self.lock().violations.push(Violation::new("liveness", format!("unexpected response to a read: {other:?}")));
                return None;
            }
        };
        read.ended = self.now();
        if self.lower_replicas.is_some() {
            // The quorum may have been larger than recorded, and fallback nodes may have completed it.
            read.r = read.r.saturating_sub(usize::from(fallbacks));
        }
        read.r = read.r.min(usize::from(owners));
        read.shown = live.clone();
        let (key, partition) = (read.key, self.partition(read.key));
        let mut recorded = self.lock();
        let named = recorded.dots.values(partition, &dots);
        if dots.iter().all(|dot| recorded.dots.is_known(partition, *dot)) && named != live {
            let message = format!("a read of key {} returned {live:?}, but its dots identify {named:?}", key.0);
            recorded.violations.push(Violation::new("phantom", message));
        }
        recorded.history.record_read(read);
        Some(ReadResult { context: Context { signed, supersedes: live.clone() }, live, owners: usize::from(owners), is_agreed })
    }
}

impl Recorder {
    /// A client pinned to `peer`, at an address that bypasses the proxy.
    ///
    /// # Errors
    /// The peer does not respond.
    pub async fn pinned(peer: usize, address: &str, shared_history: &SharedHistory) -> Result<Recorder, String> {
        let client = Client::connect(&[address.to_string()], Options::default()).await;
        let client = client.map_err(|error| format!("cannot connect to peer {}: {error}", peer + 1))?;
        Ok(Recorder { peer, client, address: Some(address.to_string()), shared_history: shared_history.clone() })
    }

    /// An unpinned client, with normal routing, failover and retries.
    ///
    /// # Errors
    /// No peer responds.
    pub async fn unpinned(number: usize, addresses: &[String], shared_history: &SharedHistory) -> Result<Recorder, String> {
        let client = Client::connect(addresses, Options::default()).await;
        let client = client.map_err(|error| format!("cannot connect to the cluster: {error}"))?;
        Ok(Recorder { peer: number, client, address: None, shared_history: shared_history.clone() })
    }

    /// This pinned client with a new connection. If it has found its peer down, it fails requests until it has dialled again.
    pub(super) async fn reconnected(&self) -> Result<Recorder, String> {
        let address = self.address.as_ref().ok_or("only a pinned client can reconnect")?;
        Recorder::pinned(self.peer, address, &self.shared_history).await
    }

    /// A copy of this client, recording into another history.
    pub fn with_history(&self, shared_history: &SharedHistory) -> Recorder {
        Recorder { shared_history: shared_history.clone(), ..self.clone() }
    }

    /// Sends a request without recording it.
    pub(super) async fn send(&self, request: Request) -> Reply {
        let reply = match &self.address {
            Some(address) => self.client.request_at(address, request).await,
            None => self.client.request(request).await,
        };
        if let Reply::Failed(failure) = &reply {
            self.shared_history.lock().last_failure = failure.to_string();
        }
        reply
    }

    /// Describes a request of this pinned client that should not have failed.
    pub(super) fn explain(&self, problem: &str) -> String {
        self.shared_history.explain(&format!("{}: {problem}", super::cluster::name(self.peer)))
    }

    /// Issues and records a write, with an optional context. A `deadline_ms` of 0 selects the default. Returns the new context if
    /// acknowledged.
    pub async fn write(&self, key: KeyId, op: WriteOp, context: Option<&Context>, deadline_ms: u32) -> Option<Context> {
        let id = self.shared_history.invoke(self.peer as u64, key, op, context);
        let values = self.shared_history.lock().history.write(id).values.clone();
        let request = request(key, op, &values, context.map(|context| context.signed.clone()).unwrap_or_default(), deadline_ms);
        match self.send(request).await {
            Reply::Written(receipt) => Some(self.shared_history.on_written(id, &receipt, self.address.is_none())),
            Reply::Failed(failure) => {
                self.shared_history.on_write_failed(id, &failure);
                None
            }
            other => {
                self.shared_history
                    .lock()
                    .violations
                    .push(Violation::new("liveness", format!("unexpected response to a write: {other:?}")));
                None
            }
        }
    }

    /// Writes or deletes without recording it, to imitate a store that loses, resurrects or invents a value. Returns true if
    /// acknowledged.
    pub async fn tamper(&self, key: KeyId, value: Option<ValueId>, deadline_ms: u32) -> bool {
        let op = if value.is_some() { WriteOp::Put } else { WriteOp::Remove };
        let values: Vec<(String, ValueId)> = value.map(|value| (String::new(), value)).into_iter().collect();
        let reply = self.send(request(key, op, &values, Bytes::new(), deadline_ms)).await;
        matches!(reply, Reply::Written(_))
    }

    /// Issues and records a read. A `deadline_ms` of 0 selects the default. Returns `None` on failure.
    pub async fn read(&self, key: KeyId, r: Quorum, deadline_ms: u32) -> Option<ReadResult> {
        let replicas = self.shared_history.replicas();
        let size = match r {
            Quorum::Default => replicas / 2 + 1,
            Quorum::Exactly(size) => usize::from(size),
            Quorum::All => replicas,
        };
        let (client, shown, session) = (self.peer as u64, Values::new(), Values::new());
        self.shared_history.lock().reads_issued += 1;
        let read = Read {
            client,
            key,
            path: String::new(),
            r: size,
            invoked: self.shared_history.now(),
            ended: 0,
            wall_ms: 0,
            shown,
            session,
        };
        let get = Get {
            key: name(key),
            path: String::new(),
            r,
            session: Bytes::new(),
            last_writer_wins: false,
            deadline_ms,
            wants_context: true,
        };
        let reply = self.send(Request::from(get)).await;
        self.shared_history.on_read(read, reply)
    }

    /// Lists all keys. Returns `None` on failure.
    pub async fn list(&self, deadline_ms: u32) -> Option<Vec<Bytes>> {
        let (mut keys, mut after) = (Vec::new(), Bytes::new());
        loop {
            let list = List { prefix: Bytes::new(), after, limit: 1_000, r: Quorum::All, deadline_ms };
            let Reply::Listed(listed) = self.send(Request::from(list)).await else { return None };
            keys.extend(listed.keys);
            if !listed.more {
                return Some(keys);
            }
            after = listed.resume_after;
        }
    }
}

/// The bytes of a key.
pub fn name(key: KeyId) -> Bytes {
    format!("key:{}", key.0).into()
}

/// The inverse of `name`; `None` for a key outside the workload.
pub fn parse_key(name: &[u8]) -> Option<KeyId> {
    std::str::from_utf8(name).ok()?.strip_prefix("key:")?.parse().ok().map(KeyId)
}

fn request(key: KeyId, op: WriteOp, values: &[(String, ValueId)], context: Bytes, deadline_ms: u32) -> Request {
    let (key, w, retry, strict, ttl_ms) = (name(key), Quorum::Default, None, false, 0);
    let put =
        |key, context, body| Request::from(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context: true });
    match op {
        WriteOp::Put => put(key, context, Body::Bytes(values[0].1.to_string().into())),
        WriteOp::PutLarge(bytes) => put(key, context, Body::Bytes(format!("{}{}", values[0].1, " ".repeat(bytes)).into())),
        WriteOp::PutDocument(_) => {
            let leaves: Vec<String> = values.iter().map(|(path, value)| format!("\"{path}\":\"{value}\"")).collect();
            put(key, context, Body::Json(format!("{{{}}}", leaves.join(",")).into()))
        }
        WriteOp::Set(path) => {
            let patch = PatchBody::Set { path: path.to_string(), json: format!("\"{}\"", values[0].1).into() };
            Request::from(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms })
        }
        WriteOp::Remove => Request::from(Remove { key, path: String::new(), context, w, deadline_ms, retry, strict }),
    }
}

/// Maps a receipt's dots to the written values. The dots are in path order.
fn record_dots(dots: &mut Dots, history: &History, id: WriteId, partition: u16, issued: &[Dot]) -> Vec<Violation> {
    let write = history.write(id);
    let mut values = write.values.clone();
    values.sort_by_key(|(path, _)| Path::parse(path).ok());
    // Those of a patch may be followed by the dots of the empty objects that keep whole siblings apart.
    let has_markers = write.scope != Scope::Whole && issued.len() > values.len();
    if values.len() != issued.len() && !has_markers {
        let message = format!("a write of {} leaves of key {} issued {} dots", values.len(), write.key.0, issued.len());
        return vec![Violation::new("dot", message)];
    }
    let note = |((path, value), dot): ((String, ValueId), &Dot)| {
        dots.record(partition, *dot, DotValue { key: write.key, path, value }).err()
    };
    values.into_iter().zip(issued).filter_map(note).collect()
}

/// The members that a receipt treats as owners.
fn claimed_owners(receipt: &Receipt) -> BTreeSet<MemberId> {
    let is_owner = |member: &MemberId| receipt.stood_in.iter().all(|fallback| fallback.member != *member);
    let hint_targets = receipt.stood_in.iter().flat_map(|fallback| fallback.hint_targets.iter().copied());
    receipt.acks.iter().map(|ack| ack.member).filter(is_owner).chain(hint_targets).collect()
}

fn values_of(found: &Found) -> Values {
    let text = |value: &Value| match value {
        Value::Bytes(bytes) | Value::Json(bytes) => values_in(bytes),
        Value::Typed(typed) => values_in(&typed.bytes()),
        Value::Counter(_) | Value::Set(_) => Values::new(),
    };
    let conflicts = found.conflicts.iter().flat_map(|conflict| &conflict.values);
    found.value.iter().chain(conflicts).flat_map(text).collect()
}
