//! Counts the keys of the cluster, from one complete replica of each partition. Hash tags can make partitions very unequal.

use crate::limits::SURVEY_TIMEOUT_MS;
use crate::membership::{AdminReply, AdminRequest, RingReport};
use crate::message::DatabaseId;
use crate::ring::MemberInfo;
use crate::server::driver::SharedDriver;
use crate::server::handshake::{Credentials, dial_as_client};
use crate::wire::{decode_admin_reply, encode_admin_request};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The number of keys in each database, including expired ones that have not been reclaimed.
pub(crate) type KeyCounts = [u64; DatabaseId::COUNT];

struct Census {
    counts: KeyCounts,
    uncounted: BTreeSet<u16>,
}

/// Answers the driver's requests for key counts. Those that arrive during one census share the next.
pub(super) async fn serve_counts(driver: SharedDriver, credentials: Credentials) {
    let requests = driver.borrow().surveys.clone();
    loop {
        requests.count_arrived.notified().await;
        let waiting = requests.counting.take();

        // After a failure, the callers see their responders dropped.
        if !waiting.is_empty()
            && let Some(counts) = count(&driver, &credentials).await
        {
            for responder in waiting {
                _ = responder.send(counts);
            }
        }
    }
}

/// `None` unless every partition has been reported in time.
async fn count(driver: &SharedDriver, credentials: &Credentials) -> Option<KeyCounts> {
    let own = driver.borrow().peer.ring_report();
    let partitions = driver.borrow().peer.topology()?.serving().partitions();

    let mut census = Census { counts: KeyCounts::default(), uncounted: (0..partitions).collect() };
    census.add(&own);

    // Nothing is sent until the first poll, so a peer that has all partitions asks nobody.
    let others = own.members.iter().filter(|other| other.is_live && other.member.member != own.me.member);
    let mut reports = FuturesUnordered::from_iter(others.map(|other| inspect(&other.member, credentials)));

    let deadline = Instant::now() + Duration::from_millis(SURVEY_TIMEOUT_MS);
    while !census.uncounted.is_empty() {
        if let Some(report) = timeout_at(deadline, reports.next()).await.ok()?? {
            census.add(&report);
        }
    }
    Some(census.counts)
}

/// `None` if the member fails to report. Other owners of its partitions may still do so.
async fn inspect(member: &MemberInfo, credentials: &Credentials) -> Option<Box<RingReport>> {
    let (remote, mut established) = dial_as_client(&member.address, credentials).await.ok()?;
    if remote.member != member.member {
        return None;
    }

    let mut encoded = Ok(());
    established.connection.queue(|out| encoded = encode_admin_request(0, &AdminRequest::Inspect, out));
    encoded.ok()?;

    match decode_admin_reply(&established.round_trip().await.ok()?) {
        Ok(AdminReply::Report(report)) => Some(report),
        _ => None,
    }
}

impl Census {
    /// Adds the partitions that no earlier report had.
    fn add(&mut self, report: &RingReport) {
        let mut added = BTreeSet::new();
        for usage in report.partitions.iter().filter(|usage| usage.is_complete) {
            if self.uncounted.remove(&usage.partition) {
                added.insert(usage.partition);
                self.counts[0] = self.counts[0].saturating_add(usage.keys);
            }
        }

        for &(partition, database, keys) in &report.database_keys {
            if let Some(database) = DatabaseId::new(database.into())
                && added.contains(&partition)
            {
                self.counts[0] = self.counts[0].saturating_sub(keys.into());
                self.counts[database.index()] = self.counts[database.index()].saturating_add(keys.into());
            }
        }
    }
}
