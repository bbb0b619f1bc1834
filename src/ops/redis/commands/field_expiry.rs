//! The TTLs of hash fields, and the commands that read or write fields together with them.

use super::expiry::{ExpireOptions, invalid_time, to_seconds};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::execution::events::Event;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, bounded, syntax_error};
use crate::serial::{KeyChange, Members, Value};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The replies for one field.
const MISSING: i64 = -2;
const HAS_NO_TTL: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const REMOVED: i64 = 2;

/// The meaning of a time in a command, named after its option.
#[derive(Clone, Copy, PartialEq)]
enum Unit {
    Ex,
    Px,
    ExAt,
    PxAt,
}

/// The option of HGETEX or HSETEX that decides the TTLs.
#[derive(Clone, Copy, PartialEq)]
enum Ttl {
    Keep,
    Persist,
    Set(Unit),
}

/// The options of HGETEX and HSETEX.
#[derive(Default)]
struct Options<'a> {
    ttl: Option<Ttl>,
    /// The argument of [`Ttl::Set`].
    time: &'a [u8],
    /// Set by XX or NX.
    key_exists: Option<bool>,
    /// Set by FXX or FNX. It must hold for every field.
    field_exists: Option<bool>,
}

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS count field …`.
pub(crate) fn hexpire(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    expire(workspace, args, Unit::Ex, "hexpire")
}

/// `HPEXPIRE key milliseconds [NX | XX | GT | LT] FIELDS count field …`.
pub(crate) fn hpexpire(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    expire(workspace, args, Unit::Px, "hpexpire")
}

/// `HEXPIREAT key seconds [NX | XX | GT | LT] FIELDS count field …`.
pub(crate) fn hexpireat(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    expire(workspace, args, Unit::ExAt, "hexpireat")
}

/// `HPEXPIREAT key milliseconds [NX | XX | GT | LT] FIELDS count field …`.
pub(crate) fn hpexpireat(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    expire(workspace, args, Unit::PxAt, "hpexpireat")
}

fn expire(workspace: &mut Workspace, args: &[Bytes], unit: Unit, command: &str) -> CommandResult {
    let (options, fields) = split_at_fields(&args[3..])?;
    let options = ExpireOptions::parse(options)?;
    let names = parse_fields(fields, 1, wrong_count)?;
    let new_ms = unit.resolve(&args[2], workspace.time_ms(), command)?;
    let is_past = new_ms <= workspace.time_ms();

    let hash = workspace.get(&args[1], Value::as_hash)?;
    let mut changed = BTreeSet::new();
    let decide = |name: &Bytes| {
        let is_repeated = changed.contains(name);
        let current = if is_repeated { (!is_past).then_some(Some(new_ms)) } else { expiry_of(hash, name) };
        let Some(current_ms) = current else { return MISSING };
        if !options.allow(current_ms, new_ms) {
            return UNCHANGED;
        }

        changed.insert(name.clone());
        if is_past { REMOVED } else { CHANGED }
    };
    let replies = names.iter().map(decide).map(Response::Integer).collect();

    set_expiries(workspace, &args[1], changed, Some(new_ms));
    Ok(Response::Array(replies))
}

/// `HPERSIST key FIELDS count field …`.
pub(crate) fn hpersist(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let names = parse_fields(&args[2..], 1, wrong_count)?;
    let hash = workspace.get(&args[1], Value::as_hash)?;
    let mut changed = BTreeSet::new();
    let decide = |name: &Bytes| match expiry_of(hash, name) {
        None => MISSING,
        Some(Some(_)) if changed.insert(name.clone()) => CHANGED,
        Some(_) => HAS_NO_TTL,
    };
    let replies = names.iter().map(decide).map(Response::Integer).collect();

    set_expiries(workspace, &args[1], changed, None);
    Ok(Response::Array(replies))
}

/// `HTTL key FIELDS count field …`.
pub(crate) fn httl(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    report_expiries(workspace, args, |expiry_ms, now_ms| to_seconds(expiry_ms - now_ms))
}

/// `HPTTL key FIELDS count field …`.
pub(crate) fn hpttl(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    report_expiries(workspace, args, |expiry_ms, now_ms| expiry_ms - now_ms)
}

/// `HEXPIRETIME key FIELDS count field …`.
pub(crate) fn hexpiretime(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    report_expiries(workspace, args, |expiry_ms, _| to_seconds(expiry_ms))
}

/// `HPEXPIRETIME key FIELDS count field …`.
pub(crate) fn hpexpiretime(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    report_expiries(workspace, args, |expiry_ms, _| expiry_ms)
}

/// Reports each field's expiry as a function of that time and the current one, which is earlier.
fn report_expiries(workspace: &mut Workspace, args: &[Bytes], convert: fn(u64, u64) -> u64) -> CommandResult {
    let names = parse_fields(&args[2..], 1, syntax_error)?;
    let now_ms = workspace.time_ms();
    let hash = workspace.get(&args[1], Value::as_hash)?;

    let report = |name: &Bytes| match expiry_of(hash, name) {
        None => MISSING,
        Some(None) => HAS_NO_TTL,
        Some(Some(expiry_ms)) => i64::try_from(convert(expiry_ms, now_ms)).unwrap_or(i64::MAX),
    };
    Ok(Response::Array(names.iter().map(report).map(Response::Integer).collect()))
}

/// `HGETDEL key FIELDS count field …`.
pub(crate) fn hgetdel(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let names = parse_fields(&args[2..], 1, wrong_count)?;
    let (values, found) = read_values(workspace.get(&args[1], Value::as_hash)?, names, true)?;
    if !found.is_empty() {
        workspace.change(&args[1], KeyChange::RemoveMembers(found.into_iter().collect()));
    }
    Ok(values)
}

/// `HGETEX key [EX seconds | PX milliseconds | EXAT seconds | PXAT milliseconds | PERSIST] FIELDS count field …`.
pub(crate) fn hgetex(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let (options, fields) = split_at_fields(&args[2..])?;
    let options = Options::parse(options)?;
    if options.ttl == Some(Ttl::Keep) || options.key_exists.is_some() || options.field_exists.is_some() {
        return Err(syntax_error());
    }
    let names = parse_fields(fields, 1, wrong_count)?;

    let now_ms = workspace.time_ms();
    let hash = workspace.get(&args[1], Value::as_hash)?;
    let new_ms = options.expiry_ms(now_ms, "hgetex")?;
    let (values, mut found) = read_values(hash, names, new_ms.is_some_and(|new_ms| new_ms <= now_ms))?;

    if options.ttl == Some(Ttl::Persist) {
        found.retain(|name| expiry_of(hash, name).flatten().is_some());
    }
    if options.ttl.is_some() {
        set_expiries(workspace, &args[1], found, new_ms);
    }
    Ok(values)
}

/// `HSETEX key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT seconds | PXAT milliseconds | KEEPTTL] FIELDS count
/// field value …`: sets all fields and returns 1, or none and returns 0.
pub(crate) fn hsetex(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let (options, fields) = split_at_fields(&args[2..])?;
    let options = Options::parse(options)?;
    if options.ttl == Some(Ttl::Persist) {
        return Err(syntax_error());
    }
    let (pairs, _) = parse_fields(fields, 2, wrong_count)?.as_chunks::<2>();
    let names = || pairs.iter().map(|[name, _]| name);

    let now_ms = workspace.time_ms();
    let hash = workspace.get(&args[1], Value::as_hash)?;
    if options.key_exists.is_some_and(|wanted| wanted != hash.is_some()) {
        return Ok(Response::Integer(0));
    }
    let new_ms = options.expiry_ms(now_ms, "hsetex")?;
    if options.field_exists.is_some_and(|wanted| names().any(|name| wanted != expiry_of(hash, name).is_some())) {
        return Ok(Response::Integer(0));
    }

    let mut kept = Vec::new();
    if options.ttl == Some(Ttl::Keep) {
        kept.extend(names().map(|name| (name.clone(), expiry_of(hash, name).flatten())).filter(|(_, old_ms)| old_ms.is_some()));
    }
    workspace.change(&args[1], KeyChange::SetFields(pairs.iter().map(|[name, value]| (name.clone(), value.clone())).collect()));
    if !kept.is_empty() {
        workspace.change(&args[1], KeyChange::ExpireFields(kept));
    }

    if new_ms.is_some() {
        // Unlike the other commands, HSETEX has this event even for a time that has passed.
        workspace.name_event("hexpire");
        workspace.report_event(&args[1]);
        set_expiries(workspace, &args[1], names().cloned().collect(), new_ms);
    }
    Ok(Response::Integer(1))
}

