//! Tells frontends and streams when to end their connections.

use tokio::sync::watch;

#[derive(Clone, Copy, Default, Debug)]
struct State {
    /// Whether shutdown has begun.
    stopping: bool,
    /// Number of times the peer has dropped all connections.
    disconnects: u64,
}

/// The driver's side.
#[derive(Default)]
pub(super) struct Lifecycle(watch::Sender<State>);

/// An observer of a [`Lifecycle`].
#[derive(Clone, Debug)]
pub(super) struct LifecycleWatch(watch::Receiver<State>);

impl Lifecycle {
    pub(super) fn watch(&self) -> LifecycleWatch {
        LifecycleWatch(self.0.subscribe())
    }

    pub(super) fn stop(&self) {
        self.0.send_modify(|state| state.stopping = true);
    }

    pub(super) fn disconnect(&self) {
        self.0.send_modify(|state| state.disconnects += 1);
    }
}

impl LifecycleWatch {
    pub(super) async fn stopping(&self) {
        // A closed channel also means that the peer has stopped.
        let _ = self.0.clone().wait_for(|state| state.stopping).await;
    }

    /// Completes at the first disconnect after this call.
    pub(super) fn disconnected(&self) -> impl Future<Output = ()> + use<> {
        let (mut receiver, before) = (self.0.clone(), self.0.borrow().disconnects);
        async move {
            let _ = receiver.wait_for(|state| state.disconnects > before).await;
        }
    }
}
