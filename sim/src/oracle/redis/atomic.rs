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
    /// Plain commands in a healthy cluster. A plain read sees all earlier writes and any of those that it overlaps, whatever other
    /// reads have seen. If it overlaps any, it takes effect on each of its two keys separately, as a plain DEL always does.
    OrderedWrites,
    /// Plain commands under faults. The same holds until a write is [disturbed](History::disturb), or ends as unknown.
    OrderedUntilDisturbed,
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
    is_disturbed: bool,
}

/// The evidence that a call gives the search for a serial order.
enum Evidence<'a> {
    None,
    /// The call may take effect at any time after its start, or never.
    PossibleWrite,
    Reply(&'a Response),
}

/// A step in the order of a history.
struct Effect<'a> {
    call: &'a Call,
    /// The index of one of its keys, if the call is not atomic.
    part: Option<usize>,
    /// `None` if the call has none, or ended after the guarantee.
    reply: Option<&'a Response>,
}

impl History {
    /// An empty history.
    pub fn new(guarantee: Guarantee) -> History {
        History { guarantee, ..History::default() }
    }

    /// Records a request that a connection has received, and returns its number.
    pub fn receive(&mut self, connection: u64, request: Request) -> usize {
        let id = self.calls.len();
        let is_watched = self.calls.iter().any(|call| call.connection == connection && call.is_watch());
        self.calls.push(Call {
            id,
            connection,
            is_watched,
            request,
            started_at: None,
            ended_at: None,
            outcome: Outcome::Unknown,
            is_disturbed: false,
        });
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

    /// Records that a request may have run unordered, or has relied on a disk that was lost.
    /// A plain read or a refused request leaves the keys as they were, so that excuses only its own reply.
    pub fn disturb(&mut self, id: usize) {
        self.calls[id].is_disturbed = self.guarantee == Guarantee::OrderedUntilDisturbed;
    }

    fn disturbs_others(&self, call: &Call) -> bool {
        call.is_disturbed && call.outcome != Outcome::Refused && !self.is_plain_read(call)
    }

    /// The event from which on nothing is promised: the start of the first disturbed request or unknown write.
    fn disturbed_at(&self) -> Option<u64> {
        let is_disturbed = |call: &&Call| self.disturbs_others(call) || (call.outcome == Outcome::Unknown && call.writes());
        let starts = self.calls.iter().filter(is_disturbed).filter_map(|call| call.started_at);
        starts.min().filter(|_| self.guarantee == Guarantee::OrderedUntilDisturbed)
    }

    /// Whether the guarantee has ended. A write that is still running counts as unknown.
    pub fn is_disturbed(&self) -> bool {
        self.disturbed_at().is_some()
    }

    /// Whether the guarantee has ended, however the running requests turn out.
    pub fn stays_disturbed(&self) -> bool {
        let has_failed = |call: &Call| call.ended_at.is_some() && call.outcome == Outcome::Unknown && call.writes();
        self.is_disturbed() && self.calls.iter().any(|call| self.disturbs_others(call) || has_failed(call))
    }

    /// The number of replies that the guarantee covers.
    pub fn covered_replies(&self) -> usize {
        let end = self.disturbed_at().unwrap_or(u64::MAX);
        self.calls.iter().filter(|call| call.reply_before(end).is_some()).count()
    }

    /// The number of covered replies that belong to plain reads that overlap a write.
    pub fn covered_racing_reads(&self) -> usize {
        let end = self.disturbed_at().unwrap_or(u64::MAX);
        self.calls.iter().filter(|call| call.reply_before(end).is_some() && self.is_racing_read(call)).count()
    }

    /// Checks the history so far. One that exceeds the search budget does not pass.
    pub fn check<'a>(&'a self) -> Result<(), String> {
        if let Some(id) = self.overtakers.first() {
            return Err(format!("request {id} started before an earlier one of its connection had ended\n{self}"));
        }
        let end = self.disturbed_at().unwrap_or(u64::MAX);
        // This is only a shortcut, and a history with racing reads may take minutes to fail it.
        if self.find_order_within(STEPS_MAX / 100, |call| call.evidence_before(end)).is_ok() {
            return Ok(());
        }

        // A write in progress may appear in one plain read and not in the next, so these need not fit into one order together.
        let without_racing_reads =
            |call: &'a Call| if self.is_racing_read(call) { Evidence::None } else { call.evidence_before(end) };
        self.find_order(without_racing_reads).map_err(|what| format!("{what}\n{self}"))?;

        for read in self.calls.iter().filter(|call| self.is_racing_read(call)) {
            let (Some(started_at), Some(reply)) = (read.started_at, read.reply_before(end)) else { continue };
            let with_read = |call: &'a Call| if call.id == read.id { Evidence::Reply(reply) } else { without_racing_reads(call) };

            // A read merges replicas that it has asked at different times, so it may see any subset of the writes that it overlaps.
            let with_any_subset = |call: &'a Call| match with_read(call) {
                evidence if call.id == read.id || call.reply_before(started_at).is_some() => evidence,
                _ if call.may_write_before(read.ended_at.unwrap_or(end)) => Evidence::PossibleWrite,
                _ => Evidence::None,
            };

            // The first search is much the cheaper one.
            let result = self.find_order(with_read).or_else(|_| self.find_order(with_any_subset));
            result.map_err(|what| format!("request {} read neither an old nor a concurrent value: {what}\n{self}", read.id))?;
        }
        Ok(())
    }

    /// Searches for an order of the calls that agrees with the evidence.
    fn find_order<'a>(&'a self, evidence_of: impl Fn(&'a Call) -> Evidence<'a>) -> Result<(), String> {
        self.find_order_within(STEPS_MAX, evidence_of)
    }

    fn find_order_within<'a>(&'a self, steps: u64, evidence_of: impl Fn(&'a Call) -> Evidence<'a>) -> Result<(), String> {
        let mut effects = Vec::new();
        for call in &self.calls {
            let reply = match evidence_of(call) {
                Evidence::None => continue,
                Evidence::PossibleWrite => None,
                Evidence::Reply(reply) => Some(reply),
            };
            effects.extend(self.parts_of(call).iter().map(|&part| Effect { call, part, reply }));
        }

        if search::holds_near_reply_order(&effects) {
            return Ok(());
        }
        match search::run(&effects, steps) {
            Verdict::Linearizable => Ok(()),
            Verdict::Undecided => Err("the linearizability check ran out of steps".into()),
            Verdict::Violated { at } => Err(format!("not linearizable, at the reply at event {at}")),
        }
    }

    /// The words of a call that is one plain command.
    fn plain_command<'a>(&self, call: &'a Call) -> Option<Vec<&'a str>> {
        let Request::Command(command) = &call.request else { return None };
        (self.guarantee != Guarantee::Linearizable && !call.is_watched && !call.is_watch()).then(|| words(command))
    }

    fn is_plain_read(&self, call: &Call) -> bool {
        self.plain_command(call).is_some() && !call.writes()
    }

    fn is_racing_read(&self, call: &Call) -> bool {
        self.is_plain_read(call) && self.calls.iter().any(|other| other.writes() && other.overlaps(call))
    }

    /// The parts of a call, each of which has its own place in the order.
    fn parts_of(&self, call: &Call) -> &'static [Option<usize>] {
        let is_divisible = self.plain_command(call).is_some_and(|command| match command[0] {
            "DEL" | "UNLINK" => true,
            "MGET" | "EXISTS" => self.is_racing_read(call),
            _ => false,
        });
        if is_divisible && call.keys().len() == 2 { &[Some(0), Some(1)] } else { &[None] }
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

    /// No read of the group may be older than the WATCH before it. Its keys share a hash tag, so all its writes keep their order.
    fn must_precede(&self, later: &Call) -> bool {
        self.connection == later.connection
            && (self.is_watch()
                || (self.writes() && later.writes())
                || ((self.writes() || later.writes()) && self.shares_key_with(later)))
    }

    fn evidence_before(&self, end: u64) -> Evidence<'_> {
        match self.reply_before(end) {
            Some(reply) => Evidence::Reply(reply),
            None if self.may_write_before(end) => Evidence::PossibleWrite,
            None => Evidence::None,
        }
    }

    fn may_write_before(&self, end: u64) -> bool {
        self.writes() && self.outcome != Outcome::Refused && self.started_at.is_some_and(|at| at < end)
    }

    fn reply_before(&self, end: u64) -> Option<&Response> {
        let Outcome::Replied(reply) = &self.outcome else { return None };
        (!self.is_disturbed && self.ended_at.is_some_and(|at| at < end)).then_some(reply)
    }
}

impl Operation for Effect<'_> {
    type State = State;

    fn invoked_at(&self) -> u64 {
        self.call.started_at.expect("it has started")
    }

    fn returned_at(&self) -> Option<u64> {
        self.reply.and(self.call.ended_at)
    }

    fn apply(&self, state: &State) -> Option<State> {
        let Call { id, connection, is_watched, ref request, .. } = *self.call;
        match self.part {
            Some(index) => state.after_part(id, &words(&request.commands()[0]), index, self.reply),
            None => state.after(&Invocation { id, connection, is_watched, request }, self.reply),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |at: Option<u64>| at.map(|at| at.to_string()).unwrap_or_default();
        for Call { id, connection, request, started_at, ended_at, outcome, is_disturbed, .. } in &self.calls {
            let span = format!("{}..{}{}", time(*started_at), time(*ended_at), if *is_disturbed { " disturbed" } else { "" });
            writeln!(f, "  {id}: {span} connection {connection}: {request:?}: {outcome:?}")?;
        }
        Ok(())
    }
}
