//! A port's answers to the inquiries of other peers.

use super::shared::Shared;
use crate::message::channel::{ChannelCall, SubscriberId};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::inquiry::message::{Answer, Question};
use crate::ops::redis::script::sharing;
use bytes::Bytes;
use futures_util::future::{Either, select};
use std::pin::pin;

/// The connections of a port, which only its frontend knows. `args` follow the subcommand, and match nothing if they are invalid.
pub trait Clients {
    /// The lines of CLIENT LIST, for the connections of one token or for all.
    fn list(&self, user: Option<&str>, args: &[Bytes]) -> String;

    /// Runs CLIENT KILL, and returns the number of closed connections.
    fn kill(&self, args: &[Bytes]) -> usize;
}

impl Shared {
    /// Subscribes to the messages of inquiries and handles them. `receive` waits for the subscriber's next payloads. This ends when
    /// that returns `None` because one was missed; the caller then starts again.
    pub async fn serve_inquiries(
        &self,
        backend: &impl RedisBackend,
        clients: &impl Clients,
        subscriber: SubscriberId,
        mut receive: impl AsyncFnMut() -> Option<Vec<Bytes>>,
    ) {
        let inquiries = &self.engine.listener.inquiries;
        if backend.call_channels(ChannelCall::Subscribe(subscriber, inquiries.topics())).await.is_err() {
            return;
        }
        inquiries.set_subscribed(true);

        let serve = pin!(async {
            while let Some(payloads) = receive().await {
                for payload in payloads {
                    if let Some(answer) = inquiries.on_message(&payload, |question| self.answer(clients, question)) {
                        // This fails only if the peer has stopped, and the asker then goes without the answer.
                        _ = backend.call_channels(ChannelCall::Publish(vec![answer])).await;
                    }
                }
            }
        });

        // Scripts may have been flushed while this port was not subscribed.
        let exchange = pin!(sharing::exchange_epochs(&self.engine, backend));
        if let Either::Right(((), serve)) = select(serve, exchange).await {
            serve.await;
        }
        inquiries.set_subscribed(false);
    }

    fn answer(&self, clients: &impl Clients, question: Question) -> Answer {
        match question {
            Question::Scripts { epoch, digests } => sharing::answer(&self.engine, epoch, &digests),
            Question::Cursor { user, cursor } => Answer::Cursor(self.engine.listener.reads.cursors().hand_over(&user, cursor)),
            Question::ListClients { user, args } => Answer::Clients(clients.list(user.as_deref(), &args)),
            Question::Monitor => {
                self.engine.monitor().start();
                Answer::Monitored
            }
            Question::KillClients { args } => Answer::Killed(clients.kill(&args)),
        }
    }
}
