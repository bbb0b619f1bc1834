//! Injects nemesis faults into a cluster and heals it.

use super::faults::{Kind, Step};
use crate::chaos::capabilities::Capabilities;
use crate::chaos::checker::Allowances;
use crate::chaos::cluster::{Cluster, name};
use crate::chaos::keeper::run;
use crate::chaos::program::{Launch, Program};
use crate::chaos::recorder::SharedHistory;
use crate::chaos::{WAIT_TIMEOUT, wait_until};
use crate::rng::SimRng;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A cluster and the record of faults injected into it.
pub struct Injector<'a> {
    /// The binary under test.
    pub program: &'a Program,
    /// Host capabilities.
    pub capabilities: &'a Capabilities,
    /// The peers.
    pub cluster: Cluster,
    /// The current history.
    pub shared_history: SharedHistory,
    /// Faults actually injected, by name.
    pub counts: BTreeMap<&'static str, u64>,
    /// Faults in the current history that weaken the guarantees.
    pub allowances: Allowances,
    /// Random number generator.
    pub rng: SimRng,
    /// Replay connections in progress.
    pub replays: JoinSet<Result<(), String>>,
}

/// How long to wait for an injected sync failure to trigger.
const INJECTION_TIMEOUT: Duration = Duration::from_secs(6);

