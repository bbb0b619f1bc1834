//! Downloads the smaller of the large objects ahead of their turn. One at a time, each would cost the backup a round trip.

use super::source::Objects;
use crate::client::Client;
use crate::message::KeySnapshot;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A key with more data is streamed in its turn, and the peer reads its chunks ahead.
const KEY_BYTES_MAX: u64 = 4 << 20;
/// A key takes one slot for each this many bytes, from the start of its download until it is written.
const SLOT_BYTES: u64 = 512 << 10;
/// Limits the downloads to 32 at a time, and their data to 16 MiB.
const SLOTS: usize = 32;

pub(super) struct Prefetcher {
    slots: Arc<Semaphore>,
}

/// The data of all large objects of a key, in their order.
pub(super) struct Prefetched {
    pub pieces: Vec<Bytes>,
    _slots: OwnedSemaphorePermit,
}

impl Prefetcher {
    pub fn new() -> Prefetcher {
        Prefetcher { slots: Arc::new(Semaphore::new(SLOTS)) }
    }

    /// `None` if the key has no large objects, or if they must be streamed. Streaming also retries a failed download.
    pub async fn download(&self, client: &Client, key: &Bytes, snapshot: &KeySnapshot) -> Option<Prefetched> {
        let bytes = snapshot.objects().map(|object| object.length).fold(0, u64::saturating_add);
        if bytes == 0 || bytes > KEY_BYTES_MAX {
            return None;
        }

        let _slots = self.slots.clone().acquire_many_owned(bytes.div_ceil(SLOT_BYTES) as u32).await.ok()?;
        let mut pieces = Vec::new();
        let mut objects = Objects::of(client, key, snapshot);
        while let Some(piece) = objects.next().await.ok()? {
            pieces.push(piece);
        }
        Some(Prefetched { pieces, _slots })
    }
}
