//! Counts the replies to a connection's large reads from when those start. Otherwise all requests in its socket would have
//! started by the time that the first reply is queued.

use crate::limits::REPLY_BYTES_PER_COST;
use crate::server::connection::BufferBudget;

/// The large reads of one connection that are running.
pub(super) struct Reservations {
    /// The id of each request, and the expected size of its reply. The connection's window keeps them few.
    requests: Vec<(u64, usize)>,
    bytes: usize,
    budget: BufferBudget,
}

impl Reservations {
    pub(super) fn new(budget: BufferBudget) -> Reservations {
        Reservations { requests: Vec::new(), bytes: 0, budget }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, request: u64, cost: usize) {
        let bytes = REPLY_BYTES_PER_COST * cost;
        self.requests.push((request, bytes));
        self.bytes += bytes;
        self.budget.add(bytes);
    }

    /// Ends the reservation of a request, if it has one.
    #[inline]
    pub(super) fn release(&mut self, request: u64) {
        if let Some(index) = self.requests.iter().position(|(id, _)| *id == request) {
            let (_, bytes) = self.requests.swap_remove(index);
            self.bytes -= bytes;
            self.budget.subtract(bytes);
        }
    }
}

impl Drop for Reservations {
    fn drop(&mut self) {
        self.budget.subtract(self.bytes);
    }
}
