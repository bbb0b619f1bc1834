//! Validates, routes and starts requests.

use super::operation::{Machine, Operation, PendingWrite, ReadParams, ReplyTo};
use crate::broken::mutant;
use crate::coordinator::{Demand, DraftError, Intent, Remembered, Scan, quorum_size};
use crate::limits::{
    CONTEXT_BYTES_MAX, KEY_BYTES_MAX, READ_STAND_INS_MAX, REQUEST_DEADLINE_MS, REQUEST_DEADLINE_MS_MAX, REQUESTS_IN_FLIGHT_MAX,
    RETRY_HINT_MS, SCAN_PAGE_KEYS_MAX, TTL_MS_MAX,
};
use crate::message::{
    Body, Expire, Failure, FailureKind, Get, List, OperationId, PatchBody, Position, Put, Quorum, Remove, Reply, Request, Retry,
    TTL_ABSOLUTE, Update,
};
use crate::peer::{Now, Output, Peer};
use crate::ring::{PartitionId, group};
use crate::storage::{RetryNote, Whereabouts};
use crate::vclock::{Dot, Path, Sealed, Seen};
use bytes::Bytes;
use std::hash::Hasher;

/// The routing and quorum fields common to all write requests.
pub(in crate::peer) struct WriteRequest<'a> {
    pub key: &'a Bytes,
    context: &'a Bytes,
    w: Quorum,
    deadline_ms: u32,
    pub retry: Option<Retry>,
    pub strict: bool,
    ttl_ms: u64,
    /// The absolute expiry time, if the request sets one (Unix milliseconds; 0 means never).
    expiry_ms: Option<u64>,
    /// True for a delete.
    pub is_removal: bool,
    wants_context: bool,
}

impl WriteRequest<'_> {
    /// Returns `None` if the request is not a write.
    pub fn of(request: &Request) -> Option<WriteRequest<'_>> {
        let ttl_ms = match request {
            Request::Put(put) => put.ttl_ms,
            Request::Update(update) => update.ttl_ms,
            _ => 0,
        };
        match request {
            Request::Put(Put { key, context, w, deadline_ms, retry, strict, .. })
            | Request::Remove(Remove { key, context, w, deadline_ms, retry, strict, .. })
            | Request::Update(Update { key, context, w, deadline_ms, retry, strict, .. })
            | Request::Expire(Expire { key, context, w, deadline_ms, retry, strict, .. }) => {
                let (w, deadline_ms, retry, strict) = (*w, *deadline_ms, *retry, *strict);
                let expiry_ms = match request {
                    Request::Expire(expire) => Some(expire.expiry_ms),
                    // A counter's TTL hides only earlier amounts, so an increment would outlive a time in the past.
                    Request::Update(Update { patch: PatchBody::Increment { .. }, .. }) => None,
                    _ if ttl_ms <= TTL_ABSOLUTE => None,
                    _ => Some(absolute_expiry(ttl_ms)),
                };
                let is_removal = matches!(request, Request::Remove(_));
                let wants_context = if let Request::Put(put) = request { put.wants_context } else { true };
                Some(WriteRequest { key, context, w, deadline_ms, retry, strict, ttl_ms, expiry_ms, is_removal, wants_context })
            }
            _ => None,
        }
    }

    /// Hashes the request's contents. Requests with the same session, sequence number and digest are treated as the same write.
    fn digest(&self, request: &Request) -> u64 {
        let kind = match request {
            Request::Put(Put { body: Body::Typed(_), .. }) => 7,
            Request::Put(_) => 1,
            Request::Remove(_) => 2,
            Request::Expire(_) => 4,
            Request::Update(Update { patch: PatchBody::Increment { .. }, .. }) => 5,
            Request::Update(Update { patch: PatchBody::Elements { .. }, .. }) => 6,
            _ => 3,
        };
        let mut hasher = twox_hash::XxHash3_64::with_seed(kind);
        for part in [self.key, self.context] {
            hasher.write_u64(part.len() as u64);
            hasher.write(part);
        }
        match request {
            Request::Remove(remove) => hasher.write(remove.path.as_bytes()),
            _ => hasher.write_u64(self.ttl_ms),
        }
        match request {
            Request::Put(Put { body: Body::Bytes(bytes) | Body::Json(bytes), .. }) => hasher.write(bytes),
            Request::Put(Put { body: Body::Typed(typed), .. }) => hasher.write(typed.as_packed()),
            Request::Update(Update { patch: PatchBody::Set { path, json }, .. }) => {
                hasher.write(path.as_bytes());
                hasher.write(json);
            }
            Request::Update(Update { patch: PatchBody::Merge { json }, .. }) => hasher.write(json),
            Request::Update(Update { patch: PatchBody::Increment { path, amount }, .. }) => {
                hasher.write(path.as_bytes());
                hasher.write_i64(*amount);
            }
            Request::Update(Update { patch: PatchBody::Elements { path, add, remove }, .. }) => {
                hasher.write_u64(path.len() as u64);
                hasher.write(path.as_bytes());
                for members in [add, remove] {
                    hasher.write_u64(members.len() as u64);
                    members.iter().for_each(|member| {
                        hasher.write_u64(member.len() as u64);
                        hasher.write(member);
                    });
                }
            }
            Request::Expire(expire) => hasher.write_u64(expire.expiry_ms),
            _ => {}
        }
        hasher.finish()
    }
}

