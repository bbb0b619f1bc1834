//! String commands, such as GET and SET.

use super::expiry::parse_expiry;
use super::string_options::SetOptions;
use crate::base::concurrent::for_each_concurrent;
use crate::limits::{self, RESP_CONCURRENT_KEYS};
use crate::message::Expiry;
use crate::message::operation::Operation;
use crate::message::update::KeyUpdate;
use crate::message::values::BriefReply;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::digests::{digest_of, needs_serial_port};
use crate::ops::redis::execution::failures::Failures;
use crate::ops::redis::response::{CommandResult, Response, response_too_large, wrong_arity};
use crate::ops::redis::text::{Text, TextLookup};
use crate::ops::unexpected_reply;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The calls that a large MSET has in flight, so that one slow key does not hold up all later ones.
const MSET_CALLS: usize = 4;

/// `GET key`.
pub(crate) async fn get(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.get_text(&args[1]).await?.map_or(Ok(Response::Null), Text::reply)
}

/// `MGET key …`. Non-string values are returned as null, as in Redis. Owns its arguments, to pass them on without a copy.
pub(crate) async fn mget(db: Rc<Database<impl RedisBackend>>, mut keys: Vec<Bytes>) -> CommandResult {
    keys.remove(0);
    let mut values = Values { texts: Vec::with_capacity(keys.len()), bytes: 0 };

    if keys.len() <= RESP_CONCURRENT_KEYS && keys.iter().all(|key| db.batches_read(key)) {
        for reply in db.counted(db.read_batch(keys).await) {
            values.push_reply(&db, reply)?;
        }
    } else {
        // Boxed, so that the future of the usual case stays small.
        Box::pin(values.read_in_parts(&db, &keys)).await?;
    }
    Ok(Response::Array(values.texts))
}

/// The reply of MGET so far.
struct Values {
    texts: Vec<Response>,
    /// The size of all that has been read. A set is returned as null, but counts.
    bytes: usize,
}

impl Values {
    async fn read_in_parts(&mut self, db: &Database<impl RedisBackend>, keys: &[Bytes]) -> Result<(), Response> {
        for keys in keys.chunks(RESP_CONCURRENT_KEYS) {
            let plain = Vec::from_iter(keys.iter().filter(|key| db.reads_plainly(key)).cloned());
            let mut replies = db.counted(db.read_plain_keys(plain).await).into_iter();

            for key in keys {
                let reply = if db.reads_plainly(key) { replies.next() } else { None };
                match reply {
                    Some(reply) => self.push_reply(db, reply)?,
                    None => self.push_lookup(db.look_up_text(key).await?)?,
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn push_reply(&mut self, db: &Database<impl RedisBackend>, reply: BriefReply) -> Result<(), Response> {
        match reply {
            BriefReply::Bytes(value) => self.push(Some(Text::Inline(value))),
            BriefReply::Missing => self.push(None),
            BriefReply::Other(reply) => self.push_lookup(TextLookup::of(db.finish_get(*reply)?)),
            BriefReply::Large { .. } => Err(unexpected_reply().into()),
        }
    }

    fn push_lookup(&mut self, lookup: TextLookup) -> Result<(), Response> {
        match lookup {
            TextLookup::Missing => self.push(None),
            TextLookup::Text(text) => self.push(Some(text)),
            TextLookup::Other { read_bytes } => {
                self.bytes += read_bytes;
                self.push(None)
            }
        }
    }

    #[inline]
    fn push(&mut self, text: Option<Text>) -> Result<(), Response> {
        self.bytes += text.as_ref().map_or(0, Text::len) as usize;
        self.texts.push(text.map_or(Ok(Response::Null), Text::reply)?);
        if self.bytes > limits::RESP_RESPONSE_BYTES_MAX { Err(response_too_large("ask for fewer keys at a time")) } else { Ok(()) }
    }
}

/// `SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX s | PX ms | EXAT s | PXAT ms |
/// KEEPTTL]`.
pub(crate) async fn set(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let operation =
        SetOptions::parse(&args[3..], &|digest| db.string_for_digest(&args[1], digest))?.into_operation(args[2].clone());
    db.run(&args[1], operation).await
}

/// The operation of a SET that needs no read before it.
pub(crate) fn set_without_digest(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(SetOptions::parse(&args[3..], &|_| Err(needs_serial_port()))?.into_operation(args[2].clone()))
}

/// `DIGEST key`.
pub(crate) async fn digest(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(db.read_string(&args[1]).await?.map_or(Response::Null, |string| Response::Bulk(digest_of(&string).into())))
}

/// `SETEX key seconds value`.
pub(crate) fn setex(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::Put(args[3].clone(), parse_expiry(b"EX", &args[2], "setex")?))
}

/// `PSETEX key milliseconds value`.
pub(crate) fn psetex(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::Put(args[3].clone(), parse_expiry(b"PX", &args[2], "psetex")?))
}

/// `MSET key value …`, which is atomic only inside a block. For a duplicate key, the last value wins.
pub(crate) async fn mset(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let is_plain = |(key, value): &(&Bytes, &Bytes)| db.batches_write(key) && value.len() <= limits::VALUE_BYTES_MAX;
    let (plain, others): (Vec<_>, Vec<_>) = distinct_pairs(db, &args[1..], "mset")?.into_iter().partition(is_plain);
    let mut failures = Failures::default();

    let write =
        |&(key, value): &(&Bytes, &Bytes)| KeyUpdate { key: key.clone(), operation: Operation::Put(value.clone(), Expiry::Never) };
    let calls = plain.chunks(RESP_CONCURRENT_KEYS / MSET_CALLS).map(|pairs| db.update_all(pairs.iter().map(write).collect()));
    for_each_concurrent(MSET_CALLS, calls, |_, responses| {
        for response in responses {
            failures.record(if let Response::Error(_) = response { Err(response) } else { Ok(()) });
        }
        true
    })
    .await;

    let others = others.into_iter().map(|(key, value)| db.run(key, Operation::Put(value.clone(), Expiry::Never)));
    for_each_concurrent(RESP_CONCURRENT_KEYS, others, |_, done| failures.record(done.map(drop))).await;

    failures.outcome(Response::OK)
}

/// Validates alternating keys and values, and keeps the last value of each key.
pub(super) fn distinct_pairs<'a>(
    db: &Database<impl RedisBackend>,
    pairs: &'a [Bytes],
    command: &str,
) -> Result<BTreeMap<&'a Bytes, &'a Bytes>, Response> {
    if !pairs.len().is_multiple_of(2) {
        return Err(wrong_arity(command));
    }
    for key in pairs.iter().step_by(2) {
        db.check_key(key)?;
    }

    Ok(pairs.as_chunks().0.iter().map(|[key, value]| (key, value)).collect())
}

/// `STRLEN key`.
pub(crate) async fn strlen(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Integer(db.get_text(&args[1]).await?.map_or(0, |text| text.len() as i64)))
}

