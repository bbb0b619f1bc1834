//! Wire protocol targets: stream framing and every kind of frame body.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{msgpack, no_fix_up, no_structure, sample_frames};
use crate::rng::SimRng;
use bytes::{Bytes, BytesMut};
use henge::message::KeyResult;
use henge::unstable::changes;
use henge::unstable::limits::{FRAME_BYTES_BEFORE_HELLO_MAX, FRAME_BYTES_MAX};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::wire::{
    BatchRecord, Frame, OpenBatch, Reassembly, WireError, decode_access_reply, decode_access_request, decode_admin_reply,
    decode_admin_request, decode_authenticate, decode_authenticated, decode_batch, decode_browse_reply, decode_browse_request,
    decode_channels, decode_control, decode_folders, decode_forwarding, decode_frontend_addresses, decode_heartbeat, decode_hello,
    decode_lock, decode_message, decode_partial_fetch, decode_query_message, decode_refusal, decode_refused, decode_reply,
    decode_request, decode_retired, decode_reverse_list, decode_rounds, decode_slow, decode_stream_data, decode_stream_reply,
    decode_stream_request, decode_token_sync, decode_transaction, decode_transaction_reply, decode_values, decode_writes,
    encode_access_reply, encode_access_request, encode_admin_reply, encode_admin_request, encode_authenticate,
    encode_authenticated, encode_browse_reply, encode_browse_request, encode_channels, encode_control, encode_folders,
    encode_forwarding, encode_fragment, encode_frontend_addresses, encode_heartbeat, encode_hello, encode_lock, encode_message,
    encode_partial_fetch, encode_query_message, encode_refusal, encode_refused, encode_reply, encode_request, encode_retired,
    encode_reverse_list, encode_rounds, encode_slow, encode_stream_data, encode_stream_reply, encode_stream_request,
    encode_token_sync, encode_transaction, encode_transaction_reply, encode_values, encode_writes, take_frame,
    take_stream_data_header,
};
use std::fmt::{Debug, Display};
use std::ops::RangeInclusive;

const HEADER_BYTES: usize = 17;

/// Frame kinds of peer messages: request handling, gossip and anti-entropy.
const MESSAGES: RangeInclusive<u8> = 64..=69;
const GOSSIP: RangeInclusive<u8> = 72..=78;
const ANTI_ENTROPY: RangeInclusive<u8> = 80..=91;

/// Huge length prefixes and common MessagePack values.
pub(super) const DICTIONARY: &[&[u8]] = &[
    b"\xdd\xff\xff\xff\xff",
    b"\xdd\x00\x00\x10\x00",
    b"\xdc\xff\xff",
    b"\xdc\x00\xff",
    b"\xc6\xff\xff\xff\xff",
    b"\xc5\x00\xff",
    b"\xdb\xff\xff\xff\xff",
    b"\xdf\xff\xff\xff\xff",
    b"\x90",
    b"\x91\x90",
    b"\xc4\x00",
    b"\xc4\x10sixteen bytes, ok",
    b"\xa0",
    b"\xa1\xff",
    b"\xc0",
    b"\xc3",
    b"\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xce\xff\xff\xff\xff",
    b"\xd3\xff\xff\xff\xff\xff\xff\xff\xff",
];

