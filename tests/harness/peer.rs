//! Test peers and clusters.

use super::process::Process;
use super::{Folder, connect, free_ports, henge, until};
use henge::client::{Client, Options};
use henge::message::Status;
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

/// One peer, running or not.
pub struct Peer {
    pub name: String,
    pub address: String,
    pub dir: PathBuf,
    /// Extra arguments for `serve`.
    pub arguments: Vec<String>,
    /// Wrapper command and its arguments; empty to run the peer directly.
    pub wrapper: Vec<String>,
    folder: PathBuf,
    process: Option<Process>,
}

impl Peer {
    /// An unstarted peer with a free port and a data directory under `folder`.
    pub fn new(folder: &Path, name: &str) -> Peer {
        let address = format!("127.0.0.1:{}", free_ports(1));
        let (name, dir) = (name.to_string(), folder.join(name));
        Peer { name, address, dir, arguments: Vec::new(), wrapper: Vec::new(), folder: folder.to_path_buf(), process: None }
    }

    /// Spawns the peer without waiting for it.
    pub fn launch(&mut self) -> &mut Process {
        let dir = self.dir.display().to_string();
        let mut arguments: Vec<String> =
            ["serve", "--dir", &dir, "--listen", &self.address, "--stop-at-eof"].map(Into::into).into();
        arguments.extend(self.arguments.iter().cloned());
        self.process.insert(Process::start_wrapped(&self.wrapper, &self.folder, &self.name, &arguments))
    }

    /// Starts the peer and waits until it responds.
    pub async fn start(&mut self) {
        let (name, address) = (self.name.clone(), self.address.clone());
        let process = self.launch();
        until(&format!("a response from {name}"), async || {
            assert!(process.exit_status().is_none(), "{name} exited: {}", process.stderr());
            Client::connect(std::slice::from_ref(&address), Options::default()).await.ok()
        })
        .await;
    }

    /// Starts a peer that is expected to exit. Returns the exit code and this run's stderr.
    pub async fn run_until_exit(&mut self) -> (Option<i32>, String) {
        let before = self.stderr().len();
        let status = self.launch().wait().await;
        self.process = None;
        (status.code(), self.stderr().split_off(before))
    }

    /// Sends the peer a signal.
    pub fn signal(&mut self, signal: Signal) {
        self.process.as_mut().expect("the peer is running").signal(signal);
    }

    /// Kills the peer with SIGKILL.
    pub async fn kill(&mut self) {
        let mut process = self.process.take().expect("the peer is running");
        process.signal(Signal::KILL);
        process.wait().await;
    }

    /// Stops the peer cleanly with SIGTERM.
    pub async fn stop(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("the peer is running");
        process.signal(Signal::TERM);
        process.wait().await
    }

    /// Waits for the peer to exit.
    pub async fn wait(&mut self) -> ExitStatus {
        let status = self.process.as_mut().expect("the peer is running").wait().await;
        self.process = None;
        status
    }

    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    /// The peer's stderr from all runs.
    pub fn stderr(&self) -> String {
        let path = self.folder.join(format!("{}.err", self.name));
        String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
    }

    /// The peer's status, or `None` if it does not respond.
    pub async fn status(&self) -> Option<Status> {
        let client = Client::connect(std::slice::from_ref(&self.address), Options::default()).await.ok()?;
        client.status_at(&self.address).await.ok()
    }
}

/// A bootstrapped cluster and its directory.
pub struct Cluster {
    // Declared first, so that the processes exit before their directory is removed.
    pub peers: Vec<Peer>,
    pub folder: Folder,
}

impl Cluster {
    /// Starts `count` peers in a directory called `name`, runs `henge form`, and waits until they are linked.
    pub async fn formed(name: &str, count: usize) -> Cluster {
        let folder = Folder::new(name);
        let peers = (1..=count).map(|number| Peer::new(folder.path(), &format!("peer-{number}"))).collect();
        Cluster::from_peers(peers, folder).await
    }

    /// Starts these peers, runs `henge form`, and waits until they are linked.
    pub async fn from_peers(peers: Vec<Peer>, folder: Folder) -> Cluster {
        let mut cluster = Cluster { peers, folder };
        cluster.form().await;
        cluster
    }

    async fn form(&mut self) {
        for peer in &mut self.peers {
            peer.start().await;
        }
        let addresses = self.addresses();
        let mut arguments = vec!["form"];
        arguments.extend(addresses.iter().map(String::as_str));
        let formed = henge(&arguments).await;
        assert_eq!(formed.code, Some(0), "{formed:?}");
        self.linked().await;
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
