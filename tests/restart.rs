//! Acknowledged writes survive both a clean stop and a SIGKILL of all peers.

use crate::harness;
use crate::harness::values::{read_all, write};
use crate::harness::{Cluster, Folder, Process, assert_contains, connect, free_base_port, until};
use rustix::process::Signal;
use std::path::Path;

const PEERS: u16 = 5;
const DOCUMENTS: usize = 500;

/// A cluster run by `henge up`.
struct Up<'f> {
    folder: &'f Path,
    base_port: u16,
    arguments: Vec<String>,
}

impl Up<'_> {
    /// Starts `henge up` and waits until it prints `expected`.
    async fn start(&self, expected: &str) -> Process {
        let mut up = Process::start(self.folder, "up", &self.arguments);
        until(&format!("`henge up` to print {expected:?}"), async || {
            assert!(up.exit_status().is_none(), "`henge up` exited: {}", up.stderr());
            up.stdout().contains(expected).then_some(())
        })
        .await;
        up
    }

    fn addresses(&self) -> Vec<String> {
        (1..=PEERS).map(|number| format!("127.0.0.1:{}", self.base_port + number)).collect()
    }

    /// The PID in a peer's lock file.
    fn pid_of(&self, peer: u16) -> u32 {
        let lock = self.folder.join(format!("data/peer-{peer}/LOCK"));
        std::fs::read_to_string(lock).expect("a lock").trim().parse().expect("a valid PID")
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_stopping_and_killing_all_peers() {
    let folder = Folder::new("restart");
    let base_port = free_base_port(PEERS);
    let data = folder.path().join("data").display().to_string();
    let arguments = ["up", "--peers", &PEERS.to_string(), "--base-port", &base_port.to_string(), "--dir", &data];
    let cluster = Up { folder: folder.path(), base_port, arguments: arguments.map(String::from).into() };

    let mut up = cluster.start("The cluster is formed").await;
    write(&connect(&cluster.addresses()).await, 0..DOCUMENTS).await;
    up.signal(Signal::TERM);
    assert_eq!(up.wait().await.code(), Some(0), "{}", up.stderr());
    assert_contains(&up.stderr(), &["stopping 5 peers"]);
    assert!(!up.stderr().contains("did not stop"), "{}", up.stderr());

    let mut up = cluster.start("The cluster is back").await;
    read_all(&connect(&cluster.addresses()).await, 0..DOCUMENTS).await;
    // These writes are followed by SIGKILL instead of a clean stop.
    let client = connect(&cluster.addresses()).await;
    write(&client, DOCUMENTS..2 * DOCUMENTS).await;
    for peer in 1..=PEERS {
        harness::process::kill_grandchild(cluster.pid_of(peer), up.id());
    }
    until("a restart command for each peer", async || {
        let lines = up.stderr();
        let all_exited = (1..=PEERS).all(|peer| lines.contains(&format!("peer-{peer} exited (killed by signal 9)")));
        (all_exited && lines.matches(" serve --dir ").count() == usize::from(PEERS)).then_some(())
    })
    .await;
    up.signal(Signal::INT);
    assert_eq!(up.wait().await.code(), Some(0), "{}", up.stderr());

    let restarts = up.stdout().matches("The cluster is back").count();
    let mut up = Process::start(cluster.folder, "up", &cluster.arguments);
    until("the cluster to restart", async || {
        assert!(up.exit_status().is_none(), "`henge up` exited: {}", up.stderr());
        (up.stdout().matches("The cluster is back").count() > restarts).then_some(())
    })
    .await;
    read_all(&connect(&cluster.addresses()).await, 0..2 * DOCUMENTS).await;
    up.signal(Signal::TERM);
    assert_eq!(up.wait().await.code(), Some(0), "{}", up.stderr());
}

#[tokio::test]
async fn a_new_cluster_reports_no_failed_requests() {
    let cluster = Cluster::formed("no-failures", 3).await;
    for peer in &cluster.peers {
        assert_eq!(peer.status().await.unwrap().member.requests.failed, 0);
    }
}

#[tokio::test]
async fn a_client_accepts_an_unlimited_deadline() {
    let cluster = Cluster::formed("unlimited-deadline", 1).await;
    let options = henge::client::Options { deadline: std::time::Duration::MAX, ..Default::default() };
    let client = henge::client::Client::connect(&cluster.addresses(), options).await.unwrap();
    assert_eq!(client.status().await.unwrap().member.name, "peer-1");
}

#[tokio::test]
async fn up_warns_of_flags_that_have_no_effect() {
    let folder = Folder::new("up-unused-flags");
    let base_port = free_base_port(1).to_string();
    let dir = folder.path().join("data").display().to_string();

    for (name, flags, unused) in [
        ("new", "--peers 1 --replicas 1 --partitions 16", &[][..]),
        ("same", "--replicas 1 --partitions 16", &[]),
        ("defaults", "", &[]),
        ("other", "--replicas 3 --partitions 32", &["--replicas 3", "--partitions 32"]),
        ("client", "--peer 3 --token-file t --tls-ca c --in-zone z", &["--peer", "--token-file", "--tls-ca", "--in-zone"]),
    ] {
        let arguments = ["up", "--base-port", &base_port, "--dir", &dir].into_iter().chain(flags.split_whitespace());
        let mut up = Process::start(folder.path(), name, &Vec::from_iter(arguments.map(String::from)));
        until("the banner", async || up.stdout().contains("Ctrl-C").then_some(())).await;

        let stderr = up.stderr();
        let warned = stderr.lines().filter_map(|line| Some(line.strip_prefix("warning: ")?.split_once(" has no effect")?.0));
        assert_eq!(Vec::from_iter(warned), unused, "{stderr}");

        up.signal(Signal::TERM);
        assert!(up.wait().await.success());
    }
}
