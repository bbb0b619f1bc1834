//! Queues the frames that `link` chooses on the members' connections.

use super::{Driver, LinkState};
use crate::consensus::ConsensusMessage;
use crate::link::SendQueues;
use crate::message::forwarding::ForwardBody;
use crate::peer::PeerMessage;
use crate::ring::MemberId;
use crate::server::connection::{Connection, queue_for_all};
use crate::wire::{BatchRecord, WireError};
use bytes::BytesMut;

impl SendQueues for Driver {
    #[inline]
    fn record_buffer(&mut self) -> &mut BatchRecord {
        &mut self.record
    }

    fn queue_record(&mut self, to: &[MemberId]) {
        for (member, LinkState { connection, .. }) in to.iter().filter_map(|member| self.links.get_key_value(member)) {
            if connection.queue_record(&self.record) {
                self.unflushed.push(connection.clone());
            }
            self.close_if_overflowing(*member, connection);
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
        self.close_overflowing_links(to);
    }

    /// Skips members without a link: the peer has had a `LinkDown` for them and uses other replicas.
    fn queue_frame(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        queue_for_all(
            to.iter().filter_map(|member| Some(&self.links.get(member)?.connection)),
            |out| report_oversized(to, encode(out)),
            |connection| self.unflushed.push(connection.clone()),
        );
        self.close_overflowing_links(to);
    }

    #[inline]
    fn on_queued(&mut self, to: &[MemberId], message: &PeerMessage) {
        if let PeerMessage::Forwarding(reply) = message
            && matches!(reply.body, ForwardBody::Reply(_))
        {
            self.end_forwarded_read(to, reply.id);
        }
    }

    #[inline]
    fn on_consensus_queued(&mut self, to: &[MemberId], messages: &[ConsensusMessage]) {
        self.end_proposed_reads(to, messages);
    }
}

impl Driver {
    #[inline]
    fn close_overflowing_links(&self, to: &[MemberId]) {
        for (member, link) in to.iter().filter_map(|member| self.links.get_key_value(member)) {
            self.close_if_overflowing(*member, &link.connection);
        }
    }

    #[inline]
    fn close_if_overflowing(&self, member: MemberId, connection: &Connection) {
        if connection.is_overflowing(self.link_queue_bytes_max) {
            tracing::warn!(%member, "closed a link: the peer is not reading its messages");
            connection.close();
        }
    }
}

#[inline]
fn report_oversized(to: &[MemberId], encoded: Result<(), WireError>) {
    if let Err(error) = encoded {
        tracing::error!(%error, ?to, "dropped a message that exceeds the frame size limit");
    }
}
