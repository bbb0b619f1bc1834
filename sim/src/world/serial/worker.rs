//! The client of a pop, as the server's [`Deliveries`] see it.

use henge::unstable::abandonment::Requester;
use henge::unstable::redis::Receipt;
use henge::unstable::server::Deliveries;
use std::time::Duration;

/// The size of every pop's reply. Simulated replies are not encoded.
const REPLY_BYTES: usize = 16;

/// Whether a client still waits for its job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Worker {
    Present,
    Gone,
}

impl Requester for Worker {
    fn has_given_up(&self) -> bool {
        *self == Worker::Gone
    }
}

/// The deliveries of a connection that has written the reply of one pop at `time` (microseconds).
pub(crate) fn write_reply(receipt: Receipt, time: u64) -> Deliveries<Duration> {
    let mut deliveries = Deliveries::<Duration>::default();
    deliveries.push(receipt, REPLY_BYTES);
    deliveries.on_written(REPLY_BYTES, || Duration::from_micros(time));
    deliveries
}
