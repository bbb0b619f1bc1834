//! The frames that carry writes for an owner, and the refusal of one.
//!
//! The payload of the first is the CRC-32C of its body. A replica stores a merge result together with the sender's hash of it, so
//! anti-entropy would never find one that was damaged on its way.

use super::{ExtensionError, ExtensionKind, decode, encode};
use crate::message::writes::{MergeResult, ReplicatedWrite, WriteRefusal};
use crate::message::{Apply, DotReport, OperationId};
use crate::vclock::{ExpiresAt, Timestamp};
use crate::wire::body_reader::BodyReader;
use crate::wire::body_writer::BodyWriter;
use crate::wire::contents::Contents;
use crate::wire::frame::write_numbered_frame;
use crate::wire::peer::{read_dot_report, write_dot_report};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

const EXPECTED: &str = "replicated writes";
/// The fields of every write. That of a whole value without a forced sync or a merge result has no others.
const FIELDS_MIN: u32 = 3;
const FIELDS: u32 = 6;
/// The smallest encoding of a write.
const WRITE_BYTES_MIN: usize = 6;
/// Typical overhead of a write, and of a merge result, besides keys and entries.
const FIELDS_BYTES: usize = 48;
const CHECKSUM_BYTES: usize = size_of::<u32>();

/// Appends writes to a send buffer. Requires: there is at least one, and none is a hint.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_writes(writes: &[ReplicatedWrite], out: &mut BytesMut) -> Result<(), WireError> {
    let first = writes[0].apply.operation;
    let result_bytes = |write: &ReplicatedWrite| write.merged.as_ref().map_or(0, |merged| FIELDS_BYTES + merged.entry_bytes());
    let bytes = writes.iter().map(|write| FIELDS_BYTES + write.apply.key.len() + write.apply.entry.len() + result_bytes(write));

    let mut checksum = 0;
    let write_body = |out: &mut BytesMut| {
        let start = out.len();
        BodyWriter::write(out, |out| {
            out.array(1);
            out.array(writes.len());
            let mut last = first;
            for write in writes {
                write_write(write, last, out);
                last = write.apply.operation;
            }
        });
        checksum = crc32c::crc32c(&out[start..]);
    };
    write_numbered_frame(out, ExtensionKind::Writes as u8, first.0, bytes.sum(), write_body, &[0; CHECKSUM_BYTES])?;

    let payload = out.len() - CHECKSUM_BYTES;
    out[payload..].copy_from_slice(&checksum.to_be_bytes());
    Ok(())
}

/// Decodes writes. Their keys and entries are not validated, and are slices of the frame.
///
/// # Errors
/// If the frame has another kind, is malformed or fails its checksum. The caller must close the link.
pub fn decode_writes(frame: &Frame) -> Result<Vec<ReplicatedWrite>, WireError> {
    if frame.kind() != ExtensionKind::Writes as u8 {
        return Err(WireError::UnknownKind { number: frame.kind(), expected: EXPECTED });
    }

    let (bytes, checksum) = frame.parts();
    Contents::of_extension(ExtensionKind::Writes, frame, bytes, checksum).read(1, |body| {
        let mut last = OperationId(frame.id());
        let writes = body.list("writes", WRITE_BYTES_MIN, |body| read_write(body, &mut last))?;

        if writes.is_empty() {
            return Err(body.malformed("writes", "must not be empty"));
        }
        if checksum != crc32c::crc32c(bytes).to_be_bytes() {
            return Err(body.malformed("writes", "the checksum does not match"));
        }
        Ok(writes)
    })
}

/// Appends a refusal to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_refusal(refusal: &WriteRefusal, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::WriteRefusal, refusal.operation.0, &refusal.error, out)
}

/// Decodes a refusal.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_refusal(frame: &Frame) -> Result<WriteRefusal, ExtensionError> {
    Ok(WriteRefusal { operation: OperationId(frame.id()), error: decode(ExtensionKind::WriteRefusal, frame)? })
}

#[inline]
fn write_write(ReplicatedWrite { apply, merged }: &ReplicatedWrite, last: OperationId, out: &mut BodyWriter<'_>) {
    let is_short = apply.report == DotReport::Rest && !apply.needs_sync && merged.is_none();
    out.array(if is_short { FIELDS_MIN } else { FIELDS } as usize);
    out.number(apply.operation.0.wrapping_sub(last.0));
    out.bytes(&apply.key);
    out.bytes(&apply.entry);

    if !is_short {
        write_dot_report(&apply.report, out);
        out.flag(apply.needs_sync);
        out.option(merged.as_deref(), write_result);
    }
}

