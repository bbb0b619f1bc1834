//! Fairness oracle: with one peer down or one link cut, the clients of every running peer get their turns.
//!
//! Times are true ones, in microseconds.

use std::collections::BTreeMap;
use std::ops::Range;

/// The time in which the peers notice a fault, also on an idle link, and agree on a proposer and a lock server.
pub const SETTLING: u64 = 2_000_000;
/// The longest wait of a command, apart from the time in which long batches run.
const WAIT_MAX: u64 = SETTLING + 1_000_000;
/// The first run of a batch may be on a stale copy.
const RUNS_MAX: usize = 2;

/// The commands of competing clients.
#[derive(Default)]
pub struct Turns {
    /// The commands that have had a reply.
    pub commands: Vec<Command>,
    /// Every run of a long request, whether or not it was committed.
    pub runs: Vec<Run>,
}

/// A command or a block that has had a reply.
#[derive(Debug)]
pub struct Command {
    /// The machine that has taken it.
    pub peer: usize,
    /// From the request to the reply.
    pub during: Range<u64>,
    /// The reply, if the command was refused or its outcome is unknown.
    pub failure: Option<String>,
}

/// One run of a long request.
#[derive(Debug)]
pub struct Run {
    /// The number of the request.
    pub request: u64,
    /// The time in which it has blocked its thread.
    pub during: Range<u64>,
}

impl Turns {
    /// Checks the commands that overlap a fault.
    pub fn check(&self, fault: &Range<u64>) -> Result<(), String> {
        let mut counts = BTreeMap::<u64, usize>::new();
        for run in self.runs.iter().filter(|run| (fault.start + SETTLING..fault.end).contains(&run.during.start)) {
            *counts.entry(run.request).or_default() += 1;
        }
        if let Some((request, count)) = counts.iter().find(|(_, count)| **count > RUNS_MAX) {
            return Err(format!("a peer is starved: request {request} has run {count} times"));
        }

        for command in self.commands.iter().filter(|command| overlap(&command.during, fault) > 0) {
            let work: u64 = self.runs.iter().map(|run| overlap(&run.during, &command.during)).sum();
            if command.failure.is_some() {
                return Err(format!("a peer is starved: a command has failed: {command:?}"));
            }
            if command.during.end - command.during.start > WAIT_MAX + work {
                return Err(format!("a peer is starved: a command has waited too long: {command:?}"));
            }
        }
        Ok(())
    }
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> u64 {
    a.end.min(b.end).saturating_sub(a.start.max(b.start))
}
