//! Takes invalidations from the sequencers to a connection, and decides when it writes them.
//!
//! An invalidation must follow the replies that may have the old value, or the client would cache that for good. So it waits for
//! all commands that were open when it arrived. If one of those is slow, as BLPOP is, it is sent ahead and then sent again.

use super::super::request::Sender;
use super::backlog::Backlog;
use super::{Tracker, Trackers};
use crate::broken::mutant;
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long an invalidation waits for earlier replies before a copy of it overtakes them.
const WAIT_MAX: Duration = Duration::from_millis(100);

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

/// The invalidations that a connection has yet to take.
#[derive(Default)]
pub(in crate::ops::redis::sequencer) struct Mailbox {
    contents: Mutex<Contents>,
    /// Saves the lock after each reply.
    has_mail: AtomicBool,
    reader: AtomicWaker,
}

#[derive(Default)]
struct Contents {
    backlog: Backlog,
    /// The trackers that have chosen this connection with REDIRECT.
    redirectors: Vec<Weak<Tracker>>,
    is_closed: bool,
}

/// The connection will write no more invalidations.
#[derive(Debug)]
pub(super) struct Closed;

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

impl Mailbox {
    pub fn new(all: Arc<Trackers>) -> Mailbox {
        let contents = Contents { backlog: Backlog::new(all), redirectors: Vec::new(), is_closed: false };
        Mailbox { contents: Mutex::new(contents), ..Mailbox::default() }
    }

    pub(super) fn push(&self, invalidation: Invalidation) -> Result<(), Closed> {
        let mut contents = self.contents();
        if contents.is_closed {
            return Err(Closed);
        }

        contents.backlog.push(invalidation);
        self.has_mail.store(true, Ordering::Release);
        drop(contents);
        self.reader.wake();
        Ok(())
    }

    pub(super) fn add_redirector(&self, tracker: &Arc<Tracker>) {
        let added = Arc::downgrade(tracker);
        let redirectors = &mut self.contents().redirectors;
        redirectors.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&added));
        redirectors.push(added);
    }

    /// Refuses further invalidations, and returns the trackers that may have sent the earlier ones.
    fn close(&self) -> Vec<Weak<Tracker>> {
        let mut contents = self.contents();
        contents.is_closed = true;
        std::mem::take(&mut contents.redirectors)
    }

    #[inline]
    fn has_mail(&self) -> bool {
        self.has_mail.load(Ordering::Acquire)
    }

    fn take(&self) -> Vec<Invalidation> {
        let mut contents = self.contents();
        self.has_mail.store(false, Ordering::Release);
        contents.backlog.take()
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Invalidations {
    pub(in crate::ops::redis::sequencer) fn new(connection: Arc<Sender>, all: Arc<Trackers>) -> Invalidations {
        Invalidations { connection, held: Backlog::new(all), state: State::Idle }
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
        if self.held.is_empty() && !self.connection.mailbox.has_mail() {
            return Vec::new();
        }
        self.advance(unanswered, now())
    }

    /// Reports that the connection will write no more invalidations. If any are lost by that, their senders are told.
    pub(crate) fn close(&mut self) {
        let mailbox = &self.connection.mailbox;
        let redirectors = mailbox.close();
        let lost = [mailbox.take(), self.held.take()];
        if lost.iter().all(Vec::is_empty) {
            return;
        }

        for tracker in redirectors.iter().filter_map(Weak::upgrade) {
            tracker.on_target_closed(&self.connection);
        }
    }

    fn advance(&mut self, unanswered: usize, now: Duration) -> Vec<Invalidation> {
        let mailbox = &self.connection.mailbox;
        mutant!(InvalidationPassesReply, return mailbox.take());
        let mut due = Vec::new();

        if let State::Waiting { replies, deadline } = self.state {
            if replies == 0 {
                self.state = State::Idle;
                due = self.held.take();
            } else if now >= deadline {
                mutant!(InvalidationAwaitsBlockedCommand, {
                    self.state = State::Waiting { replies, deadline: now + WAIT_MAX };
                    return due;
                });
                self.state = State::Overtaking;
                due = self.held.take();
            }
        }

        match self.state {
            State::Waiting { .. } => {}
            State::Overtaking => {
                due.extend(mailbox.take());
                due.iter().for_each(|sent| self.held.push(sent.clone()));
            }
            State::Idle if unanswered == 0 => {
                due.extend(self.held.take());
                due.extend(mailbox.take());
            }
            State::Idle => {
                mailbox.take().into_iter().for_each(|new| self.held.push(new));
                if !self.held.is_empty() {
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
        let mut invalidations = Invalidations::new(connection.clone(), Arc::default());
        connection.mailbox.push(key("a")).unwrap();
        assert_eq!(invalidations.take_due(1, || Duration::ZERO), []);

        // Later commands do not delay it.
        invalidations.on_reply();
        assert_eq!(invalidations.take_due(1, || Duration::ZERO), [key("a")]);

        connection.mailbox.push(key("b")).unwrap();
        assert_eq!(invalidations.take_due(1, || Duration::ZERO), []);
        assert_eq!(invalidations.take_due(1, || WAIT_MAX), [key("b")]);
        connection.mailbox.push(key("c")).unwrap();
        assert_eq!(invalidations.take_due(1, || WAIT_MAX), [key("c")]);

        invalidations.on_reply();
        assert_eq!(invalidations.take_due(0, || WAIT_MAX), [key("b"), key("c")]);
        assert_eq!(invalidations.deadline(), None);
    }
}
