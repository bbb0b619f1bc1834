//! Decides whether a batch keeps a request that has run, or undoes it.

use super::{Builder, Refusal, RequestResult, Scope};
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::wait::Wait;
use crate::ops::redis::execution::workspace::{Lookups, Outputs, Savepoint, Workspace};
use crate::ops::redis::monitor::ScriptCalls;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::sequencer::memory::job_records::recorded_holds;
use crate::ops::redis::sequencer::memory::reply_room::NoRoom;
use crate::ops::redis::sequencer::memory::room::{Purpose, Room};
use crate::ops::redis::sequencer::request::{Program, Reply, Request};
use crate::ops::redis::sequencer::tracking::TrackedRequest;
use crate::serial::{Effect, HoldId};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A request that has passed every check. Its reply has taken its memory.
struct Approved {
    reply: Reply,
    purpose: Purpose,
}

/// Why a request is undone.
enum Rejection {
    /// It ends with this response, which is usually an error.
    Answer(Response),
    /// Its data has no memory.
    OutOfMemory(Refusal),
    /// It runs again once its connection has reserved this memory.
    Postponed(NoRoom),
}

impl<B: RedisBackend> Builder<'_, '_, B> {
    /// Keeps or undoes a request that has run since `start`. After an error, it must run again with a reservation of memory.
    pub(super) fn conclude(&mut self, request: &Request, start: Savepoint, result: CommandResult) -> Result<RequestResult, NoRoom> {
        let outputs = self.workspace.borrow_mut().take_outputs();
        match self.approve(request, start, result, &outputs) {
            Ok(approved) => Ok(self.keep(request, start, approved, outputs)),
            Err(rejection) => self.reject(start, rejection),
        }
    }

    /// The first check that fails decides the reply. The reply takes its memory last, so that no later check has to return it.
    fn approve(
        &self,
        request: &Request,
        start: Savepoint,
        result: CommandResult,
        outputs: &Outputs,
    ) -> Result<Approved, Rejection> {
        let workspace = self.workspace.borrow();
        let effects = &workspace.effects()[start.effects..];

        check_working_memory(&workspace)?;
        self.check_writable(effects)?;
        let response = response_to(request, result, outputs.hold)?;
        let purpose = self.purpose_of(request, &workspace, start);
        self.check_room(request, purpose, &workspace, start).map_err(Rejection::OutOfMemory)?;
        let charge = request.reply_room.take(response.memory_bytes()).map_err(Rejection::Postponed)?;

        Ok(Approved { reply: Reply { response, message_bytes: outputs.message_bytes, charge }, purpose })
    }

    fn keep(&mut self, request: &Request, start: Savepoint, approved: Approved, outputs: Outputs) -> RequestResult {
        let Approved { reply, purpose } = approved;
        let Outputs { messages, hold, wait, lookups, reads, has_expired_data, script_calls, .. } = outputs;
        let effects = start.effects..self.workspace.borrow().effects().len();
        let has_effects = !effects.is_empty();

        if purpose == Purpose::TakesJob {
            self.expect_record(request, hold);
        }
        self.reply_bytes += reply.bytes();
        if has_effects {
            self.add_writer(request);
        }
        let wait = begin_wait(request, wait);
        self.next_hold.number += u64::from(hold.is_some());

        let tracker = request.tracking.as_ref().map(|tracking| tracking.tracker.clone());
        let tracked = tracker.map(|tracker| Box::new(TrackedRequest { tracker, effects, has_expired_data, reads }));
        RequestResult { reply, messages, wait, hold, has_effects, lookups, tracked, script_calls, refusal: None }
    }

    fn reject(&self, start: Savepoint, rejection: Rejection) -> Result<RequestResult, NoRoom> {
        self.workspace.borrow_mut().roll_back(start);
        match rejection {
            Rejection::Answer(response) => Ok(RequestResult::undone(response)),
            Rejection::OutOfMemory(refusal) => {
                let error = ErrorCode::OutOfMemory.reply(self.room.limit.shortage.advice());
                Ok(RequestResult { refusal: Some(Box::new(refusal)), ..RequestResult::undone(error) })
            }
            Rejection::Postponed(no_room) => Err(no_room),
        }
    }

    /// Refuses any effect in a batch that will not be committed.
    fn check_writable(&self, effects: &[Effect]) -> Result<(), Rejection> {
        match self.scope {
            Scope::ReadsOnly(failure) if !effects.is_empty() => Err(Rejection::Answer(failure.clone().into())),
            _ => Ok(()),
        }
    }

