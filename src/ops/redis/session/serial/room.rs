//! The memory limit of the serial databases. Every write passes [`Room::check`]: those of clients in their batch, and those of a
//! restore or a load as an `import`.

use crate::serial::{Effect, KeyChange};

/// The memory that one database may take, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Room {
    /// The `--serial-memory` of all databases.
    pub bytes_max: usize,
    /// The part of `bytes_max` that the keys of the sharded port leave.
    pub available: usize,
    /// The size of the other databases.
    pub elsewhere: usize,
    /// The size of the database's unconfirmed pops, which may still return.
    pub held: usize,
}

/// The purpose of a write, which decides how full the databases may be after it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Producers are refused first, so that workers have memory with which to drain the queues.
    AddsJob,
    StoresData,
    /// Workers write locks and receipts as they take a job, or right afterwards. If that were refused, nothing would free memory.
    TakesJob,
    /// The write may be a worker's, since it closely follows a pop. That is a guess, so it gets only half of their margin.
    FollowsJob,
    /// Like [`Purpose::FollowsJob`], but held jobs count too, or they could pile up: the write is a push, or its client has yet to
    /// receive the pop.
    BesideHeldJobs,
}

/// The setting that keeps a write out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shortage {
    SerialMemory,
    PeerMemory,
}

impl Purpose {
    /// `follows_own_pop` is true if the last pop of the writer's connection is unconfirmed. `may_record_job` is true for a block or
    /// script in a database from which a job has just been taken.
    pub fn of(effects: &[Effect], follows_own_pop: bool, may_record_job: bool) -> Purpose {
        // A cache writes strings, and must not use up the memory of the workers.
        let adds_member = |effect: &Effect| {
            matches!(effect, Effect::Key(_, KeyChange::SetFields(_) | KeyChange::SetScores(_) | KeyChange::AddMembers(_)))
        };

        if effects.iter().any(Effect::consumes) {
            Purpose::TakesJob
        } else if effects.iter().any(Effect::enqueues) {
            if follows_own_pop { Purpose::BesideHeldJobs } else { Purpose::AddsJob }
        } else if follows_own_pop || (may_record_job && effects.iter().any(adds_member)) {
            Purpose::FollowsJob
        } else {
            Purpose::StoresData
        }
    }
}

impl Room {
    /// Checks a write that changes the size of the database from `before` to `after`. A write that adds nothing always passes.
    pub fn check(self, purpose: Purpose, before: usize, after: usize) -> Result<(), Shortage> {
        let total_max = match purpose {
            Purpose::AddsJob => self.available.min(self.bytes_max / 10 * 9),
            Purpose::StoresData => self.available,
            Purpose::FollowsJob | Purpose::BesideHeldJobs => self.available.saturating_add(self.bytes_max / 8),
            Purpose::TakesJob => self.available.saturating_add(self.bytes_max / 4),
        };

        // A worker must be able to record the job that it holds, whatever other workers hold.
        let held = match purpose {
            Purpose::AddsJob | Purpose::StoresData => self.held,
            Purpose::BesideHeldJobs => self.held.saturating_sub(after.saturating_sub(before)),
            Purpose::FollowsJob | Purpose::TakesJob => 0,
        };

        if after <= before || self.elsewhere + held + after <= total_max {
            Ok(())
        } else if self.available < self.bytes_max {
            Err(Shortage::PeerMemory)
        } else {
            Err(Shortage::SerialMemory)
        }
    }
}

impl Shortage {
    /// The message for a client whose request has been refused.
    pub fn advice(self) -> &'static str {
        match self {
            Shortage::SerialMemory => {
                "the serial databases are full: remove jobs or keys, or raise --serial-memory; nothing was written"
            }
            Shortage::PeerMemory => {
                "this peer's memory is full: remove keys at either port, or raise --memory; nothing was written"
            }
        }
    }
}
