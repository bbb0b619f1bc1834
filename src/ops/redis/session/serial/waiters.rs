//! The blocked commands of one peer. Those of a key are served first in, first out; there is no order between peers.

use super::request::{Program, Request};
use crate::broken::mutant;
use crate::message::key_name;
use crate::ops::Runtime;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::workspace::Wait;
use crate::ops::redis::response::Response;
use crate::ops::redis::session::command::Command;
use crate::ops::redis::session::script::Detached;
use crate::serial::{Dataset, Effect, Value};
use bytes::Bytes;
use futures_util::future::select;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

/// Ids rise in the order of arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct WaiterId(u64);

#[derive(Default)]
pub(super) struct Waiters {
    all: BTreeMap<WaiterId, Waiter>,
    by_key: BTreeMap<Bytes, BTreeSet<WaiterId>>,
    by_deadline: BTreeSet<(Duration, WaiterId)>,
    /// The deadlines of those that the current batch has served.
    suspended: Vec<(Duration, WaiterId)>,
    /// The keys that have changed since their waiters last ran.
    pub changed: BTreeSet<Bytes>,
    last_id: WaiterId,
}

pub(super) struct Waiter {
    pub request: Request,
    names: Vec<Bytes>,
    /// In monotonic time.
    deadline: Option<Duration>,
    is_ready: fn(Option<&Value>) -> bool,
}

impl Waiter {
    /// True if it is worth running again after this key has changed.
    pub fn may_proceed(&self, dataset: &Dataset, name: &[u8]) -> bool {
        (self.is_ready)(dataset.get(name).map(|item| &item.value)) && self.request.may_wait()
    }
}

impl Waiters {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn insert(&mut self, mut request: Request, Wait { timeout, is_ready, resolved }: Wait, now: Duration) {
        let Program::Command(args) = &mut request.program else { unreachable!("only a command on its own waits") };
        for (index, arg) in resolved {
            args[index] = arg;
        }

        let id = WaiterId(self.last_id.0 + 1);
        let names =
            Vec::from_iter(Command::<Detached>::of(args).awaited_keys(args).map(|key| Bytes::copy_from_slice(key_name(key))));
        for name in &names {
            self.by_key.entry(name.clone()).or_default().insert(id);
        }

        let deadline = timeout.map(|timeout| now + timeout);
        self.by_deadline.extend(deadline.map(|deadline| (deadline, id)));
        self.all.insert(id, Waiter { request, names, deadline, is_ready });
        self.last_id = id;
    }

    /// Requires: it is waiting.
    pub fn remove(&mut self, id: WaiterId) -> Request {
        let waiter = self.all.remove(&id).expect("it is waiting");
        if let Some(deadline) = waiter.deadline {
            self.by_deadline.remove(&(deadline, id));
        }

        for name in &waiter.names {
            let Some(ids) = self.by_key.get_mut(name) else { continue };
            ids.remove(&id);
            if ids.is_empty() {
                self.by_key.remove(name);
            }
        }
        waiter.request
    }

    pub fn of_key(&self, name: &[u8]) -> impl Iterator<Item = (WaiterId, &Waiter)> {
        self.by_key.get(name).into_iter().flatten().map(|id| (*id, &self.all[id]))
    }

    /// The keys with waiters that an effect changes.
    pub fn affected_by(&self, effect: &Effect) -> Vec<Bytes> {
        match effect {
            Effect::Flush => self.by_key.keys().cloned().collect(),
            _ => effect.keys().filter(|name| self.by_key.contains_key(*name)).cloned().collect(),
        }
    }

    /// Handles a committed effect.
    pub fn observe(&mut self, effect: &Effect) {
        self.changed.extend(self.affected_by(effect));
    }

    /// The requests that may be able to proceed.
    pub fn ready(&self, dataset: &Dataset) -> impl Iterator<Item = &Request> {
        let waiters =
            self.changed.iter().flat_map(move |name| self.of_key(name).filter(move |(_, it)| it.may_proceed(dataset, name)));
        waiters.map(|(_, waiter)| &waiter.request)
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

    pub fn dismiss_closing(&mut self) {
        for id in Vec::from_iter(self.all.iter().filter(|(_, waiter)| !waiter.request.may_wait()).map(|(id, _)| *id)) {
            self.remove(id).respond(ErrorCode::Unavailable.reply("the connection is closing, so the command no longer waits"));
        }
    }
}

/// Awaits a call to the peer, and lets blocked commands time out meanwhile. Without a majority, the call takes seconds.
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
