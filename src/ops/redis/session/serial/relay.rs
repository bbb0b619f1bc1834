//! Confirms delivered pops to the other peers while their sequencer cannot.
//!
//! A sequencer reads no mail during a long script in any database, nor while it waits for the lock of another peer's script. The
//! other peers would meanwhile return its pops to their queues, and the jobs would run twice.

use super::SerialDatabases;
use super::notice::{Notice, Outbox};
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::Head;
use std::convert::Infallible;
use std::time::Duration;

/// Far below the timeout of a hold.
const INTERVAL: Duration = Duration::from_secs(1);

impl SerialDatabases {
    /// Must run on another thread than the databases. `backend` must have all rights.
    pub(crate) async fn relay_confirmations(&self, backend: &impl RedisBackend) -> Infallible {
        let mut outbox = Outbox::default();
        loop {
            backend.runtime().sleep(INTERVAL).await;
            outbox.poll();

            for (database, inbox) in self.inboxes.iter().enumerate() {
                let delivered = inbox.unread_deliveries();
                if !delivered.is_empty() {
                    outbox.send(backend, &Notice { database, head: Head::default(), entry: None, delivered, damaged: None });
                }
            }
        }
    }
}