impl Injector<'_> {
    /// The peers that are in the history's ring.
    pub fn members(&self) -> Vec<usize> {
        (0..self.cluster.len()).filter(|peer| self.shared_history.member(&name(*peer)).is_some()).collect()
    }

    pub(in crate::chaos) fn count(&mut self, fault: &'static str) {
        *self.counts.entry(fault).or_default() += 1;
    }

    async fn start(&mut self, peer: usize) -> Result<(), String> {
        let started = self.cluster.start(self.program, peer).await;
        started.map_err(|error| format!("{} failed to start: {error}", name(peer)))
    }

    /// Executes one step.
    ///
    /// # Errors
    /// The fault could not be injected, or a peer misbehaved.
    pub async fn execute(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Sleep(duration) => sleep(*duration).await,
            Step::ClearFaults => self.cluster.clear_faults().await?,
            Step::Cut(links) => {
                self.cluster.cut(links).await?;
                self.count(Kind::Cuts.name());
                self.count(if links.iter().all(|link| links.contains(&link.reverse())) {
                    "cuts both ways"
                } else {
                    "cuts one way"
                });
                if links.iter().all(|link| *link == links[0] || *link == links[0].reverse()) {
                    self.count("cuts of a pair");
                }
            }
            Step::Slow(links, delay) => {
                self.count(Kind::Slow.name());
                links.iter().for_each(|link| self.cluster.link_faults().delay(*link, *delay));
            }
            Step::Stop(links) => {
                self.count(Kind::Slow.name());
                links.iter().for_each(|link| self.cluster.link_faults().stop_reading(*link));
            }
            Step::PowerOff(peers) => self.power_off(peers).await?,
            Step::Inject(kind, peer) => self.inject(*kind, *peer).await?,
        }
        // Let the cluster run briefly before the next fault.
        let pause_ms = self.rng.log_uniform(20, 250);
        sleep(Duration::from_millis(pause_ms)).await;
        Ok(())
    }

    async fn inject(&mut self, kind: Kind, peer: usize) -> Result<(), String> {
        match kind {
            Kind::Kill => {
                self.count(kind.name());
                self.cluster.kill(peer);
                if self.rng.chance(0.2) {
                    // Stay down long enough for a fallback node to take over.
                    let downtime_ms = self.rng.log_uniform(100, 3_000);
                    sleep(Duration::from_millis(downtime_ms)).await;
                }
                self.start(peer).await
            }
            Kind::Term => {
                let downtime = Duration::from_millis(self.rng.log_uniform(10, 3_000));
                self.restart_gracefully(peer, downtime).await
            }
            Kind::Pause => self.pause(peer).await,
            Kind::Restarts => self.restarts(peer).await,
            Kind::Reset => {
                self.count(kind.name());
                self.reset(peer);
                Ok(())
            }
            Kind::Replay => {
                self.replay(peer);
                Ok(())
            }
            Kind::Loss => self.drop_packets(peer).await,
            Kind::Power => self.power_off(&[peer]).await,
            Kind::Fsync => self.fail_sync(peer).await,
            Kind::SlowDisk => self.slow_disks(peer).await,
            Kind::Full => self.fill(peer).await,
            Kind::Wipe => self.wipe(peer, (peer + 1) % self.cluster.len()).await,
            Kind::StaleRestore => self.restore_stale_copy(peer).await,
            Kind::Clock => self.change_clock(peer).await,
            // These have their own `Step` variants.
            Kind::Cuts | Kind::Slow => Ok(()),
        }
    }

    pub(in crate::chaos) async fn restart_gracefully(&mut self, peer: usize, downtime: Duration) -> Result<(), String> {
        self.count(Kind::Term.name());
        self.cluster.terminate(peer).await?;
        sleep(downtime).await;
        self.start(peer).await
    }

    async fn pause(&mut self, peer: usize) -> Result<(), String> {
        self.count(Kind::Pause.name());
        self.cluster.pause(peer);
        let duration_ms = self.rng.log_uniform(50, 3_000);
        sleep(Duration::from_millis(duration_ms)).await;
        self.cluster.resume(peer);
        Ok(())
    }

    async fn restarts(&mut self, peer: usize) -> Result<(), String> {
        self.cluster.kill(peer);
        for _ in 0..self.rng.between(2, 6) {
            self.cluster.spawn(self.program, peer, &Launch::Plain)?;
            let duration_ms = self.rng.log_uniform(2, 150);
            sleep(Duration::from_millis(duration_ms)).await;
            if !self.cluster.is_running(peer) {
                break;
            }
            self.count(Kind::Restarts.name());
            self.cluster.kill(peer);
        }
        self.start(peer).await
    }

    fn reset(&mut self, peer: usize) {
        if self.rng.chance(0.4) {
            return self.cluster.link_faults().reset();
        }
        let links: Vec<_> = self.cluster.links().filter(|link| link.from == peer || link.to == peer).collect();
        for link in links {
            let bytes = self.rng.log_uniform(1, 20_000);
            self.cluster.link_faults().break_after(link, bytes);
        }
    }

    /// Drops a peer's traffic in short bursts, like a flaky link. Existing cuts stay in place.
    async fn drop_packets(&mut self, peer: usize) -> Result<(), String> {
        let Some(network) = self.cluster.network() else { return Ok(()) };
        let existing_cuts = network.cut();
        let peer_links = self.cluster.links().filter(|link| link.from == peer || link.to == peer);
        let all: BTreeSet<_> = peer_links.chain(existing_cuts.iter().copied()).collect();
        for _ in 0..self.rng.between(2, 8) {
            network.set(all.clone()).await?;
            let duration_ms = self.rng.log_uniform(5, 250);
            sleep(Duration::from_millis(duration_ms)).await;
            network.set(existing_cuts.clone()).await?;
            let duration_ms = self.rng.log_uniform(5, 250);
            sleep(Duration::from_millis(duration_ms)).await;
        }
        network.check().await?;
        self.count(Kind::Loss.name());
        Ok(())
    }

    /// Replays the start of another peer's latest connection to `peer`, which must close the connection. Checked at the end of the
    /// round.
    fn replay(&mut self, peer: usize) {
        let link_faults = self.cluster.link_faults();
        let captured = self
            .cluster
            .links()
            .filter(|link| link.to == peer)
            .find_map(|link| link_faults.captured(link).filter(|captured| !captured.is_empty()));
        let Some(captured) = captured else { return };
        let address = self.cluster.client_address(peer).to_string();
        self.count(Kind::Replay.name());
        self.replays.spawn(async move {
            let Ok(mut stream) = TcpStream::connect(&address).await else { return Ok(()) };
            let _ = stream.write_all(&captured).await;
            let mut response = Vec::new();
            match timeout(WAIT_TIMEOUT, stream.read_to_end(&mut response)).await {
                Ok(_) => Ok(()),
                Err(_) => Err(format!("{} did not close a replayed connection", name(peer))),
            }
        });
    }

    async fn power_off(&mut self, peers: &[usize]) -> Result<(), String> {
        // A peer may return storage errors between losing its disk and being killed.
        self.shared_history.lock().may_fail_storage = true;
        self.cluster.cut_power(peers).await?;
        *self.counts.entry(Kind::Power.name()).or_default() += peers.len() as u64;
        if peers.len() == self.cluster.len() {
            self.count("power of all");
        }
        for peer in peers {
            self.cluster.spawn(self.program, *peer, &Launch::Plain)?;
        }
        for peer in peers {
            let ready = self.cluster.wait_until_ready(self.program, *peer, &Launch::Plain).await;
            ready.map_err(|error| format!("{} failed to start after a power cut: {error}", name(*peer)))?;
        }
        Ok(())
    }

    /// Fails one sync, during or after startup. The peer must exit; its disk then loses unsynced data.
    async fn fail_sync(&mut self, peer: usize) -> Result<(), String> {
        self.shared_history.lock().may_fail_storage = true;
        self.cluster.kill(peer);
        let nth_call = self.rng.log_uniform(1, 40);
        let call = *self.rng.pick(&["fdatasync", "fdatasync", "fsync"]);
        let failing = Launch::InjectFaults(format!("{call}:error=EIO:when={nth_call}"));
        self.cluster.spawn(self.program, peer, &failing)?;
        for _ in 0..INJECTION_TIMEOUT.as_millis() / 50 {
            if self.cluster.has_injected(peer) || !self.cluster.is_running(peer) {
                break;
            }
            sleep(Duration::from_millis(50)).await;
        }
        if self.cluster.has_injected(peer) {
            self.count(Kind::Fsync.name());
            let result = self.cluster.wait_for_exit(peer).await;
            result.map_err(|error| format!("{} kept running after a failed sync: {error}", name(peer)))?;
        } else if !self.cluster.is_running(peer) {
            return Err(format!("{} exited before any fault was injected: {}", name(peer), self.cluster.output(peer).trim()));
        }
        if self.cluster.disks().is_some() {
            return self.power_off(&[peer]).await;
        }
        self.cluster.kill(peer);
        self.start(peer).await
    }

    /// Slows syncs on one peer or all, then cuts power to all while much data is unsynced. Catches acks sent before the sync.
    async fn slow_disks(&mut self, peer: usize) -> Result<(), String> {
        let peers: Vec<usize> = if self.rng.chance(0.7) { (0..self.cluster.len()).collect() } else { vec![peer] };
        let micros = self.rng.log_uniform(5_000, 100_000);
        let slow = Launch::InjectFaults(format!("fdatasync:delay_enter={micros}"));
        for peer in &peers {
            self.cluster.kill(*peer);
            self.cluster.spawn(self.program, *peer, &slow)?;
        }
        for peer in &peers {
            let ready = self.cluster.wait_until_ready(self.program, *peer, &slow).await;
            ready.map_err(|error| format!("{} failed to start on a slow disk: {error}", name(*peer)))?;
        }
        *self.counts.entry(Kind::SlowDisk.name()).or_default() += peers.len() as u64;
        let duration_ms = self.rng.between(500, 2_000);
        sleep(Duration::from_millis(duration_ms)).await;
        if self.cluster.disks().is_some() {
            let all: Vec<usize> = (0..self.cluster.len()).collect();
            return self.power_off(&all).await;
        }
        for peer in peers {
            self.cluster.kill(peer);
            self.start(peer).await?;
        }
        Ok(())
    }

    /// Fills a peer's disk temporarily. The peer is sometimes killed meanwhile, and may fail to restart until space is freed.
    async fn fill(&mut self, peer: usize) -> Result<(), String> {
        self.shared_history.lock().may_fail_storage = true;
        let no_disks = || "the cluster has no per-peer file systems".to_string();
        self.cluster.disks().ok_or_else(no_disks)?.fill(peer).await?;
        self.count(Kind::Full.name());
        let duration_ms = self.rng.between(500, 2_500);
        sleep(Duration::from_millis(duration_ms)).await;
        if self.rng.chance(0.5) {
            self.count(Kind::Kill.name());
            self.cluster.kill(peer);
            if self.cluster.start(self.program, peer).await.is_err() {
                self.count("no start on a full disk");
            }
        }
        self.cluster.disks().ok_or_else(no_disks)?.free_space(peer).await?;
        if self.cluster.is_running(peer) { Ok(()) } else { self.start(peer).await }
    }

    /// Deletes a peer's data directory and replaces the member, with the membership known to peer `from`.
    pub(in crate::chaos) async fn wipe(&mut self, peer: usize, from: usize) -> Result<(), String> {
        self.cluster.clear_faults().await?;
        self.allowances.disks_lost = true;
        self.cluster.wipe(peer)?;
        self.count(Kind::Wipe.name());
        let from = self.cluster.client_address(from).to_string();
        let replace = Launch::Replace { member: name(peer), from };
        let started = self.cluster.start_with(self.program, peer, &replace).await;
        started.map_err(|error| format!("cannot replace {}: {error}", name(peer)))
    }

    /// Copies a peer's data directory, lets the peer run on, then restarts it from the stale copy. The other peers must reject it,
    /// and it must then start with `--quarantine`.
    async fn restore_stale_copy(&mut self, peer: usize) -> Result<(), String> {
        self.cluster.clear_faults().await?;
        let data = self.cluster.data(peer);
        let copy = data.with_extension("old");
        self.cluster.kill(peer);
        let mut command = Command::new("cp");
        command.arg("-a").arg(&data).arg(&copy);
        run(command).await?;
        self.start(peer).await?;
        self.wait_for_links(peer).await?;
        let duration_ms = self.rng.between(100, 600);
        sleep(Duration::from_millis(duration_ms)).await;
        self.cluster.kill(peer);
        (self.allowances.disks_lost, self.allowances.stale_disk_restored) = (true, true);
        let moved = std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&copy, &data));
        moved.map_err(|error| format!("cannot restore a stale data directory: {error}"))?;
        self.count(Kind::StaleRestore.name());
        self.cluster.spawn(self.program, peer, &Launch::Plain)?;
        let output = self
            .cluster
            .wait_for_exit(peer)
            .await
            .map_err(|error| format!("a stale copy of {} was not rejected: {error}", name(peer)))?;
        if !output.contains("old or second copy") && !output.contains("old copy") {
            return Err(format!("{} started from a stale copy but exited for another reason: {}", name(peer), output.trim()));
        }
        let started = self.cluster.start_with(self.program, peer, &Launch::Quarantine).await;
        started.map_err(|error| format!("{} failed to start from a stale copy with --quarantine: {error}", name(peer)))
    }

    async fn wait_for_links(&self, peer: usize) -> Result<(), String> {
        let others = self.cluster.len() - 1;
        wait_until("a peer's links to all others", async || {
            let status = self.cluster.status(peer).await?;
            (status.links.iter().filter(|link| link.up).count() == others).then_some(())
        })
        .await
    }

    /// Restarts a peer with a skewed wall clock.
    async fn change_clock(&mut self, peer: usize) -> Result<(), String> {
        let library = self.capabilities.faketime.clone()?;
        self.allowances.clocks_jumped = true;
        let years = 10 * 365 * 24 * 3_600;
        let offset_s = self.rng.log_uniform(1, years) as i64 * if self.rng.chance(0.5) { 1 } else { -1 };
        self.cluster.kill(peer);
        self.count(Kind::Clock.name());
        let started = self.cluster.start_with(self.program, peer, &Launch::Clock { library, offset_ms: offset_s * 1_000 }).await;
        started.map_err(|error| format!("{} failed to start with a clock offset of {offset_s} s: {error}", name(peer)))
    }

    /// Clears network faults and resets all connections, so that anti-entropy runs at once instead of over the next minute.
    ///
    /// # Errors
    /// The network cannot be restored.
    pub async fn heal(&self) -> Result<(), String> {
        self.cluster.clear_faults().await?;
        self.cluster.link_faults().reset();
        Ok(())
    }

    /// Waits until peers have closed all replay connections.
    ///
    /// # Errors
    /// A connection stayed open.
    pub async fn wait_for_replays(&mut self) -> Result<(), String> {
        while let Some(result) = self.replays.join_next().await {
            result.map_err(|error| error.to_string())??;
        }
        Ok(())
    }
}
