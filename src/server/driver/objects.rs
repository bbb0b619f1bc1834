//! The driver's part in large objects: the collector's listings, native streams, and the peers' HTTP addresses.

use super::{Driver, NATIVE, slot_key};
use crate::message::{Failure, FailureKind, Found, PROTOCOL_ATTRIBUTES};
use crate::peer::{Event, Peer};
use crate::ring::MemberId;
use crate::server::LocalClient;
use crate::server::address::check_http_address;
use crate::wire::{self, ExtensionKind};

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

    /// Sends this peer's HTTP address, if it has one, on a new link.
    pub(super) fn announce_http_address(&mut self, to: MemberId) {
        if let Some(address) = self.http_address.clone() {
            self.send_extension(ExtensionKind::HttpAddress, &[to], &|out| wire::encode_http_address(&address, out));
        }
    }

    /// Records a member's HTTP address for as long as its link lasts. An invalid one only costs redirects, so the link stays up.
    pub(in crate::server) fn on_http_address(&mut self, member: MemberId, address: String) {
        if let Err(reason) = check_http_address(&address) {
            tracing::warn!(%member, reason, "ignored a peer's HTTP address; set its --http-advertise");
        } else if let Some(link) = self.links.get_mut(&member) {
            link.http_address = Some(address);
        }
    }

    /// See `Objects::http_address_of_owner`.
    pub(in crate::server) fn http_address_of_owner(&self, key: &[u8]) -> Option<String> {
        let owners = self.peer.available_owners(key);
        if owners.contains(&self.me) {
            return None;
        }
        owners.iter().find_map(|owner| self.links.get(owner)?.http_address.clone())
    }
}

/// Adapts the result of a read to a client of an older protocol, or fails if that client would misread it.
#[inline]
pub(super) fn adapt_to_protocol(found: &mut Found, protocol: u16) -> Result<(), Failure> {
    if protocol >= PROTOCOL_ATTRIBUTES {
        return Ok(());
    }
    if found.is_snapshot_with_attributes() {
        // That client would replace the message of a `BadRequest`.
        return Err(Failure::new(
            FailureKind::TooLarge,
            "the key holds an S3 object, which this client cannot back up; upgrade it",
        ));
    }
    found.remove_attributes();
    let Some(manifest) = found.manifests().next().filter(|_| !ExtensionKind::StreamRequest.is_in(protocol)) else { return Ok(()) };
    let message = format!(
        "the value has {} bytes, which this client cannot stream; read it over HTTP, or upgrade and use `henge get -o FILE`",
        manifest.length
    );
    Err(Failure::new(FailureKind::TooLarge, message))
}