pub(super) fn targets() -> Vec<Target> {
    let body = |name, seeds, check, memory_max| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up: |frame| fix_up_frame(frame),
        mutate_structure: mutate_frame,
        check,
        memory_max,
    };
    vec![
        Target {
            name: "stream",
            seeds: streams,
            dictionary: DICTIONARY,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            check: check_stream,
            // Frames are slices of the receive buffer, so each costs only a refcount and a slot in the check's list.
            memory_max: |bytes| 512 + 16 * bytes,
        },
        body("hellos", || frames_of_kinds(1..=3), check_hello, |bytes| 2_048 + 16 * bytes),
        body("requests", || frames_of_kinds(16..=26), check_request, list_memory_max),
        body("replies", || frames_of_kinds(32..=41), check_reply, list_memory_max),
        body("membership", || [27..=27, 42..=42, 96..=96].map(frames_of_kinds).concat(), check_membership, list_memory_max),
        body("access", || [4..=7, 99..=99].map(frames_of_kinds).concat(), check_access, |bytes| 4_096 + list_memory_max(bytes)),
        body("transactions", || [28..=28, 43..=43].map(frames_of_kinds).concat(), check_transaction, result_memory_max),
        body("partial-fetches", || frames_of_kinds(100..=100), check_partial_fetch, result_memory_max),
        body("values", || frames_of_kinds(105..=105), check_values, list_memory_max),
        body("browsing", || [31..=31, 45..=45].map(frames_of_kinds).concat(), check_browsing, result_memory_max),
        body("folders", || frames_of_kinds(106..=106), check_folders, list_memory_max),
        body("reverse-lists", || frames_of_kinds(46..=46), check_reverse_list, list_memory_max),
        body("retired", || frames_of_kinds(107..=107), check_retired, list_memory_max),
        body("channels", || frames_of_kinds(108..=108), check_channels, list_memory_max),
        body("forwarding", || frames_of_kinds(109..=109), check_forwarding, result_memory_max),
        body("rounds", || frames_of_kinds(110..=110), check_rounds, result_memory_max),
        body("writes", || frames_of_kinds(111..=111), check_writes, result_memory_max),
        body("write-refusals", || frames_of_kinds(112..=112), check_refusal, list_memory_max),
        body("slow-notices", || frames_of_kinds(113..=113), check_slow, list_memory_max),
        body("changes", || [47..=48, 114..=114].map(frames_of_kinds).concat(), check_changes, result_memory_max),
        body("queries", || [49..=50, 115..=115].map(frames_of_kinds).concat(), check_query, result_memory_max),
        body("locks", || frames_of_kinds(101..=101), check_lock, list_memory_max),
        body("heartbeats", || frames_of_kinds(102..=102), check_heartbeat, list_memory_max),
        Target {
            name: "batches",
            seeds: batches,
            dictionary: DICTIONARY,
            fix_up: |frame| fix_up_batch(frame),
            mutate_structure: no_structure,
            check: check_batch,
            memory_max: list_memory_max,
        },
        Target {
            name: "fragments",
            seeds: || frames_of_kinds(MESSAGES).into_iter().zip(0..).map(|(frame, size)| [vec![size], frame].concat()).collect(),
            dictionary: DICTIONARY,
            fix_up: no_fix_up,
            mutate_structure: no_structure,
            check: check_fragments,
            // Only links carry fragments, and a member is trusted with the length that it declares.
            memory_max: |bytes| FRAME_BYTES_MAX + 512 + 16 * bytes,
        },
        body("transfers", || [29..=30, 44..=44, 98..=98].map(frames_of_kinds).concat(), check_transfer, result_memory_max),
        body("messages", || frames_of_kinds(MESSAGES), |input, probe| check_message(MESSAGES, input, probe), list_memory_max),
        body("gossip", || frames_of_kinds(GOSSIP), |input, probe| check_message(GOSSIP, input, probe), |bytes| 2_048 + 16 * bytes),
        body(
            "comparing",
            || frames_of_kinds(ANTI_ENTROPY),
            |input, probe| check_message(ANTI_ENTROPY, input, probe),
            front_coded_memory_max,
        ),
    ]
}

/// A list element takes at least one byte on the wire and up to about 100 in memory. The list is allocated before an invalid
/// one-byte element is rejected.
pub(super) fn list_memory_max(bytes: usize) -> usize {
    2_048 + 128 * bytes
}

/// Like `list_memory_max`, for the largest element of a transaction frame.
fn result_memory_max(bytes: usize) -> usize {
    2_048 + size_of::<KeyResult>() * bytes
}

