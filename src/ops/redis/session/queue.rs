//! A connection's in-flight commands, which run concurrently but respond in order. `key_access` decides which must wait.
//!
//! Consecutive reads or updates that wait for nothing form a *run*, which has one slot, one future and one call to the backend.
//! If it comes upon large values, it is split, and each of those is read alone.

use super::key_access::{KeyAccess, Usage};
use super::plain::{Plain, Run, Runner};
use super::turn::Turn;
use crate::broken::mutant;
use crate::limits::{RESP_IN_FLIGHT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::ops::redis::response::{CommandFuture, Response};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

struct Slot<T> {
    access: KeyAccess,
    state: State,
    tag: T,
    /// The size of its commands, and then of its responses.
    bytes: usize,
    /// Present if the slot holds a run.
    runner: Option<Rc<dyn Runner>>,
}

enum State {
    /// A run that starts at the next poll.
    Gathering(Run),
    /// Blocked by an earlier command.
    Waiting(CommandFuture),
    Running(CommandFuture),
    /// The responses that have not been taken, last first.
    Done(SmallVec<Response, 1>),
}

impl<T> Slot<T> {
    /// The slot for one response of a run of reads.
    fn of_run(response: Response, tag: T, runner: &Rc<dyn Runner>) -> Slot<T> {
        let bytes = response.memory_bytes();
        let Response::Unread(key, read_as) = response else {
            return Slot { access: KeyAccess::Nothing, state: State::Done([response].into()), tag, bytes, runner: None };
        };

        let access = KeyAccess::keys([&key[..]].into_iter(), Usage::Read);
        let state = State::Gathering(Run::Gets(vec![key], read_as));
        Slot { access, state, tag, bytes, runner: Some(runner.clone()) }
    }

    /// The number of its responses that have yet to be taken.
    #[inline]
    fn responses(&self) -> usize {
        match &self.state {
            State::Done(responses) => responses.len(),
            _ if self.runner.is_some() => self.access.weight(),
            _ => 1,
        }
    }

    fn blocks(&self, access: &KeyAccess) -> bool {
        mutant!(PipelineUnordered, return false);
        match self.state {
            State::Done(_) => false,
            State::Waiting(_) if matches!(access, KeyAccess::Serial(_)) => true,
            _ => self.access.conflicts_with(access),
        }
    }
}

/// In-flight commands, oldest first. Each has a tag, which is returned with its response.
pub struct Queue<T> {
    slots: VecDeque<Slot<T>>,
    commands: usize,
    weight: usize,
    waiting: usize,
    /// The number of writes and barriers. Without any, a read need not be compared with the others.
    writers: usize,
    /// The number of responses that contain objects.
    with_objects: usize,
    /// Total size of queued commands and responses.
    bytes: usize,
    /// A decaying maximum of recent response sizes, in bytes. It starts high, or a new connection could read 128 large values.
    response_bytes_estimate: usize,
    /// True from the end of a run that has left keys unread until it is split.
    has_unread: bool,
    /// True if a command that nothing blocks still waits, because the responses take too much memory.
    lacks_room: bool,
    /// True once responses are discarded.
    is_abandoned: bool,
    turn: Arc<Turn>,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue {
            slots: VecDeque::new(),
            commands: 0,
            weight: 0,
            waiting: 0,
            writers: 0,
            with_objects: 0,
            bytes: 0,
            response_bytes_estimate: VALUE_BYTES_MAX,
            has_unread: false,
            lacks_room: false,
            is_abandoned: false,
            turn: Arc::default(),
        }
    }
}

impl<T: Clone> Queue<T> {
    /// A queue for the parts of one command. `outer` describes that command, and is told whether the part that is polled writes.
    pub(super) fn within(outer: Arc<Turn>) -> Queue<T> {
        Queue { turn: Arc::new(Turn::within(outer)), ..Queue::default() }
    }

    /// The number of keys in queued commands, including completed ones. A command without keys counts as one.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    /// Describes the command that is being polled.
    pub(crate) fn turn(&self) -> Arc<Turn> {
        self.turn.clone()
    }

    /// The number of responses that have yet to be taken.
    pub fn unanswered(&self) -> usize {
        self.commands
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
        self.slots.iter().flat_map(|slot| if let State::Done(responses) = &slot.state { &responses[..] } else { &[] })
    }

