//! The `bit` library: operations on signed 32-bit integers.

use super::library::native;
use mlua::{Function, Lua, MultiValue, Result, Table};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        ("tobit", unary(lua, |value| value)?),
        ("bnot", unary(lua, |value| !value)?),
        ("bswap", unary(lua, i32::swap_bytes)?),
        ("band", fold(lua, |left, right| left & right)?),
        ("bor", fold(lua, |left, right| left | right)?),
        ("bxor", fold(lua, |left, right| left ^ right)?),
        ("lshift", shift(lua, i32::wrapping_shl)?),
        ("rshift", shift(lua, |value, count| value.cast_unsigned().wrapping_shr(count).cast_signed())?),
        ("arshift", shift(lua, i32::wrapping_shr)?),
        ("rol", shift(lua, i32::rotate_left)?),
        ("ror", shift(lua, i32::rotate_right)?),
        ("tohex", native(lua, |_, _, (value, digits): (f64, Option<f64>)| Ok(hex(bits(value), digits.map_or(8, bits))))?),
    ])
}

/// Rounds to even, modulo 2^32. The addition leaves that in the low bits of the mantissa, and agrees with Redis beyond 2^51 too.
fn bits(number: f64) -> i32 {
    (number + (3_u64 << 51) as f64).to_bits() as i32
}

fn unary(lua: &Lua, operation: fn(i32) -> i32) -> Result<Function> {
    native(lua, move |_, _, value: f64| Ok(operation(bits(value))))
}

fn shift(lua: &Lua, operation: fn(i32, u32) -> i32) -> Result<Function> {
    native(lua, move |_, _, (value, count): (f64, f64)| Ok(operation(bits(value), bits(count).cast_unsigned())))
}

fn fold(lua: &Lua, operation: fn(i32, i32) -> i32) -> Result<Function> {
    native(lua, move |lua, run, (first, others): (f64, MultiValue)| {
        let mut result = bits(first);
        for other in others {
            // Each may be a long string of digits.
            run.meter.check()?;
            result = operation(result, bits(lua.unpack(other)?));
        }
        Ok(result)
    })
}

/// A negative number of digits selects upper case.
fn hex(value: i32, digits: i32) -> String {
    let mut all = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    all.split_off(8 - digits.unsigned_abs().min(8) as usize)
}
