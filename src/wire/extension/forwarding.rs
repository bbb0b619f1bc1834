//! The frame that carries a forwarded request, its reply or a drain notice. Its ID is the forwarding peer's operation.
//!
//! The fields that every request has are encoded by hand. The enums, which may grow, use serde and travel by name.

use super::ExtensionKind;
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::message::{Body, Change, Found, OperationId, Part, PlainRead, PlainWrite, Reply, Request, WriteExpiry};
use crate::vclock::Timestamp;
use crate::wire::body_reader::BodyReader;
use crate::wire::body_writer::BodyWriter;
use crate::wire::contents::Contents;
use crate::wire::frame::write_numbered_frame;
use crate::wire::positional::{read_field, write_field};
use crate::wire::{Frame, WireError, reply};
use bytes::BytesMut;

const READ: u8 = 0;
const WRITE: u8 = 1;
const WRITTEN: u8 = 2;
const FOUND: u8 = 3;
const MISSING: u8 = 4;
const MEMBERS: u8 = 5;
const DIVERGED: u8 = 6;
const FAILED: u8 = 7;
const DRAIN: u8 = 8;
const DRAINED: u8 = 9;

const EXPECTED: &str = "forwarded request or reply";
/// The space that is reserved for a body, so that a large payload is not moved.
const BODY_BYTES: usize = 256;

#[inline]
fn tag_of(body: &ForwardBody) -> u8 {
    match body {
        ForwardBody::Request(Request::Read(_), _) => READ,
        ForwardBody::Request(Request::Write(_), _) => WRITE,
        ForwardBody::Reply(Reply::Written(_)) => WRITTEN,
        ForwardBody::Reply(Reply::Found(_)) => FOUND,
        ForwardBody::Reply(Reply::Missing(_)) => MISSING,
        ForwardBody::Reply(Reply::Members(_)) => MEMBERS,
        ForwardBody::Reply(Reply::Diverged { .. }) => DIVERGED,
        ForwardBody::Reply(Reply::Failed(_)) => FAILED,
        ForwardBody::Drain => DRAIN,
        ForwardBody::Drained => DRAINED,
        ForwardBody::Request(..) | ForwardBody::Reply(_) => unreachable!("only reads and writes are forwarded"),
    }
}

/// Appends a message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_forwarding(message: &ForwardMessage, out: &mut BytesMut) -> Result<(), WireError> {
    let kind = ExtensionKind::Forwarding as u8;
    write_numbered_frame(out, kind, message.id.0, BODY_BYTES, |out| write_body(message, out), payload(message))
}

/// Decodes a message. Its key, its context and a value in the payload are slices of the frame.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_forwarding(frame: &Frame) -> Result<ForwardMessage, WireError> {
    if frame.kind() != ExtensionKind::Forwarding as u8 {
        return Err(WireError::UnknownKind { number: frame.kind(), expected: EXPECTED });
    }

    let (body, payload) = frame.parts();
    read(frame, frame.id(), body, payload)
}

/// The raw bytes that follow the body.
#[inline]
pub(super) fn payload(message: &ForwardMessage) -> &[u8] {
    match &message.body {
        ForwardBody::Request(Request::Write(PlainWrite { change: Change::Put(Body::Bytes(value)), .. }), _) => value,
        ForwardBody::Reply(Reply::Found(Found { value: Some(value), .. })) => reply::value_parts(value).1,
        _ => &[],
    }
}

pub(super) fn write_body(message: &ForwardMessage, out: &mut BytesMut) {
    let lock = if let ForwardBody::Request(_, lock) = &message.body { lock.as_ref() } else { None };

    BodyWriter::write(out, |out| {
        out.array(4);
        out.option(message.clock, |out, time| out.number(time.0));
        out.option(lock, write_field);
        out.number(tag_of(&message.body));

        match &message.body {
            ForwardBody::Request(Request::Read(read), _) => encode_read(read, out),
            ForwardBody::Request(Request::Write(write), _) => encode_write(write, out),
            ForwardBody::Reply(Reply::Written(receipt)) => reply::write_written(receipt, out),
            ForwardBody::Reply(Reply::Found(found)) => reply::write_found(found, out),
            ForwardBody::Reply(Reply::Missing(missing)) => reply::write_missing(missing, out),
            ForwardBody::Reply(Reply::Members(found)) => write_field(out, found),
            ForwardBody::Reply(Reply::Diverged { answered }) => out.number(*answered),
            ForwardBody::Reply(Reply::Failed(failure)) => write_field(out, failure),
            _ => out.nil(),
        }
    });
}

