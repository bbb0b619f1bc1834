//! The way back from the peer to the ports: the address of each response, and the completions that wait for the next flush.

use super::ledger::{Charge, Ledger};
use super::port::{Admitted, Completion, Port};
use super::requester::BatchRequesters;
use crate::abandonment::SharedRequester;
use crate::peer::{Origin, Response};
use std::sync::Arc;

/// The index of the port that gets a response which is not for a native client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Recipient(pub u8);

/// Client IDs from this one on are recipients. No connection gets one, since its low half is an index into a small table.
const FIRST_CLIENT_ID: u64 = u64::MAX << 16;
/// The large reads of all ports together take about 1/n of the memory.
const LARGE_READS_SHARE: usize = 64;

impl Recipient {
    #[inline]
    pub(super) fn origin(self, request: u64) -> Origin {
        Origin { client: FIRST_CLIENT_ID + u64::from(self.0), request }
    }

    #[inline]
    pub(super) fn of(origin: Origin) -> Option<Recipient> {
        if origin.client == Origin::OBJECTS_CLIENT {
            return Some(Recipient(0));
        }
        u8::try_from(origin.client.checked_sub(FIRST_CLIENT_ID)?).ok().map(Recipient)
    }
}

/// The ports, of which the first is that of the core's thread, and what has yet to be handed to them.
pub(super) struct Completions {
    ports: Vec<Outlet>,
    ledger: Arc<Ledger>,
    /// The clients that wait for the writes of the driver's pending batch.
    pub(super) requesters: BatchRequesters<Origin>,
}

struct Outlet {
    port: Arc<Port>,
    /// By call id.
    unsent: Vec<(u64, Completion)>,
}

impl Completions {
    pub(super) fn new(ports: impl IntoIterator<Item = Arc<Port>>, ledger: Arc<Ledger>) -> Completions {
        let ports = Vec::from_iter(ports.into_iter().map(|port| Outlet { port, unsent: Vec::new() }));
        for Outlet { port, .. } in &ports {
            port.limit_large_reads(ledger.memory_bytes() / LARGE_READS_SHARE / ports.len());
        }
        Completions { ports, ledger, requesters: BatchRequesters::default() }
    }

    /// See [`Port::take_requester`].
    #[inline]
    pub(super) fn take_requester(&self, from: Origin) -> Option<SharedRequester> {
        let Recipient(port) = Recipient::of(from)?;
        self.ports[usize::from(port)].port.take_requester(from.request)
    }

    pub(super) fn own_port(&self) -> &Arc<Port> {
        &self.ports[0].port
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = &Arc<Port>> {
        self.ports.iter().map(|outlet| &outlet.port)
    }

    /// Moves out of `response`, which must not be used afterwards.
    #[inline]
    pub(super) fn push(&mut self, Recipient(port): Recipient, request: u64, response: &mut Response) {
        let completion = Completion::Response(Box::new(std::mem::replace(response, Response::Locked { is_ordered: false })));
        self.ports[usize::from(port)].unsent.push((request, completion));
    }

    /// Tells a call's port that only this many of its requests are still running.
    pub(super) fn push_partial(&mut self, to: Origin, running: usize) {
        if let Some(Recipient(port)) = Recipient::of(to) {
            self.ports[usize::from(port)].unsent.push((to.request, Completion::Partial(running)));
        }
    }

    /// Lets a call's port keep a charge until the caller has taken the response.
    pub(super) fn push_charge(&mut self, Recipient(port): Recipient, request: u64, charge: Charge) {
        self.ports[usize::from(port)].unsent.push((request, Completion::Charged(Box::new(charge))));
    }

    /// Returns a call that has not begun to its port.
    pub(super) fn push_deferred(&mut self, Recipient(port): Recipient, call: Admitted) {
        // The requesters of a batch are taken in order. The call gets its own again when it is queued.
        self.ports[usize::from(port)].port.take_requester(call.id);
        self.ports[usize::from(port)].unsent.push((call.id, Completion::Deferred(Box::new(call))));
    }

    /// Hands each port its completions.
    pub(super) fn flush(&mut self) {
        for Outlet { port, unsent } in self.ports.iter_mut().filter(|outlet| !outlet.unsent.is_empty()) {
            port.charge_unsized(unsent, &self.ledger);
            port.complete(unsent);
        }
    }

    /// Ends the calls of all ports.
    pub(super) fn fail_all(&mut self) {
        self.flush();
        for port in self.ports() {
            port.fail_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recipients_and_the_object_layer_have_their_client_ids() {
        for recipient in [0, 255].map(Recipient) {
            assert_eq!(Recipient::of(recipient.origin(7)), Some(recipient));
        }
        let of_client = |client| Recipient::of(Origin { client, request: 0 });
        assert_eq!([Origin::OBJECTS_CLIENT, u64::MAX, u64::MAX << 32 | 9].map(of_client), [Some(Recipient(0)), None, None]);
    }
}
