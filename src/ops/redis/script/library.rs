//! The functions that the prelude gets from Rust.

use super::abort::cause_of;
use super::cache::{LIBRARY_CHUNK_NAME, SCRIPT_CHUNK_NAME, sha1_hex};
use super::pattern::{self, Capture, Match, PatternError};
use super::raised::{Raised, invalid};
use super::run::Invocation;
use super::values::{Converter, line_of};
use super::{Abort, Lane, bit, json, msgpack, packing};
use crate::ops::redis::response::Response;
use mlua::{Error, FromLuaMulti, Function, IntoLua, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};
use std::rc::Rc;

const NOT_STRINGS: &str = "Lua redis lib command arguments must be strings or integers";

/// The subject, the pattern and the position at which to start.
type Search = (LuaString, LuaString, usize);

/// The prelude's argument.
pub(super) fn natives(lua: &Lua) -> Result<Table> {
    let natives = lua.create_table_from([
        ("call", native(lua, |lua, run, args: MultiValue| command(lua, run, args.into_iter().map(Ok), false))?),
        ("pcall", native(lua, |lua, run, args: MultiValue| command(lua, run, args.into_iter().map(Ok), true))?),
        ("call_list", native(lua, command_from_list)?),
        ("acl_check_cmd", native(lua, check_rights)?),
        ("sha1", native(lua, |lua, _, text: LuaString| lua.create_string(sha1_hex(&text.as_bytes())))?),
        ("find", native(lua, |lua, run, args: Search| search(lua, run, &args, pattern::is_literal(&args.1.as_bytes())))?),
        ("find_plain", native(lua, |lua, run, args| search(lua, run, &args, true))?),
        ("match", native(lua, |lua, run, args| search(lua, run, &args, false))?),
        ("quote_json", native(lua, |lua, run, text: LuaString| lua.create_string(json::quote(&run.meter, &text.as_bytes())?))?),
        ("decode_json", native(lua, decode_json)?),
        ("random", native(lua, |_, run, ()| Ok(run.random.fraction()))?),
        ("seed", native(lua, seed)?),
        ("use_resp3", native(lua, use_resp3)?),
        ("diverge", native(lua, diverge)?),
        ("caught", native(lua, caught)?),
        ("script_line", lua.create_function(|lua, ()| Ok(script_line(lua)))?),
        ("record_line", lua.create_function(record_line)?),
    ])?;
    natives.raw_set("bit", bit::library(lua)?)?;
    natives.raw_set("cmsgpack", msgpack::library(lua)?)?;
    natives.raw_set("struct", packing::library(lua)?)?;
    natives.raw_set("null", Value::NULL)?;
    Ok(natives)
}

/// A function that runs within the limits of the current script. Each of its errors undoes a script that does not catch it,
/// except for [`invalid`] and an argument of the wrong type.
pub(super) fn native<A: FromLuaMulti, R: IntoLuaMulti>(
    lua: &Lua,
    body: impl Fn(&Lua, &Invocation, A) -> Result<R> + 'static,
) -> Result<Function> {
    lua.create_function(move |lua, args| {
        let run = lua.app_data_ref::<Rc<Invocation>>().ok_or_else(|| Error::runtime("no script is running"))?;
        run.meter.check()?;
        body(lua, &run, args).inspect_err(|error| {
            if error.downcast_ref::<Raised>().is_none() && !matches!(error, Error::FromLuaConversionError { .. }) {
                run.has_diverged.set(true);
            }
        })
    })
}

/// `redis.call` and `redis.pcall`. Written in Lua, `return redis.call(…)` would be a tail call, which loses the line of an error.
fn command(lua: &Lua, run: &Invocation, args: impl Iterator<Item = Result<Value>>, is_protected: bool) -> Result<Value> {
    let result = match Converter::new(lua, &run.meter).arguments(args)? {
        Some(args) => run.call(args)?,
        None => Err(Response::invalid(NOT_STRINGS)),
    };
    match result {
        Err(Response::Error(error)) if !is_protected => Err(Error::external(Raised::Command(error.to_string()))),
        Ok(response) | Err(response) => {
            run.converter(lua).build(response.bytes(), |converter| Ok(converter.response_to_lua(&response)?))
        }
    }
}

/// Like [`command`], for any number of arguments. A native function has room for a few less than `unpack` can return.
fn command_from_list(lua: &Lua, run: &Invocation, list: Table) -> Result<Value> {
    let count: usize = list.raw_get("count")?;
    command(lua, run, (1..=count).map(|index| list.raw_get(index)), list.raw_get("is_protected")?)
}

/// `redis.acl_check_cmd`.
fn check_rights(lua: &Lua, run: &Invocation, args: MultiValue) -> Result<bool> {
    let result = match Converter::new(lua, &run.meter).arguments(args.into_iter().map(Ok))? {
        Some(args) => run.is_permitted(args),
        None => Err(NOT_STRINGS),
    };
    result.map_err(|message| Error::external(Raised::Command(format!("ERR {message}"))))
}

