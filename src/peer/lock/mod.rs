//! Advisory locks, which order the Redis writes to a key while its owners respond. `src/peer/lock/README.md` has the design.
//!
//! The key's first owner serves its lock from memory (`server`). The peer that takes a command holds the lock (`claim`) from before
//! its majority read until its write has a majority, so each holder sees the writes of all earlier ones. No command waits for
//! a server or a holder that is unresponsive: it is told that it may lack the lock, and runs as a transaction.

mod bridging;
mod claim;
mod claims;
mod cohorts;
mod delegation;
mod digest_queries;
mod handover;
mod renewal;
mod restart;
mod server;
#[cfg(test)]
mod tests;
mod unsent;

pub(super) use delegation::choose_coordinator;

use super::cluster::Cluster;
use super::cluster::health::Criterion;
use super::env::Cx;
use super::outgoing::UpdateId;
use super::replica::Replica;
use super::request::Requests;
use super::request::forward::arrived_late;
use super::request::locked::Locked;
use super::request::operation::send_uncounted;
use super::{Effect, Origin, Response};
use crate::broken::mutant;
use crate::limits::{CLOCK_AHEAD_MS_MAX, LOCK_LEAK_MS, LOCK_TICK_MS, LOCK_WAIT_MS_MAX, SILENCE_MS};
use crate::message::lock::{Acquire, Grant, LockId, LockMessage, LockMode, LockNeed, LockRequest};
use crate::message::{Failure, FailureKind, Lsn, OperationId, Reply, TransactionRequest};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use bytes::Bytes;
use claim::{Claim, PendingCall, is_worth_waiting_for};
use claims::Claims;
use cohorts::Cohorts;
use handover::Handovers;
use restart::{awaits_first_links, is_relieved};
use server::{Granted, LockServer, Progress};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use unsent::Unsent;

/// Waiters are notified this often that their queue is moving, so that a long queue is not mistaken for a stalled one.
const PROGRESS_TICKS: u64 = 1_000 / LOCK_TICK_MS;

/// This peer's part in locks, as their server and as their holder.
#[derive(Debug)]
pub(super) struct Locks {
    server: LockServer,
    unsent: Unsent,
    handovers: Handovers,
    claims: Claims,
    /// The number of claims that began in this batch.
    new_claims: usize,
    /// Claims that wait for no further lock, and their cohorts.
    granted: Vec<(LockId, u64)>,
    cohorts: Cohorts,
    /// The updates that may start at the end of this batch.
    pub update_grants: Vec<UpdateGrant>,
    /// The transactions that may start at the end of this batch.
    pub transaction_grants: Vec<LockId>,
    /// The claims that wait for this peer's first links, and so have no servers yet.
    unlinked: Vec<LockId>,
    /// The claims that have left their queues for a new bridge, and ask again at the next tick.
    withdrawn: Vec<LockId>,
    /// Claims from before the current epoch, which may have the servers of an earlier one.
    earlier_epochs: BTreeSet<OperationId>,
    /// The number of ticks so far. Waits are counted in these, so that a pause of this peer does not end them.
    ticks: u64,
    /// Monotonic milliseconds; `None` while there is nothing to check.
    next_tick_ms: Option<u64>,
    /// True once this peer has served or requested a lock.
    is_used: bool,
    unordered_commands: u64,
}

/// The end of an update's wait for its lock.
#[derive(Debug)]
pub(super) struct UpdateGrant {
    pub update: UpdateId,
    pub partition: PartitionId,
    /// Another owner, and its digest of the key.
    pub digest: Option<(MemberId, u64)>,
    /// False if a fault may let another peer write at the same time.
    pub is_ordered: bool,
}

impl Locks {
    pub fn new() -> Locks {
        Locks {
            server: LockServer::default(),
            unsent: Unsent::default(),
            handovers: Handovers::default(),
            claims: Claims::new(),
            new_claims: 0,
            granted: Vec::new(),
            cohorts: Cohorts::default(),
            update_grants: Vec::new(),
            transaction_grants: Vec::new(),
            unlinked: Vec::new(),
            withdrawn: Vec::new(),
            earlier_epochs: BTreeSet::new(),
            ticks: 0,
            next_tick_ms: None,
            is_used: false,
            unordered_commands: 0,
        }
    }

    /// The number of commands that ran without the certainty of a lock.
    pub fn unordered_commands(&self) -> u64 {
        self.unordered_commands
    }

