//! A connection's in-flight commands, which run concurrently but respond in order.
//!
//! A command waits for earlier commands that share a key with it, if either one writes. A command on many keys is a barrier for all
//! commands that access keys. Pipelining clients therefore read their own writes on each key.

use super::response::{Answer, Protocol};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::task::{Context, Poll};

/// A command's future. It does nothing until polled.
pub(super) type Work = Pin<Box<dyn Future<Output = Answer>>>;

/// The keys that a command accesses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Touches {
    /// No stored data.
    Nothing,
    /// Specific keys.
    Keys {
        /// Key hashes.
        hashes: SmallVec<[u64; 2]>,
        /// True if the command may write them.
        writes: bool,
    },
    /// All keys, or more than `KEYS_MAX`.
    All,
}

/// Commands with more keys than this count as touching all.
const KEYS_MAX: usize = 32;

impl Touches {
    pub(super) fn keys<'a>(keys: impl ExactSizeIterator<Item = &'a [u8]>, writes: bool, hasher: &RandomState) -> Touches {
        if keys.len() > KEYS_MAX {
            return Touches::All;
        }
        Touches::Keys { hashes: keys.map(|key| hasher.hash_one(key)).collect(), writes }
    }

    fn weight(&self) -> usize {
        match self {
            Touches::Nothing => 1,
            Touches::Keys { hashes, .. } => hashes.len().max(1),
            Touches::All => KEYS_MAX,
        }
    }

    /// True if the two commands conflict and must run in order.
    fn meets(&self, other: &Touches) -> bool {
        match (self, other) {
            (Touches::Nothing, _) | (_, Touches::Nothing) => false,
            (Touches::All, _) | (_, Touches::All) => true,
            (Touches::Keys { hashes, writes }, Touches::Keys { hashes: others, writes: other_writes }) => {
                (*writes || *other_writes) && hashes.iter().any(|hash| others.contains(hash))
            }
        }
    }
}

struct Slot {
    touches: Touches,
    state: State,
    protocol: Protocol,
    bytes: usize,
}

enum State {
    /// Blocked by an earlier command.
    Waiting(Work),
    Running(Work),
    Done(Answer),
}

impl Slot {
    fn holds_up(&self, touches: &Touches) -> bool {
        !matches!(self.state, State::Done(_)) && self.touches.meets(touches)
    }
}

/// In-flight commands, oldest first.
#[derive(Default)]
pub(super) struct Queue {
    slots: VecDeque<Slot>,
    weight: usize,
    waiting: usize,
    /// Total size of queued commands and responses.
    bytes: usize,
    /// A decaying maximum of recent response sizes, in bytes.
    typical: usize,
}

impl Queue {
    /// The number of keys in queued commands, including completed ones. A command without keys counts as one.
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Projected memory use in bytes, based on recent response sizes.
    pub(super) fn foreseen_bytes(&self) -> usize {
        self.bytes + self.slots.len() * self.typical
    }

    /// Queues an immediate response.
    pub(super) fn answer(&mut self, answer: Answer, protocol: Protocol) {
        let bytes = answer.bytes();
        self.bytes += bytes;
        self.weight += Touches::Nothing.weight();
        self.slots.push_back(Slot { touches: Touches::Nothing, state: State::Done(answer), protocol, bytes });
    }

    /// Queues a command of size `bytes`. It starts on the first poll at which no earlier command blocks it.
    pub(super) fn push(&mut self, work: Work, touches: Touches, protocol: Protocol, bytes: usize) {
        let waits = self.slots.iter().any(|slot| slot.holds_up(&touches));
        let state = if waits { State::Waiting(work) } else { State::Running(work) };
        self.waiting += usize::from(waits);
        self.bytes += bytes;
        self.weight += touches.weight();
        self.slots.push_back(Slot { touches, state, protocol, bytes });
    }

    /// Removes and returns the oldest command's response, if it is ready.
    pub(super) fn take(&mut self) -> Option<(Answer, Protocol)> {
        if !self.slots.front().is_some_and(|slot| matches!(slot.state, State::Done(_))) {
            return None;
        }
        let slot = self.slots.pop_front()?;
        self.bytes -= slot.bytes;
        self.weight -= slot.touches.weight();
        match slot.state {
            State::Done(answer) => Some((answer, slot.protocol)),
            _ => None,
        }
    }

