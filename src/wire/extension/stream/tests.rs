//! Golden bytes, and the incremental reading of data frames.

use super::*;
use crate::message::{Attempt, Condition, FailureKind, Value};
use crate::ring::MemberId;
use crate::vclock::Generation;
use crate::wire::extension::tests::{assert_golden, frame};

#[test]
fn requests_match_the_golden_file() {
    let upload = UploadRequest {
        operation: KeyOperation::new("k").when(Condition::Absent),
        content_type: "a/b".into(),
        expiry: Expiry::After(5),
        context: "c".into(),
        length: Some(6),
        w: Quorum::Exactly(2),
        strict: true,
        deadline_ms: 9,
    };
    let download = DownloadRequest { object: Some(object_id()), range: 3..4, deadline_ms: 9, ..DownloadRequest::new("k") };
    let samples = [
        StreamRequest::Upload(Box::new(upload)),
        StreamRequest::End(Some(8)),
        StreamRequest::Download(Box::new(download)),
        StreamRequest::Usage,
    ];
    assert_golden(
        ExtensionKind::StreamRequest,
        &samples,
        |request, out| encode_stream_request(7, request, out),
        decode_stream_request,
    );
}

#[test]
fn replies_match_the_golden_file() {
    let (value, (conflicts, context, dots)) = (Some(Value::Bytes("v".into())), Default::default());
    let found = Box::new(Found { value, conflicts, hidden: 0, context, answered: 2, agreed: 1, dots, stood_in: 0, expiry_ms: 0 });
    let manifest = Manifest { length: 9, checksum: 8, content_type: "a/b".into(), ..Manifest::empty(object_id(), 4, 2) };
    let coordinator = Attempt { member: MemberId(1), generation: Generation(2) };
    let (acks, dots, covered, context, stood_in) = Default::default();
    let samples = [
        StreamReply::Ready,
        StreamReply::Written(Box::new(Receipt { coordinator, acks, dots, covered, context, stood_in })),
        StreamReply::Transacted(TransactionOutcome {
            results: Vec::new(),
            failed_condition: None,
            fencing_token: 3,
            is_abridged: false,
        }),
        StreamReply::Sending(found.clone(), manifest),
        StreamReply::Found(found),
        StreamReply::Missing(Missing { context: "c".into(), answered: 2 }),
        StreamReply::End,
        StreamReply::Usage(ObjectUsage { objects: 1, stored_bytes: 2, uploading_bytes: 3, pending_bytes: 4, reclaimed_bytes: 5 }),
        StreamReply::Failed(Failure::new(FailureKind::TooLarge, "no")),
    ];
    assert_golden(ExtensionKind::StreamReply, &samples, |reply, out| encode_stream_reply(7, reply, out), decode_stream_reply);
}

#[test]
fn data_matches_the_golden_file() {
    assert_golden(
        ExtensionKind::StreamData,
        &[Bytes::from("data")],
        |data, out| encode_stream_data(7, data, out),
        |frame| Ok(decode_stream_data(frame).unwrap()),
    );
}

#[test]
fn only_the_complete_header_of_a_data_frame_is_taken() {
    let take = |bytes: &[u8]| {
        let mut buffer = BytesMut::from(bytes);
        (take_stream_data_header(&mut buffer), bytes.len() - buffer.len())
    };
    let data = frame(|out| encode_stream_data(7, b"data", out));
    assert_eq!(take(&data.bytes()[..HEADER_BYTES]), (Some(4), HEADER_BYTES));
    assert_eq!(take(&data.bytes()[..HEADER_BYTES - 1]), (None, 0));
    for (offset, what) in [(3, "a short length"), (4, "another kind"), (16, "a body")] {
        let mut bytes = data.bytes().to_vec();
        bytes[offset] = 1;
        assert_eq!(take(&bytes), (None, 0), "{what}");
    }
}

fn object_id() -> ObjectId {
    rmp_serde::from_slice(b"\xc4\x10sixteen id bytes").unwrap()
}
