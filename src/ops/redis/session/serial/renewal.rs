//! Keeps the holds of delivered pops from timing out while their confirmations wait.
//!
//! A sequencer reads no mail during a long script in any database, nor while it waits for the lock of another peer's script. The
//! other peers would meanwhile return its pops to their queues, and the jobs would run twice.

use super::SerialDatabases;
use super::notice::{Notice, Outbox, PROTOCOL_REPORTS, Report};
use crate::broken::mutant;
use crate::message::DatabaseId;
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::Head;
use std::convert::Infallible;
use std::time::Duration;

/// Far below the timeout of a hold.
const INTERVAL: Duration = Duration::from_secs(1);

impl SerialDatabases {
    /// Renews holds forever. This must run on another thread than the databases. `backend` must have all rights.
    pub async fn renew_holds(&self, backend: &impl RedisBackend) -> Infallible {
        let mut outbox = Outbox::default();
        loop {
            backend.runtime().sleep(INTERVAL).await;
            outbox.poll();

            for (database, inbox) in DatabaseId::all().zip(&self.inboxes) {
                mutant!(WaitingHoldTimesOut, continue);
                let waiting = inbox.confirmations().waiting();
                if !waiting.is_empty() && backend.cluster_protocol() >= Some(PROTOCOL_REPORTS) {
                    let report = Some(Report::Renewed(waiting));
                    outbox.send(backend, &Notice { report, ..Notice::new(database, Head::default()) });
                }
            }
        }
    }
}
