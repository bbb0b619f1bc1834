//! Confirms each pop of a serial database once its client has had time to take it over. Any other pop is undone.
//!
//! The write of the reply is too early. Celery then records the job through another connection, and drops it if that fails.

use crate::abandonment::{ConnectionWatch, Requester};
use crate::limits::SERIAL_HANDOVER;
use crate::ops::redis::Receipt;
use std::collections::VecDeque;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Deliveries {
    /// Each with the value of `written_bytes` at the end of its reply.
    unwritten: VecDeque<(u64, Receipt)>,
    written_bytes: u64,
    /// They are confirmed when the client sends more or closes, or else at `due_at`.
    written: Vec<Receipt>,
    due_at: Option<Instant>,
}

impl Deliveries {
    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// `None` unless a written pop awaits its confirmation.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Records a reply that ends an output of this length.
    pub(super) fn push(&mut self, receipt: Receipt, unwritten_bytes: usize) {
        self.unwritten.push_back((self.written_bytes + unwritten_bytes as u64, receipt));
    }

    pub(super) fn on_written(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
        while let Some((_, receipt)) = self.unwritten.pop_front_if(|(end, _)| *end <= self.written_bytes) {
            self.written.push(receipt);
            self.due_at.get_or_insert_with(|| Instant::now() + SERIAL_HANDOVER);
        }
    }

    pub(super) fn undo_unwritten(&mut self) {
        self.unwritten.clear();
    }

    /// Confirms the written pops, unless the client has left while this peer was frozen or cut off.
    pub(super) fn settle(&mut self, client: &ConnectionWatch) {
        self.due_at = None;
        let written = std::mem::take(&mut self.written);
        if !client.has_given_up() {
            for receipt in written {
                receipt.confirm();
            }
        }
    }
}
