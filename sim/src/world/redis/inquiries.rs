//! Lets the sharded port of a simulated peer take part in inquiries.

use super::Frontend;
use crate::world::World;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::unstable::message::SubscriberId;
use henge::unstable::redis::Clients;

/// How often a port looks for messages (microseconds).
const POLL_INTERVAL: u64 = 5_000;

/// Simulated connections have no entries in CLIENT LIST.
struct Unlisted;

impl Clients for Unlisted {
    fn list(&self, _: Option<&str>, _: &[Bytes]) -> String {
        String::new()
    }

    fn kill(&self, _: &[Bytes]) -> usize {
        0
    }
}

impl World {
    /// Serves inquiries until the process ends. The id of its subscriber is `node`, so this is only for scripted runs.
    pub(crate) fn serve_inquiries(&mut self, node: usize) {
        let subscriber = SubscriberId(node as u64);
        let serve = async move |task: Task| {
            let frontend = Frontend::new(task.clone());
            loop {
                let receive = async || {
                    task.wait_up_to(POLL_INTERVAL, 0).await;
                    task.query(move |world| world.take_payloads(subscriber)).await
                };
                task.listener.shared.serve_inquiries(&frontend, &Unlisted, subscriber, receive).await;
                task.wait(POLL_INTERVAL).await;
            }
        };
        self.spawn_service(node, serve, |_| {});
    }

    /// `None` if the subscriber has missed a message.
    fn take_payloads(&mut self, subscriber: SubscriberId) -> Option<Vec<Bytes>> {
        let payloads = self.deliveries.remove(&subscriber).unwrap_or_default();
        if self.take_disconnection(subscriber) { None } else { Some(payloads) }
    }
}
