//! The memory of native clients' calls, from their admission until their replies are queued. Without it, all requests in a socket
//! would have started by the time that the first reply shows their size.

use super::{Driver, Phase, slot_key};
use crate::limits::{self, FREE_BUFFER_BYTES_MAX, REPLY_BYTES_PER_COST, REQUEST_COPIES};
use crate::message::changes::ChangesReply;
use crate::message::{Found, Reply};
use crate::peer::{Call, Response};
use crate::server::{Charge, Class, Ledger, NoRoom};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The charges of a client that has left end after this long, in case some call gets no response.
const ORPHAN_MS_MAX: u64 = 60_000;

/// The charges of one connection's running calls.
#[derive(Default)]
pub(super) struct Reservations {
    /// By request id. Calls mostly end in order.
    charges: VecDeque<(u64, Charge)>,
    bytes: usize,
}

/// The charges of calls whose clients have left, since those still run. Each has its end (monotonic milliseconds).
#[derive(Default)]
pub(super) struct Orphans(BTreeMap<u64, (Vec<Charge>, u64)>);

impl Orphans {
    /// `calls` maps the client's id of each running call to the peer's.
    pub(super) fn adopt(&mut self, reservations: Reservations, calls: &BTreeMap<u64, u64>, now_ms: u64) {
        for (id, charge) in reservations.charges {
            if let Some(call) = calls.get(&id) {
                self.0.entry(*call).or_insert((Vec::new(), now_ms + ORPHAN_MS_MAX)).0.push(charge);
            }
        }
    }

    pub(super) fn release(&mut self, call: u64) {
        self.0.remove(&call);
    }

    pub(super) fn sweep(&mut self, now_ms: u64) {
        self.0.retain(|_, (_, end_ms)| now_ms < *end_ms);
    }
}

impl Reservations {
    /// Ends the charges of a request. False if it has none.
    #[inline]
    pub(super) fn release(&mut self, request: u64) -> bool {
        let Some(index) = self.charges.iter().position(|(id, _)| *id == request) else { return false };
        while let Some((_, charge)) = self.charges.get(index).filter(|(id, _)| *id == request) {
            self.bytes -= charge.bytes();
            self.charges.remove(index);
        }
        true
    }
}

impl Driver {
    /// Records the memory of a call that has arrived in a frame of this size. The peer counts that of a request for changes.
    #[inline]
    pub(in crate::server) fn charge_request(&mut self, client: u64, id: u64, call: &Call, frame_bytes: usize) {
        if frame_bytes > FREE_BUFFER_BYTES_MAX && matches!(call, Call::Request(_) | Call::Transaction(_)) {
            let bytes = REQUEST_COPIES * frame_bytes;
            self.keep_charge(client, id, self.ledger.charge(Class::Requests.for_size(bytes), bytes));
        }
    }

    /// Takes the memory of a call's reply. The error is the size for [`wait_for_reply`].
    #[inline]
    pub(in crate::server) fn reserve_reply(&mut self, client: u64, id: u64, call: &Call) -> Result<(), usize> {
        let bytes = match call {
            _ if self.phase != Phase::Serving => return Ok(()),
            Call::Request(request) if let Some(bytes) = request.listing_bytes() => bytes,
            _ if let Some(cost) = self.peer.read_cost(call) => REPLY_BYTES_PER_COST * cost,
            _ => return Ok(()),
        };
        let charge = self.ledger.try_take(class_of_reply(&self.ledger, bytes), bytes).ok_or(bytes)?;
        self.keep_charge(client, id, charge);
        Ok(())
    }

    /// Keeps a charge until the request is answered.
    pub(in crate::server) fn keep_charge(&mut self, client: u64, id: u64, charge: Charge) {
        if let Some(state) = self.clients.get_mut(slot_key(client)) {
            state.reservations.bytes += charge.bytes();
            state.reservations.charges.push_back((id, charge));
        }
    }

    /// Backpressure: false while the client has too many requests or bytes in flight, or is not reading its responses.
    pub(in crate::server) fn may_read(&self, client: u64) -> bool {
        self.clients.get(slot_key(client)).is_none_or(|state| {
            let unsent = state.connection.queued_bytes();
            let reserved = state.reservations.bytes;
            // Small replies never wait for room, so without it each client gets one at a time.
            state.in_flight < limits::CLIENT_IN_FLIGHT_MAX
                && unsent < limits::CLIENT_PAUSE_BYTES
                && reserved < limits::REPLY_WINDOW_BYTES
                && (unsent + reserved == 0 || self.ledger.has_room(Class::Native, 0))
        })
    }

    /// False if the response to a read has no reservation, and must be dropped for lack of room. Its size was unknown at its start:
    /// it is a page of changes, or another peer owns its key.
    #[inline]
    pub(super) fn has_room_for(&self, unsent_bytes: usize, response: &Response) -> bool {
        let bytes = match response {
            Response::Request(Reply::Found(found)) => found.approximate_bytes(),
            // One that has written cannot be repeated.
            Response::Transaction(Ok(outcome)) if outcome.fencing_token == 0 => {
                outcome.results.iter().flat_map(|result| &result.previous).map(Found::approximate_bytes).sum()
            }
            Response::Changes(result) if let Ok(ChangesReply::Page(page)) = &**result => page.approximate_bytes(),
            _ => return true,
        };
        let bytes = unsent_bytes + bytes;
        bytes <= FREE_BUFFER_BYTES_MAX
            || self.ledger.has_room(Class::Native, 0)
            || class_of_reply(&self.ledger, bytes) != Class::Native
    }
}

/// Takes the memory of a native client's reply.
pub(in crate::server) async fn wait_for_reply(ledger: &Arc<Ledger>, bytes: usize) -> Result<Charge, NoRoom> {
    let charge = ledger.take(class_of_reply(ledger, bytes), bytes).await?;
    if charge.class() == Class::Native || class_of_reply(ledger, bytes) != Class::Native {
        return Ok(charge);
    }
    drop(charge);
    ledger.take(Class::Native, bytes).await
}

/// Small replies need not wait behind large ones. They join those in the clients' queues, so that ends at half as much again.
#[inline]
fn class_of_reply(ledger: &Ledger, bytes: usize) -> Class {
    if ledger.held(Class::Native) <= ledger.limit(Class::Native) / 2 * 3 { Class::Native.for_size(bytes) } else { Class::Native }
}
