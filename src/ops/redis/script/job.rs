//! Runs blocks with scripts on a copy of their keys. A job is self-contained, so it can run on any thread, and all blocks of a
//! commit cost one trip to that thread, however many commands they call.

use super::replies::Replies;
use crate::broken::mutant;
use crate::limits::RESP_LIGHT_SCRIPT_RESULT_BYTES_MIN;
use crate::message::Manifest;
use crate::message::channel::Published;
use crate::ops::redis::backend::Authorizer;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::execution::staging::{Origin, Savepoint, StagedWrites, StagingArea};
use crate::ops::redis::response::Response;
use crate::ops::redis::script::Engine;
use crate::ops::redis::script::{self, Abort, Clock, Detached, Fetched, Lane, Meter, Script};
use crate::ops::redis::table::command::{Args, Command, Handler};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// An attempt to run the blocks that share a commit.
pub(crate) struct ScriptJob {
    pub(crate) lane: Lane,
    pub(in crate::ops::redis) origin: Origin,
    pub(in crate::ops::redis) programs: Vec<Program>,
    pub(in crate::ops::redis) fetched: Fetched,
    /// The limit on the results of each block's scripts together, in bytes.
    pub(in crate::ops::redis) result_bytes_max: usize,
    /// The memory that is left for the results of all blocks, in bytes. Small results are accepted even if none is left.
    pub(crate) room_bytes: usize,
}

/// The commands of one block.
pub(in crate::ops::redis) struct Program {
    pub commands: Arc<[Args]>,
    /// The script of a block that is one command, which has been looked up already.
    pub script: Option<Arc<Script>>,
    pub authorizer: Authorizer,
    /// A random number from 0 to 1.
    pub seed: f64,
    /// True if its replies may be large.
    pub has_room: bool,
    pub progress: Progress,
}

/// The state that a block keeps between attempts, so that it does not run into the same limits again if its commit starts over.
#[derive(Clone, Default)]
pub(in crate::ops::redis) struct Progress {
    /// Why the whole block has no effect in this lane.
    pub failure: Option<Abort>,
    /// True if the block has ended in an error of its own, and not in one of its commit.
    pub is_aborted: bool,
    /// The size of its replies, if they have been dropped for lack of room.
    pub unfit_bytes: Option<usize>,
    /// The messages that the latest attempt has published.
    pub messages: Vec<Published>,
    /// See [`ScriptOutcome::hold_until_committed`].
    _reservation: Option<Arc<dyn Send + Sync>>,
}

/// The result of a [`ScriptJob`].
#[derive(Default)]
pub(crate) struct ScriptOutcome {
    /// The reply and the progress of each block.
    pub(in crate::ops::redis) replies: Vec<(Response, Progress)>,
    pub(in crate::ops::redis) effects: StagedWrites,
    /// If set, the rest is void, and the job must run again with this object.
    pub(in crate::ops::redis) missing_object: Option<Manifest>,
    /// The channels for which PUBLISH has replied 0, because their receivers had not been counted.
    pub(in crate::ops::redis) uncounted: BTreeSet<Bytes>,
}

impl ScriptOutcome {
    /// The size of its replies and messages.
    pub(crate) fn bytes(&self) -> usize {
        self.replies
            .iter()
            .map(|(reply, progress)| reply.bytes() + progress.messages.iter().map(Published::bytes).sum::<usize>())
            .sum()
    }

    /// Keeps a reservation of memory until the replies go to their connections, or are discarded.
    pub(crate) fn hold_until_committed(&mut self, reservation: Arc<dyn Send + Sync>) {
        for (_, progress) in &mut self.replies {
            progress._reservation = Some(reservation.clone());
        }
    }
}

impl ScriptJob {
    /// `engine` is the state of the calling thread.
    pub(crate) fn run(mut self, engine: &Rc<Engine>, clock: Rc<dyn Clock>) -> ScriptOutcome {
        let staging = Rc::new(self.origin.staging());
        let mut outcome = ScriptOutcome::default();

        for mut program in std::mem::take(&mut self.programs) {
            let backend = Detached::new(program.authorizer.clone(), program.seed, staging.wall_ms(), self.fetched.clone());
            let db = Rc::new(Database::new(backend, engine.listener.clone()).in_mode(Mode::Staged(staging.clone())));

            let savepoint = staging.savepoint();
            let mut result = self.run_program(&mut program, engine, &db, &staging, &clock);
            match (db.backend.missing_object.get(), self.lane) {
                (Some(_), Lane::Light) => result = Err(Abort::LargeValue),
                (Some(object), Lane::Heavy) => outcome.missing_object = Some(object.clone()),
                (None, _) => {}
            }
            if let Err(abort) = &result {
                undo(&staging, savepoint);
                // Any other failure is the same in both lanes, and may not recur on newer values.
                if abort.is_exhaustion() {
                    program.progress.failure = Some(abort.clone());
                }
            }

            program.progress.messages = staging.take_messages();
            outcome.uncounted.extend(db.backend.uncounted.take());

            let reply = result.unwrap_or_else(Response::from);
            self.room_bytes = self.room_bytes.saturating_sub(reply.bytes());
            outcome.replies.push((reply, program.progress));
        }

        outcome.effects = staging.take_effects();
        outcome
    }

    fn run_program(
        &self,
        program: &mut Program,
        engine: &Engine,
        db: &Rc<Database<Detached>>,
        staging: &Rc<StagingArea>,
        clock: &Rc<dyn Clock>,
    ) -> Result<Response, Abort> {
        if let Some(abort) = &program.progress.failure {
            return Err(abort.clone());
        }

        let mut replies = Replies::new(program.has_room);
        let mut result_bytes = 0;
        let result_bytes_max = self.room_bytes.clamp(RESP_LIGHT_SCRIPT_RESULT_BYTES_MIN, self.result_bytes_max);
        let meter = Meter::start(self.lane, engine.allowance(), clock.clone());
        for args in program.commands.iter().take_while(|_| staging.refusal().is_none()) {
            meter.check()?;

            let command = Command::<Detached>::of(args);
            if let Handler::Read(run) | Handler::Write(run) | Handler::Channel(run) = command.handler {
                staging.begin_command(command.keys(args), command.may_write());
                replies.push(Detached::complete(run(db.clone(), args.clone())).unwrap_or_else(|error| error))?;
                continue;
            }

            let reply = script::run_staged(engine, db, &meter, program.script.clone(), command, args)?;
            result_bytes += reply.bytes();
            if result_bytes > result_bytes_max {
                return Err(Abort::LargeResults(result_bytes_max));
            }
            replies.push_result(reply)?;
        }
        Ok(replies.finish(staging, &mut program.progress))
    }
}

fn undo(staging: &StagingArea, savepoint: Savepoint) {
    mutant!(AbortedScriptWrites, return);
    staging.roll_back(savepoint);
}
