//! The change feed: schedules the requests that this peer coordinates, and answers the questions of other coordinators.
//!
//! A request is not in the table of operations, so one that waits holds up neither a ring change nor a shutdown.

mod admit;
mod call;
mod delivery;

use super::env::Cx;
use super::outgoing::{FeedId, FeedRead};
use super::replica::Replica;
use super::request::Requests;
use super::{Effect, Now, Origin, PeerMessage, Response};
use crate::broken::mutant;
use crate::coordinator::feed::CursorKey;
use crate::message::changes::{ChangesRequest, ChangesResult, FeedMessage, Subject};
use crate::message::{Failure, FailureKind, Lsn, OperationId};
use crate::ring::MemberId;
use call::{Ending, FeedCall, Stage};
use std::collections::{BTreeMap, BTreeSet};

/// The calls that compare or read at a time. It bounds their memory, and the step after a change that wakes thousands.
const RUNNING_MAX: usize = 16;
/// A smaller peer runs one call for this much of its memory (bytes).
const MEMORY_PER_RUNNING: usize = 32 << 20;
/// The calls that are not running take up to 1/n of the memory.
const MEMORY_SHARE: usize = 32;
/// When that is used up, the calls whose clients have left end. Each check is a system call, so this many are made per millisecond.
const CLIENT_CHECKS_PER_MS: u64 = 100;
/// After those, a call that has waited for this long ends early. Its client may have cancelled it.
const DISPLACEABLE_MS: u64 = 5_000;
/// The interval at which idle change logs are looked for.
const LOG_CHECK_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct Feeds {
    /// Oldest first.
    calls: BTreeMap<FeedId, Box<FeedCall>>,
    last_id: FeedId,
    by_subject: BTreeSet<(Subject, FeedId)>,
    /// The calls by their stages. [`Feeds::remove`] and [`Feeds::insert`] keep these in step.
    queued: BTreeSet<FeedId>,
    delivering: BTreeSet<FeedId>,
    comparing: BTreeMap<OperationId, FeedId>,
    timers: BTreeSet<(u64, FeedId)>,
    bytes: usize,
    next_client_check_ms: u64,
    /// How many calls may run.
    running_max: usize,
    /// Present while the store may have change logs.
    log_check_ms: Option<u64>,
    is_draining: bool,
}

/// The components that a call uses.
pub(super) struct Services<'a> {
    pub replica: &'a mut Replica,
    pub requests: &'a mut Requests,
}

impl Services<'_> {
    fn cursor_key(&self) -> CursorKey {
        CursorKey::new(self.replica.store().hash_key())
    }
}

impl Feeds {
    pub fn on_call(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>, from: Origin, request: ChangesRequest) {
        self.running_max = (services.replica.store().memory().bytes_max / MEMORY_PER_RUNNING).clamp(2, RUNNING_MAX);
        self.last_id.0 += 1;
        let requester = cx.outgoing.requesters.remove(from);
        let call = Box::new(FeedCall::new(self.last_id, from, requester, request, cx.now.monotonic_ms));
        match admit::check_request(&call.request).and_then(|()| self.make_room(cx, services)) {
            Ok(()) => {
                self.by_subject.insert((call.request.subject.clone(), call.id));
                self.insert(call);
            }
            Err(failure) => respond(cx, from, Err(failure)),
        }
    }

