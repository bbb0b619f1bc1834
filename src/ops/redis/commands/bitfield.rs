//! BITFIELD, which treats a string as an array of integers. Bit 0 is the highest of the first byte.

use crate::limits::RESP_COMMAND_BYTES_MAX;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use bytes::Bytes;
use std::collections::BTreeMap;

struct Step {
    field: Field,
    action: Action,
    overflow: Overflow,
}

#[derive(Clone, Copy)]
struct Field {
    /// In bits.
    offset: usize,
    width: usize,
    is_signed: bool,
}

#[derive(PartialEq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// A string with changed bytes. It is copied only once, however many steps a command has.
struct Bits {
    stored: Bytes,
    changed: BTreeMap<usize, u8>,
}

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset amount | OVERFLOW WRAP | SAT | FAIL] …`.
pub(crate) async fn bitfield(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    run(db, &args[1], &parse_steps(&args[2..])?).await
}

/// `BITFIELD_RO key [GET type offset] …`.
pub(crate) async fn bitfield_ro(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let steps = parse_steps(&args[2..])?;
    if steps.iter().any(|step| step.action != Action::Get) {
        return Err(Response::invalid("BITFIELD_RO only supports the GET subcommand"));
    }
    run(db, &args[1], &steps).await
}

async fn run(db: &Database<impl RedisBackend>, key: &Bytes, steps: &[Step]) -> CommandResult {
    let stored = db.read_string(key).await?.unwrap_or_default();
    let mut bits = Bits { stored, changed: BTreeMap::new() };
    let replies =
        steps.iter().map(|step| step.run(&mut bits).map_or(Response::Null, |number| Response::Integer(number as i64))).collect();

    let parts = bits.changed_parts();
    if !parts.is_empty() {
        db.patch_parts(key, bits.stored, parts).await?;
    }
    Ok(Response::Array(replies))
}

fn parse_steps(mut args: &[Bytes]) -> Result<Vec<Step>, Response> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let Some(name) = args.split_off_first() {
        args = match (&name.to_ascii_uppercase()[..], args) {
            (b"GET", [kind, offset, rest @ ..]) => {
                steps.push(Step { field: Field::parse(kind, offset)?, action: Action::Get, overflow });
                rest
            }
            (name @ (b"SET" | b"INCRBY"), [kind, offset, number, rest @ ..]) => {
                let action = if name == b"SET" { Action::Set } else { Action::Add };
                steps.push(Step { field: Field::parse(kind, offset)?, action: action(parse_integer(number)?), overflow });
                rest
            }
            (b"OVERFLOW", [mode, rest @ ..]) => {
                overflow = Overflow::parse(mode)?;
                rest
            }
            _ => return Err(syntax_error()),
        };
    }
    Ok(steps)
}

impl Overflow {
    fn parse(arg: &[u8]) -> Result<Overflow, Response> {
        match &arg.to_ascii_uppercase()[..] {
            b"WRAP" => Ok(Overflow::Wrap),
            b"SAT" => Ok(Overflow::Saturate),
            b"FAIL" => Ok(Overflow::Fail),
            _ => Err(Response::invalid("Invalid OVERFLOW type specified")),
        }
    }
}

impl Field {
    /// A type such as `u8`, and an offset in bits or, after `#`, in fields.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Field, Response> {
        let (is_signed, width) = match kind.split_first().map(|(sign, digits)| (sign, parse_integer(digits))) {
            Some((b'i', Ok(width @ 1..=64))) => (true, width as usize),
            Some((b'u', Ok(width @ 1..=63))) => (false, width as usize),
            _ => return Err(Response::invalid("Invalid bitfield type. Use i1 to i64, or u1 to u63")),
        };

        let (digits, unit) = offset.strip_prefix(b"#").map_or((offset, 1), |digits| (digits, width));
        let offset = parse_integer(digits).ok().and_then(|number| usize::try_from(number).ok()?.checked_mul(unit));
        match offset {
            Some(offset) if offset <= 8 * RESP_COMMAND_BYTES_MAX - width => Ok(Field { offset, width, is_signed }),
            Some(offset) if u32::try_from(offset).is_ok() => Err(Response::error(format!(
                "bit offset is not an integer or out of range: a string has {RESP_COMMAND_BYTES_MAX} bytes at most"
            ))),
            _ => Err(Response::invalid("bit offset is not an integer or out of range")),
        }
    }

    fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.width - 1)) } else { 0 }
    }

    fn wrap(self, number: i128) -> i128 {
        (number - self.min()).rem_euclid(1 << self.width) + self.min()
    }

    fn saturate(self, number: i128) -> i128 {
        number.clamp(self.min(), self.min() + (1 << self.width) - 1)
    }
}

impl Step {
    /// `None` if it fails on an overflow.
    fn run(&self, bits: &mut Bits) -> Option<i128> {
        let old = bits.get(self.field);
        let wanted = match self.action {
            Action::Get => return Some(old),
            Action::Set(number) if self.field.is_signed => number.into(),
            Action::Set(number) => number.cast_unsigned().into(),
            Action::Add(amount) => old + i128::from(amount),
        };
        let new = match self.overflow {
            Overflow::Wrap => Some(self.field.wrap(wanted)),
            Overflow::Saturate => Some(self.field.saturate(wanted)),
            Overflow::Fail => (self.field.wrap(wanted) == wanted).then_some(wanted),
        };

        // As in Redis, even a step that fails extends the string.
        bits.set(self.field, new.unwrap_or(old));
        new.map(|new| if let Action::Set(_) = self.action { old } else { new })
    }
}

impl Bits {
    fn byte(&self, index: usize) -> u8 {
        self.changed.get(&index).or(self.stored.get(index)).copied().unwrap_or(0)
    }

    fn get(&self, field: Field) -> i128 {
        let bits = (field.offset..field.offset + field.width).map(|bit| self.byte(bit / 8) & (0x80 >> (bit % 8)) != 0);
        field.wrap(bits.fold(0, |number, bit| 2 * number + i128::from(bit)))
    }

    fn set(&mut self, field: Field, number: i128) {
        for (place, bit) in (field.offset..field.offset + field.width).rev().enumerate() {
            let mask = 0x80 >> (bit % 8);
            let byte = self.byte(bit / 8);
            let new = if (number >> place) & 1 == 1 { byte | mask } else { byte & !mask };
            if new != byte || bit / 8 >= self.stored.len() {
                self.changed.insert(bit / 8, new);
            }
        }
    }

    /// The runs of changed bytes, each with its offset.
    fn changed_parts(&self) -> Vec<(usize, Bytes)> {
        let indexes = Vec::from_iter(self.changed.keys().copied());
        let runs = indexes.chunk_by(|index, next| index + 1 == *next);
        runs.map(|run| (run[0], run.iter().map(|index| self.byte(*index)).collect())).collect()
    }
}
