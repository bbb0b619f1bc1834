//! The driver's part in large objects: the collector's listings and native streams.

use super::{Driver, NATIVE, slot_key};
use crate::message::{FailureKind, Found, PROTOCOL_ATTRIBUTES, RequestError};
use crate::peer::{Event, Peer};
use crate::server::LocalClient;
use crate::wire::ExtensionKind;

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

/// Adapts the result of a read to a client of an older protocol, or fails if that client would misread it.
#[inline]
pub(super) fn adapt_to_protocol(found: &mut Found, protocol: u16) -> Result<(), RequestError> {
    if protocol >= PROTOCOL_ATTRIBUTES {
        return Ok(());
    }

    if found.is_snapshot_with_attributes() {
        // That client would replace the message of a `BadRequest`.
        return Err(RequestError::new(
            FailureKind::TooLarge,
            "the key holds an S3 object, which this client cannot back up; upgrade it",
        ));
    }

    found.remove_attributes();
    if ExtensionKind::StreamRequest.is_in(protocol) {
        return Ok(());
    }

    let Some(manifest) = found.manifests().next() else { return Ok(()) };
    let message = format!(
        "the value has {} bytes, which this client cannot stream; read it over HTTP, or upgrade and use `henge get -o FILE`",
        manifest.length
    );
    Err(RequestError::new(FailureKind::TooLarge, message))
}