    fn make_room(&mut self, cx: &mut Cx<'_>, services: &Services<'_>) -> Result<(), Failure> {
        if self.is_draining {
            let message = format!("{} is stopping; use another peer", cx.cluster.config().name);
            return Err(Failure::new(FailureKind::Unavailable, message));
        }

        let bytes_max = services.replica.store().memory().bytes_max / MEMORY_SHARE;
        if self.bytes >= bytes_max && cx.now.monotonic_ms >= self.next_client_check_ms {
            self.next_client_check_ms = cx.now.monotonic_ms + self.calls.len() as u64 / CLIENT_CHECKS_PER_MS;
            let left = self.calls.values().filter(|call| call.requester.as_ref().is_some_and(|client| client.has_left()));
            for id in Vec::from_iter(left.map(|call| call.id)) {
                self.update(cx, id, |call, cx| call.end_early(cx));
            }
        }

        while self.bytes >= bytes_max {
            let old = self.calls.values().take_while(|call| call.arrived_ms + DISPLACEABLE_MS <= cx.now.monotonic_ms);
            let Some(oldest) = old.filter(|call| matches!(call.stage, Stage::Waiting)).map(|call| call.id).next() else {
                let message = format!("{} has no memory for further requests for changes; try again", cx.cluster.config().name);
                return Err(Failure::new(FailureKind::Overloaded, message));
            };
            self.update(cx, oldest, |call, cx| call.end_early(cx));
        }
        Ok(())
    }

    pub fn on_message(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>, from: MemberId, message: FeedMessage) {
        match message {
            FeedMessage::Question(question) => {
                let is_served = |partition| cx.cluster.is_writer(partition);
                let mut answer = services.replica.store_mut().answer_question(&question, from, cx.now.monotonic_ms, is_served);
                if !cx.cluster.topology().is_some_and(|topology| topology.config().has_bookmarks()) {
                    for view in answer.partitions.iter_mut().filter_map(|(_, view)| view.as_mut()) {
                        view.difference.take_if(|difference| difference.bookmark.is_some());
                    }
                }
                self.log_check_ms.get_or_insert(cx.now.monotonic_ms + LOG_CHECK_MS);
                send(cx, from, FeedMessage::Answer(answer));
            }
            FeedMessage::Answer(answer) => {
                if let Some(id) = self.comparing.get(&answer.operation) {
                    self.update(cx, *id, |call, cx| call.on_answer(cx, services, from, answer));
                }
            }
            FeedMessage::Notice(subject) => {
                let range = (subject.clone(), FeedId(0))..=(subject, FeedId(u64::MAX));
                self.notify(self.by_subject.range(range).map(|(_, id)| *id).collect());
            }
        }
    }

    /// Compares all cursors again after a change of the links or the ring. An owner may be new, or have lost its logs.
    pub fn on_owners_changed(&mut self) {
        mutant!(WaitIgnoresNewOwners, return);
        self.notify(self.calls.keys().copied().collect());
    }

    /// Ends all calls in the next batch, and refuses further ones.
    pub fn on_drain(&mut self) {
        self.is_draining = true;
    }

    /// The memory of all calls, with the pages that they are reading (bytes).
    pub fn bytes(&self) -> usize {
        let page_bytes = |id| if let Stage::Delivering(delivery) = &self.calls[id].stage { delivery.bytes() } else { 0 };
        self.bytes + self.delivering.iter().map(page_bytes).sum::<usize>()
    }

    /// True if [`Feeds::finish_batch`] has work, apart from results of reads and changes of keys.
    #[inline]
    pub fn is_due(&self, now: Now) -> bool {
        self.next_wake(now).is_some_and(|due_ms| due_ms <= now.monotonic_ms)
    }

    #[inline]
    pub fn next_wake(&self, now: Now) -> Option<u64> {
        if self.calls.is_empty() {
            return self.log_check_ms;
        }
        let next_run = (self.is_draining || self.next_to_run().is_some()).then_some(now.monotonic_ms);
        [next_run, self.timers.first().map(|(due_ms, _)| *due_ms), self.log_check_ms].into_iter().flatten().min()
    }

