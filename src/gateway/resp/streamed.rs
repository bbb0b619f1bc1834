//! Sends a reply that contains large objects. Their data is read only as the client receives it, so the queued replies of a deep
//! pipeline hold nothing but manifests.

use super::buffer::ChunkedBuffer;
use super::encoding::{Protocol, put_length};
use super::frontend::Stats;
use crate::message::Failure;
use crate::ops::redis::{ErrorCode, Response};
use crate::server::{LocalClient, ObjectStream};
use std::task::{Context, Poll, ready};

/// The unencoded rest of one reply. The default is none.
#[derive(Default)]
pub(super) struct StreamedReply {
    current: Option<Bulk>,
    /// The elements after `current`, last first.
    elements: Vec<Response>,
    /// The size of `elements` in memory.
    bytes: usize,
    protocol: Protocol,
}

/// An object that is being encoded as a bulk string.
struct Bulk {
    data: ObjectStream,
    /// The length, until it is sent with the first piece. Before that, a failure can still become an error reply.
    header: Option<usize>,
}

impl StreamedReply {
    pub(super) fn start(response: Response, protocol: Protocol, out: &mut ChunkedBuffer) -> StreamedReply {
        let mut reply = StreamedReply { protocol, ..StreamedReply::default() };
        reply.expand(response, out);
        reply
    }

    /// Makes a response the next to be encoded. Of an array, it encodes the header at once.
    fn expand(&mut self, response: Response, out: &mut ChunkedBuffer) {
        let elements = match response {
            Response::Array(elements) => {
                put_length(out, b'*', elements.len());
                elements
            }
            single => vec![single],
        };
        self.bytes += elements.iter().map(Response::bytes).sum::<usize>();
        self.elements.extend(elements.into_iter().rev());
    }

    pub(super) fn is_active(&self) -> bool {
        self.current.is_some() || !self.elements.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The elements that have not been started.
    pub(super) fn waiting(&self) -> &[Response] {
        &self.elements
    }

    /// Encodes one more piece or element. After a failure the reply cannot be completed.
    pub(super) fn poll(
        &mut self,
        client: &LocalClient,
        stats: &Stats,
        out: &mut ChunkedBuffer,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Failure>> {
        match &mut self.current {
            None => self.start_element(client, out),
            Some(bulk) => match (ready!(bulk.data.poll_next(context)).transpose(), bulk.header.take()) {
                (Ok(piece), header) => {
                    if let Some(length) = header {
                        put_length(out, b'$', length);
                    }
                    out.put_slice(piece.as_deref().unwrap_or(b"\r\n"));
                    if piece.is_none() {
                        self.current = None;
                    }
                }
                (Err(failure), Some(_)) => {
                    let error = unreadable(failure);
                    stats.errors.count(&error);
                    error.write(self.protocol, out);
                    self.current = None;
                }
                (Err(failure), None) => return Poll::Ready(Err(failure)),
            },
        }

        if !self.is_active() {
            // Frees the array.
            *self = StreamedReply::default();
        }
        Poll::Ready(Ok(()))
    }

    fn start_element(&mut self, client: &LocalClient, out: &mut ChunkedBuffer) {
        let Some(element) = self.elements.pop() else { return };
        self.bytes -= element.bytes();
        match element {
            Response::Object(manifest, range) => {
                let header = Some((range.end - range.start) as usize);
                self.current = Some(Bulk { data: client.objects().download(*manifest, range), header });
            }
            array if array.has_object() => self.expand(array, out),
            other => other.write(self.protocol, out),
        }
    }
}

/// Codes other than `UNKNOWN` promise that nothing was done, but the command may be a GETDEL.
fn unreadable(failure: Failure) -> Response {
    ErrorCode::Unknown.reply(format!("the command ran, but the value in its reply cannot be read: {}", failure.message))
}
