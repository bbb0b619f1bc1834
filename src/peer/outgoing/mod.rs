//! Routes outgoing messages to links or to the loopback queue.

pub(super) mod acks;
pub(super) mod loopback;

use super::{Output, Peer};
use crate::message::{Message, OperationId, Position, Request};
use crate::ring::MemberId;
use smallvec::smallvec;

impl Peer {
    /// Sends the messages queued by the state machines. Those for this peer use the loopback queue; those for members without a
    /// link are dropped.
    pub(super) fn flush_effects(&mut self, outbox: &mut Vec<Output>) {
        if self.effects.sends.is_empty() {
            return;
        }
        for (mut to, message) in self.effects.sends.drain(..) {
            let includes_self = to.contains(&self.cluster.me());
            to.retain(|member| *member != self.cluster.me() && self.cluster.links().contains_key(member));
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
                    Some(true) => self.latency.on_read_sent(*member, self.now.monotonic_ms),
                    Some(false) => self.latency.on_write_sent(*member, self.now.monotonic_ms),
                    None => {}
                }
            }
            outbox.push(Output::Send { to, message, after: Position(0) });
        }
    }

    /// Responds to a coordinator, possibly this peer, once the WAL is durable up to `after`.
    pub(super) fn respond(&mut self, to: MemberId, message: Message, after: Position, outbox: &mut Vec<Output>) {
        match to == self.cluster.me() {
            true => self.send_loopback(message, after),
            false => outbox.push(Output::Send { to: smallvec![to], message, after }),
        }
    }
}
