//! Runs one script on the copy of its keys, and serves its requests.

use super::Abort;
use super::cache::{Script, sha1_hex};
use super::pattern::{self, Capture, Match, PatternError};
use super::turns::{Meter, TURN_WORK_MIN};
use super::values::{Converter, line_of, quote_json};
use super::vm::{Operands, Request, SlowInstructions, Vm};
use crate::limits::{RESP_SCRIPT_PATTERN_STEPS_MAX, RESP_SCRIPT_STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::command::{Args, Command, Handler, Local};
use crate::ops::redis::database::Database;
use crate::ops::redis::multi::Stage;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::{dispatch, unsupported};
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use mlua::{Function, IntoLuaMulti, Lua, LuaString, MultiValue, Value};
use std::rc::Rc;

/// A search with more steps starts over in a turn of its own.
const QUICK_PATTERN_STEPS: usize = 20_000;
/// A request on this many bytes counts as a tick.
const TICK_BYTES: usize = 1 << 10;

/// One call of a script.
pub(super) struct Invocation<'a, B> {
    /// In [`Mode::Staged`](crate::ops::redis::database::Mode::Staged).
    pub db: &'a Rc<Database<B>>,
    pub stage: &'a Stage,
    pub script: &'a Script,
    pub keys: &'a [Bytes],
    pub args: &'a [Bytes],
    pub is_read_only: bool,
}

