//! The frames for the change feed.

use super::{ExtensionError, ExtensionKind, check_elements, decode, decode_body, encode, encode_body};
use crate::message::changes::{ChangesRequest, ChangesResult, FeedMessage};
use crate::wire::{Frame, WireError};
use bytes::{Bytes, BytesMut};

/// Appends a request to a send buffer. The reply echoes `id`.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_changes_request(id: u64, request: &ChangesRequest, out: &mut BytesMut) -> Result<(), WireError> {
    let ChangesRequest { from_now, takes_partial_resets, takes_snapshots, partition_of, .. } = request;
    let kind = ExtensionKind::ChangesRequest;
    if *takes_snapshots || partition_of.is_some() {
        encode_body(kind, id, &(request, from_now, takes_partial_resets, takes_snapshots, partition_of), out)
    } else if *from_now || *takes_partial_resets {
        encode_body(kind, id, &(request, from_now, takes_partial_resets), out)
    } else {
        encode(kind, id, request, out)
    }
}

/// Decodes a request. Its fields are not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_changes_request(frame: &Frame) -> Result<ChangesRequest, ExtensionError> {
    #[derive(serde::Deserialize)]
    struct Body(
        ChangesRequest,
        #[serde(default)] bool,
        #[serde(default)] bool,
        #[serde(default)] bool,
        #[serde(default)] Option<Bytes>,
    );

    check_elements(ExtensionKind::ChangesRequest, frame)?;
    let Body(request, from_now, takes_partial_resets, takes_snapshots, partition_of) =
        decode_body(ExtensionKind::ChangesRequest, frame)?;
    Ok(ChangesRequest { from_now, takes_partial_resets, takes_snapshots, partition_of, ..request })
}

/// Appends the reply to request `id` to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_changes_reply(id: u64, reply: &ChangesResult, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::ChangesReply, id, reply, out)
}

/// Decodes a reply.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_changes_reply(frame: &Frame) -> Result<ChangesResult, ExtensionError> {
    decode(ExtensionKind::ChangesReply, frame)
}

/// Appends a message between a coordinator and an owner to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_feed(message: &FeedMessage, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Feed, 0, message, out)
}

/// Decodes such a message.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_feed(frame: &Frame) -> Result<FeedMessage, ExtensionError> {
    decode(ExtensionKind::Feed, frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::changes::{
        Answer, ChangesPage, ChangesReply, Difference, Listed, PartialReset, PartitionQuestion, Question, ReplicaView, Subject,
    };
    use crate::message::{Failure, FailureKind, Found, OperationId, Value};
    use crate::ring::PartitionId;
    use crate::wire::extension::tests::assert_golden;

    #[test]
    fn requests_for_changes_match_the_golden_file() {
        let request = |subject| ChangesRequest {
            subject,
            cursor: "c".into(),
            limit: 2,
            wait_ms: 3,
            refresh: vec!["k".into()],
            last_writer_wins: true,
            from_now: false,
            takes_partial_resets: false,
            takes_snapshots: false,
            partition_of: None,
        };
        let [of_key, of_prefix] = [Subject::Key("k".into()), Subject::Prefix("k".into())].map(request);
        let samples = [of_key, of_prefix.clone(), ChangesRequest { takes_partial_resets: true, ..of_prefix }];
        let encode = |request: &_, out: &mut _| encode_changes_request(7, request, out);
        assert_golden(ExtensionKind::ChangesRequest, &samples, encode, decode_changes_request);
    }

    #[test]
    fn pages_of_changes_match_the_golden_file() {
        let found = Found {
            value: Some(Value::Bytes("v".into())),
            conflicts: Vec::new(),
            hidden: 0,
            context: "x".into(),
            answered: 2,
            agreed: 2,
            dots: Default::default(),
            stood_in: 0,
            expiry_ms: 9,
        };
        let events = vec![("a".into(), Some(found)), ("b".into(), None)];
        let samples = [
            Ok(ChangesReply::Page(ChangesPage { events, cursor: "c".into(), as_of_ms: Some(4), time_ms: 5 })),
            Ok(ChangesReply::Gone),
            Err(Failure::new(FailureKind::Unavailable, "m")),
            Ok(ChangesReply::PartialReset { reset: PartialReset { partitions: vec![5], partition_count: 8 }, cursor: "c".into() }),
        ];
        assert_golden(
            ExtensionKind::ChangesReply,
            &samples,
            |reply, out| encode_changes_reply(7, reply, out),
            decode_changes_reply,
        );
    }

    #[test]
    fn messages_of_the_feed_match_the_golden_file() {
        let (operation, subject) = (OperationId(1), Subject::Prefix("p".into()));
        let asked = PartitionQuestion {
            partition: PartitionId(2),
            fingerprints: [3].into(),
            listed: Listed::UpTo("p1".into()),
            delivered: vec!["p0".into()],
        };
        let question = Question {
            operation,
            subject: subject.clone(),
            time_ms: 5,
            recent_ms: Some(4),
            limit: 6,
            wants_notice: true,
            partitions: vec![asked],
        };
        let answer = |bookmark| {
            let difference = Some(Difference { keys: vec![("p2".into(), 9)], listed: Listed::All, bookmark });
            let view = ReplicaView { fingerprint: 7, delivered: vec![8], difference };
            FeedMessage::Answer(Answer { operation, partitions: vec![(PartitionId(2), Some(view)), (PartitionId(3), None)] })
        };

        let samples = [FeedMessage::Question(question), answer(None), FeedMessage::Notice(subject), answer(Some(10))];
        assert_golden(ExtensionKind::Feed, &samples, encode_feed, decode_feed);
    }
}