/// Front coding can expand two bytes into a 4,096-byte key. `limits::FRONT_CODED_BYTES_MAX` bounds the total.
fn front_coded_memory_max(bytes: usize) -> usize {
    2_048 + 128 * bytes + (2_200 * bytes).min(2 * henge::unstable::limits::FRONT_CODED_BYTES_MAX)
}

fn frames_of_kinds(kinds: RangeInclusive<u8>) -> Vec<Vec<u8>> {
    sample_frames().iter().filter(|frame| kinds.contains(&frame[4])).cloned().collect()
}

/// Groups of three frames, prefixed with a byte that seeds the chunking.
fn streams() -> Vec<Vec<u8>> {
    let small: Vec<&[u8]> = sample_frames().iter().map(Vec::as_slice).filter(|frame| frame.len() < 200).collect();
    small.chunks(3).zip(1..).map(|(row, seed)| [&[seed][..], &row.concat()].concat()).collect()
}

/// Fixes up the header's lengths to match the data.
fn fix_up_frame(frame: &mut [u8]) {
    let Some(available) = frame.len().checked_sub(HEADER_BYTES) else { return };
    let length = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    let declared = u32::from_be_bytes([frame[13], frame[14], frame[15], frame[16]]);
    // Most mutations hit the body and most kinds have no payload, so only small payloads are kept.
    let body = if (declared as usize) < available && available - declared as usize <= 32 && !available.is_multiple_of(3) {
        declared
    } else {
        available as u32
    };
    frame[13..17].copy_from_slice(&body.to_be_bytes());
}

fn mutate_frame(frame: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let (Some(_), Some(theirs)) = (frame.get(HEADER_BYTES), other.get(HEADER_BYTES..)) else { return };
    if rng.chance(0.05) {
        // Relabel the body as another kind.
        frame[4] = other[4];
    }
    let declared = u32::from_be_bytes([frame[13], frame[14], frame[15], frame[16]]) as usize;
    let end = frame.len().min(HEADER_BYTES.saturating_add(declared));
    let mut body = frame[HEADER_BYTES..end].to_vec();
    msgpack::mutate_structure(&mut body, theirs, rng);
    frame[13..17].copy_from_slice(&(body.len() as u32).to_be_bytes());
    frame.splice(HEADER_BYTES..end, body);
    let length = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
}

/// The frames of a chunked stream, the leftover bytes, and any error.
type Parsed = (Vec<Frame>, Vec<u8>, Option<String>);

fn parse_stream(stream: &[u8], max: usize, mut chunk: impl FnMut() -> usize, probe: &mut Probe) -> Parsed {
    let (mut buffer, mut rest, mut frames) = (BytesMut::new(), stream, Vec::new());
    loop {
        let parsed = probe.decode(|| {
            let mut parsed = Vec::new();
            loop {
                match take_frame(&mut buffer, max) {
                    Ok(Some(frame)) => parsed.push(frame),
                    Ok(None) => break Ok(parsed),
                    Err(error) => break Err((parsed, error.to_string())),
                }
            }
        });
        match parsed {
            Ok(parsed) => frames.extend(parsed),
            Err((parsed, error)) => {
                frames.extend(parsed);
                return (frames, [&buffer[..], rest].concat(), Some(error));
            }
        }
        if rest.is_empty() {
            return (frames, buffer.to_vec(), None);
        }
        let (chunk, later) = rest.split_at(chunk().clamp(1, rest.len()));
        buffer.extend_from_slice(chunk);
        rest = later;
    }
}

