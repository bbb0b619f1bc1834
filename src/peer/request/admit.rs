//! Validates, routes and starts requests.

use super::Requests;
use super::local_read::reply_from_local;
use super::locked::Locked;
use super::operation::{Caller, PendingWrite, ReadParams, ReplyTo, send_reply};
use super::ordered_delete::Order;
use super::partial_write::Inquiry;
use super::prior_read::{Extent, PriorRead};
use super::quorum::{read_quorum, write_quorum};
use super::read_mode::ReadMode;
use super::retry::WriteId;
use super::route::{Arrival, Assignment};
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::{Intent, PrepareError, WriteConcern};
use crate::limits::{
    CONTEXT_BYTES_MAX, KEY_BYTES_MAX, READ_FALLBACKS_MAX, REQUEST_DEADLINE_MS, REQUEST_DEADLINE_MS_MAX, REQUESTS_IN_FLIGHT_MAX,
    STARTUP_LINKS_MS, TTL_MS_MAX,
};
use crate::message::{
    Change, Failure, FailureKind, Lsn, PlainRead, PlainWrite, Quorum, Request, WriteExpiry, is_chunk_key, is_internal_key,
};
use crate::peer::Now;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use crate::vclock::{ExpiresAt, SignedContext};
use bytes::Bytes;

impl Requests {
    /// Starts or rejects a data request. `lookup` is the prefetched lookup of its key.
    #[inline]
    pub fn admit(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        to: ReplyTo,
        request: Request,
        lookup: LookupHint,
        locked: Option<&Locked>,
    ) {
        let admitted = match request {
            Request::Read(read) => self.admit_read(cx, replica, to, read, lookup, locked),
            Request::Write(write) => self.admit_write(cx, replica, to, write, lookup, locked),
            Request::Scan { list, delimiter, direction } => self.start_scan(cx, replica, to, &list, delimiter, direction),
            Request::Query(query) => self.start_query(cx, replica, to, *query),
            Request::Why(why) => self.check_serving(cx.cluster, replica).and_then(|()| self.start_why(cx, replica, to, &why)),
            _ => unreachable!("admin requests are handled by the peer"),
        };

        if let Err(rejection) = admitted {
            send_reply(cx, to, rejection.into(), Lsn(0));
        }
    }

    /// Rejects data requests before the cluster is formed, when this peer leaves it, and under overload.
    #[inline]
    pub(super) fn check_serving(&self, cluster: &Cluster, replica: &Replica) -> Result<(), Failure> {
        match cluster.topology() {
            None => Err(not_formed(cluster)),
            Some(_) if cluster.is_departing() => Err(departing(cluster)),
            Some(_) if self.is_overloaded(replica) => Err(self.overloaded(cluster)),
            Some(_) => Ok(()),
        }
    }

    #[cold]
    fn overloaded(&self, cluster: &Cluster) -> Failure {
        let message = format!(
            "{} is overloaded, with {} requests in flight (limit {REQUESTS_IN_FLIGHT_MAX}) or a write backlog: try again shortly",
            cluster.config().name,
            self.in_flight()
        );
        Failure::new(FailureKind::Overloaded, message)
    }

