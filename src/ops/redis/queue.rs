//! A connection's in-flight commands, which run concurrently but respond in order.
//!
//! A command waits for earlier commands that share a key with it, if either one writes. A command on many keys is a barrier for all
//! commands that access keys. Pipelining clients therefore read their own writes on each key.

use super::response::{CommandResult, Response};
use crate::broken::mutant;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use twox_hash::XxHash3_64;

/// A command's future. It does nothing until polled.
pub type CommandFuture = Pin<Box<dyn Future<Output = CommandResult>>>;

/// The keys that a command accesses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyAccess {
    /// No stored data.
    Nothing,
    /// Specific keys.
    Keys {
        /// Key hashes. A collision only makes a command wait for another of its connection.
        hashes: SmallVec<[u64; 2]>,
        /// True if the command may write them.
        writes: bool,
    },
    /// All keys, or more than `KEYS_MAX`.
    All {
        /// True if the command may write them.
        writes: bool,
    },
}

/// Commands with more keys than this count as touching all.
const KEYS_MAX: usize = 32;

impl KeyAccess {
    pub(crate) fn keys<'a>(keys: impl ExactSizeIterator<Item = &'a [u8]>, writes: bool) -> KeyAccess {
        if keys.len() > KEYS_MAX {
            return KeyAccess::All { writes };
        }
        KeyAccess::Keys { hashes: keys.map(XxHash3_64::oneshot).collect(), writes }
    }

    fn weight(&self) -> usize {
        match self {
            KeyAccess::Nothing => 1,
            KeyAccess::Keys { hashes, .. } => hashes.len().max(1),
            KeyAccess::All { .. } => KEYS_MAX,
        }
    }

    fn writes(&self) -> bool {
        matches!(self, KeyAccess::Keys { writes: true, .. } | KeyAccess::All { writes: true })
    }

    /// True if a read may have to wait for it.
    fn may_block(&self) -> bool {
        matches!(self, KeyAccess::Keys { writes: true, .. } | KeyAccess::All { .. })
    }

    /// True if the two commands conflict and must run in order.
    fn conflicts_with(&self, other: &KeyAccess) -> bool {
        match (self, other) {
            (KeyAccess::Nothing, _) | (_, KeyAccess::Nothing) => false,
            (KeyAccess::All { .. }, _) | (_, KeyAccess::All { .. }) => true,
            (KeyAccess::Keys { hashes, writes }, KeyAccess::Keys { hashes: others, writes: other_writes }) => {
                (*writes || *other_writes) && hashes.iter().any(|hash| others.contains(hash))
            }
        }
    }
}

struct Slot<T> {
    access: KeyAccess,
    state: State,
    tag: T,
    bytes: usize,
}

enum State {
    /// Blocked by an earlier command.
    Waiting(CommandFuture),
    Running(CommandFuture),
    Done(Response),
}

impl<T> Slot<T> {
    fn blocks(&self, access: &KeyAccess) -> bool {
        mutant!(PipelineUnordered, return false);
        !matches!(self.state, State::Done(_)) && self.access.conflicts_with(access)
    }
}

/// In-flight commands, oldest first. Each has a tag, which is returned with its response.
#[derive(Default)]
pub struct Queue<T> {
    slots: VecDeque<Slot<T>>,
    weight: usize,
    waiting: usize,
    /// The number of writes and barriers. Without any, a read need not be compared with the others.
    writers: usize,
    /// The number of responses that contain objects.
    with_objects: usize,
    /// Total size of queued commands and responses.
    bytes: usize,
    /// A decaying maximum of recent response sizes, in bytes.
    response_bytes_estimate: usize,
    /// True once responses are discarded.
    is_abandoned: bool,
}