fn check_stream(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((&seed, stream)) = input.split_first() else { return Ok(Outcome::Rejected(0)) };
    let max = if seed & 1 == 0 { FRAME_BYTES_MAX } else { FRAME_BYTES_BEFORE_HELLO_MAX };
    let whole = parse_stream(stream, max, || usize::MAX, probe);
    let mut rng = u32::from(seed) + 1;
    let mut next = || {
        rng = rng.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (rng >> 27) as usize
    };
    let chunked = parse_stream(stream, max, &mut next, probe);
    if whole != chunked {
        return Err(format!("chunking changes the parse: {whole:?} versus {chunked:?}"));
    }
    let (frames, rest, error) = whole;
    let round_tripped: Vec<u8> = frames.iter().flat_map(|frame| frame.bytes().to_vec()).chain(rest).collect();
    if round_tripped != stream {
        return Err("the frames and leftover bytes do not add up to the stream".into());
    }
    for frame in &frames {
        if frame.bytes().len() != HEADER_BYTES + frame.body().len() + frame.payload().len() {
            return Err("header, body and payload do not add up to the frame".into());
        }
    }
    let class = outcome_class(error.as_deref().unwrap_or("whole"), &[frames.len()]);
    Ok(if error.is_some() { Outcome::Rejected(class) } else { Outcome::Accepted(class) })
}

/// Batch frames of up to three messages.
fn batches() -> Vec<Vec<u8>> {
    let decode = |frame: &Vec<u8>| decode_message(&read(&frame.clone().into()).ok()?).ok();
    let decode_forwarded = |frame: &Vec<u8>| Some(decode_forwarding(&read(&frame.clone().into()).ok()?).ok()?.into());
    let mut messages = Vec::from_iter(frames_of_kinds(MESSAGES).iter().filter_map(decode));
    messages.extend(frames_of_kinds(109..=109).iter().filter_map(decode_forwarded));
    let batch_of = |messages: &[PeerMessage]| Some(encode_batches(messages)?.to_vec());
    messages.chunks(1).chain(messages.chunks(3)).filter_map(batch_of).collect()
}

/// `None` if a message needs a frame of its own.
fn encode_batches(messages: &[PeerMessage]) -> Option<BytesMut> {
    let (mut out, mut record, mut batch) = (BytesMut::new(), BatchRecord::default(), OpenBatch::default());
    for message in messages {
        batch = record.encode(message).then(|| batch.append(&record, &mut out))?;
    }
    Some(out)
}

/// Makes everything after the header the payload.
fn fix_up_batch(frame: &mut [u8]) {
    fix_up_frame(frame);
    frame.iter_mut().take(HEADER_BYTES).skip(13).for_each(|byte| *byte = 0);
}

fn check_batch(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Ok(Some(frame)) = take_frame(&mut input.into(), FRAME_BYTES_MAX) else {
        return Ok(Outcome::Rejected(outcome_class("cut", &[])));
    };
    let messages: Vec<PeerMessage> = match probe.decode(|| decode_batch(&frame).collect()) {
        Ok(messages) => messages,
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[]))),
    };
    let Some(mut written) = encode_batches(&messages) else { return Ok(Outcome::Accepted(outcome_class("not sent so", &[]))) };
    let mut round_tripped = Vec::new();
    while let Some(frame) = take_frame(&mut written, FRAME_BYTES_MAX).map_err(|error| error.to_string())? {
        round_tripped.extend(decode_batch(&frame).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?);
    }
    if round_tripped != messages {
        return Err(format!("{messages:?} round-trip to {round_tripped:?}"));
    }
    Ok(Outcome::Accepted(outcome_class("batch", &[messages.len(), input.len()])))
}

/// The first byte is the size of the fragments. What they are joined to must be the bytes that were sent.
fn check_fragments(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some((&size, stream)) = input.split_first() else { return Ok(Outcome::Rejected(0)) };
    let mut reassembly = Reassembly::default();
    for (index, piece) in stream.chunks(usize::from(size) + 1).enumerate() {
        let mut out = BytesMut::new();
        encode_fragment(piece, &mut out).map_err(|error| error.to_string())?;
        let fragment = take_frame(&mut out, FRAME_BYTES_MAX).ok().flatten().ok_or("a fragment is no frame")?;
        match probe.decode(|| reassembly.push(&fragment)) {
            Ok(None) => {}
            Ok(Some(frame)) => {
                let sent = &stream[..stream.len().min((index + 1) * (usize::from(size) + 1))];
                let class = outcome_class("joined", &[index]);
                return if frame.bytes() == sent {
                    Ok(Outcome::Accepted(class))
                } else {
                    Err("the fragments changed a frame".into())
                };
            }
            Err(_) => return Ok(Outcome::Rejected(outcome_class("refused", &[index]))),
        }
    }
    Ok(Outcome::Rejected(outcome_class("incomplete", &[stream.len()])))
}