    /// The checks common to reads and writes. Returns the key's partition.
    #[inline(always)]
    pub fn admit_key(&self, cluster: &Cluster, replica: &Replica, key: &[u8], lookup: LookupHint) -> Result<PartitionId, Failure> {
        self.check_serving(cluster, replica)?;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(bad_key_length(key));
        }
        Ok(lookup.partition.unwrap_or_else(|| cluster.partition_of(key)))
    }

    /// Forwards a write, or starts it here. The caller must report a rejection.
    pub fn admit_write(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        to: ReplyTo,
        write: PlainWrite,
        lookup: LookupHint,
        locked: Option<&Locked>,
    ) -> Result<(), Failure> {
        let partition = self.admit_key(cx.cluster, replica, &write.key, lookup)?;
        cx.cluster.check_upgraded()?;
        check_requested_expiry(cx, &write)?;

        // A lock may name the coordinator. Otherwise the ring and the health of the owners decide.
        if let Some((owner, lock)) = locked.and_then(Locked::target) {
            self.forward(cx, replica, to, owner, Request::Write(write), lock);
            return Ok(());
        }
        let arrival = Arrival::of_write(cx.cluster, to, partition, &write);
        if let Assignment::Forward(owner) = self.choose_coordinator(cx, replica, arrival)? {
            self.forward(cx, replica, to, owner, Request::Write(write), None);
            return Ok(());
        }

        // This peer coordinates. A rejection below leaves nothing to undo, since only `start_write` issues dots.
        count_write(cx, &write.change);
        let id = write.retry.map(|retry| WriteId::new(retry, write.digest()));
        let inquiry = Inquiry::of(&write);
        let order = Order::of(&write);
        let has_context = !write.context.is_empty();
        let intent = Intent::of(write.change, write.expiry).map_err(PrepareError::from)?;

        let (quorum, concern) = write_concern(cx.cluster, partition, write.w, write.strict, &intent, has_context)?;
        check_replicas(cx, partition, quorum, concern)?;
        check_current_value(cx.cluster, partition, &intent, has_context)?;
        let signed = optional_context(cx.cluster, &write.key, &write.context)?;

        // A retry is never refused for lack of room: it issues no new dots, and its first attempt may already have taken effect.
        let first_attempt = match write.retry.zip(id) {
            Some((retry, id)) => self.dedup_lookup(cx, replica, retry, id)?,
            None => None,
        };
        if let Some(retry) = write.retry.filter(|_| first_attempt.is_none()) {
            self.claim_early_retry(cx, &retry);
        }
        if first_attempt.is_none() {
            cx.cluster.check_links()?;
            check_memory(cx.cluster, replica, partition, &write.key, write.expiry, &intent)?;
            self.check_room_for_chunk(cx.cluster, &write.key, &intent)?;
        }

        // The coordinator's clock turns a TTL into a time, so that the value expires at the same time on every replica.
        let expires_at = expiry_time(cx, write.expiry, &intent)?;

        // The grant of its lock can replace the read of a majority that precedes a change of expiry.
        let mut has_read = needs_majority(&intent)
            && !has_context
            && locked.is_some_and(|locked| confirms_majority(cx, replica, locked, partition, &write.key, lookup));
        mutant!(ExpiryTrustsLock, has_read = needs_majority(&intent) && locked.is_some());

        let pending = PendingWrite {
            partition,
            key: write.key,
            intent,
            signed,
            quorum,
            concern,
            expires_at,
            kept: write.expiry.kept(),
            last_writer_wins: write.last_writer_wins && !has_context,
            inquiry,
            is_type_checked: write.is_type_checked,
            order,
            id,
            caught_up: has_read.then_some((Extent::WholeKey, PriorRead::Majority)),
            reported: None,
            first_attempt,
        };

        // No Redis command uses the context of a receipt.
        let wants_context = write.wants_context && locked.is_none();
        let caller = Caller { to, deadline_ms: deadline(cx.now, write.deadline_ms), wants_context, resumed: None };
        self.start_write(cx, replica, caller, pending, lookup);
        Ok(())
    }

    /// Rejects a new chunk of a large value while uploads wait for the chunks of evicted objects to be deleted.
    #[inline]
    fn check_room_for_chunk(&self, cluster: &Cluster, key: &[u8], intent: &Intent) -> Result<(), Failure> {
        if self.defers_chunks && is_chunk_key(key) && !intent.only_removes() { Err(awaits_lease(cluster)) } else { Ok(()) }
    }

    /// Forwards a read, or starts it here. The caller must report a rejection.
    #[inline(always)]
    pub fn admit_read(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        to: ReplyTo,
        read: PlainRead,
        lookup: LookupHint,
        locked: Option<&Locked>,
    ) -> Result<(), Failure> {
        let partition = self.admit_key(cx.cluster, replica, &read.key, lookup)?;
        let is_local = cx.cluster.is_owner(partition) && cx.cluster.is_fit_to_coordinate();

        if let Some((owner, lock)) = locked.and_then(Locked::target) {
            self.forward(cx, replica, to, owner, Request::Read(read), lock);
            return Ok(());
        }
        if !is_local {
            let arrival = Arrival::of_read(cx.cluster, to, partition, read.r);
            if let Assignment::Forward(owner) = self.choose_coordinator(cx, replica, arrival)? {
                self.forward(cx, replica, to, owner, Request::Read(read), None);
                return Ok(());
            }
        }

        // The sender is hedging, or has yet to hear of this clock. It then asks another owner, or coordinates the read itself.
        let leaves_to_sender =
            unless_mutant!(WrongClockAnswersForward, cx.cluster.has_wrong_clock() && matches!(to, ReplyTo::Peer(..)), false);
        if leaves_to_sender {
            check_clock(cx, "tell whether the key has expired")?;
        }

        cx.stats.counts_mut().gets += 1;
        let deadline_ms = deadline(cx.now, read.deadline_ms);
        let mut params = read_params(cx, to, read, partition, deadline_ms)?;
        if matches!(params.mode, ReadMode::Snapshot { .. }) {
            cx.stats.count_backup_read();
        } else if is_internal_key(&params.key) && !is_chunk_key(&params.key) {
            // A continuous backup polls the journals and the libraries.
            cx.stats.count_backup_read();
        } else {
            self.recent_reads.on_read(&params.key, |key| self.eviction_policy.covers(key));
        }

        if is_local && let Some(locked) = locked {
            params.precedes_write = true;
            let is_confirmed = params.must_see.is_none() && locked.confirms(cx, replica, partition, &params.key, params.r, lookup);
            if is_confirmed && reply_from_local(cx, replica, &params, lookup) {
                return Ok(());
            }
        }
        self.read(cx, replica, params, lookup);
        Ok(())
    }
}

