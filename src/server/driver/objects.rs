//! The driver's part in large objects: the collector's listings and native streams.

use super::{Driver, NATIVE, slot_key};
use crate::peer::{Event, Peer};
use crate::server::LocalClient;

impl Driver {
    /// Lists internal keys, with the step that starts loading their partition's index.
    pub(in crate::server) fn list_loading<T>(&mut self, list: impl FnOnce(&mut Peer) -> Option<T>) -> Option<T> {
        let page = list(&mut self.peer);
        if page.is_none() {
            self.step(Event::Wake);
        }
        page
    }

    /// Hands a client's connection to a stream, which counts as a request until the client is removed. Returns the client for its
    /// own requests, or `None` if other responses could interleave with its frames.
    pub(in crate::server) fn begin_stream(&mut self, client: u64) -> Option<LocalClient> {
        let state = self.clients.get_mut(slot_key(client))?;
        (state.in_flight == 0 && state.connection.queued_bytes() == 0).then(|| {
            state.in_flight = 1;
            self.frontends.client(NATIVE).acting_as(state.principal.clone())
        })
    }
}
