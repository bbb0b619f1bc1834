//! The client's copy of the ring, which follows membership and address changes.

use super::distance::Distance;
use super::endpoint::Endpoint;
use super::handle::{Client, RESPONSE_GRACE};
use crate::message::{Reply, Request, RingTable};
use crate::ring::{MemberInfo, partition_of};
use smallvec::SmallVec;
use std::sync::{Arc, RwLock};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// A request that finds an older ring refreshes it. Replies to reads do not reveal that they were forwarded.
const RING_AGE_MAX: Duration = Duration::from_secs(5);
/// The maximum age of a first ring with zones that have yet to be measured. A single command ends sooner.
const FIRST_RING_AGE_MAX: Duration = Duration::from_millis(100);
/// Minimum time between background refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between the fetches for rejected requests, which are frequent during an outage.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long such a fetch may delay the rejection.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The cached ring, and the rate limits on fetching it. Each mutex is held during a fetch and has the earliest time for the next.
#[derive(Default)]
pub(super) struct RingCache {
    /// `None` until the cluster is formed.
    view: RwLock<Option<Arc<RingView>>>,
    next_refresh: Arc<Mutex<Option<Instant>>>,
    next_recheck: Mutex<Option<Instant>>,
}

/// The ring and one endpoint per member, in table order.
pub(super) struct RingView {
    pub(super) table: Arc<RingTable>,
    pub(super) endpoints: Vec<Arc<Endpoint>>,
    /// The owners of each partition, in preference order.
    pub(super) owners: Owners,
    /// The owners of each partition, nearest first.
    pub(super) nearest_owners: Owners,
    /// The distance of each member, in table order.
    pub(super) distances: Vec<Distance>,
    /// When it is due for a refresh. It remains usable, because any member forwards requests.
    pub(super) expires: Instant,
}

/// The owners of each partition, as indexes of members. They are stored inline, because every request looks them up.
pub(super) struct Owners(Vec<SmallVec<u16, 4>>);

impl Owners {
    /// The owners of a key; none if the table is malformed.
    pub(super) fn of(&self, key: &[u8]) -> &[u16] {
        match u16::try_from(self.0.len()) {
            Ok(partitions) if partitions.is_power_of_two() => &self.0[usize::from(partition_of(key, partitions).0)],
            _ => &[],
        }
    }
}

impl Client {
    /// Fetches the ring from the first peer that has one. Returns whether it succeeded.
    pub(super) async fn fetch_ring(&self) -> bool {
        let members = self.view().map(|view| view.endpoints.clone()).unwrap_or_default();
        for endpoint in self.inner.seeds.iter().chain(&members) {
            let Ok(channel) = endpoint.channel(self.connector()).await else { continue };
            let started = Instant::now();
            if let Ok(Reply::Ring(table)) = channel.call(&Request::Ring, self.options().deadline).await {
                endpoint.record_round_trip(started.elapsed());
                self.install_ring(table);
                return true;
            }
        }
        false
    }

    /// Fetches the ring in the background, unless that was done recently.
    pub(super) fn refresh_ring(&self) {
        let Ok(mut next) = self.inner.ring.next_refresh.clone().try_lock_owned() else { return };
        let Some(view) = self.view() else { return };
        if next.is_some_and(|earliest| Instant::now() < earliest) {
            return;
        }

        // A refresh after a failure must not wait for probes.
        let client = self.clone();
        let is_due = Instant::now() >= view.expires;
        tokio::spawn(async move {
            if is_due {
                client.measure_zones(&view).await;
            }
            client.refetch_ring(&view).await;
            *next = Some(Instant::now() + REFRESH_INTERVAL);
        });
    }

    /// Whether the ring now differs from `used`, by which a request was routed to `rejecter`. That peer is responsive and, if it
    /// is leaving, knows the new ring. Concurrent callers share one fetch.
    pub(super) async fn has_ring_changed(&self, used: Option<&RingView>, rejecter: &Endpoint, deadline: Instant) -> bool {
        let Some(used) = used else { return false };
        let has_changed = || self.view().is_some_and(|view| view.table != used.table);
        let recheck = async {
            let mut next = self.inner.ring.next_recheck.lock().await;
            if next.is_none_or(|earliest| Instant::now() >= earliest) && !has_changed() {
                if !self.fetch_ring_from(rejecter, used).await {
                    self.refresh_ring();
                }
                *next = (!has_changed()).then(|| Instant::now() + RECHECK_INTERVAL);
            }
        };

        // After a timeout, a background refresh may still have succeeded.
        let _ = timeout_at(deadline.min(Instant::now() + RECHECK_TIMEOUT), recheck).await;
        Instant::now() < deadline && has_changed()
    }

    async fn refetch_ring(&self, view: &RingView) {
        let mut sources: Vec<&Arc<Endpoint>> = view.endpoints.iter().chain(&self.inner.seeds).collect();
        // Random among equals: one peer's view may be stale.
        sources.sort_by_cached_key(|endpoint| (endpoint.is_avoided(), !endpoint.is_open(), rand::random::<u32>()));
        for endpoint in sources {
            if self.fetch_ring_from(endpoint, view).await {
                return;
            }
        }
    }

    async fn fetch_ring_from(&self, endpoint: &Endpoint, known: &RingView) -> bool {
        let options = self.options();
        // A seed's address may belong to another cluster by now.
        if let Ok(channel) = endpoint.channel(self.connector()).await
            && let Ok(Reply::Ring(table)) = channel.call(&Request::Ring, options.deadline.saturating_add(RESPONSE_GRACE)).await
            && table.cluster == known.table.cluster
        {
            self.install_ring(table);
            return true;
        }
        false
    }

    /// Installs a ring. A member whose ID and address are unchanged keeps its endpoint and connection. The other connections
    /// close when the requests that use the previous ring have ended.
    pub(super) fn install_ring(&self, table: RingTable) -> Arc<RingTable> {
        let old = self.view();
        let endpoint = |founder: &MemberInfo| {
            let existing = old.as_ref().and_then(|view| {
                let same = |known: &MemberInfo| known.member == founder.member && known.address == founder.address;
                view.table.members.iter().position(same).map(|index| view.endpoints[index].clone())
            });
            existing.unwrap_or_else(|| Arc::new(Endpoint::new(&founder.address, Some(founder.member))))
        };
        let endpoints: Vec<_> = table.members.iter().map(endpoint).collect();

        let owners = Owners(table.owners.iter().map(|owners| SmallVec::from(&owners[..])).collect());
        let mut nearest_owners = Owners(owners.0.clone());
        let distances = self.distances(&table, &endpoints);
        for owners in &mut nearest_owners.0 {
            owners.sort_by_key(|owner| distances.get(usize::from(*owner)));
        }

        let age_max = if old.is_none() && distances.contains(&Distance::Unmeasured) { FIRST_RING_AGE_MAX } else { RING_AGE_MAX };
        let table = Arc::new(table);
        let view = Arc::new(RingView {
            table: table.clone(),
            endpoints,
            owners,
            nearest_owners,
            distances,
            expires: Instant::now() + age_max,
        });
        *self.inner.ring.view.write().unwrap_or_else(|poisoned| poisoned.into_inner()) = Some(view);
        table
    }

    pub(super) fn view(&self) -> Option<Arc<RingView>> {
        self.inner.ring.view.read().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
    }
}
