//! Queues the frames that `link` chooses on the members' connections, and keeps those queues short.
//!
//! While a queue is more than half full, the writes of this peer's clients wait. Those that other peers forward are refused once it
//! is full. The link is closed only if its member does not keep up: it is frozen, cut off or has stepped back. Writes then go on
//! without it, and leave hints.

use super::{Driver, LinkState};
use crate::consensus::ConsensusMessage;
use crate::limits::{LINK_PACE_BYTES, LINK_PACE_MS};
use crate::link::SendQueues;
use crate::message::forwarding::ForwardBody;
use crate::peer::PeerMessage;
use crate::ring::MemberId;
use crate::server::connection::queue_for_all;
use crate::wire::{BatchRecord, WireError};
use bytes::BytesMut;

/// When a member has last taken [`LINK_PACE_BYTES`] of its queue, or had a short one.
#[derive(Default)]
pub(super) struct Pace {
    at_ms: u64,
    written_bytes: u64,
}

impl SendQueues for Driver {
    #[inline]
    fn record_buffer(&mut self) -> &mut BatchRecord {
        &mut self.record
    }

    fn queue_record(&mut self, to: &[MemberId]) {
        for LinkState { connection, .. } in to.iter().filter_map(|member| self.links.get(member)) {
            if connection.queue_record(&self.record) {
                self.unflushed.push(connection.clone());
            }
        }
    }

    fn queue_bulk(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        let mut frame = BytesMut::new();
        report_oversized(to, encode(&mut frame));
        let frame = frame.freeze();
        for link in to.iter().filter_map(|member| self.links.get(member)) {
            if link.connection.queue_bulk(frame.clone()) {
                self.unflushed.push(link.connection.clone());
            }
        }
    }

    /// Skips members without a link: the peer has had a `LinkDown` for them and uses other replicas.
    fn queue_frame(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        queue_for_all(
            to.iter().filter_map(|member| Some(&self.links.get(member)?.connection)),
            |out| report_oversized(to, encode(out)),
            |connection| self.unflushed.push(connection.clone()),
        );
    }

    #[inline]
    fn on_queued(&mut self, to: &[MemberId], message: &PeerMessage) {
        match message {
            PeerMessage::Forwarding(reply) if matches!(reply.body, ForwardBody::Reply(_)) => self.end_forwarded_read(to, reply.id),
            PeerMessage::Fetched(fetched) => self.end_forwarded_read(to, fetched.operation),
            PeerMessage::Agreed(agreed) => self.end_forwarded_read(to, agreed.operation),
            _ => {}
        }
    }

    #[inline]
    fn on_consensus_queued(&mut self, to: &[MemberId], messages: &[ConsensusMessage]) {
        self.end_proposed_reads(to, messages);
    }
}

impl Driver {
    /// Finds the links for which writes must wait, and closes those that overflow.
    #[inline]
    pub(super) fn review_links(&mut self, now_ms: u64) {
        self.has_congested_link = false;
        let mut has_full_link = false;
        for (member, LinkState { connection, pace, .. }) in &mut self.links {
            let is_long = connection.queued_bytes() > self.link_queue_bytes_max / 2;
            if !is_long || connection.written_bytes() >= pace.written_bytes + LINK_PACE_BYTES {
                *pace = Pace { at_ms: now_ms, written_bytes: connection.written_bytes() };
            }
            if !is_long {
                continue;
            }

            if now_ms < pace.at_ms + LINK_PACE_MS && !self.peer.stepped_back_members().contains(member) {
                self.has_congested_link = true;
                has_full_link |= connection.is_overflowing(self.link_queue_bytes_max);
                connection.request_flush_on_progress(self.signals.clone());
            } else if connection.is_overflowing(self.link_queue_bytes_max) {
                tracing::warn!(%member, "closed a link: the peer is not reading its messages");
                connection.close();
            }
        }
        self.peer.set_full_link(has_full_link);
    }
}

#[inline]
fn report_oversized(to: &[MemberId], encoded: Result<(), WireError>) {
    if let Err(error) = encoded {
        tracing::error!(%error, ?to, "dropped a message that exceeds the frame size limit");
    }
}
