//! The commands that treat a string as an array of bits. Bit 0 is the highest of the first byte.

use super::strings::range;
use crate::message::Expiry;
use crate::message::operation::Operation;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use bytes::Bytes;
use std::ops::Range;

/// `[start [end [BYTE | BIT]]]`.
struct Span {
    start: i64,
    end: Option<i64>,
    unit_bits: u64,
}

impl Span {
    fn parse(args: &[Bytes]) -> Result<Span, Response> {
        let number = |index: usize| args.get(index).map(|arg| parse_integer(arg)).transpose();
        let start = number(0)?.unwrap_or(0);
        let end = number(1)?;

        let unit_bits = match args.get(2..).unwrap_or_default() {
            [] => 8,
            [unit] if unit.eq_ignore_ascii_case(b"BYTE") => 8,
            [unit] if unit.eq_ignore_ascii_case(b"BIT") => 1,
            _ => return Err(syntax_error()),
        };
        Ok(Span { start, end, unit_bits })
    }

    fn bits_of(&self, string: &[u8]) -> Range<u64> {
        let units = range(8 * string.len() as u64 / self.unit_bits, self.start, self.end.unwrap_or(-1));
        units.start * self.unit_bits..units.end * self.unit_bits
    }
}

/// The index of a bit's byte, and its mask.
fn parse_offset(arg: &[u8]) -> Result<(usize, u8), Response> {
    let offset = parse_integer(arg).ok().and_then(|number| u32::try_from(number).ok());
    let offset = offset.ok_or_else(|| Response::invalid("bit offset is not an integer or out of range"))?;
    Ok((offset as usize / 8, 0x80 >> (offset % 8)))
}

/// `GETBIT key offset`.
pub(crate) async fn getbit(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (index, mask) = parse_offset(&args[2])?;
    let stored = db.read_string(&args[1]).await?.unwrap_or_default();
    Ok(Response::Integer(stored.get(index).is_some_and(|byte| byte & mask != 0).into()))
}

/// `SETBIT key offset value`: returns the previous bit.
pub(crate) async fn setbit(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (index, mask) = parse_offset(&args[2])?;
    let bit = match &args[3][..] {
        b"0" => 0,
        b"1" => mask,
        _ => return Err(Response::invalid("bit is not an integer or out of range")),
    };

    let stored = db.read_string(&args[1]).await?.unwrap_or_default();
    let old = stored.get(index).copied();
    let new = (old.unwrap_or(0) & !mask) | bit;
    if old != Some(new) {
        db.patch(&args[1], stored, index, vec![new].into()).await?;
    }
    Ok(Response::Integer(old.is_some_and(|byte| byte & mask != 0).into()))
}

/// The bytes that have these bits, each with its index. They are XORed with `flip`, and their other bits are cleared.
fn masked(string: &[u8], bits: Range<u64>, flip: u8) -> impl Iterator<Item = (u64, u8)> {
    (bits.start / 8..bits.end.div_ceil(8)).map(move |index| {
        let before = bits.start.saturating_sub(8 * index);
        let after = (8 * index + 8).saturating_sub(bits.end);
        (index, (string[index as usize] ^ flip) & (0xff >> before) & (0xff << after))
    })
}

