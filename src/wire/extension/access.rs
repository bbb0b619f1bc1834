//! Frames that manage and replicate tokens.

use super::{ExtensionError, ExtensionKind, decode, decode_body, encode, encode_body};
use crate::auth::{AccessReply, AccessRequest, SecurityReport, TokenSync, Validity};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;
use serde::Deserialize;

/// The body of an access reply.
#[derive(Deserialize)]
struct ReplyBody {
    reply: AccessReply,
    #[serde(default)]
    frontend_certificate: Option<Validity>,
}

/// Appends an access request to a send buffer. The reply echoes `id`.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_access_request(id: u64, request: &AccessRequest, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::AccessRequest, id, request, out)
}

/// Decodes an access request. A token in it is not validated.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_access_request(frame: &Frame) -> Result<AccessRequest, ExtensionError> {
    decode(ExtensionKind::AccessRequest, frame)
}

/// Appends the reply to access request `id` to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_access_reply(id: u64, reply: &AccessReply, out: &mut BytesMut) -> Result<(), WireError> {
    match reply {
        AccessReply::Report(SecurityReport { frontend_certificate: Some(validity), .. }) => {
            encode_body(ExtensionKind::AccessReply, id, &(reply, validity), out)
        }
        _ => encode(ExtensionKind::AccessReply, id, reply, out),
    }
}

/// Decodes an access reply.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_access_reply(frame: &Frame) -> Result<AccessReply, ExtensionError> {
    let ReplyBody { mut reply, frontend_certificate } = decode_body(ExtensionKind::AccessReply, frame)?;
    if let AccessReply::Report(report) = &mut reply {
        report.frontend_certificate = frontend_certificate;
    }
    Ok(reply)
}

/// Appends a replication message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_token_sync(message: &TokenSync, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::TokenSync, 0, message, out)
}

/// Decodes a replication message.
///
/// # Errors
/// If the frame has another kind, is oversized or malformed, or holds an invalid table. The caller must close the link.
pub fn decode_token_sync(frame: &Frame) -> Result<TokenSync, ExtensionError> {
    match decode(ExtensionKind::TokenSync, frame)? {
        TokenSync::Table(table) if !table.is_valid() => {
            Err(ExtensionError { kind: ExtensionKind::TokenSync, what: "its table is inconsistent".into() })
        }
        message => Ok(message),
    }
}

#[cfg(test)]
mod tests;