/// Validates a read that this peer coordinates.
#[inline(always)]
pub(super) fn read_params(
    cx: &mut Cx<'_>,
    to: ReplyTo,
    read: PlainRead,
    partition: PartitionId,
    deadline_ms: u64,
) -> Result<ReadParams, Failure> {
    let r = read_quorum(cx.cluster.route(partition), read.r)?;
    check_read_quorum(cx, partition, r)?;
    let (mode, path) = ReadMode::of(read.part).map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?;
    let must_see = optional_context(cx.cluster, &read.key, &read.session)?.filter(|signed| !signed.live.is_empty());

    Ok(ReadParams {
        id: cx.next_operation_id(),
        to,
        deadline_ms,
        partition,
        key: read.key,
        r,
        is_strict: false,
        must_see: must_see.map(|signed| Box::new(signed.live)),
        path,
        last_writer_wins: read.last_writer_wins,
        wants_context: read.wants_context,
        precedes_write: false,
        mode,
    })
}

/// Rejects an expiry that no coordinator should get, or that this peer's clock may have made wrong.
#[inline]
fn check_requested_expiry(cx: &Cx<'_>, write: &PlainWrite) -> Result<(), Failure> {
    // A counter's TTL hides only earlier amounts, so the increment would outlive a time in the past.
    if matches!(write.change, Change::Increment { .. }) && matches!(write.expiry, WriteExpiry::At(_) | WriteExpiry::Inherited(_)) {
        return Err(Failure::new(FailureKind::BadRequest, "an increment cannot expire at a fixed time; give it a TTL"));
    }

    // A frontend may have computed the time from a skewed clock, and one that is an hour behind would delete the key. Frontends
    // send no retries, which cannot be refused here because they may have been applied.
    if matches!(write.change, Change::Expire) && write.expiry.is_set() && write.retry.is_none() {
        check_clock(cx, "set an expiry")?;
    }
    Ok(())
}

#[inline]
fn count_write(cx: &mut Cx<'_>, change: &Change) {
    let counts = cx.stats.counts_mut();
    match change {
        Change::Put(_) => counts.puts += 1,
        Change::Delete { .. } => counts.removes += 1,
        _ => counts.updates += 1,
    }
}

/// True for a change of expiry: replicas reclaim a value unless one of a majority of the owners has its extension.
#[inline]
fn needs_majority(intent: &Intent) -> bool {
    mutant!(DeadlineOnMinority, return false);
    matches!(intent, Intent::Expire { .. })
}

