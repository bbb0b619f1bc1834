//! Confirms each pop of a serial database once its client has had time to take it over. Any other pop is undone.
//!
//! The write of the reply is too early. Celery then records the job through another connection, and drops it if that fails.
//!
//! A client's silence is no proof either, since its packets may be lost. So while a pop is unconfirmed, the kernel closes the
//! connection unless the client's host acknowledges the reply in time.

use crate::abandonment::{ConnectionWatch, Requester};
use crate::limits::{SERIAL_HANDOVER, SERIAL_HOLD_MS};
use crate::ops::redis::Receipt;
use crate::transport::tcp::set_acknowledgement_timeout;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Output of this size fits the client's receive buffer. Its host acknowledges more only as the client reads.
const SMALL_OUTPUT_BYTES_MAX: u64 = 32 << 10;
/// The handover of a larger reply. It leaves a busy client as much time as the hold allows.
const LARGE_HANDOVER: Duration = Duration::from_millis(SERIAL_HOLD_MS).saturating_sub(SERIAL_HANDOVER);
/// The kernel's timeout is this much shorter than a handover, since it begins only with the first retransmission.
const RETRANSMISSION_MARGIN: Duration = Duration::from_secs(1);
/// How much longer a handover lasts, each time that it would end during an outage.
const OUTAGE_EXTENSION: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Deliveries {
    /// Each with the value of `written_bytes` at the end of its reply.
    unwritten: VecDeque<(u64, Receipt)>,
    written_bytes: u64,
    /// Each with the time of its write. They are confirmed when the client sends more or closes, or else after the handover.
    written: VecDeque<(Instant, Receipt)>,
    /// The value of `written_bytes` when the client last sent something.
    earlier_bytes: u64,
    /// The socket's current timeout for acknowledgements.
    timeout: Option<Duration>,
}

impl Deliveries {
    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// `None` unless a written pop awaits its confirmation.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.written.front().map(|(written_at, _)| *written_at + self.handover())
    }

    fn handover(&self) -> Duration {
        if self.written_bytes - self.earlier_bytes <= SMALL_OUTPUT_BYTES_MAX { SERIAL_HANDOVER } else { LARGE_HANDOVER }
    }

    /// Records a reply that ends an output of this length.
    pub(super) fn push(&mut self, receipt: Receipt, unwritten_bytes: usize) {
        self.unwritten.push_back((self.written_bytes + unwritten_bytes as u64, receipt));
    }

    pub(super) fn on_written(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
        while let Some((_, receipt)) = self.unwritten.pop_front_if(|(end, _)| *end <= self.written_bytes) {
            self.written.push_back((Instant::now(), receipt));
        }
    }

    pub(super) fn on_input(&mut self) {
        self.earlier_bytes = self.written_bytes;
    }

    /// Gives the socket a timeout for acknowledgements while a written pop is unconfirmed, and removes it afterwards.
    #[inline]
    pub(super) fn update_timeout(&mut self, tcp: &TcpStream) {
        let timeout = (!self.written.is_empty()).then(|| self.handover() - RETRANSMISSION_MARGIN);
        if timeout != self.timeout {
            self.timeout = timeout;
            set_acknowledgement_timeout(tcp, timeout);
        }
    }

    pub(super) fn undo_unwritten(&mut self) {
        self.unwritten.clear();
    }

    pub(super) fn undo_written(&mut self) {
        self.written.clear();
    }

    /// Undoes the written pops if the connection has timed out or been reset. Requires: this end has not shut it down.
    pub(super) fn undo_if_aborted(&mut self, tcp: &TcpStream) {
        if !self.written.is_empty() && tcp.peer_addr().is_err() {
            self.written.clear();
        }
    }

    /// Confirms the written pops, unless the client has left while this peer was frozen or cut off.
    pub(super) fn settle(&mut self, client: &ConnectionWatch) {
        self.settle_first(self.written.len(), client);
    }

    /// Like [`Deliveries::settle`], for the pops whose handover has ended.
    pub(super) fn settle_due(&mut self, tcp: &TcpStream, client: &ConnectionWatch) {
        self.undo_if_aborted(tcp);

        // No worker can record its job during an outage, so the handover is extended. One that gives up closes its connection.
        if client.is_in_outage() {
            let elapsed_max = self.handover() - OUTAGE_EXTENSION;
            for (written_at, _) in &mut self.written {
                *written_at += written_at.elapsed().saturating_sub(elapsed_max);
            }
        }

        let due = self.written.partition_point(|(written_at, _)| written_at.elapsed() >= self.handover());
        self.settle_first(due, client);
    }

    fn settle_first(&mut self, count: usize, client: &ConnectionWatch) {
        let settled = self.written.drain(..count);
        if !client.has_given_up() {
            for (_, receipt) in settled {
                receipt.confirm();
            }
        }
    }
}
