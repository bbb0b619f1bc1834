//! Key expiry: SET's time options and the EXPIRE and TTL commands.

use super::framing::Args;
use super::frontend::{Frontend, wall_ms};
use super::keys::remove;
use super::queue::CommandFuture;
use super::request::{current_sample, error, get, sample, transact};
use super::response::Response;
use super::strings::parse_integer;
use crate::limits::TTL_MS_MAX;
use crate::message::{
    Condition, Expire, Expiry, FailureKind, Found, KeyOperation, Mutation, Reply, Request, TTL_ABSOLUTE, ValueType,
};
use bytes::Bytes;
use std::rc::Rc;

/// Parses the argument of `EX`, `PX`, `EXAT` or `PXAT`, which must be positive, as in Redis.
pub(super) fn parse_expiry(unit: &[u8], time: &[u8], command: &str) -> Result<Expiry, Response> {
    let time = u64::try_from(parse_integer(time)?).ok().filter(|time| *time > 0);
    let factor = if unit.starts_with(b"P") { 1 } else { 1_000 };
    let ms = time.and_then(|time| time.checked_mul(factor)).filter(|ms| *ms < TTL_ABSOLUTE).ok_or_else(|| invalid(command))?;
    match unit.ends_with(b"AT") {
        true => Ok(Expiry::At(ms)),
        false if ms <= TTL_MS_MAX => Ok(Expiry::After(ms)),
        false => Err(invalid(command)),
    }
}

/// Limits an absolute time to the longest TTL, as [`write_with_expiry`] does for a plain write.
pub(super) fn clamp(expiry: Expiry) -> Expiry {
    match expiry {
        Expiry::At(at) if remaining_ms(at) == TTL_MS_MAX => Expiry::After(TTL_MS_MAX),
        other => other,
    }
}

fn invalid(command: &str) -> Response {
    Response::error(format!("ERR invalid expire time in '{command}' command"))
}

