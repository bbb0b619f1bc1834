//! Admits the buffers of large arguments at a small peer, which may have the memory for only one at a time.

use super::Connection;
use crate::limits::{DRAIN_DEADLINE_MS, SMALL_MEMORY_BYTES};
use crate::server::{Charge, Class};
use std::time::Duration;
use tokio::time::Instant;

/// A value is copied on its way to the disk, so it needs this many times its size.
const COPIES: usize = 3;
/// The time to free earlier values, and to move the survivors of an eviction. A full peer gains nothing by waiting longer.
const FREE_PAGE_WAIT: Duration = Duration::from_millis(160);
/// The longest wait for the arguments of other connections, whose clients may have stalled.
const TURN_WAIT: Duration = Duration::from_millis(DRAIN_DEADLINE_MS);

#[derive(Default, Debug)]
pub(super) struct Admission {
    /// The memory that is set aside for this connection, until its buffers are small again.
    pub charge: Option<Charge>,
    waits_since: Option<Instant>,
    /// When another connection last had memory set aside during that wait.
    contended_at: Option<Instant>,
}

impl Connection {
    /// False while the next read would allocate a large buffer for which there is no room.
    #[inline]
    pub(super) fn may_allocate(&mut self) -> bool {
        self.input.next_large_buffer().is_none_or(|buffer_bytes| self.admit_buffer(buffer_bytes))
    }

    #[cold]
    fn admit_buffer(&mut self, buffer_bytes: usize) -> bool {
        let shared = self.shared.clone();
        let is_small = shared.ledger.memory_bytes() < SMALL_MEMORY_BYTES;
        let Some(gauge) = shared.monitor.scripts.grants.gauge().filter(|_| is_small) else { return true };
        self.admission.charge = None;
        gauge.measure();

        let now = Instant::now();
        let waits_since = *self.admission.waits_since.get_or_insert(now);
        let has_awaited_pages = now >= self.admission.contended_at.unwrap_or(waits_since) + FREE_PAGE_WAIT;

        // It is charged first, so that two threads cannot both find the room free.
        let charge = shared.ledger.charge(Class::Arguments, COPIES * buffer_bytes);
        let bytes = shared.ledger.held(Class::Arguments);
        let is_alone = bytes == charge.bytes();
        if bytes <= gauge.headroom() || (is_alone && has_awaited_pages) || now >= waits_since + TURN_WAIT {
            self.admission = Admission { charge: Some(charge), ..Admission::default() };
            self.input.reserve_for_read();
            return true;
        }

        if is_alone {
            gauge.reclaim();
        } else {
            self.admission.contended_at = Some(now);
        }
        // The connection whose turn it is may need the overdraft, and the wait is not the client's fault.
        self.release_overdraft();
        self.partial_since = None;
        false
    }
}