    /// The number of locks that this peer serves, holds or waits for.
    pub fn len(&self) -> usize {
        self.server.len() + self.claims.len()
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.next_tick_ms.into_iter().chain(self.cohorts.next_wake()).min()
    }

    /// The number of locks that this peer holds or waits for.
    #[inline]
    pub fn claims(&self) -> usize {
        self.claims.len()
    }

    /// Requests locks for a frontend, which releases them itself.
    pub fn acquire(&mut self, cx: &mut Cx<'_>, from: Origin, request: &LockRequest) {
        // The driver has logged the call under this id.
        cx.next_operation_id();

        let claim = Claim::new(cx.health(), &request.keys, request.mode, self.unsent.current_ping(), self.ticks);
        self.add_claim(
            cx,
            request.id,
            Claim { waiting: Some(PendingCall::Locked(from)), work_ms_left: request.work_ms_max, ..claim },
        );
    }

    /// Requests the shared locks of a transaction's keys.
    pub fn acquire_for_transaction(&mut self, cx: &Cx<'_>, transaction: &TransactionRequest, need: LockNeed) -> LockId {
        let id = self.claims.next_own_id();
        let keys: SmallVec<Bytes, 2> = transaction.keys().cloned().collect();

        let claim = Claim::new(cx.health(), &keys, LockMode::Shared, self.unsent.current_ping(), self.ticks);
        self.add_claim(cx, id, Claim { waiting: Some(PendingCall::Transaction), is_counted: need == LockNeed::Order, ..claim });
        id
    }

    /// Requests the lock of an update's key. If the update `reads` first, the grant may confirm that read.
    #[inline]
    pub fn acquire_for_update(&mut self, cx: &Cx<'_>, update: UpdateId, key: &Bytes, reads: bool) -> LockId {
        let id = self.claims.next_own_id();
        let waiting = Some(PendingCall::Update(update, reads.then(|| key.clone())));
        self.add_claim(cx, id, Claim { waiting, ..self.exclusive_claim(cx, key) });
        id
    }

    #[inline]
    fn exclusive_claim(&self, cx: &Cx<'_>, key: &Bytes) -> Claim {
        Claim::new(cx.health(), std::slice::from_ref(key), LockMode::Exclusive, self.unsent.current_ping(), self.ticks)
    }

    #[inline]
    fn add_claim(&mut self, cx: &Cx<'_>, id: LockId, mut claim: Claim) {
        if awaits_first_links(cx, claim.partition) {
            claim.servers.clear();
            self.claims.insert(OperationId(id.0), claim);
            self.unlinked.push(id);
            return;
        }

        self.claims.insert(OperationId(id.0), claim);
        self.new_claims += 1;
        self.ask_next_server(cx.cluster, id, None);
    }

    /// Asks a claim's next server or, after the last, lets its call continue.
    #[inline]
    fn ask_next_server(&mut self, cluster: &Cluster, id: LockId, mut digest: Option<(MemberId, u64)>) {
        let Some(claim) = self.claims.get_mut(&OperationId(id.0)) else { return };
        let Some(server) = claim.servers.get(claim.asked).copied() else {
            // An earlier server may coordinate the write, so it needs the clock of the last.
            for earlier in claim.servers.iter().rev().skip(1).filter(|server| **server != cluster.me()) {
                self.unsent.message_to(*earlier);
            }
            claim.missing_grants = 0;
            mutant!(DigestBeforeGrant, digest = digest.or(claim.digest));
            claim.digest = digest;
            self.granted.push((id, claim.cohort));
            return;
        };

        claim.asked += 1;
        claim.missing_grants = claim.names.len();
        for name in &claim.names {
            let acquire = Acquire { id, name: *name, mode: claim.mode_at(server), digest_of: claim.digest_key(cluster) };
            if server == cluster.me() {
                self.server.acquire(server, acquire);
            } else {
                self.unsent.message_to(server).acquires.push(acquire);
            }
        }
    }

    #[inline]
    fn on_grant(&mut self, cluster: &Cluster, from: MemberId, Grant { id, digest, is_forced }: Grant) {
        let Some(claim) = self.claims.get_mut(&OperationId(id.0)) else { return };
        let digest = digest.map(|digest| (from, digest));
        if claim.pending_server() != Some(from) {
            if claim.has_queried {
                claim.digest = digest;
            }
            return;
        }

        claim.is_ordered &= !is_forced || claim.optional_servers.contains(&from);
        claim.missing_grants -= 1;
        if claim.missing_grants == 0 {
            self.ask_next_server(cluster, id, digest);
        }
    }

