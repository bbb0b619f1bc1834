//! A running script, and the commands that it calls on the copy of its keys.

use super::random::Random;
use super::values::Converter;
use super::{Abort, Detached, Meter, Script};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{DatabaseId, key_name};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::execution::staging::StagingArea;
use crate::ops::redis::grants::Grant;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::table::command::{Args, Command, Handler, HandlerFn, Local};
use crate::ops::redis::table::property::Flag;
use crate::ops::redis::table::select::{parse_database, qualify_keys};
use crate::ops::redis::unsupported;
use crate::ops::{Backend, Runtime};
use mlua::Lua;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

const NO_ARGUMENT: &str = "Please specify at least one argument for this redis lib call";
const NOT_ALLOWED: &str = "This Redis command is not allowed from script";

/// The client for which a script runs its commands.
#[derive(Clone)]
pub(super) struct Caller {
    /// On a copy of its keys, or of a serial database.
    pub db: Rc<Database<Detached>>,
    pub grant: Rc<Grant>,
    /// The serial port's address, for the refusals that a script of the sharded port meets.
    pub serial_address: Option<Arc<str>>,
    pub keys: Args,
    pub is_read_only: bool,
}

/// A single run of a script.
pub(super) struct Invocation {
    /// `None` while a library is inspected.
    caller: Option<Caller>,
    pub script: Arc<Script>,
    pub meter: Meter,
    pub random: Random,
    /// True after `redis.setresp(3)`.
    pub uses_resp3: Cell<bool>,
    /// The line of the error that ended the script.
    pub error_line: Cell<Option<usize>>,
    /// True once the script has met a failure that it would not meet in Redis. It may catch that and go on. If it ends in any error
    /// afterwards, it is undone, since it may have passed the failure on in other words.
    pub has_diverged: Cell<bool>,
}

impl Invocation {
    pub fn new(script: Arc<Script>, meter: &Meter, caller: Option<Caller>) -> Rc<Invocation> {
        let seed = caller.as_ref().map_or(0.0, |caller| caller.db.runtime().random_fraction());
        Rc::new(Invocation {
            caller,
            script,
            meter: meter.clone(),
            random: Random::from_fraction(seed),
            uses_resp3: Cell::new(false),
            error_line: Cell::new(None),
            has_diverged: Cell::new(false),
        })
    }

    /// A converter of replies, for the version of RESP that the script has chosen.
    pub fn converter<'a>(&'a self, lua: &'a Lua) -> Converter<'a> {
        let mut converter = Converter::new(lua, &self.meter);
        converter.is_resp3 = self.uses_resp3.get();
        converter
    }

    pub fn report_memory(&self, interpreter_bytes: usize) {
        if let Some(caller) = &self.caller {
            caller.grant.report_use(interpreter_bytes);
        }
    }

    /// `redis.call` or `redis.pcall`.
    pub fn call(&self, args: Args) -> Result<CommandResult, Abort> {
        let Some(caller) = &self.caller else { return Ok(Err(Response::invalid(NOT_ALLOWED))) };
        let mut result = caller.run_command(&self.meter, args)?;
        if matches!(&result, Err(Response::Error(error)) if !error.occurs_in_redis()) {
            self.has_diverged.set(true);
        }

        // Lua keeps only the text of an error, so the frontend could not add the address later.
        if let Err(error) = &mut result
            && let Some(address) = &caller.serial_address
        {
            error.add_serial_address(address);
        }
        Ok(result)
    }

    /// True if the caller's token has the rights for a command. The error is the text of an `ERR`.
    pub fn is_permitted(&self, mut args: Args) -> Result<bool, &'static str> {
        let caller = self.caller.as_ref().ok_or(NOT_ALLOWED)?;
        let command = Command::find(args.first().ok_or(NO_ARGUMENT)?).ok_or("Invalid command passed to redis.acl_check_cmd()")?;
        if !command.accepts_count(args.len()) {
            return Err("Wrong number of args for redis.acl_check_cmd()");
        }

        let checked = caller.check(command, &mut args);
        Ok(!matches!(checked, Err(Response::Error(error)) if error.code == ErrorCode::NoPerm))
    }
}

impl Caller {
    /// The database of the script's keys; `None` for a script without keys at the sharded port.
    fn database(&self) -> Option<DatabaseId> {
        if self.db.is_serial() { Some(self.db.selected) } else { self.keys.first().map(|key| DatabaseId::of(key)) }
    }

