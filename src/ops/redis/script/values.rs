//! Conversions between Lua values and responses, as in Redis.

use super::{Abort, Meter};
use crate::limits::{RESP_SCRIPT_DEPTH_MAX, RESP_SCRIPT_LINE_BYTES_MAX};
use crate::ops::redis::response::Response;
use crate::ops::redis::table::command::Args;
use crate::vclock::sorted::Score;
use bytes::Bytes;
use mlua::{Function, Lua, Table, Value};

/// Approximate memory of one element, besides its data.
const ELEMENT_BYTES: usize = 96;
/// The elements of a list between two checks of the time. Each string has a check of its own.
const ELEMENTS_PER_CHECK: usize = 64;
/// A longer list grows as its elements are counted.
const RESERVED_ELEMENTS_MAX: usize = 256;
/// The values from this much input take under 400 KiB, even if each byte becomes a table.
const SMALL_INPUT_BYTES_MAX: usize = 2 << 10;
/// The name of `string.format` in the registry.
pub(super) const FORMAT: &str = "format";

/// Limits a conversion, which the interpreter's own limits do not cover. A table may contain itself, or another many times.
pub(super) struct Converter<'a> {
    pub lua: &'a Lua,
    pub meter: &'a Meter,
    /// True if the script has chosen RESP 3. This is independent of its client's version.
    pub is_resp3: bool,
    bytes_left: usize,
}