/// Returns the first and last position of a match and a list of its captures, or nothing. Positions count from 1.
fn search(lua: &Lua, run: &Invocation, args: &Search, is_plain: bool) -> Result<MultiValue> {
    let subject = args.0.as_bytes();
    let pattern = args.1.as_bytes();
    let start = args.2.saturating_sub(1).min(subject.len());

    let found = if is_plain {
        let at = memchr::memmem::find(&subject[start..], &pattern).map(|offset| start + offset);
        Ok(at.map(|at| Match { range: at..at + pattern.len(), captures: Vec::new() }))
    } else {
        pattern::find(&subject, pattern::until_nul(&pattern), start, run.meter.pattern_steps_max)
    };

    match found {
        Ok(Some(Match { range, captures })) => {
            let captures = Converter::new(lua, &run.meter).list(captures, |converter, capture| match capture {
                Capture::Text(range) => converter.string(&subject[range]),
                Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
                Capture::Unfinished => Ok(Value::Boolean(false)),
            })?;
            (range.start + 1, range.end, captures).into_lua_multi(lua)
        }
        Ok(None) => Ok(MultiValue::new()),
        Err(PatternError::Malformed(reason)) => Err(invalid(reason)),
        Err(PatternError::TooDeep) => Err(Error::runtime("pattern too complex")),
        Err(PatternError::TooSlow) => Err(Abort::SlowPattern.into()),
    }
}

fn decode_json(lua: &Lua, run: &Invocation, (text, others): (LuaString, MultiValue)) -> Result<Value> {
    if !others.is_empty() {
        return Err(invalid("bad argument #1 to 'decode' (expected 1 argument)"));
    }
    json::decode(lua, &run.meter, &text.as_bytes())
}

fn seed(_: &Lua, run: &Invocation, seed: i32) -> Result<()> {
    run.random.seed(seed.cast_unsigned());
    Ok(())
}

fn use_resp3(_: &Lua, run: &Invocation, is_used: bool) -> Result<()> {
    run.uses_resp3.set(is_used);
    Ok(())
}

/// Records that the script has asked for something that only Redis has.
fn diverge(_: &Lua, run: &Invocation, (): ()) -> Result<()> {
    run.has_diverged.set(true);
    Ok(())
}

/// Returns an error as the script sees it, or raises it again if it is that of a limit.
fn caught(lua: &Lua, run: &Invocation, error: Value) -> Result<Value> {
    // A function that cannot double the stack raises an ordinary error, which it would not with the full limit.
    if run.meter.lane == Lane::Light && lua.used_memory() > run.meter.memory_max / 2 {
        return Err(Abort::OutOfMemory.into());
    }

    let message = match &error {
        Value::Error(error) => {
            if let Some(abort) = Abort::of(error) {
                return Err(abort.into());
            }
            if let Some(Raised::Command(text)) = cause_of(error).downcast_ref() {
                return lua.create_table_from([("err", text.as_str())]).map(Value::Table);
            }
            match cause_of(error) {
                Error::RuntimeError(message) => message.clone(),
                other => other.to_string(),
            }
        }
        Value::String(text) => {
            let text = line_of(&text.as_bytes());
            if text == "not enough memory" {
                return Err(Abort::OutOfMemory.into());
            }
            if is_stack_overflow(&text) {
                return Err(Abort::StackOverflow.into());
            }
            match text.strip_prefix("prelude:").and_then(|rest| rest.split_once(": ")) {
                Some((_, message)) => message.to_string(),
                None => return Ok(error),
            }
        }
        _ => return Ok(error),
    };

    let line = run.error_line.get().unwrap_or_else(|| script_line(lua));
    format!("{}:{line}: {message}", run.script.chunk_name().trim_start_matches('@')).into_lua(lua)
}

/// True for the interpreter's own messages, which have at most a position before them.
fn is_stack_overflow(text: &str) -> bool {
    let is_position = |prefix: &str| {
        prefix.split_once(':').is_some_and(|(chunk, line)| {
            matches!(chunk, "user_script" | "user_function" | "prelude") && line.parse::<u32>().is_ok()
        })
    };
    let message = text.split_once(": ").filter(|(prefix, _)| is_position(prefix)).map_or(text, |(_, message)| message);
    matches!(message, "stack overflow" | "C stack overflow")
}

/// The message handler for an error that the script does not catch.
fn record_line(lua: &Lua, error: Value) -> Result<Value> {
    if let Some(run) = lua.app_data_ref::<Rc<Invocation>>() {
        run.error_line.set(Some(script_line(lua)));
    }
    Ok(error)
}

/// The line that the script has reached, if it is near the top of the stack, or else 0.
fn script_line(lua: &Lua) -> usize {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| {
            frame
                .current_line()
                .filter(|_| matches!(frame.source().source.as_deref(), Some(SCRIPT_CHUNK_NAME | LIBRARY_CHUNK_NAME)))
        })
    };
    (1..16).map_while(line_at).flatten().next().unwrap_or(0)
}