    /// Adds the prefix of the database to a command's keys, and checks that the command may run.
    fn check(&self, command: &Command<Detached>, args: &mut Args) -> Result<(), Response> {
        qualify_keys(self.database().unwrap_or_default(), self.db.is_serial(), command, args)?;
        command.check(&self.db, args)
    }

    fn run_command(&self, meter: &Meter, mut args: Args) -> Result<CommandResult, Abort> {
        let invalid = |text: &'static str| Ok(Err(Response::invalid(text)));
        let lacking = |text: &'static str| Ok(Err(Response::error(text)));
        let Some(name) = args.first() else { return invalid(NO_ARGUMENT) };
        // A module or a newer Redis may have the command.
        let Some(command) = Command::find(name) else { return lacking("Unknown Redis command called from script") };
        if !command.accepts_count(args.len()) {
            return invalid("Wrong number of args calling Redis command from script");
        }

        let is_serial = self.db.is_serial();
        if let Err(refusal) = self.check(command, &mut args) {
            return match &refusal {
                Response::Error(error) if is_serial && error.code == ErrorCode::NoPerm => {
                    Err(Abort::Denied(error.message.to_string()))
                }
                _ if !is_serial && args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) => Err(Abort::LargeObject),
                _ => Ok(Err(refusal)),
            };
        }

        if self.is_read_only && (matches!(command.handler, Handler::Write(_) | Handler::Flush(_)) || command.has(Flag::Publishes)) {
            return invalid("Write commands are not allowed from read-only scripts.");
        }

        let run = match command.handler {
            Handler::Read(run) | Handler::Write(run) => run,
            Handler::Channel(run) if command.has(Flag::Publishes) => run,
            Handler::Scan(run) | Handler::Flush(run) if is_serial => run,
            Handler::Scan(_) | Handler::Flush(_) => return Err(Abort::Scan),
            Handler::Local(Local::Time) => {
                let time_ms =
                    self.staging().map_or(Some(self.db.wall_ms()), |staging| staging.script_time_ms).ok_or(Abort::WrongClock)?;
                return Ok(Ok(Response::time(time_ms)));
            }
            Handler::Local(Local::Ping | Local::Echo) => {
                return Ok(Ok(args.get(1).cloned().map_or(Response::Simple("PONG"), Response::Bulk)));
            }
            Handler::Local(Local::Select) => {
                return match parse_database(&args[1]) {
                    Ok(other) if self.database().is_some_and(|own| own != other) => {
                        Err(Abort::Unsupported(unsupported::SELECT_IN_BLOCK))
                    }
                    parsed => Ok(parsed.map(|_| Response::OK)),
                };
            }
            Handler::Local(Local::Info | Local::Command) | Handler::Channel(_) => return lacking(unsupported::INFO_IN_SCRIPT),
            Handler::Transaction(_) | Handler::Script => return invalid(NOT_ALLOWED),
            _ => return lacking(NOT_ALLOWED),
        };

        let Some(staging) = self.staging() else { return self.call_in_serial(meter, command, run, args) };
        if let Some(key) = command.keys(&args).find(|key| !self.keys.iter().any(|declared| declared == key)) {
            let name = key_name(key);
            return Err(Abort::UndeclaredKey(name[..name.len().min(64)].escape_ascii().to_string()));
        }

        staging.begin_command(command.keys(&args), command.may_write());
        let result = Detached::complete(run(self.db.clone(), args));
        staging.refusal().map_or(Ok(result), |reason| Err(Abort::TooLarge(reason.clone())))
    }

    fn staging(&self) -> Option<&StagingArea> {
        if let Mode::Staged(staging) = &self.db.mode { Some(staging) } else { None }
    }

    fn call_in_serial(
        &self,
        meter: &Meter,
        command: &Command<Detached>,
        run: HandlerFn<Detached>,
        args: Args,
    ) -> Result<CommandResult, Abort> {
        if let Some(mut workspace) = self.db.workspace() {
            workspace.note_script_call(&args);
            command.begin_on(&mut workspace, &args);
        }

        let result = Detached::complete(run(self.db.clone(), args));
        meter.check_effects()?;
        Ok(result)
    }
}
