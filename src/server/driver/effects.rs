//! Executes the peer's effects.

use super::{Driver, LinkState};
use crate::consensus::ConsensusMessage;
use crate::message::Message;
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::peer::{Effect, Origin, PeerMessage, Response};
use crate::ring::MemberId;
use crate::server::connection::{Connection, queue_for_all};
use crate::wire::{self, ExtensionKind, WireError};
use bytes::BytesMut;
use std::cell::Cell;

impl Driver {
    /// Executes the held effects whose LSN is now durable, and then those of the latest batch.
    pub(super) fn execute_effects(&mut self) {
        self.request_metrics.refresh_clock();

        let durable = self.peer.durable_lsn();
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
        if let Some(from) = self.request_metrics.end(to, response) {
            self.deliver(from, response);
        }
    }

    fn send(&mut self, to: &[MemberId], message: &PeerMessage) {
        match message {
            PeerMessage::Data(message) if self.peer.take_is_bulk(to, message) => {
                self.send_bulk(to, |out| wire::encode_message(message, out))
            }
            PeerMessage::Data(message) => self.send_data(to, message),
            PeerMessage::Writes(writes) => self.send_extension(ExtensionKind::Writes, to, &|out| wire::encode_writes(writes, out)),
            PeerMessage::Refusal(refusal) => {
                self.send_extension(ExtensionKind::WriteRefusal, to, &|out| wire::encode_refusal(refusal, out));
                let is_older = |protocol| !ExtensionKind::WriteRefusal.is_in(protocol);
                self.send_frame(to, is_older, |out| wire::encode_message(&refusal.clone().into_released(), out));
            }
            PeerMessage::Forwarding(message) => {
                self.send_forwarding(to, message);
                if matches!(message.body, ForwardBody::Reply(_)) {
                    self.end_forwarded_read(to, message.id);
                }
            }
            PeerMessage::PartialFetch(partial) => {
                self.send_extension(ExtensionKind::PartialFetch, to, &|out| wire::encode_partial_fetch(partial, out))
            }
            PeerMessage::Consensus(messages) => self.send_consensus(to, messages),
            PeerMessage::Lock(message) => self.send_extension(ExtensionKind::Lock, to, &|out| wire::encode_lock(message, out)),
            PeerMessage::Values(message) => {
                self.send_extension(ExtensionKind::Values, to, &|out| wire::encode_values(message, out))
            }
            PeerMessage::Heartbeat(heartbeat) => {
                self.send_extension(ExtensionKind::Heartbeat, to, &|out| wire::encode_heartbeat(heartbeat, out))
            }
            PeerMessage::Folders(message) => {
                self.send_extension(ExtensionKind::Folders, to, &|out| wire::encode_folders(message, out))
            }
            PeerMessage::Retired(message) => {
                self.send_extension(ExtensionKind::Retired, to, &|out| wire::encode_retired(message, out))
            }
            PeerMessage::Channels(message) => {
                self.send_extension(ExtensionKind::Channels, to, &|out| wire::encode_channels(message, out))
            }
            PeerMessage::Control(message) => {
                self.send_extension(ExtensionKind::Control, to, &|out| wire::encode_control(message, out))
            }
        }
    }

    /// Skips members whose protocol lacks this kind of frame. A link may have been replaced since the peer's last event.
    pub(super) fn send_extension(
        &mut self,
        kind: ExtensionKind,
        to: &[MemberId],
        encode: &dyn Fn(&mut BytesMut) -> Result<(), WireError>,
    ) {
        self.send_frame(to, |protocol| kind.is_in(protocol), encode);
    }

    fn send_data(&mut self, to: &[MemberId], message: &Message) {
        let encode = |out: &mut BytesMut| wire::encode_message(message, out);
        if self.record.encode(message) { self.send_record(to, encode) } else { self.send_frame(to, |_| true, encode) }
    }

    fn send_consensus(&mut self, to: &[MemberId], mut messages: &[ConsensusMessage]) {
        let is_older = |protocol| ExtensionKind::Consensus.is_in(protocol) && !ExtensionKind::Rounds.is_in(protocol);
        let has_older_link = to.iter().filter_map(|member| self.links.get(member)).any(|link| is_older(link.protocol));

        while !messages.is_empty() {
            let count = Cell::new(messages.len());
            self.send_extension(ExtensionKind::Rounds, to, &|out| wire::encode_rounds(messages, out).map(|sent| count.set(sent)));
            let (sent, rest) = messages.split_at(count.get());

            if has_older_link {
                for message in sent {
                    self.send_frame(to, is_older, |out| wire::encode_consensus(message, out));
                }
            }
            self.end_proposed_reads(to, sent);
            messages = rest;
        }
    }

    fn send_forwarding(&mut self, to: &[MemberId], message: &ForwardMessage) {
        if to.iter().filter_map(|member| self.links.get(member)).any(|link| !message.is_in(link.protocol)) {
            let (announcement, message) = message.clone().into_released();
            if let Some(announcement) = announcement {
                self.send(to, &PeerMessage::Lock(Box::new(announcement)));
            }
            return self.send(to, &PeerMessage::Data(message));
        }

        let encode = |out: &mut BytesMut| wire::encode_forwarding(message, out);
        if self.peer.take_is_bulk_forwarding(to, message) {
            self.send_bulk(to, encode);
        } else if self.record.encode_forwarding(message) {
            self.send_record(to, encode);
        } else {
            self.send_frame(to, |_| true, encode);
        }
    }

    /// Sends the small message in `self.record`. It shares a frame with others if the link's protocol allows, and otherwise gets
    /// the one that `encode` writes.
    fn send_record(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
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

    fn send_bulk(&mut self, to: &[MemberId], encode: impl Fn(&mut BytesMut) -> Result<(), WireError>) {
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
