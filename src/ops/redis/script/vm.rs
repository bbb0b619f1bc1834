//! A Lua 5.1 interpreter, which runs one script at a time.

use super::cache::{LIBRARY_CHUNK_NAME, SCRIPT_CHUNK_NAME, Script};
use super::run::{Caller, Invocation};
use super::values::{Converter, FORMAT, line_of};
use super::{Abort, Lane, Meter, brackets, library};
use crate::limits::{RESP_LIGHT_SCRIPT_BYTES_MAX, RESP_LIGHT_SCRIPT_RUN_MS_MAX};
use crate::message::key_name;
use crate::ops::redis::grants::LARGE_BYTES;
use crate::ops::redis::response::Response;
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, IntoLuaMulti, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The instructions between two checks of the time. One can take milliseconds, on a long string.
const HOOK_INSTRUCTIONS: u32 = 100;

/// The code that a call runs.
pub(super) struct Entry<'a> {
    pub script: &'a Arc<Script>,
    /// The name in error messages: a script's digest, or a function's name.
    pub name: &'a str,
    /// The position of the function among those that its library registers, from 1. `None` for a script.
    pub function: Option<usize>,
}

pub(in crate::ops::redis) struct Vm {
    lua: Lua,
    /// The prelude's entry points.
    run: Function,
    inspect: Function,
    /// The globals of scripts.
    environment: Table,
    /// Functions by the SHA-256 of their source.
    compiled: Table,
    /// The parser does not protect these strings from the collector, and would use one after it is freed (CVE-2025-49844).
    _chunk_names: [LuaString; 2],
}

impl Vm {
    pub(super) fn new() -> mlua::Result<Vm> {
        let lua = Lua::new_with(StdLib::MATH | StdLib::STRING | StdLib::TABLE, LuaOptions::new())?;
        let _chunk_names = [lua.create_string(SCRIPT_CHUNK_NAME)?, lua.create_string(LIBRARY_CHUNK_NAME)?];
        let compiled = lua.create_table()?;
        lua.set_named_registry_value(FORMAT, lua.globals().get::<Table>("string")?.get::<Function>("format")?)?;

        // The prelude starts the collector again, once its own name is no longer at risk.
        lua.gc_stop();
        let (run, inspect, environment) =
            lua.load(include_str!("prelude.lua")).set_name("=prelude").call(library::natives(&lua)?)?;

        lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), |lua, _| {
            if let Some(invocation) = lua.app_data_ref::<Rc<Invocation>>() {
                invocation.meter.check()?;
                invocation.report_memory(lua.used_memory());
            }
            Ok(VmState::Continue)
        })?;
        Ok(Vm { lua, run, inspect, environment, compiled, _chunk_names })
    }

    pub(super) fn used_memory(&self) -> usize {
        self.lua.used_memory()
    }

    /// Returns the interpreter if it leaves enough memory for another script. This also bounds its cache of compiled scripts.
    /// `initial_bytes` is its memory before the last script.
    pub(super) fn recycle(self, initial_bytes: usize, bytes_max: usize) -> Option<Vm> {
        let has_room = || self.lua.used_memory() < bytes_max;
        if !has_room() || self.lua.used_memory() > initial_bytes + LARGE_BYTES {
            self.lua.gc_collect().ok()?;
        }
        has_room().then_some(self)
    }

    /// Compiles a script, unless it has done so before. The inner error is one of syntax.
    pub(super) fn compile(&self, script: &Script, meter: &Meter) -> Result<Result<Function, String>, Abort> {
        let digest = self.lua.create_string(script.sha256)?;
        if let Some(function) = self.compiled.raw_get(&digest)? {
            return Ok(Ok(function));
        }

        // The compiler cannot be interrupted, and takes quadratic time on a chain of `or`.
        let may_be_slow = script.code().len() > RESP_LIGHT_SCRIPT_BYTES_MAX && !script.compiles_quickly.load(Relaxed);
        if may_be_slow && meter.lane == Lane::Light {
            return Err(Abort::TooSlow(meter.time_max));
        }

        let load = |code: &[u8]| {
            let chunk = self.lua.load(code).set_name(script.chunk_name()).set_mode(ChunkMode::Text);
            chunk.set_environment(self.environment.clone()).into_function()
        };
        let mut loaded = load(script.code());
        if matches!(&loaded, Err(mlua::Error::SyntaxError { message, .. }) if message.contains(brackets::NESTING_ERROR)) {
            loaded = load(&brackets::raise_levels(script.code()));
        }

        let function = match loaded {
            Err(mlua::Error::SyntaxError { message, .. }) => return Ok(Err(line_of(message.as_bytes()))),
            result => result?,
        };
        if meter.elapsed() < Duration::from_millis(RESP_LIGHT_SCRIPT_RUN_MS_MAX) {
            script.compiles_quickly.store(true, Relaxed);
        }

        self.compiled.raw_set(digest, &function)?;
        Ok(Ok(function))
    }

    /// Runs the compiled source of an entry, and returns its reply. After an [`Abort`] the interpreter must be dropped.
    ///
    /// With `lists_arguments`, `redis.call` takes a few more arguments, but `return redis.call(…)` loses the line of an error.
    pub(super) fn run(
        &self,
        chunk: Function,
        entry: &Entry,
        caller: &Caller,
        meter: &Meter,
        args: &[Bytes],
        lists_arguments: bool,
    ) -> Result<Response, Abort> {
        let invocation = Invocation::new(entry.script.clone(), meter, Some(caller.clone()));

        invocation.report_memory(self.lua.used_memory());
        let mut converter = Converter::new(&self.lua, meter);
        let keys = converter.list(&caller.keys, |converter, key| converter.string(key_name(key)))?;
        let args = converter.list(args, |converter, arg| converter.string(arg))?;

        let inputs = (chunk, entry.function, keys, args, lists_arguments, caller.db.is_serial());
        let reply = match self.enter(&self.run, &invocation, inputs)? {
            Ok(result) => invocation.converter(&self.lua).lua_to_response(result, 0)?,
            Err(message) => {
                let line = invocation.error_line.get().unwrap_or(0);
                Response::verbatim_error(format!("{message} script: {}, on {}:{line}.", entry.name, entry.script.chunk_name()))
            }
        };
        match reply {
            Response::Error(error) if invocation.has_diverged.get() => Err(Abort::Failed(error)),
            reply => Ok(reply),
        }
    }

    /// Runs a compiled library without a caller. Returns a table for each function that it registers, or else its error.
    pub(super) fn inspect(&self, chunk: Function, library: &Arc<Script>, meter: &Meter) -> Result<Result<Table, String>, Abort> {
        match self.enter(&self.inspect, &Invocation::new(library.clone(), meter, None), chunk)? {
            Ok(registered) => Ok(Ok(self.lua.unpack(registered)?)),
            Err(message) => Ok(Err(message)),
        }
    }

    /// Calls an entry point of the prelude within the limits of an invocation. The inner error is that of the script.
    fn enter(
        &self,
        entry: &Function,
        invocation: &Rc<Invocation>,
        inputs: impl IntoLuaMulti,
    ) -> mlua::Result<Result<Value, String>> {
        self.lua.set_app_data(invocation.clone());
        self.lua.set_memory_limit(invocation.meter.memory_max)?;
        let ended = entry.call::<(Value, Option<LuaString>)>(inputs);
        invocation.report_memory(self.lua.used_memory());
        self.lua.set_memory_limit(0)?;
        self.lua.remove_app_data::<Rc<Invocation>>();

        let (result, error) = ended?;
        Ok(error.map_or(Ok(result), |error| Err(line_of(&error.as_bytes()))))
    }
}
