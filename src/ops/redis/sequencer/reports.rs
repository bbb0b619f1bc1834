//! The notices that a peer sends every second, even while its sequencers are busy: its memory limit, and the renewal of holds.
//!
//! A sequencer reads no mail during a long script in any database, nor while it waits for the lock of another peer's script. The
//! other peers would meanwhile return its delivered pops to their queues, and the jobs would run twice.

use super::SerialDatabases;
use super::notice::{Notice, Outbox, Report};
use crate::broken::mutant;
use crate::message::DatabaseId;
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use std::convert::Infallible;
use std::time::Duration;

/// Far below the timeout of a hold.
const INTERVAL: Duration = Duration::from_secs(1);

impl SerialDatabases {
    /// Sends reports forever. This must run on another thread than the databases. `backend` must have all rights.
    pub async fn send_reports(&self, backend: &impl RedisBackend) -> Infallible {
        let id = backend.runtime().random_fraction().to_bits();
        let mut outbox = Outbox::default();
        loop {
            backend.runtime().sleep(INTERVAL).await;
            outbox.poll();
            if !backend.is_in_cluster() {
                continue;
            }

            let mut send = |database, report| outbox.send(backend, &Notice::of_report(database, report));
            send(DatabaseId::DEFAULT, Report::Limit(self.usage.next_limit_report(id)));
            for (database, inbox) in DatabaseId::all().zip(&self.inboxes) {
                mutant!(WaitingHoldTimesOut, continue);
                let waiting = inbox.confirmations().waiting();
                if !waiting.is_empty() {
                    send(database, Report::Renewed(waiting));
                }
            }
        }
    }
}
