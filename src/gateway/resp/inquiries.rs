//! Keeps a port subscribed to the questions and answers of the other peers.

use super::frontend::Shared;
use crate::ops::redis::{self, Policy, RedisBackend};
use crate::server::LocalClient;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(100);
/// One answer, and the port's own question after it has subscribed.
const CALLS_MAX: usize = 2;

pub(super) async fn serve(shared: Arc<Shared>, client: LocalClient, policy: Policy) -> Infallible {
    let client = client.limited_to(CALLS_MAX);
    let commands = redis::Shared::with_engine(redis::Engine::for_thread(policy, shared.commands.clone()));
    loop {
        if client.is_in_cluster() {
            let subscriber = client.new_subscriber();
            let receive = async || {
                poll_fn(|context| subscriber.poll(true, context)).await.ok()?;
                let mut payloads = Vec::new();
                subscriber.take(usize::MAX, |_, _| true, |_, message| payloads.push(message.payload));
                Some(payloads)
            };
            commands.serve_inquiries(&client, &*shared, subscriber.id(), receive).await;
        }
        tokio::time::sleep(RESUBSCRIBE_DELAY).await;
    }
}
