//! Hands published messages from the core's thread to the connections of their subscribers. The core never waits for one.

use super::port::Port;
use crate::limits::{CHANNEL_WINDOW_BYTES, SUBSCRIBER_BACKLOG_BYTES_MAX};
use crate::message::channel::{Delivery, SubscriberId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Mailboxes {
    by_subscriber: Mutex<BTreeMap<SubscriberId, Arc<Mutex<Mailbox>>>>,
    /// The latest mailbox that was found [lagging](Mailbox::is_lagging).
    lagging: Mutex<Weak<Mutex<Mailbox>>>,
    last_id: AtomicU64,
    /// The size of all waiting deliveries. Each counts once, however many subscribers it has.
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

#[derive(Default, Debug)]
struct Mailbox {
    backlog: VecDeque<Arc<Charged>>,
    bytes: usize,
    has_overflowed: bool,
    /// The connection's task, and whether it waits for messages or only for an overflow.
    waiter: Option<(Waker, bool)>,
}

/// A delivery that counts towards [`Mailboxes::bytes`] until it is dropped.
#[derive(Debug)]
struct Charged {
    delivery: Delivery,
    total: Arc<AtomicUsize>,
}

/// The receiving end of a mailbox. Dropping it ends its subscriptions.
#[derive(Debug)]
pub(crate) struct Subscriber {
    id: SubscriberId,
    mailbox: Arc<Mutex<Mailbox>>,
    all: Arc<Mailboxes>,
    port: Arc<Port>,
}

/// A subscriber was too slow, and has lost messages. Its connection must close.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Overflowed;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Mailboxes {
    pub fn new(bytes_max: usize) -> Mailboxes {
        Mailboxes {
            by_subscriber: Mutex::default(),
            lagging: Mutex::default(),
            last_id: AtomicU64::new(0),
            bytes: Arc::default(),
            bytes_max,
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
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

    pub fn deliver(&self, mut delivery: Delivery) {
        let to = std::mem::take(&mut delivery.to);
        let mailboxes = lock(&self.by_subscriber);

        self.bytes.fetch_add(delivery.memory_bytes, Relaxed);
        let charged = Arc::new(Charged { delivery, total: self.bytes.clone() });
        for mailbox in to.iter().filter_map(|subscriber| mailboxes.get(subscriber)) {
            let mut locked = lock(mailbox);
            locked.push(&charged);
            if locked.is_lagging() {
                *lock(&self.lagging) = Arc::downgrade(mailbox);
            }
        }

        while self.bytes() > self.bytes_max
            && let Some(slowest) = mailboxes.values().max_by_key(|mailbox| lock(mailbox).bytes)
            && lock(slowest).bytes > 0
        {
            lock(slowest).overflow();
        }
    }
}

impl Mailbox {
    /// True if many messages wait for the connection's task, and not for its client.
    fn is_lagging(&self) -> bool {
        self.bytes as u64 > CHANNEL_WINDOW_BYTES && self.waiter.is_none()
    }

    fn push(&mut self, charged: &Arc<Charged>) {
        if self.has_overflowed || self.bytes > SUBSCRIBER_BACKLOG_BYTES_MAX {
            return self.overflow();
        }

        self.bytes += charged.delivery.bytes;
        self.backlog.push_back(charged.clone());
        if let Some((waker, _)) = self.waiter.take_if(|(_, wants_messages)| *wants_messages) {
            waker.wake();
        }
    }

    fn overflow(&mut self) {
        let old = std::mem::replace(self, Mailbox { has_overflowed: true, ..Mailbox::default() });
        if let Some((waker, _)) = old.waiter {
            waker.wake();
        }
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        self.total.fetch_sub(self.delivery.memory_bytes, Relaxed);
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

    /// Ready after an overflow, or if there are messages and the caller wants them.
    pub fn poll(&self, wants_messages: bool, context: &Context<'_>) -> Poll<Result<(), Overflowed>> {
        let mut mailbox = lock(&self.mailbox);
        if mailbox.has_overflowed {
            return Poll::Ready(Err(Overflowed));
        }
        if wants_messages && !mailbox.backlog.is_empty() {
            mailbox.waiter = None;
            return Poll::Ready(Ok(()));
        }

        mailbox.waiter = Some((context.waker().clone(), wants_messages));
        Poll::Pending
    }

    /// Removes the oldest deliveries, until they have this many bytes, and passes each to `visit`.
    pub fn take(&self, bytes: usize, mut visit: impl FnMut(&Delivery)) {
        let mut mailbox = lock(&self.mailbox);
        let kept_bytes = mailbox.bytes.saturating_sub(bytes);
        let mut taken = Vec::new();
        while mailbox.bytes > kept_bytes
            && let Some(charged) = mailbox.backlog.pop_front()
        {
            mailbox.bytes -= charged.delivery.bytes;
            taken.push(charged);
        }
        drop(mailbox);

        for charged in taken {
            visit(&charged.delivery);
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        lock(&self.all.by_subscriber).remove(&self.id);
        self.port.depart(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::channel::Topic;

    #[test]
    fn only_the_slowest_subscriber_is_dropped_at_either_limit() {
        const BYTES: usize = 1 << 20;
        for (bytes_max, tolerated) in [(8 * BYTES, 8), (usize::MAX, 33)] {
            let all = Arc::new(Mailboxes::new(bytes_max));
            let [slow, fast] = [(); 2].map(|()| Subscriber::new(all.clone(), Arc::default()));
            let context = Context::from_waker(Waker::noop());

            let mut received = 0;
            for sent in 1..40 {
                let to = vec![slow.id(), fast.id()];
                all.deliver(Delivery {
                    to,
                    topic: Topic::Channel("a".into()),
                    messages: Vec::new(),
                    bytes: BYTES,
                    memory_bytes: BYTES,
                });
                fast.take(usize::MAX, |_| received += 1);
                assert_eq!((received, slow.poll(false, &context).is_ready()), (sent, sent > tolerated));
            }
            assert_eq!(all.bytes(), 0);
        }
    }
}
