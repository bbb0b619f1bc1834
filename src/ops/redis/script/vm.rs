//! A Lua interpreter, in which one script at a time runs as a coroutine.
//!
//! The coroutine yields at short intervals, and for everything that it needs from the host. So the host enforces a limit by not
//! resuming it, which no `pcall` can catch.

use super::Abort;
use super::cache::{Script, compile_error};
use super::values::Converter;
use crate::limits::RESP_SCRIPT_MEMORY_MAX;
use crate::ops::redis::response::Response;
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Thread, Value, VmState};
use std::cell::Cell;
use std::rc::Rc;

/// The instructions between two calls of the hook.
const HOOK_INSTRUCTIONS: u32 = 8;
/// The calls of the hook between two ticks, unless instructions [may be slow](SlowInstructions).
const TICK_HOOKS: u32 = 12;
/// An instruction may be slow on a string above this length, or with this much memory.
pub(super) const LONG_STRING_BYTES: usize = 4 << 10;
const LARGE_BYTES: usize = 2 << 20;
/// The coroutine cannot yield inside a C function. The prelude lets none call a script, and this limit is in case it does.
const MISSED_HOOKS_MAX: u32 = 10_000;
/// mlua panics if its stack of references cannot grow, so that is done before memory is limited.
const SPARE_REFERENCES: usize = 32;

/// Marks an interpreter in which one instruction can take milliseconds.
pub(super) struct SlowInstructions;

/// Why the coroutine has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// It has run some instructions.
    Tick,
    /// It has built this string.
    LongString,
    Call,
    ProtectedCall,
    Find,
    FindPlain,
    Match,
    QuoteJson,
    DecodeJson,
    Sha1,
    OutOfMemory,
    StackOverflow,
    Return,
    /// The script has raised an error.
    Fail,
}

/// The names in the prelude. Each stands for its index.
const REQUESTS: [(&str, Request); 13] = [
    ("LONG_STRING", Request::LongString),
    ("CALL", Request::Call),
    ("PROTECTED_CALL", Request::ProtectedCall),
    ("FIND", Request::Find),
    ("FIND_PLAIN", Request::FindPlain),
    ("MATCH", Request::Match),
    ("QUOTE_JSON", Request::QuoteJson),
    ("DECODE_JSON", Request::DecodeJson),
    ("SHA1", Request::Sha1),
    ("OUT_OF_MEMORY", Request::OutOfMemory),
    ("STACK_OVERFLOW", Request::StackOverflow),
    ("RETURN", Request::Return),
    ("FAIL", Request::Fail),
];

/// The arguments of a request.
pub(super) type Operands = (Value, Value, Option<usize>);

pub(super) struct Vm {
    pub lua: Lua,
    /// The prelude's entry point.
    run: Function,
    thread: Thread,
    /// The globals of scripts.
    environment: Table,
    /// Functions by their source.
    compiled: Table,
    /// The calls of the hook since the coroutine was resumed.
    hooks: Rc<Cell<u32>>,
    memory_max: usize,
}