/// The digest that detects a session's sequence number being reused for a different write.
pub(in crate::peer) fn digest(request: &Request) -> u64 {
    WriteRequest::of(request).map_or(0, |write| write.digest(request))
}

/// The dedup entry of a write's first attempt, and the entry to record for this attempt.
type DedupEntries = (Option<Box<Remembered>>, Option<Box<RetryNote>>);

/// A rejection before the request had any effect: the kind, the message and the retry delay in milliseconds.
pub(in crate::peer) struct Rejection(pub FailureKind, pub String, pub u32);

impl From<Rejection> for Reply {
    fn from(Rejection(kind, message, retry_after_ms): Rejection) -> Reply {
        Reply::Failed(Failure { kind, message, retry_after_ms })
    }
}

impl Peer {
    /// Handles a request from a client or a forwarding peer.
    pub(in crate::peer) fn on_request(&mut self, now: Now, to: ReplyTo, request: Request, outbox: &mut Vec<Output>) {
        if let Err(refusal) = self.try_request(now, to, request, outbox) {
            self.reply(to, refusal.into(), Position(0), outbox);
        }
    }

    fn try_request(&mut self, now: Now, to: ReplyTo, request: Request, outbox: &mut Vec<Output>) -> Result<(), Rejection> {
        match request {
            Request::Describe => self.reply(to, Reply::Description(self.description()), Position(0), outbox),
            Request::Status => {
                let status = self.status(now);
                self.reply(to, Reply::Status(Box::new(status)), Position(0), outbox);
            }
            Request::Form(form) => {
                let after = self.form(now, form.change, outbox).map_err(|reason| Rejection(FailureKind::BadRequest, reason, 0))?;
                self.reply(to, Reply::Formed, after, outbox);
            }
            Request::Ring => {
                // Every client asks when it connects, `henge form` included, so having no ring yet is not counted as a failure.
                let reply = self.ring_table().map_or_else(|| self.not_formed().into(), Reply::Ring);
                self.send_reply(to, reply, Position(0), outbox);
            }
            work => self.start(now, to, work, outbox)?,
        }
        Ok(())
    }

