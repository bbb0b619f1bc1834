//! Quorum machines: one for writes, one for reads, one for scans. Whoever a client asks runs them; everybody else is a replica.
//!
//! A machine is told what arrived and answers with messages to send and, in the end, an outcome. It never sees storage: the
//! coordinator's own replica is just a recipient named like itself (Dynamo, SOSP 2007, §4.5 and §5).

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod answer;
mod draft;
mod folding;
mod prepare;
mod read;
mod retry;
mod scan;
mod stand_ins;
mod tally;
mod why;
mod write;

pub use answer::{found_or_missing, plain_found, receipt};
pub use draft::{Draft, DraftError, Intent, View};
pub use folding::Folding;
pub(crate) use prepare::PrepareError;
pub use read::{Merged, Own, OwnerPaces, Pace, Question, Reach, Read, ReadFailure, Verdict, repair};
pub use retry::{Acknowledged, FirstTry, Remembered, RetryMemory};
pub use scan::{Scan, ScanStep};
pub use stand_ins::Walk;
pub use tally::{Tally, quorum_size};
pub use why::{Finding, Inquiry};
pub use write::{Demand, Plan, Shown, Write, Written};

use crate::limits::INPUTS_PER_TURN_MAX;
use crate::message::{Apply, Message, Recipients};
use crate::ring::MemberId;
use smallvec::smallvec;

/// What a machine wants sent.
#[derive(Debug, Default)]
pub struct Effects {
    /// Recipients and messages, in order. A recipient that cannot be reached is skipped: the machine asks again in time.
    pub sends: Vec<(Recipients, Message)>,
}

impl Effects {
    /// Sends a message.
    pub fn send(&mut self, to: MemberId, message: Message) {
        self.send_to_all(smallvec![to], message);
    }

    /// Sends an entry to be taken in: together with those that go to the same members and have not left yet, if each says what most do.
    pub fn send_entry(&mut self, to: Recipients, apply: Apply) {
        let joins = |apply: &Apply| apply.is_usual() && apply.entry.len() <= JOINED_ENTRY_BYTES_MAX;
        if let Some((last_to, last)) = self.sends.last_mut()
            && *last_to == to
            && joins(&apply)
        {
            match last {
                Message::ApplyAll(all) if all.len() < JOINED_ENTRIES_MAX => return all.push(apply),
                Message::Apply(first) if joins(first) => {
                    let mut all = Vec::with_capacity(JOINED_ENTRIES_MAX / 4);
                    all.extend([first.clone(), apply]);
                    *last = Message::ApplyAll(all);
                    return;
                }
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

/// So many entries go in one message at most: as many as a peer takes in one turn.
const JOINED_ENTRIES_MAX: usize = INPUTS_PER_TURN_MAX;
/// Larger entries go by themselves (bytes), so that a message stays small.
const JOINED_ENTRY_BYTES_MAX: usize = 4 << 10;

/// How far a machine has come.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// It waits for answers.
    Pending,
    /// It begins another round, and wants to be sent under a new operation id, so that late answers find nobody.
    Again,
    /// It is done.
    Done(T),
}
