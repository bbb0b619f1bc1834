//! Codec tests: round trips, golden bytes and malformed input.

use super::testing::{self, Sample, decode, encode};
use super::*;
use crate::limits::{FRAME_BYTES_BEFORE_HELLO_MAX, FRAME_BYTES_MAX};
use crate::long::sized;
use crate::message::{Body, Put, Quorum, Reply, Request};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use proptest::test_runner::{RngAlgorithm, TestRng};

fn frame_of(bytes: impl AsRef<[u8]>) -> Frame {
    let mut buffer = BytesMut::from(bytes.as_ref());
    let frame = take_frame(&mut buffer, FRAME_BYTES_MAX).expect("a valid frame").expect("a whole frame");
    assert!(buffer.is_empty());
    frame
}

/// Builds a frame without using the encoders.
fn raw_frame(kind: u8, id: u64, body: &[u8], payload: &[u8]) -> Frame {
    let mut out = BytesMut::new();
    out.put_u32((13 + body.len() + payload.len()) as u32);
    out.put_u8(kind);
    out.put_u64(id);
    out.put_u32(body.len() as u32);
    out.put_slice(body);
    out.put_slice(payload);
    frame_of(out)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_sample_round_trips() {
    for sample in testing::all() {
        let frame = frame_of(encode(&sample));
        assert_eq!(decode(&frame).expect("an encoded frame decodes"), sample);
    }
}

#[test]
fn the_hello_of_an_old_release_is_refused_with_its_name() {
    let golden = include_str!("../../tests/golden/hello-released.txt").trim();
    let bytes = Vec::from_iter((0..golden.len()).step_by(2).map(|at| u8::from_str_radix(&golden[at..at + 2], 16).unwrap()));
    let hello = frame_of(bytes);

    let refused = Refused::hello_in(&hello, &decode_hello(&hello).unwrap_err());
    assert_eq!(refused.code, RefusalCode::Version);
    assert!(refused.message.starts_with("stone-1 runs a release before 0.7.0."), "{refused:?}");
}

#[test]
fn frames_decode_in_order_for_any_chunk_size() {
    let all = testing::one_of_each();
    let stream: Vec<u8> = all.iter().flat_map(|sample| encode(sample).to_vec()).collect();
    for step in [1, 2, 3, 7, 16, 17, 18, 100, stream.len()] {
        let mut buffer = BytesMut::new();
        let mut decoded = Vec::new();
        for chunk in stream.chunks(step) {
            buffer.extend_from_slice(chunk);
            while let Some(frame) = take_frame(&mut buffer, FRAME_BYTES_MAX).expect("valid encoding") {
                decoded.push(decode(&frame).expect("valid encoding"));
            }
        }
        assert_eq!(decoded, all);
        assert!(!buffer.has_remaining());
    }
}

#[test]
fn every_kind_matches_the_golden_file() {
    let golden = include_str!("../../tests/golden/frames.txt");
    let actual: Vec<String> = testing::one_of_each()
        .iter()
        .chain(&testing::typed())
        .map(|sample| {
            let bytes = encode(sample);
            let kind = Kind::from_number(bytes[4]).expect("a kind");
            format!("{} {} {}", kind as u8, kind.name(), hex(&bytes))
        })
        .collect();
    let kinds: Vec<u8> = testing::one_of_each().iter().map(|sample| encode(sample)[4]).collect();
    assert_eq!(kinds, Kind::ALL.iter().map(|kind| *kind as u8).collect::<Vec<u8>>(), "one sample of each kind");
    let golden: Vec<&str> = golden.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(
        golden,
        actual,
        "the encoding changed; if intended, add a protocol version with these frames:\n{}",
        actual.join("\n")
    );
}

#[test]
fn the_protocol_page_lists_every_kind_and_its_number() {
    let page = crate::manual::protocol();
    for kind in Kind::ALL {
        let row = format!("| {} | {} |", *kind as u8, kind.name());
        assert!(page.contains(&row), "the specification lacks `{row}`");
    }
    let golden = include_str!("../../tests/golden/frames.txt");
    for example in page.lines().filter_map(|line| line.strip_prefix("whole frame: ")) {
        assert!(golden.contains(example), "an example in spec/client-protocol.md is not a golden frame: {example}");
    }
    assert!(page.lines().filter(|line| line.starts_with("whole frame: ")).count() >= 4, "the page has worked examples");
}

/// For clients in other languages, which compute a key's partition themselves.
#[test]
fn the_hashes_of_the_golden_file_are_xxh3() {
    let golden = include_str!("../../tests/golden/xxh3.txt");
    let actual: Vec<String> = (0..=300)
        .chain([511, 512, 513, 1_023, 1_024, 1_025, 1_087, 1_088, 1_089, 2_047, 2_048, 2_049, 4_095, 4_096])
        .map(|length: usize| {
            let input: Vec<u8> = (0..length).map(|i| (i * 7 + length) as u8).collect();
            format!("{length} {:016x}", twox_hash::XxHash3_64::oneshot(&input))
        })
        .collect();
    let golden: Vec<&str> = golden.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(golden, actual, "{}", actual.join("\n"));
    let page = crate::manual::protocol();
    let hash = twox_hash::XxHash3_64::oneshot(b"user7");
    assert!(page.contains(&format!("`user7` hashes to 0x{hash:016x} and lies in partition {};", hash >> 56)), "{hash:016x}");
}

#[test]
fn keys_contexts_and_values_are_decoded_without_copying() {
    let frame = frame_of(encode(&Sample::Request(1, Request::from(long_put()))));
    let Ok(Request::Write(put)) = decode_request(&frame) else { panic!("a put") };
    let crate::message::Change::Put(Body::Bytes(value)) = put.change else { panic!("bytes") };
    let whole = frame.bytes().as_ptr_range();
    for slice in [put.key, put.context, value, frame.payload()] {
        assert!(whole.contains(&slice.as_ptr()), "copied");
    }
}

fn long_put() -> Put {
    Put {
        key: Bytes::from_static(b"a key that no small-string trick could hide"),
        body: Body::Bytes(Bytes::from(vec![5; 1_000])),
        context: Bytes::from_static(b"a context that no small-string trick could hide"),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    }
}

#[test]
fn an_oversized_frame_leaves_the_send_buffer_unchanged() {
    let mut out = BytesMut::from(&b"before"[..]);
    let body = Body::Bytes(Bytes::from(vec![0; FRAME_BYTES_MAX]));
    let error = encode_request(1, &Request::from(Put { body, ..long_put() }), &mut out).unwrap_err();
    assert!(matches!(error, WireError::FrameTooLarge { max: FRAME_BYTES_MAX, .. }), "{error}");
    assert_eq!(&out[..], b"before");
    let exactly = FRAME_BYTES_MAX - (encode(&Sample::Request(1, Request::from(long_put()))).len() - 1_000);
    let body = Body::Bytes(Bytes::from(vec![0; exactly]));
    encode_request(1, &Request::from(Put { body, ..long_put() }), &mut out).expect("just fits");
    out.advance(6);
    assert_eq!(out.len(), FRAME_BYTES_MAX);
    assert!(take_frame(&mut out, FRAME_BYTES_MAX - 1).is_err(), "the limit must be exact");
    assert!(take_frame(&mut out, FRAME_BYTES_MAX).unwrap().is_some());
}

#[test]
fn a_header_that_contradicts_itself_ends_the_stream() {
    for (bytes, why) in [
        (&b"\0\0\0\x0c................"[..], "shorter than a header"),
        (b"\0\0\0\x0d\x10\0\0\0\0\0\0\0\x01\0\0\0\x01", "a body beyond the frame"),
        (b"\0\0\0\x0d\x10\0\0\0\0\0\0\0\x01\xff\xff\xff\xff", "a body far beyond the frame"),
    ] {
        let error = take_frame(&mut BytesMut::from(bytes), FRAME_BYTES_MAX).expect_err(why);
        assert!(matches!(error, WireError::BrokenHeader { .. }), "{why}: {error}");
        assert!(error.failure().is_none(), "{why}");
    }
    let stray = take_frame(&mut BytesMut::from(&b"GET / HTTP/1.1\r\n"[..]), FRAME_BYTES_BEFORE_HELLO_MAX).unwrap_err();
    assert_eq!(stray.to_string(), "a frame of 1195725860 bytes is over the limit of 65536 bytes; send less at once");
}

#[test]
fn unknown_kinds_and_malformed_bodies_are_recoverable() {
    let unknown = decode_request(&raw_frame(99, 7, b"\x90", b"")).unwrap_err();
    assert_eq!(unknown.to_string(), "a frame of kind 99 is not a valid request; see spec/client-protocol.md for the kinds");
    let reply = decode_request(&raw_frame(Kind::Formed as u8, 7, b"\x90", b"")).unwrap_err();
    assert_eq!(reply.to_string(), "a frame of kind 39 (Formed) is not a valid request; see spec/client-protocol.md for the kinds");
    let malformed = decode_request(&raw_frame(Kind::Get as u8, 7, b"\x97\x01", b"")).unwrap_err();
    assert_eq!(malformed.to_string(), "the body of a Get frame is malformed: key: expected a byte string");
    for error in [unknown, reply, malformed] {
        let failure = error.failure().expect("a recoverable error");
        assert_eq!(failure.message, error.to_string());
    }
}

#[test]
fn an_ack_with_the_text_of_a_refusal_is_malformed() {
    let ack = |retired: &[u8]| raw_frame(Kind::Applied as u8, 7, &[b"\x95\x92\x00\x00\x90", retired, b"\xc3\x90"].concat(), b"");
    assert!(decode_message(&ack(b"\xc0")).is_ok());
    assert!(matches!(decode_message(&ack(b"\xa4full")), Err(WireError::Malformed { .. })));
}

#[test]
fn invalid_content_types_are_rejected_on_decode() {
    let [put, found, _] = &testing::typed()[..] else { panic!("expected three samples") };
    for sample in [put, found] {
        let frame = frame_of(encode(sample));
        assert_eq!(&decode(&frame).expect("an encoded frame decodes"), sample);
        for payload in
            [&b""[..], b"\0", b"\x0aimage/png", b"\x05image", b"\x80", b"\xff", b"\x03a/\n", &[&[127][..], &[b'a'; 127]].concat()]
        {
            let error = decode(&raw_frame(frame.kind(), frame.id(), frame.body(), payload)).unwrap_err();
            assert!(matches!(error, WireError::Malformed { .. }), "{error}");
        }
    }
    let frame = frame_of(encode(put));
    let error = decode_request(&raw_frame(frame.kind(), 7, frame.body(), b"\x05image")).unwrap_err();
    let expected = "the body of a Put frame is malformed: value: `image` is not a valid content type: use type/subtype, such as image/png, or with \
                    parameters text/html; charset=utf-8";
    assert_eq!(error.failure().expect("a recoverable error").message, expected);
}

#[test]
fn appended_fields_are_ignored_in_every_kind() {
    for sample in testing::all() {
        let frame = frame_of(encode(&sample));
        let body = frame.body();
        let mut rest = body;
        let fields = rmp::decode::read_array_len(&mut rest).expect("every body is an array");
        let mut longer = Vec::new();
        rmp::encode::write_array_len(&mut longer, fields + 2).expect("writing to a Vec cannot fail");
        longer.extend_from_slice(rest);
        longer.extend_from_slice(b"\xc0\x82\x01\x93\x01\x02\xa1x\xc4\x01y\xcb\0\0\0\0\0\0\0\0");
        let frame = raw_frame(frame.kind(), frame.id(), &longer, &frame.payload());
        assert_eq!(decode(&frame).expect("appended fields are ignored"), sample);
        longer.push(0xc0);
        let frame = raw_frame(frame.kind(), frame.id(), &longer, &frame.payload());
        assert!(decode(&frame).is_err(), "trailing bytes must be rejected");
    }
}

#[test]
fn a_missing_field_is_an_error_in_every_kind() {
    for sample in testing::one_of_each() {
        let frame = frame_of(encode(&sample));
        let mut rest = frame.body();
        let fields = rmp::decode::read_array_len(&mut rest).expect("every body is an array");
        if let Some(fewer) = fields.checked_sub(1) {
            let mut short = Vec::new();
            rmp::encode::write_array_len(&mut short, fewer).expect("writing to a Vec cannot fail");
            let mut values = rest;
            for _ in 0..fewer {
                values = crate::base::msgpack::skip_values(values, 1).expect("valid encoding");
            }
            short.extend_from_slice(&rest[..rest.len() - values.len()]);
            let error = decode(&raw_frame(frame.kind(), frame.id(), &short, &frame.payload())).expect_err("a field is missing");
            assert!(matches!(error, WireError::Malformed { .. }), "{error}");
        }
    }
}

#[test]
fn a_hello_without_a_common_version_is_rejected() {
    let ours = Versions { min: 2, max: 4 };
    assert_eq!(ours.negotiate(Versions { min: 1, max: 3 }), Some(3));
    assert_eq!(ours.negotiate(Versions { min: 4, max: 9 }), Some(4));
    assert_eq!(ours.negotiate(Versions { min: 5, max: 9 }), None);
    assert_eq!(ours.negotiate(Versions { min: 0, max: 1 }), None);
    // A hello from a later version, of which only the first three fields are understood.
    let later = raw_frame(Kind::Hello as u8, 0, b"\x94\xa4HNGE\x0b\x0c\x80", b"and more");
    let error = decode_hello(&later).unwrap_err();
    assert_eq!(Refused::hello(&error).code, RefusalCode::Version);
    assert_eq!(
        error.to_string(),
        "the remote side supports protocol versions 11 to 12 and this side 9 to 10; update the older one"
    );
    assert!(!Refused::hello(&error).is_from_too_old_peer());
    let foreign = raw_frame(Kind::Hello as u8, 0, b"\x93\xa4HNGX\x01\x01", b"");
    assert_eq!(Refused::hello(&decode_hello(&foreign).unwrap_err()).code, RefusalCode::NoHello);
}

#[test]
fn deep_nesting_is_refused_or_skipped_without_a_deep_stack() {
    // Recursion overflows a test's 2 MiB stack at either depth, unless a level takes less than 21 bytes.
    let depth = sized(100_000, 1_000_000);
    for nest in [&b"\x91"[..], b"\x81\xc0", b"\xdd\0\0\0\x01", b"\xdf\0\0\0\x01\xc0"] {
        let deep: Vec<u8> = nest.repeat(depth).into_iter().chain([0xc0]).collect();
        for kind in Kind::ALL {
            let fieldless = matches!(kind, Kind::AskRing | Kind::AskStatus | Kind::Describe | Kind::Formed | Kind::ProbeMissed);
            assert!(decode(&raw_frame(*kind as u8, 1, &deep, b"")).is_err() || fieldless, "{kind:?}");
            let first = [b"\x92".as_slice(), &deep, b"\xc0"].concat();
            let _ = decode(&raw_frame(*kind as u8, 1, &first, b""));
        }
        let appended = [b"\x91".as_slice(), &deep].concat();
        let decoded = decode(&raw_frame(Kind::Formed as u8, 1, &appended, b"")).expect("appended fields are skipped");
        assert_eq!(decoded, Sample::Reply(1, Reply::Formed));
    }
}

#[test]
fn a_claimed_count_is_refused_before_anything_is_allocated() {
    // Each declares an array, byte string, string or map of length `u32::MAX`, inserted at every offset of every kind.
    for oversized in [&b"\xdd\xff\xff\xff\xff"[..], b"\xc6\xff\xff\xff\xff", b"\xdb\xff\xff\xff\xff", b"\xdf\xff\xff\xff\xff"] {
        for sample in testing::one_of_each() {
            let frame = frame_of(encode(&sample));
            for at in 0..frame.body().len() {
                let body = [&frame.body()[..at], oversized, &frame.body()[at..]].concat();
                if let Ok(decoded) = decode(&raw_frame(frame.kind(), frame.id(), &body, &frame.payload())) {
                    assert_eq!(
                        decode(&frame_of(encode(&decoded))).expect("an encoded frame decodes"),
                        decoded,
                        "bytes inserted inside a value must round-trip"
                    );
                }
            }
        }
    }
}

#[test]
fn mutated_frames_are_rejected_or_round_trip() {
    let corpus: Vec<Vec<u8>> =
        testing::all().iter().map(|sample| encode(sample).to_vec()).filter(|bytes| bytes.len() < 5_000).collect();
    let mut rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut draw = |below: usize| rand_below(&mut rng, below);
    let (mut accepted, mut malformed, mut truncated) = (0u32, 0u32, 0u32);
    for round in 0..40_000 {
        let mut bytes = corpus[round % corpus.len()].clone();
        for _ in 0..=draw(3) {
            mutate(&mut bytes, &mut draw);
        }
        // Repair the header lengths in half of the rounds, or most inputs would never reach the body decoder.
        if round % 2 == 0 && bytes.len() >= 17 {
            let length = (bytes.len() - 4) as u32;
            bytes[..4].copy_from_slice(&length.to_be_bytes());
            let body = u32::from_be_bytes([bytes[13], bytes[14], bytes[15], bytes[16]]).min(length - 13);
            bytes[13..17].copy_from_slice(&body.to_be_bytes());
        }
        let mut buffer = BytesMut::from(&bytes[..]);
        while let Ok(Some(frame)) = take_frame(&mut buffer, FRAME_BYTES_MAX) {
            match decode(&frame) {
                Ok(sample) => {
                    accepted += 1;
                    assert_eq!(decode(&frame_of(encode(&sample))).expect("an encoded frame decodes"), sample);
                }
                Err(_) => malformed += 1,
            }
        }
        truncated += u32::from(!buffer.is_empty());
    }
    assert!(
        accepted > 5_000 && malformed > 5_000 && truncated > 5_000,
        "unbalanced corpus: {accepted} accepted, {malformed} malformed, {truncated} truncated"
    );
}

fn rand_below(rng: &mut TestRng, below: usize) -> usize {
    use proptest::prelude::Rng;
    (rng.next_u64() % below as u64) as usize
}

/// Truncates, flips, overwrites, inserts, repeats or removes something.
fn mutate(bytes: &mut Vec<u8>, draw: &mut impl FnMut(usize) -> usize) {
    if bytes.is_empty() {
        bytes.extend((0..draw(40)).map(|_| draw(256) as u8));
        return;
    }
    // Mostly mutate past the header, where the formats differ.
    let at = if bytes.len() > 17 && draw(8) > 0 { 17 + draw(bytes.len() - 17) } else { draw(bytes.len()) };
    let markers =
        [0x00, 0x7f, 0x80, 0x90, 0x91, 0x9f, 0xa0, 0xc0, 0xc1, 0xc2, 0xc4, 0xc6, 0xcc, 0xcf, 0xd0, 0xd9, 0xdc, 0xdd, 0xdf, 0xff];
    match draw(8) {
        0 => bytes.truncate(at),
        1 | 2 => bytes[at] ^= 1 << draw(8),
        3 => bytes[at] = markers[draw(markers.len())],
        4 => bytes[at] = draw(256) as u8,
        5 => bytes.insert(at, markers[draw(markers.len())]),
        6 => {
            bytes.remove(at);
        }
        _ => {
            let chunk: Vec<u8> = bytes[at..].iter().copied().take(draw(30)).collect();
            let to = draw(bytes.len());
            bytes.splice(to..to, chunk);
        }
    }
}

#[test]
fn a_frame_above_the_limit_is_refused_by_its_length() {
    let mut buffer = BytesMut::from(&65_533_u32.to_be_bytes()[..]);
    let refused = take_frame(&mut buffer, 65_536).unwrap_err();
    assert_eq!(refused.to_string(), "a frame of 65537 bytes is over the limit of 65536 bytes; send less at once");
    assert!(refused.failure().is_none(), "the stream must be unusable");
    assert!(take_frame(&mut buffer, 65_537).unwrap().is_none());
}

#[test]
fn a_claimed_length_allocates_nothing() {
    let mut buffer = BytesMut::with_capacity(64);
    buffer.extend_from_slice(&(FRAME_BYTES_MAX as u32 - 4).to_be_bytes());
    assert!(take_frame(&mut buffer, FRAME_BYTES_MAX).unwrap().is_none());
    assert!(buffer.capacity() <= 64, "allocated {} bytes for a length field", buffer.capacity());
}

#[test]
fn a_reply_that_no_client_can_ask_for_is_sent_as_a_failure() {
    let frame = frame_of(encode(&Sample::Reply(1, Reply::Diverged { answered: 2 })));
    assert!(matches!(decode_reply(&frame), Ok(Reply::Failed(failure)) if failure.kind == crate::message::FailureKind::Unknown));
}
