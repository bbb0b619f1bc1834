//! The memory of native clients' calls, from their admission until their replies are queued. Without it, all requests in a socket
//! would have started by the time that the first reply shows their size.

use super::{Driver, Phase, slot_key};
use crate::limits::{
    self, FREE_BUFFER_BYTES_MAX, REPLY_BYTES_PER_COST, REQUEST_COPIES, SMALL_BUFFER_BYTES_MAX, scan_working_bytes,
};
use crate::message::changes::ChangesReply;
use crate::message::{Found, Reply, Request};
use crate::peer::{Call, Response};
use crate::server::{Charge, Class};
use std::collections::VecDeque;

/// The charges of one connection's running calls.
#[derive(Default)]
pub(super) struct Reservations {
    /// By request id. Calls mostly end in order.
    charges: VecDeque<(u64, Charge)>,
    bytes: usize,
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

    /// Takes the memory of a call's reply. The error is what the call must wait for.
    #[inline]
    pub(in crate::server) fn reserve_reply(&mut self, client: u64, id: u64, call: &Call) -> Result<(), (Class, usize)> {
        let (class, bytes) = match call {
            _ if self.phase != Phase::Serving => return Ok(()),
            Call::Request(Request::Scan { list, .. }) => (Class::Native, scan_working_bytes(list.limit as usize)),
            _ if let Some(cost) = self.peer.read_cost(call) => {
                let bytes = REPLY_BYTES_PER_COST * cost;
                (Class::Native.for_size(bytes), bytes)
            }
            _ => return Ok(()),
        };
        let charge = self.ledger.try_take(class, bytes).ok_or((class, bytes))?;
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
            Response::Changes(result) if let Ok(ChangesReply::Page(page)) = &**result => {
                let events = page.events.iter().map(|(key, found)| key.len() + found.as_ref().map_or(0, Found::approximate_bytes));
                page.cursor.len() + events.sum::<usize>()
            }
            _ => return true,
        };
        unsent_bytes + bytes <= SMALL_BUFFER_BYTES_MAX || self.ledger.has_room(Class::Native, 0)
    }
}
