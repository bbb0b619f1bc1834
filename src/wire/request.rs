//! Encoding of client requests.

use super::body_reader::BodyReader;
use super::body_writer::BodyWriter;
use super::contents::Contents;
use super::extension::folders::encode_reverse_list;
use super::extension::query::{decode_query, encode_query};
use super::frame::write_frame;
use super::membership::ChangeBody;
use super::{ExtensionKind, Frame, Kind, WireError, positional};
use crate::message::folders::Direction;
use crate::message::{
    Body, Change, Expire, Form, Get, List, PatchBody, PlainRead, PlainWrite, Put, Remove, Request, Typed, Update, patch_of,
};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Space reserved for the small, bounded fields of a frequent request.
const SMALL_FIELDS_BYTES: usize = 96;

/// Appends a request to a send buffer. `id` is chosen by the client and echoed in the response.
///
/// # Errors
/// `FrameTooLarge` if it exceeds `limits::FRAME_BYTES_MAX`; the buffer's contents are unchanged.
#[inline]
pub fn encode_request(id: u64, request: &Request, out: &mut BytesMut) -> Result<(), WireError> {
    match request {
        Request::Scan { list, direction: Direction::Reverse, .. } => encode_reverse_list(id, list, out),
        Request::Query(query) => encode_query(id, query, out),
        _ => write_frame(
            out,
            request_kind(request),
            id,
            body_bytes(request),
            |out| write_body(request, out),
            &request_payload(request),
        ),
    }
}

/// Decodes a request. Keys, contexts and values are slices of the frame.
///
/// # Errors
/// `UnknownKind` or `Malformed`. The caller should respond with `WireError::failure`, using the frame's ID.
#[inline]
pub fn decode_request(frame: &Frame) -> Result<Request, WireError> {
    if frame.kind() == ExtensionKind::Query as u8 {
        return Ok(Request::Query(Box::new(decode_query(frame)?)));
    }
    read_request(&Contents::from_frame(frame, EXPECTED)?)
}

pub(super) const EXPECTED: &str = "request";
const OWN_FRAME: &str = "a query has a frame of its own, and is never forwarded";

#[inline]
pub(super) fn request_kind(request: &Request) -> Kind {
    match request {
        Request::Write(write) => match write.change {
            Change::Put(_) => Kind::Put,
            Change::Delete { .. } => Kind::Remove,
            Change::Expire => Kind::Expire,
            Change::Set { .. } | Change::Merge(_) | Change::Members(_) | Change::Increment { .. } | Change::Elements { .. } => {
                Kind::Update
            }
        },
        Request::Read(_) => Kind::Get,
        Request::Scan { .. } => Kind::List,
        Request::Ring => Kind::AskRing,
        Request::Status => Kind::AskStatus,
        Request::Describe => Kind::Describe,
        Request::Form(_) => Kind::Form,
        Request::Why(_) => Kind::Why,
        Request::Query(_) => unreachable!("{OWN_FRAME}"),
    }
}

/// The raw bytes that follow the body.
#[inline]
pub(super) fn request_payload(request: &Request) -> Cow<'_, [u8]> {
    let Request::Write(write) = request else { return Cow::Borrowed(&[]) };
    match &write.change {
        Change::Put(Body::Bytes(payload) | Body::Json(payload)) | Change::Set { json: payload, .. } | Change::Merge(payload) => {
            Cow::Borrowed(payload)
        }
        Change::Put(Body::Typed(typed)) => Cow::Borrowed(typed.as_packed()),
        Change::Members(members) => Cow::Owned(patch_of(members).into()),
        Change::Delete { .. } | Change::Increment { .. } | Change::Elements { .. } | Change::Expire => Cow::Borrowed(&[]),
    }
}

/// Estimated body size.
#[inline]
fn body_bytes(request: &Request) -> usize {
    let variable_bytes = match request {
        Request::Write(write) => write.key.len() + write.context.len(),
        Request::Read(read) => read.key.len() + read.session.len(),
        _ => 0,
    };
    SMALL_FIELDS_BYTES + variable_bytes
}

