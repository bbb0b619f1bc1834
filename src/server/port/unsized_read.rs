//! Reads of keys that this peer may not own, and pages of changes. Their size shows only in their response, so the port keeps a copy
//! of each call. If the ledger has no room for a large response when it arrives, or its caller has none later, the port drops it, and
//! treats the call as if the driver had handed it back.

use super::{Admitted, Completion, ReadGate, SlotProgress, State, Work};
use crate::limits::{FREE_BUFFER_BYTES_MAX, REPLY_BYTES_PER_COST};
use crate::message::changes::{ChangesReply, ChangesRequest};
use crate::message::values::BriefReply;
use crate::message::{Found, Request};
use crate::peer::{Call, Response};
use crate::server::ledger::{Class, Ledger};
use bytes::Bytes;
use slotmap::DefaultKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

/// Callers ask for a dropped value at once, unless they have gone. So few costs are forgotten at this limit.
const DROPPED_VALUES_MAX: usize = 4_096;

/// The copy of a read.
#[derive(Debug)]
pub(super) struct UnsizedRead {
    frontend: &'static str,
    call: Call,
}

/// The cost of each value that has been dropped from the response to several reads, by key.
#[derive(Default, Debug)]
pub(super) struct DroppedValues(BTreeMap<Bytes, u32>);

impl UnsizedRead {
    /// `None` unless the work is a frontend's read.
    pub(super) fn of(frontend: &'static str, work: &Work) -> Option<Box<UnsizedRead>> {
        let Work::Call(call) = work else { return None };
        let call = match &**call {
            Call::Reads(keys) => Call::Reads(keys.clone()),
            Call::Request(request @ Request::Read(_)) => Call::Request(request.clone()),
            Call::Transaction(transaction) if transaction.is_read_only() => Call::Transaction(transaction.clone()),
            // Reserved memory must not be held through a wait for a change.
            Call::Changes(request) => Call::Changes(Box::new(ChangesRequest { wait_ms: 0, ..(**request).clone() })),
            _ => return None,
        };
        Some(Box::new(UnsizedRead { frontend, call }))
    }
}

impl DroppedValues {
    /// The cost of work that reads a dropped value again. It must wait for room, or it would fetch the value in vain once more.
    #[inline]
    pub(super) fn take_cost(&mut self, work: &Work) -> Option<u32> {
        match work {
            Work::Call(call)
                if !self.0.is_empty()
                    && let Call::Reads(keys) = &**call
                    && keys.len() == 1 =>
            {
                self.0.remove(&keys[0])
            }
            _ => None,
        }
    }

    /// `unfit_cost` is present if the response's large values have no room. Those of several reads are then left out. For any other
    /// call, the cost is returned, and the whole call must be repeated.
    fn drop_values(&mut self, read: &UnsizedRead, response: &mut Response, unfit_cost: Option<u32>) -> Option<u32> {
        let (Call::Reads(keys), Response::Values(replies)) = (&read.call, response) else { return unfit_cost };
        if keys.len() == 1 {
            return unfit_cost;
        }

        for (key, reply) in keys.iter().zip(replies) {
            if let Some(cost) = reply.reserved_cost().filter(|_| unfit_cost.is_some()) {
                *reply = BriefReply::Large { key: key.clone(), cost: Some(cost) };
            }
            // The peer drops values too, while it collects the response.
            if let BriefReply::Large { cost: Some(cost), .. } = reply {
                self.insert(key, *cost);
            }
        }
        None
    }

    fn insert(&mut self, key: &[u8], cost: u32) {
        if self.0.len() >= DROPPED_VALUES_MAX {
            self.0.clear();
        }
        self.0.insert(Bytes::copy_from_slice(key), cost);
    }
}

impl Completion {
    #[inline]
    pub(super) fn is_of_changes(&self) -> bool {
        matches!(self, Completion::Response(response) if matches!(**response, Response::Changes(_)))
    }

    /// True for a charge, and for a response that is large enough to need one.
    #[inline]
    pub(super) fn takes_memory(&self) -> bool {
        match self {
            Completion::Response(response) => cost_of_response(response).is_some(),
            completion => matches!(completion, Completion::Charged(_)),
        }
    }
}

impl State {
    /// Runs on the core's thread, since the relay may be too busy to keep up with the links.
    pub(super) fn charge_unsized(&mut self, id: u64, completion: &mut Completion, ledger: &Arc<Ledger>) {
        let key = self.key_of(id);
        let Some(slot) = self.slots.get_mut(key) else { return };
        let Completion::Response(response) = completion else {
            // This peer owns the key, and has reserved the read.
            slot.copy = None;
            return;
        };
        let Some(read) = slot.copy.take() else { return };

        let cost = cost_of_response(response);
        slot.charge = cost.and_then(|cost| ledger.try_take(Class::Forwarded, REPLY_BYTES_PER_COST * cost as usize)).map(Box::new);
        match self.dropped.drop_values(&read, response, cost.filter(|_| slot.charge.is_none())) {
            Some(cost) => *completion = Completion::Deferred(large_read(read.frontend, Work::Call(Box::new(read.call)), cost)),
            None => slot.copy = slot.charge.is_some().then_some(read),
        }
    }

    /// Drops the large values of a response that its caller is about to take, unless the gate has room for them.
    pub(super) fn fit_response(&mut self, key: DefaultKey, gate: &dyn ReadGate, waker: &Waker) {
        let slot = &mut self.slots[key];
        let SlotProgress::Done(Completion::Response(response)) = &mut slot.progress else { return };
        let Some(read) = slot.copy.take() else { return };

        let unfit_cost =
            cost_of_response(response).filter(|cost| !gate.keeps_response(REPLY_BYTES_PER_COST * *cost as usize, waker));
        slot.charge = None;
        if let Some(cost) = self.dropped.drop_values(&read, response, unfit_cost) {
            slot.progress = SlotProgress::Deferred(large_read(read.frontend, Work::Call(Box::new(read.call)), cost));
        }
    }
}

/// A frontend's call that has turned out to be a large read.
pub(super) fn large_read(frontend: &'static str, work: Work, cost: u32) -> Box<Admitted> {
    let work = if let Work::Call(call) = work { Work::LargeRead(call, cost) } else { work };
    // It gets its id when it is admitted.
    Box::new(Admitted { id: 0, frontend, work })
}

/// The cost of a response's large values, if it has any.
fn cost_of_response(response: &Response) -> Option<u32> {
    match response {
        Response::Values(replies) => replies.iter().filter_map(BriefReply::reserved_cost).reduce(u32::saturating_add),
        Response::Request(reply) => reply.reserved_cost(),
        Response::Transaction(Ok(outcome)) => {
            let values = outcome.results.iter().flat_map(|result| &result.previous);
            values.filter_map(Found::reserved_cost).reduce(u32::saturating_add)
        }
        Response::Changes(result) if let Ok(ChangesReply::Page(page)) = &**result => Some(page.approximate_bytes())
            .filter(|bytes| *bytes > FREE_BUFFER_BYTES_MAX)
            .map(|bytes| (bytes / REPLY_BYTES_PER_COST) as u32),
        _ => None,
    }
}