/// The expiry of a field; `None` if the field is missing.
#[allow(clippy::option_option, reason = "the replies tell a missing field from one without an expiry")]
fn expiry_of(hash: Option<&Members<Bytes>>, name: &Bytes) -> Option<Option<u64>> {
    hash?.get_expiring(name).map(|(_, expiry_ms)| expiry_ms)
}

/// The reply with the values of some fields, and the names that exist. If the command removes them, a repeated name has no value.
fn read_values(hash: Option<&Members<Bytes>>, names: &[Bytes], removes: bool) -> Result<(Response, BTreeSet<Bytes>), Response> {
    let mut found = BTreeSet::new();
    let read = |name: &Bytes| {
        let Some(value) = hash.and_then(|hash| hash.get(name)) else { return Response::Null };
        let is_repeated = !found.insert(name.clone());
        if is_repeated && removes { Response::Null } else { Response::Bulk(value) }
    };
    let values = bounded(Response::Array(names.iter().map(read).collect()))?;
    Ok((values, found))
}

/// Sets or removes the expiries of existing fields. A time that has passed removes the fields.
fn set_expiries(workspace: &mut Workspace, key: &Bytes, names: BTreeSet<Bytes>, expiry_ms: Option<u64>) {
    if names.is_empty() {
        return;
    }

    if expiry_ms.is_some_and(|expiry_ms| expiry_ms <= workspace.time_ms()) {
        workspace.begin_command(Event::FIELDS_EXPIRED);
        workspace.change(key, KeyChange::RemoveMembers(names.into_iter().collect()));
    } else {
        workspace.name_event(if expiry_ms.is_some() { "hexpire" } else { "hpersist" });
        workspace.change(key, KeyChange::ExpireFields(names.into_iter().map(|name| (name, expiry_ms)).collect()));
    }
}