#[inline]
pub(super) fn write_body(request: &Request, out: &mut BytesMut) {
    match request {
        Request::Write(write) => BodyWriter::write(out, |out| match &write.change {
            Change::Put(body) => write_put(write, body, out),
            Change::Delete { path } => write_remove(write, path, out),
            Change::Expire => write_expire(write, out),
            Change::Set { path, .. } => write_update(write, PATCH_SET, path, out),
            Change::Merge(_) | Change::Members(_) => write_update(write, PATCH_MERGE, "", out),
            Change::Increment { path, .. } => write_update(write, PATCH_INCREMENT, path, out),
            Change::Elements { path, .. } => write_update(write, PATCH_ELEMENTS, path, out),
        }),
        Request::Read(read) => BodyWriter::write(out, |out| write_get(read, out)),
        Request::Scan { list, .. } => positional::write(out, list),
        Request::Ring | Request::Status | Request::Describe => BodyWriter::write(out, |out| out.array(0)),
        Request::Why(why) => positional::write(out, why),
        Request::Query(_) => unreachable!("{OWN_FRAME}"),
        Request::Form(form) => positional::write(out, &FormBody { change: ChangeBody(form.change.clone()) }),
    }
}

#[inline]
pub(super) fn read_request(contents: &Contents<'_>) -> Result<Request, WireError> {
    Ok(match contents.kind {
        Kind::Put => contents.read(9, |body| read_put(body, contents))?.into(),
        Kind::Remove => contents.read_without_payload(7, read_remove)?.into(),
        Kind::Update => contents.read(10, |body| read_update(body, contents))?.into(),
        Kind::Get => contents.read_without_payload(7, read_get)?.into(),
        Kind::List => contents.read_positional::<List>()?.into(),
        Kind::AskRing => without_fields(contents, Request::Ring)?,
        Kind::AskStatus => without_fields(contents, Request::Status)?,
        Kind::Describe => without_fields(contents, Request::Describe)?,
        Kind::Expire => contents.read_without_payload(7, read_expire)?.into(),
        Kind::Why => Request::Why(contents.read_positional()?),
        Kind::Form => Request::Form(Form { change: contents.read_positional::<FormBody>()?.change.0 }),
        _ => return Err(contents.unexpected(EXPECTED)),
    })
}

fn without_fields(contents: &Contents<'_>, request: Request) -> Result<Request, WireError> {
    contents.read_without_payload(0, |_| Ok(request))
}

#[derive(Serialize, Deserialize)]
struct FormBody {
    change: ChangeBody,
}

/// Wire tags of the payload formats.
pub(super) const FORMAT_BYTES: u8 = 0;
pub(super) const FORMAT_JSON: u8 = 1;
pub(super) const FORMAT_COUNTER: u8 = 2;
pub(super) const FORMAT_SET: u8 = 3;
pub(super) const FORMAT_TYPED: u8 = 4;

/// Wire tags of the patch kinds.
const PATCH_SET: u8 = 0;
const PATCH_MERGE: u8 = 1;
const PATCH_INCREMENT: u8 = 2;
const PATCH_ELEMENTS: u8 = 3;

#[inline]
fn write_put(put: &PlainWrite, body: &Body, out: &mut BodyWriter<'_>) {
    out.array(9);
    out.bytes(&put.key);
    out.number(match body {
        Body::Bytes(_) => FORMAT_BYTES,
        Body::Json(_) => FORMAT_JSON,
        Body::Typed(_) => FORMAT_TYPED,
    });
    out.bytes(&put.context);
    out.quorum(put.w);
    out.number(put.deadline_ms);
    out.retry(&put.retry);
    out.flag(put.strict);
    out.number(put.expiry.encode());
    out.flag(put.wants_context);
}

#[inline]
fn read_put(body: &mut BodyReader<'_>, contents: &Contents<'_>) -> Result<Put, WireError> {
    Ok(Put {
        key: body.bytes("key")?,
        body: match body.number("format")? {
            FORMAT_BYTES => Body::Bytes(contents.payload()),
            FORMAT_JSON => Body::Json(contents.payload()),
            FORMAT_TYPED => Body::Typed(typed(body, contents.payload())?),
            _ => return Err(body.malformed("format", "expected 0 (bytes), 1 (JSON) or 4 (typed bytes)")),
        },
        context: body.bytes("context")?,
        w: body.quorum("w")?,
        deadline_ms: body.number("deadline_ms")?,
        retry: body.retry("retry")?,
        strict: body.flag("strict")?,
        ttl_ms: body.number("ttl_ms")?,
        wants_context: body.flag("wants_context")?,
    })
}

/// Decodes a typed value, validating its content type at the protocol boundary.
pub(super) fn typed(body: &BodyReader<'_>, packed: Bytes) -> Result<Typed, WireError> {
    Typed::from_packed(packed).map_err(|error| body.malformed("value", &error.to_string()))
}

fn write_remove(remove: &PlainWrite, path: &str, out: &mut BodyWriter<'_>) {
    out.array(7);
    out.bytes(&remove.key);
    out.text(path);
    out.bytes(&remove.context);
    out.quorum(remove.w);
    out.number(remove.deadline_ms);
    out.retry(&remove.retry);
    out.flag(remove.strict);
}

