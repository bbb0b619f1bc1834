//! A Redis client that can time out. It then closes its connection, and leaves its commands behind at the peer.

use super::World;
use super::redis::{Connection, Frontend};
use super::tasks::{Promise, Task};
use crate::workload::redis::Request;
use henge::unstable::abandonment::{ConnectionWatch, Interruptions};
use henge::unstable::ops::Backend;
use henge::unstable::redis::Response;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Both ends of a connection to one process.
#[derive(Clone)]
pub(super) struct Socket {
    is_closed: Arc<AtomicBool>,
    interruptions: Arc<Interruptions>,
}

/// A connection on which a pipeline has been sent.
pub(crate) struct Sent {
    socket: Socket,
    /// The replies, which a client still gets if it has closed only its sending side.
    pub replies: Promise<Vec<Response>>,
}

impl Socket {
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Accepts the connection, and runs its pipeline.
    pub async fn serve(self, task: Task, requests: &[Request]) -> Vec<Response> {
        let Socket { is_closed, interruptions } = self;
        let watch = ConnectionWatch::new(interruptions, move || is_closed.load(Ordering::Relaxed));
        let frontend = Frontend::new(task);
        let mut connection = Connection::new(&frontend);
        frontend.on_behalf_of(watch, connection.send_requests(requests)).await
    }
}

impl Sent {
    pub fn close(&self) {
        self.socket.close();
    }
}

impl World {
    /// `None` if the peer is down.
    pub(super) fn open_socket(&self, node: usize) -> Option<Socket> {
        Some(Socket { is_closed: Arc::default(), interruptions: self.nodes[node].peer.as_ref()?.interruptions() })
    }

    /// Sends a pipeline to a running peer, which reads it once it is not paused.
    pub(crate) fn send_pipeline(&mut self, node: usize, requests: Vec<Request>) -> Sent {
        let socket = self.open_socket(node).expect("the peer runs");
        let accepted = socket.clone();
        let replies = self.spawn(node, async move |task| accepted.serve(task, &requests).await);
        Sent { socket, replies }
    }
}