    /// Releases a lock under which this many commands have run. A call that still waits for it fails.
    #[inline]
    pub fn unlock(&mut self, cx: &mut Cx<'_>, id: LockId, commands: u32) {
        let Some(claim) = self.claims.remove(&OperationId(id.0)) else { return };
        self.release(cx.cluster, id, &claim);

        match claim.waiting {
            Some(PendingCall::Locked(to)) => {
                cx.outbox.push(Effect::Respond { to, response: Response::Locked { is_ordered: false }, after: Lsn(0) });
            }
            // These have been cancelled too.
            Some(PendingCall::Update(..) | PendingCall::Transaction) => {}
            Some(PendingCall::Handover(to, _)) => {
                self.handovers.end_wait(cx, id);
                // After any other failure, the sender would try again.
                let failure = Failure::new(FailureKind::Unknown, "the command was cancelled. It may or may not take effect");
                send_uncounted(cx, to, Reply::Failed(failure), Lsn(0));
            }
            None if claim.is_ordered || !claim.is_counted => {}
            None => self.unordered_commands += u64::from(commands),
        }
    }

    /// Leaves the queues of all servers that a claim has asked.
    #[inline]
    fn release(&mut self, cluster: &Cluster, id: LockId, claim: &Claim) {
        for server in &claim.servers[..claim.asked] {
            for name in &claim.names {
                if *server == cluster.me() {
                    self.server.release(*server, id, *name);
                } else {
                    self.unsent.message_to(*server).releases.push((id, *name));
                }
            }
        }
    }

    /// Fails the calls that still wait. After a very long pause, a write that ran now would replace those of the meantime.
    pub fn cancel_waiting(&mut self, cx: &mut Cx<'_>) {
        let waiting = self.claims.iter().filter(|(_, claim)| claim.waiting.is_some());
        let ids: Vec<LockId> = waiting.map(|(id, _)| LockId(id.0)).collect();
        for id in ids {
            self.unlock(cx, id, 0);
        }
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, requests: &mut Requests, from: MemberId, mut message: LockMessage) {
        mutant!(LockWithoutClock, message.time = Default::default());
        if !cx.clock.observe(message.time, cx.now.wall_ms, CLOCK_AHEAD_MS_MAX) {
            // A write from here may get an older timestamp than those of earlier holders.
            for grant in &mut message.grants {
                grant.is_forced = true;
            }
        }

        if message.ping != 0 {
            self.unsent.message_to(from).pong = message.ping;
        }
        self.cohorts.on_pong(from, message.pong);

        for acquire in message.acquires {
            self.server.acquire(from, acquire);
        }
        for (id, name) in message.releases {
            self.server.release(from, id, name);
        }
        for (id, key) in message.digest_queries {
            self.server.granted.push(Granted { member: from, id, digest_of: Some(key), is_forced: false });
        }

        for operation in message.extensions {
            requests.extend_forward(cx, from, operation);
        }
        for id in message.advanced {
            self.on_advanced(cx.health(), id);
        }

        for grant in message.grants {
            self.on_grant(cx.cluster, from, grant);
        }
    }

    /// Called when a link opens or closes. Both ends drop the locks that they had from each other.
    pub fn on_link_change(&mut self, cluster: &Cluster, member: MemberId) {
        self.server.forget(member);
        self.unsent.forget(member);
        self.handovers.forget(member);
        self.cohorts.on_pong(member, u64::MAX);

        let affected = self.claims.iter().filter(|(_, claim)| claim.servers.contains(&member));
        let ids: Vec<OperationId> = affected.map(|(id, _)| id).collect();
        for id in ids {
            self.lose_server(cluster, id, member);
        }
        self.send_clock(cluster, member);
    }

    fn lose_server(&mut self, cluster: &Cluster, id: OperationId, server: MemberId) {
        let Some(claim) = self.claims.get_mut(&id).filter(|claim| claim.optional_servers.contains(&server)) else {
            self.give_up(cluster, id);
            return;
        };

        let was_awaited = claim.pending_server() == Some(server);
        claim.asked -= usize::from(claim.servers[..claim.asked].contains(&server));
        claim.servers.retain(|other| *other != server);
        claim.bridge.take_if(|bridge| *bridge == server);
        if was_awaited {
            self.ask_next_server(cluster, LockId(id.0), None);
        }
    }

