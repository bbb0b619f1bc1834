//! Key expiry: SET's time options and the EXPIRE and TTL commands.

use crate::message::operation::{Action, Conditional, Operation, Returns};
use crate::message::{Condition, Expiry};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response};
use bytes::Bytes;

pub(crate) const WRONG_CLOCK: &str = "this peer cannot tell the time. Correct its clock, or use another peer";
/// Redis refuses a TTL whose sum with the current time overflows. Parsing has no clock, so this leaves room for any until 2109.
pub(super) const REDIS_TTL_MS_MAX: u64 = i64::MAX.unsigned_abs() - (1 << 42);

/// Parses the argument of `EX`, `PX`, `EXAT` or `PXAT`, which must be positive, as in Redis.
pub(super) fn parse_expiry(unit: &[u8], time: &[u8], command: &str) -> Result<Expiry, Response> {
    let time = u64::try_from(parse_integer(time)?).ok().filter(|time| *time > 0);
    let factor = if unit.starts_with(b"P") { 1 } else { 1_000 };
    let ms = time
        .and_then(|time| time.checked_mul(factor))
        .filter(|ms| i64::try_from(*ms).is_ok())
        .ok_or_else(|| invalid_time(command))?;

    if unit.ends_with(b"AT") {
        Ok(Expiry::At(ms))
    } else if ms <= REDIS_TTL_MS_MAX {
        Ok(Expiry::After(ms))
    } else {
        Err(invalid_time(command))
    }
}

pub(super) fn invalid_time(command: &str) -> Response {
    Response::invalid(format!("invalid expire time in '{command}' command"))
}