/// `body` and `payload` are slices of the frame.
pub(super) fn read(frame: &Frame, id: u64, body: &[u8], payload_bytes: &[u8]) -> Result<ForwardMessage, WireError> {
    let contents = &Contents::of_extension(ExtensionKind::Forwarding, frame, body, payload_bytes);
    let message = contents.read(4, |body| {
        let clock = body.option(|body| body.number("clock"))?.map(Timestamp);
        let lock = body.option(|body| read_field(body, "lock"))?;

        let body = match body.number("tag")? {
            READ => ForwardBody::Request(Request::Read(body.array("contents", 7, decode_read)?), lock),
            WRITE => ForwardBody::Request(Request::Write(decode_write(body, contents)?), lock),
            WRITTEN => ForwardBody::Reply(Reply::Written(body.array("contents", 6, reply::read_written)?)),
            FOUND => ForwardBody::Reply(Reply::Found(body.array("contents", 9, |body| reply::read_found(body, contents))?)),
            MISSING => ForwardBody::Reply(Reply::Missing(body.array("contents", 2, reply::read_missing)?)),
            MEMBERS => ForwardBody::Reply(Reply::Members(read_field(body, "members")?)),
            DIVERGED => ForwardBody::Reply(Reply::Diverged { answered: body.number("answered")? }),
            FAILED => ForwardBody::Reply(Reply::Failed(read_field(body, "failure")?)),
            DRAIN => body.skip(1).map(|()| ForwardBody::Drain)?,
            DRAINED => body.skip(1).map(|()| ForwardBody::Drained)?,
            _ => return Err(body.malformed("tag", "expected 0 to 9")),
        };
        Ok(ForwardMessage { id: OperationId(id), clock, body })
    })?;

    if payload(&message).is_empty() {
        contents.no_payload()?;
    }
    Ok(message)
}

fn encode_read(read: &PlainRead, out: &mut BodyWriter<'_>) {
    out.array(7);
    out.bytes(&read.key);
    match &read.part {
        Part::Whole => out.nil(),
        part => write_field(out, part),
    }

    out.quorum(read.r);
    out.bytes(&read.session);
    out.flag(read.last_writer_wins);
    out.number(read.deadline_ms);
    out.flag(read.wants_context);
}

fn decode_read(body: &mut BodyReader<'_>) -> Result<PlainRead, WireError> {
    Ok(PlainRead {
        key: body.bytes("key")?,
        part: body.option(|body| read_field(body, "part"))?.unwrap_or(Part::Whole),
        r: body.quorum("r")?,
        session: body.bytes("session")?,
        last_writer_wins: body.flag("last_writer_wins")?,
        deadline_ms: body.number("timeout")?,
        wants_context: body.flag("wants_context")?,
    })
}

fn encode_write(write: &PlainWrite, out: &mut BodyWriter<'_>) {
    // The last field is left out while it has the value that a receiver would assume.
    let names_type_check = write.is_type_checked != was_type_checked(&write.change, write.expiry);
    out.array(if names_type_check { 11 } else { 10 });
    out.bytes(&write.key);
    match &write.change {
        Change::Put(Body::Bytes(_)) => out.nil(),
        change => write_field(out, change),
    }
    match &write.expiry {
        WriteExpiry::Unset => out.nil(),
        expiry => write_field(out, expiry),
    }

    out.bytes(&write.context);
    out.quorum(write.w);
    out.flag(write.strict);
    out.number(write.deadline_ms);
    out.retry(&write.retry);
    out.flag(write.wants_context);
    out.flag(write.last_writer_wins);
    if names_type_check {
        out.flag(write.is_type_checked);
    }
}

/// Protocol 9 has no field for that. It takes for a Redis command every write that has read its key, or only removes members.
fn was_type_checked(change: &Change, expiry: WriteExpiry) -> bool {
    expiry.kept().is_some() || matches!(change, Change::Elements { add, .. } if add.is_empty())
}

fn decode_write(body: &mut BodyReader<'_>, contents: &Contents<'_, ExtensionKind>) -> Result<PlainWrite, WireError> {
    let appended = body.fields("contents", 10)?;
    let key = body.bytes("key")?;
    let change = body.option(|body| read_field(body, "change"))?.unwrap_or_else(|| Change::Put(Body::Bytes(contents.payload())));
    let expiry = body.option(|body| read_field(body, "expiry"))?.unwrap_or(WriteExpiry::Unset);
    let is_assumed_checked = was_type_checked(&change, expiry);

    let write = PlainWrite {
        key,
        change,
        expiry,
        context: body.bytes("context")?,
        w: body.quorum("w")?,
        strict: body.flag("strict")?,
        deadline_ms: body.number("timeout")?,
        retry: body.retry("retry")?,
        wants_context: body.flag("wants_context")?,
        last_writer_wins: body.flag("last_writer_wins")?,
        is_type_checked: if appended > 0 { body.flag("is_type_checked")? } else { is_assumed_checked },
    };
    body.skip(appended.saturating_sub(1))?;
    Ok(write)
}

#[cfg(test)]
mod tests;