    /// A member that takes over as server must not be behind the timestamps of earlier holders.
    fn send_clock(&mut self, cluster: &Cluster, member: MemberId) {
        mutant!(LockServerClockStale, return);
        if self.is_used && cluster.has_link(member) {
            self.unsent.message_to(member);
        }
    }

    /// Lets a claim continue without the locks that it lacks. It keeps its places, so that later claims wait for it.
    fn give_up(&mut self, cluster: &Cluster, id: OperationId) {
        if let Some(claim) = self.claims.get_mut(&id) {
            claim.is_ordered = false;
            claim.servers.truncate(claim.asked);
            self.ask_next_server(cluster, LockId(id.0), None);
        }
    }

    /// `is_proposing` tells whether transactions of a partition wait for this peer's rounds.
    pub fn on_wake(&mut self, cx: &mut Cx<'_>, is_proposing: impl Fn(PartitionId) -> bool) {
        if self.next_tick_ms.take_if(|due_ms| *due_ms <= cx.now.monotonic_ms).is_none() {
            return;
        }

        self.ticks += 1;
        self.move_turns_to_bridges(cx);
        self.renew_working_holders(cx.health(), is_proposing);

        // A renewal is passed on at once, because waiters have little patience while an owner is down.
        let mut reported = Progress::Renewed;
        if self.ticks.is_multiple_of(PROGRESS_TICKS) {
            self.extend_handovers(cx);
            reported = Progress::Released;
        }
        mutant!(
            RenewalReportedLate,
            if reported == Progress::Renewed {
                return self.check_waits(cx, 1);
            }
        );

        for (member, id) in self.server.take_advanced(reported) {
            if member == cx.cluster.me() {
                self.on_advanced(cx.health(), id)
            } else {
                self.unsent.message_to(member).advanced.push(id)
            }
        }
        self.check_waits(cx, 1);
    }

    /// Ends the waits that a fault has made pointless. `elapsed` is the number of ticks since the last check.
    pub fn check_waits(&mut self, cx: &mut Cx<'_>, elapsed: u64) {
        let cluster = cx.cluster;
        self.server.tick(elapsed, |member| !is_worth_waiting_for(cx.health(), member, Criterion::Responsive));

        let mut overdue = Vec::new();
        let mut leaked = Vec::new();
        for (id, claim) in self.claims.iter() {
            let ticks = self.ticks - claim.since_tick;
            // With an owner down or stalled, the holder may be waiting for its deadline.
            let may_delay =
                |owner: &MemberId| !is_relieved(cluster, *owner) && !is_worth_waiting_for(cx.health(), *owner, Criterion::Writable);
            let is_degraded = || cluster.owners_of(claim.partition).iter().any(may_delay);
            let is_overdue = || ticks > LOCK_WAIT_MS_MAX / LOCK_TICK_MS || (ticks > SILENCE_MS / LOCK_TICK_MS && is_degraded());
            match claim.pending_server() {
                Some(server) if is_worth_waiting_for(cx.health(), server, Criterion::Responsive) && !is_overdue() => {}
                Some(_) => overdue.push(id),
                None if claim.waiting.is_none() && ticks > LOCK_LEAK_MS / LOCK_TICK_MS => leaked.push(LockId(id.0)),
                None => {}
            }
        }

        for id in overdue {
            self.give_up(cluster, id);
        }
        for id in leaked {
            self.unlock(cx, id, 0);
        }
    }