    /// Takes one step of each call that can.
    pub fn finish_batch(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>) {
        self.tend_logs(cx, services);
        while self.is_draining
            && let Some(id) = self.calls.keys().next()
        {
            self.update(cx, *id, |call, cx| call.end_early(cx));
        }

        for FeedRead { feed, value } in std::mem::take(&mut cx.outgoing.feed_reads) {
            if let Some(Stage::Delivering(delivery)) = self.calls.get_mut(&feed).map(|call| &mut call.stage) {
                delivery.on_read(cx.cluster, value);
            }
        }
        for id in self.delivering.clone() {
            self.update(cx, id, |call, cx| call.deliver(cx, services));
        }

        while let Some((_, id)) = self.timers.first().filter(|(due_ms, _)| *due_ms <= cx.now.monotonic_ms) {
            self.update(cx, *id, |call, cx| call.on_timer(cx, services));
        }
        for _ in 0..RUNNING_MAX {
            let Some(id) = self.next_to_run() else { break };
            self.update(cx, id, |call, cx| call.run(cx, services));
        }
    }

    fn tend_logs(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>) {
        let logs = services.replica.store_mut().change_logs_mut();
        for (subject, members) in logs.take_notices() {
            for member in members {
                if member == cx.cluster.me() {
                    self.on_message(cx, services, member, FeedMessage::Notice(subject.clone()));
                } else {
                    send(cx, member, FeedMessage::Notice(subject.clone()));
                }
            }
        }

        if self.log_check_ms.is_some_and(|due_ms| due_ms <= cx.now.monotonic_ms) {
            let logs = services.replica.store_mut().change_logs_mut();
            logs.drop_idle(cx.now.monotonic_ms);
            self.log_check_ms = (logs.bytes() > 0).then_some(cx.now.monotonic_ms + LOG_CHECK_MS);
        }
    }

    fn next_to_run(&self) -> Option<FeedId> {
        self.queued.first().copied().filter(|_| self.delivering.len() + self.comparing.len() < self.running_max)
    }

    fn notify(&mut self, ids: Vec<FeedId>) {
        for id in ids {
            let Some(mut call) = self.remove(id) else { continue };
            call.on_notice();
            self.insert(call);
        }
    }

    /// Lets a call handle an event, and responds if that has ended it.
    fn update(&mut self, cx: &mut Cx<'_>, id: FeedId, handle: impl FnOnce(&mut FeedCall, &mut Cx<'_>) -> Ending) {
        let Some(mut call) = self.remove(id) else { return };
        match handle(&mut call, cx) {
            None => self.insert(call),
            Some(result) => {
                self.by_subject.remove(&(call.request.subject, id));
                respond(cx, call.from, result);
            }
        }
    }

    fn remove(&mut self, id: FeedId) -> Option<Box<FeedCall>> {
        let call = self.calls.remove(&id)?;
        self.queued.remove(&id);
        self.delivering.remove(&id);
        if let Stage::Comparing(comparing) = &call.stage {
            self.comparing.remove(&comparing.operation);
        }
        if let Some(timer_ms) = call.timer_ms() {
            self.timers.remove(&(timer_ms, id));
        }
        self.bytes -= call.bytes();
        Some(call)
    }

    fn insert(&mut self, call: Box<FeedCall>) {
        match &call.stage {
            Stage::Queued { .. } => _ = self.queued.insert(call.id),
            Stage::Delivering(_) => _ = self.delivering.insert(call.id),
            Stage::Comparing(comparing) => _ = self.comparing.insert(comparing.operation, call.id),
            Stage::Paused { .. } | Stage::Waiting => {}
        }
        self.timers.extend(call.timer_ms().map(|timer_ms| (timer_ms, call.id)));
        self.bytes += call.bytes();
        self.calls.insert(call.id, call);
    }
}

fn send(cx: &mut Cx<'_>, to: MemberId, message: FeedMessage) {
    let message = PeerMessage::Feed(Box::new(message));
    if to == cx.cluster.me() {
        cx.outgoing.loopback.push_back(message);
    } else {
        cx.outbox.push(Effect::send(to, message, Lsn(0)));
    }
}

fn respond(cx: &mut Cx<'_>, to: Origin, result: ChangesResult) {
    cx.outbox.push(Effect::Respond { to, response: Response::Changes(Box::new(result)), after: Lsn(0) });
}
