//! Key expiry: SET's time options and the EXPIRE and TTL commands.

use super::framing::Words;
use super::frontend::{Gate, wall_ms};
use super::keys::remove;
use super::queue::Work;
use super::request::{error, get, work};
use super::response::Answer;
use super::strings::integer;
use super::unsupported::EXPIRE_CONDITION;
use crate::limits::TTL_MS_MAX;
use crate::message::{Expire, FailureKind, Reply, Request, TTL_ABSOLUTE};
use bytes::Bytes;
use std::rc::Rc;

/// The requested expiry of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    /// No expiry.
    Never,
    /// A TTL in milliseconds.
    In(u64),
    /// A Unix time in milliseconds.
    At(u64),
    /// Keep the previous value's expiry (`KEEPTTL`).
    Keep,
}

impl Expiry {
    /// Parses the argument of `EX`, `PX`, `EXAT` or `PXAT`, which must be positive, as in Redis.
    pub(super) fn parse(unit: &[u8], time: &[u8], command: &str) -> Result<Expiry, Answer> {
        let time = u64::try_from(integer(time)?).ok().filter(|time| *time > 0);
        let factor = if unit.starts_with(b"P") { 1 } else { 1_000 };
        let ms = time.and_then(|time| time.checked_mul(factor)).filter(|ms| *ms < TTL_ABSOLUTE).ok_or_else(|| invalid(command))?;
        match unit.ends_with(b"AT") {
            true => Ok(Expiry::At(ms)),
            false if ms <= TTL_MS_MAX => Ok(Expiry::In(ms)),
            false => Err(invalid(command)),
        }
    }
}

fn invalid(command: &str) -> Answer {
    Answer::error(format!("ERR invalid expire time in '{command}' command"))
}

/// Performs a write that expires exactly at `expiry_ms` (Unix milliseconds; 0: never). `request` builds it from a `ttl_ms`.
pub(super) async fn write_until(gate: &Gate, expiry_ms: u64, request: impl Fn(u64) -> Request) -> Result<(), Answer> {
    let mut reply = gate.ask(request(if expiry_ms == 0 { 0 } else { TTL_ABSOLUTE | expiry_ms })).await;
    // The coordinator predates absolute times, or the time exceeds the limit. Nothing was written, so retry with the nearest
    // relative TTL.
    if expiry_ms != 0 && matches!(&reply, Reply::Failed(failure) if failure.kind == FailureKind::BadRequest) {
        reply = gate.ask(request(rest_ms(expiry_ms))).await;
    }
    match reply {
        Reply::Written(_) => Ok(()),
        other => Err(error(other)),
    }
}

/// Converts an expiry time to a TTL in milliseconds. A past time gives 1, because 0 means no expiry.
fn rest_ms(expiry_ms: u64) -> u64 {
    if expiry_ms == 0 { 0 } else { expiry_ms.saturating_sub(wall_ms()).clamp(1, TTL_MS_MAX) }
}

/// `EXPIRE key seconds`.
pub(super) fn expire(gate: Rc<Gate>, words: Words) -> Work {
    set(gate, words, 1_000, true, "expire")
}

/// `PEXPIRE key milliseconds`.
pub(super) fn pexpire(gate: Rc<Gate>, words: Words) -> Work {
    set(gate, words, 1, true, "pexpire")
}

/// `EXPIREAT key seconds`.
pub(super) fn expireat(gate: Rc<Gate>, words: Words) -> Work {
    set(gate, words, 1_000, false, "expireat")
}

/// `PEXPIREAT key milliseconds`.
pub(super) fn pexpireat(gate: Rc<Gate>, words: Words) -> Work {
    set(gate, words, 1, false, "pexpireat")
}

