//! The memory limit of the serial databases. Every write passes [`Room::check`]: those of clients in their batch, and those of a
//! restore or a load as an `import`.

use super::job_records::{added_names, has_id};
use crate::base::btree::Size;
use crate::ops::redis::sequencer::bytes_to_reserve;
use crate::serial::{Effect, KeyChange};
use bytes::Bytes;

/// Only this many removals of a write are compared with its additions, which bounds the work.
const REMOVALS_MAX: usize = 8;

/// The memory that all databases may take together.
#[derive(Clone, Copy, Debug)]
pub(in crate::ops::redis::sequencer) struct Limit {
    pub bytes: usize,
    /// The bytes that workers may use beyond `overdraft_base`.
    pub overdraft: usize,
    /// Usually `bytes`, and more while the keys exceed a limit that has fallen.
    pub overdraft_base: usize,
    pub shortage: Shortage,
}

/// The proof that a write fits the memory of the serial databases.
pub(crate) struct Admitted(());

/// A write that does not fit.
#[derive(Clone, Copy)]
pub(in crate::ops::redis::sequencer) struct Excess {
    /// The size to which all databases would first have to shrink, in bytes. `None` if the write is too large even for empty ones.
    pub fits_at: Option<usize>,
}

/// The memory that one database may take, in bytes.
#[derive(Clone, Copy)]
pub(in crate::ops::redis::sequencer) struct Room {
    pub limit: Limit,
    /// The size of the other databases.
    pub elsewhere: usize,
    /// The size of the database's unconfirmed pops, which may still return.
    pub held: usize,
}

/// The purpose of a write, which decides how full the databases may be after it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::ops::redis::sequencer) enum Purpose {
    /// Producers are refused first, so that workers have memory with which to drain the queues.
    AddsJob,
    StoresData,
    /// Workers write locks and receipts as they take a job, or right afterwards. If that were refused, nothing would free memory.
    TakesJob,
    /// The write may be a worker's, since it closely follows a pop. That is a guess, so it gets only half of their margin.
    FollowsJob,
    /// The write removes members or trims a key, but neither takes nor moves a job. It gets a quarter of the margin, so that any
    /// number of such writes leaves the rest.
    ReplacesMembers,
    /// Like [`Purpose::FollowsJob`], but held jobs count too, or they could pile up: the write is a push, or its client has yet to
    /// receive any pop.
    BesideHeldJobs,
}

/// The setting that keeps a write out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::ops::redis::sequencer) enum Shortage {
    SerialMemory,
    PeerMemory,
    OtherPeer,
}

impl Admitted {
    /// While no live peer has the serial port, no copy takes memory.
    pub fn without_copies() -> Admitted {
        Admitted(())
    }
}

impl Limit {
    pub fn new(bytes: usize, overdraft: usize, shortage: Shortage) -> Limit {
        Limit { bytes, overdraft, overdraft_base: bytes, shortage }
    }
}

impl Purpose {
    /// `follows_own_pop` is true if the last pop of the writer's connection is unconfirmed. `may_record_job` is true for a block or
    /// script in a database from which a job has just been taken.
    pub fn of(effects: &[Effect], follows_own_pop: bool, may_record_job: bool) -> Purpose {
        // A cache writes strings, and must not use up the memory of the workers.
        let adds_member = |effect: &Effect| {
            matches!(effect, Effect::Key(_, KeyChange::SetFields(_) | KeyChange::SetScores(_) | KeyChange::AddMembers(_)))
        };

        let removes = |effect: &Effect| effect.consumes() || matches!(effect, Effect::Key(_, KeyChange::RemoveMembers(_)));
        let enqueues = effects.iter().any(Effect::enqueues);

        if takes_job(effects) || moves_job(effects) {
            Purpose::TakesJob
        } else if follows_own_pop {
            if enqueues { Purpose::BesideHeldJobs } else { Purpose::FollowsJob }
        } else if may_record_job && !enqueues && effects.iter().any(adds_member) {
            Purpose::FollowsJob
        } else if effects.iter().any(removes) {
            Purpose::ReplacesMembers
        } else if enqueues {
            Purpose::AddsJob
        } else {
            Purpose::StoresData
        }
    }
}

/// True if an effect consumes an element, and neither of its neighbours adds one to the same key. That would be the trim of a
/// capped list, or of a rate limiter's window.
fn takes_job(effects: &[Effect]) -> bool {
    let is_change = |effect: &&Effect| !matches!(effect, Effect::Notify { .. } | Effect::Key(_, KeyChange::Expire(_)));
    let mut changes = effects.iter().filter(is_change).peekable();
    let mut previous = None;
    while let Some(effect) = changes.next() {
        let refills = |neighbour: Option<&Effect>| match (effect, neighbour) {
            (Effect::Key(key, _), Some(Effect::Key(other, KeyChange::Insert { .. } | KeyChange::SetScores(_)))) => key == other,
            _ => false,
        };
        if effect.consumes() && !refills(previous) && !refills(changes.peek().copied()) {
            return true;
        }
        previous = Some(effect);
    }
    false
}