/// `BITCOUNT key [start [end [BYTE | BIT]]]`.
pub(crate) async fn bitcount(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let span = Span::parse(&args[2..])?;
    let stored = db.read_string(&args[1]).await?.unwrap_or_default();
    Ok(Response::Integer(masked(&stored, span.bits_of(&stored), 0).map(|(_, byte)| i64::from(byte.count_ones())).sum()))
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`. Without an end, the string counts as followed by zeros.
pub(crate) async fn bitpos(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let seeks_zero = match parse_integer(&args[2])? {
        bit @ (0 | 1) => bit == 0,
        _ => return Err(Response::invalid("The bit argument must be 1 or 0.")),
    };
    let span = Span::parse(&args[3..])?;
    let Some(stored) = db.read_string(&args[1]).await? else { return Ok(Response::Integer(if seeks_zero { 0 } else { -1 })) };

    let bits = span.bits_of(&stored);
    let found = masked(&stored, bits.clone(), if seeks_zero { 0xff } else { 0 }).find(|(_, byte)| *byte != 0);
    Ok(Response::Integer(match found {
        Some((index, byte)) => 8 * index as i64 + i64::from(byte.leading_zeros()),
        None if seeks_zero && span.end.is_none() && !bits.is_empty() => bits.end as i64,
        None => -1,
    }))
}

/// The operator of BITOP.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first string that no other has.
    Diff,
    /// The bits of the other strings that the first lacks.
    Diff1,
    /// The bits of the first string that another has too.
    AndOr,
    /// The bits that exactly one string has.
    One,
}

/// The result of BITOP for the strings so far.
struct Combination {
    operator: Operator,
    result: Vec<u8>,
    /// The first string for DIFF1 and ANDOR, and the union of all strings for ONE.
    memory: Vec<u8>,
}

impl Combination {
    fn parse(name: &[u8], sources: usize) -> Result<Combination, Response> {
        let name = name.to_ascii_uppercase();
        let operator = match &name[..] {
            b"NOT" if sources > 1 => return Err(Response::invalid("BITOP NOT must be called with a single source key.")),
            b"DIFF" | b"DIFF1" | b"ANDOR" if sources < 2 => {
                let name = name.escape_ascii();
                return Err(Response::invalid(format!("BITOP {name} must be called with at least two source keys.")));
            }
            b"AND" => Operator::And,
            b"OR" => Operator::Or,
            b"XOR" => Operator::Xor,
            b"NOT" => Operator::Not,
            b"DIFF" => Operator::Diff,
            b"DIFF1" => Operator::Diff1,
            b"ANDOR" => Operator::AndOr,
            b"ONE" => Operator::One,
            _ => return Err(syntax_error()),
        };
        Ok(Combination { operator, result: Vec::new(), memory: Vec::new() })
    }

    fn add(&mut self, operand: &[u8], is_first: bool) {
        let length = self.result.len().max(operand.len());
        self.result.resize(length, 0);
        let has_memory = matches!(self.operator, Operator::Diff1 | Operator::AndOr | Operator::One);
        self.memory.resize(if has_memory { length } else { 0 }, 0);

        for (index, (result, &byte)) in self.result.iter_mut().zip(operand.iter().chain(std::iter::repeat(&0))).enumerate() {
            match self.operator {
                Operator::And | Operator::Diff if is_first => *result = byte,
                Operator::Diff1 | Operator::AndOr if is_first => self.memory[index] = byte,
                Operator::And => *result &= byte,
                Operator::Or => *result |= byte,
                Operator::Xor => *result ^= byte,
                Operator::Not => *result = !byte,
                Operator::Diff => *result &= !byte,
                Operator::Diff1 => *result |= byte & !self.memory[index],
                Operator::AndOr => *result |= byte & self.memory[index],
                Operator::One => {
                    *result = (*result & !byte) | (byte & !self.memory[index]);
                    self.memory[index] |= byte;
                }
            }
        }
    }
}

/// `BITOP operator destination key …`: returns the length of the result. Shorter strings are padded with zeros.
pub(crate) async fn bitop(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut combination = Combination::parse(&args[1], args.len() - 3)?;
    for (index, key) in args[3..].iter().enumerate() {
        combination.add(&db.read_string(key).await?.unwrap_or_default(), index == 0);
    }

    let result = combination.result;
    let length = result.len();
    if length == 0 {
        db.run(&args[2], Operation::Delete).await?;
    } else {
        db.run(&args[2], Operation::Put(result.into(), Expiry::Never)).await?;
    }
    Ok(Response::count(length))
}
