//! Tells frontends and streams when to end their connections.

use super::clock::PauseDetector;
use tokio::sync::watch;

#[derive(Clone, Copy, Default, Debug)]
struct State {
    /// Whether shutdown has begun.
    stopping: bool,
    /// Number of times the peer has dropped all connections.
    disconnects: u64,
    /// Whether the peer has stepped back.
    has_stepped_back: bool,
}

/// The driver's side.
pub(super) struct Lifecycle {
    state: watch::Sender<State>,
    pauses: PauseDetector,
}

/// An observer of a [`Lifecycle`].
#[derive(Clone, Debug)]
pub(super) struct LifecycleWatch {
    state: watch::Receiver<State>,
    pauses: PauseDetector,
}

#[cfg(test)]
impl Default for Lifecycle {
    fn default() -> Lifecycle {
        let interruptions = crate::abandonment::Interruptions::new(0);
        Lifecycle::new(super::clock::Clock::start().pause_detector(interruptions.into()))
    }
}

impl Lifecycle {
    pub(super) fn new(pauses: PauseDetector) -> Lifecycle {
        Lifecycle { state: watch::Sender::default(), pauses }
    }

    pub(super) fn watch(&self) -> LifecycleWatch {
        LifecycleWatch { state: self.state.subscribe(), pauses: self.pauses.clone() }
    }

    pub(super) fn stop(&self) {
        self.state.send_modify(|state| state.stopping = true);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state.borrow().stopping
    }

    pub(super) fn disconnect(&self) {
        self.state.send_modify(|state| state.disconnects += 1);
    }

    pub(super) fn set_stepped_back(&self, has_stepped_back: bool) {
        self.state.send_modify(|state| state.has_stepped_back = has_stepped_back);
    }
}

impl LifecycleWatch {
    pub(super) fn pauses(&self) -> &PauseDetector {
        &self.pauses
    }

    pub(super) async fn stopping(&self) {
        // A closed channel also means that the peer has stopped.
        let _ = self.state.clone().wait_for(|state| state.stopping).await;
    }

    pub(super) fn has_stepped_back(&self) -> bool {
        self.state.borrow().has_stepped_back
    }

    /// Completes at the first disconnect after this call.
    pub(super) fn disconnected(&self) -> impl Future<Output = ()> + use<> {
        let mut receiver = self.state.clone();
        let before = self.state.borrow().disconnects;
        async move {
            let _ = receiver.wait_for(|state| state.disconnects > before).await;
        }
    }
}
