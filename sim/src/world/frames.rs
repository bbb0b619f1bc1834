//! Passes all simulated traffic through the real wire codec.

use super::calls::Call;
use crate::trace;
use crate::trace::filter::Category;
use bytes::{Bytes, BytesMut};
use henge::consensus::ConsensusMessage;
use henge::limits::FRAME_BYTES_MAX;
use henge::message::{Message, PartialFetch, Reply, Request, Transaction, TransactionReply};
use henge::unstable::{
    Event, PeerMessage, decode_forwarding, decode_refusal, decode_rounds, decode_writes, encode_forwarding, encode_refusal,
    encode_rounds, encode_writes,
};
use henge::wire::{
    ExtensionKind, Frame, WireError, decode_channels, decode_consensus, decode_control, decode_folders, decode_heartbeat,
    decode_lock, decode_message, decode_partial_fetch, decode_reply, decode_request, decode_retired, decode_transaction,
    decode_transaction_reply, decode_values, encode_channels, encode_consensus, encode_control, encode_folders, encode_heartbeat,
    encode_lock, encode_message, encode_partial_fetch, encode_reply, encode_request, encode_retired, encode_transaction,
    encode_transaction_reply, encode_values, take_frame,
};
use std::borrow::Cow;

/// A message as the oracles, filters and traces see it: with writes and forwarding as a [`Message`], whatever the link's protocol.
pub(super) fn observed(payload: &PeerMessage) -> Cow<'_, PeerMessage> {
    match payload {
        PeerMessage::Forwarding(message) => Cow::Owned(PeerMessage::Data(message.clone().into_released().1)),
        PeerMessage::Refusal(refusal) => Cow::Owned(PeerMessage::Data(refusal.clone().into_released())),
        PeerMessage::Writes(writes) => Cow::Owned(PeerMessage::Data(match &writes[..] {
            [only] => Message::Apply(only.apply.clone()),
            _ => Message::ApplyAll(writes.iter().map(|write| write.apply.clone()).collect()),
        })),
        _ => Cow::Borrowed(payload),
    }
}

/// The trace category of a message between peers.
pub(super) fn category(payload: &PeerMessage) -> Category<'_> {
    match payload {
        PeerMessage::Data(message) => Category::Message(message),
        PeerMessage::Consensus(_) | PeerMessage::Lock(_) | PeerMessage::Values(_) => Category::Consensus,
        _ => Category::Background,
    }
}

/// True if a message asks an owner to propose a transaction.
pub(super) fn is_proposal(message: &ConsensusMessage) -> bool {
    matches!(message, ConsensusMessage::Propose(_) | ConsensusMessage::Forward { .. } | ConsensusMessage::Attempt { .. })
}

/// Reads only the kind, which follows the frame's length.
pub(super) fn is_heartbeat(frame: &[u8]) -> bool {
    frame.get(size_of::<u32>()) == Some(&(ExtensionKind::Heartbeat as u8))
}

pub(super) fn is_heartbeat_event(event: &Event) -> bool {
    matches!(event, Event::Message { message: PeerMessage::Heartbeat(_), .. })
}

/// Summarizes a message between peers.
pub(super) fn describe(payload: &PeerMessage) -> String {
    match payload {
        PeerMessage::Data(message) => trace::message(message),
        PeerMessage::Control(control) => format!("{control:?}"),
        PeerMessage::Consensus(messages) => Vec::from_iter(messages.iter().map(trace::transactions::message)).join(" | "),
        PeerMessage::PartialFetch(PartialFetch { fetch, selection }) => {
            format!("{} of {selection:?}", trace::message(&Message::Fetch(fetch.clone())))
        }
        PeerMessage::Lock(message) => trace::transactions::lock(message),
        other => format!("{other:?}"),
    }
}

/// Encodes a message.
pub(super) fn of_payload(payload: &PeerMessage) -> Result<Bytes, String> {
    encode(|out| match payload {
        PeerMessage::Data(message) => encode_message(message, out),
        PeerMessage::Writes(writes) => encode_writes(writes, out),
        PeerMessage::Refusal(refusal) => encode_refusal(refusal, out),
        PeerMessage::Forwarding(message) => encode_forwarding(message, out),
        PeerMessage::Control(control) => encode_control(control, out),
        PeerMessage::PartialFetch(partial) => encode_partial_fetch(partial, out),
        PeerMessage::Lock(message) => encode_lock(message, out),
        PeerMessage::Values(message) => encode_values(message, out),
        PeerMessage::Heartbeat(heartbeat) => encode_heartbeat(heartbeat, out),
        PeerMessage::Folders(message) => encode_folders(message, out),
        PeerMessage::Retired(message) => encode_retired(message, out),
        PeerMessage::Channels(message) => encode_channels(message, out),
        other => unreachable!("the simulated driver does not encode {other:?}"),
    })
}

/// Encodes the first messages, as many as share a frame on a link of this protocol, and returns their number.
pub(super) fn of_consensus(messages: &[ConsensusMessage], protocol: u16) -> Result<(Bytes, usize), String> {
    if !ExtensionKind::Rounds.is_in(protocol) {
        return Ok((encode(|out| encode_consensus(&messages[0], out))?, 1));
    }

    let mut count = 0;
    let frame = encode(|out| encode_rounds(messages, out).map(|encoded| count = encoded))?;
    Ok((frame, count))
}

