//! Ties writes to the connection whose client waits for them.
//!
//! One task serves a connection and makes all its calls, through whatever client and layer. So the task carries the requester, and
//! the port attaches it to each write.

use super::LocalClient;
use super::task::spawn_boxed;
use crate::abandonment::{ConnectionWatch, Interruptions, SharedRequester};
use crate::transport::Writer;
use std::collections::VecDeque;
use std::sync::Arc;

tokio::task_local! {
    static REQUESTER: SharedRequester;
}

/// The requesters of the writes in a batch of calls, in the order of the calls. `Id` identifies a call.
#[derive(Debug)]
pub(super) struct BatchRequesters<Id>(VecDeque<(Id, SharedRequester)>);

impl<Id> Default for BatchRequesters<Id> {
    fn default() -> BatchRequesters<Id> {
        BatchRequesters(VecDeque::new())
    }
}

impl<Id: PartialEq> BatchRequesters<Id> {
    #[inline]
    pub(super) fn push(&mut self, call: Id, requester: Option<SharedRequester>) {
        self.0.extend(requester.map(|requester| (call, requester)));
    }

    /// Requires: it has been called for each earlier call of the batch.
    #[inline]
    pub(super) fn take(&mut self, call: Id) -> Option<SharedRequester> {
        self.0.pop_front_if(|(id, _)| *id == call).map(|(_, requester)| requester)
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Runs a future whose writes do not begin once this requester has given them up.
pub(crate) fn on_behalf_of<F: Future>(requester: SharedRequester, future: F) -> impl Future<Output = F::Output> {
    REQUESTER.scope(requester, future)
}

/// Spawns the rest of a request, whose writes still belong to its connection.
pub(crate) fn spawn_for_requester(future: impl Future<Output = ()> + 'static) {
    match current_requester() {
        Some(requester) => spawn_boxed(on_behalf_of(requester, future)),
        None => spawn_boxed(future),
    };
}

/// The requester of the running future; `None` for the peer's own work.
#[inline]
pub(super) fn current_requester() -> Option<SharedRequester> {
    REQUESTER.try_with(Arc::clone).ok()
}

pub(super) fn watch_connection(interruptions: Arc<Interruptions>, socket: &Writer) -> Arc<ConnectionWatch> {
    let probe = socket.close_probe();
    ConnectionWatch::new(interruptions, move || probe.is_closed())
}

impl LocalClient {
    /// The requester for a connection that has just been accepted.
    pub(crate) fn watch_connection(&self, socket: &Writer) -> Arc<ConnectionWatch> {
        watch_connection(self.objects().lifecycle.pauses().interruptions.clone(), socket)
    }

    /// Records any pause that has just ended. The calling thread may be the first to run after it.
    #[inline]
    pub(crate) fn detect_pause(&self) {
        self.objects().lifecycle.pauses().observe();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;
    use tokio::task::LocalSet;

    #[tokio::test]
    async fn the_spawned_rest_of_a_request_is_given_up_with_its_connection() {
        let interruptions = Arc::new(Interruptions::new(0));
        let closed = ConnectionWatch::new(interruptions.clone(), || true);
        interruptions.record_pause(0, 1_000);

        let (sender, receiver) = oneshot::channel();
        let rest = async { sender.send(current_requester().is_some_and(|requester| requester.has_given_up())).unwrap() };
        let request = async {
            spawn_for_requester(rest);
            receiver.await
        };
        assert_eq!(LocalSet::new().run_until(on_behalf_of(closed, request)).await, Ok(true));
    }
}
