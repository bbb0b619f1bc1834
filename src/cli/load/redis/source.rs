//! The servers that a load reads: one, or all masters of a Redis Cluster.

use super::connection::with_advice;
use super::endpoint::Endpoint;
use super::feed::{Feed, Pace};
use super::selection::Selection;
use super::server::Server;
use super::snapshot::Sources;
use super::{Batch, Exit, Options};
use bytes::Bytes;
use futures_util::future::try_join_all;
use indicatif::ProgressBar;
use std::collections::{BTreeSet, VecDeque};
use tokio::sync::mpsc;

/// The most memory for the changes that wait at all servers. As many again may be in the round that is being copied.
/// From 28 MiB on, short names would double the hash tables of both.
const BACKLOG_BYTES_MAX: usize = 24 << 20;
const ONE_NODE_ADVICE: &str = "to read the masters one by one, run this command with --one-node for each";

pub(super) struct Source {
    /// At least one.
    pub servers: Vec<Server>,
}

/// The rest of a pass over all keys.
pub(super) struct Scan {
    /// Each is the index of a server and one of its databases.
    parts: VecDeque<(usize, u64)>,
    /// The position in the first part.
    cursor: u64,
}

impl Scan {
    pub fn is_done(&self) -> bool {
        self.parts.is_empty()
    }
}

impl Source {
    pub async fn connect(endpoint: &Endpoint, selection: &Selection, options: &Options) -> Result<Source, Exit> {
        let first = Server::connect(endpoint, selection, options.value_bytes_max()).await?;
        if options.one_node || !first.continuity.is_cluster {
            return Ok(Source { servers: vec![first] });
        }

        let refusal = |problem: &str| Exit::new(Exit::REFUSED, format!("{problem}; {ONE_NODE_ADVICE}"));
        let Some(slots) = &first.continuity.slots else {
            return Err(refusal("that is a node of a Redis Cluster, and it refuses CLUSTER NODES, which names the masters"));
        };
        if !slots.has_all_slots() {
            return Err(refusal("that node of a Redis Cluster knows no master for some slots"));
        }
        if slots.is_sole_master() {
            return Ok(Source { servers: vec![first] });
        }

        // Even the first node is reached at its own address, since the given name may stand for any node.
        let mut servers = Vec::new();
        for (id, address) in slots.masters(endpoint.tls.is_some()) {
            let server = Server::connect(&endpoint.at(&address), selection, options.value_bytes_max()).await;
            let server =
                server.map_err(|exit| if exit.code == Exit::UNAVAILABLE { with_advice(exit, ONE_NODE_ADVICE) } else { exit })?;
            if !server.continuity.slots.as_ref().is_some_and(|own| own.is_from(id) && own.has_same_owners(slots)) {
                let problem = "the nodes of the Redis Cluster disagree about the masters of its slots";
                return Err(Exit::new(
                    Exit::REFUSED,
                    format!("{problem}; repeat the command once redis-cli --cluster check passes"),
                ));
            }
            servers.push(server);
        }
        Ok(Source { servers })
    }

    pub fn count_keys(&self) -> u64 {
        self.servers.iter().map(|server| server.continuity.selected_keys()).fold(0, u64::saturating_add)
    }

    /// The function libraries of all servers, each once.
    pub async fn libraries(&mut self) -> Result<Sources, Exit> {
        let mut sources = BTreeSet::new();
        for server in &mut self.servers {
            match server.libraries().await? {
                Ok(own) => sources.extend(own),
                unreadable => return Ok(unreadable),
            }
        }

        // A server that has restarted may have lost them.
        self.check().await?;
        Ok(Ok(Vec::from_iter(sources)))
    }

    /// How the reading has gone.
    pub async fn final_notes(&mut self) -> Result<Vec<String>, Exit> {
        Ok(try_join_all(self.servers.iter_mut().map(Server::final_notes)).await?.concat())
    }

    pub fn feeds(&self) -> impl Iterator<Item = &Feed> {
        self.servers.iter().filter_map(|server| server.feed.as_ref())
    }

    /// Gives a feed to each server that has none, or one with a gap.
    pub async fn open_feeds(&mut self) -> Result<(), Exit> {
        let bytes_max = BACKLOG_BYTES_MAX / self.servers.len();
        let lacking = self.servers.iter_mut().filter(|server| server.feed.as_ref().is_none_or(Feed::has_gap));
        try_join_all(lacking.map(|server| server.open_feed(bytes_max))).await.map(drop)
    }

    /// Runs [`Server::check`] for all servers.
    pub async fn check(&mut self) -> Result<(), Exit> {
        try_join_all(self.servers.iter_mut().map(Server::check)).await.map(drop)
    }

    /// Begins a scan, which reads at least the keys that exist throughout.
    pub async fn begin_scan(&mut self) -> Result<Scan, Exit> {
        self.check().await?;
        let mut parts = VecDeque::new();
        for (index, server) in self.servers.iter().enumerate() {
            parts.extend(server.selected_databases().into_iter().map(|database| (index, database)));
        }
        Ok(Scan { parts, cursor: 0 })
    }

    /// Continues a scan to its end, or until a feed's changes must be copied so that it does not overflow.
    pub async fn scan(&mut self, scan: &mut Scan, sender: mpsc::Sender<Batch>, progress: &ProgressBar) -> Result<(), Exit> {
        while let Some(&(index, database)) = scan.parts.front() {
            scan.cursor = self.servers[index].scan(database, scan.cursor, &sender, progress).await?;
            if scan.cursor == 0 {
                scan.parts.pop_front();
            }
            if self.feeds().any(Feed::is_half_full) {
                break;
            }
        }
        self.check().await
    }

    /// Reads the keys that have changed so far.
    pub async fn read_changes(&mut self, pace: Pace, sender: mpsc::Sender<Batch>) -> Result<(), Exit> {
        self.check().await?;
        for server in &mut self.servers {
            server.read_changes(pace, &sender).await?;
        }
        Ok(())
    }

    /// Returns the names that a database lacks. With `--one-node`, the names of other nodes' slots are left out.
    pub async fn select_missing(&mut self, database: u64, mut names: Vec<Bytes>) -> Result<Vec<Bytes>, Exit> {
        let mut missing = Vec::new();
        for server in &mut self.servers {
            if !names.is_empty() {
                missing.extend(server.select_missing(database, &mut names).await?);
            }
        }
        Ok(missing)
    }
}
