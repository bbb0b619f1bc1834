//! Hands published messages from the core's thread to the connections of their subscribers. The core never waits for one.
//!
//! All subscribers share one copy of a message, which counts towards the memory limit until the last of them has sent it.

use super::ledger::{Charge, Class, Ledger};
use super::port::Port;
use crate::limits::{CHANNEL_WINDOW_BYTES, MAILBOXES_BYTES_MIN, SHARED_PAYLOAD_BYTES_MIN, SUBSCRIBER_BACKLOG_BYTES_MAX};
use crate::message::channel::{Delivery, Fanout, Published, SubscriberId, Topic};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The memory of an [`Entry`], with its share of the backlog's spare capacity.
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
/// An empty backlog keeps room for this many entries.
const ENTRIES_RETAINED: usize = 64;

type BySubscriber = BTreeMap<SubscriberId, Arc<Mutex<Mailbox>>>;

#[derive(Debug)]
pub(super) struct Mailboxes {
    by_subscriber: Mutex<BySubscriber>,
    /// The latest mailbox that was found [lagging](Mailbox::is_lagging).
    lagging: Mutex<Weak<Mutex<Mailbox>>>,
    last_id: AtomicU64,
    ledger: Arc<Ledger>,
}

#[derive(Default, Debug)]
struct Mailbox {
    backlog: VecDeque<Entry>,
    /// How many pairs of a message and a topic have been taken from the first entry.
    taken: usize,
    /// The messages of each [`Loan`], in the order in which those end.
    loans: VecDeque<Arc<Charged>>,
    /// The size of the messages in `backlog` and `loans`.
    bytes: usize,
    dropped: Option<Dropped>,
    waiter: Option<Waiter>,
}

/// A connection's task that waits on its mailbox.
#[derive(Debug)]
struct Waiter {
    waker: Waker,
    /// False if it waits only for being dropped.
    wants_messages: bool,
}

/// Messages that count towards [`Mailboxes::bytes`] until they are dropped.
#[derive(Debug)]
struct Charged {
    messages: Vec<Published>,
    topics: Vec<Topic>,
    /// Indices of `topics`. Those of one subscriber are adjacent.
    selections: Vec<u32>,
    message_bytes: usize,
    /// Includes the entries that refer to the messages.
    charge: Charge,
}

/// Messages for one subscriber. It receives each of them once for each of its topics.
#[derive(Debug)]
struct Entry {
    charged: Arc<Charged>,
    /// The entry's part of [`Charged::selections`].
    selection: Range<u32>,
}

/// A large payload that a connection sends without copying it. Until then, it counts towards the subscriber's backlog.
struct Loan {
    payload: Bytes,
    mailbox: Arc<Mutex<Mailbox>>,
}

/// The receiving end of a mailbox. Dropping it ends its subscriptions.
#[derive(Debug)]
pub(crate) struct Subscriber {
    id: SubscriberId,
    mailbox: Arc<Mutex<Mailbox>>,
    all: Arc<Mailboxes>,
    port: Arc<Port>,
}

/// Why a subscriber has lost messages. Its connection must close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dropped {
    /// The subscriber was too slow.
    Overflow,
    /// Another member could not deliver one.
    Gap,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Mailboxes {
    pub fn new(ledger: Arc<Ledger>) -> Mailboxes {
        Mailboxes { by_subscriber: Mutex::default(), lagging: Mutex::default(), last_id: AtomicU64::new(0), ledger }
    }

    /// The memory of all mailboxes.
    pub fn bytes(&self) -> usize {
        self.ledger.held(Class::Messages)
    }

    /// Backpressure for local publishers, which could otherwise fill a mailbox before its connection has had a turn.
    pub async fn catch_up(&self) {
        const PAUSE: Duration = Duration::from_millis(1);
        const PAUSES_MAX: usize = 100;

        for _ in 0..PAUSES_MAX {
            let latest = lock(&self.lagging).upgrade();
            if !latest.is_some_and(|mailbox| lock(&mailbox).is_lagging()) {
                return;
            }
            Box::pin(tokio::time::sleep(PAUSE)).await;
        }
    }

    pub fn deliver(&self, delivery: Delivery) {
        let mailboxes = lock(&self.by_subscriber);
        match delivery {
            Delivery::Messages(fanout) => {
                self.distribute(&mailboxes, fanout);
                self.drop_slowest(&mailboxes);
            }
            Delivery::Gap(subscribers) => {
                for mailbox in subscribers.iter().filter_map(|subscriber| mailboxes.get(subscriber)) {
                    lock(mailbox).close(Dropped::Gap);
                }
            }
        }
    }

    fn distribute(&self, mailboxes: &BySubscriber, fanout: Fanout) {
        let mut topics = Vec::with_capacity(fanout.audiences.len());
        let mut pairs = Vec::new();
        for (index, (topic, subscribers)) in (0_u32..).zip(fanout.audiences) {
            topics.push(topic);
            pairs.extend(subscribers.into_iter().map(|subscriber| (subscriber, index)));
        }
        pairs.sort_unstable();

        // Most subscribers have the same topics as the one before them, and share its selection.
        let mut selections = Vec::new();
        let mut start = 0;
        let mut recipients = Vec::new();
        for own in pairs.chunk_by(|left, right| left.0 == right.0) {
            let indices = own.iter().map(|(_, index)| index);
            if !indices.clone().eq(&selections[start..]) {
                start = selections.len();
                selections.extend(indices.copied());
            }
            recipients.extend(mailboxes.get(&own[0].0).map(|mailbox| (mailbox, start as u32..selections.len() as u32)));
        }

        let message_bytes = fanout.messages.iter().map(Published::bytes).sum();
        let overhead = size_of::<Charged>() + size_of_val(&topics[..]) + size_of_val(&selections[..]);
        let charge = self.ledger.charge(Class::Messages, message_bytes + overhead + recipients.len() * ENTRY_BYTES);
        let charged = Arc::new(Charged { messages: fanout.messages, topics, selections, message_bytes, charge });

        for (mailbox, selection) in recipients {
            let mut locked = lock(mailbox);
            let waiter = locked.push(Entry { charged: charged.clone(), selection });
            if locked.is_lagging() {
                *lock(&self.lagging) = Arc::downgrade(mailbox);
            }

            // The task may run at once on another thread.
            drop(locked);
            if let Some(Waiter { waker, .. }) = waiter {
                waker.wake();
            }
        }
    }

    /// Drops subscribers until the memory is within its limit, beginning with the one that is furthest behind.
    fn drop_slowest(&self, mailboxes: &BySubscriber) {
        let bytes_max = self.ledger.limit(Class::Messages).max(MAILBOXES_BYTES_MIN);
        if self.bytes() <= bytes_max {
            return;
        }

        let mut behind: Vec<_> = mailboxes.values().map(|mailbox| (lock(mailbox).bytes, mailbox)).collect();
        behind.sort_unstable_by_key(|(bytes, _)| *bytes);
        while self.bytes() > bytes_max
            && let Some((1.., slowest)) = behind.pop()
        {
            lock(slowest).close(Dropped::Overflow);
        }
    }
}