    /// Delivers the grants of this batch, sends its messages, and continues the calls that have their locks.
    #[inline]
    pub fn finish_batch(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, requests: &mut Requests) {
        while let Some(id) = cx.outgoing.ended_locks.pop_durable(replica.store().durable()) {
            self.unlock(cx, id, 1);
        }

        if !self.unlinked.is_empty() {
            self.resume_unlinked(cx);
        }
        while !self.server.granted.is_empty() {
            self.deliver_grants(cx.cluster, replica);
        }

        // Open the cohort before the flush, which sends its pings and advances the ping number.
        if std::mem::take(&mut self.new_claims) > 1 {
            let pinged = self.unsent.ping_servers();
            self.query_digests(cx.cluster, &pinged);
            self.cohorts.open(self.unsent.current_ping(), pinged, cx.now.monotonic_ms);
        }
        self.unsent.flush(cx);

        for (id, cohort) in self.granted.drain(..) {
            self.cohorts.push(cohort, id);
        }
        self.cohorts.close(cx.now.monotonic_ms);
        if !self.cohorts.ready.is_empty() {
            self.run_ready(cx, replica, requests);
        }

        if self.next_tick_ms.is_none() && self.len() > 0 {
            self.next_tick_ms = Some(cx.now.monotonic_ms + LOCK_TICK_MS);
            self.is_used = true;
        }
    }

    fn deliver_grants(&mut self, cluster: &Cluster, replica: &mut Replica) {
        let mut all = std::mem::take(&mut self.server.granted);
        let mut lookups = Vec::new().into_iter();
        if all.iter().any(|granted| granted.digest_of.is_some()) {
            let keys = all.iter().filter_map(|granted| granted.digest_of.as_deref());
            lookups =
                replica.store().prefetch(keys.map(|key| Some((cluster.partition_to_serve(key).ok()?, key, false)))).into_iter();
        }

        for Granted { member, id, digest_of, is_forced } in all.drain(..) {
            let digest = digest_of.and_then(|key| {
                let lookup = lookups.next()?;
                replica.digest_at(cluster, lookup.partition?, &key, lookup)
            });
            if member == cluster.me() {
                self.on_grant(cluster, member, Grant { id, digest, is_forced });
            } else {
                self.unsent.message_to(member).grants.push(Grant { id, digest, is_forced });
            }
        }

        // Reuse the buffer, unless the loop has produced new grants.
        if self.server.granted.is_empty() {
            self.server.granted = all;
        }
    }

    fn run_ready(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, requests: &mut Requests) {
        self.update_grants.reserve(self.cohorts.ready.len());
        for id in self.cohorts.ready.drain(..) {
            // The claim may have been released meanwhile, or its call may have continued already.
            let Some(claim) = self.claims.get_mut(&OperationId(id.0)) else { continue };
            let Some(pending) = claim.waiting.take() else { continue };
            let Claim { partition, digest, is_ordered, .. } = *claim;
            // The grant may have waited in a socket while its server passed the lock on.
            let is_ordered = is_ordered && !cx.interruptions.has_outage_since(cx.now.monotonic_ms);

            match pending {
                PendingCall::Locked(to) => {
                    cx.outbox.push(Effect::Respond { to, response: Response::Locked { is_ordered }, after: Lsn(0) });
                }
                PendingCall::Transaction => self.transaction_grants.push(id),
                PendingCall::Update(update, _) => self.update_grants.push(UpdateGrant { update, partition, digest, is_ordered }),
                PendingCall::Handover(to, request) => {
                    let mut must_return = !is_ordered;
                    mutant!(HeldUpHandoverRuns, must_return = false);
                    mutant!(LateHandoverRuns, must_return = false);
                    if let Some(kind) = self.handovers.end_wait(cx, id) {
                        send_uncounted(cx, to, Reply::Failed(arrived_late(cx.cluster, kind)), Lsn(0));
                    } else if must_return {
                        // Its sender then asks for the lock itself, and can run a transaction.
                        let failure =
                            Failure::new(FailureKind::Unavailable, "the key's lock is not available; nothing was written");
                        send_uncounted(cx, to, Reply::Failed(failure), Lsn(0));
                    } else {
                        let locked = Locked { coordinator: choose_coordinator(cx, partition), digest };
                        requests.admit(cx, replica, to, *request, LookupHint::default(), Some(&locked));
                    }
                }
            }
        }
    }

    /// Called before a new configuration takes effect. Claims keep their servers, and hold up the next phase.
    pub fn end_epoch(&mut self, cluster: &Cluster) {
        for member in cluster.links().keys() {
            self.send_clock(cluster, *member);
        }
        self.earlier_epochs = self.claims.iter().map(|(id, _)| id).collect();
    }

    pub fn has_claims_of_earlier_epochs(&mut self) -> bool {
        mutant!(LockOutlivesEpoch, return false);
        self.earlier_epochs.retain(|id| self.claims.get(id).is_some());
        !self.earlier_epochs.is_empty()
    }
}
