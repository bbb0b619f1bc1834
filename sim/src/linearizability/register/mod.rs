//! Records the requests for one S3 key, which starts absent. Listings must be regular reads, and the rest linearizable.

mod spec;
#[cfg(test)]
mod tests;

pub use spec::{Condition, Outcome, Request, Version};

use super::CallId;
use super::search::{self, Operation, STEPS_MAX, Verdict};
use spec::State;
use std::fmt;

/// The invocations and replies of one key, in real-time order.
#[derive(Default, Debug)]
pub struct History {
    calls: Vec<Call>,
    /// Counts events.
    clock: u64,
}

/// Why a history did not pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Problem {
    /// No order explains the replies up to this event.
    NotLinearizable(u64),
    /// The listing that began at this event shows what was replaced before, or was never written.
    WrongListing(u64),
    /// The search exceeded its budget.
    Undecided,
}

#[derive(Debug)]
struct Call {
    request: Request,
    invoked_at: u64,
    /// Without one, the request may take effect at any later time, at most once.
    reply: Option<(u64, Outcome)>,
}

impl History {
    /// Records a request that is about to be sent. Its outcome is unknown until [`History::reply`] is called, if ever.
    pub fn invoke(&mut self, request: Request) -> CallId {
        self.clock += 1;
        self.calls.push(Call { request, invoked_at: self.clock, reply: None });
        CallId(self.calls.len() - 1)
    }

    /// Records a definite answer.
    pub fn reply(&mut self, call: CallId, outcome: Outcome) {
        self.clock += 1;
        self.calls[call.0].reply = Some((self.clock, outcome));
    }

    /// Checks the history so far.
    pub fn check(&self) -> Result<(), Problem> {
        let ordered: Vec<&Call> = self.calls.iter().filter(|call| call.needs_order()).collect();
        match search::run(&ordered, STEPS_MAX) {
            Verdict::Linearizable => {}
            Verdict::Undecided => return Err(Problem::Undecided),
            Verdict::Violated { at } => return Err(Problem::NotLinearizable(at)),
        }
        for call in &self.calls {
            if let Some((returned_at, Outcome::Listed(etag))) = &call.reply
                && !self.may_be_listed(etag.as_ref(), call.invoked_at, *returned_at)
            {
                return Err(Problem::WrongListing(call.invoked_at));
            }
        }
        Ok(())
    }

    /// True if a write that began before `end` left this ETag, and no acknowledged write lies between it and `start`.
    fn may_be_listed(&self, etag: Option<&String>, start: u64, end: u64) -> bool {
        let writes = || self.calls.iter().filter(|call| call.request.written().is_some());
        let acknowledged = writes().filter(|call| matches!(call.reply, Some((at, Outcome::Applied)) if at < start));
        let Some(newest) = acknowledged.map(|call| call.invoked_at).max().or(etag.map(|_| 0)) else { return true };
        writes().any(|call| {
            let may_be_current = call.reply.as_ref().is_none_or(|(at, outcome)| *outcome == Outcome::Applied && *at > newest);
            may_be_current && call.invoked_at < end && call.request.written().flatten().map(|version| &version.etag) == etag
        })
    }
}

impl Call {
    fn needs_order(&self) -> bool {
        match &self.reply {
            Some((_, outcome)) => !matches!(outcome, Outcome::Listed(_) | Outcome::Refused),
            None => !matches!(self.request, Request::Get | Request::List),
        }
    }
}

impl Operation for &Call {
    type State = State;

    fn invoked_at(&self) -> u64 {
        self.invoked_at
    }

    fn returned_at(&self) -> Option<u64> {
        self.reply.as_ref().map(|(at, _)| *at)
    }

    fn apply(&self, state: &State) -> Option<State> {
        match &self.reply {
            Some((_, outcome)) => state.after(&self.request, outcome),
            None => state.after_effect(&self.request).filter(|next| next != state),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.calls.iter().try_for_each(|Call { request, invoked_at, reply }| match reply {
            Some((at, outcome)) => write!(f, "\n  {invoked_at}..{at} {request:?}: {outcome:?}"),
            None => write!(f, "\n  {invoked_at}.. {request:?}: unknown"),
        })
    }
}