/// Decodes the first frame and checks that it round-trips.
fn check_frame<T: PartialEq + Debug, E: Display>(
    input: &[u8],
    probe: &mut Probe,
    decode: impl Fn(&Frame) -> Result<T, E>,
    encode: impl Fn(u64, &T, &mut BytesMut) -> Result<(), WireError>,
) -> Result<Outcome, String> {
    let frame = match take_frame(&mut BytesMut::from(input), FRAME_BYTES_MAX) {
        Ok(Some(frame)) => frame,
        Ok(None) => return Ok(Outcome::Rejected(outcome_class("cut", &[]))),
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[]))),
    };
    let kind = char::from(frame.kind());
    let decoded = match probe.decode(|| decode(&frame)) {
        Ok(decoded) => decoded,
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&format!("{kind}{error}"), &[]))),
    };
    let written = write(frame.id(), &decoded, &encode)?;
    let round_tripped = decode(&read(&written)?).map_err(|error| format!("cannot decode the re-encoded frame: {error}"))?;
    if round_tripped != decoded {
        return Err(format!("{decoded:?} round-trips to {round_tripped:?}"));
    }
    if write(frame.id(), &round_tripped, &encode)? != written {
        return Err(format!("{decoded:?} has an unstable encoding"));
    }
    Ok(Outcome::Accepted(outcome_class(&kind.to_string(), &[written.len(), frame.payload().len()])))
}

fn write<T>(id: u64, decoded: &T, encode: &impl Fn(u64, &T, &mut BytesMut) -> Result<(), WireError>) -> Result<Bytes, String> {
    let mut out = BytesMut::new();
    encode(id, decoded, &mut out).map_err(|error| format!("cannot encode the decoded value: {error}"))?;
    Ok(out.freeze())
}

fn read(written: &Bytes) -> Result<Frame, String> {
    match take_frame(&mut BytesMut::from(&written[..]), FRAME_BYTES_MAX) {
        Ok(Some(frame)) if frame.bytes().len() == written.len() => Ok(frame),
        other => Err(format!("the encoding is not a single frame: {other:?}")),
    }
}

fn check_request(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_request, encode_request)
}

fn check_reply(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_reply, encode_reply)
}

/// Rejects kinds outside `kinds`: a mutation may change the kind, and each target has its own memory limit.
fn check_message(kinds: RangeInclusive<u8>, input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(kind) if !kinds.contains(kind) => Ok(Outcome::Rejected(outcome_class("of another target", &[]))),
        _ => check_frame(input, probe, decode_message, |_, message: &PeerMessage, out: &mut BytesMut| encode_message(message, out)),
    }
}

fn check_membership(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(27) => check_frame(input, probe, decode_admin_request, encode_admin_request),
        Some(42) => check_frame(input, probe, decode_admin_reply, encode_admin_reply),
        _ => check_frame(input, probe, decode_control, |_, message, out: &mut BytesMut| encode_control(message, out)),
    }
}

fn check_access(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(4) => check_frame(input, probe, decode_authenticate, |_, offer, out: &mut BytesMut| encode_authenticate(offer, out)),
        Some(5) => check_frame(input, probe, decode_authenticated, |_, proof, out: &mut BytesMut| encode_authenticated(proof, out)),
        Some(6) => check_frame(input, probe, decode_access_request, encode_access_request),
        Some(7) => check_frame(input, probe, decode_access_reply, encode_access_reply),
        _ => check_frame(input, probe, decode_token_sync, |_, message, out: &mut BytesMut| encode_token_sync(message, out)),
    }
}

