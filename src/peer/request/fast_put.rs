//! Fast path for puts: a plain value written at an owner while all members are live. The general path in `admit` and `write`
//! gives the same result.

use super::admit::{deadline, digest};
use super::operation::{Machine, Operation, ReplyTo};
use super::write::remembered;
use crate::coordinator::{Demand, Plan, Write, quorum_size};
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{Body, Naming, Position, Put, Request};
use crate::peer::{Now, Origin, Peer};
use crate::storage::Whereabouts;
use crate::vclock::{Dots, Kind};
use smallvec::smallvec;

impl Peer {
    /// Applies a put locally and replicates it to the other owners. Returns false, with no effect, if the request needs the general
    /// path: for example, it is not a put, has a context or TTL, or is a retry; a member is down; or the key holds more than one
    /// plain version. `found` is the prefetched lookup, if any.
    pub(in crate::peer) fn try_fast_put(&mut self, now: Now, from: Origin, request: &Request, found: Whereabouts) -> bool {
        let Request::Put(put) = request else { return false };
        let Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms: 0, wants_context: false } = put else {
            return false;
        };
        let (kind, value) = match body {
            Body::Bytes(bytes) => (Kind::Bytes, bytes),
            Body::Typed(typed) => (Kind::Typed, typed.as_packed()),
            Body::Json(_) => return false,
        };
        let is_usual = context.is_empty() && (1..=KEY_BYTES_MAX).contains(&key.len()) && value.len() <= VALUE_BYTES_MAX;
        if !is_usual || !self.replica.has_no_backpressure() || self.is_overloaded() || !self.cluster.are_all_live() {
            return false;
        }
        if retry.is_some_and(|retry| retry.first.is_some() || self.requests.retries.get(retry.session, retry.number).is_some()) {
            return false;
        }
        let partition = found.partition.unwrap_or_else(|| self.cluster.partition_of(key));
        // With W = 1 the write would complete before it reaches the other owners.
        let Ok(w @ 2..) = quorum_size(*w, self.cluster.owners_of(partition).len(), "W") else { return false };
        if !self.cluster.is_owner(partition) || self.outgoing.loopback().has_write_of(partition, key) {
            return false;
        }
        let store = self.replica.store_mut();
        if !store.ensure_loaded(partition) || !store.can_mint(partition, 1) {
            return false;
        }
        let Some(held) = store.plain_held(partition, key, found).filter(|_| store.can_put_plain()) else { return false };
        self.stats.counts_mut().puts += 1;
        let time = self.clock.issue(now.wall_ms);
        let deadline_ms = deadline(now, *deadline_ms);
        let mut note = retry.map(|retry| self.new_dedup_entry(retry, digest(request)));
        if let Some(note) = &mut note {
            (note.count, note.wall_ms, note.covered) = (1, now.wall_ms, held.dot.into_iter().collect());
        }
        let store = self.replica.store_mut();
        let (dot, entry, position) = store.put_plain(partition, (key, &held), (kind, value), time, note.as_mut());
        let after = store.promise(position);
        if let Some(note) = &note {
            self.requests.retries.insert(now.monotonic_ms, note.session, note.number, remembered(note, deadline_ms));
        }
        let plan = Plan {
            key: key.clone(),
            entry,
            naming: Naming::Rest,
            dots: smallvec![dot],
            covered: held.dot.into_iter().collect(),
            shown: None,
        };
        let mut write = Write::new(plan, self.cluster.owners_of(partition), Demand { w, strict: *strict, needs_owners: false });
        let (id, complete) = (self.next_operation_id(), self.replica.counts_as_complete(partition));
        // Sent together with the other writes of this batch.
        write.send_to_others(self.cluster.me(), id, self.outgoing.effects());
        if after == Position(0) {
            write.count(self.cluster.me(), self.sync_mode(), complete);
        } else {
            self.acknowledge(self.cluster.me(), id, (Dots::new(), complete), (after, false));
        }
        let machine = Machine::Write { write, removal: None };
        self.begin(now, id, Operation { to: ReplyTo::Client(from), deadline_ms, machine, retry: None, wants_context: false });
        true
    }
}
