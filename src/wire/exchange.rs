//! Encoding of anti-entropy messages. The frame ID is the pull ID. These messages are small and frequent, so their lists are packed
//! into byte strings (`front_coded`).

use super::body_reader::BodyReader;
use super::body_writer::BodyWriter;
use super::contents::Contents;
use super::front_coded::{Cursor, put_nibbles, put_short, read_keys, read_prefixes, take_nibbles, write_keys, write_prefixes};
use super::{Kind, WireError};
use crate::message::{
    Compare, Compared, Declined, Entries, ExchangeMessage, FetchEntries, KeyContext, OperationId, Step, Walk, Walked,
    dot_set_approx_bytes,
};
use crate::vclock::{DotSet, decode_dot_set, encode_dot_set};
use bytes::BytesMut;

/// Step flag: the step lists keys instead of Merkle hashes.
const LISTS_KEYS: u8 = 1;
/// Step flag: the Merkle hashes are preceded by the hash of the key equal to the prefix.
const HAS_OWN_HASH: u8 = 2;

pub(super) fn kind_of(exchange: &ExchangeMessage) -> Kind {
    match exchange {
        ExchangeMessage::Compare(_) => Kind::Compare,
        ExchangeMessage::Compared(_) => Kind::Compared,
        ExchangeMessage::Walk(_) => Kind::Walk,
        ExchangeMessage::Walked(_) => Kind::Walked,
        ExchangeMessage::FetchEntries(_) => Kind::FetchEntries,
        ExchangeMessage::Entries(_) => Kind::Entries,
        ExchangeMessage::Declined(_) => Kind::Declined,
    }
}

pub(super) fn write_body(exchange: &ExchangeMessage, out: &mut BytesMut) {
    BodyWriter::write(out, |out| match exchange {
        ExchangeMessage::Compare(Compare { pull: _, partition, known, snapshot, page }) => {
            out.array(4);
            out.number(*partition);
            out.number(*known);
            out.number(*snapshot);
            out.number(*page);
        }
        ExchangeMessage::Compared(Compared { pull: _, page, count, sum, digest, clock, contexts, snapshot, complete }) => {
            out.array(8);
            out.number(*page);
            out.number(*count);
            out.number(*sum);
            out.number(*digest);
            out.option(clock.as_ref(), write_dot_set);
            out.list(contexts, |out, KeyContext { key, hash, context }| {
                out.array(3);
                out.bytes(key);
                out.number(*hash);
                write_dot_set(out, context);
            });
            out.number(*snapshot);
            out.flag(*complete);
        }
        ExchangeMessage::Walk(Walk { pull: _, ask, partition, prefixes }) => {
            out.array(3);
            out.number(*ask);
            out.number(*partition);
            write_prefixes(out, prefixes);
        }
        ExchangeMessage::Walked(Walked { pull: _, ask, steps }) => {
            out.array(2);
            out.number(*ask);
            out.list(steps, write_step);
        }
        ExchangeMessage::FetchEntries(FetchEntries { pull: _, ask, partition, known, keys }) => {
            out.array(4);
            out.number(*ask);
            out.number(*partition);
            out.number(*known);
            write_keys(out, keys);
        }
        ExchangeMessage::Entries(Entries { pull: _, ask, digest, clock, entries, unreadable }) => {
            out.array(5);
            out.number(*ask);
            out.number(*digest);
            out.option(clock.as_ref(), write_dot_set);
            out.list(entries, |out, (index, entry)| {
                out.array(2);
                out.number(*index);
                out.bytes(entry);
            });
            out.list(unreadable, |out, index| out.number(*index));
        }
        ExchangeMessage::Declined(Declined { pull: _, reason }) => {
            out.array(1);
            out.text(reason);
        }
    });
}

/// Decodes an anti-entropy message; `None` for any other frame kind.
pub(super) fn read(pull: OperationId, contents: &Contents<'_>) -> Result<Option<ExchangeMessage>, WireError> {
    let kind = contents.kind;
    Ok(Some(match kind {
        Kind::Compare => ExchangeMessage::Compare(contents.read_without_payload(4, |body| {
            Ok(Compare {
                pull,
                partition: body.number("partition")?,
                known: body.number("known")?,
                snapshot: body.number("snapshot")?,
                page: body.number("page")?,
            })
        })?),
        Kind::Compared => ExchangeMessage::Compared(contents.read_without_payload(8, |body| {
            Ok(Compared {
                pull,
                page: body.number("page")?,
                count: body.number("count")?,
                sum: body.number("sum")?,
                digest: body.number("digest")?,
                clock: body.option(|body| read_dot_set(kind, body, "clock"))?,
                contexts: body.list("contexts", 5, |body| read_context(kind, body))?,
                snapshot: body.number("snapshot")?,
                complete: body.flag("complete")?,
            })
        })?),
        Kind::Walk => ExchangeMessage::Walk(contents.read_without_payload(3, |body| {
            let ask = body.number("ask")?;
            let partition = body.number("partition")?;
            Ok(Walk { pull, ask, partition, prefixes: read_prefixes(kind, "prefixes", body)? })
        })?),
        Kind::Walked => ExchangeMessage::Walked(contents.read_without_payload(2, |body| {
            Ok(Walked { pull, ask: body.number("ask")?, steps: body.list("steps", 6, |body| read_step(kind, body))? })
        })?),
        Kind::FetchEntries => ExchangeMessage::FetchEntries(contents.read_without_payload(4, |body| {
            let ask = body.number("ask")?;
            let partition = body.number("partition")?;
            let known = body.number("known")?;
            Ok(FetchEntries { pull, ask, partition, known, keys: read_keys(kind, "keys", body)? })
        })?),
        Kind::Entries => ExchangeMessage::Entries(contents.read_without_payload(5, |body| {
            Ok(Entries {
                pull,
                ask: body.number("ask")?,
                digest: body.number("digest")?,
                clock: body.option(|body| read_dot_set(kind, body, "clock"))?,
                entries: body.list("entries", 4, |body| {
                    let extra = body.fields("entry", 2)?;
                    let entry = (body.number("place")?, body.bytes("entry")?);
                    body.skip(extra)?;
                    Ok(entry)
                })?,
                unreadable: body.list("unreadable", 1, |body| body.number("unreadable"))?,
            })
        })?),
        Kind::Declined => {
            ExchangeMessage::Declined(contents.read_without_payload(1, |body| Ok(Declined { pull, reason: body.text("reason")? }))?)
        }
        _ => return Ok(None),
    }))
}