    fn start(&mut self, now: Now, to: ReplyTo, request: Request, outbox: &mut Vec<Output>) -> Result<(), Rejection> {
        if self.cluster.placement().is_none() {
            return Err(self.not_formed());
        }
        if self.is_overloaded() {
            let message = format!(
                "{} is overloaded, with {} requests in flight (limit {REQUESTS_IN_FLIGHT_MAX}) or a write backlog: try again \
                 shortly",
                self.cluster.config().name,
                self.requests.in_flight()
            );
            return Err(Rejection(FailureKind::Overloaded, message, RETRY_HINT_MS));
        }
        let write = WriteRequest::of(&request);
        let key = match (&request, &write) {
            (_, Some(write)) => write.key,
            (Request::Get(get), _) => &get.key,
            (Request::List(list), _) => return self.start_scan(now, to, list, outbox),
            (Request::Why(why), _) => return self.start_why(now, to, why, outbox),
            _ => return Ok(()),
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let message = format!("a key must be 1 to {KEY_BYTES_MAX} bytes, got {}", key.len());
            return Err(Rejection(if key.is_empty() { FailureKind::BadRequest } else { FailureKind::TooLarge }, message, 0));
        }
        let partition = self.cluster.partition_of(key);
        if let Some(target) = self.forward_to(to, partition, write.as_ref())? {
            return self.forward(now, to, target, request, outbox);
        }
        let (count, intent) = match &request {
            Request::Put(put) => (&mut self.stats.counts_mut().puts, Intent::put(&put.body)),
            Request::Remove(remove) => (&mut self.stats.counts_mut().removes, Intent::remove(&remove.path)),
            Request::Update(update) => (&mut self.stats.counts_mut().updates, Intent::update(&update.patch, update.ttl_ms > 0)),
            Request::Expire(expire) => (&mut self.stats.counts_mut().updates, Ok(Intent::Expire { never: expire.expiry_ms == 0 })),
            _ => {
                let Request::Get(get) = request else { return Ok(()) };
                return self.start_get(now, to, (get, partition), outbox);
            }
        };
        *count += 1;
        match write {
            Some(write) => {
                // Only retryable writes need a digest.
                let digest = if write.retry.is_some() { digest(&request) } else { 0 };
                self.start_write(now, to, (&write, partition, digest), intent.map_err(refused)?, outbox)
            }
            None => Ok(()),
        }
    }

