//! Queues the frames that `link` chooses on the members' connections.

use super::{Driver, LinkState};
use crate::consensus::ConsensusMessage;
use crate::link::SendQueues;
use crate::message::Message;
use crate::message::forwarding::ForwardBody;
use crate::peer::PeerMessage;
use crate::ring::MemberId;
use crate::server::connection::{Connection, queue_for_all};
use crate::wire::{BatchRecord, ExtensionKind, WireError};
use bytes::BytesMut;

impl SendQueues for Driver {
    #[inline]
    fn protocol(&self, member: MemberId) -> Option<u16> {
        self.links.get(&member).map(|link| link.protocol)
    }

    #[inline]
    fn record_buffer(&mut self) -> &mut BatchRecord {
        &mut self.record
    }

    fn queue_record(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        for (member, LinkState { connection, protocol, .. }) in to.iter().filter_map(|member| self.links.get_key_value(member)) {
            let needs_flush = if ExtensionKind::Batch.is_in(*protocol) {
                connection.queue_record(&self.record)
            } else {
                connection.queue(|out| report_oversized(to, encode(out)))
            };
            if needs_flush {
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
            if link.connection.queue_bulk(frame.clone(), ExtensionKind::Fragment.is_in(link.protocol)) {
                self.unflushed.push(link.connection.clone());
            }
        }
        self.close_overflowing_links(to);
    }

    fn queue_frame(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
        self.send_frame(to, |_| true, encode);
    }

    /// Skips members whose protocol lacks this kind of frame. A link may have been replaced since the peer's last event.
    fn queue_extension(&mut self, kind: ExtensionKind, to: &[MemberId], encode: &dyn Fn(&mut BytesMut) -> Result<(), WireError>) {
        self.send_frame(to, |protocol| kind.is_in(protocol), encode);
    }

    #[inline]
    fn on_queued(&mut self, to: &[MemberId], message: &PeerMessage) {
        match message {
            PeerMessage::Forwarding(reply) if matches!(reply.body, ForwardBody::Reply(_)) => self.end_forwarded_read(to, reply.id),
            PeerMessage::Data(Message::Forwarded(reply)) => self.end_forwarded_read(to, reply.operation),
            _ => {}
        }
    }

    #[inline]
    fn on_consensus_queued(&mut self, to: &[MemberId], messages: &[ConsensusMessage]) {
        self.end_proposed_reads(to, messages);
    }
}

impl Driver {
    /// Skips members without a link: the peer has had a `LinkDown` for them and uses other replicas.
    fn send_frame(
        &mut self,
        to: &[MemberId],
        is_in: impl Fn(u16) -> bool,
        encode: impl Fn(&mut BytesMut) -> Result<(), WireError>,
    ) {
        queue_for_all(
            to.iter().filter_map(|member| Some(&self.links.get(member).filter(|link| is_in(link.protocol))?.connection)),
            |out| report_oversized(to, encode(out)),
            |connection| self.unflushed.push(connection.clone()),
        );
        self.close_overflowing_links(to);
    }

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
