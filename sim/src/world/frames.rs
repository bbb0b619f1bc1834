//! Passes the traffic of clients through the real wire codec, and classifies the messages between peers.

use super::calls::Call;
use crate::trace;
use crate::trace::filter::Category;
use bytes::{Bytes, BytesMut};
use henge::consensus::ConsensusMessage;
use henge::limits::FRAME_BYTES_MAX;
use henge::message::{Message, PartialFetch, Reply, Request, Transaction, TransactionReply};
use henge::unstable::{Event, PeerMessage};
use henge::wire::{
    ExtensionKind, Frame, WireError, decode_reply, decode_request, decode_transaction, decode_transaction_reply, encode_reply,
    encode_request, encode_transaction, encode_transaction_reply, take_frame,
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
