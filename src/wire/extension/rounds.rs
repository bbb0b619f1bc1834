//! The frame that carries consensus messages of any number of partitions.
//!
//! The messages of an undisturbed round are encoded by hand. The others use serde.

mod appends;
mod proposals;

use super::ExtensionKind;
use crate::consensus::{Batch, ConsensusMessage, Delta, Heads, KeyState, ReadRequest, ReadResponse};
use crate::membership::paxos::Ballot;
use crate::message::OperationId;
use crate::vclock::Actor;
use crate::wire::body_reader::BodyReader;
use crate::wire::body_writer::BodyWriter;
use crate::wire::contents::Contents;
use crate::wire::frame::write_numbered_frame;
use crate::wire::positional::{read_field, write_field};
use crate::wire::{Frame, WireError};
use bytes::{BufMut, Bytes, BytesMut};
use rmp::Marker;

const OTHER: u8 = 0;
const PROPOSE: u8 = 1;
const FORWARDED: u8 = 2;
const READ: u8 = 3;
const READ_RESULT: u8 = 4;
const ACCEPT: u8 = 5;
const ACCEPTED: u8 = 6;
const TENTATIVE: u8 = 7;
const PEEK: u8 = 8;
const PEEK_RESULT: u8 = 9;

const EXPECTED: &str = "consensus messages";
/// A frame of this size takes no further message, so the largest one still fits.
const BODY_BYTES_TARGET: usize = 64 << 10;
/// The smallest encodings of a message, and of a pair.
const ITEM_BYTES_MIN: usize = 3;

/// Appends a frame with the first messages to a send buffer, and returns their number. That is 0 only if there are none.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_rounds(messages: &[ConsensusMessage], out: &mut BytesMut) -> Result<usize, WireError> {
    let mut count: u16 = 0;
    let write_body = |out: &mut BytesMut| {
        // The length of the list is known only at its end.
        out.put_slice(&[Marker::FixArray(1).to_u8(), Marker::Array16.to_u8(), 0, 0]);
        let start = out.len();

        BodyWriter::write(out, |out| {
            for message in messages.iter().take(u16::MAX.into()) {
                write_message(message, out);
                count += 1;
                if out.position() - start >= BODY_BYTES_TARGET {
                    break;
                }
            }
        });
        out[start - size_of::<u16>()..start].copy_from_slice(&count.to_be_bytes());
    };

    write_numbered_frame(out, ExtensionKind::Rounds as u8, 0, 0, write_body, &[])?;
    Ok(count.into())
}

/// Decodes the messages. Their partitions and entries are not validated. Only those of a batch, which a register keeps, share no
/// memory with the receive buffer.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_rounds(frame: &Frame) -> Result<Vec<ConsensusMessage>, WireError> {
    if frame.kind() != ExtensionKind::Rounds as u8 {
        return Err(WireError::UnknownKind { number: frame.kind(), expected: EXPECTED });
    }

    let (body, payload) = frame.parts();
    let contents = Contents::of_extension(ExtensionKind::Rounds, frame, body, payload);
    contents.read_without_payload(1, |body| body.list("messages", ITEM_BYTES_MIN, read_message))
}

fn write_message(message: &ConsensusMessage, out: &mut BodyWriter<'_>) {
    out.array(2);
    match message {
        ConsensusMessage::Propose(proposal) => {
            out.number(PROPOSE);
            proposals::write_proposal(proposal, out);
        }
        ConsensusMessage::Forwarded { id, outcome } => {
            out.number(FORWARDED);
            proposals::write_outcome(*id, outcome, out);
        }
        ConsensusMessage::Read(request) => {
            out.number(READ);
            write_read(request, out);
        }
        ConsensusMessage::ReadResult(ReadResponse { partition, id, is_voter, states: Ok(states) }) => {
            out.number(READ_RESULT);
            out.array(4);
            out.number(*partition);
            out.number(id.0);
            out.flag(*is_voter);
            out.list(states, write_state);
        }
        ConsensusMessage::Accept { partition, ballot, batch } => {
            out.number(ACCEPT);
            out.array(3);
            out.number(*partition);
            ballot.write(out);
            batch.write(out);
        }
        ConsensusMessage::Accepted { partition, ballot, is_voter } => {
            out.number(ACCEPTED);
            out.array(3);
            out.number(*partition);
            ballot.write(out);
            out.flag(*is_voter);
        }
        ConsensusMessage::Tentative(reply) => {
            out.number(TENTATIVE);
            appends::write_tentative(reply, out);
        }
        ConsensusMessage::Peek(request) => {
            out.number(PEEK);
            appends::write_peek(request, out);
        }
        ConsensusMessage::PeekResult(response) => {
            out.number(PEEK_RESULT);
            appends::write_peek_result(response, out);
        }
        other => {
            out.number(OTHER);
            write_field(out, other);
        }
    }
}

