//! Takes invalidations from the sequencers to a connection, and decides when it writes them.
//!
//! An invalidation must follow the replies that may have the old value, or the client would cache that for good. So it waits for
//! all commands that were open when it arrived. If one of those is slow, as BLPOP is, it is sent ahead and then sent again.

use super::super::request::Sender;
use crate::broken::mutant;
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long an invalidation waits for earlier replies before a copy of it overtakes them.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// The memory of the invalidations that wait to be sent again.
const REPEATED_BYTES_MAX: usize = 4 << 10;
/// The approximate memory of a name, besides its bytes.
const NAME_OVERHEAD_BYTES: usize = 96;

/// A message to a client that caches replies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Invalidation {
    /// The keys with these names may have changed.
    Keys(Vec<Bytes>),
    /// Any key may have changed.
    All,
    /// An invalidation has been lost, because the connection with this id has closed.
    RedirectBroken(i64),
}

/// Invalidations in their order. If they take too much memory, [`Invalidation::All`] replaces them.
#[derive(Default)]
struct Backlog {
    items: Vec<Invalidation>,
    bytes: usize,
}

/// The invalidations that a connection has yet to take.
#[derive(Default)]
pub(in crate::ops::redis::session::serial) struct Mailbox {
    backlog: Mutex<Backlog>,
    /// Saves the lock after each reply.
    has_mail: AtomicBool,
    reader: AtomicWaker,
}

/// A connection's side of its mailbox.
pub struct Invalidations {
    connection: Arc<Sender>,
    held: Backlog,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Idle,
    /// The held invalidations follow this many replies, or go ahead at the deadline, in monotonic time.
    Waiting {
        replies: usize,
        deadline: Duration,
    },
    /// The held invalidations have gone ahead, and so do new ones. All wait again after the next reply.
    Overtaking,
}

impl Backlog {
    fn push(&mut self, invalidation: Invalidation, bytes_max: usize) {
        let Invalidation::Keys(names) = &invalidation else {
            if !self.items.contains(&invalidation) {
                self.items.push(invalidation);
            }
            return;
        };

        self.bytes += names.iter().map(|name| NAME_OVERHEAD_BYTES + name.len()).sum::<usize>();
        if self.bytes <= bytes_max {
            return self.items.push(invalidation);
        }
        self.items.retain(|earlier| !matches!(earlier, Invalidation::Keys(_)));
        self.push(Invalidation::All, bytes_max);
    }
}

impl Mailbox {
    pub(super) fn push(&self, invalidation: Invalidation, bytes_max: usize) {
        let mut backlog = self.backlog();
        backlog.push(invalidation, bytes_max);
        self.has_mail.store(true, Ordering::Release);
        drop(backlog);
        self.reader.wake();
    }

    #[inline]
    fn has_mail(&self) -> bool {
        self.has_mail.load(Ordering::Acquire)
    }

    fn take(&self) -> Vec<Invalidation> {
        let mut backlog = self.backlog();
        self.has_mail.store(false, Ordering::Release);
        std::mem::take(&mut *backlog).items
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Invalidations {
    pub(in crate::ops::redis::session::serial) fn new(connection: Arc<Sender>) -> Invalidations {
        Invalidations { connection, held: Backlog::default(), state: State::Idle }
    }

    /// Ready if [`Invalidations::take_due`] has new invalidations to consider.
    pub fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mailbox = &self.connection.mailbox;
        mailbox.reader.register(context.waker());
        if mailbox.has_mail() && self.deadline().is_none() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// The monotonic time at which [`Invalidations::take_due`] returns some, even without a further reply.
    pub fn deadline(&self) -> Option<Duration> {
        if let State::Waiting { deadline, .. } = self.state { Some(deadline) } else { None }
    }

    /// Reports that the connection has written its oldest reply.
    #[inline]
    pub fn on_reply(&mut self) {
        match &mut self.state {
            State::Idle => {}
            State::Waiting { replies, .. } => *replies = replies.saturating_sub(1),
            State::Overtaking => self.state = State::Idle,
        }
    }

    /// The invalidations to write now. `unanswered` is the number of replies that the connection has yet to write.
    #[inline]
    pub fn take_due(&mut self, unanswered: usize, now: impl Fn() -> Duration) -> Vec<Invalidation> {
        if self.held.items.is_empty() && !self.connection.mailbox.has_mail() {
            return Vec::new();
        }
        self.advance(unanswered, now())
    }

    fn advance(&mut self, unanswered: usize, now: Duration) -> Vec<Invalidation> {
        let mailbox = &self.connection.mailbox;
        mutant!(InvalidationPassesReply, return mailbox.take());
        let mut due = Vec::new();

        if let State::Waiting { replies, deadline } = self.state {
            if replies == 0 {
                self.state = State::Idle;
                due = std::mem::take(&mut self.held).items;
            } else if now >= deadline {
                mutant!(InvalidationAwaitsBlockedCommand, {
                    self.state = State::Waiting { replies, deadline: now + WAIT_MAX };
                    return due;
                });
                self.state = State::Overtaking;
                due = std::mem::take(&mut self.held).items;
            }
        }

        match self.state {
            State::Waiting { .. } => {}
            State::Overtaking => {
                due.extend(mailbox.take());
                due.iter().for_each(|sent| self.held.push(sent.clone(), REPEATED_BYTES_MAX));
            }
            State::Idle => {
                self.held.items.extend(mailbox.take());
                if unanswered == 0 {
                    due.extend(std::mem::take(&mut self.held).items);
                } else if !self.held.items.is_empty() {
                    self.state = State::Waiting { replies: unanswered, deadline: now + WAIT_MAX };
                }
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &'static str) -> Invalidation {
        Invalidation::Keys(vec![name.into()])
    }

    #[test]
    fn an_invalidation_follows_earlier_replies_and_is_repeated_if_it_has_overtaken_them() {
        let connection = Arc::new(Sender::default());
        let mut invalidations = Invalidations::new(connection.clone());
        connection.mailbox.push(key("a"), usize::MAX);
        assert_eq!(invalidations.take_due(1, || Duration::ZERO), []);

        // Later commands do not delay it.
        invalidations.on_reply();
        assert_eq!(invalidations.take_due(1, || Duration::ZERO), [key("a")]);

        connection.mailbox.push(key("b"), usize::MAX);
        assert_eq!(invalidations.take_due(1, || Duration::ZERO), []);
        assert_eq!(invalidations.take_due(1, || WAIT_MAX), [key("b")]);
        connection.mailbox.push(key("c"), usize::MAX);
        assert_eq!(invalidations.take_due(1, || WAIT_MAX), [key("c")]);

        invalidations.on_reply();
        assert_eq!(invalidations.take_due(0, || WAIT_MAX), [key("b"), key("c")]);
        assert_eq!(invalidations.deadline(), None);
    }

    #[test]
    fn a_full_mailbox_invalidates_everything_once() {
        let mailbox = Mailbox::default();
        for _ in 0..100 {
            mailbox.push(key("a"), 1_000);
        }
        assert_eq!(mailbox.take(), [Invalidation::All]);
    }
}
