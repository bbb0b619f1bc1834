//! The order of members by distance: the client's own zone first, then the others by their measured round trip.
//!
//! Distance is a property of zones. Members of one zone always tie, so the noise of single measurements cannot unbalance them.

use super::endpoint::Endpoint;
use super::handle::{Client, RESPONSE_GRACE};
use super::ring::RingView;
use crate::hedging::round_trip::magnitude;
use crate::message::{Request, RingTable};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// How long a refresh of the ring waits for its probes.
const PROBE_WAIT: Duration = Duration::from_millis(500);

/// How far away a zone is; nearer is less.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Distance {
    Own,
    Nearby,
    /// A client that makes only a few requests thus stays with a nearby contact point, and measures nothing.
    Unmeasured,
    /// Has the [`magnitude`] of the round trip.
    Far(u8),
}

impl Client {
    /// The distance of each member. `endpoints` are theirs.
    pub(super) fn distances(&self, table: &RingTable, endpoints: &[Arc<Endpoint>]) -> Vec<Distance> {
        let mut round_trips: BTreeMap<&str, Duration> = BTreeMap::new();
        for (member, round_trip) in endpoints.iter().chain(&self.inner.seeds).filter_map(|endpoint| endpoint.round_trip()) {
            if let Some(known) = table.members.iter().find(|known| known.member == member) {
                let shortest = round_trips.entry(&known.zone).or_insert(round_trip);
                *shortest = round_trip.min(*shortest);
            }
        }

        let distance = |zone: &str| match round_trips.get(zone).map(|round_trip| magnitude(round_trip.as_millis() as u64)) {
            _ if self.connector().zone.as_deref() == Some(zone) => Distance::Own,
            Some(0) => Distance::Nearby,
            Some(magnitude) => Distance::Far(magnitude),
            None => Distance::Unmeasured,
        };
        table.members.iter().map(|known| distance(&known.zone)).collect()
    }

    /// Measures the round trip to one member of each zone, if there are several.
    pub(super) async fn measure_zones(&self, view: &RingView) {
        let mut zones: BTreeMap<&str, Vec<&Arc<Endpoint>>> = BTreeMap::new();
        for (known, endpoint) in view.table.members.iter().zip(&view.endpoints) {
            zones.entry(&known.zone).or_default().push(endpoint);
        }
        if zones.len() == 1 {
            return;
        }

        let chosen = zones.into_values().filter_map(|members| {
            members.into_iter().filter(|endpoint| !endpoint.is_avoided()).min_by_key(|endpoint| !endpoint.is_open())
        });
        let deadline = Instant::now() + PROBE_WAIT;
        // Collected, so that all probes start before the first is awaited.
        for probe in Vec::from_iter(chosen.map(|endpoint| self.probe(endpoint))) {
            // A late one counts at the next refresh.
            let _ = timeout_at(deadline, probe).await;
        }
    }

    /// Sends a request that does no work, in the background. The endpoint records that it was answered, and how soon.
    pub(super) fn probe(&self, endpoint: &Arc<Endpoint>) -> JoinHandle<()> {
        let endpoint = endpoint.clone();
        let connector = self.connector().clone();
        // Wait as long as a write would: a timeout closes the connection and fails its other pending calls.
        let timeout = connector.options.deadline + RESPONSE_GRACE;
        tokio::spawn(async move {
            let Ok(channel) = endpoint.channel(&connector).await else { return };
            let started = Instant::now();
            if channel.call(&Request::Describe, timeout).await.is_ok() {
                endpoint.record_round_trip(started.elapsed());
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::testing::{MockPeer, three_peers};
    use crate::client::tests::{get, key};
    use crate::client::{Connector, Options};
    use crate::message::{KeyOperation, Transaction};

    /// Three peers in the zones `a`, `b` and `c`, and a client with these round trips to the two owners of [`key`] (milliseconds).
    async fn connect(zone: Option<&str>, round_trips: [u64; 2]) -> (Vec<MockPeer>, Client) {
        let peers = three_peers().await;
        let mut table = peers[0].table.lock().unwrap().clone().unwrap();
        table.members.iter_mut().zip(["a", "b", "c"]).for_each(|(member, zone)| member.zone = zone.into());
        let options = Options { hedges: false, ..Options::default() };
        let connector = Connector { zone: zone.map(String::from), ..options.into() };
        let client = Client::connect_with(std::slice::from_ref(&peers[2].founder.address), connector).await.unwrap();
        for (endpoint, ms) in client.view().unwrap().endpoints.iter().zip(round_trips) {
            endpoint.channel(client.connector()).await.unwrap();
            endpoint.record_round_trip(Duration::from_millis(ms));
        }
        client.install_ring(table);
        (peers, client)
    }

    #[tokio::test]
    async fn requests_go_to_the_own_zone_then_the_nearest_then_the_first_owner() {
        for (zone, round_trips, expected) in [
            (None, [60, 1], 1),
            (None, [160, 60], 1),
            (None, [70, 60], 0),
            (None, [3, 1], 0),
            (Some("b"), [1, 60], 1),
            (Some("c"), [60, 1], 1),
        ] {
            let (peers, client) = connect(zone, round_trips).await;
            client.get(get()).await.unwrap();
            let has_read = |peer: &MockPeer| peer.take_received().iter().any(|request| matches!(request, Request::Read(_)));
            assert_eq!(peers.iter().position(has_read), Some(expected), "{zone:?} {round_trips:?}");
        }
    }

    #[tokio::test]
    async fn a_transaction_goes_to_its_proposer_however_far() {
        let (peers, client) = connect(Some("b"), [60, 1]).await;
        client.transact(Transaction::new([KeyOperation::new(key())])).await.unwrap();
        assert_eq!(Vec::from_iter(peers.iter().map(MockPeer::transactions)), [1, 0, 0]);
    }
}