/// True if the effects move a member to another collection, and store no string. A scheduler moves a due job in that way, and a
/// worker a finished one. A job that could be taken but not finished would be stranded.
fn moves_job(effects: &[Effect]) -> bool {
    let removals = effects.iter().filter_map(|effect| match effect {
        Effect::Key(key, KeyChange::RemoveMembers(members)) => Some((key, members.first()?)),
        _ => None,
    });
    let is_moved = |(source, removed): (&Bytes, &Bytes)| {
        let elsewhere = effects.iter().filter(|effect| effect.keys().all(|key| key != source));
        elsewhere.flat_map(added_members).any(|added| is_same_job(removed, added))
    };
    let stores_string = |effect: &Effect| matches!(effect, Effect::Key(_, KeyChange::Put(_) | KeyChange::Patch { .. }));

    removals.take(REMOVALS_MAX).any(is_moved) && !effects.iter().any(stores_string)
}

/// A job may be removed as `ID:EXECUTION` and added as its id, or removed as its id and added as its whole message.
fn is_same_job(removed: &[u8], added: &[u8]) -> bool {
    matches!(removed.strip_prefix(added), Some([] | [b':', ..])) || has_id(added, removed)
}

/// The members, field names and list elements that an effect adds.
fn added_members(effect: &Effect) -> Vec<&Bytes> {
    match effect {
        Effect::Key(_, KeyChange::Insert { elements, .. }) => elements.iter().collect(),
        _ => added_names(effect),
    }
}

impl Room {
    /// Checks a write that changes the size of the database from `before` to `after`. A write that adds nothing always passes.
    pub fn check(self, purpose: Purpose, before: Size, after: Size) -> Result<Admitted, Excess> {
        if after.data_bytes > before.data_bytes {
            self.check_total(purpose, before, after)?;
        }
        Ok(Admitted(()))
    }

    /// The further check of a write that sets TTLs of fields. They add no data, and let a full database shrink later. But they can
    /// double the memory of a hash, so they get only half of the workers' margin.
    pub fn check_field_expiries(self, purpose: Purpose, before: Size, after: Size) -> Result<(), Excess> {
        if after.memory_bytes <= before.memory_bytes {
            return Ok(());
        }
        self.check_total(if purpose == Purpose::TakesJob { purpose } else { Purpose::FollowsJob }, before, after)
    }

    /// The memory that another peer has free, if that sets the limit. `key_bytes` is the size of this database.
    #[inline]
    pub fn free_at_smallest_peer(self, key_bytes: usize) -> usize {
        if self.limit.shortage != Shortage::OtherPeer {
            return usize::MAX;
        }
        bytes_to_reserve(self.limit.bytes).saturating_sub(self.elsewhere + key_bytes)
    }

    fn check_total(self, purpose: Purpose, before: Size, after: Size) -> Result<(), Excess> {
        let Limit { bytes, overdraft, overdraft_base, .. } = self.limit;
        let total_max = match purpose {
            Purpose::AddsJob => bytes / 10 * 9,
            Purpose::StoresData => bytes,
            Purpose::ReplacesMembers => overdraft_base.saturating_add(overdraft / 4),
            Purpose::FollowsJob | Purpose::BesideHeldJobs => overdraft_base.saturating_add(overdraft / 2),
            Purpose::TakesJob => overdraft_base.saturating_add(overdraft),
        };

        // A worker must be able to record the job that it holds, whatever other workers hold.
        let growth = after.memory_bytes.saturating_sub(before.memory_bytes);
        let held = match purpose {
            Purpose::AddsJob | Purpose::StoresData => self.held,
            Purpose::BesideHeldJobs => self.held.saturating_sub(growth),
            Purpose::ReplacesMembers | Purpose::FollowsJob | Purpose::TakesJob => 0,
        };

        if self.elsewhere + held + after.memory_bytes <= total_max {
            return Ok(());
        }
        Err(Excess { fits_at: total_max.checked_sub(held + growth) })
    }
}

impl Shortage {
    /// How to raise the limit.
    pub fn remedy(self) -> &'static str {
        match self {
            Shortage::SerialMemory => "raise --serial-memory",
            Shortage::PeerMemory => "raise --memory, which both ports share",
            Shortage::OtherPeer => "raise --memory or --serial-memory at the peer that has the least",
        }
    }

    /// The message for a client whose request has been refused.
    pub fn advice(self) -> String {
        let remedy = self.remedy();
        format!(
            "the serial databases are full: remove jobs or keys, name a cache with --serial-evict DB[:PREFIX], or {remedy}; \
             nothing was written"
        )
    }
}