/// Encodes a request.
pub(super) fn of_request(id: u64, request: &Request) -> Result<Bytes, String> {
    encode(|out| encode_request(id, request, out))
}

/// Encodes a response.
pub(super) fn of_reply(id: u64, reply: &Reply) -> Result<Bytes, String> {
    encode(|out| encode_reply(id, reply, out))
}

/// Encodes a transaction.
pub(super) fn of_transaction(id: u64, transaction: &Transaction) -> Result<Bytes, String> {
    encode(|out| encode_transaction(id, transaction, out))
}

/// Encodes the response to a transaction.
pub(super) fn of_transaction_reply(id: u64, reply: &TransactionReply) -> Result<Bytes, String> {
    encode(|out| encode_transaction_reply(id, reply, out))
}

/// Decodes a message. One that the link's protocol lacks is an error.
pub(super) fn payload(frame: Bytes, protocol: u16) -> Result<PeerMessage, String> {
    let frame = parse_frame(frame)?;
    if ExtensionKind::Forwarding.matches(&frame, protocol) {
        return decode_forwarding(&frame).map(PeerMessage::from).map_err(|error| error.to_string());
    }
    if ExtensionKind::Writes.matches(&frame, protocol) {
        return decode_writes(&frame).map(PeerMessage::Writes).map_err(|error| error.to_string());
    }
    if ExtensionKind::WriteRefusal.matches(&frame, protocol) {
        return decode_refusal(&frame).map(Box::new).map(PeerMessage::Refusal).map_err(|error| error.to_string());
    }
    if ExtensionKind::Rounds.matches(&frame, protocol) {
        return decode_rounds(&frame).map(PeerMessage::Consensus).map_err(|error| error.to_string());
    }
    if ExtensionKind::PartialFetch.matches(&frame, protocol) {
        return decode_partial_fetch(&frame).map(PeerMessage::PartialFetch).map_err(|error| error.to_string());
    }
    if ExtensionKind::Heartbeat.matches(&frame, protocol) {
        return decode_heartbeat(&frame).map(Box::new).map(PeerMessage::Heartbeat).map_err(|error| error.to_string());
    }
    if ExtensionKind::Lock.matches(&frame, protocol) {
        return decode_lock(&frame).map(Box::new).map(PeerMessage::Lock).map_err(|error| error.to_string());
    }
    if ExtensionKind::Values.matches(&frame, protocol) {
        return decode_values(&frame).map(PeerMessage::Values).map_err(|error| error.to_string());
    }
    if ExtensionKind::Folders.matches(&frame, protocol) {
        return decode_folders(&frame).map(Box::new).map(PeerMessage::Folders).map_err(|error| error.to_string());
    }
    if ExtensionKind::Retired.matches(&frame, protocol) {
        return decode_retired(&frame).map(PeerMessage::Retired).map_err(|error| error.to_string());
    }
    if ExtensionKind::Channels.matches(&frame, protocol) {
        return decode_channels(&frame).map(PeerMessage::Channels).map_err(|error| error.to_string());
    }
    let as_control = |error| {
        decode_control(&frame)
            .map(Box::new)
            .map(PeerMessage::Control)
            .map_err(|other| format!("{error}; as a control message: {other}"))
    };
    let as_consensus = |error| {
        decode_consensus(&frame).map(PeerMessage::from).map_err(|other| format!("{error}; as a consensus message: {other}"))
    };
    decode_message(&frame).map(PeerMessage::Data).or_else(as_control).or_else(as_consensus)
}

/// Decodes a request or a transaction.
pub(super) fn call(frame: Bytes) -> Result<Call, String> {
    let frame = parse_frame(frame)?;
    let as_transaction =
        |error| decode_transaction(&frame).map(Call::Transaction).map_err(|other| format!("{error}; as a transaction: {other}"));
    decode_request(&frame).map(Call::Request).or_else(as_transaction)
}

/// Decodes a response.
pub(super) fn reply(frame: Bytes) -> Result<Reply, String> {
    decode_reply(&parse_frame(frame)?).map_err(|error| error.to_string())
}

/// Decodes the response to a transaction.
pub(super) fn transaction_reply(frame: Bytes) -> Result<TransactionReply, String> {
    decode_transaction_reply(&parse_frame(frame)?).map_err(|error| error.to_string())
}

fn encode(write: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Result<Bytes, String> {
    let mut out = BytesMut::new();
    write(&mut out).map_err(|error| error.to_string())?;
    Ok(out.freeze())
}

fn parse_frame(frame: Bytes) -> Result<Frame, String> {
    // Copies only if a duplicate in flight shares the buffer.
    let mut buffer = BytesMut::from(frame);
    match take_frame(&mut buffer, FRAME_BYTES_MAX) {
        Ok(Some(frame)) if buffer.is_empty() => Ok(frame),
        Ok(Some(_)) => Err(format!("{} trailing bytes after the frame", buffer.len())),
        Ok(None) => Err("the frame is truncated".to_string()),
        Err(error) => Err(error.to_string()),
    }
}