fn write_dot_set(out: &mut BodyWriter<'_>, dot_set: &DotSet) {
    let mut encoded = Vec::with_capacity(dot_set_approx_bytes(dot_set));
    encode_dot_set(dot_set, &mut encoded);
    out.bytes(&encoded);
}

fn read_dot_set(kind: Kind, body: &mut BodyReader<'_>, field: &'static str) -> Result<DotSet, WireError> {
    let encoded = body.bytes(field)?;
    let mut rest = &encoded[..];
    match decode_dot_set(&mut rest) {
        Ok(dot_set) if rest.is_empty() => Ok(dot_set),
        Ok(_) => Err(WireError::Malformed { kind: kind.into(), what: format!("{field}: trailing bytes after the dot set") }),
        Err(error) => Err(WireError::Malformed { kind: kind.into(), what: format!("{field}: {error}") }),
    }
}

fn read_context(kind: Kind, body: &mut BodyReader<'_>) -> Result<KeyContext, WireError> {
    let extra = body.fields("context", 3)?;
    let context = KeyContext {
        key: body.bytes("context's key")?,
        hash: body.number("context's hash")?,
        context: read_dot_set(kind, body, "context")?,
    };
    body.skip(extra)?;
    Ok(context)
}

/// Encodes a step as flags, the nibbles that extend the prefix, and either Merkle hashes or keys.
fn write_step(out: &mut BodyWriter<'_>, step: &Step) {
    let mut extension = Vec::new();
    let mut data = Vec::with_capacity(step.approx_bytes());
    let flags = match step {
        Step::Sums { beyond, own, sums } => {
            put_short(&mut extension, beyond.len());
            put_nibbles(&mut extension, beyond);
            data.extend(own.map(u64::to_be_bytes).into_iter().flatten());
            let present = sums.iter().fold(0u16, |bits, (nibble, _)| bits | 1 << nibble);
            data.extend(present.to_be_bytes());
            for (_, sum) in sums {
                data.extend(sum.to_be_bytes());
            }
            if own.is_some() { HAS_OWN_HASH } else { 0 }
        }
        Step::Keys(keys) => {
            for (rest, hash) in keys {
                put_short(&mut data, rest.len());
                data.extend(&rest[..]);
                data.extend(hash.to_be_bytes());
            }
            LISTS_KEYS
        }
    };

    out.array(3);
    out.number(flags);
    out.bytes(&extension);
    out.bytes(&data);
}

fn read_step(kind: Kind, body: &mut BodyReader<'_>) -> Result<Step, WireError> {
    let extra = body.fields("step", 3)?;
    let flags: u8 = body.number("step")?;
    let extension = body.bytes("beyond")?;
    let data = body.bytes("step")?;
    body.skip(extra)?;

    let mut cursor = Cursor::new(kind, "step", &data);
    let step = if flags == LISTS_KEYS {
        let mut keys = Vec::new();
        while !cursor.is_empty() {
            let length = cursor.short()?;
            let rest = data.slice_ref(cursor.take(length)?);
            keys.push((rest, cursor.u64()?));
        }
        Step::Keys(keys)
    } else if flags & !HAS_OWN_HASH == 0 {
        let own = if flags == HAS_OWN_HASH { Some(cursor.u64()?) } else { None };
        let present = cursor.take(2)?.iter().fold(0u16, |bits, byte| bits << 8 | u16::from(*byte));
        let mut sums = Vec::with_capacity(present.count_ones() as usize);
        for nibble in (0..16).filter(|nibble| present >> nibble & 1 == 1) {
            sums.push((nibble, cursor.u64()?));
        }

        let mut extension = Cursor::new(kind, "beyond", &extension);
        let count = extension.short()?;
        let beyond = take_nibbles(&mut extension, count)?;
        if !extension.is_empty() {
            return Err(extension.malformed("trailing bytes"));
        }
        Step::Sums { beyond, own, sums }
    } else {
        return Err(cursor.malformed("unknown flags"));
    };

    if !cursor.is_empty() {
        return Err(cursor.malformed("trailing bytes"));
    }
    Ok(step)
}
