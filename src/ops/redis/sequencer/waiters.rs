//! The blocked commands of one peer. Those of a key are served first in, first out; there is no order between peers.

use super::inbox::Unblock;
use super::memory::reply_room::NoRoom;
use super::request::{Program, Request};
use crate::broken::mutant;
use crate::message::key_name;
use crate::ops::Runtime;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::wait::{Awaited, Wait};
use crate::ops::redis::response::Response;
use crate::ops::redis::script::Detached;
use crate::ops::redis::table::command::Command;
use crate::serial::stream::StreamChange;
use crate::serial::{Dataset, Effect, KeyChange, Replay};
use bytes::Bytes;
use futures_util::future::select;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Ids rise in the order of arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct WaiterId(u64);

#[derive(Default)]
pub(super) struct Waiters {
    all: BTreeMap<WaiterId, Waiter>,
    by_key: BTreeMap<Bytes, BTreeMap<Awaited, BTreeSet<WaiterId>>>,
    by_deadline: BTreeSet<(Duration, WaiterId)>,
    /// The deadlines of those that the current batch has served.
    suspended: Vec<(Duration, WaiterId)>,
    /// The keys that have changed since their waiters last ran.
    changed: BTreeSet<Bytes>,
    /// For each XREAD that a committed record has satisfied, the state after that record. A later one may delete the entries.
    satisfied_reads: BTreeMap<WaiterId, Dataset>,
    /// The commands that have asked their connections for the memory of a reply.
    postponed: BTreeSet<WaiterId>,
    last_id: WaiterId,
}

struct Waiter {
    request: Request,
    keys: Vec<(Bytes, Awaited)>,
    /// The position in the journal at which the command began to wait.
    position: u64,
    /// In monotonic time.
    deadline: Option<Duration>,
}

impl Waiters {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn insert(&mut self, mut request: Request, Wait { timeout, awaited, resolved }: Wait, position: u64, now: Duration) {
        let Program::Command(args) = &mut request.program else { unreachable!("only a command on its own waits") };
        for (index, arg) in resolved {
            args[index] = arg;
        }

        let id = WaiterId(self.last_id.0 + 1);
        let names = Command::<Detached>::of(args).awaited_keys(args).map(|key| Bytes::copy_from_slice(key_name(key)));
        let keys = Vec::from_iter(names.zip(awaited.into_iter().cycle()));
        for (name, awaited) in &keys {
            self.by_key.entry(name.clone()).or_default().entry(awaited.clone()).or_default().insert(id);
        }

        let deadline = timeout.map(|timeout| now + timeout);
        self.by_deadline.extend(deadline.map(|deadline| (deadline, id)));
        self.all.insert(id, Waiter { request, keys, position, deadline });
        self.last_id = id;
    }

    /// Requires: it is waiting.
    pub fn remove(&mut self, id: WaiterId) -> Request {
        let waiter = self.all.remove(&id).expect("it is waiting");
        if let Some(deadline) = waiter.deadline {
            self.by_deadline.remove(&(deadline, id));
        }
        self.satisfied_reads.remove(&id);
        self.postponed.remove(&id);

        for (name, awaited) in &waiter.keys {
            let Some(queues) = self.by_key.get_mut(name) else { continue };
            let Some(ids) = queues.get_mut(awaited) else { continue };
            ids.remove(&id);
            if ids.is_empty() {
                queues.remove(awaited);
            }
            if queues.is_empty() {
                self.by_key.remove(name);
            }
        }
        waiter.request
    }

    /// The commands that wait for a key, in one queue for each condition.
    pub fn queues_of(&self, name: &[u8]) -> impl Iterator<Item = (&Awaited, impl Iterator<Item = (WaiterId, &Request)>)> {
        let queues = self.by_key.get(name).into_iter().flatten();
        queues.map(move |(awaited, ids)| (awaited, ids.iter().filter_map(move |id| Some((*id, self.request(*id)?)))))
    }

    /// The reads that can be answered from an earlier state, each with that state.
    pub fn satisfied_reads(&self) -> impl Iterator<Item = (WaiterId, &Request, &Dataset)> {
        self.satisfied_reads.iter().filter_map(|(id, dataset)| Some((*id, self.request(*id)?, dataset)))
    }

    /// The request of a command that is waiting.
    pub fn get(&self, id: WaiterId) -> &Request {
        &self.all[&id].request
    }

    /// A waiter's request, unless it waits for memory or is about to be dismissed.
    fn request(&self, id: WaiterId) -> Option<&Request> {
        Some(self.get(id)).filter(|request| request.may_wait() && !request.reply_room.is_awaited())
    }

    /// Makes a command wait for the memory of its reply, unless it has timed out meanwhile.
    pub fn postpone(&mut self, id: WaiterId, no_room: NoRoom) {
        let Some(waiter) = self.all.get(&id) else { return };
        waiter.request.reply_room.ask(no_room);
        self.postponed.insert(id);

        // A read that has its entries must not reply that there were none.
        if let Some(deadline) = waiter.deadline
            && self.satisfied_reads.contains_key(&id)
        {
            self.by_deadline.remove(&(deadline, id));
        }
    }

