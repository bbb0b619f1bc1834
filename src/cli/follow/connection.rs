//! A follower's access to one cluster, over months.

use crate::backup::log::Scope;
use crate::cli::clock::RemoteClock;
use crate::cli::cluster::survey::inspect;
use crate::cli::key_filter::KeyFilter;
use crate::cli::outage::{persist, reconnect};
use crate::cli::{Exit, GlobalArgs};
use crate::client::Client;
use crate::ops::PartitionCopy;
use crate::ring::ClusterId;
use futures_util::future::select_ok;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::Instant;

/// This machine's clock drifts, and the cluster's may be corrected.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);

pub(in crate::cli) struct Connection {
    global: GlobalArgs,
    client: RefCell<Client>,
    clock: Cell<RemoteClock>,
    clock_read_at: Cell<Instant>,
    pub cluster: ClusterId,
    pub partitions: u16,
}

impl Connection {
    /// Waits for as long as the cluster is unavailable, unless `may_wait` is false.
    pub async fn open(global: &GlobalArgs, may_wait: bool) -> Result<Connection, Exit> {
        if may_wait { persist(async || Connection::try_open(global).await).await } else { Connection::try_open(global).await }
    }

    async fn try_open(global: &GlobalArgs) -> Result<Connection, Exit> {
        let client = global.connect().await?;
        let ring = client.ring_table().await?;
        if !has_copies(&client, &global.peer).await? {
            let advice = "run this release at all of its peers, and then `henge cluster upgrade`";
            return Err(Exit::new(
                Exit::REFUSED,
                format!("the cluster at {} is too old for this; {advice}", global.peer.join(",")),
            ));
        }

        Ok(Connection {
            global: global.clone(),
            clock: Cell::new(RemoteClock::of_cluster(&client).await?),
            clock_read_at: Cell::new(Instant::now()),
            cluster: ring.cluster,
            partitions: partition_count(&client).await?,
            client: RefCell::new(client),
        })
    }

    pub fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    pub fn clock(&self) -> RemoteClock {
        self.clock.get()
    }

    pub fn scope(&self, filter: &KeyFilter) -> Scope {
        let prefix = (*filter != KeyFilter::AllDatabases).then(|| filter.prefix());
        Scope { cluster: self.cluster, partitions: self.partitions, prefix }
    }

    /// A new copy of each partition that can have selected keys.
    pub fn copies(&self, filter: &KeyFilter) -> Vec<PartitionCopy> {
        PartitionCopy::of_each_partition(&filter.subject(), self.partitions, Duration::from_secs(super::PATIENCE_SECONDS.into()))
    }

    /// Fails unless the same cluster responds. After an outage, it reads the credentials again.
    pub async fn check(&self) -> Result<(), Exit> {
        let mut client = self.client();
        let ring = match client.ring_table().await {
            Ok(ring) => ring,
            Err(failure) => {
                reconnect(&mut client, &self.global).await?;
                self.client.replace(client);
                return Err(failure.into());
            }
        };
        if ring.cluster != self.cluster {
            let message =
                format!("{} now belongs to cluster {}, instead of {}", self.global.peer.join(","), ring.cluster, self.cluster);
            return Err(Exit::new(Exit::REFUSED, message));
        }

        if self.clock_read_at.get().elapsed() >= CLOCK_INTERVAL {
            self.clock.set(RemoteClock::of_cluster(&client).await?);
            self.clock_read_at.set(Instant::now());
        }
        Ok(())
    }
}

/// True if the cluster can copy a partition with whole transactions.
pub(in crate::cli) async fn has_copies(client: &Client, contacts: &[String]) -> Result<bool, Exit> {
    let ring = client.ring_table().await?;
    let addresses = contacts.iter().chain(ring.members.iter().map(|member| &member.address));
    let (report, _) = select_ok(addresses.map(|address| Box::pin(inspect(address, client.connector())))).await?;
    Ok(report.ring.is_none_or(|ring| ring.config.has_copies()))
}

pub(in crate::cli) async fn partition_count(client: &Client) -> Result<u16, Exit> {
    let count = u16::try_from(client.ring_table().await?.owners.len()).ok().filter(|count| count.is_power_of_two());
    count.ok_or_else(|| Exit::new(Exit::REFUSED, "the peer sent an invalid ring"))
}
