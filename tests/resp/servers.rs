//! A real Redis beside one peer that serves both ports.

use crate::harness::process::{self, CommandOutput, PROGRAM};
use crate::harness::{Cluster, Frontend, free_ports, tools, until};
use crate::resp_client::Redis;
use std::path::Path;
use std::process::Stdio;
use tokio::net::TcpStream;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/rdb");
/// The digest covers neither the times of expiry nor consumer groups.
const PROBES: [&str; 8] = [
    "DEBUG DIGEST",
    "PEXPIRETIME session",
    "PEXPIRETIME hash",
    "PEXPIRETIME zset",
    "XPENDING stream workers",
    "XPENDING stream idle",
    "XRANGE stream-empty - +",
    "XADD stream-empty 7-7 f v",
];

pub struct Servers {
    pub cluster: Cluster,
    pub redis: Redis,
    pub port: u16,
    _redis_server: tokio::process::Child,
}

/// Starts a Redis, and returns its port. It ends when the process is dropped.
pub async fn start_redis(folder: &Path, flags: &[&str]) -> (u16, tokio::process::Child) {
    let port = free_ports(1);
    let mut command = tokio::process::Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--enable-debug-command", "yes"]).args(flags);
    let server = command.current_dir(folder).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();

    until("redis-server listens", async || TcpStream::connect(("127.0.0.1", port)).await.ok()).await;
    (port, server)
}

impl Servers {
    /// Returns `None` if Redis 7.0 is not installed.
    pub async fn start(name: &str) -> Option<Servers> {
        Servers::start_with(name, &[]).await
    }

    pub async fn start_with(name: &str, flags: &[&str]) -> Option<Servers> {
        if !tools::available("sh", &["-c", "redis-server --version | grep -F v=7.0."]) {
            return None;
        }

        let cluster =
            Cluster::new(name, 1).serving(&[Frontend::Resp, Frontend::Serial]).flags(&[&["--resp-allow", "flush"], flags].concat());
        let cluster = cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await;

        let (port, _redis_server) = start_redis(cluster.folder.path(), &[]).await;
        Some(Servers { cluster, redis: Redis::connect(&format!("127.0.0.1:{port}")).await, port, _redis_server })
    }

    /// Runs a script in the cluster's folder, where `henge` and `redis` are clients, `$URL` is that of Redis, and `$F` is the
    /// folder of the fixtures.
    pub async fn shell(&self, script: &str, code: i32) -> CommandOutput {
        let henge = format!("henge() {{ '{PROGRAM}' --peer {} \"$@\"; }}", self.cluster.peers[0].address);
        let redis = format!("redis() {{ redis-cli -p {} \"$@\"; }}", self.port);

        let mut shell = process::command("bash");
        shell.args(["-eo", "pipefail", "-c", &format!("{henge}; {redis}; {script}")]);
        shell.env("F", FIXTURES).env("URL", self.url());
        let output = process::run(shell.current_dir(self.cluster.folder.path())).await;
        assert_eq!(output.code, Some(code), "{script}: {output:?}");
        output
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    pub async fn connect(&self, port: Frontend) -> Redis {
        Redis::connect(self.cluster.peers[0].address_of(port)).await
    }

    pub async fn probe_redis(&mut self) -> Vec<String> {
        self.redis.pipeline(&PROBES.map(String::from)).await
    }
}
