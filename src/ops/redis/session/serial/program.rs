//! Runs one request on a workspace, through the usual handlers.

use super::request::Program;
use crate::limits::{RESP_RESPONSE_BYTES_MAX, SERIAL_EFFECT_BYTES_MAX};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::workspace::{Savepoint, Workspace};
use crate::ops::redis::response::{CommandResult, Response, bounded, response_too_large};
use crate::ops::redis::session::command::{Args, Command};
use crate::ops::redis::session::script::{self, Clock, Detached, Lane, Meter, Script};
use crate::ops::redis::session::shared::Shared;
use crate::serial::Effect;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The processor time of a block. All databases wait for it, and so does the confirmation of their pops.
const BLOCK_TIME_MAX: Duration = Duration::from_secs(2);

/// The memory limit of all databases, and the bytes that the others use.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub bytes_max: usize,
    pub elsewhere: usize,
}

impl Room {
    /// The bytes to which a request with these effects may grow its database. Workers write locks and receipts as they take a job,
    /// or right afterwards. If that were refused, nothing would free memory.
    fn for_request(self, effects: &[Effect]) -> usize {
        let bytes = if effects.iter().any(Effect::consumes) {
            self.bytes_max.saturating_add(self.bytes_max / 4)
        } else if effects.iter().any(Effect::enqueues) {
            self.bytes_max / 10 * 9
        } else {
            self.bytes_max
        };
        bytes.saturating_sub(self.elsewhere)
    }
}

pub(super) struct Runner<'a> {
    pub shared: &'a Shared,
    pub clock: &'a Rc<dyn Clock>,
    pub workspace: &'a RefCell<Workspace>,
    /// On that workspace, with the rights of the request.
    pub db: Rc<Database<Detached>>,
    pub room: Room,
    /// The state before the request.
    pub start: Savepoint,
}

impl Runner<'_> {
    /// After an error the caller must undo the request. The error of a command is an ordinary reply.
    pub fn run(&self, program: &Program) -> CommandResult {
        let response = match program {
            Program::Command(args) => self.run_command(args, None),
            Program::Script(args, script) => self.run_command(args, Some(script.clone())),
            Program::Block(commands, watches) => {
                let mut workspace = self.workspace.borrow_mut();
                // The expiry of a watched key counts as a change.
                for name in watches.iter().flat_map(|watch| &watch.names) {
                    workspace.item(name);
                }
                if !watches.iter().all(|watch| watch.survives(workspace.effects())) {
                    return Ok(Response::NullArray);
                }

                drop(workspace);
                self.run_block(commands)?
            }
            Program::Watch(watch) => {
                // Otherwise the later deletion of a key that has expired already would trip the watch.
                for name in &watch.names {
                    self.workspace.borrow_mut().item(name);
                }
                Response::OK
            }
            Program::Configure(wanted) => {
                let mut workspace = self.workspace.borrow_mut();
                let current = workspace.dataset().notifications;
                if let Some(wanted) = wanted.filter(|wanted| *wanted != current) {
                    workspace.apply(Effect::SetNotifications(wanted));
                }
                Response::Bulk(current.to_string().into())
            }
        };

        self.check_effects()?;
        self.check_memory()?;
        bounded(response)
    }

    fn run_block(&self, commands: &[Args]) -> CommandResult {
        let mut replies = Vec::with_capacity(commands.len());
        let mut bytes = 0;
        let deadline = self.clock.now().unwrap_or_default() + BLOCK_TIME_MAX;
        for args in commands {
            if self.clock.now().is_some_and(|now| now > deadline) {
                return Err(Response::error(format!("the block ran for over {BLOCK_TIME_MAX:?}; nothing was written")));
            }

            let reply = self.run_command(args, None);
            self.check_effects()?;

            bytes += reply.bytes();
            if bytes > RESP_RESPONSE_BYTES_MAX {
                return Err(response_too_large("nothing was written; send smaller blocks"));
            }
            replies.push(reply);
        }
        Ok(Response::Array(replies))
    }

    fn run_command(&self, args: &Args, script: Option<Arc<Script>>) -> Response {
        let command = Command::<Detached>::of(args);
        if let Some(run) = command.handler.function() {
            self.workspace.borrow_mut().begin_command(command.keyspace_event());
            return Detached::complete(run(self.db.clone(), args.clone())).unwrap_or_else(|error| error);
        }

        let savepoint = self.workspace.borrow().savepoint();
        let meter = Meter::start(Lane::Heavy, self.clock.clone());
        script::run_staged(self.shared, &self.db, &meter, script, command, args).unwrap_or_else(|abort| {
            self.workspace.borrow_mut().roll_back(savepoint);
            abort.into()
        })
    }

    fn check_effects(&self) -> Result<(), Response> {
        if self.workspace.borrow().effect_bytes() - self.start.effect_bytes > SERIAL_EFFECT_BYTES_MAX {
            let limit = format!("one command or block can change at most {SERIAL_EFFECT_BYTES_MAX} bytes");
            return Err(Response::error(format!("{limit}; nothing was written")));
        }
        Ok(())
    }

    fn check_memory(&self) -> Result<(), Response> {
        let workspace = self.workspace.borrow();
        let room = self.room.for_request(&workspace.effects()[self.start.effects..]);
        if workspace.dataset().memory_bytes() > room.max(self.start.memory_bytes) {
            let advice = "the serial databases are full: remove jobs or keys, or raise --serial-memory; nothing was written";
            return Err(ErrorCode::OutOfMemory.reply(advice));
        }
        Ok(())
    }
}
