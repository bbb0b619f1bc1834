//! Atomic commands, blocks and reads under WATCH are linearizable, and a connection's commands on one key run in order.

use super::Outcome;
use super::spec::{Invocation, State};
use crate::linearizability::search::{self, Operation, STEPS_MAX, Verdict};
use crate::workload::redis::{Request, words};
use henge::unstable::redis::Response;
use std::fmt;

/// The history of a group of keys, which start absent. A connection sends WATCH at most once, and then only reads and one block.
#[derive(Default, Debug)]
pub struct History {
    calls: Vec<Call>,
    /// Counts events.
    clock: u64,
    /// The requests that started too early.
    overtakers: Vec<usize>,
}

#[derive(Debug)]
struct Call {
    id: usize,
    connection: u64,
    is_watched: bool,
    request: Request,
    /// Without a start it has no effect.
    started_at: Option<u64>,
    ended_at: Option<u64>,
    outcome: Outcome,
}

impl History {
    /// Records a request that a connection has received, and returns its number.
    pub fn receive(&mut self, connection: u64, request: Request) -> usize {
        let (id, is_watched) = (self.calls.len(), self.calls.iter().any(|call| call.connection == connection && call.is_watch()));
        self.calls.push(Call { id, connection, is_watched, request, started_at: None, ended_at: None, outcome: Outcome::Unknown });
        id
    }

    /// Records that a request has begun to run.
    pub fn start(&mut self, id: usize) {
        self.clock += 1;
        self.calls[id].started_at = Some(self.clock);
        if self.calls[..id].iter().any(|earlier| earlier.ended_at.is_none() && earlier.must_precede(&self.calls[id])) {
            self.overtakers.push(id);
        }
    }

    /// Records a reply.
    pub fn end(&mut self, id: usize, response: Response) {
        self.clock += 1;
        (self.calls[id].ended_at, self.calls[id].outcome) = (Some(self.clock), response.into());
    }

    /// Checks the history so far. One that exceeds the search budget does not pass.
    pub fn check(&self) -> Result<(), String> {
        if let Some(id) = self.overtakers.first() {
            return Err(format!("request {id} started before an earlier one of its connection had ended\n{self}"));
        }
        let matters = |call: &&Call| match call.outcome {
            Outcome::Replied(_) => true,
            Outcome::Refused => false,
            Outcome::Unknown => call.started_at.is_some() && call.writes(),
        };
        match search::run(&Vec::from_iter(self.calls.iter().filter(matters)), STEPS_MAX) {
            Verdict::Linearizable => Ok(()),
            Verdict::Undecided => Err(format!("the linearizability check ran out of steps\n{self}")),
            Verdict::Violated { at } => Err(format!("not linearizable, at the reply at event {at}\n{self}")),
        }
    }
}

impl Call {
    fn is_watch(&self) -> bool {
        matches!(&self.request, Request::Command(command) if command.starts_with("WATCH "))
    }

    fn writes(&self) -> bool {
        let reads = ["GET", "EXISTS", "HGET", "HGETALL", "SISMEMBER", "SMEMBERS", "WATCH"];
        self.request.commands().iter().any(|command| !reads.contains(&words(command)[0]))
    }

    fn keys(&self) -> Vec<&str> {
        let keys_of = |command| match &words(command)[..] {
            ["MSETNX", pairs @ ..] => pairs.iter().step_by(2).copied().collect(),
            command => vec![command[1]],
        };
        self.request.commands().iter().map(String::as_str).flat_map(keys_of).collect()
    }

    /// No read of the group may be older than the WATCH before it.
    fn must_precede(&self, later: &Call) -> bool {
        let shares_key = || self.keys().iter().any(|key| later.keys().contains(key));
        self.connection == later.connection && (self.is_watch() || ((self.writes() || later.writes()) && shares_key()))
    }

    fn reply(&self) -> Option<&Response> {
        if let Outcome::Replied(reply) = &self.outcome { Some(reply) } else { None }
    }
}

impl Operation for &Call {
    type State = State;

    fn invoked_at(&self) -> u64 {
        self.started_at.expect("it has started")
    }

    fn returned_at(&self) -> Option<u64> {
        self.reply().and(self.ended_at)
    }

    fn apply(&self, state: &State) -> Option<State> {
        let Call { id, connection, is_watched, ref request, .. } = **self;
        state.after(&Invocation { id, connection, is_watched, request }, self.reply())
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |at: Option<u64>| at.map(|at| at.to_string()).unwrap_or_default();
        for Call { id, connection, request, started_at, ended_at, outcome, .. } in &self.calls {
            writeln!(f, "  {id}: {}..{} connection {connection}: {request:?}: {outcome:?}", time(*started_at), time(*ended_at))?;
        }
        Ok(())
    }
}