fn read_remove(body: &mut BodyReader<'_>) -> Result<Remove, WireError> {
    Ok(Remove {
        key: body.bytes("key")?,
        path: body.text("path")?,
        context: body.bytes("context")?,
        w: body.quorum("w")?,
        deadline_ms: body.number("deadline_ms")?,
        retry: body.retry("retry")?,
        strict: body.flag("strict")?,
    })
}

fn write_update(update: &PlainWrite, patch: u8, path: &str, out: &mut BodyWriter<'_>) {
    out.array(10);
    out.bytes(&update.key);
    out.number(patch);
    out.text(path);
    out.bytes(&update.context);
    out.quorum(update.w);
    out.number(update.deadline_ms);
    out.retry(&update.retry);
    out.flag(update.strict);
    out.number(update.expiry.encode());

    match &update.change {
        Change::Increment { amount, .. } => out.signed(*amount),
        Change::Elements { add, remove, .. } => {
            out.array(2);
            out.list(add, |out, member| out.bytes(member));
            out.list(remove, |out, member| out.bytes(member));
        }
        _ => out.nil(),
    }
}

fn read_update(body: &mut BodyReader<'_>, contents: &Contents<'_>) -> Result<Update, WireError> {
    let key: Bytes = body.bytes("key")?;
    let number = body.number("patch")?;
    let path = body.text("path")?;
    let context = body.bytes("context")?;
    let w = body.quorum("w")?;
    let deadline_ms = body.number("deadline_ms")?;
    let retry = body.retry("retry")?;
    let strict = body.flag("strict")?;
    let ttl_ms = body.number("ttl_ms")?;

    let patch = read_patch(body, contents, number, path)?;
    Ok(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms })
}

/// Increments and set changes are in the body's last field; JSON patches are in the payload.
fn read_patch(body: &mut BodyReader<'_>, contents: &Contents<'_>, number: u8, path: String) -> Result<PatchBody, WireError> {
    let json = contents.payload();
    match number {
        PATCH_MERGE if !path.is_empty() => Err(body.malformed("path", "not allowed in a merge patch")),
        PATCH_SET | PATCH_MERGE => {
            body.nil("change")?;
            Ok(if number == PATCH_SET { PatchBody::Set { path, json } } else { PatchBody::Merge { json } })
        }
        PATCH_INCREMENT => {
            contents.no_payload()?;
            Ok(PatchBody::Increment { path, amount: body.signed("change")? })
        }
        PATCH_ELEMENTS => {
            contents.no_payload()?;
            let extra = body.fields("change", 2)?;
            let mut members = || body.list("change", 2, |body| body.bytes("change"));
            let add = members()?;
            let remove = members()?;
            body.skip(extra)?;
            Ok(PatchBody::Elements { path, add, remove })
        }
        _ => Err(body.malformed("patch", "expected 0 (set), 1 (merge), 2 (increment) or 3 (elements)")),
    }
}

fn write_expire(expire: &PlainWrite, out: &mut BodyWriter<'_>) {
    out.array(7);
    out.bytes(&expire.key);
    out.number(expire.expiry.time_ms());
    out.bytes(&expire.context);
    out.quorum(expire.w);
    out.number(expire.deadline_ms);
    out.retry(&expire.retry);
    out.flag(expire.strict);
}

fn read_expire(body: &mut BodyReader<'_>) -> Result<Expire, WireError> {
    Ok(Expire {
        key: body.bytes("key")?,
        expiry_ms: body.number("expiry_ms")?,
        context: body.bytes("context")?,
        w: body.quorum("w")?,
        deadline_ms: body.number("deadline_ms")?,
        retry: body.retry("retry")?,
        strict: body.flag("strict")?,
    })
}

#[inline]
fn write_get(get: &PlainRead, out: &mut BodyWriter<'_>) {
    out.array(7);
    out.bytes(&get.key);
    out.text(&get.part.to_text());
    out.quorum(get.r);
    out.bytes(&get.session);
    out.flag(get.last_writer_wins);
    out.number(get.deadline_ms);
    out.flag(get.wants_context);
}

#[inline]
fn read_get(body: &mut BodyReader<'_>) -> Result<Get, WireError> {
    Ok(Get {
        key: body.bytes("key")?,
        path: body.text("path")?,
        r: body.quorum("r")?,
        session: body.bytes("session")?,
        last_writer_wins: body.flag("last_writer_wins")?,
        deadline_ms: body.number("deadline_ms")?,
        wants_context: body.flag("wants_context")?,
    })
}
