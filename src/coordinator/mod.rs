//! Quorum state machines for writes, reads and scans, run by the peer that coordinates a client's request.
//!
//! Each consumes responses and produces outgoing messages and finally an outcome. None accesses storage: the coordinator addresses
//! its local replica like any other (Dynamo, SOSP 2007, §4.5 and §5).

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod compat;
mod counter_compaction;
mod dedup;
mod draft;
mod fallback;
mod plain;
mod prepare;
mod read;
mod reply;
mod scan;
mod selection;
mod tally;
mod transaction;
pub(crate) mod update;
mod why;
mod write;

pub use compat::*;
pub use counter_compaction::CounterCompaction;
pub use dedup::{Acknowledged, DedupTable, FirstAttempt, RecordedWrite};
pub use draft::{Draft, DraftError, Intent, View};
pub(crate) use draft::{FoldScope, Lifetime};
pub use fallback::PreferenceList;
pub(crate) use prepare::PrepareError;
pub use read::{LocalRead, Merged, RankedOwners, Read, ReadFailure, ReadFilter, ReadTargets, Responsiveness, Verdict, repair};
pub use reply::receipt;
pub(crate) use reply::{Target, plain_reply, read_answer, read_reply, snapshot_reply};
pub use scan::{Scan, ScanStep};
pub(crate) use selection::{select_scope, select_step};
pub use tally::{Tally, quorum_size};
pub(crate) use transaction::{Changes, DryRun, Environment, Evaluator, MergedKey, MergedKeys};
pub use why::{WhyQuery, WhyReport};
pub use write::{Plan, ReceiptContext, Write, WriteConcern, Written};

use crate::limits::INPUTS_PER_BATCH_MAX;
use crate::message::{Apply, Fetch, Message, PartialFetch, Recipients};
use crate::ring::MemberId;
use smallvec::smallvec;

/// Outgoing messages of a state machine.
#[derive(Debug, Default)]
pub struct Effects {
    /// Recipients and messages, in order. Unreachable recipients are skipped; the state machine resends later.
    pub sends: Vec<(Recipients, Message)>,
    /// Partial fetches and their recipients. They are sent after the messages.
    pub partial_fetches: Vec<(MemberId, PartialFetch)>,
}

impl Effects {
    /// Sends a message.
    pub fn send(&mut self, to: MemberId, message: Message) {
        self.send_to_all(smallvec![to], message);
    }

    /// Replicates an entry. A small entry that satisfies `Apply::is_batchable` joins a recent batch for the same recipients, but
    /// never overtakes another message about its key.
    pub fn send_entry(&mut self, to: Recipients, apply: Apply) {
        let can_batch = |apply: &Apply| apply.is_batchable() && apply.entry.len() <= BATCHED_ENTRY_BYTES_MAX;
        let lookback = if can_batch(&apply) { LOOKBACK_MAX } else { 0 };

        for (earlier_to, earlier) in self.sends.iter_mut().rev().take(lookback) {
            match earlier {
                Message::ApplyAll(all) if *earlier_to == to && all.len() < BATCH_ENTRIES_MAX => {
                    all.push(apply);
                    return;
                }
                Message::Apply(first) if *earlier_to == to && can_batch(first) => {
                    let mut all = Vec::with_capacity(BATCH_ENTRIES_MAX / 4);
                    all.extend([first.clone(), apply]);
                    *earlier = Message::ApplyAll(all);
                    return;
                }
                // Joining an earlier batch could reorder the messages about this key.
                Message::ApplyAll(all) if *earlier_to == to || all.iter().any(|earlier| earlier.key == apply.key) => break,
                Message::Apply(Apply { key, .. }) | Message::Fetch(Fetch { key, .. }) if *key == apply.key => break,
                _ => {}
            }
        }

        self.send_to_all(to, Message::Apply(apply));
    }

    /// Sends one message to several members.
    pub fn send_to_all(&mut self, to: Recipients, message: Message) {
        self.sends.push((to, message));
    }
}

/// Maximum entries per `ApplyAll`: one input batch at the receiver.
const BATCH_ENTRIES_MAX: usize = INPUTS_PER_BATCH_MAX;
/// Larger entries (bytes) are not batched, to keep messages small.
const BATCHED_ENTRY_BYTES_MAX: usize = 4 << 10;
/// How many queued messages are searched for a batch to join.
const LOOKBACK_MAX: usize = 32;

/// The result of advancing a state machine.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// Waiting for responses.
    Pending,
    /// Another round is needed. Send it under a new operation id, so that late responses are ignored.
    Again,
    /// Finished.
    Done(T),
}