impl Mailbox {
    /// True if many messages wait for the connection's task, and not for its client.
    fn is_lagging(&self) -> bool {
        self.bytes as u64 > CHANNEL_WINDOW_BYTES && self.waiter.is_none()
    }

    /// Returns the task that waits for the entry.
    fn push(&mut self, entry: Entry) -> Option<Waiter> {
        if self.dropped.is_some() || self.bytes > SUBSCRIBER_BACKLOG_BYTES_MAX {
            self.close(Dropped::Overflow);
            return None;
        }

        self.bytes += entry.charged.message_bytes;
        self.backlog.push_back(entry);
        self.waiter.take_if(|waiter| waiter.wants_messages)
    }

    /// Removes the first entry.
    fn pop(&mut self) {
        self.taken = 0;
        self.bytes -= self.backlog.pop_front().map_or(0, |entry| entry.charged.message_bytes);
        if self.backlog.is_empty() {
            self.backlog.shrink_to(ENTRIES_RETAINED);
        }
    }

    fn close(&mut self, reason: Dropped) {
        let dropped = self.dropped.or(Some(reason));
        let old = std::mem::replace(self, Mailbox { dropped, ..Mailbox::default() });
        if let Some(Waiter { waker, .. }) = old.waiter {
            waker.wake();
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.charged.charge.release(ENTRY_BYTES);
    }
}

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut mailbox = lock(&self.mailbox);
        if let Some(charged) = mailbox.loans.pop_front() {
            mailbox.bytes -= charged.message_bytes;
        }
    }
}

impl Subscriber {
    pub(super) fn new(all: Arc<Mailboxes>, port: Arc<Port>) -> Subscriber {
        let id = SubscriberId(all.last_id.fetch_add(1, Relaxed) + 1);
        let mailbox = lock(&all.by_subscriber).entry(id).or_default().clone();
        Subscriber { id, mailbox, all, port }
    }

    pub fn id(&self) -> SubscriberId {
        self.id
    }

    /// Ready if it has been dropped, or if there are messages and the caller wants them.
    pub fn poll(&self, wants_messages: bool, context: &Context<'_>) -> Poll<Result<(), Dropped>> {
        let mut mailbox = lock(&self.mailbox);
        if let Some(reason) = mailbox.dropped {
            return Poll::Ready(Err(reason));
        }
        if wants_messages && !mailbox.backlog.is_empty() {
            mailbox.waiter = None;
            return Poll::Ready(Ok(()));
        }

        mailbox.waiter = Some(Waiter { waker: context.waker().clone(), wants_messages });
        Poll::Pending
    }

