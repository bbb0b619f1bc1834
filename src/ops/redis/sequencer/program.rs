//! Runs one request on a workspace, through the usual handlers.

use super::request::Program;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, bounded};
use crate::ops::redis::script::Engine;
use crate::ops::redis::script::replies::Replies;
use crate::ops::redis::script::{self, Abort, Clock, Detached, Meter, Script};
use crate::ops::redis::table::command::{Args, Command};
use crate::serial::Effect;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

pub(super) struct Runner<'a> {
    pub engine: &'a Engine,
    pub clock: &'a Rc<dyn Clock>,
    pub workspace: &'a Rc<RefCell<Workspace>>,
    /// On that workspace, with the rights of the request.
    pub db: Rc<Database<Detached>>,
}

impl Runner<'_> {
    /// After an error the caller must undo the request. An error that Redis gives too is an ordinary reply.
    pub fn run(&self, program: &Program) -> CommandResult {
        let meter = Meter::start_serial(self.engine.allowance(), self.clock.clone(), self.workspace);
        let report = |abort: Abort| self.report(abort);
        let response = match program {
            Program::Command(args) => {
                let reply = bounded(self.run_command(&meter, args, None).and_then(Abort::screen)?)?;
                self.keep(&reply)?;
                reply
            }
            Program::Script(args, script) => self.run_command(&meter, args, Some(script.clone())).map_err(report)?,
            Program::Function(args) => self.run_command(&meter, args, None).map_err(report)?,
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
                self.run_block(&meter, commands).map_err(report)?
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

        Ok(response)
    }

    /// A request that will run again with a reservation has not failed.
    fn report(&self, abort: Abort) -> Response {
        if self.workspace.borrow().scratch.wanted_reservation().is_some() { abort.into() } else { self.engine.report_abort(abort) }
    }

    /// A reply shares its strings with the database, but its encoding does not.
    fn keep(&self, reply: &Response) -> Result<(), Abort> {
        self.workspace.borrow_mut().scratch.keep(reply.memory_bytes()).map_err(Abort::Failed)
    }

    fn run_block(&self, meter: &Meter, commands: &[Args]) -> Result<Response, Abort> {
        let mut replies = Replies::new(true);
        for args in commands {
            meter.check()?;
            let reply = self.run_command(meter, args, None)?;
            self.keep(&reply)?;
            replies.push(reply)?;
        }
        Ok(replies.into_array())
    }

    fn run_command(&self, meter: &Meter, args: &Args, script: Option<Arc<Script>>) -> Result<Response, Abort> {
        let command = Command::<Detached>::of(args);
        let Some(run) = command.handler.function() else {
            return script::run_staged(self.engine, &self.db, meter, script, command, args);
        };

        command.begin_on(&mut self.workspace.borrow_mut(), args);
        let reply = Detached::complete(run(self.db.clone(), args.clone())).unwrap_or_else(|error| error);
        meter.check_effects()?;
        Ok(reply)
    }
}