    /// Lets the postponed commands run that now have their memory. One whose data has gone meanwhile gives the memory back.
    pub fn resume_postponed(&mut self, dataset: &Dataset) {
        self.postponed.retain(|id| {
            let Waiter { request, keys, .. } = &self.all[id];
            let has_data = self.satisfied_reads.contains_key(id) || keys.iter().any(|(name, it)| it.holds(dataset, name));
            if !has_data {
                request.reply_room.give_back();
            } else if !request.reply_room.is_awaited() {
                self.changed.extend(keys.iter().map(|(name, _)| name.clone()));
            }
            request.reply_room.is_wanted()
        });
    }

    /// The keys that have changed since their waiters last ran.
    pub fn changed_keys(&self) -> &BTreeSet<Bytes> {
        &self.changed
    }

    /// Notes that the waiters of all other keys have had their turn.
    pub fn set_changed_keys(&mut self, unserved: BTreeSet<Bytes>) {
        self.changed = unserved;
    }

    /// The keys whose waiters an effect may satisfy.
    pub fn affected_by(&self, effect: &Effect) -> Vec<Bytes> {
        match effect {
            Effect::Flush => self.by_key.keys().cloned().collect(),
            // Each XREADGROUP has this effect as it begins to wait.
            Effect::Key(_, KeyChange::Stream(StreamChange::SetConsumer { .. })) => Vec::new(),
            _ => effect.keys().filter(|name| self.by_key.contains_key(*name)).cloned().collect(),
        }
    }

    /// Handles a committed record, given the copy that has just applied it.
    pub fn observe(&mut self, copy: &Replay, effects: &[Effect]) {
        for name in BTreeSet::from_iter(effects.iter().flat_map(|effect| self.affected_by(effect))) {
            self.note_satisfied_reads(copy, &name);
            self.changed.insert(name);
        }
    }

    fn note_satisfied_reads(&mut self, copy: &Replay, name: &Bytes) {
        mutant!(ReaderSkipsRecords, return);
        let dataset = &copy.dataset;
        if dataset.get(name).is_none_or(|item| item.has_expired(dataset.time_ms)) {
            return;
        }

        for (awaited, ids) in &self.by_key[name] {
            if matches!(awaited, Awaited::EntryAfter(_)) && awaited.holds(dataset, name) {
                // A copy that is loaded again passes through states from before the command.
                for id in ids.iter().filter(|id| self.all[*id].position <= copy.position()) {
                    self.satisfied_reads.entry(*id).or_insert_with(|| dataset.clone());
                }
            }
        }
    }

    /// The requests that may be able to proceed.
    pub fn ready(&self, dataset: &Dataset) -> impl Iterator<Item = &Request> {
        let queues = self.changed.iter().flat_map(move |name| self.queues_of(name).filter(move |(it, _)| it.holds(dataset, name)));
        let queued = queues.flat_map(|(_, queue)| queue).map(|(_, request)| request);
        queued.chain(self.satisfied_reads().map(|(_, request, _)| request))
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// The null reply needs no read: it was true when the command began to wait.
    pub fn time_out(&mut self, now: Duration) {
        while let Some(&(deadline, id)) = self.by_deadline.first()
            && deadline <= now
        {
            self.remove(id).respond(Response::NullArray);
        }
    }

    /// Awaits a call to the peer, and lets blocked commands time out meanwhile. Without a majority, the call takes seconds.
    pub async fn time_out_during<T>(&mut self, runtime: &impl Runtime, call: impl Future<Output = T>) -> T {
        with_timeouts(&RefCell::new(self), runtime, call).await
    }

    pub fn unblock(&mut self, Unblock { sender, reply, done }: Unblock) {
        let found = self.all.iter().find(|(_, waiter)| Arc::ptr_eq(&waiter.request.sender, &sender)).map(|(id, _)| *id);
        if let Some(id) = found {
            self.remove(id).respond(reply);
        }
        // The caller may have stopped waiting.
        _ = done.send(found.is_some());
    }

    /// Keeps these from timing out while their batch may yet commit.
    pub fn suspend_timeouts(&mut self, served: impl Iterator<Item = WaiterId>) {
        mutant!(ServedWaiterTimesOut, return);
        for entry in served.filter_map(|id| Some((self.all[&id].deadline?, id))) {
            self.by_deadline.remove(&entry);
            self.suspended.push(entry);
        }
    }

    pub fn resume_timeouts(&mut self) {
        self.by_deadline.extend(self.suspended.drain(..).filter(|(_, id)| self.all.contains_key(id)));
    }

    /// Ends the commands whose connections are closing, as far as `may_end` allows.
    pub fn dismiss_closing(&mut self, may_end: impl Fn(&WaiterId) -> bool) {
        for id in
            Vec::from_iter(self.all.iter().filter(|(id, waiter)| may_end(id) && !waiter.request.may_wait()).map(|(id, _)| *id))
        {
            self.remove(id).respond(ErrorCode::Unavailable.reply("the connection is closing, so the command no longer waits"));
        }
    }
}

/// Like [`Waiters::time_out_during`], for a call that itself uses the waiters.
pub(super) async fn with_timeouts<T>(waiters: &RefCell<&mut Waiters>, runtime: &impl Runtime, call: impl Future<Output = T>) -> T {
    let next_deadline = || waiters.borrow().next_deadline();
    let timeouts = async {
        while let Some(deadline) = next_deadline() {
            runtime.sleep(deadline.saturating_sub(runtime.monotonic())).await;
            waiters.borrow_mut().time_out(runtime.monotonic());
        }
        pending().await
    };
    select(pin!(call), pin!(timeouts)).await.factor_first().0
}
