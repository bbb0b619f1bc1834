//! Launches clusters, as in `Cluster::new("name", 3).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await`.

use super::http::Endpoint;
use super::{Folder, Frontend, Peer, connect, henge, until};
use henge::client::{Client, Options};
use henge::message::ClusterId;
use henge::unstable::client::RawClient;
use henge::unstable::ring::Change;

/// Peers and their directory.
pub struct Cluster {
    // Declared first, so that the processes exit before their directory is removed.
    pub peers: Vec<Peer>,
    pub folder: Folder,
}

impl Cluster {
    /// `count` unstarted peers, from `peer-1` on, in a directory called `name`.
    pub fn new(name: &str, count: usize) -> Cluster {
        let folder = Folder::new(name);
        let peers = (1..=count).map(|number| Peer::new(folder.path(), &format!("peer-{number}"))).collect();
        Cluster { peers, folder }
    }

    /// A running cluster with the default settings.
    pub async fn formed(name: &str, count: usize) -> Cluster {
        Cluster::new(name, count).form().await
    }

    /// Adds frontends to every peer.
    pub fn serving(mut self, frontends: &[Frontend]) -> Cluster {
        for peer in &mut self.peers {
            peer.serve(frontends);
        }
        self
    }

    /// Adds flags of `henge serve` to every peer.
    pub fn flags(mut self, flags: &[&str]) -> Cluster {
        for peer in &mut self.peers {
            peer.add_flags(flags);
        }
        self
    }

    /// Starts the peers, runs `henge form`, and waits until they are linked.
    pub async fn form(self) -> Cluster {
        self.form_with(&[]).await
    }

    /// Like `form`, with flags for `henge form`.
    pub async fn form_with(mut self, flags: &[&str]) -> Cluster {
        self.start().await;

        let addresses: Vec<&str> = self.peers.iter().map(|peer| peer.address.as_str()).collect();
        let formed = henge(&[&["form"], flags, &addresses].concat()).await;
        assert_eq!(formed.code, Some(0), "{formed:?}");

        self.linked().await;
        self
    }

    /// Forms the cluster as release 0.1.0 does, with protocol 1. The peer at index `absent` is stopped before it could link.
    pub async fn form_old_without(mut self, absent: usize) -> Cluster {
        self.start().await;

        let client = Client::connect(&self.addresses(), Options::default()).await.unwrap();
        let mut founders = Vec::new();
        for address in self.addresses() {
            founders.push(client.describe_at(&address).await.unwrap().info);
        }
        let cluster = ClusterId(1);
        let change = Change::Formed { cluster, secret: [1; 16], partitions: 16, replicas: 3, placement_rule: 1, founders };

        client.form_at(&self.peers[absent].address, change.clone()).await.unwrap();
        assert!(self.peers[absent].stop().await.success());
        for peer in self.peers.iter().filter(|peer| peer.name != self.peers[absent].name) {
            client.form_at(&peer.address, change.clone()).await.unwrap();
        }

        self.linked().await;
        self
    }

    /// Starts all peers, and waits until each responds.
    pub async fn start(&mut self) {
        for peer in &mut self.peers {
            peer.start().await;
        }
    }

    /// Restarts each peer in turn, gracefully, and waits for its links.
    pub async fn restart_all(&mut self) {
        for index in 0..self.peers.len() {
            assert!(self.peers[index].stop().await.success());
            self.peers[index].start().await;
            self.linked().await;
        }
    }

    /// Waits until every running peer is linked to exactly the other running peers.
    pub async fn linked(&mut self) {
        let mut running: Vec<String> =
            self.peers.iter_mut().filter_map(|peer| peer.is_running().then(|| peer.address.clone())).collect();
        running.sort();
        linked(&running).await;
    }

    pub fn addresses(&self) -> Vec<String> {
        self.peers.iter().map(|peer| peer.address.clone()).collect()
    }

    pub fn resp_addresses(&self) -> Vec<String> {
        self.peers.iter().map(|peer| peer.resp().to_string()).collect()
    }

    /// An HTTP client for each peer.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.peers.iter().map(Peer::http).collect()
    }

    pub async fn client(&self) -> Client {
        connect(&self.addresses()).await
    }

    /// Asserts that no peer has logged a panic.
    pub fn check_events(&self) {
        for peer in &self.peers {
            let stderr = peer.stderr();
            assert!(!stderr.contains("panicked"), "{}: {stderr}", peer.name);
        }
    }
}

/// Waits until each peer in `running` is linked to exactly the others.
pub async fn linked(running: &[String]) {
    until("links between all running peers", async || {
        let client = Client::connect(running, Options::default()).await.ok()?;
        for address in running {
            let status = client.status_at(address).await.ok()?;
            let mut up: Vec<&String> = status.links.iter().filter(|link| link.up).map(|link| &link.address).collect();
            up.push(address);
            up.sort();
            let mut expected: Vec<&String> = running.iter().collect();
            expected.sort();
            if up != expected {
                return None;
            }
        }
        Some(())
    })
    .await;
}
