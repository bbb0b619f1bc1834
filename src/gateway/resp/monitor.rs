//! MONITOR. A monitor is a subscriber of the channel on which the same port of every peer publishes its commands.

use super::frontend::Shared;
use crate::auth::{Action, Rights};
use crate::message::channel::{ChannelCall, Topic};
use crate::ops::redis::{KeyAccess, Question, RedisBackend, Response, Step};
use crate::server::{Dropped, LocalClient, Subscriber};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;

/// The interval at which the other peers are asked again, since they may have restarted.
const REMINDER_INTERVAL: Duration = Duration::from_secs(1);
/// One batch of lines, and one reminder.
const CALLS_MAX: usize = 2;

/// The monitors of one port.
#[derive(Default)]
pub(super) struct Monitors(watch::Sender<usize>);

/// A connection after MONITOR.
pub(super) struct Monitor {
    shared: Arc<Shared>,
    subscriber: Subscriber,
    /// True once a peer has reported lost lines.
    has_gap: bool,
}

pub(super) fn authorize(client: &LocalClient) -> Result<(), Response> {
    // The lines have the values of all keys.
    client.authorize(Action::Supervise)?;
    Ok(client.authorize(Action::Unlimited(Rights::Read))?)
}

impl Monitor {
    /// `MONITOR`. It replies once the responsive peers show their commands.
    pub fn start(shared: &Arc<Shared>, client: &LocalClient) -> Result<(Monitor, Step), Response> {
        authorize(client)?;
        if !client.is_in_cluster() {
            return Err(Response::error("this peer is in no cluster: run `henge form` or `henge cluster join`"));
        }

        shared.monitors.0.send_modify(|count| *count += 1);
        let monitor = Monitor { shared: shared.clone(), subscriber: client.new_subscriber(), has_gap: false };
        let subscribe =
            ChannelCall::Subscribe(monitor.subscriber.id(), vec![Topic::Channel(shared.commands.monitor.channel.clone())]);
        let shared = shared.clone();
        let client = client.clone();
        let confirm = async move {
            client.submit_channel_call(subscribe).await?;
            start_feeds(&shared, &client).await;
            Ok(Response::OK)
        };
        Ok((monitor, Step::Async(Box::pin(confirm), KeyAccess::All { writes: false })))
    }

    /// Ready if lines have been lost, or if there are some and the caller wants them.
    pub fn poll(&self, wants_lines: bool, context: &Context<'_>) -> Poll<Result<(), Dropped>> {
        if self.has_gap { Poll::Ready(Err(Dropped::Gap)) } else { self.subscriber.poll(wants_lines, context) }
    }

    /// Takes about this many bytes of lines.
    pub fn take(&mut self, bytes: usize) -> Vec<Response> {
        let mut lines = Vec::new();
        self.subscriber.take(
            bytes,
            |_, _| true,
            |_, message| {
                self.has_gap |= message.payload.is_empty();
                lines.extend(String::from_utf8_lossy(&message.payload).lines().map(|line| Response::Status(line.into())));
            },
        );
        lines
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.monitors.0.send_modify(|count| *count -= 1);
    }
}

/// Publishes this port's commands while they are wanted, and keeps the other peers publishing for its own monitors.
pub(super) async fn serve(shared: Arc<Shared>, client: LocalClient) -> Infallible {
    let client = client.limited_to(CALLS_MAX);
    let remind = async {
        let mut monitors = shared.monitors.0.subscribe();
        while monitors.wait_for(|count| *count > 0).await.is_ok() {
            tokio::time::sleep(REMINDER_INTERVAL).await;
            start_feeds(&shared, &client).await;
        }
    };
    tokio::join!(shared.commands.monitor.publish(&client), remind);
    std::future::pending().await
}

async fn start_feeds(shared: &Shared, client: &LocalClient) {
    shared.commands.monitor.start();
    shared.commands.inquiries.ask(client, Question::Monitor, |_| ControlFlow::Continue(())).await;
}
