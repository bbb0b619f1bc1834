//! Quorum state machines for writes, reads and scans, run by the peer that coordinates a client's request.
//!
//! Each consumes responses and produces outgoing messages and finally an outcome. None accesses storage: the coordinator addresses
//! its local replica like any other (Dynamo, SOSP 2007, §4.5 and §5).

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod counter_compaction;
mod cutoff;
mod dedup;
mod draft;
mod fallback;
pub(crate) mod feed;
mod prepare;
mod read;
mod reply;
mod scan;
mod selection;
mod tally;
mod transaction;
mod type_check;
pub(crate) mod update;
mod why;
mod write;

pub use counter_compaction::CounterCompaction;
pub(crate) use cutoff::Cutoff;
pub use dedup::{Acknowledged, DedupTable, FirstAttempt, RecordedWrite};
pub use draft::{Draft, DraftError, Intent, View};
pub(crate) use draft::{FoldScope, Lifetime};
pub use fallback::PreferenceList;
pub(crate) use prepare::PrepareError;
pub use read::{LocalRead, Merged, RankedOwners, Read, ReadFailure, ReadFilter, ReadTargets, Responsiveness, repair};
pub use reply::receipt;
pub(crate) use reply::{Target, document_reply, plain_reply, read_answer, read_reply, snapshot_reply};
pub(crate) use scan::{Fanout, QueryResult, QueryRound};
pub use scan::{Owners, Scan, ScanStep, Standing};
pub(crate) use selection::{select_scope, select_step};
pub use tally::quorum_size;
pub(crate) use transaction::{Changes, DryRun, Environment, Evaluator, MergedKey, MergedKeys};
pub use why::WhyQuery;
pub use write::{Plan, ReceiptContext, Write, WriteConcern, Written};

use crate::message::{Apply, PartialFetch, Recipients};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;

/// Outgoing messages of a state machine.
#[derive(Debug, Default)]
pub struct Effects {
    /// Recipients and messages, in order. Unreachable recipients are skipped; the state machine resends later.
    pub sends: Vec<(Recipients, PeerMessage)>,
    /// Partial fetches and their recipients. They are sent after the messages.
    pub partial_fetches: Vec<(MemberId, PartialFetch)>,
}

impl Effects {
    /// Sends a message.
    pub fn send(&mut self, to: MemberId, message: PeerMessage) {
        self.send_to_all([to].into(), message);
    }

    /// Replicates an entry.
    pub fn send_entry(&mut self, to: Recipients, apply: Apply) {
        self.send_to_all(to, PeerMessage::Apply(apply));
    }

    /// Sends one message to several members.
    pub fn send_to_all(&mut self, to: Recipients, message: PeerMessage) {
        self.sends.push((to, message));
    }
}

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