#[inline]
fn read_write(body: &mut BodyReader<'_>, last: &mut OperationId) -> Result<ReplicatedWrite, WireError> {
    let mut extra = body.fields("write", FIELDS_MIN)?;
    last.0 = last.0.wrapping_add(body.number("write's operation")?);
    let key = body.bytes("write's key")?;
    let entry = body.bytes("write's entry")?;

    let mut write = ReplicatedWrite::from(Apply { report: DotReport::Rest, ..Apply::new(*last, key, entry) });
    if extra > 0 {
        extra = extra.checked_sub(FIELDS - FIELDS_MIN).ok_or_else(|| body.malformed("write", "has too few fields"))?;
        write.apply.report = read_dot_report(body)?;
        write.apply.needs_sync = body.flag("write's sync")?;
        write.merged = body.option(|body| body.array("merge result", 7, read_result))?.map(Box::new);
    }
    body.skip(extra)?;
    Ok(write)
}

fn write_result(out: &mut BodyWriter<'_>, result: &MergeResult) {
    out.array(7);
    out.number(result.base_digest);
    out.number(result.digest);
    out.option(result.entry.as_deref(), BodyWriter::bytes);
    out.number(result.first_expiry.to_stored());
    out.number(result.hidden_at.to_stored());
    out.dots(&result.new_dots);
    out.number(result.newest.0);
}

fn read_result(body: &mut BodyReader<'_>) -> Result<MergeResult, WireError> {
    Ok(MergeResult {
        base_digest: body.number("base digest")?,
        digest: body.number("digest")?,
        entry: body.option(|body| body.bytes("merged entry"))?,
        first_expiry: ExpiresAt::from_stored(body.number("first expiry")?),
        hidden_at: ExpiresAt::from_stored(body.number("last expiry")?),
        new_dots: body.dots("new dots")?,
        newest: Timestamp(body.number("newest time")?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Failure, FailureKind};
    use crate::vclock::{Actor, Dot};
    use crate::wire::extension::tests::{assert_golden, frame};
    use crate::wire::take_frame;

    fn samples() -> Vec<ReplicatedWrite> {
        let apply = |operation| Apply::new(OperationId(operation), "k".into(), "e".into());
        let merged = MergeResult {
            base_digest: 1,
            digest: 2,
            entry: Some("m".into()),
            first_expiry: ExpiresAt::at(3),
            hidden_at: ExpiresAt::NEVER,
            new_dots: [Dot { actor: Actor(4), counter: 5 }].into(),
            newest: Timestamp(6),
        };
        vec![
            Apply { report: DotReport::Rest, ..apply(7) }.into(),
            Apply { needs_sync: true, ..apply(9) }.into(),
            ReplicatedWrite { apply: apply(8), merged: Some(Box::new(merged)) },
        ]
    }

    #[test]
    fn writes_match_the_golden_file() {
        let encode = |writes: &Vec<_>, out: &mut BytesMut| encode_writes(writes, out);
        assert_golden(ExtensionKind::Writes, &[samples()], encode, |frame| Ok(decode_writes(frame).unwrap()));
    }

    #[test]
    fn a_result_may_lack_an_entry_of_its_own() {
        let mut writes = samples();
        writes[2].merged.as_mut().unwrap().entry = None;
        assert_eq!(decode_writes(&frame(|out| encode_writes(&writes, out))).unwrap(), writes);
    }

    #[test]
    fn refusals_match_the_golden_file() {
        let errors = [Failure::new(FailureKind::Storage, "full"), Failure::lacks_values()];
        let samples = errors.map(|error| WriteRefusal { operation: OperationId(7), error });
        assert_golden(ExtensionKind::WriteRefusal, &samples, encode_refusal, decode_refusal);
    }

    #[test]
    fn a_flipped_bit_in_the_body_is_detected() {
        let sound = frame(|out| encode_writes(&samples(), out));
        let (body, checksum) = sound.parts();
        for position in sound.bytes().len() - body.len() - checksum.len()..sound.bytes().len() {
            let mut damaged = BytesMut::from(&sound.bytes()[..]);
            damaged[position] ^= 1;
            assert!(decode_writes(&take_frame(&mut damaged, 1 << 10).unwrap().unwrap()).is_err(), "{position}");
        }
    }
}