impl<'a> Converter<'a> {
    pub fn new(lua: &'a Lua, meter: &'a Meter) -> Converter<'a> {
        Converter { lua, meter, is_resp3: false, bytes_left: meter.value_bytes_max }
    }

    pub fn check_room(&self, bytes: usize) -> Result<(), Abort> {
        if bytes > self.bytes_left { Err(Abort::LargeValue) } else { Ok(()) }
    }

    /// Counts an element with this much data. Even a small one may be slow, if its hash collides with many others.
    pub fn charge(&mut self, bytes: usize) -> Result<(), Abort> {
        self.take_room(bytes)?;
        self.meter.check()
    }

    fn take_room(&mut self, bytes: usize) -> Result<(), Abort> {
        self.check_room(ELEMENT_BYTES + bytes)?;
        self.bytes_left -= ELEMENT_BYTES + bytes;
        Ok(())
    }

    /// Builds Lua values from this many bytes of a reply or of MessagePack. `convert` must not run Lua code.
    ///
    /// Under a memory limit, mlua makes a protected call and two closures for each allocation. So the limit is lifted for a
    /// conversion that cannot reach it.
    pub fn build<T>(&mut self, input_bytes: usize, convert: impl FnOnce(&mut Self) -> mlua::Result<T>) -> mlua::Result<T> {
        // One more string can double the interpreter's table of all strings.
        if input_bytes > SMALL_INPUT_BYTES_MAX || self.lua.used_memory() > self.meter.memory_max / 4 {
            return convert(self);
        }

        let limit = self.lua.set_memory_limit(0)?;
        let built = convert(self);
        self.lua.set_memory_limit(limit)?;
        built
    }

    pub fn string(&mut self, bytes: &[u8]) -> Result<Value, Abort> {
        self.charge(bytes.len())?;
        Ok(Value::String(self.lua.create_string(bytes)?))
    }

    /// Holds one element at a time, since the references of the host to Lua values are limited.
    pub fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        convert: impl Fn(&mut Self, T) -> Result<Value, Abort>,
    ) -> Result<Value, Abort> {
        let items = items.into_iter();
        // Growth also gives a power of two. The length of a list in which a script leaves gaps depends on that.
        let capacity = items.size_hint().0.min(RESERVED_ELEMENTS_MAX).next_power_of_two();
        let list = self.lua.create_table_with_capacity(capacity, 0)?;

        for (index, item) in (1_usize..).zip(items) {
            self.take_room(0)?;
            if index.is_multiple_of(ELEMENTS_PER_CHECK) {
                self.meter.check()?;
            }
            list.raw_seti(index, convert(self, item)?)?;
        }
        Ok(Value::Table(list))
    }

    /// The value that `redis.call` returns.
    pub fn response_to_lua(&mut self, response: &Response) -> Result<Value, Abort> {
        if self.is_resp3
            && let Some(value) = self.resp3_to_lua(response)?
        {
            return Ok(value);
        }

        let lua = self.lua;
        let tagged = |tag: &str, text: &str| Ok(Value::Table(lua.create_table_from([(tag, text)])?));

        match response {
            Response::Simple(text) => tagged("ok", text),
            Response::Status(text) => tagged("ok", text),
            Response::Error(error) => tagged("err", &error.to_string()),
            Response::Integer(number) => Ok(Value::Number(*number as f64)),
            Response::Double(score) => self.string(score.to_string().as_bytes()),
            Response::Bulk(bytes) => self.string(bytes),
            Response::Text(text) => self.string(text.as_bytes()),
            Response::Object(..) => Err(Abort::LargeObject),
            Response::Boolean(_) | Response::BigNumber(_) | Response::Verbatim(..) => unreachable!("only scripts make these"),
            Response::Pushes(_) => unreachable!("scripts cannot subscribe"),
            Response::Unread(..) => unreachable!("scripts form no runs"),
            Response::Held(..) => unreachable!("the pops of scripts are not held"),
            Response::Keyed(pairs) => {
                self.list(pairs, |converter, (name, value)| converter.list([name, value], Self::response_to_lua))
            }
            Response::Null | Response::NullArray => Ok(Value::Boolean(false)),
            Response::Array(items) | Response::Set(items) => self.list(items, Self::response_to_lua),
            Response::Map(pairs) | Response::Pairs(pairs) => {
                self.list(pairs.iter().flat_map(|(name, value)| [name, value]), Self::response_to_lua)
            }
        }
    }

    /// `None` for a response that is the same in RESP 2.
    fn resp3_to_lua(&mut self, response: &Response) -> Result<Option<Value>, Abort> {
        let lua = self.lua;
        let (tag, value) = match response {
            Response::Null | Response::NullArray => return Ok(Some(Value::Nil)),
            Response::Pairs(pairs) => {
                return self.list(pairs, |converter, (name, value)| converter.list([name, value], Self::response_to_lua)).map(Some);
            }
            Response::Double(score) => ("double", Value::Number(score.get())),
            Response::Map(pairs) | Response::Keyed(pairs) => {
                let map = lua.create_table()?;
                for (name, value) in pairs {
                    self.charge(0)?;
                    map.raw_set(self.response_to_lua(name)?, self.response_to_lua(value)?)?;
                }
                ("map", Value::Table(map))
            }
            Response::Set(members) => {
                let set = lua.create_table()?;
                for member in members {
                    self.charge(0)?;
                    set.raw_set(self.response_to_lua(member)?, true)?;
                }
                ("set", Value::Table(set))
            }
            Response::Text(text) => {
                let fields = [("format", self.string(b"txt")?), ("string", self.string(text.as_bytes())?)];
                ("verbatim_string", Value::Table(lua.create_table_from(fields)?))
            }
            _ => return Ok(None),
        };
        Ok(Some(Value::Table(lua.create_table_from([(tag, value)])?)))
    }

    /// The arguments of `redis.call`. `None` unless all are strings or numbers.
    pub fn arguments(&mut self, values: impl Iterator<Item = mlua::Result<Value>>) -> Result<Option<Args>, Abort> {
        let mut args = Args::with_capacity(values.size_hint().0);
        for value in values {
            let value = value?;
            args.push(match value {
                Value::String(text) => self.bytes(&text.as_bytes())?,
                Value::Integer(number) if number.unsigned_abs() < 10_u64.pow(17) => number.to_string().into(),
                Value::Integer(_) | Value::Number(_) => {
                    let format: Function = self.lua.named_registry_value(FORMAT)?;
                    format.call::<String>(("%.17g", value))?.into()
                }
                _ => return Ok(None),
            });
        }
        Ok(Some(args))
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<Bytes, Abort> {
        self.take_room(bytes.len())?;
        Ok(Bytes::copy_from_slice(bytes))
    }

    /// The reply for a script's result, which is inside `depth` tables.
    pub fn lua_to_response(&mut self, value: Value, depth: usize) -> Result<Response, Abort> {
        self.charge(0)?;
        Ok(match value {
            Value::Boolean(flag) if self.is_resp3 => Response::Boolean(flag),
            Value::Boolean(true) => Response::Integer(1),
            Value::Integer(number) => Response::Integer(number),
            // Redis casts without a range check, which gives this value on x86.
            Value::Number(number) if number.is_nan() || number.abs() >= i64::MAX as f64 => Response::Integer(i64::MIN),
            Value::Number(number) => Response::Integer(number as i64),
            Value::String(text) => Response::Bulk(self.bytes(&text.as_bytes())?),
            Value::Table(_) if depth == RESP_SCRIPT_DEPTH_MAX => return Err(Abort::DeepValue),
            Value::Table(table) => self.table_to_response(&table, depth + 1)?,
            _ => Response::Null,
        })
    }

    fn table_to_response(&mut self, table: &Table, depth: usize) -> Result<Response, Abort> {
        let mut line = |tag: &str| -> Result<Option<String>, Abort> {
            let Value::String(text) = table.raw_get(tag)? else { return Ok(None) };
            let line = line_of(&text.as_bytes());
            self.charge(line.len()).map(|()| Some(line))
        };

        if let Some(error) = line("err")? {
            return Ok(Response::verbatim_error(error));
        }
        if let Some(status) = line("ok")? {
            return Ok(Response::Status(status));
        }

        let double = |number| Score::new(number).map_or(Response::bulk("nan"), Response::Double);
        match table.raw_get("double")? {
            Value::Integer(number) => return Ok(double(number as f64)),
            Value::Number(number) => return Ok(double(number)),
            _ => {}
        }

        if let Value::String(digits) = table.raw_get("big_number")? {
            let digits = Vec::from_iter(digits.as_bytes().iter().map(|byte| if b"\r\n".contains(byte) { b' ' } else { *byte }));
            return Ok(Response::BigNumber(self.bytes(&digits)?));
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let format = std::array::from_fn(|index| format.as_bytes().get(index).copied().unwrap_or(b' '));
            return Ok(Response::Verbatim(format, self.bytes(&text.as_bytes())?));
        }

        if let Value::Table(map) = table.raw_get("map")? {
            let pairs = map.pairs().map(|pair| {
                let (name, value) = pair?;
                Ok((self.lua_to_response(name, depth)?, self.lua_to_response(value, depth)?))
            });
            return pairs.collect::<Result<_, _>>().map(Response::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, Value>().map(|pair| self.lua_to_response(pair?.0, depth));
            return members.collect::<Result<_, _>>().map(Response::Set);
        }

        table.sequence_values().map(|item| self.lua_to_response(item?, depth)).collect::<Result<_, _>>().map(Response::Array)
    }
}

/// The text of an error or a status.
pub(super) fn line_of(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(RESP_SCRIPT_LINE_BYTES_MAX)]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::super::{CountingClock, Lane};
    use super::*;
    use crate::ops::redis::allowance::Allowance;
    use std::rc::Rc;

    #[test]
    fn the_memory_limit_holds_however_many_small_values_are_built() {
        let lua = Lua::new();
        let meter = Meter::start(Lane::Light, Allowance::default(), Rc::new(CountingClock::default()));
        let mut converter = Converter::new(&lua, &meter);
        lua.set_memory_limit(meter.memory_max).unwrap();

        converter.build::<()>(1, |_| Err(mlua::Error::runtime("malformed"))).unwrap_err();
        let strings: mlua::Result<Vec<_>> = (0..meter.memory_max / 1_000)
            .map(|number| converter.build(1_000, |_| lua.create_string(format!("{number:1000}"))))
            .collect();
        assert!(matches!(strings, Err(mlua::Error::MemoryError(_))));
    }
}
