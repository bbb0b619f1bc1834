//! The driver's part in large objects: the collector's listings, native streams, and the peers' HTTP addresses.

use super::{Driver, NATIVE, slot_key};
use crate::message::{Failure, FailureKind, Found};
use crate::peer::Event;
use crate::ring::{MemberId, PartitionId};
use crate::server::LocalClient;
use crate::server::address::check_http_address;
use crate::wire::{self, ExtensionKind};
use bytes::Bytes;

impl Driver {
    /// `Peer::list_internal`, with the step that starts loading the partition's index.
    pub(in crate::server) fn list_internal(&mut self, partition: PartitionId, after: &[u8]) -> Option<Vec<(Bytes, u64)>> {
        let page = self.peer.list_internal(partition, after);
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

/// The failure that replaces a large object for a client without streams, which would take the manifest for the value.
pub(super) fn refuse_manifest(found: &Found) -> Option<Failure> {
    let length = found.manifests().next()?.length;
    let message = format!(
        "the value has {length} bytes, which this client cannot stream; read it over HTTP, or upgrade and use `henge get -o FILE`"
    );
    Some(Failure::new(FailureKind::TooLarge, message))
}
