//! Executes the peer's effects.

use super::Driver;
use crate::link::{self, Priority};
use crate::peer::{Effect, Origin, PeerMessage, Response};
use crate::ring::MemberId;

impl Driver {
    /// Executes the held effects whose LSN is now durable, and then those of the latest batch.
    pub(super) fn execute_effects(&mut self) {
        self.request_metrics.refresh_clock();

        let durable = link::released_lsn(&self.peer);
        while let Some((to, message)) = self.held_messages.pop_durable(durable) {
            self.send(&to, &message);
        }
        while let Some((to, mut response)) = self.held_replies.pop_durable(durable) {
            self.respond(to, &mut response);
        }

        let mut outbox = std::mem::take(&mut self.outbox);
        let recipient = |effect: &Effect| if let Effect::Respond { to, .. } = effect { Some(*to) } else { None };
        self.request_metrics.prefetch(outbox.iter().filter_map(recipient));
        for effect in &mut outbox {
            // Most effects are encoded in place, which avoids moving them.
            match effect {
                Effect::Send { to, message, after } if *after <= durable => self.send(to, message),
                Effect::Respond { to, response, after } if *after <= durable => self.respond(*to, response),
                _ => self.execute(std::mem::replace(effect, Effect::MembersChanged)),
            }
        }
        outbox.clear();
        self.outbox = outbox;

        self.signals.request_flush();
    }

    /// Holds a message or response until its LSN is durable, or executes any other effect.
    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Send { to, message, after } => self.held_messages.push(after, (to, message)),
            Effect::Respond { to, response, after } => {
                self.request_metrics.mark_ready(to);
                self.held_replies.push(after, (to, response));
            }
            Effect::Disk(job) => {
                if !self.disk.as_mut().is_some_and(|disk| disk.run(job)) {
                    self.signals.halt("a disk thread exited; restart the peer".to_string());
                }
            }
            Effect::Deliver(delivery) => self.frontends.mailboxes().deliver(delivery),
            Effect::MembersChanged => self.follow_members(),
            Effect::DisconnectAll => self.disconnect_all(),
            Effect::Removed => {
                tracing::info!("this peer is no longer a member of its cluster: stopping");
                self.signals.stop.notify_one();
            }
            Effect::Restart { reason } => self.signals.request_restart(reason),
            Effect::StaleCopy { reason } => self.signals.halt_stale(reason),
            Effect::Halt { reason } => self.signals.halt(reason),
        }
    }

    /// May move out of `response`, which must not be used afterwards.
    fn respond(&mut self, to: Origin, response: &mut Response) {
        if matches!(response, Response::Request(_) | Response::Transaction(_)) && self.is_observed(to) {
            self.respond_observed(to, response);
        } else {
            self.end_and_deliver(to, response);
        }
    }

    #[inline]
    pub(super) fn end_and_deliver(&mut self, to: Origin, response: &mut Response) {
        match self.request_metrics.end(to, response) {
            Some(from) => self.deliver(from, response),
            None => self.orphans.release(to.request),
        }
    }

    fn send(&mut self, to: &[MemberId], message: &PeerMessage) {
        let priority = Priority::take(&mut self.peer, to, message);
        link::send(self, to, message, priority);
    }
}
