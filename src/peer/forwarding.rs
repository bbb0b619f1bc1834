//! Receives the requests that other peers forward, their replies, and drain notices.

use super::request::forward::{arrived_late, check_delay};
use super::request::locked::Locked;
use super::request::operation::{ReplyTo, send_reply};
use super::{Effect, Now, Peer};
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::message::forwarding::{ForwardBody, ForwardMessage, LockUse};
use crate::message::{Lsn, Reply, Request};
use crate::ring::MemberId;
use crate::storage::LookupHint;

impl Peer {
    /// Handles a message, and may move out of it. `lookup` is the prefetched lookup of its key.
    pub(super) fn on_forwarding(
        &mut self,
        now: Now,
        from: MemberId,
        message: &mut ForwardMessage,
        lookup: LookupHint,
        outbox: &mut Vec<Effect>,
    ) {
        let cx = &mut self.env.cx(now, outbox);
        let id = message.id;
        if let Some(time) = message.clock {
            cx.clock.observe(time, now.wall_ms, CLOCK_AHEAD_MS_MAX);
        }

        let (request, lock) = match &mut message.body {
            ForwardBody::Request(request, lock) => (request, *lock),
            ForwardBody::Reply(reply) => return self.requests.on_forwarded(cx, &mut self.replica, from, id, reply.take()),
            ForwardBody::Drain => return self.requests.on_drain_notice(cx, from),
            ForwardBody::Drained => return self.requests.on_drained(cx, from),
        };

        self.requests.postpone_drain();
        if let Request::Read(read) = request {
            self.chunk_reads.on_request(from, id, &read.key);
        }
        if lock.is_some() {
            // The sender's next write may go to another owner, so it needs the timestamp of this one.
            cx.outgoing.delegating_holders.insert(from);
        }

        let to = ReplyTo::Peer(from, id);
        if let Request::Write(write) = request
            && let Err(kind) = check_delay(cx, from, write)
        {
            return send_reply(cx, to, Reply::Failed(arrived_late(cx.cluster, kind)), Lsn(0));
        }

        match lock {
            Some(LockUse::Acquire) if let Request::Write(write) = &*request => self.locks.on_handover(cx, from, id, write),
            Some(LockUse::Held { digest }) if request.key().is_some() => {
                let locked = Locked { coordinator: None, digest };
                self.requests.admit(cx, &mut self.replica, to, request.take(), lookup, Some(&locked));
            }
            _ => self.on_request(now, to, request, lookup, outbox),
        }
    }
}
