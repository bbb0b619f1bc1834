//! A Lua 5.1 interpreter, which runs one script at a time.

use super::cache::{Script, compile_error};
use super::run::Invocation;
use super::values::{Converter, FORMAT, line_of};
use super::{Abort, Lane, Meter, brackets, library};
use crate::limits::{RESP_LIGHT_SCRIPT_BYTES_MAX, RESP_LIGHT_SCRIPT_RUN_MS_MAX};
use crate::message::key_name;
use crate::ops::redis::response::Response;
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The instructions between two checks of the time. One can take milliseconds, on a long string.
const HOOK_INSTRUCTIONS: u32 = 100;
/// The name of a script in Lua's messages.
pub(super) const CHUNK_NAME: &str = "@user_script";

pub(in crate::ops::redis::session) struct Vm {
    lua: Lua,
    /// The prelude's entry point.
    run: Function,
    /// The globals of scripts.
    environment: Table,
    /// Functions by the SHA-256 of their source.
    compiled: Table,
    /// The parser does not protect this string from the collector, and would use it after it is freed (CVE-2025-49844).
    _chunk_name: LuaString,
}

impl Vm {
    pub(super) fn new() -> mlua::Result<Vm> {
        let lua = Lua::new_with(StdLib::MATH | StdLib::STRING | StdLib::TABLE, LuaOptions::new())?;
        let _chunk_name = lua.create_string(CHUNK_NAME)?;
        let compiled = lua.create_table()?;
        lua.set_named_registry_value(FORMAT, lua.globals().get::<Table>("string")?.get::<Function>("format")?)?;

        // The prelude starts the collector again, once its own name is no longer at risk.
        lua.gc_stop();
        let (run, environment) = lua.load(include_str!("prelude.lua")).set_name("=prelude").call(library::natives(&lua)?)?;

        lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), |lua, _| {
            if let Some(invocation) = lua.app_data_ref::<Rc<Invocation>>() {
                invocation.meter.check()?;
                invocation.report_memory(lua.used_memory());
            }
            Ok(VmState::Continue)
        })?;
        Ok(Vm { lua, run, environment, compiled, _chunk_name })
    }

    /// Returns the interpreter if it leaves enough memory for another script. This also bounds its cache of compiled scripts.
    pub(super) fn recycle(self, bytes_max: usize) -> Option<Vm> {
        let has_room = || self.lua.used_memory() < bytes_max;
        if !has_room() {
            self.lua.gc_collect().ok()?;
        }
        has_room().then_some(self)
    }

    /// Compiles a script, unless it has done so before. The inner error is one of syntax.
    pub(super) fn compile(&self, script: &Script, meter: &Meter) -> Result<Result<Function, Response>, Abort> {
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
            let chunk = self.lua.load(code).set_name(CHUNK_NAME).set_mode(ChunkMode::Text);
            chunk.set_environment(self.environment.clone()).into_function()
        };
        let mut loaded = load(script.code());
        if matches!(&loaded, Err(mlua::Error::SyntaxError { message, .. }) if message.contains(brackets::NESTING_ERROR)) {
            loaded = load(&brackets::raise_levels(script.code()));
        }

        let function = match loaded {
            Err(mlua::Error::SyntaxError { message, .. }) => return Ok(Err(compile_error(line_of(message.as_bytes())))),
            result => result?,
        };
        if meter.elapsed() < Duration::from_millis(RESP_LIGHT_SCRIPT_RUN_MS_MAX) {
            script.compiles_quickly.store(true, Relaxed);
        }

        self.compiled.raw_set(digest, &function)?;
        Ok(Ok(function))
    }

    /// Runs a compiled script, and returns its reply. After an [`Abort`] the interpreter must be dropped.
    pub(super) fn run(&self, function: Function, invocation: Invocation, args: &[Bytes]) -> Result<Response, Abort> {
        let invocation = Rc::new(invocation);
        let meter = &invocation.meter;

        let mut converter = Converter::new(&self.lua, meter);
        let keys = converter.list(&invocation.keys, |converter, key| converter.string(key_name(key)))?;
        let args = converter.list(args, |converter, arg| converter.string(arg))?;

        self.lua.set_app_data(invocation.clone());
        self.lua.set_memory_limit(meter.memory_max)?;
        let ended = self.run.call::<(Value, Option<LuaString>)>((function, keys, args, meter.lane == Lane::Heavy));
        self.lua.set_memory_limit(0)?;
        self.lua.remove_app_data::<Rc<Invocation>>();

        let reply = match ended? {
            (result, None) => Converter::new(&self.lua, meter).lua_to_response(result, 0)?,
            (_, Some(error)) => {
                let message = line_of(&error.as_bytes());
                let line = invocation.error_line.get().unwrap_or(0);
                Response::verbatim_error(format!("{message} script: {}, on {CHUNK_NAME}:{line}.", invocation.script.sha1))
            }
        };
        match reply {
            Response::Error(error) if invocation.has_diverged.get() => Err(Abort::Failed(error)),
            reply => Ok(reply),
        }
    }
}
