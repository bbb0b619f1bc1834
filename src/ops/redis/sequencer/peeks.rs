//! The peeks of one sequencer, each with the reads that had arrived before it left.
//!
//! A peek returns a head at or after every acknowledged entry. So the copy is current for those reads once it has had that head.

use super::queue::Queue;
use super::request::Request;
use crate::broken::{mutant, unless_mutant};
use crate::message::Failure;
use crate::ops::journal::Journal;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::Head;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

/// With this many peeks in flight, new reads share the next one. They wait for about this fraction of a round trip.
const IN_FLIGHT_MAX: usize = 4;
/// The bounds of the wait for the notice of an entry. None comes from a writer that has died, or from a load.
const NOTICE_WAIT_MIN: Duration = Duration::from_millis(5);
const NOTICE_WAIT_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Peeks<'a> {
    /// Oldest first.
    all: VecDeque<Peek<'a>>,
    /// The duration of the sequencer's last append or catch-up, from which it estimates that of another peer's append.
    transaction_time: Duration,
}

pub(super) struct Peek<'a> {
    pub reads: Vec<Request>,
    /// True if the sequencer's round waits for the peek, and will remove it.
    is_awaited: bool,
    /// False if the notices of all entries up to its head have arrived already, or never will.
    expects_notice: bool,
    pub state: PeekState<'a>,
}

pub(super) enum PeekState<'a> {
    Unsent,
    /// `held` has the heads of the copy since the peek left.
    InFlight {
        answer: LocalBoxFuture<'a, Result<Head, Failure>>,
        held: Vec<Head>,
    },
    /// The copy has not had this head. It must catch up unless it gets there by the deadline, in monotonic time.
    Unreached {
        head: Head,
        deadline: Duration,
    },
    Reached,
    Failed(Failure),
}

