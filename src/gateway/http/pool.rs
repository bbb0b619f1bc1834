//! Memory for whole bodies, which all threads of a frontend share.

use super::connection::Reserved;
use crate::limits::{DRAIN_DEADLINE_MS, HTTP_BODY_BYTES_STEP};
use bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How long a body waits for memory. Readers that have paused are evicted within half of that.
pub(crate) const WAIT_SECONDS_MAX: u64 = 2 * DRAIN_DEADLINE_MS / 1_000;

/// The reason why a response gets no memory.
pub(crate) const NO_ROOM: &str = "too many large responses are waiting for their clients at this peer; repeat the request";

/// A number of bytes. The first step of each body is free, so small requests are never starved.
#[derive(Debug)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    bytes: usize,
    /// The mark of the responses in this pool.
    pub(crate) reserved: Reserved,
}

/// The body of a response, which stays reserved until its last byte is written or its connection closes.
struct ReservedBody {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    pub(crate) fn new(bytes: usize) -> Pool {
        let bytes = bytes.min(u32::MAX as usize);
        Pool { free: Arc::new(Semaphore::new(bytes)), bytes, reserved: Reserved::default() }
    }

    /// `None` if there is no room now.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_many_owned(self.charge_for(bytes)).ok()
    }

    /// Waits for room, and meanwhile evicts the readers that have paused. `None` after a timeout.
    pub(crate) async fn wait_for_room(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let mut permit = pin!(self.free.clone().acquire_many_owned(self.charge_for(bytes)));
        for _ in 0..WAIT_SECONDS_MAX {
            match timeout(Duration::from_secs(1), &mut permit).await {
                Ok(permit) => return permit.ok(),
                Err(_) => self.reserved.0.notify_waiters(),
            }
        }
        None
    }

    /// Ties a reservation to a body, and frees the part that it does not need.
    pub(crate) fn hold(&self, bytes: Bytes, mut permit: OwnedSemaphorePermit) -> Bytes {
        let surplus = permit.num_permits().saturating_sub(self.charge_for(bytes.len()) as usize);
        drop(permit.split(surplus));
        Bytes::from_owner(ReservedBody { bytes, _permit: permit })
    }

    /// A body that is larger than the pool takes all of it.
    fn charge_for(&self, bytes: usize) -> u32 {
        bytes.saturating_sub(HTTP_BODY_BYTES_STEP).min(self.bytes) as u32
    }
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