    fn start_write(
        &mut self,
        now: Now,
        to: ReplyTo,
        (write, partition, digest): (&WriteRequest<'_>, PartitionId, u64),
        intent: Intent,
        outbox: &mut Vec<Output>,
    ) -> Result<(), Rejection> {
        if self.outgoing.loopback().has_write_of(partition, write.key) {
            // Apply the earlier write to this key first, so that this one sees it.
            self.drain_loopback(now, outbox);
        }
        let w = self.quorum(write.w, partition, "W")?;
        let needs_owners = write.context.is_empty() && intent.removes();
        let demand = Demand { w, strict: write.strict, needs_owners };
        self.check_write_quorum(partition, demand)?;
        let is_expiry = matches!(intent, Intent::Expire { .. });
        if !self.cluster.is_owner(partition) && (write.context.is_empty() || is_expiry) && intent.needs_view() {
            let message = "no owner of the key is reachable, and changing an expiry, or a path without a context, requires the \
                 current value: try again when an owner is up, or write the whole key";
            return Err(Rejection(FailureKind::Unavailable, message.to_string(), RETRY_HINT_MS));
        }
        let sealed = self.open_context(write.key, write.context)?.map(Box::new);
        let (again, retry) = self.dedup_lookup(write.retry, digest)?;
        if again.is_none() {
            self.check_memory(partition, write, &intent)?;
        }
        self.check_ttl(write.ttl_ms, write.expiry_ms.is_some())?;
        let expiry_ms = self.expiry_of(now, write)?;
        // Setting an expiry starts with a quorum read, except for a retry, which replicates the current state.
        let catches_up = is_expiry && again.is_none();
        let pending = PendingWrite {
            partition,
            key: write.key.clone(),
            intent,
            sealed,
            demand,
            expiry_ms,
            retry,
            has_caught_up: false,
            again,
        };
        let id = self.next_operation_id();
        let deadline_ms = deadline(now, write.deadline_ms);
        let machine = Machine::PendingWrite(Box::new(pending));
        self.begin(now, id, Operation { to, deadline_ms, machine, retry: None, wants_context: write.wants_context });
        match catches_up {
            true => self.catch_up(now, id, outbox),
            false => self.view_for(now, id, outbox),
        }
        Ok(())
    }

    /// Rejects a write that adds a key or an expiry entry while memory is low.
    fn check_memory(&self, partition: PartitionId, write: &WriteRequest<'_>, intent: &Intent) -> Result<(), Rejection> {
        let store = self.replica.store();
        if !store.is_short_of_memory() || intent.only_removes() {
            return Ok(());
        }
        let is_new_key = !matches!(intent, Intent::Expire { .. }) && !store.knows(partition, write.key);
        let is_to_expire = write.ttl_ms > 0 || write.expiry_ms.is_some_and(|expiry_ms| expiry_ms > 0);
        if !is_new_key && (!is_to_expire || store.expires(partition, write.key)) {
            return Ok(());
        }
        let advice = match store.has_oversized_partition() {
            true => "one partition has reached its size limit; remove keys, or spread them over more {hash tags}",
            false => "start it with a larger --memory, or remove keys (expired keys are freed after a minute)",
        };
        let message = format!(
            "{} has no memory left for {}: {advice}. Reads, deletes and updates of existing keys still work",
            self.cluster.config().name,
            if is_new_key { "new keys" } else { "new expiries" }
        );
        Err(Rejection(FailureKind::OutOfMemory, message, 0))
    }

    /// A write's expiry time (Unix milliseconds), or 0 for none.
    fn expiry_of(&self, now: Now, write: &WriteRequest<'_>) -> Result<u64, Rejection> {
        match write.expiry_ms {
            Some(expiry_ms) if expiry_ms > now.wall_ms.saturating_add(TTL_MS_MAX) => Err(ttl_too_long()),
            Some(expiry_ms) => Ok(expiry_ms),
            None if write.ttl_ms == 0 => Ok(0),
            None => Ok(now.wall_ms.saturating_add(write.ttl_ms)),
        }
    }

    /// Rejects an excessive TTL, and any expiry while the wall clock is skewed. A skewed coordinator could expire values early on
    /// every replica, and cannot tell which values have already expired and must not get a new expiry.
    fn check_ttl(&self, ttl_ms: u64, is_absolute: bool) -> Result<(), Rejection> {
        if ttl_ms > TTL_MS_MAX && !is_absolute {
            return Err(ttl_too_long());
        }
        if ttl_ms == 0 && !is_absolute {
            return Ok(());
        }
        match self.clock_trouble() {
            Some(trouble) => {
                let message = format!(
                    "{} cannot set an expiry: {trouble}. Correct its clock, or use another peer",
                    self.cluster.config().name
                );
                Err(Rejection(FailureKind::Unavailable, message, RETRY_HINT_MS))
            }
            None => Ok(()),
        }
    }

    /// Looks up a write in the dedup table. Fails if its sequence number was reused or the first attempt's entry may be lost.
    fn dedup_lookup(&self, retry: Option<Retry>, digest: u64) -> Result<DedupEntries, Rejection> {
        let Some(retry) = retry else { return Ok((None, None)) };
        match self.requests.retries.get(retry.session, retry.number) {
            Some(first) if first.digest != digest => {
                let message = format!(
                    "write number {} of this session was already used for a different request: give each write a unique number",
                    retry.number
                );
                return Err(Rejection(FailureKind::BadRequest, message, 0));
            }
            _ => {}
        }
        let again = self.requests.retries.get(retry.session, retry.number).cloned().map(Box::new);
        let start = self.replica.store().start();
        if again.is_none() && retry.first.is_some_and(|first| first.member == self.cluster.me() && first.start != start) {
            let message = format!(
                "{} has restarted since the first attempt and has no record of it: read the key to see whether it took effect",
                self.cluster.config().name
            );
            return Err(Rejection(FailureKind::Unknown, message, 0));
        }
        let is_retry_here = retry.first.is_some_and(|first| first.member == self.cluster.me());
        if again.is_none()
            && is_retry_here
            && self.requests.retries.may_have_evicted(self.now.monotonic_ms, retry.session, retry.number)
        {
            let message = format!(
                "{} has handled too many writes since the first attempt to recognize it: read the key to see whether it took effect",
                self.cluster.config().name
            );
            return Err(Rejection(FailureKind::Unknown, message, 0));
        }
        Ok((again, Some(Box::new(self.new_dedup_entry(retry, digest)))))
    }

    /// A new dedup entry, to be completed once the write is prepared.
    pub(in crate::peer) fn new_dedup_entry(&self, retry: Retry, digest: u64) -> RetryNote {
        let first = Dot { actor: self.replica.store().actor(), counter: 0 };
        RetryNote { session: retry.session, number: retry.number, digest, wall_ms: 0, first, count: 0, covered: Seen::new() }
    }

    fn start_get(
        &mut self,
        now: Now,
        to: ReplyTo,
        (get, partition): (Get, PartitionId),
        outbox: &mut Vec<Output>,
    ) -> Result<(), Rejection> {
        self.stats.counts_mut().gets += 1;
        let r = self.quorum(get.r, partition, "R")?;
        self.check_read_quorum(partition, r)?;
        let path = Path::parse(&get.path).map_err(|error| Rejection(FailureKind::BadRequest, error.to_string(), 0))?;
        let must_see = self.open_context(&get.key, &get.session)?.map(|sealed| sealed.live).filter(|live| !live.is_empty());
        let params = ReadParams {
            id: self.next_operation_id(),
            to,
            deadline_ms: deadline(now, get.deadline_ms),
            partition,
            key: get.key,
            r,
            must_see: must_see.map(Box::new),
            path,
            last_writer_wins: get.last_writer_wins,
            wants_context: get.wants_context,
        };
        self.read(now, params, Whereabouts::default(), outbox);
        Ok(())
    }

    fn start_scan(&mut self, now: Now, to: ReplyTo, list: &List, outbox: &mut Vec<Output>) -> Result<(), Rejection> {
        self.stats.counts_mut().lists += 1;
        let Some(placement) = self.cluster.placement() else { return Err(self.not_formed()) };
        if list.limit == 0 || list.limit as usize > SCAN_PAGE_KEYS_MAX {
            let message = format!("the page size must be 1 to {SCAN_PAGE_KEYS_MAX} keys, got {}", list.limit);
            return Err(Rejection(FailureKind::BadRequest, message, 0));
        }
        if list.prefix.len() > KEY_BYTES_MAX || list.after.len() > KEY_BYTES_MAX {
            let message = format!("a scan's prefix and start key must each be at most {KEY_BYTES_MAX} bytes");
            return Err(Rejection(FailureKind::TooLarge, message, 0));
        }
        // Keys with the same `{group}` hash tag share a partition, so a prefix with a complete tag scans only that partition.
        let all = match group(&list.prefix) {
            whole if whole.len() == list.prefix.len() => 0..placement.partitions(),
            _ => placement.partition(&list.prefix).0..placement.partition(&list.prefix).0 + 1,
        };
        let r = self.quorum(list.r, PartitionId(all.start), "R")?;
        let live_owners = all.map(|partition| {
            let owners = self.cluster.owners_of(PartitionId(partition)).iter().copied();
            (partition, owners.filter(|owner| self.cluster.is_live(*owner)).collect::<Vec<_>>())
        });
        let bounds = (list.prefix.clone(), list.after.clone(), list.limit as usize);
        let scan = Scan::new(bounds, live_owners, r, self.cluster.me())
            .map_err(|(partition, live)| self.too_few(live, r, "owner", PartitionId(partition)))?;
        let id = self.next_operation_id();
        scan.send(id, self.outgoing.effects());
        let operation = Operation {
            to,
            deadline_ms: deadline(now, list.deadline_ms),
            machine: Machine::Scan(Box::new(scan)),
            retry: None,
            wants_context: false,
        };
        self.begin(now, id, operation);
        self.flush_effects(outbox);
        Ok(())
    }

    fn quorum(&self, quorum: Quorum, partition: PartitionId, name: &str) -> Result<usize, Rejection> {
        let replicas = self.cluster.owners_of(partition).len();
        quorum_size(quorum, replicas, name).map_err(|message| Rejection(FailureKind::BadRequest, message, 0))
    }

    /// Rejects a read if fewer than R replicas are reachable. Fallback nodes count towards R when a value is found.
    fn check_read_quorum(&self, partition: PartitionId, r: usize) -> Result<(), Rejection> {
        let owners = self.cluster.live_owners(partition);
        if owners >= r || owners + self.cluster.live_fallbacks(partition).take(READ_STAND_INS_MAX).count() >= r {
            Ok(())
        } else {
            Err(self.too_few(owners, r, "R", partition))
        }
    }

    /// Rejects a write if fewer than W eligible replicas are reachable.
    fn check_write_quorum(&self, partition: PartitionId, demand: Demand) -> Result<(), Rejection> {
        let Demand { w, strict, needs_owners } = demand;
        let live = self.cluster.live_owners(partition);
        if live >= w {
            return Ok(());
        }
        let walk = self.cluster.preference_list(partition);
        // A fallback node counts once, even if it holds hints for several owners.
        let takers = live + walk.stand_ins.len().min(walk.down.len());
        if takers >= w && !strict && !needs_owners {
            return Ok(());
        }
        if needs_owners && takers >= w && !strict {
            let down = walk.down.iter().map(|owner| self.cluster.name_of(*owner)).collect::<Vec<_>>().join(", ");
            let message = format!(
                "a delete without a context needs {w} owners of the key, and {live} can be reached (down: {down}): nothing was \
                 done; read the key first and delete with the returned context, or wait until they are back"
            );
            return Err(Rejection(FailureKind::Unavailable, message, RETRY_HINT_MS));
        }
        Err(self.too_few(live, w, "W", partition))
    }

    pub(super) fn too_few(&self, live: usize, needed: usize, name: &str, partition: PartitionId) -> Rejection {
        let owners = self.cluster.owners_of(partition);
        let down = owners
            .iter()
            .filter(|owner| !self.cluster.is_live(**owner))
            .map(|owner| self.cluster.name_of(*owner))
            .collect::<Vec<_>>();
        let message = format!(
            "{live} of the key's {} owners can be reached, and {name}={needed} are needed (down: {}): nothing was done; bring them \
             back or try again later",
            owners.len(),
            down.join(", ")
        );
        Rejection(FailureKind::Unavailable, message, RETRY_HINT_MS)
    }

    fn open_context(&self, key: &[u8], context: &[u8]) -> Result<Option<Sealed>, Rejection> {
        if context.is_empty() {
            return Ok(None);
        }
        if context.len() > CONTEXT_BYTES_MAX {
            let message = format!("a context must be at most {CONTEXT_BYTES_MAX} bytes, got {}", context.len());
            return Err(Rejection(FailureKind::TooLarge, message, 0));
        }
        match Sealed::open(context, &self.cluster.seal_keys(), key) {
            Ok(sealed) => Ok(Some(sealed)),
            Err(error) => Err(Rejection(FailureKind::BadContext, error.to_string(), 0)),
        }
    }

    pub(super) fn not_formed(&self) -> Rejection {
        let message = format!("{} belongs to no cluster yet: form one with `henge form ADDR…`", self.cluster.config().name);
        Rejection(FailureKind::NotFormed, message, 0)
    }

    pub(super) fn pending(&self, id: OperationId) -> Option<&PendingWrite> {
        match &self.requests.operations.get(&id)?.machine {
            Machine::PendingWrite(pending) => Some(pending),
            _ => None,
        }
    }

    /// Whether a write needs the key's values as well as its dots. A patch needs the document's paths; a retry replicates the
    /// current state.
    pub(super) fn pending_needs_values(&self, id: OperationId) -> bool {
        self.pending(id).is_some_and(|pending| pending.again.is_some() || pending.intent.needs_values())
    }
}

/// The expiry time (Unix milliseconds) encoded in a TTL above `TTL_ABSOLUTE`.
fn absolute_expiry(ttl_ms: u64) -> u64 {
    mutant!(AbsoluteExpiryLate, return ttl_ms - TTL_ABSOLUTE + 1);
    ttl_ms - TTL_ABSOLUTE
}

fn ttl_too_long() -> Rejection {
    let message =
        format!("a TTL must be at most {} days; omit it for a value that never expires", TTL_MS_MAX / (24 * 3_600 * 1_000));
    Rejection(FailureKind::BadRequest, message, 0)
}

fn refused(error: DraftError) -> Rejection {
    match error {
        DraftError::ValueTooLarge(_) | DraftError::TooManyMembers(_) => Rejection(FailureKind::TooLarge, error.to_string(), 0),
        _ => Rejection(FailureKind::BadRequest, error.to_string(), 0),
    }
}

/// The request's timeout in milliseconds, or 0 if it sets none.
pub(super) fn deadline_of(request: &Request) -> u32 {
    match request {
        Request::Put(put) => put.deadline_ms,
        Request::Remove(remove) => remove.deadline_ms,
        Request::Update(update) => update.deadline_ms,
        Request::Expire(expire) => expire.deadline_ms,
        Request::Get(get) => get.deadline_ms,
        Request::List(list) => list.deadline_ms,
        Request::Why(why) => why.deadline_ms,
        _ => 0,
    }
}

pub(super) fn deadline(now: Now, asked_ms: u32) -> u64 {
    let wait = if asked_ms == 0 { REQUEST_DEADLINE_MS } else { u64::from(asked_ms).min(REQUEST_DEADLINE_MS_MAX) };
    now.monotonic_ms + wait
}