    /// Removes the oldest messages, until they have this many bytes. Passes those that `is_wanted` to `visit`, once for each topic.
    /// Their payloads must be dropped in order.
    pub fn take(&self, mut bytes: usize, is_wanted: impl Fn(&Topic, &Published) -> bool, mut visit: impl FnMut(&Topic, Published)) {
        while bytes > 0
            && let Some((charged, selection, mut taken)) = self.first()
        {
            let indices = &charged.selections[selection.start as usize..selection.end as usize];
            let pairs = charged.messages.len() * indices.len();
            while bytes > 0 && taken < pairs {
                let message = &charged.messages[taken / indices.len()];
                let topic = &charged.topics[indices[taken % indices.len()] as usize];
                if is_wanted(topic, message) {
                    visit(topic, self.lend(&charged, message));
                }
                bytes = bytes.saturating_sub(message.bytes() + topic.name().len());
                taken += 1;
            }

            let mut mailbox = lock(&self.mailbox);
            mailbox.taken = taken;
            if taken == pairs {
                mailbox.pop();
            }
        }
    }

    /// Discards the messages that have not been taken.
    pub fn clear(&self) {
        let mut mailbox = lock(&self.mailbox);
        while !mailbox.backlog.is_empty() {
            mailbox.pop();
        }
    }

    /// The first entry's fields, and how much of it has been taken.
    fn first(&self) -> Option<(Arc<Charged>, Range<u32>, usize)> {
        let mailbox = lock(&self.mailbox);
        mailbox.backlog.front().map(|entry| (entry.charged.clone(), entry.selection.clone(), mailbox.taken))
    }

    fn lend(&self, charged: &Arc<Charged>, message: &Published) -> Published {
        if message.payload.len() < SHARED_PAYLOAD_BYTES_MIN {
            return message.clone();
        }

        let mut mailbox = lock(&self.mailbox);
        mailbox.bytes += charged.message_bytes;
        mailbox.loans.push_back(charged.clone());
        drop(mailbox);

        let loan = Loan { payload: message.payload.clone(), mailbox: self.mailbox.clone() };
        Published { channel: message.channel.clone(), payload: Bytes::from_owner(loan), database: message.database }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        lock(&self.all.by_subscriber).remove(&self.id);
        self.port.depart(self.id);
        // After RESET, a loan can keep the mailbox alive.
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = 1 << 20;

    fn deliver(all: &Mailboxes, payloads: &[Bytes], audiences: &[(&'static str, &[&Subscriber])]) {
        let messages = payloads.iter().map(|payload| Published::new("a".into(), payload.clone())).collect();
        let audiences = audiences.iter().map(|(name, to)| (Topic::Pattern((*name).into()), to.iter().map(|to| to.id()).collect()));
        all.deliver(Delivery::Messages(Fanout { messages, audiences: audiences.collect() }));
    }

    fn take(subscriber: &Subscriber, bytes: usize) -> Vec<(Bytes, Bytes)> {
        let mut taken = Vec::new();
        subscriber.take(bytes, |_, _| true, |topic, message| taken.push((topic.name().clone(), message.payload)));
        taken
    }

    fn is_dropped(subscriber: &Subscriber) -> bool {
        subscriber.poll(false, &Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn only_the_slowest_subscriber_is_dropped_at_either_limit() {
        let payload = [Bytes::from(vec![0; BYTES - 1_000])];
        for (memory_mib, tolerated) in [(128, 17), (320, 20), (1_024, 33)] {
            let all = Arc::new(Mailboxes::new(Ledger::new(memory_mib << 20)));
            let [slow, fast] = [(); 2].map(|()| Subscriber::new(all.clone(), Arc::default()));

            for sent in 1..40 {
                deliver(&all, &payload, &[("*", &[&slow, &fast])]);
                assert_eq!((take(&fast, usize::MAX).len(), is_dropped(&slow)), (1, sent > tolerated));
            }
            assert_eq!(all.bytes(), 0);
        }
    }

    #[test]
    fn a_large_payload_counts_until_its_connection_has_sent_it() {
        let all = Arc::new(Mailboxes::new(Ledger::new(128 << 20)));
        let [stalled, other] = [(); 2].map(|()| Subscriber::new(all.clone(), Arc::default()));

        deliver(&all, &[vec![0; 9 * BYTES].into()], &[("*", &[&stalled])]);
        let unsent = take(&stalled, 1);
        assert!(all.bytes() > BYTES);

        deliver(&all, &[vec![0; 9 * BYTES - 1].into()], &[("*", &[&other])]);
        assert_eq!((is_dropped(&stalled), is_dropped(&other)), (true, false));
        drop((unsent, take(&other, 1)));
        assert_eq!(all.bytes(), 0);
    }

    #[test]
    fn each_message_reaches_all_topics_of_a_subscriber_before_the_next() {
        let all = Arc::new(Mailboxes::new(Ledger::new(128 << 20)));
        let [both, one] = [(); 2].map(|()| Subscriber::new(all.clone(), Arc::default()));
        deliver(&all, &["1".into(), "2".into()], &[("a*", &[&both]), ("*", &[&both, &one])]);

        let pair = |topic: &'static str, payload: &'static str| (Bytes::from(topic), Bytes::from(payload));
        for (topic, payload) in [("a*", "1"), ("*", "1"), ("a*", "2"), ("*", "2")] {
            assert_eq!(take(&both, 1), [pair(topic, payload)]);
        }
        assert_eq!(take(&one, usize::MAX), [pair("*", "1"), pair("*", "2")]);
        assert_eq!(all.bytes(), 0);
    }
}