impl Vm {
    pub fn new() -> mlua::Result<Vm> {
        let lua = Lua::new_with(StdLib::COROUTINE | StdLib::MATH | StdLib::STRING | StdLib::TABLE, LuaOptions::new())?;
        let hooks = Rc::new(Cell::new(0));
        let calls = hooks.clone();
        let (run, environment): (Function, Table) = lua.load(include_str!("prelude.lua")).set_name("=prelude").call((
            lua.create_table_from(REQUESTS.iter().enumerate().map(|(index, (name, _))| (*name, index)))?,
            Value::NULL,
            LONG_STRING_BYTES,
            lua.create_function(|lua, ()| Ok(script_line(lua)))?,
            lua.create_function(move |_, ()| Ok(calls.get() > MISSED_HOOKS_MAX))?,
        ))?;
        let (thread, compiled) = (lua.create_thread(run.clone())?, lua.create_table()?);
        drop((0..SPARE_REFERENCES).map(|_| lua.create_table()).collect::<mlua::Result<Vec<_>>>()?);
        let calls = hooks.clone();
        // The interval is fixed, since mlua overruns the stack of a suspended coroutine if its hook is changed.
        thread.set_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), move |lua, _| {
            calls.update(|calls| calls.saturating_add(1));
            match calls.get() {
                calls if calls > MISSED_HOOKS_MAX => Err(mlua::Error::runtime("cannot yield")),
                calls if calls >= TICK_HOOKS || lua.app_data_ref::<SlowInstructions>().is_some() => Ok(VmState::Yield),
                _ => Ok(VmState::Continue),
            }
        })?;
        Ok(Vm { lua, run, thread, environment, compiled, hooks, memory_max: 0 })
    }

    /// True if it is not worth keeping for another script. That bounds its compiled ones too.
    pub fn is_large(&self) -> bool {
        self.lua.used_memory() >= LARGE_BYTES
    }

    /// Compiles a script, unless it has done so before.
    pub fn compile(&self, script: &Script) -> Result<Function, Response> {
        let compile = || {
            let source = self.lua.create_string(&script.source)?;
            if let Some(function) = self.compiled.raw_get(&source)? {
                return Ok(function);
            }
            let chunk = self.lua.load(&script.source).set_name("@user_script").set_mode(ChunkMode::Text);
            let function = chunk.set_environment(self.environment.clone()).into_function()?;
            self.compiled.raw_set(source, &function).map(|()| function)
        };
        compile().map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => compile_error(message),
            other => compile_error(other),
        })
    }

    /// Prepares a run, and returns the values for the first [`Vm::resume`].
    pub fn start(
        &mut self,
        script: &Script,
        function: Function,
        keys: &[Bytes],
        args: &[Bytes],
        seed: u32,
    ) -> Result<MultiValue, Abort> {
        self.thread.reset(self.run.clone())?;
        self.lua.remove_app_data::<SlowInstructions>();
        if script.source.len() > LONG_STRING_BYTES {
            self.lua.set_app_data(SlowInstructions);
        }
        self.memory_max = self.lua.used_memory() + RESP_SCRIPT_MEMORY_MAX;
        let mut converter = Converter::new(&self.lua);
        let [keys, args] = [keys, args].map(|strings| converter.list(strings, |converter, string| converter.string(string)));
        Ok(MultiValue::from_iter([Value::Function(function), keys?, args?, Value::Integer(seed.into())]))
    }

    /// Runs the script until its next request. `values` are the result of the last.
    pub fn resume(&mut self, values: MultiValue) -> Result<(Request, Operands), Abort> {
        if self.lua.used_memory() > self.memory_max {
            self.lua.gc_collect()?;
            if self.lua.used_memory() > self.memory_max {
                return Err(Abort::OutOfMemory);
            }
        }
        if self.is_large() {
            self.lua.set_app_data(SlowInstructions);
        }
        self.hooks.set(0);
        // Without the slack, each allocation near the limit would run a full collection.
        self.lua.set_memory_limit(self.memory_max + RESP_SCRIPT_MEMORY_MAX / 2)?;
        let stopped = self.thread.resume::<(Option<usize>, Value, Value, Option<usize>)>(values);
        self.lua.set_memory_limit(0)?;
        if self.hooks.get() > MISSED_HOOKS_MAX {
            return Err(Abort::TooSlow);
        }
        let (request, first, second, number) = stopped?;
        Ok((request.and_then(|index| REQUESTS.get(index)).map_or(Request::Tick, |(_, request)| *request), (first, second, number)))
    }
}

/// The line that the script has reached, if it is near the top of the stack, or else 0.
fn script_line(lua: &Lua) -> usize {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| frame.current_line().filter(|_| frame.source().source.as_deref() == Some("@user_script")))
    };
    (1..16).map_while(line_at).flatten().next().unwrap_or(0)
}
