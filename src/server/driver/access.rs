//! The driver's part in access control: replication of the token table, and the audit log.

use super::Driver;
use crate::auth::{Action, TokenSync};
use crate::link::SendQueues;
use crate::message::Failure;
use crate::ring::MemberId;
use crate::server::access::Principal;
use crate::wire::{self};

impl Driver {
    /// Authorizes a request that is not for data, and logs a denied attempt to change members or tokens.
    pub(in crate::server) fn authorize_management(
        &mut self,
        principal: &Principal,
        address: &str,
        action: Action<'_>,
    ) -> Result<(), Failure> {
        principal.authorize(action).inspect_err(|failure| {
            if action != Action::Status && self.should_log(&failure.message) {
                tracing::warn!(by = %principal.name(), %address, "{}", failure.message);
            }
        })
    }

    /// Handles a replication message received on a link.
    pub(in crate::server) fn on_token_sync(&mut self, from: MemberId, message: &TokenSync) {
        if let (TokenSync::Stored(digest), Some(link)) = (message, self.links.get_mut(&from)) {
            link.stored_tokens = *digest;
        }
        if let Some(response) = self.tokens.update(|table, _| table.receive(message)) {
            self.send_token_sync(vec![from], &response);
        }
    }

    /// Sends the table to all linked members, after a change at this peer.
    pub(in crate::server) fn broadcast_tokens(&mut self) {
        self.send_token_sync(self.links.keys().copied().collect(), &TokenSync::Table(self.tokens.table().clone()));
    }

    pub(in crate::server) fn announce_stored_tokens(&mut self) {
        self.send_token_sync(self.links.keys().copied().collect(), &TokenSync::Stored(self.tokens.stored_digest()));
    }

    /// Starts the exchange on a new link.
    pub(super) fn offer_tokens(&mut self, to: MemberId) {
        if let Some(offer) = self.tokens.table().offer(self.tokens.stored_digest()) {
            self.send_token_sync(vec![to], &offer);
        }
    }

    /// The digest that this peer and each linked member last reported as stored.
    pub(in crate::server) fn stored_token_digests(&self) -> Vec<(MemberId, u64)> {
        let linked = self.links.iter().map(|(member, link)| (*member, link.stored_tokens));
        linked.chain([(self.me, self.tokens.stored_digest())]).collect()
    }

    fn send_token_sync(&mut self, to: Vec<MemberId>, message: &TokenSync) {
        self.queue_frame(&to, |out| wire::encode_token_sync(message, out));
        self.signals.request_flush();
    }
}