/// The options, and the arguments from `FIELDS` on.
fn split_at_fields(args: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), Response> {
    let start = args.windows(2).position(|pair| pair[0].eq_ignore_ascii_case(b"FIELDS")).ok_or_else(wrong_count)?;
    Ok(args.split_at(start))
}

/// Parses `FIELDS count …`, in which each field has `width` arguments, and returns those.
fn parse_fields(args: &[Bytes], width: usize, wrong_count: fn() -> Response) -> Result<&[Bytes], Response> {
    let [keyword, count, fields @ ..] = args else { return Err(syntax_error()) };
    let expected = usize::try_from(parse_integer(count)?).ok().and_then(|count| count.checked_mul(width));
    if fields.is_empty() || expected != Some(fields.len()) {
        return Err(wrong_count());
    }
    if keyword.eq_ignore_ascii_case(b"FIELDS") { Ok(fields) } else { Err(syntax_error()) }
}

fn wrong_count() -> Response {
    Response::invalid("numfields should be greater than 0 and match the provided number of fields")
}

impl Unit {
    /// The Unix time in milliseconds that an argument stands for. Unlike with SET, it may be 0.
    fn resolve(self, time: &[u8], now_ms: u64, command: &str) -> Result<u64, Response> {
        let (unit_ms, start_ms) = match self {
            Unit::Ex => (1_000, now_ms),
            Unit::Px => (1, now_ms),
            Unit::ExAt => (1_000, 0),
            Unit::PxAt => (1, 0),
        };
        let time = parse_integer(time)?;
        let expiry_ms = i128::from(start_ms) + i128::from(time) * unit_ms;
        if time < 0 || expiry_ms > i64::MAX.into() {
            return Err(invalid_time(command));
        }
        Ok(expiry_ms as u64)
    }
}

impl<'a> Options<'a> {
    fn parse(args: &'a [Bytes]) -> Result<Options<'a>, Response> {
        let mut options = Options::default();
        let mut args = args.iter();
        while let Some(option) = args.next() {
            let mut set_time = |unit| {
                options.time = args.next().ok_or_else(syntax_error)?;
                choose(&mut options.ttl, Ttl::Set(unit))
            };

            match &option.to_ascii_uppercase()[..] {
                b"EX" => set_time(Unit::Ex)?,
                b"PX" => set_time(Unit::Px)?,
                b"EXAT" => set_time(Unit::ExAt)?,
                b"PXAT" => set_time(Unit::PxAt)?,
                b"KEEPTTL" => choose(&mut options.ttl, Ttl::Keep)?,
                b"PERSIST" => choose(&mut options.ttl, Ttl::Persist)?,
                b"NX" => choose(&mut options.key_exists, false)?,
                b"XX" => choose(&mut options.key_exists, true)?,
                b"FNX" => choose(&mut options.field_exists, false)?,
                b"FXX" => choose(&mut options.field_exists, true)?,
                _ => return Err(syntax_error()),
            }
        }
        Ok(options)
    }

    /// The new expiry, if an option has a time.
    fn expiry_ms(&self, now_ms: u64, command: &str) -> Result<Option<u64>, Response> {
        let Some(Ttl::Set(unit)) = self.ttl else { return Ok(None) };
        unit.resolve(self.time, now_ms, command).map(Some)
    }
}

/// Records one of several options that exclude each other. The same one may be repeated.
fn choose<T: Copy + PartialEq>(chosen: &mut Option<T>, option: T) -> Result<(), Response> {
    if *chosen.get_or_insert(option) == option { Ok(()) } else { Err(syntax_error()) }
}