    /// Polls the running commands. Ready when the oldest has completed.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.poll_each(context) && self.begin_waiting() {}
        match self.slots.front() {
            Some(Slot { state: State::Done(_), .. }) => Poll::Ready(()),
            _ => Poll::Pending,
        }
    }

    /// Returns true if any command completed.
    fn poll_each(&mut self, context: &mut Context<'_>) -> bool {
        let mut ended = false;
        for slot in &mut self.slots {
            if let State::Running(work) = &mut slot.state
                && let Poll::Ready(answer) = work.as_mut().poll(context)
            {
                let bytes = answer.bytes();
                self.typical = bytes.max(self.typical - self.typical / 8);
                self.bytes = self.bytes - slot.bytes + bytes;
                slot.bytes = bytes;
                slot.state = State::Done(answer);
                ended = true;
            }
        }
        ended
    }

    /// Starts the commands that are no longer blocked. Returns true if there were any.
    fn begin_waiting(&mut self) -> bool {
        if self.waiting == 0 {
            return false;
        }
        let before = self.waiting;
        for index in 0..self.slots.len() {
            let slot = &self.slots[index];
            if !matches!(slot.state, State::Waiting(_)) || self.slots.range(..index).any(|earlier| earlier.holds_up(&slot.touches))
            {
                continue;
            }
            let slot = &mut self.slots[index];
            // `Done` is only a placeholder while the future is moved out.
            if let State::Waiting(work) = std::mem::replace(&mut slot.state, State::Done(Answer::Null)) {
                slot.state = State::Running(work);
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
    struct Desk {
        queue: Queue,
        begun: Rc<RefCell<Vec<i64>>>,
        ends: Vec<Option<oneshot::Sender<()>>>,
        hasher: RandomState,
    }

    impl Desk {
        fn push(&mut self, touches: Touches) {
            let (end, ended) = oneshot::channel();
            let (begun, number) = (self.begun.clone(), self.ends.len() as i64);
            self.ends.push(Some(end));
            let work = async move {
                begun.borrow_mut().push(number);
                let _ = ended.await;
                Answer::Integer(number)
            };
            self.queue.push(Box::pin(work), touches, Protocol::Two, 10);
        }

        fn keys(&mut self, keys: &[&str], writes: bool) {
            let touches = Touches::keys(keys.iter().map(|key| key.as_bytes()), writes, &self.hasher);
            self.push(touches);
        }

        /// Finishes command `number` and returns the newly started commands, in order.
        fn end(&mut self, number: usize) -> Vec<i64> {
            let _ = self.ends[number].take().map(|end| end.send(()));
            self.begun()
        }

        fn begun(&mut self) -> Vec<i64> {
            let _ = self.queue.poll(&mut Context::from_waker(Waker::noop()));
            std::mem::take(&mut *self.begun.borrow_mut())
        }

        fn answers(&mut self) -> Vec<Answer> {
            std::iter::from_fn(|| self.queue.take()).map(|(answer, _)| answer).collect()
        }
    }

    #[test]
    fn writes_to_a_key_are_serialized_and_reads_overlap() {
        let mut desk = Desk::default();
        desk.keys(&["a"], true);
        desk.keys(&["a"], false);
        desk.keys(&["a"], false);
        desk.keys(&["a"], true);
        desk.keys(&["b"], true);
        assert_eq!(desk.begun(), [0, 4]);
        assert_eq!(desk.end(0), [1, 2]);
        assert!(desk.end(1).is_empty());
        assert_eq!(desk.end(2), [3]);
    }

    #[test]
    fn responses_follow_command_order() {
        let mut desk = Desk::default();
        ["a", "b", "c"].iter().for_each(|key| desk.keys(&[key], true));
        desk.queue.answer(Answer::OK, Protocol::Three);
        desk.begun();
        desk.end(2);
        assert_eq!(desk.answers(), []);
        desk.end(0);
        assert_eq!(desk.answers(), [Answer::Integer(0)]);
        desk.end(1);
        assert_eq!(desk.answers(), [Answer::Integer(1), Answer::Integer(2), Answer::OK]);
        assert_eq!((desk.queue.weight(), desk.queue.bytes(), desk.queue.waiting), (0, 0, 0));
        assert!(desk.queue.is_empty());
    }

    #[test]
    fn command_on_all_keys_is_a_barrier() {
        let mut desk = Desk::default();
        desk.keys(&["a", "b"], true);
        desk.push(Touches::All);
        desk.push(Touches::Nothing);
        desk.keys(&["c"], false);
        assert_eq!(desk.begun(), [0, 2]);
        assert_eq!(desk.end(0), [1]);
        assert_eq!(desk.end(1), [3]);
        let many: Vec<String> = (0..=KEYS_MAX).map(|number| number.to_string()).collect();
        assert_eq!(Touches::keys(many.iter().map(|key| key.as_bytes()), false, &desk.hasher), Touches::All);
    }

    #[test]
    fn waiting_command_blocks_later_conflicting_commands() {
        let mut desk = Desk::default();
        desk.keys(&["a"], true);
        desk.keys(&["a", "b"], true);
        desk.keys(&["b"], false);
        assert_eq!(desk.begun(), [0]);
        assert_eq!(desk.end(0), [1]);
        assert_eq!(desk.end(1), [2]);
    }

    #[test]
    fn large_response_raises_projected_memory_use() {
        let mut desk = Desk::default();
        desk.push(Touches::Nothing);
        assert_eq!(desk.queue.foreseen_bytes(), 10);
        desk.queue.slots[0].state = State::Running(Box::pin(async { Answer::Bulk(vec![0; 1_000].into()) }));
        desk.begun();
        assert!(desk.queue.bytes() > 1_000 && desk.queue.foreseen_bytes() > 2_000);
    }
}