fn read_message(body: &mut BodyReader<'_>) -> Result<ConsensusMessage, WireError> {
    body.array("message", 2, |body| match body.number("tag")? {
        OTHER => read_field(body, "message"),
        PROPOSE => proposals::read_proposal(body),
        FORWARDED => proposals::read_outcome(body).map(|(id, outcome)| ConsensusMessage::Forwarded { id, outcome }),
        READ => body.array("read", 5, read_read),
        READ_RESULT => body.array("read result", 4, read_read_result),
        ACCEPT => body.array("accept", 3, |body| {
            Ok(ConsensusMessage::Accept {
                partition: body.number("partition")?,
                ballot: read_ballot(body)?,
                batch: read_batch(body)?,
            })
        }),
        ACCEPTED => body.array("accepted", 3, |body| {
            let partition = body.number("partition")?;
            Ok(ConsensusMessage::Accepted { partition, ballot: read_ballot(body)?, is_voter: body.flag("voter")? })
        }),
        TENTATIVE => appends::read_tentative(body).map(ConsensusMessage::Tentative),
        PEEK => appends::read_peek(body).map(ConsensusMessage::Peek),
        PEEK_RESULT => appends::read_peek_result(body).map(ConsensusMessage::PeekResult),
        _ => Err(body.malformed("tag", "expected 0 to 9")),
    })
}

fn write_read(request: &ReadRequest, out: &mut BodyWriter<'_>) {
    out.array(5);
    out.number(request.partition);
    out.number(request.id.0);
    request.ballot.write(out);
    out.list(&request.keys, |out, (key, hash)| {
        out.array(2);
        out.bytes(key);
        out.option(*hash, BodyWriter::number);
    });
    out.flag(request.adds_data);
}

fn read_read(body: &mut BodyReader<'_>) -> Result<ConsensusMessage, WireError> {
    let read_key = |body: &mut BodyReader<'_>| Ok((body.bytes("key")?, body.option(|body| body.number("hash"))?));
    Ok(ConsensusMessage::Read(ReadRequest {
        partition: body.number("partition")?,
        id: OperationId(body.number("operation")?),
        ballot: read_ballot(body)?,
        keys: body.list("keys", ITEM_BYTES_MIN, |body| body.array("key", 2, read_key))?,
        adds_data: body.flag("adds data")?,
    }))
}

fn write_state(out: &mut BodyWriter<'_>, state: &KeyState) {
    out.array(2);
    out.number(state.hash);
    out.bytes(&state.entry);
}

fn read_read_result(body: &mut BodyReader<'_>) -> Result<ConsensusMessage, WireError> {
    let read_state = |body: &mut BodyReader<'_>| Ok(KeyState { hash: body.number("hash")?, entry: body.bytes("entry")? });
    Ok(ConsensusMessage::ReadResult(ReadResponse {
        partition: body.number("partition")?,
        id: OperationId(body.number("operation")?),
        is_voter: body.flag("voter")?,
        states: Ok(body.list("states", ITEM_BYTES_MIN, |body| body.array("state", 2, read_state))?),
    }))
}

#[inline]
fn read_ballot(body: &mut BodyReader<'_>) -> Result<Ballot, WireError> {
    body.array("ballot", 2, |body| Ok(Ballot { round: body.number("round")?, actor: Actor(body.number("actor")?) }))
}

/// The inverse of [`Batch::write`].
fn read_batch(body: &mut BodyReader<'_>) -> Result<Batch, WireError> {
    let read_delta = |body: &mut BodyReader<'_>| Ok(Delta { key: body.copied_bytes("key")?, entry: body.copied_bytes("entry")? });

    let extra = body.fields("batch", 3)?;
    let batch = Batch {
        history: body.small_list("proposers", ITEM_BYTES_MIN, read_ballot)?,
        fencing_token: body.number("fencing token")?,
        deltas: body.list("deltas", ITEM_BYTES_MIN, |body| body.array("delta", 2, read_delta))?,
        receipts: if extra > 0 { body.copied_bytes("receipts")? } else { Bytes::new() },
        heads: Heads(if extra > 1 {
            body.list("heads", ITEM_BYTES_MIN, |body| body.array("head", 2, read_delta))?
        } else {
            Vec::new()
        }),
    };
    body.skip(extra.saturating_sub(2))?;
    Ok(batch)
}
