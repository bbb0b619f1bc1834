//! The frames of protocol 3: transactions, and the consensus messages that order them.

use super::{ExtensionError, ExtensionKind, decode, decode_bounded, encode};
use crate::consensus::ConsensusMessage;
use crate::message::bare_failure::BareFailure;
use crate::message::{Failure, Transaction, TransactionOutcome, TransactionReply};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

/// Appends a transaction to a send buffer. The reply echoes `id`.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_transaction(id: u64, transaction: &Transaction, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Transaction, id, transaction, out)
}

/// Decodes a transaction. Its keys, paths and values are not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_transaction(frame: &Frame) -> Result<Transaction, ExtensionError> {
    decode_bounded(ExtensionKind::Transaction, frame)
}

/// Appends the reply to transaction `id` to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_transaction_reply(id: u64, reply: &TransactionReply, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::TransactionReply, id, &reply.as_ref().map_err(BareFailure::from), out)
}

/// Decodes the reply to a transaction.
///
/// # Errors
/// If the frame has another kind or is malformed.
pub fn decode_transaction_reply(frame: &Frame) -> Result<TransactionReply, ExtensionError> {
    let reply: Result<TransactionOutcome, BareFailure> = decode(ExtensionKind::TransactionReply, frame)?;
    Ok(reply.map_err(Failure::from))
}

/// Appends a consensus message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_consensus(message: &ConsensusMessage, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Consensus, 0, message, out)
}

/// Decodes a consensus message. Its partition and entries are not validated. It shares no memory with the receive buffer.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_consensus(frame: &Frame) -> Result<ConsensusMessage, ExtensionError> {
    decode(ExtensionKind::Consensus, frame)
}

#[cfg(test)]
mod tests;