impl<T: Default> Queue<T> {
    /// The number of keys in queued commands, including completed ones. A command without keys counts as one.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn has_objects(&self) -> bool {
        self.with_objects > 0
    }

    /// The responses of completed commands.
    pub(crate) fn responses(&self) -> impl Iterator<Item = &Response> {
        self.slots.iter().filter_map(|slot| if let State::Done(response) = &slot.state { Some(response) } else { None })
    }

    /// Projected memory use in bytes, based on recent response sizes.
    pub(crate) fn projected_bytes(&self) -> usize {
        self.bytes + self.slots.len() * self.response_bytes_estimate
    }

    /// Queues an immediate response.
    pub fn push_response(&mut self, response: Response, tag: T) {
        let bytes = response.bytes();
        self.bytes += bytes;
        self.with_objects += usize::from(response.has_object());
        self.weight += KeyAccess::Nothing.weight();
        self.slots.push_back(Slot { access: KeyAccess::Nothing, state: State::Done(response), tag, bytes });
    }

    /// Queues a command of size `bytes`. It starts on the first poll at which no earlier command blocks it.
    pub fn push(&mut self, future: CommandFuture, access: KeyAccess, tag: T, bytes: usize) {
        self.writers += usize::from(access.may_block());
        let waits = self.writers > 0 && self.slots.iter().any(|slot| slot.blocks(&access));
        let state = if waits { State::Waiting(future) } else { State::Running(future) };
        self.waiting += usize::from(waits);
        self.bytes += bytes;
        self.weight += access.weight();
        self.slots.push_back(Slot { access, state, tag, bytes });
    }

    /// Removes and returns the oldest command's response, if it is ready.
    pub fn take(&mut self) -> Option<(Response, T)> {
        if !self.slots.front().is_some_and(|slot| matches!(slot.state, State::Done(_))) {
            return None;
        }
        let slot = self.slots.pop_front()?;
        self.bytes -= slot.bytes;
        self.weight -= slot.access.weight();
        self.writers -= usize::from(slot.access.may_block());
        let State::Done(response) = slot.state else { return None };
        self.with_objects -= usize::from(response.has_object());
        Some((response, slot.tag))
    }

    /// Drops all responses, and all commands except running writes. Those may hold locks, and run the commands of other clients.
    pub(crate) fn abandon(&mut self) {
        let mut kept = Queue { is_abandoned: true, ..Queue::default() };
        for slot in self.slots.drain(..).filter(|slot| matches!(slot.state, State::Running(_)) && slot.access.writes()) {
            (kept.bytes, kept.weight, kept.writers) =
                (kept.bytes + slot.bytes, kept.weight + slot.access.weight(), kept.writers + 1);
            kept.slots.push_back(slot);
        }
        *self = kept;
    }

    /// Polls the running commands. Ready when the oldest has completed or, after [`Queue::abandon`], when none is left.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.poll_each(context) && self.start_unblocked() {}
        if self.is_abandoned {
            self.abandon();
            return if self.is_empty() { Poll::Ready(()) } else { Poll::Pending };
        }
        match self.slots.front() {
            Some(Slot { state: State::Done(_), .. }) => Poll::Ready(()),
            _ => Poll::Pending,
        }
    }

    /// Returns true if any command completed.
    fn poll_each(&mut self, context: &mut Context<'_>) -> bool {
        let mut completed = false;
        for slot in &mut self.slots {
            if let State::Running(future) = &mut slot.state
                && let Poll::Ready(Ok(response) | Err(response)) = future.as_mut().poll(context)
            {
                let bytes = response.bytes();
                self.response_bytes_estimate = bytes.max(self.response_bytes_estimate - self.response_bytes_estimate / 8);
                self.bytes = self.bytes - slot.bytes + bytes;
                self.with_objects += usize::from(response.has_object());
                slot.bytes = bytes;
                slot.state = State::Done(response);
                completed = true;
            }
        }
        completed
    }

    /// Starts the commands that are no longer blocked. Returns true if there were any.
    fn start_unblocked(&mut self) -> bool {
        if self.waiting == 0 {
            return false;
        }
        let before = self.waiting;
        for index in 0..self.slots.len() {
            let slot = &self.slots[index];
            if !matches!(slot.state, State::Waiting(_)) || self.slots.range(..index).any(|earlier| earlier.blocks(&slot.access)) {
                continue;
            }
            let slot = &mut self.slots[index];
            // `Done` is only a placeholder while the future is moved out.
            if let State::Waiting(future) = std::mem::replace(&mut slot.state, State::Done(Response::Null)) {
                slot.state = State::Running(future);
                self.waiting -= 1;
            }
        }
        self.waiting < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::task::Waker;
    use tokio::sync::oneshot;

    /// A test harness whose commands start when polled and finish on demand.
    #[derive(Default)]
    struct Harness {
        queue: Queue<u8>,
        started: Rc<RefCell<Vec<i64>>>,
        ends: Vec<Option<oneshot::Sender<()>>>,
    }

    impl Harness {
        fn push(&mut self, access: KeyAccess) {
            let (end, completed) = oneshot::channel();
            let (started, number) = (self.started.clone(), self.ends.len() as i64);
            self.ends.push(Some(end));
            let future = async move {
                started.borrow_mut().push(number);
                let _ = completed.await;
                Ok(Response::Integer(number))
            };
            self.queue.push(Box::pin(future), access, 2, 10);
        }

        fn keys(&mut self, keys: &[&str], writes: bool) {
            let access = KeyAccess::keys(keys.iter().map(|key| key.as_bytes()), writes);
            self.push(access);
        }

        /// Finishes command `number` and returns the newly started commands, in order.
        fn end(&mut self, number: usize) -> Vec<i64> {
            let _ = self.ends[number].take().map(|end| end.send(()));
            self.started()
        }

        fn started(&mut self) -> Vec<i64> {
            let _ = self.queue.poll(&mut Context::from_waker(Waker::noop()));
            std::mem::take(&mut *self.started.borrow_mut())
        }

        fn responses(&mut self) -> Vec<Response> {
            std::iter::from_fn(|| self.queue.take()).map(|(response, _)| response).collect()
        }
    }

    #[test]
    fn writes_to_a_key_are_serialized_and_reads_overlap() {
        let mut harness = Harness::default();
        harness.keys(&["a"], true);
        harness.keys(&["a"], false);
        harness.keys(&["a"], false);
        harness.keys(&["a"], true);
        harness.keys(&["b"], true);
        assert_eq!(harness.started(), [0, 4]);
        assert_eq!(harness.end(0), [1, 2]);
        assert!(harness.end(1).is_empty());
        assert_eq!(harness.end(2), [3]);
    }

    #[test]
    fn responses_follow_command_order() {
        let mut harness = Harness::default();
        ["a", "b", "c"].iter().for_each(|key| harness.keys(&[key], true));
        harness.queue.push_response(Response::OK, 3);
        harness.started();
        harness.end(2);
        assert_eq!(harness.responses(), []);
        harness.end(0);
        assert_eq!(harness.responses(), [Response::Integer(0)]);
        harness.end(1);
        assert_eq!(harness.responses(), [Response::Integer(1), Response::Integer(2), Response::OK]);
        assert_eq!((harness.queue.weight(), harness.queue.bytes(), harness.queue.waiting), (0, 0, 0));
        assert!(harness.queue.is_empty());
    }

    #[test]
    fn command_on_all_keys_is_a_barrier() {
        let mut harness = Harness::default();
        harness.keys(&["a", "b"], true);
        harness.push(KeyAccess::All { writes: false });
        harness.push(KeyAccess::Nothing);
        harness.keys(&["c"], false);
        assert_eq!(harness.started(), [0, 2]);
        assert_eq!(harness.end(0), [1]);
        assert_eq!(harness.end(1), [3]);
        let many: Vec<String> = (0..=KEYS_MAX).map(|number| number.to_string()).collect();
        assert_eq!(KeyAccess::keys(many.iter().map(|key| key.as_bytes()), false), KeyAccess::All { writes: false });
    }

    #[test]
    fn waiting_command_blocks_later_conflicting_commands() {
        let mut harness = Harness::default();
        harness.keys(&["a"], true);
        harness.keys(&["a", "b"], true);
        harness.keys(&["b"], false);
        assert_eq!(harness.started(), [0]);
        assert_eq!(harness.end(0), [1]);
        assert_eq!(harness.end(1), [2]);
    }

    #[test]
    fn abandoned_queue_finishes_only_its_running_writes() {
        let mut harness = Harness::default();
        [("a", false), ("b", true), ("b", true)].into_iter().for_each(|(key, writes)| harness.keys(&[key], writes));
        assert_eq!(harness.started(), [0, 1]);
        harness.queue.abandon();
        assert_eq!(harness.ends.iter().flatten().map(oneshot::Sender::is_closed).collect::<Vec<_>>(), [true, false, true]);
        assert!(harness.end(1).is_empty() && harness.queue.is_empty());
    }

    #[test]
    fn large_response_raises_projected_memory_use() {
        let mut harness = Harness::default();
        harness.push(KeyAccess::Nothing);
        assert_eq!(harness.queue.projected_bytes(), 10);
        harness.queue.slots[0].state = State::Running(Box::pin(async { Ok(Response::Bulk(vec![0; 1_000].into())) }));
        harness.started();
        assert!(harness.queue.bytes() > 1_000 && harness.queue.projected_bytes() > 2_000);
    }
}
