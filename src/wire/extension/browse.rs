//! The frames that read serial databases.

use super::{ExtensionError, ExtensionKind, decode, encode};
use crate::message::browse::{BrowseReply, BrowseRequest};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

/// Appends a request to a send buffer. The reply echoes `id`.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_browse_request(id: u64, request: &BrowseRequest, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::BrowseRequest, id, request, out)
}

/// Decodes a request. Its numbers are not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_browse_request(frame: &Frame) -> Result<BrowseRequest, ExtensionError> {
    decode(ExtensionKind::BrowseRequest, frame)
}

/// Appends the reply to request `id` to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_browse_reply(id: u64, reply: &BrowseReply, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::BrowseReply, id, reply, out)
}

/// Decodes a reply.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_browse_reply(frame: &Frame) -> Result<BrowseReply, ExtensionError> {
    decode(ExtensionKind::BrowseReply, frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::browse::{BrowseQuery, DatabaseSummary, KeySearch, KeySummary, Piece, ValuePart};
    use crate::wire::extension::tests::assert_golden;

    #[test]
    fn browse_requests_match_the_golden_file() {
        let search = KeySearch { prefix: "p".into(), cursor: 1, limit: 2 };
        let samples = [
            BrowseRequest::Databases,
            BrowseRequest::Query(3, BrowseQuery::Keys(search.clone())),
            BrowseRequest::Query(3, BrowseQuery::Queues(search)),
            BrowseRequest::Query(3, BrowseQuery::Value { name: "k".into(), from: 1, limit: 2 }),
            BrowseRequest::Continue,
        ];
        assert_golden(
            ExtensionKind::BrowseRequest,
            &samples,
            |request, out| encode_browse_request(7, request, out),
            decode_browse_request,
        );
    }

    #[test]
    fn browse_replies_match_the_golden_file() {
        let key = KeySummary { name: "k".into(), type_name: "hash".into(), length: 1, ttl_ms: Some(2) };
        let part = ValuePart { pieces: vec![Piece { bytes: "f".into(), ends_string: true, ends_element: false }], is_last: false };
        let samples = [
            BrowseReply::Databases(vec![DatabaseSummary { db: 3, keys: 1, memory_bytes: 2 }]),
            BrowseReply::Keys(vec![key.clone()], Some(9)),
            BrowseReply::Value(key, part.clone()),
            BrowseReply::Part(part),
            BrowseReply::Missing,
        ];
        assert_golden(ExtensionKind::BrowseReply, &samples, |reply, out| encode_browse_reply(7, reply, out), decode_browse_reply);
    }
}
