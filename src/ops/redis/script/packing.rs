//! The `struct` library, which converts between Lua values and binary fields.

use super::Invocation;
use super::layout::{Field, Kind, Layout, LayoutError};
use super::library::native;
use super::raised::invalid;
use super::values::Converter;
use mlua::{Error, FromLua, Lua, LuaString, MultiValue, Result, Table, Value};

/// A call returns at most this many values, which is about the size of Lua's stack.
const VALUES_MAX: usize = 7_000;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        ("pack", native(lua, |lua, run, (format, values): (LuaString, _)| pack(lua, run, &format.as_bytes(), values))?),
        (
            "unpack",
            native(lua, |lua, run, (format, data, start): (LuaString, LuaString, Option<usize>)| {
                unpack(lua, run, &format.as_bytes(), &data.as_bytes(), start.unwrap_or(1))
            })?,
        ),
        ("size", native(lua, |_, _, format: LuaString| size(&format.as_bytes()))?),
    ])
}

fn fields(format: &[u8]) -> impl Iterator<Item = std::result::Result<Field, LayoutError>> {
    let mut layout = Layout::new(format);
    std::iter::from_fn(move || layout.next_field().transpose())
}

fn size(format: &[u8]) -> Result<usize> {
    // Unlike the other functions of Redis, this one passes over unknown letters.
    let mut known = fields(format).filter(|field| !matches!(field, Err(LayoutError::Option(it)) if it.is_ascii_alphanumeric()));
    known.try_fold(0, |offset: usize, field| match field.map_err(invalid)? {
        Field { size: 0, .. } => Err(invalid("the options 's' and 'c0' have no fixed size")),
        Field { size, alignment, .. } => Ok(offset.next_multiple_of(alignment) + size),
    })
}

fn pack(lua: &Lua, run: &Invocation, format: &[u8], mut values: MultiValue) -> Result<LuaString> {
    let mut converter = Converter::new(lua, &run.meter);
    let mut next = || values.pop_front().unwrap_or(Value::Nil);
    let mut out = Vec::new();

    for field in fields(format) {
        let field = field.map_err(invalid)?;
        let bytes = match field.kind {
            Kind::Padding => vec![0],
            Kind::Signed | Kind::Unsigned | Kind::Float => encode_number(field, f64::from_lua(next(), lua)?),
            Kind::Terminated => [&LuaString::from_lua(next(), lua)?.as_bytes()[..], &[0]].concat(),
            Kind::Chars => {
                let text = LuaString::from_lua(next(), lua)?;
                let length = if field.size == 0 { text.as_bytes().len() } else { field.size };
                text.as_bytes().get(..length).ok_or_else(|| invalid("string too short"))?.to_vec()
            }
        };

        converter.charge(bytes.len())?;
        out.resize(out.len().next_multiple_of(field.alignment), 0);
        out.extend(bytes);
    }
    lua.create_string(out)
}

/// Returns the values, followed by the position of the rest. Positions count from 1.
fn unpack(lua: &Lua, run: &Invocation, format: &[u8], data: &[u8], start: usize) -> Result<MultiValue> {
    let mut converter = Converter::new(lua, &run.meter);
    let too_short = || invalid("data string too short");
    let mut offset = start.checked_sub(1).filter(|offset| *offset <= data.len()).ok_or_else(too_short)?;
    let mut values = MultiValue::new();

    for field in fields(format) {
        let field = field.map_err(invalid)?;
        offset = offset.next_multiple_of(field.alignment);
        let rest = data.get(offset..).ok_or_else(too_short)?;

        let length = match (field.kind, field.size) {
            (Kind::Terminated, _) => memchr::memchr(0, rest).ok_or_else(|| invalid("unfinished string in data"))? + 1,
            // The previous field is its length.
            (Kind::Chars, 0) => usize::from_lua(values.pop_back().unwrap_or(Value::Nil), lua)?,
            (_, size) => size,
        };
        let bytes = rest.get(..length).ok_or_else(too_short)?;
        offset += length;

        match field.kind {
            _ if values.len() == VALUES_MAX => return Err(Error::runtime("too many results to unpack")),
            Kind::Padding => converter.charge(0)?,
            Kind::Signed | Kind::Unsigned | Kind::Float => values.push_back(Value::Number(decode_number(field, bytes))),
            Kind::Terminated => values.push_back(converter.string(&bytes[..length - 1])?),
            Kind::Chars => values.push_back(converter.string(bytes)?),
        }
    }

    values.push_back(Value::Number((offset + 1) as f64));
    Ok(values)
}

fn encode_number(field: Field, number: f64) -> Vec<u8> {
    let bits = match (field.kind, field.size) {
        (Kind::Float, 4) => (number as f32).to_bits().into(),
        (Kind::Float, _) => number.to_bits(),
        _ => number as i128 as u64,
    };

    let mut bytes = bits.to_le_bytes().to_vec();
    bytes.resize(field.size, 0);
    if field.is_big_endian {
        bytes.reverse();
    }
    bytes
}

/// Only the lowest eight bytes of a wider integer count.
fn decode_number(field: Field, bytes: &[u8]) -> f64 {
    let append = |bits: u64, byte: &u8| (bits << 8) | u64::from(*byte);
    let bits = if field.is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) };

    let unused = 64_usize.saturating_sub(8 * field.size);
    match (field.kind, field.size) {
        (Kind::Float, 4) => f32::from_bits(bits as u32).into(),
        (Kind::Float, _) => f64::from_bits(bits),
        (Kind::Signed, _) => ((bits << unused).cast_signed() >> unused) as f64,
        _ => bits as f64,
    }
}
