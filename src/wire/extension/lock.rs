//! The frame that carries the locks of Redis commands.
//!
//! Every Redis write adds three records to these frames, so they have a fixed layout in the payload, which is cheaper than MessagePack.

use super::{ExtensionError, ExtensionKind};
use crate::message::OperationId;
use crate::message::lock::{Acquire, Grant, LockId, LockMessage, LockMode, LockName};
use crate::wire::frame::write_numbered_frame;
use crate::wire::{Frame, WireError, positional, printable};
use bytes::{Buf, BufMut, Bytes, BytesMut};

const ACQUIRE_SHARED: u8 = 0;
const ACQUIRE_EXCLUSIVE: u8 = 1;
const RELEASE: u8 = 2;
const ADVANCED: u8 = 3;
/// The tags from this one to 7 are grants, with two flags.
const GRANT: u8 = 4;
const HAS_DIGEST: u8 = 1;
const IS_FORCED: u8 = 2;
/// The tags 8, 9 and 12 are retired.
const EXTENSION: u8 = 13;
const DIGEST_QUERY: u8 = 14;
/// A tag and two numbers.
const RECORD_BYTES: usize = 17;

/// Appends a lock message to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_lock(message: &LockMessage, out: &mut BytesMut) -> Result<(), WireError> {
    let LockMessage { time, ping, pong, acquires, releases, digest_queries, advanced, grants, extensions } = message;
    let mut payload = Vec::with_capacity(RECORD_BYTES * (acquires.len() + releases.len() + grants.len()) + 2 * acquires.len());

    for Acquire { id, name, mode, digest_of } in acquires {
        put_record(&mut payload, if *mode == LockMode::Shared { ACQUIRE_SHARED } else { ACQUIRE_EXCLUSIVE }, *id, name.0);
        // No valid key is longer, so it would get no digest anyway.
        let key = digest_of.as_deref().filter(|key| key.len() <= usize::from(u16::MAX)).unwrap_or_default();
        payload.put_u16(key.len() as u16);
        payload.put_slice(key);
    }

    for (id, name) in releases {
        put_record(&mut payload, RELEASE, *id, name.0);
    }
    for (id, key) in digest_queries {
        put_record(&mut payload, DIGEST_QUERY, *id, key.len() as u64);
        payload.put_slice(key);
    }
    for id in advanced {
        put_record(&mut payload, ADVANCED, *id, 0);
    }

    for Grant { id, digest, is_forced } in grants {
        let tag = GRANT | if digest.is_some() { HAS_DIGEST } else { 0 } | if *is_forced { IS_FORCED } else { 0 };
        put_record(&mut payload, tag, *id, digest.unwrap_or(0));
    }

    for operation in extensions {
        put_record(&mut payload, EXTENSION, LockId(operation.0), 0);
    }

    write_numbered_frame(out, ExtensionKind::Lock as u8, 0, 0, |out| positional::write(out, &(time, ping, pong)), &payload)
}

#[inline]
fn put_record(payload: &mut Vec<u8>, tag: u8, id: LockId, number: u64) {
    let mut record = [tag; RECORD_BYTES];
    record[1..9].copy_from_slice(&id.0.to_be_bytes());
    record[9..].copy_from_slice(&number.to_be_bytes());
    payload.extend_from_slice(&record);
}

/// Decodes a lock message. Its keys are not validated. It shares no memory with the receive buffer.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_lock(frame: &Frame) -> Result<LockMessage, ExtensionError> {
    let invalid = |what: &str| ExtensionError { kind: ExtensionKind::Lock, what: printable(what) };
    if frame.kind() != ExtensionKind::Lock as u8 {
        return Err(invalid(&format!("it has kind {}", frame.kind())));
    }

    let (body, mut payload) = frame.parts();
    let (time, ping, pong) = positional::parse(body).map_err(|error| invalid(&error.to_string()))?;
    let mut message = LockMessage { time, ping, pong, ..LockMessage::default() };
    while !payload.is_empty() {
        take_record(&mut payload, &mut message).ok_or_else(|| invalid("a record is truncated or has an unknown tag"))?;
    }
    Ok(message)
}

#[inline]
fn take_record(payload: &mut &[u8], message: &mut LockMessage) -> Option<()> {
    let tag = payload.try_get_u8().ok()?;
    let id = LockId(payload.try_get_u64().ok()?);
    let number = payload.try_get_u64().ok()?;

    match tag {
        ACQUIRE_SHARED | ACQUIRE_EXCLUSIVE => {
            let length = payload.try_get_u16().ok()?;
            let key = payload.split_off(..usize::from(length))?;
            let mode = if tag == ACQUIRE_SHARED { LockMode::Shared } else { LockMode::Exclusive };
            let digest_of = (!key.is_empty()).then(|| Bytes::copy_from_slice(key));
            message.acquires.push(Acquire { id, name: LockName(number), mode, digest_of });
        }
        RELEASE => message.releases.push((id, LockName(number))),
        DIGEST_QUERY => {
            let key = payload.split_off(..usize::try_from(number).ok()?)?;
            message.digest_queries.push((id, Bytes::copy_from_slice(key)));
        }
        ADVANCED => message.advanced.push(id),
        GRANT..=7 => {
            message.grants.push(Grant { id, digest: (tag & HAS_DIGEST != 0).then_some(number), is_forced: tag & IS_FORCED != 0 })
        }
        EXTENSION => message.extensions.push(OperationId(id.0)),
        _ => return None,
    }
    Some(())
}