/// The expiry that a write to this [`sample`] keeps (Unix milliseconds; 0: never). A stale replica may have an expiry that has since
/// been extended or cleared, and the write would then be lost.
pub(super) fn kept_expiry(sample: Option<&Found>) -> Result<u64, Response> {
    let Some(found) = sample.filter(|found| found.expiry_ms != 0) else { return Ok(0) };
    found.require_owners()?;
    Ok(found.expiry_ms)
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

/// `EXPIRE key seconds [NX | XX | GT | LT]`.
pub(super) fn expire(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1_000, true, "expire")
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`.
pub(super) fn pexpire(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1, true, "pexpire")
}

/// `EXPIREAT key seconds [NX | XX | GT | LT]`.
pub(super) fn expireat(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1_000, false, "expireat")
}

/// `PEXPIREAT key milliseconds [NX | XX | GT | LT]`.
pub(super) fn pexpireat(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    set(frontend, args, 1, false, "pexpireat")
}

fn set(frontend: Rc<Frontend>, args: Args, factor: i64, from_now: bool, command: &'static str) -> CommandFuture {
    Box::pin(async move {
        let options = ExpireOptions::parse(&args[3..])?;
        let base_ms = if from_now { i64::try_from(wall_ms()).unwrap_or(i64::MAX) } else { 0 };
        let at = parse_integer(&args[2])?
            .checked_mul(factor)
            .and_then(|time| time.checked_add(base_ms))
            .ok_or_else(|| invalid(command))?;
        if options != ExpireOptions::default() {
            let expiry = match from_now {
                _ if at <= base_ms => Expiry::At(1),
                true => Expiry::After(at.abs_diff(base_ms)),
                false => Expiry::At(at.unsigned_abs()),
            };
            let operation = KeyOperation { conditions: options.conditions(expiry), ..KeyOperation::new(args[1].clone()) };
            return Ok(transact(&frontend, operation.then(Mutation::Expire(expiry))).await?.flag());
        }
        // A non-positive time has passed on every peer's clock, so delete the key, as Redis does.
        let existed = if at <= base_ms {
            remove(&frontend, &args[1]).await?
        } else {
            expire_at(&frontend, &args[1], at.unsigned_abs()).await?
        };
        Ok(Response::Integer(existed.into()))
    })
}

/// The options of the EXPIRE commands.
#[derive(PartialEq, Default)]
struct ExpireOptions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl ExpireOptions {
    fn parse(args: &[Bytes]) -> Result<ExpireOptions, Response> {
        let mut options = ExpireOptions::default();
        for option in args {
            match &option.to_ascii_uppercase()[..] {
                b"NX" => options.nx = true,
                b"XX" => options.xx = true,
                b"GT" => options.gt = true,
                b"LT" => options.lt = true,
                _ => return Err(Response::error(format!("ERR Unsupported option {}", option.escape_ascii()))),
            }
        }
        if options.nx && (options.xx || options.gt || options.lt) {
            return Err(Response::error("ERR NX and XX, GT or LT options at the same time are not compatible"));
        }
        if options.gt && options.lt {
            return Err(Response::error("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(options)
    }

    /// The conditions for changing a key's expiry to `new`. Each is false for a missing key.
    fn conditions(&self, new: Expiry) -> Vec<Condition> {
        let conditions = [
            self.nx.then_some(Condition::Persistent),
            self.xx.then_some(Condition::ExpiresBefore(Expiry::Never)),
            self.gt.then_some(Condition::ExpiresBefore(new)),
            self.lt.then_some(Condition::ExpiresAfter(new)),
        ];
        conditions.into_iter().flatten().collect()
    }
}

/// Sets a key's expiry (Unix milliseconds; 0: never). Returns true if the key exists.
async fn expire_at(frontend: &Frontend, key: &Bytes, expiry_ms: u64) -> Result<bool, Response> {
    match frontend.call(Request::Expire(Expire::of(key.clone(), expiry_ms))).await {
        Reply::Written(_) => Ok(true),
        Reply::Missing(_) => Ok(false),
        other => Err(error(other)),
    }
}

/// `PERSIST key`: returns 1 if the key had an expiry. Afterwards none of its members has one.
pub(super) fn persist(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let Some(found) = current_sample(&frontend, &args[1], &[]).await? else { return Ok(Response::Integer(0)) };
        let expires = found.expiry_ms != 0;
        let must_clear = expires || may_expire_in_part(&frontend, &args[1], &found).await?;
        let is_cleared = must_clear && expire_at(&frontend, &args[1], 0).await?;
        Ok(Response::Integer((expires && is_cleared).into()))
    })
}

/// False if no member of a permanent key has an expiry of its own.
async fn may_expire_in_part(frontend: &Frontend, key: &Bytes, sample: &Found) -> Result<bool, Response> {
    if frontend.stage.is_some() {
        // The copy that a MULTI block runs on does not show that.
        return Ok(sample.value.as_ref().is_some_and(|value| ValueType::of(value) != ValueType::String));
    }
    // A sample omits members only if they all have the same expiry.
    Ok(sample.dots.len() > 1 && get(frontend, key).await?.is_some_and(|found| found.expiry_ms != 0))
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
    Box::pin(async move {
        Ok(Response::Integer(match sample(&frontend, &args[1], &[]).await?.map(|found| found.expiry_ms) {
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
        assert_eq!(parse_expiry(b"EX", b"2", "set"), Ok(Expiry::After(2_000)));
        assert_eq!(parse_expiry(b"PXAT", b"2", "set"), Ok(Expiry::At(2)));
        for (unit, time) in [(&b"EX"[..], "0"), (b"PX", "-1"), (b"EX", "9223372036854775807"), (b"EX", "3153600001"), (b"PX", "x")]
        {
            assert!(parse_expiry(unit, time.as_bytes(), "set").is_err(), "{time}");
        }
    }

    #[test]
    fn remaining_ttl_is_clamped_and_zero_means_no_expiry() {
        assert_eq!((remaining_ms(0), remaining_ms(1), remaining_ms(u64::MAX)), (0, 1, TTL_MS_MAX));
        let remaining = remaining_ms(wall_ms() + 10_000);
        assert!(remaining <= 10_000 && remaining > 1, "{remaining}");
    }
}