impl<'a> Peeks<'a> {
    /// A peek that has not left yet. An earlier one could miss a write that has been acknowledged since.
    pub fn unsent(&mut self) -> &mut Peek<'a> {
        let last = self.all.back().map(|peek| &peek.state);
        let is_unsent = matches!(last, Some(PeekState::Unsent));
        if !unless_mutant!(ReadJoinsSentPeek, is_unsent, is_unsent || matches!(last, Some(PeekState::InFlight { .. }))) {
            self.all.push_back(Peek { reads: Vec::new(), is_awaited: false, expects_notice: true, state: PeekState::Unsent });
        }
        self.all.back_mut().expect("there is a last peek")
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Oldest first.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peek<'a>> {
        self.all.iter_mut()
    }

    /// True if the copy has reached the head of the oldest peek.
    pub fn is_first_reached(&self) -> bool {
        self.all.front().is_some_and(|peek| matches!(peek.state, PeekState::Reached))
    }

    pub fn transaction_time(&self) -> Duration {
        self.transaction_time
    }

    /// Notes the duration of an append or a catch-up.
    pub fn on_transaction(&mut self, duration: Duration) {
        self.transaction_time = duration;
    }

    /// Notes that the next peek leaves under the lock. Earlier holders have sent their notices before they released it.
    pub fn expect_no_notice(&mut self) {
        self.unsent().expects_notice = false;
    }

    /// Makes the sequencer's round wait for the next peek to leave.
    pub fn await_next(&mut self) {
        self.unsent().is_awaited = true;
    }

    /// Ends the round's wait, once its peek has been reached, has failed or has been cancelled. `None` until then.
    pub fn take_awaited(&mut self) -> Option<Result<(), Failure>> {
        let Some(peek) = self.all.iter_mut().find(|peek| peek.is_awaited) else { return Some(Ok(())) };
        let result = match &peek.state {
            PeekState::Reached => Ok(()),
            PeekState::Failed(failure) => Err(failure.clone()),
            _ => return None,
        };
        peek.is_awaited = false;
        self.prune();
        Some(result)
    }

    /// Drops all peeks, and leaves their reads for the next round, which catches up or reports why it cannot.
    pub fn cancel(&mut self, queue: &mut Queue) {
        queue.defer(self.all.drain(..).flat_map(|peek| peek.reads));
    }

    pub fn reads(&self) -> impl Iterator<Item = &Request> {
        self.all.iter().flat_map(|peek| &peek.reads)
    }

    /// Takes the reads that match, oldest first.
    pub fn take_reads(&mut self, matches: impl Fn(&Request) -> bool) -> Vec<Request> {
        let mut taken = Vec::new();
        for peek in &mut self.all {
            taken.extend(peek.reads.extract_if(.., |read| matches(read)));
        }
        taken
    }

    /// Starts the unsent peek, unless too many are in flight. `head` is that of the copy.
    pub fn send(&mut self, journal: Journal<'a, impl RedisBackend>, head: Head) {
        let in_flight = self.all.iter().filter(|peek| matches!(peek.state, PeekState::InFlight { .. })).count();
        if let Some(Peek { state: state @ PeekState::Unsent, .. }) = self.all.back_mut()
            && in_flight < IN_FLIGHT_MAX
        {
            *state = PeekState::InFlight { answer: journal.peek().boxed_local(), held: vec![head] };
        }
    }

    /// Ready once any peek has got its answer.
    pub fn poll(&mut self, context: &mut Context<'_>, now: impl Fn() -> Duration) -> Poll<()> {
        let notice_wait = (2 * self.transaction_time).clamp(NOTICE_WAIT_MIN, NOTICE_WAIT_MAX);
        let mut progress = Poll::Pending;

        for Peek { state, expects_notice, .. } in &mut self.all {
            let PeekState::InFlight { answer, held } = state else { continue };
            let Poll::Ready(result) = answer.poll_unpin(context) else { continue };

            mutant!(
                PeekComparesPositions,
                if let Ok(head) = &result
                    && held.iter().any(|own| own.position >= head.position)
                {
                    held.push(*head);
                }
            );
            let wait = if *expects_notice { notice_wait } else { NOTICE_WAIT_MIN };
            // Positions would not do: after the loss of a majority, the journal can go back and take another course.
            *state = match result {
                Ok(head) if held.contains(&head) => PeekState::Reached,
                Ok(head) => PeekState::Unreached { head, deadline: now() + wait },
                Err(failure) => PeekState::Failed(failure),
            };
            progress = Poll::Ready(());
        }
        progress
    }

    /// Notes that the copy has advanced to this head.
    pub fn on_advance(&mut self, reached: Head) {
        for Peek { state, .. } in &mut self.all {
            match state {
                PeekState::InFlight { held, .. } => held.push(reached),
                PeekState::Unreached { head, .. } if *head == reached => *state = PeekState::Reached,
                _ => {}
            }
        }
    }

    /// Lets the latest peek that the copy has reached stand for the earlier ones.
    pub fn share_progress(&mut self) {
        let Some(last) = self.all.iter().rposition(|peek| matches!(peek.state, PeekState::Reached)) else { return };
        for peek in self.all.range_mut(..last) {
            peek.state = PeekState::Reached;
        }
    }

    /// The monotonic time at which a copy at this position must catch up, because no notice has brought it to a peek's head.
    pub fn catch_up_at(&self, position: u64) -> Option<Duration> {
        self.first_unreached(position).map(|(due, _)| due)
    }

    /// That time, and that head.
    pub fn first_unreached(&self, position: u64) -> Option<(Duration, Head)> {
        let unreached = self.all.iter().filter_map(|peek| match peek.state {
            PeekState::Unreached { head, deadline } => {
                Some((if head.position > position { deadline } else { Duration::ZERO }, head))
            }
            _ => None,
        });
        unreached.min_by_key(|(due, _)| *due)
    }

    /// Removes the peeks that have ended, and for which nothing waits any more.
    pub fn prune(&mut self) {
        let has_ended = |peek: &Peek<'_>| matches!(peek.state, PeekState::Reached | PeekState::Failed(_));
        self.all.retain(|peek| !has_ended(peek) || peek.is_awaited || !peek.reads.is_empty());
    }
}
