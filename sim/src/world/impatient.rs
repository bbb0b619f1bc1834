//! A Redis client that can time out. It then closes its connection, and leaves its commands behind at the peer.

use super::World;
use super::redis::{Connection, Frontend};
use super::tasks::Promise;
use crate::workload::redis::Request;
use henge::unstable::redis::Response;
use henge::unstable::{Backend, ConnectionWatch};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A connection on which a pipeline has been sent.
pub(crate) struct Sent {
    is_closed: Arc<AtomicBool>,
    /// The replies, which a client still gets if it has closed only its sending side.
    pub replies: Promise<Vec<Response>>,
}

impl Sent {
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

impl World {
    /// Sends a pipeline to a running peer, which reads it once it is not paused.
    pub(crate) fn send_pipeline(&mut self, node: usize, requests: Vec<Request>) -> Sent {
        let is_closed = Arc::new(AtomicBool::new(false));
        let socket = is_closed.clone();
        let interruptions = self.nodes[node].peer.as_ref().expect("the peer runs").interruptions();

        let replies = self.spawn(node, async move |task| {
            let watch = ConnectionWatch::new(interruptions, move || socket.load(Ordering::Relaxed));
            let frontend = Frontend::new(task);
            let mut connection = Connection::new(&frontend);
            frontend.on_behalf_of(watch, connection.send_requests(&requests)).await
        });
        Sent { is_closed, replies }
    }
}
