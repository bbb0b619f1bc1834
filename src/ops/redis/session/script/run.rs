//! A running script, and the commands that it calls on the copy of its keys.

use super::random::Random;
use super::{Abort, Detached, Meter, Script};
use crate::limits::{SERIAL_EFFECT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{DatabaseId, key_name};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::execution::stage::Stage;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::session::command::{Args, Command, Handler, Local, Run};
use crate::ops::redis::session::property::Flag;
use crate::ops::redis::session::select::{parse_database, qualify_keys};
use crate::ops::redis::unsupported;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

/// One call of a script.
pub(super) struct Invocation {
    /// On a copy of its keys, or of a serial database.
    pub db: Rc<Database<Detached>>,
    /// The size of the effects that the latter had before the script.
    pub earlier_effect_bytes: usize,
    pub script: Arc<Script>,
    pub keys: Args,
    pub is_read_only: bool,
    pub meter: Meter,
    pub random: Random,
    /// The line of the error that ended the script.
    pub error_line: Cell<Option<usize>>,
}

impl Invocation {
    /// `redis.call` or `redis.pcall`.
    pub fn call(&self, mut args: Args, is_protected: bool) -> Result<CommandResult, Abort> {
        let error = |text: &'static str| Ok(Err(Response::error(text)));
        let Some(name) = args.first() else { return error("Please specify at least one argument for this redis lib call") };
        let Some(command) = Command::find(name) else { return error("Unknown Redis command called from script") };
        if !command.accepts_count(args.len()) {
            return error("Wrong number of args calling Redis command from script");
        }

        let is_serial = self.db.is_serial();
        let database = if is_serial { Some(self.db.selected) } else { self.keys.first().map(|key| DatabaseId::of(key)) };
        let qualified = qualify_keys(database.unwrap_or_default(), is_serial, command, &mut args);
        if let Err(refusal) = qualified.and_then(|()| command.check(&self.db, &args)) {
            return match (command.refusal(is_serial), &refusal) {
                // In Redis it would have succeeded, so the script is not prepared to keep its earlier writes.
                (Some(reason), _) if !is_protected => Err(Abort::Unsupported(reason)),
                (_, Response::Error(error)) if is_serial && error.code == ErrorCode::NoPerm => {
                    Err(Abort::Denied(error.message.to_string()))
                }
                _ if args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) => Err(Abort::LargeObject),
                _ => Ok(Err(refusal)),
            };
        }

        if self.is_read_only && (matches!(command.handler, Handler::Write(_) | Handler::Flush(_)) || command.has(Flag::Publishes)) {
            return error("Write commands are not allowed from read-only scripts.");
        }

        let run = match command.handler {
            Handler::Read(run) | Handler::Write(run) => run,
            Handler::Channel(run) if command.has(Flag::Publishes) => run,
            Handler::Scan(run) | Handler::Flush(run) if is_serial => run,
            Handler::Scan(_) | Handler::Flush(_) => return Err(Abort::Unsupported(unsupported::SCAN_IN_SCRIPT)),
            Handler::Local(Local::Time) => {
                let time_ms =
                    self.stage().map_or(Some(self.db.wall_ms()), |stage| stage.script_time_ms).ok_or(Abort::WrongClock)?;
                return Ok(Ok(Response::time(time_ms)));
            }
            Handler::Local(Local::Ping | Local::Echo) => {
                return Ok(Ok(args.get(1).cloned().map_or(Response::Simple("PONG"), Response::Bulk)));
            }
            Handler::Local(Local::Select) => {
                return match parse_database(&args[1]) {
                    Ok(other) if database.is_some_and(|own| own != other) => Err(Abort::Unsupported(unsupported::SELECT_IN_BLOCK)),
                    parsed => Ok(parsed.map(|_| Response::OK)),
                };
            }
            Handler::Local(Local::Info | Local::Command) | Handler::Channel(_) if !is_protected => {
                return Err(Abort::Unsupported(unsupported::INFO_IN_SCRIPT));
            }
            _ => return error("This Redis command is not allowed from script"),
        };

        let Some(stage) = self.stage() else { return self.call_in_serial(command, run, args) };
        if let Some(key) = command.keys(&args).find(|key| !self.keys.iter().any(|declared| declared == key)) {
            let name = key_name(key);
            return Err(Abort::UndeclaredKey(name[..name.len().min(64)].escape_ascii().to_string()));
        }

        stage.begin_command(command.keys(&args));
        let result = Detached::complete(run(self.db.clone(), args));
        stage.refusal().map_or(Ok(result), |reason| Err(Abort::TooLarge(reason.clone())))
    }

    fn stage(&self) -> Option<&Stage> {
        if let Mode::Staged(stage) = &self.db.mode { Some(stage) } else { None }
    }

    fn call_in_serial(&self, command: &Command<Detached>, run: Run<Detached>, args: Args) -> Result<CommandResult, Abort> {
        if let Some(mut workspace) = self.db.workspace() {
            workspace.begin_command(command.keyspace_event());
        }

        let result = Detached::complete(run(self.db.clone(), args));
        if self
            .db
            .workspace()
            .is_some_and(|workspace| workspace.effect_bytes() - self.earlier_effect_bytes > SERIAL_EFFECT_BYTES_MAX)
        {
            return Err(Abort::TooLarge(format!("it changes more than {SERIAL_EFFECT_BYTES_MAX} bytes")));
        }
        Ok(result)
    }
}
