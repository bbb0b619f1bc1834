//! Tells native clients while this peer has stepped back, since they choose a coordinator for each request themselves.

use super::Driver;
use crate::server::metrics::slot_key;
use crate::wire;

impl Driver {
    /// Starts or ends the notices to a client.
    pub(in crate::server) fn set_step_back_notices(&mut self, client: u64, are_wanted: bool) {
        let Some(state) = self.clients.get_mut(slot_key(client)) else { return };
        let is_new = !std::mem::replace(&mut state.wants_step_back_notices, are_wanted) && are_wanted;
        if is_new && self.has_stepped_back && state.connection.queue(|out| wire::encode_slow(true, out)) {
            self.unflushed.push(state.connection.clone());
            self.signals.request_flush();
        }
    }

    /// Tells those clients and the frontends if the peer has stepped back or returned.
    #[inline]
    pub(super) fn announce_step_back(&mut self) {
        let has_stepped_back = self.peer.slowness().is_some();
        if std::mem::replace(&mut self.has_stepped_back, has_stepped_back) == has_stepped_back {
            return;
        }

        self.frontends.set_stepped_back(has_stepped_back);
        for state in self.clients.values().filter(|state| state.wants_step_back_notices) {
            if state.connection.queue(|out| wire::encode_slow(has_stepped_back, out)) {
                self.unflushed.push(state.connection.clone());
            }
        }
    }
}