fn check_transaction(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(28) => check_frame(input, probe, decode_transaction, encode_transaction),
        _ => check_frame(input, probe, decode_transaction_reply, encode_transaction_reply),
    }
}

fn check_browsing(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(31) => check_frame(input, probe, decode_browse_request, encode_browse_request),
        _ => check_frame(input, probe, decode_browse_reply, encode_browse_reply),
    }
}

fn check_changes(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(47) => check_frame(input, probe, changes::decode_changes_request, changes::encode_changes_request),
        Some(48) => check_frame(input, probe, changes::decode_changes_reply, changes::encode_changes_reply),
        _ => check_frame(input, probe, changes::decode_feed, |_, message, out: &mut BytesMut| changes::encode_feed(message, out)),
    }
}

fn check_query(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(49) => check_request(input, probe),
        Some(50) => check_reply(input, probe),
        _ => check_frame(input, probe, decode_query_message, |_, message, out: &mut BytesMut| encode_query_message(message, out)),
    }
}

fn check_lock(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_lock, |_, message, out: &mut BytesMut| encode_lock(message, out))
}

fn check_values(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_values, |_, message, out: &mut BytesMut| encode_values(message, out))
}

fn check_slow(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_slow, |_, flag: &bool, out: &mut BytesMut| {
        encode_slow(*flag, out);
        Ok::<(), WireError>(())
    })
}

fn check_heartbeat(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_heartbeat, |_, heartbeat, out: &mut BytesMut| encode_heartbeat(heartbeat, out))
}

fn check_partial_fetch(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_partial_fetch, |_, partial, out: &mut BytesMut| encode_partial_fetch(partial, out))
}

fn check_forwarding(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_forwarding, |_, message, out: &mut BytesMut| encode_forwarding(message, out))
}

fn check_rounds(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_rounds, |_, messages: &Vec<_>, out: &mut BytesMut| encode_rounds(messages, out).map(drop))
}

fn check_refusal(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_refusal, |_, refusal: &_, out: &mut BytesMut| encode_refusal(refusal, out))
}

fn check_writes(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_writes, |_, writes: &Vec<_>, out: &mut BytesMut| encode_writes(writes, out))
}

fn check_folders(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_folders, |_, message, out: &mut BytesMut| encode_folders(message, out))
}

fn check_reverse_list(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_reverse_list, encode_reverse_list)
}

fn check_retired(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_retired, |_, message, out: &mut BytesMut| encode_retired(message, out))
}

fn check_channels(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_frame(input, probe, decode_channels, |_, message, out: &mut BytesMut| encode_channels(message, out))
}

fn check_transfer(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let data_bytes = take_stream_data_header(&mut input.into());
    if let Ok(Some(frame)) = take_frame(&mut input.into(), FRAME_BYTES_MAX)
        && decode_stream_data(&frame).map(|data| data.len()) != data_bytes
    {
        return Err(format!("the header alone gives {data_bytes:?} bytes of data for {frame:?}"));
    }
    match input.get(4) {
        Some(29) => check_frame(input, probe, decode_stream_request, encode_stream_request),
        Some(30) => check_frame(
            input,
            probe,
            |frame| decode_stream_data(frame).ok_or("a body"),
            |id, data: &Bytes, out| encode_stream_data(id, data, out),
        ),
        Some(44) => check_frame(input, probe, decode_stream_reply, encode_stream_reply),
        _ => check_frame(input, probe, decode_frontend_addresses, |_, addresses, out| encode_frontend_addresses(addresses, out)),
    }
}

fn check_hello(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    match input.get(4) {
        Some(3) => check_frame(input, probe, decode_refused, |_, refused, out: &mut BytesMut| encode_refused(refused, out)),
        _ => check_frame(input, probe, decode_hello, |_, hello, out: &mut BytesMut| encode_hello(hello, out)),
    }
}
