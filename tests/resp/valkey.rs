//! A current Valkey, for the differential tests of what Redis 7.0 lacks.

use crate::harness::{Cluster, free_ports, tools, until};
use crate::resp_client::Redis;
use std::process::Stdio;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

pub(super) struct Valkey {
    pub address: String,
    _process: Child,
}

impl Valkey {
    /// Starts a server in the cluster's folder. Returns `None` if Valkey 9 is not installed.
    pub async fn start(cluster: &Cluster) -> Option<Valkey> {
        if !tools::available("sh", &["-c", "valkey-server --version | grep -F v=9."]) {
            return None;
        }

        let port = free_ports(1).to_string();
        let mut command = Command::new("valkey-server");
        command.args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--locale-collate", "C"]);
        let _process = command.current_dir(cluster.folder.path()).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let address = format!("127.0.0.1:{port}");
        until("valkey-server listens", async || TcpStream::connect(&address).await.ok()).await;
        Some(Valkey { address, _process })
    }

    pub async fn connect(&self) -> Redis {
        Redis::connect(&self.address).await
    }
}