fn set(gate: Rc<Gate>, words: Words, factor: i64, from_now: bool, command: &'static str) -> Work {
    work(async move {
        if let Some(option) = words.get(3) {
            let known = [&b"NX"[..], b"XX", b"GT", b"LT"].contains(&&option.to_ascii_uppercase()[..]);
            let unknown = || format!("ERR Unsupported option {}", option.escape_ascii());
            return Err(if known { Answer::error(EXPIRE_CONDITION) } else { Answer::error(unknown()) });
        }
        let begin = if from_now { i64::try_from(wall_ms()).unwrap_or(i64::MAX) } else { 0 };
        let at =
            integer(&words[2])?.checked_mul(factor).and_then(|time| time.checked_add(begin)).ok_or_else(|| invalid(command))?;
        // A non-positive time has passed on every peer's clock, so delete the key, as Redis does.
        let existed =
            if at <= begin { remove(&gate, &words[1]).await? } else { expire_at(&gate, &words[1], at.unsigned_abs()).await? };
        Ok(Answer::Integer(existed.into()))
    })
}

/// Sets a key's expiry (Unix milliseconds; 0: never). Returns true if the key exists.
async fn expire_at(gate: &Gate, key: &Bytes, expiry_ms: u64) -> Result<bool, Answer> {
    match gate.ask(Request::Expire(Expire::of(key.clone(), expiry_ms))).await {
        Reply::Written(_) => Ok(true),
        Reply::Missing(_) => Ok(false),
        other => Err(error(other)),
    }
}

/// `PERSIST key`: returns 1 if an expiry was cleared.
pub(super) fn persist(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let expires = get(&gate, &words[1]).await?.is_some_and(|found| found.expiry_ms != 0);
        Ok(Answer::Integer((expires && expire_at(&gate, &words[1], 0).await?).into()))
    })
}

/// `TTL key`.
pub(super) fn ttl(gate: Rc<Gate>, words: Words) -> Work {
    tell(gate, words, |expiry_ms| to_seconds(expiry_ms.saturating_sub(wall_ms())))
}

/// `PTTL key`.
pub(super) fn pttl(gate: Rc<Gate>, words: Words) -> Work {
    tell(gate, words, |expiry_ms| expiry_ms.saturating_sub(wall_ms()))
}

/// `EXPIRETIME key`.
pub(super) fn expiretime(gate: Rc<Gate>, words: Words) -> Work {
    tell(gate, words, to_seconds)
}

/// `PEXPIRETIME key`.
pub(super) fn pexpiretime(gate: Rc<Gate>, words: Words) -> Work {
    tell(gate, words, |expiry_ms| expiry_ms)
}

/// The nearest whole number of seconds.
fn to_seconds(ms: u64) -> u64 {
    ms.saturating_add(500) / 1_000
}

/// Reports a key's expiry converted by `shown`, or -2 if the key is missing and -1 if it has no expiry.
fn tell(gate: Rc<Gate>, words: Words, shown: fn(u64) -> u64) -> Work {
    work(async move {
        Ok(Answer::Integer(match get(&gate, &words[1]).await?.map(|found| found.expiry_ms) {
            None => -2,
            Some(0) => -1,
            Some(expiry_ms) => i64::try_from(shown(expiry_ms)).unwrap_or(i64::MAX),
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_times_must_be_positive_and_in_range() {
        assert_eq!(Expiry::parse(b"EX", b"2", "set"), Ok(Expiry::In(2_000)));
        assert_eq!(Expiry::parse(b"PXAT", b"2", "set"), Ok(Expiry::At(2)));
        for (unit, time) in [(&b"EX"[..], "0"), (b"PX", "-1"), (b"EX", "9223372036854775807"), (b"EX", "3153600001"), (b"PX", "x")]
        {
            assert!(Expiry::parse(unit, time.as_bytes(), "set").is_err(), "{time}");
        }
    }

    #[test]
    fn remaining_ttl_is_clamped_and_zero_means_no_expiry() {
        assert_eq!((rest_ms(0), rest_ms(1), rest_ms(u64::MAX)), (0, 1, TTL_MS_MAX));
        let rest = rest_ms(wall_ms() + 10_000);
        assert!(rest <= 10_000 && rest > 1, "{rest}");
    }
}