    /// Projected memory use in bytes, based on recent response sizes.
    pub(crate) fn projected_bytes(&self) -> usize {
        self.bytes + self.commands * self.response_bytes_estimate
    }

    /// Queues an immediate response.
    pub fn push_response(&mut self, response: Response, tag: T) {
        let bytes = response.memory_bytes();
        self.with_objects += usize::from(response.has_object());
        self.push_slot(Slot { access: KeyAccess::Nothing, state: State::Done([response].into()), tag, bytes, runner: None });
    }

    /// Queues a command of size `bytes`. It starts on the first poll at which no earlier command blocks it.
    pub fn push(&mut self, future: CommandFuture, access: KeyAccess, tag: T, bytes: usize) {
        self.writers += usize::from(access.may_block());
        let may_start = self.follows_running_serial(&access) || !self.is_blocked(&access);
        let state = if may_start { State::Running(future) } else { State::Waiting(future) };
        self.push_slot(Slot { access, state, tag, bytes, runner: None });
    }

    /// Like [`Queue::push`], for a plain command. A command that joins a run gets the run's `runner` and `tag`.
    #[inline]
    pub fn push_plain(&mut self, mut command: Plain, runner: Rc<dyn Runner>, tag: T, bytes: usize) {
        let access = KeyAccess::keys([&command.key()[..]].into_iter(), command.usage());
        let writes = access.writes();
        // Count a write before the check, which would otherwise skip the reads that it must wait for.
        self.writers += usize::from(writes);

        let is_blocked = self.is_blocked(&access);
        if !is_blocked
            && let Some(Slot { state: State::Gathering(run), access: run_access, bytes: run_bytes, .. }) = self.slots.back_mut()
            && run_access.has_room_for(&access)
        {
            let Err(other_kind) = run.push(command) else {
                run_access.extend(&access);
                *run_bytes += bytes;

                // A run counts as one writer.
                self.writers -= usize::from(writes);
                self.commands += 1;
                self.weight += 1;
                self.bytes += bytes;
                return;
            };
            command = other_kind;
        }

        let run = Run::of(command);
        let state = if is_blocked { State::Waiting(runner.clone().start(run)) } else { State::Gathering(run) };
        self.push_slot(Slot { access, state, tag, bytes, runner: Some(runner) });
    }

    /// True if the last command runs in the same serial database. Whatever could block the next would have blocked that one.
    fn follows_running_serial(&self, access: &KeyAccess) -> bool {
        matches!(access, KeyAccess::Serial(_))
            && self.slots.back().is_some_and(|last| matches!(last.state, State::Running(_)) && last.access == *access)
    }

    #[inline]
    fn is_blocked(&self, access: &KeyAccess) -> bool {
        self.writers > 0 && self.slots.iter().any(|slot| slot.blocks(access))
    }

    #[inline]
    fn push_slot(&mut self, slot: Slot<T>) {
        self.commands += 1;
        self.waiting += usize::from(matches!(slot.state, State::Waiting(_)));
        self.bytes += slot.bytes;
        self.weight += slot.access.weight();
        self.slots.push_back(slot);
    }

    /// Removes and returns the oldest command's response, if it is ready.
    #[inline]
    pub fn take(&mut self) -> Option<(Response, T)> {
        let Some(Slot { state: State::Done(responses), access, tag, bytes, .. }) = self.slots.front_mut() else { return None };
        let response = responses.pop()?;
        let tag = tag.clone();

        let freed = if responses.is_empty() { *bytes } else { response.memory_bytes() };
        *bytes -= freed;
        if responses.is_empty() {
            self.weight -= access.weight();
            self.writers -= usize::from(access.may_block());
            self.slots.pop_front();
        }

        self.commands -= 1;
        self.bytes -= freed;
        self.with_objects -= usize::from(self.with_objects > 0 && response.has_object());
        Some((response, tag))
    }

    /// Ends the runs of reads that have begun, for a client that can no longer receive. Their responses are null.
    pub(crate) fn skip_reads(&mut self) {
        for slot in self.slots.iter_mut().filter(|slot| slot.runner.is_some() && !slot.access.writes()) {
            if matches!(slot.state, State::Gathering(_) | State::Running(_)) {
                let responses = Response::Array((0..slot.responses()).map(|_| Response::Null).collect());
                slot.state = State::Running(Box::pin(std::future::ready(Ok(responses))));
            }
        }
    }