/// `EXPIRE key seconds [NX | XX | GT | LT]`.
pub(crate) fn expire(args: &[Bytes]) -> Result<Operation, Response> {
    expire_after(args, 1_000, "expire")
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`.
pub(crate) fn pexpire(args: &[Bytes]) -> Result<Operation, Response> {
    expire_after(args, 1, "pexpire")
}

/// `EXPIREAT key seconds [NX | XX | GT | LT]`.
pub(crate) async fn expireat(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.run(&args[1], expire_at(args, 1_000, "expireat", db.wall_ms())?).await
}

/// `PEXPIREAT key milliseconds [NX | XX | GT | LT]`.
pub(crate) async fn pexpireat(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    db.run(&args[1], expire_at(args, 1, "pexpireat", db.wall_ms())?).await
}

fn expire_after(args: &[Bytes], unit_ms: i64, command: &str) -> Result<Operation, Response> {
    let options = ExpireOptions::parse(&args[3..])?;
    Ok(match parse_ms(&args[2], unit_ms, command)? {
        0 => options.in_the_past(),
        ttl_ms if ttl_ms > REDIS_TTL_MS_MAX => return Err(invalid_time(command)),
        ttl_ms if options.is_empty() => Operation::ExpireAfter(ttl_ms),
        ttl_ms => options.conditional(Expiry::After(ttl_ms)),
    })
}

fn expire_at(args: &[Bytes], unit_ms: i64, command: &str, wall_ms: u64) -> Result<Operation, Response> {
    let options = ExpireOptions::parse(&args[3..])?;
    Ok(match parse_ms(&args[2], unit_ms, command)? {
        0 => options.in_the_past(),
        at_ms if options.is_empty() => Operation::ExpireAt { at_ms, is_past: at_ms <= wall_ms },
        at_ms => options.conditional(Expiry::At(at_ms)),
    })
}

/// A negative time becomes 0.
fn parse_ms(time: &[u8], unit_ms: i64, command: &str) -> Result<u64, Response> {
    let ms = parse_integer(time)?.checked_mul(unit_ms).ok_or_else(|| invalid_time(command))?;
    Ok(ms.max(0).unsigned_abs())
}

/// The options of the EXPIRE commands.
#[derive(PartialEq, Default)]
pub(super) struct ExpireOptions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl ExpireOptions {
    pub fn parse(args: &[Bytes]) -> Result<ExpireOptions, Response> {
        let mut options = ExpireOptions::default();
        for option in args {
            match &option.to_ascii_uppercase()[..] {
                b"NX" => options.nx = true,
                b"XX" => options.xx = true,
                b"GT" => options.gt = true,
                b"LT" => options.lt = true,
                _ => return Err(Response::invalid(format!("Unsupported option {}", option.escape_ascii()))),
            }
        }

        if options.nx && (options.xx || options.gt || options.lt) {
            return Err(Response::invalid("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if options.gt && options.lt {
            return Err(Response::invalid("GT and LT options at the same time are not compatible"));
        }
        Ok(options)
    }

    /// True if a field's expiry may change from one Unix time to another. No expiry counts as the latest.
    pub fn allow(&self, current_ms: Option<u64>, new_ms: u64) -> bool {
        match current_ms {
            None => !self.xx && !self.gt,
            Some(current_ms) if self.gt => new_ms > current_ms,
            Some(current_ms) if self.lt => new_ms < current_ms,
            Some(_) => !self.nx,
        }
    }

    fn is_empty(&self) -> bool {
        *self == ExpireOptions::default()
    }

    /// A time that has passed on every peer's clock deletes the key, as in Redis.
    fn in_the_past(&self) -> Operation {
        if self.is_empty() { Operation::Delete } else { self.conditional(Expiry::At(1)) }
    }

    /// The operation that sets an expiry under these options. Each of its conditions is false for a missing key.
    fn conditional(&self, new: Expiry) -> Operation {
        let conditions = [
            self.is_empty().then_some(Condition::Present),
            self.nx.then_some(Condition::Persistent),
            self.xx.then_some(Condition::ExpiresBefore(Expiry::Never)),
            self.gt.then_some(Condition::ExpiresBefore(new)),
            self.lt.then_some(Condition::ExpiresAfter(new)),
        ];
        Conditional::new(conditions.into_iter().flatten(), Action::Expire(new), Returns::Flag).into()
    }
}

/// `PERSIST key`: returns 1 if the key had an expiry. Afterwards none of its members has one.
pub(crate) fn persist(_: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::Persist)
}

/// `TTL key`.
pub(crate) async fn ttl(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    check_clock(db)?;
    report_expiry(db, args, |expiry_ms, now_ms| to_seconds(expiry_ms.saturating_sub(now_ms))).await
}

/// `PTTL key`.
pub(crate) async fn pttl(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    check_clock(db)?;
    report_expiry(db, args, u64::saturating_sub).await
}

/// `EXPIRETIME key`.
pub(crate) async fn expiretime(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    report_expiry(db, args, |expiry_ms, _| to_seconds(expiry_ms)).await
}

/// `PEXPIRETIME key`.
pub(crate) async fn pexpiretime(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    report_expiry(db, args, |expiry_ms, _| expiry_ms).await
}

/// Fails if the peer's clock is wrong. A block is exempt: its other commands would run, although the error means that none did.
fn check_clock(db: &Database<impl RedisBackend>) -> Result<(), Response> {
    if db.backend.hybrid_ms().is_some() || db.is_on_copy() { Ok(()) } else { Err(ErrorCode::Unavailable.reply(WRONG_CLOCK)) }
}

/// The nearest whole number of seconds.
pub(super) fn to_seconds(ms: u64) -> u64 {
    ms.saturating_add(500) / 1_000
}

/// Reports a key's expiry as a function of that time and the current one, or -2 if the key is missing and -1 if it has no expiry.
async fn report_expiry(db: &Database<impl RedisBackend>, args: &[Bytes], convert: fn(u64, u64) -> u64) -> CommandResult {
    Ok(Response::Integer(match db.expires_at(&args[1]).await?.map(|expiry| expiry.unix_ms()) {
        None => -2,
        Some(None) => -1,
        Some(Some(expiry_ms)) => i64::try_from(convert(expiry_ms, db.wall_ms())).unwrap_or(i64::MAX),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Found, Reply};
    use crate::ops::testing::{backend, found, run};
    use crate::vclock::{Actor, Dot};

    #[test]
    fn persist_fails_if_its_read_of_all_members_may_be_stale() {
        let dots = [1, 2].map(|counter| Dot { actor: Actor(1), counter }).into_iter().collect();
        let sample = Found { dots, ..found(r#"{"a":"1","b":"2"}"#, 0) };
        for stood_in in [0, 1] {
            let backend = backend([Reply::Found(sample.clone()), Reply::Found(Found { stood_in, ..sample.clone() })], []);
            let db = Database::with_policy(backend, Default::default());
            assert_eq!(run(db.run(&"k".into(), Operation::Persist)).is_err(), stood_in > 0);
        }
    }

    #[test]
    fn expiry_times_must_be_positive_and_in_range() {
        assert_eq!(parse_expiry(b"EX", b"2", "set"), Ok(Expiry::After(2_000)));
        assert_eq!(parse_expiry(b"PXAT", b"2", "set"), Ok(Expiry::At(2)));
        for (unit, time) in
            [(&b"EX"[..], "0"), (b"PX", "-1"), (b"EX", "9223372036854775807"), (b"EX", "9223372036854775"), (b"PX", "x")]
        {
            assert!(parse_expiry(unit, time.as_bytes(), "set").is_err(), "{time}");
        }
    }
}
