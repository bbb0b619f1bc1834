//! An inquiry asks the same Redis port of all linked peers about the state that each keeps in memory: scripts, cursors and clients.
//!
//! The question goes to an internal channel that the ports share, and the answers go to a channel of the asker. Either may be lost,
//! so a caller must be correct with any subset of the answers. `session::answers` has the other side.

pub(super) mod message;

use super::backend::RedisBackend;
use crate::broken::mutant;
use crate::message::INTERNAL_PREFIX;
use crate::message::channel::{ChannelCall, Published, Topic};
use crate::ops::Runtime;
use crate::serial;
use bytes::Bytes;
use futures_util::future::{Either, select};
use message::{Answer, Message, Question};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The longest that an inquiry takes, including the wait for its turn.
const TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without an answer, an inquiry stops waiting for the peers whose heartbeats are late.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// The open inquiries of one port. Further ones wait, which bounds the answers that the other peers have in flight.
const OPEN_MAX: usize = 64;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The inquiries of one port, for all its threads.
#[derive(Default)]
pub(crate) struct Inquiries {
    /// Random, so that a restarted peer gets no answers that were meant for its earlier process.
    asker: u64,
    is_serial: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// True while the other peers know where to send answers.
    is_subscribed: bool,
    /// True if the latest count has left out a peer. Further inquiries then do so at once, without waiting for [`SILENCE_MAX`].
    has_late_peer: bool,
    last_number: u64,
    open: BTreeMap<u64, Arrivals>,
}

/// The answers that an inquiry has yet to take.
#[derive(Default)]
struct Arrivals {
    answers: Vec<Answer>,
    waker: Option<Waker>,
}

/// An open inquiry. Once it is dropped, further answers are ignored.
struct Inquiry<'a> {
    all: &'a Inquiries,
    number: u64,
}

impl Inquiries {
    pub(super) fn new(random: u64, is_serial: bool) -> Inquiries {
        Inquiries { asker: random, is_serial, state: Mutex::default() }
    }

    /// Passes the answers of the other peers to `visit`, until that breaks or no more can be expected.
    pub(crate) async fn ask(&self, backend: &impl RedisBackend, question: Question, visit: impl FnMut(Answer) -> ControlFlow<()>) {
        if backend.is_in_cluster() {
            // Boxed, because inquiries are rare branches of commands whose futures must stay small.
            Box::pin(within(backend.runtime(), TIMEOUT, self.gather(backend, question, visit))).await;
        }
    }

    /// The topics whose messages belong to [`Inquiries::on_message`].
    pub(super) fn topics(&self) -> Vec<Topic> {
        vec![Topic::Channel(self.question_channel()), Topic::Channel(answer_channel(self.asker))]
    }

    pub(super) fn set_subscribed(&self, is_subscribed: bool) {
        self.state().is_subscribed = is_subscribed;
    }

    /// Returns the message to publish, if the payload is another peer's question. One of an unknown format is ignored.
    pub(super) fn on_message(&self, payload: &[u8], respond: impl FnOnce(Question) -> Answer) -> Option<Published> {
        match serial::decode::<Message>(payload).ok()? {
            Message::Question { asker, .. } if asker == self.asker => None,
            Message::Question { asker, number, question } => {
                let payload = serial::encode(&Message::Answer { number, answer: respond(question) });
                Some(Published::new(answer_channel(asker), payload))
            }
            Message::Answer { number, answer } => {
                if let Some(arrivals) = self.state().open.get_mut(&number) {
                    arrivals.push(answer);
                }
                None
            }
        }
    }

    async fn gather(&self, backend: &impl RedisBackend, question: Question, mut visit: impl FnMut(Answer) -> ControlFlow<()>) {
        let inquiry = loop {
            match self.open() {
                Some(inquiry) => break inquiry,
                None => backend.runtime().sleep(OPEN_RETRY_DELAY).await,
            }
        };

        let payload = serial::encode(&Message::Question { asker: self.asker, number: inquiry.number, question });
        let publish = ChannelCall::Publish(vec![Published::new(self.question_channel(), payload)]);
        let asked = count_others(backend, publish).await;
        let has_late_peer = self.state().has_late_peer;
        let mut expected = if has_late_peer { self.count_responsive(backend, asked).await } else { asked };

        let mut answered = 0;
        while answered < expected {
            let Some(answer) = within(backend.runtime(), SILENCE_MAX, poll_fn(|context| inquiry.poll_answer(context))).await else {
                mutant!(InquiryAwaitsFrozenPeer, continue);
                expected = self.count_responsive(backend, asked).await;
                continue;
            };

            answered += 1;
            if visit(answer).is_break() {
                return;
            }

            // One of the answers may be that of a late peer that has woken.
            if answered == expected && expected < asked {
                expected = self.count_responsive(backend, asked).await;
            }
        }
    }

    /// The number of asked peers whose heartbeats are on time.
    async fn count_responsive(&self, backend: &impl RedisBackend, asked: u64) -> u64 {
        let responsive = count_others(backend, ChannelCall::CountResponsive(self.question_channel())).await;
        self.state().has_late_peer = responsive < asked;
        responsive.min(asked)
    }

    fn open(&self) -> Option<Inquiry<'_>> {
        let mut state = self.state();
        if !state.is_subscribed || state.open.len() >= OPEN_MAX {
            return None;
        }

        state.last_number += 1;
        let number = state.last_number;
        state.open.insert(number, Arrivals::default());
        Some(Inquiry { all: self, number })
    }

    fn question_channel(&self) -> Bytes {
        internal_channel(if self.is_serial { "ask:serial" } else { "ask:sharded" })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Arrivals {
    fn push(&mut self, answer: Answer) {
        self.answers.push(answer);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Inquiry<'_> {
    fn poll_answer(&self, context: &Context<'_>) -> Poll<Answer> {
        let mut state = self.all.state();
        let arrivals = state.open.get_mut(&self.number).expect("an inquiry is open until it is dropped");
        arrivals.waker = Some(context.waker().clone());
        arrivals.answers.pop().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Inquiry<'_> {
    fn drop(&mut self) {
        self.all.state().open.remove(&self.number);
    }
}

fn answer_channel(asker: u64) -> Bytes {
    internal_channel(&format!("answer:{asker}"))
}

fn internal_channel(name: &str) -> Bytes {
    [&INTERNAL_PREFIX[..], name.as_bytes()].concat().into()
}

/// Runs a call that counts the subscribers of the question channel, and leaves out the asker.
async fn count_others(backend: &impl RedisBackend, call: ChannelCall) -> u64 {
    let report = backend.call_channels(call).await.unwrap_or_default();
    report.counts.iter().sum::<u64>().saturating_sub(1)
}

/// Returns `None` if the future has not completed in time.
async fn within<T>(runtime: &impl Runtime, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    let future = pin!(future);
    let timer = pin!(runtime.sleep(timeout));
    match select(future, timer).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inquiry_opens_only_while_its_answers_can_arrive() {
        let inquiries = Inquiries::default();
        assert!(inquiries.open().is_none());

        for is_subscribed in [true, false, true] {
            inquiries.set_subscribed(is_subscribed);
            assert_eq!(inquiries.open().is_some(), is_subscribed);
        }
    }
}