/// The W that applies to a write, which may exceed the requested one, and the acks that it therefore needs.
#[inline(always)]
fn write_concern(
    cluster: &Cluster,
    partition: PartitionId,
    mut quorum: Quorum,
    mut strict: bool,
    intent: &Intent,
    has_context: bool,
) -> Result<(Quorum, WriteConcern), Failure> {
    let route = cluster.route(partition);
    if needs_majority(intent) {
        strict = true;
        if write_quorum(route, quorum)? <= cluster.owners_of(partition).len() / 2 {
            quorum = Quorum::Default;
        }
    }

    // Only owners hold the versions that a delete without a context must supersede.
    let needs_owners = !has_context && intent.removes();
    Ok((quorum, WriteConcern { w: write_quorum(route, quorum)?, strict, needs_owners }))
}

/// Rejects a write that lacks a quorum. During a ring change it needs one among both the old and the new owners.
#[inline(always)]
fn check_replicas(cx: &Cx<'_>, partition: PartitionId, quorum: Quorum, concern: WriteConcern) -> Result<(), Failure> {
    let route = cx.cluster.route(partition);
    check_write_quorum(cx, partition, route.owners(), concern)?;
    if let Some(owners) = route.joint_owners() {
        check_write_quorum(cx, partition, owners, WriteConcern { w: quorum.capped_size(owners.len()), ..concern })?;
    }
    Ok(())
}

/// Rejects a write that depends on the key's current value, if this peer is a fallback node and so has no replica of it.
#[inline]
fn check_current_value(cluster: &Cluster, partition: PartitionId, intent: &Intent, has_context: bool) -> Result<(), Failure> {
    let is_expiry = matches!(intent, Intent::Expire { .. });
    if !cluster.is_holder(partition) && (!has_context || is_expiry) && intent.needs_view() {
        let message = "no owner of the key is reachable, and changing an expiry, or a path without a context, requires the \
             current value: try again when an owner is up, or write the whole key";
        return Err(Failure::new(FailureKind::Unavailable, message));
    }
    Ok(())
}

/// True if the grant of a lock shows that this peer has the same state of the key as a majority of its owners.
fn confirms_majority(
    cx: &Cx<'_>,
    replica: &mut Replica,
    locked: &Locked,
    partition: PartitionId,
    key: &Bytes,
    lookup: LookupHint,
) -> bool {
    let majority = cx.cluster.route(partition).owners().len() / 2 + 1;
    locked.confirms(cx, replica, partition, key, majority, lookup)
}

#[cold]
fn awaits_lease(cluster: &Cluster) -> Failure {
    let name = &cluster.config().name;
    let message =
        format!("the disk of {name} has no room for large values until earlier ones have outlived --object-lease: try later");
    Failure::new(FailureKind::Overloaded, message)
}

/// Rejects a write that adds a key or an expiry entry while memory is low.
fn check_memory(
    cluster: &Cluster,
    replica: &Replica,
    partition: PartitionId,
    key: &Bytes,
    expiry: WriteExpiry,
    intent: &Intent,
) -> Result<(), Failure> {
    let store = replica.store();
    if !store.is_short_of_memory() || intent.only_removes() {
        return Ok(());
    }

    let is_new_key = !matches!(intent, Intent::Expire { .. }) && store.needs_memory_for(partition, key);
    if !is_new_key && (!expiry.is_set() || store.expires(partition, key)) {
        return Ok(());
    }

    let advice = if store.has_oversized_partition() {
        "one partition has reached its size limit; remove keys, or spread them over more {hash tags}"
    } else {
        "start it with a larger --memory, or remove keys (expired keys are freed after 90 s)"
    };
    let message = format!(
        "{} has no memory left for {}: {advice}. Reads, deletes and updates of existing keys still work",
        cluster.config().name,
        if is_new_key { "new keys" } else { "new expiries" }
    );
    Err(Failure::new(FailureKind::OutOfMemory, message))
}