/// `GETRANGE key start end`, and `SUBSTR`, its old name.
pub(crate) async fn getrange(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let start = parse_integer(&args[2])?;
    let end = parse_integer(&args[3])?;

    let text = db.get_text(&args[1]).await?.unwrap_or_default();
    let wanted = range(text.len(), start, end);
    text.reply_with(wanted)
}

/// `SETRANGE key offset value`.
pub(crate) async fn setrange(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let offset = usize::try_from(parse_integer(&args[2])?).map_err(|_| Response::invalid("offset is out of range"))?;
    let stored = db.read_string(&args[1]).await?.unwrap_or_default();
    if args[3].is_empty() {
        return Ok(Response::count(stored.len()));
    }
    db.patch(&args[1], stored, offset, args[3].clone()).await.map(Response::count)
}

/// The inclusive range from `start` to `end`. Negative offsets count from the end; -1 is the last byte.
pub(super) fn range(length: u64, start: i64, end: i64) -> Range<u64> {
    if start < 0 && start > end {
        return 0..0;
    }

    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let absolute = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let start = absolute(start);
    let end = absolute(end).min(length - 1);
    if start > end {
        return 0..0;
    }

    // Both offsets are now in bounds.
    start as u64..end as u64 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn getrange_offsets_match_redis() {
        let text = Bytes::from_static(b"This is a string");
        for (start, end, expected) in [
            (0, 3, "This"),
            (-3, -1, "ing"),
            (0, -1, "This is a string"),
            (10, 100, "string"),
            (5, 3, ""),
            (16, 20, ""),
            (-100, 0, "T"),
            (i64::MIN, i64::MAX, "This is a string"),
        ] {
            let reply = Text::Inline(text.clone()).reply_with(range(text.len() as u64, start, end));
            assert_eq!(reply, Ok(Response::bulk(expected)), "{start} {end}");
        }
        assert_eq!(range(0, 0, -1), 0..0);
        assert_eq!(range(1 << 40, 1 << 32, -1), 1 << 32..1 << 40);
    }
}
