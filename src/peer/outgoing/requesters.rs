//! The clients that wait for the writes in flight.

use super::UpdateId;
use crate::abandonment::SharedRequester;
use crate::message::{Failure, FailureKind};
use crate::peer::{Effect, Origin};
use slotmap::SecondaryMap;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(in crate::peer) struct Requesters {
    calls: BTreeMap<Origin, SharedRequester>,
    /// The call of each update. An entry stays until a later update takes its slot.
    updates: SecondaryMap<UpdateId, Origin>,
}

impl Requesters {
    #[inline]
    pub fn insert(&mut self, call: Origin, requester: SharedRequester) {
        self.calls.insert(call, requester);
    }

    pub fn remove(&mut self, call: Origin) -> Option<SharedRequester> {
        self.calls.remove(&call)
    }

    #[inline]
    pub fn add_update(&mut self, id: UpdateId, call: Origin) {
        self.updates.insert(id, call);
    }

    #[inline]
    pub fn remove_answered(&mut self, outbox: &[Effect]) {
        if self.calls.is_empty() {
            return;
        }

        for effect in outbox {
            if let Effect::Respond { to, .. } = effect {
                self.calls.remove(to);
            }
        }
    }

    #[inline]
    pub fn is_abandoned(&self, call: Origin) -> bool {
        self.calls.get(&call).is_some_and(|requester| requester.has_given_up())
    }

    #[inline]
    pub fn is_update_abandoned(&self, id: UpdateId) -> bool {
        self.updates.get(id).is_some_and(|call| self.is_abandoned(*call))
    }
}

/// The end of a write that its client has given up. Only a client that has closed just its sending side sees it.
#[cold]
pub(in crate::peer) fn abandoned() -> Failure {
    let message = "the write was held up, and its client has closed the connection meanwhile; nothing was written";
    Failure::new(FailureKind::Unavailable, message)
}
