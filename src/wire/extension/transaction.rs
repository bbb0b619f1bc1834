//! The frames of a client's transaction and its reply.

use super::{ExtensionError, ExtensionKind, decode, decode_bounded, encode};
use crate::message::bare_failure::BareFailure;
use crate::message::{Failure, Transaction, TransactionOutcome, TransactionResult};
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
pub fn encode_transaction_reply(id: u64, reply: &TransactionResult, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::TransactionReply, id, &reply.as_ref().map_err(BareFailure::from), out)
}

/// Decodes the reply to a transaction.
///
/// # Errors
/// If the frame has another kind or is malformed.
pub fn decode_transaction_reply(frame: &Frame) -> Result<TransactionResult, ExtensionError> {
    let reply: Result<TransactionOutcome, BareFailure> = decode(ExtensionKind::TransactionReply, frame)?;
    Ok(reply.map_err(Failure::from))
}

#[cfg(test)]
mod tests;
