//! Confirms each pop of a serial database once its client has had time to take it over. Any other pop is undone.
//!
//! The write of the reply is too early. Celery then records the job through another connection, and drops it if that fails.
//!
//! A client's silence is no proof either, since its packets may be lost. So its host must also have acknowledged the reply.
//! `TCP_USER_TIMEOUT` would drop the connection without a reset, and leave a blocked worker waiting forever.

use crate::abandonment::{ConnectionWatch, Requester};
use crate::limits::SERIAL_HANDOVER;
use crate::ops::redis::Receipt;
use crate::transport::send_queue::unacknowledged_bytes;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// How much longer a handover lasts, each time that it cannot end yet.
const EXTENSION: Duration = Duration::from_millis(500);
/// A healthy host may take this long to acknowledge a reply (RFC 1122, section 4.2.3.2).
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Deliveries {
    /// Each with the value of `written_bytes` at the end of its reply.
    unwritten: VecDeque<(u64, Receipt)>,
    written_bytes: u64,
    /// These pops are confirmed when the client sends more or closes, or else after their handover.
    written: VecDeque<WrittenPop>,
}

struct WrittenPop {
    receipt: Receipt,
    /// The value of `written_bytes` at the end of its reply.
    end: u64,
    written_at: Instant,
    /// The end of its handover.
    due_at: Instant,
}

impl Deliveries {
    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// `None` unless a written pop awaits its confirmation.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.written.front().map(|pop| pop.due_at)
    }

    /// Records a reply that ends an output of this length.
    pub(super) fn push(&mut self, receipt: Receipt, unwritten_bytes: usize) {
        self.unwritten.push_back((self.written_bytes + unwritten_bytes as u64, receipt));
    }

    pub(super) fn on_written(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
        while let Some((end, receipt)) = self.unwritten.pop_front_if(|(end, _)| *end <= self.written_bytes) {
            let written_at = Instant::now();
            self.written.push_back(WrittenPop { receipt, end, written_at, due_at: written_at + SERIAL_HANDOVER });
        }
    }

    pub(super) fn undo_unwritten(&mut self) {
        self.unwritten.clear();
    }

    pub(super) fn undo_written(&mut self) {
        self.written.clear();
    }

    /// Undoes the pops whose acknowledgement is overdue, as the connection ends. Requires: this end has not shut it down.
    pub(super) fn undo_unacknowledged(&mut self, tcp: &TcpStream) {
        let is_overdue = |pop: &WrittenPop| pop.written_at.elapsed() > ACKNOWLEDGEMENT_DELAY;
        if self.written.front().is_some_and(is_overdue) {
            let acknowledged = self.acknowledged_bytes(tcp);
            self.written.retain(|pop| pop.end <= acknowledged || !is_overdue(pop));
        }
    }

    /// Confirms the written pops, unless the client has left while this peer was frozen or cut off.
    pub(super) fn settle(&mut self, client: &ConnectionWatch) {
        self.settle_first(self.written.len(), client);
    }

    /// Like [`Deliveries::settle`], for the acknowledged pops whose handover has ended.
    pub(super) fn settle_due(&mut self, tcp: &TcpStream, client: &ConnectionWatch, now: Instant) {
        let acknowledged = self.acknowledged_bytes(tcp);
        let due = self.written.iter().take_while(|pop| pop.due_at <= now && pop.end <= acknowledged).count();
        self.settle_first(due, client);
    }

    /// Extends the oldest handover if it has ended.
    pub(super) fn extend_due(&mut self, now: Instant) {
        if let Some(pop) = self.written.front_mut()
            && pop.due_at <= now
        {
            pop.due_at = now + EXTENSION;
        }
    }

    fn settle_first(&mut self, count: usize, client: &ConnectionWatch) {
        let settled = self.written.drain(..count);
        if !client.has_given_up() {
            for pop in settled {
                pop.receipt.confirm();
            }
        }
    }

    /// How many of the written bytes the client's host has received: none after a reset, and all if the system cannot tell.
    fn acknowledged_bytes(&self, tcp: &TcpStream) -> u64 {
        let (Ok(local), Ok(remote)) = (tcp.local_addr(), tcp.peer_addr()) else { return 0 };
        self.written_bytes.saturating_sub(unacknowledged_bytes(local, remote).unwrap_or(0).into())
    }
}