/// The time at which the values of a write expire.
#[inline(always)]
fn expiry_time(cx: &Cx<'_>, expiry: WriteExpiry, intent: &Intent) -> Result<ExpiresAt, Failure> {
    let is_increment = matches!(intent, Intent::Increment { .. });
    let expires_at = resolve_expiry(cx, requested_expiry(cx, expiry, is_increment))?;
    mutant!(
        AbsoluteExpiryLate,
        if !matches!(intent, Intent::Expire { .. }) && matches!(expiry, WriteExpiry::At(_)) {
            return Ok(ExpiresAt::at(expires_at.to_stored() + 1));
        }
    );
    Ok(expires_at)
}

/// An expiry that is kept may have been set to the longest TTL by a faster clock, which is no reason to refuse the write.
#[inline]
fn requested_expiry(cx: &Cx<'_>, expiry: WriteExpiry, is_increment: bool) -> WriteExpiry {
    match (expiry, expiry.without_read(is_increment)) {
        (WriteExpiry::AsRead(_), WriteExpiry::At(at_ms) | WriteExpiry::Inherited(at_ms)) => {
            WriteExpiry::At(at_ms.min(cx.now.wall_ms.saturating_add(TTL_MS_MAX)))
        }
        (_, requested) => requested,
    }
}

/// Converts an expiry to a time. Rejects one that is too far away.
#[inline]
fn resolve_expiry(cx: &Cx<'_>, expiry: WriteExpiry) -> Result<ExpiresAt, Failure> {
    let expires_at = match expiry {
        WriteExpiry::Unset | WriteExpiry::AsRead(_) => return Ok(ExpiresAt::NEVER),
        WriteExpiry::After(ttl_ms) if ttl_ms > TTL_MS_MAX => return Err(PrepareError::TtlTooLong.into()),
        WriteExpiry::After(ttl_ms) => ExpiresAt::at(cx.now.wall_ms.saturating_add(ttl_ms)),
        WriteExpiry::At(time_ms) | WriteExpiry::Inherited(time_ms) => ExpiresAt::from_stored(time_ms),
        WriteExpiry::Clear => ExpiresAt::NEVER,
    };

    // A skewed coordinator could expire values early on every replica, and cannot tell which values have already expired and must
    // not get a new expiry.
    check_clock(cx, "set an expiry")?;
    if expires_at.exceeds_ttl(TTL_MS_MAX, cx.now.wall_ms) { Err(PrepareError::TtlTooLong.into()) } else { Ok(expires_at) }
}

pub(super) fn check_clock(cx: &Cx<'_>, action: &str) -> Result<(), Failure> {
    let Some(skew) = cx.cluster.clock_skew_warning(cx.now) else { return Ok(()) };
    let message = format!("{} cannot {action}: {skew}. Correct its clock, or use another peer", cx.cluster.config().name);
    Err(Failure::new(FailureKind::Unavailable, message))
}

/// Rejects a read if fewer than R replicas are reachable. Fallback nodes count towards R when a value is found.
#[inline]
fn check_read_quorum(cx: &Cx<'_>, partition: PartitionId, r: usize) -> Result<(), Failure> {
    let cluster = cx.cluster;
    let owners = cx.cluster.owners_of(partition);
    let live = cluster.count_live(owners);
    if live >= r {
        return Ok(());
    }
    if live + cluster.live_fallbacks(partition).take(READ_FALLBACKS_MAX).count() < r {
        return Err(too_few_replicas(cluster, live, r, "R", owners));
    }
    check_first_links(cx, owners, r)
}

/// Rejects the use of fallback nodes just after startup, while the missing owners are probably up and about to link.
#[cold]
fn check_first_links(cx: &Cx<'_>, owners: &[MemberId], needed: usize) -> Result<(), Failure> {
    mutant!(SloppyAtStartup, return Ok(()));
    let expected = owners.iter().filter(|owner| cx.cluster.is_live(**owner) || cx.cluster.expects_first_link(**owner));
    if cx.stats.uptime_ms(cx.now) >= STARTUP_LINKS_MS || expected.count() < needed {
        return Ok(());
    }

    let message = format!(
        "{} has just started and is still connecting to the key's owners: nothing was done; try again, or try another peer",
        cx.cluster.config().name
    );
    Err(Failure::new(FailureKind::Unavailable, message))
}

