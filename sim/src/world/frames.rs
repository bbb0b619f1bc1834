//! Passes the traffic of clients through the real wire codec, and classifies the messages between peers.

use super::calls::Call;
use crate::trace;
use crate::trace::filter::Category;
use bytes::{Bytes, BytesMut};
use henge::message::Transaction;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::limits::FRAME_BYTES_MAX;
use henge::unstable::message::{PartialFetch, Reply, Request, TransactionResult};
use henge::unstable::peer::Event;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::wire::{
    ExtensionKind, Frame, WireError, decode_reply, decode_request, decode_transaction, decode_transaction_reply, encode_reply,
    encode_request, encode_transaction, encode_transaction_reply, take_frame,
};

/// True for the messages of plain requests, anti-entropy and gossip. Directed runs filter them, and traces follow them by key.
pub(super) fn is_plain(message: &PeerMessage) -> bool {
    use PeerMessage::{Channels, Consensus, Control, Feed, Folders, Heartbeat, Lock, PartialFetch, Query, Retired, Values};
    !matches!(
        message,
        Channels(_)
            | Consensus(_)
            | Control(_)
            | Feed(_)
            | Folders(_)
            | Heartbeat(_)
            | Lock(_)
            | PartialFetch(_)
            | Query(_)
            | Retired(_)
            | Values(_)
    )
}

/// The trace category of a message between peers.
pub(super) fn category(payload: &PeerMessage) -> Category<'_> {
    match payload {
        _ if is_plain(payload) => Category::Message(payload),
        PeerMessage::Consensus(_) | PeerMessage::Lock(_) | PeerMessage::Values(_) => Category::Consensus,
        _ => Category::Background,
    }
}

/// True if a message asks an owner to propose a transaction.
pub(super) fn is_proposal(message: &ConsensusMessage) -> bool {
    matches!(message, ConsensusMessage::Propose(_))
}

/// Reads only the kind, which follows the frame's length.
pub(super) fn is_heartbeat(frame: &[u8]) -> bool {
    frame.get(size_of::<u32>()) == Some(&(ExtensionKind::Heartbeat as u8))
}

pub(super) fn is_control(frame: &[u8]) -> bool {
    frame.get(size_of::<u32>()) == Some(&(ExtensionKind::Control as u8))
}

pub(super) fn is_heartbeat_event(event: &Event) -> bool {
    matches!(event, Event::Message { message: PeerMessage::Heartbeat(_), .. })
}

/// Summarizes a message between peers.
pub(super) fn describe(payload: &PeerMessage) -> String {
    match payload {
        _ if is_plain(payload) => trace::message(payload),
        PeerMessage::Control(control) => format!("{control:?}"),
        PeerMessage::Consensus(messages) => Vec::from_iter(messages.iter().map(trace::transactions::message)).join(" | "),
        PeerMessage::PartialFetch(PartialFetch { fetch, selection }) => {
            format!("{} of {selection:?}", trace::message(&PeerMessage::Fetch(fetch.clone())))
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
pub(super) fn of_transaction_reply(id: u64, reply: &TransactionResult) -> Result<Bytes, String> {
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
pub(super) fn transaction_reply(frame: Bytes) -> Result<TransactionResult, String> {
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
