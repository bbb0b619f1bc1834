//! The requests on a group of keys are linearizable, and a connection's commands on one key run in order.

use super::Outcome;
use super::spec::{Invocation, State};
use crate::linearizability::search::{self, Operation, STEPS_MAX, Verdict};
use crate::workload::redis::{Request, is_write, keys_of, words};
use henge::unstable::redis::Response;
use std::fmt;

/// The promise that covers a history.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Guarantee {
    /// Every request is linearizable. The keys have a linearizable prefix, or only get conditional operations.
    #[default]
    Linearizable,
    /// Plain commands in a healthy cluster. A plain read counts only if no write of its keys overlaps it, and a plain MSET or DEL
    /// takes effect on each of its two keys separately.
    OrderedWrites,
    /// Plain commands under faults. Only the order within each connection is checked.
    Unordered,
}

/// The history of a group of keys, which start absent. A connection sends WATCH at most once, and then only reads and one block.
#[derive(Default, Debug)]
pub struct History {
    guarantee: Guarantee,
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

/// A step in the order of a history.
struct Effect<'a> {
    call: &'a Call,
    /// The index of one of its keys, if the call is not atomic.
    part: Option<usize>,
}

impl History {
    /// An empty history.
    pub fn new(guarantee: Guarantee) -> History {
        History { guarantee, ..History::default() }
    }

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
        let effects = self.calls.iter().flat_map(|call| self.parts_of(call).iter().map(move |&part| Effect { call, part }));
        let effects = Vec::from_iter(effects);
        if search::holds_in_reply_order(&effects) {
            return Ok(());
        }
        match search::run(&effects, STEPS_MAX) {
            Verdict::Linearizable => Ok(()),
            Verdict::Undecided => Err(format!("the linearizability check ran out of steps\n{self}")),
            Verdict::Violated { at } => Err(format!("not linearizable, at the reply at event {at}\n{self}")),
        }
    }

    /// The parts of a call that the order must contain.
    fn parts_of(&self, call: &Call) -> &'static [Option<usize>] {
        let matters = match call.outcome {
            Outcome::Replied(_) => self.guarantee != Guarantee::Unordered,
            Outcome::Refused => false,
            Outcome::Unknown => self.guarantee != Guarantee::Unordered && call.started_at.is_some() && call.writes(),
        };
        let is_plain = self.guarantee == Guarantee::OrderedWrites && !call.is_watched && !call.is_watch();
        let is_racing_read = || !call.writes() && self.calls.iter().any(|other| other.writes() && other.overlaps(call));
        let is_divisible = |command| ["MSET", "DEL", "UNLINK"].contains(&words(command)[0]);
        match &call.request {
            _ if !matters => &[],
            Request::Command(_) if is_plain && is_racing_read() => &[],
            Request::Command(command) if is_plain && call.keys().len() == 2 && is_divisible(command) => &[Some(0), Some(1)],
            _ => &[None],
        }
    }
}

impl Call {
    fn is_watch(&self) -> bool {
        matches!(&self.request, Request::Command(command) if command.starts_with("WATCH "))
    }

    fn writes(&self) -> bool {
        self.request.commands().iter().any(|command| is_write(command))
    }

    fn keys(&self) -> Vec<&str> {
        self.request.commands().iter().flat_map(|command| keys_of(&words(command))).collect()
    }

    fn shares_key_with(&self, other: &Call) -> bool {
        self.keys().iter().any(|key| other.keys().contains(key))
    }

    /// Whether both run on one key at the same time. A call without a reply never ends.
    fn overlaps(&self, other: &Call) -> bool {
        let starts_before_end = |a: &Call, b: &Call| a.started_at.is_some_and(|at| b.returned_at().is_none_or(|end| at < end));
        starts_before_end(self, other) && starts_before_end(other, self) && self.shares_key_with(other)
    }

    fn returned_at(&self) -> Option<u64> {
        self.ended_at.filter(|_| self.outcome != Outcome::Unknown)
    }

    /// No read of the group may be older than the WATCH before it.
    fn must_precede(&self, later: &Call) -> bool {
        self.connection == later.connection
            && (self.is_watch() || ((self.writes() || later.writes()) && self.shares_key_with(later)))
    }

    fn reply(&self) -> Option<&Response> {
        if let Outcome::Replied(reply) = &self.outcome { Some(reply) } else { None }
    }
}

impl Operation for Effect<'_> {
    type State = State;

    fn invoked_at(&self) -> u64 {
        self.call.started_at.expect("it has started")
    }

    fn returned_at(&self) -> Option<u64> {
        self.call.returned_at()
    }

    fn apply(&self, state: &State) -> Option<State> {
        let Call { id, connection, is_watched, ref request, .. } = *self.call;
        match self.part {
            Some(index) => state.after_part(id, &words(&request.commands()[0]), index, self.call.reply()),
            None => state.after(&Invocation { id, connection, is_watched, request }, self.call.reply()),
        }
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