    /// Drops all responses, and all commands except running writes, which may hold locks and run the commands of other clients.
    pub(crate) fn abandon(&mut self) {
        let mut kept = Queue { is_abandoned: true, turn: self.turn(), ..Queue::default() };
        let is_running = |slot: &Slot<T>| matches!(slot.state, State::Running(_) | State::Gathering(..));
        for slot in self.slots.drain(..).filter(|slot| is_running(slot) && slot.access.writes()) {
            kept.writers += usize::from(slot.access.may_block());
            kept.push_slot(slot);
        }
        *self = kept;
    }

    /// Polls the running commands. Ready when the oldest has completed or, after [`Queue::abandon`], when none is left.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // The responses that have been taken since the last poll may have made room.
        if self.lacks_room {
            self.start_unblocked();
        }
        while self.poll_each(context) && (self.split_runs() | self.start_unblocked()) {}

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
        let mut responses_so_far = 0;
        for slot in &mut self.slots {
            let ahead = responses_so_far;
            responses_so_far += slot.responses();

            if let (State::Gathering(run), Some(runner)) = (&mut slot.state, &slot.runner) {
                let run = std::mem::replace(run, Run::Updates(Vec::new()));
                slot.state = State::Running(runner.clone().start(run));
            }

            let State::Running(future) = &mut slot.state else { continue };
            self.turn.begin(ahead, slot.access.writes());
            let Poll::Ready(Ok(response) | Err(response)) = future.as_mut().poll(context) else { continue };

            let mut responses: SmallVec<Response, 1> = match response {
                Response::Array(responses) if slot.runner.is_some() => SmallVec::from_vec(responses),
                response => [response].into(),
            };
            responses.reverse();

            self.bytes -= std::mem::take(&mut slot.bytes);
            for response in responses.iter().rev() {
                let bytes = response.memory_bytes();
                self.response_bytes_estimate = bytes.max(self.response_bytes_estimate - self.response_bytes_estimate / 8);
                self.bytes += bytes;
                slot.bytes += bytes;
                self.with_objects += usize::from(response.has_object());
                self.has_unread |= matches!(response, Response::Unread(..));
            }

            slot.state = State::Done(responses);
            completed = true;
            if self.is_abandoned {
                // Nobody takes the responses, so the next command must not wait for that.
                responses_so_far = ahead;
            }
        }
        completed
    }

    /// Gives each command of a run that has left keys unread a slot of its own. Returns true if there was such a run.
    fn split_runs(&mut self) -> bool {
        if !std::mem::take(&mut self.has_unread) {
            return false;
        }

        let is_unread = |response: &Response| matches!(response, Response::Unread(..));
        for slot in std::mem::take(&mut self.slots) {
            match slot {
                Slot { state: State::Done(responses), access, tag, runner: Some(runner), .. }
                    if responses.iter().any(is_unread) =>
                {
                    self.weight -= access.weight();
                    self.weight += responses.len();
                    self.slots.extend(responses.into_iter().rev().map(|response| Slot::of_run(response, tag.clone(), &runner)));
                }
                slot => self.slots.push_back(slot),
            }
        }
        true
    }

    /// The size of the responses that have not been taken.
    fn response_bytes(&self) -> usize {
        self.slots.iter().filter(|slot| matches!(slot.state, State::Done(_))).map(|slot| slot.bytes).sum()
    }

    /// Starts the commands that are no longer blocked. Returns true if there were any.
    fn start_unblocked(&mut self) -> bool {
        self.lacks_room = false;
        if self.waiting == 0 {
            return false;
        }

        let before = self.waiting;
        for index in 0..self.slots.len() {
            let slot = &self.slots[index];
            if !matches!(slot.state, State::Waiting(_)) || self.slots.range(..index).any(|earlier| earlier.blocks(&slot.access)) {
                continue;
            }
            if index > 0 && self.bytes >= RESP_IN_FLIGHT_BYTES_MAX && self.response_bytes() >= RESP_IN_FLIGHT_BYTES_MAX {
                self.lacks_room = true;
                break;
            }

            let slot = &mut self.slots[index];
            // `Done` is only a placeholder while the future is moved out.
            if let State::Waiting(future) = std::mem::replace(&mut slot.state, State::Done(SmallVec::new())) {
                slot.state = State::Running(future);
                self.waiting -= 1;
            }
        }
        self.waiting < before
    }
}

#[cfg(test)]
mod tests;