    /// Checks that the data of a request that has run since `start` has memory.
    fn check_room(&self, request: &Request, purpose: Purpose, workspace: &Workspace, start: Savepoint) -> Result<(), Refusal> {
        let effects = &workspace.effects()[start.effects..];
        let room = Room { held: workspace.dataset().held_bytes(), ..self.room };
        let size = workspace.dataset().size();
        let check = |purpose| {
            // TTLs and removals may lengthen a small hash, whose expiries are inside the record of its key.
            if effects.iter().any(Effect::may_add_data) {
                room.check(purpose, start.size, size)?;
            }
            if effects.iter().any(Effect::sets_field_expiry) {
                room.check_field_expiries(purpose, start.size, size)?;
            }
            Ok(())
        };
        let Err(excess) = check(purpose) else { return Ok(()) };

        // A single command with a job's id usually stores its result.
        let mut recorded = recorded_holds(workspace.dataset(), effects, request.is_compound());
        // No client knows the pops of this batch yet.
        recorded.retain(|id| id.position < request.refused_at.unwrap_or(self.next_hold.position));

        // A push may also come from a producer that sends one job to several queues.
        let as_record = if effects.iter().any(Effect::enqueues) { Purpose::BesideHeldJobs } else { Purpose::TakesJob };
        if !recorded.is_empty() && check(as_record).is_ok() { Ok(()) } else { Err(Refusal { excess, unrecorded: recorded }) }
    }

    /// The purpose of a request that has run since `start`.
    fn purpose_of(&self, request: &Request, workspace: &Workspace, start: Savepoint) -> Purpose {
        let holds = workspace.dataset().holds();
        let follows_own_pop = !holds.is_empty() && request.sender.last_hold().is_some_and(|id| holds.contains(&id));
        let is_compound = request.is_compound();
        let expects_record = || self.view.holds.expects_record(self.view.env.runtime().monotonic());
        let may_record_job = is_compound && (!holds.is_empty() || expects_record());
        let purpose = Purpose::of(&workspace.effects()[start.effects..], follows_own_pop, may_record_job);

        let is_pop_unsent = follows_own_pop && !request.sender.has_received_pop.load(Ordering::Relaxed);
        if purpose == Purpose::FollowsJob && is_pop_unsent { Purpose::BesideHeldJobs } else { purpose }
    }

    /// Notes that a request has taken a job, so that the record of that job gets the memory of the workers.
    fn expect_record(&self, request: &Request, hold: Option<HoldId>) {
        let until = self.view.env.runtime().monotonic() + self.view.env.databases.settings.hold_timeout;
        self.view.holds.expect_record(until);
        if hold.is_some() {
            *request.sender.last_hold() = hold;
        }
    }

    fn add_writer(&mut self, request: &Request) {
        // The requests of a pipeline are neighbours.
        if let Some(writer) = &request.requester
            && self.results.writers.last().is_none_or(|last| !Arc::ptr_eq(last, writer))
        {
            self.results.writers.push(writer.clone());
        }
    }
}

/// Checks that the request has not been cut short by a claim of memory that needs a reservation.
fn check_working_memory(workspace: &Workspace) -> Result<(), Rejection> {
    match workspace.scratch.wanted_reservation() {
        Some(bytes) => Err(Rejection::Postponed(NoRoom(bytes))),
        None => Ok(()),
    }
}

/// The response to a request that has succeeded. One that nobody will read is replaced, so that it needs no memory.
fn response_to(request: &Request, result: CommandResult, hold: Option<HoldId>) -> Result<Response, Rejection> {
    match result {
        // The elements would only return, through the journal.
        Ok(_) if request.discards_reply() && hold.is_some() => Err(Rejection::Answer(Response::Null)),
        Ok(_) if request.discards_reply() => Ok(Response::Null),
        Ok(response) => Ok(response),
        Err(error) => Err(Rejection::Answer(error)),
    }
}

/// Lets a command block, unless it is inside a block or script. It keeps no memory for its reply while it waits.
fn begin_wait(request: &Request, wait: Option<Wait>) -> Option<Wait> {
    if wait.is_none() || !matches!(request.program, Program::Command(_)) {
        return None;
    }
    request.reply_room.give_back();
    wait
}

impl RequestResult {
    /// The result of a request that has been undone.
    fn undone(response: Response) -> RequestResult {
        RequestResult {
            reply: response.into(),
            messages: Vec::new(),
            wait: None,
            hold: None,
            has_effects: false,
            lookups: Lookups::default(),
            tracked: None,
            script_calls: ScriptCalls::default(),
            refusal: None,
        }
    }
}