impl<B: RedisBackend> Invocation<'_, B> {
    /// Returns the reply. After an [`Abort`] the caller must undo the writes, and drop the interpreter.
    pub async fn run(&self, vm: &mut Vm, function: Function) -> Result<Response, Abort> {
        let runtime = self.db.runtime();
        let mut meter = Meter::new(&self.db.shared.scripts.turns, runtime, self.stage.began());
        let mut values =
            vm.start(self.script, function, self.keys, self.args, (runtime.random_fraction() * f64::from(u32::MAX)) as u32)?;
        loop {
            let (request, operands) = vm.resume(values)?;
            let (lua, text) = (&vm.lua, operands.0.as_string().map(LuaString::as_bytes));
            let text = text.as_deref().unwrap_or_default();
            let mut is_heavy = vm.is_large();
            values = match request {
                Request::Tick => MultiValue::new(),
                Request::LongString if text.len() > RESP_SCRIPT_STRING_BYTES_MAX => return Err(Abort::LongString),
                Request::LongString => {
                    lua.set_app_data(SlowInstructions);
                    MultiValue::new()
                }
                Request::Call | Request::ProtectedCall => {
                    let result = match operands.0.as_table().map(|args| Converter::new(lua).arguments(args)).transpose()?.flatten()
                    {
                        Some(args) => self.call(args.into(), request == Request::ProtectedCall, &mut is_heavy).await?,
                        None => Err(Response::error("ERR Lua redis lib command arguments must be strings or integers")),
                    };
                    let (Ok(response) | Err(response)) = &result;
                    (result.is_ok(), Converter::new(lua).response_to_lua(response)?).into_lua_multi(lua)?
                }
                Request::Find | Request::FindPlain | Request::Match => match search(lua, request, &operands, QUICK_PATTERN_STEPS) {
                    Err(Abort::SlowPattern) => {
                        meter.suspend(lua.used_memory()).await?;
                        is_heavy = true;
                        search(lua, request, &operands, RESP_SCRIPT_PATTERN_STEPS_MAX)?
                    }
                    found => found?,
                },
                Request::QuoteJson | Request::DecodeJson if text.len() > VALUE_BYTES_MAX => {
                    (false, format!("cjson takes strings of at most {VALUE_BYTES_MAX} bytes")).into_lua_multi(lua)?
                }
                Request::QuoteJson => (true, lua.create_string(quote_json(text))?).into_lua_multi(lua)?,
                Request::DecodeJson => match Converter::new(lua).decode_json(text) {
                    Ok(value) => (true, value).into_lua_multi(lua)?,
                    Err(Abort::InvalidJson(error)) => (false, format!("Expected valid JSON: {error}")).into_lua_multi(lua)?,
                    Err(abort) => return Err(abort),
                },
                Request::Sha1 => (true, sha1_hex(text)).into_lua_multi(lua)?,
                Request::OutOfMemory => return Err(Abort::OutOfMemory),
                Request::StackOverflow => return Err(Abort::StackOverflow),
                Request::Return => {
                    let reply = Converter::new(lua).lua_to_response(operands.0.clone(), 0)?;
                    return if self.stage.admit_result(reply.bytes()) { Ok(reply) } else { Err(Abort::LargeResults) };
                }
                Request::Fail => {
                    let (message, line) = (line_of(text), operands.1.as_integer().unwrap_or(0));
                    return Ok(Response::error(format!("{message} script: {}, on @user_script:{line}.", self.script.sha1)));
                }
            };
            let work = if is_heavy { TURN_WORK_MIN } else { 1 + (text.len() / TICK_BYTES) as u32 };
            if meter.add_work(work) {
                meter.suspend(lua.used_memory()).await?;
            }
        }
    }

    /// `redis.call` or `redis.pcall`. Sets `is_heavy` if the commands so far have handled much data.
    async fn call(&self, args: Args, is_protected: bool, is_heavy: &mut bool) -> Result<CommandResult, Abort> {
        let error = |text: &'static str| Ok(Err(Response::error(text)));
        let Some(name) = args.first() else { return error("ERR Please specify at least one argument for this redis lib call") };
        let Some(command) = Command::<B>::find(name) else { return error("ERR Unknown Redis command called from script") };
        if !command.accepts_count(args.len()) {
            return error("ERR Wrong number of args calling Redis command from script");
        }
        if let Err(refusal) = dispatch::check(self.db, command, &args) {
            return match command.handler {
                // In Redis it would have succeeded, so the script is not prepared to keep its earlier writes.
                Handler::Unsupported(reason) if !is_protected => Err(Abort::Unsupported(reason)),
                _ if args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) => Err(Abort::LargeObject),
                _ => Ok(Err(refusal)),
            };
        }
        let run = match command.handler {
            Handler::Write(_) if self.is_read_only => return error("ERR Write commands are not allowed from read-only scripts."),
            Handler::Read(run) | Handler::Write(run) => run,
            Handler::Scan(_) | Handler::Flush(_) => return Err(Abort::Unsupported(unsupported::SCAN_IN_SCRIPT)),
            Handler::Local(Local::Time) => return Ok(Ok(Response::time(self.stage.script_time_ms))),
            Handler::Local(Local::Ping | Local::Echo) => {
                return Ok(Ok(args.get(1).cloned().map_or(Response::Simple("PONG"), Response::Bulk)));
            }
            Handler::Local(Local::Select) if args[1] == "0" => return Ok(Ok(Response::OK)),
            Handler::Local(Local::Info | Local::Command) if !is_protected => {
                return Err(Abort::Unsupported(unsupported::INFO_IN_SCRIPT));
            }
            _ => return error("ERR This Redis command is not allowed from script"),
        };
        if let Some(key) = command.keys(&args).find(|key| !self.keys.iter().any(|declared| declared == key)) {
            return Err(Abort::UndeclaredKey(key[..key.len().min(64)].escape_ascii().to_string()));
        }
        *is_heavy |= self.stage.begin_command(command.keys(&args));
        let result = run(self.db.clone(), args).await;
        self.stage.refusal().map_or(Ok(result), |reason| Err(Abort::TooLarge(reason.clone())))
    }
}

/// The values that the prelude's `search` expects. Positions count from 1 there.
fn search(lua: &Lua, request: Request, operands: &Operands, steps_max: usize) -> Result<MultiValue, Abort> {
    let (Value::String(subject), Value::String(pattern), Some(start)) = operands else { return Ok(MultiValue::new()) };
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let start = start.saturating_sub(1).min(subject.len());
    let found = if request == Request::FindPlain || (request == Request::Find && pattern::is_literal(&pattern)) {
        let at = memchr::memmem::find(&subject[start..], &pattern).map(|offset| start + offset);
        Ok(at.map(|at| Match { range: at..at + pattern.len(), captures: Vec::new() }))
    } else {
        pattern::find(&subject, &pattern, start, steps_max)
    };
    Ok(match found {
        Ok(Some(Match { range, captures })) => {
            let captures = Converter::new(lua).list(captures, |converter, capture| match capture {
                Capture::Text(range) => converter.string(&subject[range]),
                Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
            })?;
            (true, (range.start + 1) as f64, range.end as f64, captures).into_lua_multi(lua)?
        }
        Ok(None) => true.into_lua_multi(lua)?,
        Err(PatternError::Malformed(reason)) => (false, reason).into_lua_multi(lua)?,
        Err(PatternError::TooSlow) => return Err(Abort::SlowPattern),
    })
}
