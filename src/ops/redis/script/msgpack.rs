//! The `cmsgpack` library.

use super::library::native;
use super::raised::invalid;
use super::values::Converter;
use super::{Abort, Invocation};
use crate::base::msgpack::skip_values;
use crate::limits::RESP_SCRIPT_DEPTH_MAX;
use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};
use rmp::{Marker, decode, encode};

/// As in Redis, a deeper table is packed as nil. That ends a cycle.
const PACKED_DEPTH_MAX: usize = 16;
/// A call returns at most this many values, which is about the size of Lua's stack.
const VALUES_MAX: usize = 7_000;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        ("pack", native(lua, pack)?),
        ("unpack", native(lua, |lua, run, packed: LuaString| unpack(lua, run, &mut &packed.as_bytes()[..], usize::MAX))?),
        ("unpack_one", native(lua, |lua, run, (packed, offset)| unpack_from(lua, run, packed, 1, offset))?),
        ("unpack_limit", native(lua, |lua, run, (packed, limit, offset)| unpack_from(lua, run, packed, limit, offset))?),
    ])
}

fn pack(lua: &Lua, run: &Invocation, values: MultiValue) -> Result<LuaString> {
    if values.is_empty() {
        return Err(invalid("MessagePack pack needs input."));
    }

    let converter = Converter::new(lua, &run.meter);
    let mut out = Vec::new();
    for value in values {
        write_value(&converter, &value, 0, &mut out)?;
    }
    lua.create_string(out)
}

fn write_value(converter: &Converter, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    converter.meter.check()?;
    converter.check_room(out.len() + value.as_string().map_or(0, |text| text.as_bytes().len()))?;
    match value {
        Value::Boolean(flag) => encode::write_bool(out, *flag)?,
        Value::Integer(number) => _ = encode::write_sint(out, *number).map_err(Error::external)?,
        Value::Number(number) if f64::from(*number as f32) == *number => {
            encode::write_f32(out, *number as f32).map_err(Error::external)?
        }
        Value::Number(number) => encode::write_f64(out, *number).map_err(Error::external)?,
        Value::String(text) => {
            encode::write_str_len(out, text.as_bytes().len() as u32).map_err(Error::external)?;
            out.extend_from_slice(&text.as_bytes());
        }
        Value::Table(table) if depth < PACKED_DEPTH_MAX => write_table(converter, table, depth + 1, out)?,
        _ => encode::write_nil(out)?,
    }
    Ok(())
}

/// A table whose keys are 1 to n is an array, and any other a map.
fn write_table(converter: &Converter, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let count = table.pairs::<Value, Value>().count();
    if table.sequence_values::<Value>().count() == count {
        encode::write_array_len(out, count as u32).map_err(Error::external)?;
        return table.sequence_values().try_for_each(|item| write_value(converter, &item?, depth, out));
    }

    encode::write_map_len(out, count as u32).map_err(Error::external)?;
    for pair in table.pairs() {
        let (key, value) = pair?;
        write_value(converter, &key, depth, out)?;
        write_value(converter, &value, depth, out)?;
    }
    Ok(())
}

fn unpack(lua: &Lua, run: &Invocation, input: &mut &[u8], limit: usize) -> Result<MultiValue> {
    let mut converter = Converter::new(lua, &run.meter);
    let mut values = MultiValue::new();
    while !input.is_empty() && values.len() < limit {
        if values.len() == VALUES_MAX {
            return Err(Error::runtime("too many values to unpack at once; use unpack_one or unpack_limit"));
        }
        skip_values(input, 1).ok_or_else(|| invalid("Missing bytes in input."))?;
        values.push_back(converter.build(input.len(), |converter| read_value(converter, input, 0))?);
    }
    Ok(values)
}

/// Returns the offset of the rest, or -1 if there is none, followed by the values.
fn unpack_from(lua: &Lua, run: &Invocation, packed: LuaString, limit: usize, offset: Option<usize>) -> Result<MultiValue> {
    let packed = packed.as_bytes();
    let mut rest = packed.get(offset.unwrap_or(0)..).ok_or_else(|| invalid("the offset is beyond the input"))?;

    let mut values = unpack(lua, run, &mut rest, limit)?;
    values.push_front(Value::Number(if rest.is_empty() { -1.0 } else { (packed.len() - rest.len()) as f64 }));
    Ok(values)
}

/// Requires: the input starts with a complete value.
fn read_value(converter: &Converter, input: &mut &[u8], depth: usize) -> Result<Value> {
    converter.meter.check()?;
    if depth == RESP_SCRIPT_DEPTH_MAX {
        return Err(Abort::DeepValue.into());
    }

    Ok(match Marker::from_u8(input[0]) {
        Marker::Null => decode::read_nil(input).map(|()| Value::Nil).map_err(bad_format)?,
        Marker::True | Marker::False => Value::Boolean(decode::read_bool(input).map_err(bad_format)?),
        Marker::F32 => Value::Number(decode::read_f32(input).map_err(bad_format)?.into()),
        Marker::F64 => Value::Number(decode::read_f64(input).map_err(bad_format)?),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            let length = decode::read_str_len(input).map_err(bad_format)?;
            Value::String(converter.lua.create_string(input.split_off(..length as usize).unwrap_or_default())?)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let list = converter.lua.create_table()?;
            for index in 1..=decode::read_array_len(input).map_err(bad_format)? {
                list.raw_set(index, read_value(converter, input, depth + 1)?)?;
            }
            Value::Table(list)
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let map = converter.lua.create_table()?;
            for _ in 0..decode::read_map_len(input).map_err(bad_format)? {
                let key = read_value(converter, input, depth + 1)?;
                if key.is_nil() || key.as_number().is_some_and(f64::is_nan) {
                    return Err(invalid("table index is nil or NaN"));
                }
                map.raw_set(key, read_value(converter, input, depth + 1)?)?;
            }
            Value::Table(map)
        }
        _ => Value::Number(decode::read_int(input).map_err(bad_format)?),
    })
}

fn bad_format<E>(_: E) -> Error {
    invalid("Bad data format in input.")
}
