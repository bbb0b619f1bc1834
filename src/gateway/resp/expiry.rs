//! Key expiry: SET's time options and the EXPIRE and TTL commands.

use super::framing::Args;
use super::frontend::{Frontend, wall_ms};
use super::keys::remove;
use super::queue::CommandFuture;
use super::request::{boxed, error, get};
use super::response::Response;
use super::strings::parse_integer;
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
    pub(super) fn parse(unit: &[u8], time: &[u8], command: &str) -> Result<Expiry, Response> {
        let time = u64::try_from(parse_integer(time)?).ok().filter(|time| *time > 0);
        let factor = if unit.starts_with(b"P") { 1 } else { 1_000 };
        let ms = time.and_then(|time| time.checked_mul(factor)).filter(|ms| *ms < TTL_ABSOLUTE).ok_or_else(|| invalid(command))?;
        match unit.ends_with(b"AT") {
            true => Ok(Expiry::At(ms)),
            false if ms <= TTL_MS_MAX => Ok(Expiry::In(ms)),
            false => Err(invalid(command)),
        }
    }
}

fn invalid(command: &str) -> Response {
    Response::error(format!("ERR invalid expire time in '{command}' command"))
}

/// Performs a write that expires exactly at `expiry_ms` (Unix milliseconds; 0: never). `request` builds it from a `ttl_ms`.
pub(super) async fn write_with_expiry(
    frontend: &Frontend,
    expiry_ms: u64,
    request: impl Fn(u64) -> Request,
) -> Result<(), Response> {
    let mut reply = frontend.call(request(if expiry_ms == 0 { 0 } else { TTL_ABSOLUTE | expiry_ms })).await;
    // The coordinator predates absolute times, or the time exceeds the limit. Nothing was written, so retry with the nearest
    // relative TTL.
    if expiry_ms != 0 && matches!(&reply, Reply::Failed(failure) if failure.kind == FailureKind::BadRequest) {
        reply = frontend.call(request(remaining_ms(expiry_ms))).await;
    }
    match reply {
        Reply::Written(_) => Ok(()),
        other => Err(error(other)),
    }
}

/// Converts an expiry time to a TTL in milliseconds. A past time gives 1, because 0 means no expiry.
fn remaining_ms(expiry_ms: u64) -> u64 {
    if expiry_ms == 0 { 0 } else { expiry_ms.saturating_sub(wall_ms()).clamp(1, TTL_MS_MAX) }
}

/// `EXPIRE key seconds`.
pub(super) fn expire(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1_000, true, "expire")
}

/// `PEXPIRE key milliseconds`.
pub(super) fn pexpire(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1, true, "pexpire")
}

/// `EXPIREAT key seconds`.
pub(super) fn expireat(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1_000, false, "expireat")
}

/// `PEXPIREAT key milliseconds`.
pub(super) fn pexpireat(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1, false, "pexpireat")
}

fn set(frontend: Rc<Frontend>, args: Args, factor: i64, from_now: bool, command: &'static str) -> CommandFuture {
    boxed(async move {
        if let Some(option) = args.get(3) {
            let known = [&b"NX"[..], b"XX", b"GT", b"LT"].contains(&&option.to_ascii_uppercase()[..]);
            let unknown = || format!("ERR Unsupported option {}", option.escape_ascii());
            return Err(if known { Response::error(EXPIRE_CONDITION) } else { Response::error(unknown()) });
        }
        let base_ms = if from_now { i64::try_from(wall_ms()).unwrap_or(i64::MAX) } else { 0 };
        let at = parse_integer(&args[2])?
            .checked_mul(factor)
            .and_then(|time| time.checked_add(base_ms))
            .ok_or_else(|| invalid(command))?;
        // A non-positive time has passed on every peer's clock, so delete the key, as Redis does.
        let existed = if at <= base_ms {
            remove(&frontend, &args[1]).await?
        } else {
            expire_at(&frontend, &args[1], at.unsigned_abs()).await?
        };
        Ok(Response::Integer(existed.into()))
    })
}

/// Sets a key's expiry (Unix milliseconds; 0: never). Returns true if the key exists.
async fn expire_at(frontend: &Frontend, key: &Bytes, expiry_ms: u64) -> Result<bool, Response> {
    match frontend.call(Request::Expire(Expire::of(key.clone(), expiry_ms))).await {
        Reply::Written(_) => Ok(true),
        Reply::Missing(_) => Ok(false),
        other => Err(error(other)),
    }
}

/// `PERSIST key`: returns 1 if an expiry was cleared.
pub(super) fn persist(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    boxed(async move {
        let expires = get(&frontend, &args[1]).await?.is_some_and(|found| found.expiry_ms != 0);
        Ok(Response::Integer((expires && expire_at(&frontend, &args[1], 0).await?).into()))
    })
}

/// `TTL key`.
pub(super) fn ttl(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    report_expiry(frontend, args, |expiry_ms| to_seconds(expiry_ms.saturating_sub(wall_ms())))
}

/// `PTTL key`.
pub(super) fn pttl(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    report_expiry(frontend, args, |expiry_ms| expiry_ms.saturating_sub(wall_ms()))
}

/// `EXPIRETIME key`.
pub(super) fn expiretime(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    report_expiry(frontend, args, to_seconds)
}

/// `PEXPIRETIME key`.
pub(super) fn pexpiretime(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    report_expiry(frontend, args, |expiry_ms| expiry_ms)
}

/// The nearest whole number of seconds.
fn to_seconds(ms: u64) -> u64 {
    ms.saturating_add(500) / 1_000
}

/// Reports a key's expiry converted by `convert`, or -2 if the key is missing and -1 if it has no expiry.
fn report_expiry(frontend: Rc<Frontend>, args: Args, convert: fn(u64) -> u64) -> CommandFuture {
    boxed(async move {
        Ok(Response::Integer(match get(&frontend, &args[1]).await?.map(|found| found.expiry_ms) {
            None => -2,
            Some(0) => -1,
            Some(expiry_ms) => i64::try_from(convert(expiry_ms)).unwrap_or(i64::MAX),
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
        assert_eq!((remaining_ms(0), remaining_ms(1), remaining_ms(u64::MAX)), (0, 1, TTL_MS_MAX));
        let remaining = remaining_ms(wall_ms() + 10_000);
        assert!(remaining <= 10_000 && remaining > 1, "{remaining}");
    }
}
