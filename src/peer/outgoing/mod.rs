//! Routes outgoing messages to links or to the loopback queue.

mod acks;
mod durability_queue;
mod loopback;

pub(crate) use durability_queue::DurabilityQueue;

use super::Output;
use super::cluster::Cluster;
use super::cluster::latency::LatencyTracker;
use crate::coordinator::Effects;
use crate::message::{Lsn, Message, OperationId, PROTOCOL_PARTIAL_READS, PartialFetch, Request};
use crate::ring::MemberId;
use acks::PendingAck;
use loopback::Loopback;

/// Messages that have been produced but not yet passed to the driver or handled locally.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// Loopback queue.
    loopback: Loopback,
    /// Write acks to send at the end of this batch.
    acks: Vec<PendingAck>,
    effects: Effects,
    /// Partial fetches for the driver.
    partial_fetches: Vec<(MemberId, PartialFetch)>,
}

impl Outgoing {
    /// The buffer in which state machines queue messages until [`Outgoing::flush`].
    #[inline]
    pub fn effects(&mut self) -> &mut Effects {
        &mut self.effects
    }

    #[inline]
    pub fn loopback(&self) -> &Loopback {
        &self.loopback
    }

    #[inline]
    pub fn loopback_mut(&mut self) -> &mut Loopback {
        &mut self.loopback
    }

    /// Sends the messages queued by the state machines. Those for this peer use the loopback queue; those for members without a
    /// link are dropped.
    pub fn flush(&mut self, cluster: &Cluster, latency: &mut LatencyTracker, now_ms: u64, outbox: &mut Vec<Output>) {
        if !self.effects.partial_fetches.is_empty() {
            self.flush_partial_fetches(cluster, latency, now_ms);
        }
        if self.effects.sends.is_empty() {
            return;
        }
        for (mut to, message) in self.effects.sends.drain(..) {
            let includes_self = to.contains(&cluster.me());
            to.retain(|member| *member != cluster.me() && cluster.links().contains_key(member));
            if to.is_empty() {
                if includes_self {
                    self.loopback.push(message);
                }
                continue;
            }
            if includes_self {
                self.loopback.push(message.clone());
            }
            // `None` if latency tracking expects no response.
            let is_read = match &message {
                Message::Fetch(_) | Message::Confirm(_) => Some(true),
                Message::Forward(forward) => Some(matches!(forward.request, Request::Get(_))),
                // A read repair is not acknowledged.
                Message::Apply(apply) => (apply.operation != OperationId(0)).then_some(false),
                Message::ApplyAll(_) => Some(false),
                _ => None,
            };
            for member in &to {
                match is_read {
                    Some(true) => latency.on_read_sent(*member, now_ms),
                    Some(false) => latency.on_write_sent(*member, now_ms),
                    None => {}
                }
            }
            outbox.push(Output::Send { to, message, after: Lsn(0) });
        }
    }

    fn flush_partial_fetches(&mut self, cluster: &Cluster, latency: &mut LatencyTracker, now_ms: u64) {
        for (to, partial) in std::mem::take(&mut self.effects.partial_fetches) {
            if to == cluster.me() {
                self.loopback.push_partial_fetch(partial);
            } else if cluster.protocol_of(to) >= Some(PROTOCOL_PARTIAL_READS) {
                latency.on_read_sent(to, now_ms);
                self.partial_fetches.push((to, partial));
            } else {
                self.effects.send(to, Message::Fetch(partial.fetch));
            }
        }
    }

    #[inline]
    pub fn take_partial_fetches(&mut self) -> Vec<(MemberId, PartialFetch)> {
        std::mem::take(&mut self.partial_fetches)
    }
}