/// Rejects a write if fewer than W eligible replicas are reachable.
#[inline]
fn check_write_quorum(cx: &Cx<'_>, partition: PartitionId, owners: &[MemberId], concern: WriteConcern) -> Result<(), Failure> {
    let cluster = cx.cluster;
    let WriteConcern { w, strict, needs_owners } = concern;
    let live = cluster.count_live(owners);
    if live >= w {
        return Ok(());
    }

    let preference_list = cluster.preference_list(partition);
    // A fallback node counts once, even if it holds hints for several owners.
    let eligible = live + preference_list.stand_ins.len().min(owners.len() - live);
    if eligible >= w && !strict && !needs_owners {
        return check_first_links(cx, owners, w);
    }

    if needs_owners && eligible >= w && !strict {
        let down = preference_list.down.iter().map(|owner| cluster.name_of(*owner)).collect::<Vec<_>>().join(", ");
        let message = format!(
            "a delete without a context needs {w} owners of the key, and {live} can be reached (down: {down}): nothing was \
             done; read the key first and delete with the returned context, or wait until they are back"
        );
        return Err(Failure::new(FailureKind::Unavailable, message));
    }
    Err(too_few_replicas(cluster, live, w, "W", owners))
}

pub(super) fn too_few_replicas(cluster: &Cluster, live: usize, needed: usize, name: &str, owners: &[MemberId]) -> Failure {
    let down = owners.iter().filter(|owner| !cluster.is_live(**owner)).map(|owner| cluster.name_of(*owner)).collect::<Vec<_>>();
    let message = format!(
        "{live} of the key's {} owners can be reached, and {name}={needed} are needed (down: {}): nothing was done; bring them \
         back or try again later",
        owners.len(),
        down.join(", ")
    );
    Failure::new(FailureKind::Unavailable, message)
}

#[inline]
fn optional_context(cluster: &Cluster, key: &[u8], context: &[u8]) -> Result<Option<Box<SignedContext>>, Failure> {
    if context.is_empty() { Ok(None) } else { verify_context(cluster, key, context).map(Some) }
}

fn verify_context(cluster: &Cluster, key: &[u8], context: &[u8]) -> Result<Box<SignedContext>, Failure> {
    if context.len() > CONTEXT_BYTES_MAX {
        let message = format!("a context must be at most {CONTEXT_BYTES_MAX} bytes, got {}", context.len());
        return Err(Failure::new(FailureKind::TooLarge, message));
    }
    match SignedContext::verify(context, &cluster.signing_keys(), key) {
        Ok(signed) => Ok(Box::new(signed)),
        Err(error) => Err(Failure::new(FailureKind::BadContext, error.to_string())),
    }
}

pub(in crate::peer) fn not_formed(cluster: &Cluster) -> Failure {
    let message = format!("{} belongs to no cluster yet: {}", cluster.config().name, cluster.advice_without_cluster());
    Failure::new(FailureKind::NotFormed, message)
}

#[cold]
fn bad_key_length(key: &[u8]) -> Failure {
    let message = format!("a key must be 1 to {KEY_BYTES_MAX} bytes, got {}", key.len());
    Failure::new(if key.is_empty() { FailureKind::BadRequest } else { FailureKind::TooLarge }, message)
}

pub(in crate::peer) fn deadline(now: Now, requested_ms: u32) -> u64 {
    let wait = if requested_ms == 0 { REQUEST_DEADLINE_MS } else { u64::from(requested_ms).min(REQUEST_DEADLINE_MS_MAX) };
    now.monotonic_ms + wait
}

/// A leaver's links close when the change ends, so it must have no request in flight by then.
#[cold]
fn departing(cluster: &Cluster) -> Failure {
    let message = format!("{} is leaving or has left the cluster; nothing was done; try another peer", cluster.config().name);
    Failure::new(FailureKind::Unavailable, message).retry_after(0)
}

#[cold]
pub(in crate::peer) fn unconfirmed(cluster: &Cluster) -> Failure {
    let message = format!(
        "{} was rebuilt, and too few members have confirmed its ring; nothing was done; try another peer",
        cluster.config().name
    );
    Failure::new(FailureKind::Unavailable, message)
}
