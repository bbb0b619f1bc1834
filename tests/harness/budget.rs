//! Runs a load against peers with a small `--memory`, and checks what it costs them and their other clients.

use super::{Cluster, Frontend, machine};
use crate::resp_client::Redis;
use henge::unstable::limits::MEMORY_BYTES_MIN;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// The usual `--memory` of each peer.
const MEMORY_BYTES: u64 = 256 << 20;
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// A cluster that serves Redis and HTTP with a small `--memory`.
pub struct Budget {
    pub cluster: Cluster,
    /// The resident size that no peer may reach.
    peak_bytes_max: u64,
}

/// How long a load made another client wait. Times are those that the peer has spent on a processor, so that a busy machine does
/// not change them.
#[derive(Debug)]
pub struct Waits {
    longest_ticks: u64,
    load_ticks: u64,
}

impl Budget {
    /// Forms a cluster of `count` peers, which get these further flags.
    pub async fn form(name: &str, count: usize, flags: &[&str]) -> Budget {
        Budget::form_with_memory(name, count, MEMORY_BYTES, flags).await
    }

    /// Like [`Budget::form`], with the least `--memory`.
    pub async fn form_with_least_memory(name: &str, count: usize, flags: &[&str]) -> Budget {
        Budget::form_with_memory(name, count, MEMORY_BYTES_MIN, flags).await
    }

    async fn form_with_memory(name: &str, count: usize, memory_bytes: u64, flags: &[&str]) -> Budget {
        machine::reserve_a_core();
        let memory = format!("{}MiB", memory_bytes >> 20);
        let cluster = Cluster::new(name, count).serving(&[Frontend::Resp, Frontend::Http]);
        Budget { cluster: cluster.flags(&["--memory", &memory]).flags(flags).form().await, peak_bytes_max: memory_bytes }
    }

    /// Forms three peers with the least `--memory`, whose keys under `cache:` are a cache.
    pub async fn form_cache(name: &str, partitions: usize) -> Budget {
        machine::reserve_a_core();
        let memory = format!("{}MiB", MEMORY_BYTES_MIN >> 20);
        let flags = ["--memory", &memory, "--sync", "never", "--evict", "cache:"];
        let cluster = Cluster::new(name, 3).serving(&[Frontend::Resp]).flags(&flags);
        let cluster = cluster.form_with(&["--partitions", &partitions.to_string()]).await;
        Budget { cluster, peak_bytes_max: MEMORY_BYTES_MIN }
    }

    /// A client of the first peer.
    pub async fn redis(&self) -> Redis {
        Redis::connect(self.cluster.peers[0].resp()).await
    }

    /// Runs a load while another client keeps reading at the first peer. Then asserts that no peer has ever exceeded its memory.
    pub async fn run(&self, load: impl Future<Output = ()>) -> Waits {
        let peer = &self.cluster.peers[0];
        let mut bystander = self.redis().await;
        let began = peer.processor_ticks();
        let is_over = Cell::new(false);

        let load = async {
            load.await;
            is_over.set(true);
        };
        let probes = async {
            let mut longest_ticks = 0;
            while !is_over.get() {
                let sent = peer.processor_ticks();
                assert_eq!(bystander.call("GET bystander").await, "nil");
                longest_ticks = longest_ticks.max(peer.processor_ticks() - sent);
                sleep(PROBE_INTERVAL).await;
            }
            longest_ticks
        };
        let ((), longest_ticks) = tokio::join!(load, probes);

        for peer in &self.cluster.peers {
            peer.assert_peak_memory_below(self.peak_bytes_max);
        }
        self.cluster.check_events();
        Waits { longest_ticks, load_ticks: peer.processor_ticks() - began }
    }
}

impl Waits {
    /// Asserts that the other client was served between the commands of the load, instead of after most of them.
    #[track_caller]
    pub fn assert_interleaved(&self) {
        assert!(3 * self.longest_ticks < self.load_ticks, "{self:?}");
    }
}
