//! A cluster of real processes in a temporary directory, each behind a proxy. Peers share the host's loopback, or each listens on
//! the loopback of its own network namespace.
//!
//! Only the cluster's children are signalled, through their `Child` handles. They are killed on drop, including during a panic.
//! They run with `--stop-at-eof`, so they also exit if the harness is killed.

use super::disks::Disks;
use super::keeper::run;
use super::namespaces::{CLIENT_PORT, Namespaces, PEER_PORT, PROXY_PORT};
use super::process::Process;
use super::program::{Launch, Program};
use super::proxy::{Link, LinkFaults, Proxy};
use super::temp_dir::TempDir;
use super::wait_until;
use crate::port_range::PortRange;
use henge::client::{Client, Options};
use henge::message::{Status, SyncMode};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Cluster configuration.
#[derive(Clone, Copy, Debug)]
pub struct ClusterConfig {
    /// Number of peers.
    pub peers: usize,
    /// Replicas of each key (N).
    pub replicas: u8,
    /// Partitions; a power of two.
    pub partitions: u16,
    /// WAL sync mode.
    pub sync: SyncMode,
    /// Gives each peer its own file system, so that it can lose power. Needs host support.
    pub has_disks: bool,
    /// Runs each peer in its own network namespace. Needs host support.
    pub in_namespaces: bool,
    /// Serves RESP and HTTP on each peer's loopback, which clients cannot reach if the peers are in namespaces.
    pub has_frontends: bool,
    /// Also serves S3, if it has frontends. Needs a release that has S3.
    pub has_s3: bool,
    /// With `has_frontends`, the peers also open the serial port.
    pub has_serial: bool,
    /// The peer whose Redis listener has R = W = 1.
    pub local_peer: Option<usize>,
}

impl Default for ClusterConfig {
    fn default() -> ClusterConfig {
        ClusterConfig {
            peers: 5,
            replicas: 3,
            partitions: 32,
            sync: SyncMode::Always,
            has_disks: false,
            in_namespaces: false,
            has_frontends: false,
            has_s3: false,
            has_serial: false,
            local_peer: None,
        }
    }
}

/// A bootstrapped cluster with its proxies, disks and network.
pub struct Cluster {
    // Declared first, so that the processes exit before their directory is removed.
    peers: Vec<Peer>,
    link_faults: LinkFaults,
    config: ClusterConfig,
    disks: Option<Disks>,
    network: Option<Namespaces>,
    dir: TempDir,
}

/// The loopback ports of a peer's frontends.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Frontends {
    pub resp: u16,
    pub http: u16,
    pub s3: u16,
    pub serial: u16,
}

/// One peer, running or not.
struct Peer {
    name: String,
    /// Listen address of the process.
    listen: String,
    frontends: watch::Sender<Frontends>,
    /// Without network namespaces: the ports of `listen` and `frontends`.
    ports: Option<PortRange>,
    /// With network namespaces: the address and fault-free proxy used by the peer's local clients.
    client_proxy: Option<(String, Proxy)>,
    /// Address of the peer's proxy.
    advertised: String,
    proxy: Proxy,
    /// Data directory, as seen from the peer's mount namespace.
    data: PathBuf,
    process: Option<Process>,
}

impl Peer {
    /// The address that bypasses fault injection.
    fn client_address(&self) -> &str {
        self.client_proxy.as_ref().map_or(&self.listen, |(address, _)| address)
    }
}

impl Cluster {
    /// Starts the peers behind proxies, runs `henge form`, and waits until all links are up.
    ///
    /// # Errors
    /// Describes the step that failed.
    pub async fn form(program: &Program, config: ClusterConfig) -> Result<Cluster, String> {
        Cluster::form_first(program, config, config.peers).await
    }

    /// Like `form`, but only the first `founders` peers become members. The others stand by.
    pub(super) async fn form_first(program: &Program, config: ClusterConfig, founders: usize) -> Result<Cluster, String> {
        let dir = TempDir::new(&program.temp_root).map_err(|error| format!("cannot create the cluster directory: {error}"))?;
        let link_faults = LinkFaults::default();
        let network = if config.in_namespaces { Some(Namespaces::open(config.peers).await?) } else { None };
        let (mut listeners, mut client_listeners) = (Vec::new(), Vec::new());
        for index in 0..config.peers {
            let listener = match &network {
                Some(network) => network.listen(index, PROXY_PORT),
                None => TcpListener::bind("127.0.0.1:0").await,
            };
            listeners.push(listener.map_err(|error| format!("cannot bind a proxy port: {error}"))?);
            let client_proxy = network.as_ref().map(|network| network.listen(index, CLIENT_PORT)).transpose();
            client_listeners.push(client_proxy.map_err(|error| format!("cannot bind a peer's client port: {error}"))?);
        }
        let address_of = |listener: &TcpListener| {
            listener
                .local_addr()
                .map(|address| address.to_string())
                .map_err(|error| format!("cannot get a proxy's address: {error}"))
        };
        let advertised: Arc<[String]> = listeners.iter().map(address_of).collect::<Result<Vec<_>, _>>()?.into();
        let mut disks = None;
        if config.has_disks {
            let created = disks.insert(Disks::open(&dir.path)?);
            for index in 0..config.peers {
                created.create(index).await?;
            }
        }
        let parent_dir = |index| disks.as_ref().map_or_else(|| dir.path.clone(), |disks| disks.mount_point(index));
        let mut peers = Vec::new();
        for (index, (listener, client_proxy)) in listeners.into_iter().zip(client_listeners).enumerate() {
            let upstream = || (index, network.as_ref().map(|network| network.namespace(index).clone()));
            let client_proxy = client_proxy.map(|client_proxy| {
                // With an empty peer list, the proxy treats every connection as a client's.
                address_of(&client_proxy)
                    .map(|address| (address, Proxy::spawn(client_proxy, upstream(), Arc::default(), link_faults.clone())))
            });
            peers.push(Peer {
                name: name(index),
                listen: String::new(),
                frontends: watch::Sender::default(),
                ports: None,
                client_proxy: client_proxy.transpose()?,
                data: parent_dir(index).join(name(index)),
                advertised: advertised[index].clone(),
                proxy: Proxy::spawn(listener, upstream(), advertised.clone(), link_faults.clone()),
                process: None,
            });
        }
        let mut cluster = Cluster { peers, link_faults, config, disks, network, dir };
        for index in 0..config.peers {
            cluster.start(program, index).await?;
        }
        let child = program
            .command()
            .arg("form")
            .args(&advertised[..founders])
            .args(["--replicas", &config.replicas.to_string(), "--partitions", &config.partitions.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut child = child.map_err(|error| format!("cannot start henge form: {error}"))?;
        // Poll instead of blocking: the proxies run on this thread.
        let exit_status = wait_until("henge form to exit", async || child.try_wait().ok().flatten()).await?;
        if !exit_status.success() {
            let stderr = child.wait_with_output().map(|output| String::from_utf8_lossy(&output.stderr).into_owned());
            return Err(format!("henge form failed: {}", stderr.unwrap_or_default().trim()));
        }
        cluster.wait_for_links_of_first(founders).await?;
        Ok(cluster)
    }

    /// Fault controls for the proxies.
    pub fn link_faults(&self) -> &LinkFaults {
        &self.link_faults
    }

    /// The network namespaces, if used.
    pub fn network(&self) -> Option<&Namespaces> {
        self.network.as_ref()
    }

    /// Cuts these directed links. With namespaces, the router drops their packets and the cut is verified. Otherwise the proxies
    /// hold their traffic.
    ///
    /// # Errors
    /// A system command failed, or traffic still passes.
    pub async fn cut(&self, links: &[Link]) -> Result<(), String> {
        let Some(network) = &self.network else {
            self.link_faults.cut(links.iter().copied());
            return Ok(());
        };
        network.set(network.cut().into_iter().chain(links.iter().copied()).collect()).await?;
        network.check().await
    }

    /// Clears all network faults in the proxies and the router, and verifies that the router forwards again.
    ///
    /// # Errors
    /// A system command failed, or a link is still blocked.
    pub async fn clear_faults(&self) -> Result<(), String> {
        self.link_faults.clear_faults();
        let Some(network) = self.network.as_ref().filter(|network| !network.cut().is_empty()) else { return Ok(()) };
        network.set(BTreeSet::new()).await?;
        network.check().await
    }

    /// The peer's address for local clients, bypassing fault injection.
    pub fn client_address(&self, index: usize) -> &str {
        self.peers[index].client_address()
    }

    /// The peer's frontends. They move if another process takes one of its ports during a restart.
    pub(super) fn frontends(&self, index: usize) -> watch::Receiver<Frontends> {
        self.peers[index].frontends.subscribe()
    }

    /// Number of peers.
    pub fn len(&self) -> usize {
        self.peers.len()
    }

    /// True if there are no peers.
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Address of the peer's proxy.
    pub fn advertised(&self, index: usize) -> &str {
        &self.peers[index].advertised
    }

    /// Parent of the peers' data directories and logs.
    pub fn dir(&self) -> &Path {
        &self.dir.path
    }

    /// Keeps the directory after drop, for inspection.
    pub fn keep_dir(&mut self) {
        self.dir.is_kept = true;
    }

    /// Undoes `keep_dir`.
    pub fn discard_dir(&mut self) {
        self.dir.is_kept = false;
    }

    /// Starts or restarts a peer and waits until it responds.
    ///
    /// # Errors
    /// The peer fails to start or times out.
    pub async fn start(&mut self, program: &Program, index: usize) -> Result<(), String> {
        self.start_with(program, index, &Launch::Plain).await
    }

    /// Like `start`, with launch options.
    ///
    /// # Errors
    /// The peer fails to start or times out.
    pub async fn start_with(&mut self, program: &Program, index: usize, launch: &Launch) -> Result<(), String> {
        self.spawn(program, index, launch)?;
        self.wait_until_ready(program, index, launch).await
    }

    /// Waits until a newly spawned peer responds.
    ///
    /// # Errors
    /// The peer is not running or times out.
    pub async fn wait_until_ready(&mut self, program: &Program, index: usize, launch: &Launch) -> Result<(), String> {
        loop {
            let peer = &mut self.peers[index];
            let client_address = peer.client_address().to_string();
            let Some(process) = &mut peer.process else { return Err(format!("{} is not running", peer.name)) };
            let listen = std::slice::from_ref(&client_address);
            let condition = format!("a response from {}", peer.name);
            let ready = wait_until(&condition, async || match process.has_exited() {
                true => Some(false),
                false => Client::connect(listen, Options::default()).await.is_ok().then_some(true),
            });
            if ready.await? {
                peer.proxy.set_upstream(&peer.listen);
                return Ok(());
            }
            // Ignore the output of earlier runs.
            let output = process.output();
            if !output.contains("the port of") {
                return Err(format!("{} exited: {}", peer.name, output.trim()));
            }
            // Another process took the port. Retry with a new one.
            peer.listen.clear();
            self.spawn(program, index, launch)?;
        }
    }

    /// Spawns a peer without waiting for it.
    ///
    /// # Errors
    /// The process cannot be spawned.
    pub fn spawn(&mut self, program: &Program, index: usize, launch: &Launch) -> Result<(), String> {
        let peer = &mut self.peers[index];
        if let Some((_, client_proxy)) = &peer.client_proxy {
            peer.listen = format!("127.0.0.1:{PEER_PORT}");
            client_proxy.set_upstream(&peer.listen);
        } else if peer.listen.is_empty() {
            let first = peer.ports.insert(PortRange::reserve(5).ok_or("no port is free")?).first;
            peer.listen = format!("127.0.0.1:{first}");
            if self.config.has_frontends {
                peer.frontends.send_replace(Frontends { resp: first + 1, http: first + 2, s3: first + 3, serial: first + 4 });
            }
        }
        let trace = peer.data.with_extension("trace");
        // strace truncates the file only some time after it starts. Until then a stale trace would be mistaken for the new one.
        match std::fs::remove_file(&trace) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(format!("cannot remove {}: {error}", trace.display()));
            }
            _ => {}
        }
        let mut command = program.serve(index, (self.disks.as_ref(), self.network.as_ref()), &trace, launch);
        command.arg("--dir").arg(&peer.data).args(["--listen", &peer.listen, "--advertise", &peer.advertised, "--stop-at-eof"]);
        command.args(["--sync", &sync_flag(self.config.sync)]);
        if self.config.has_frontends {
            let Frontends { resp, http, s3, serial } = *peer.frontends.borrow();
            command.args(["--resp", &format!("127.0.0.1:{resp}"), "--http", &format!("127.0.0.1:{http}")]);
            if self.config.local_peer == Some(index) {
                command.args(["--resp-r", "1", "--resp-w", "1"]);
            }
            if self.config.has_serial {
                command.args(["--resp-serial", &format!("127.0.0.1:{serial}")]);
            }
            if self.config.has_s3 {
                command.args(["--s3", &format!("127.0.0.1:{s3}")]);
            }
        }
        let started = Process::start(command, &self.dir.path.join(format!("{}.log", peer.name)));
        peer.process = Some(started.map_err(|error| format!("cannot start {}: {error}", peer.name))?);
        Ok(())
    }

    /// True if the peer has been spawned and has not exited.
    pub fn is_running(&mut self, index: usize) -> bool {
        self.peers[index].process.as_mut().is_some_and(|process| !process.has_exited())
    }

    /// The peer's output since its last startup.
    pub fn output(&self, index: usize) -> String {
        self.peers[index].process.as_ref().map_or_else(String::new, Process::output)
    }

    /// Waits for a peer to exit and returns its output.
    ///
    /// # Errors
    /// The wait times out.
    pub async fn wait_for_exit(&mut self, index: usize) -> Result<String, String> {
        let peer = &mut self.peers[index];
        let condition = format!("{} to exit", peer.name);
        let Some(process) = &mut peer.process else { return Ok(String::new()) };
        wait_until(&condition, async || process.has_exited().then_some(())).await?;
        Ok(process.output())
    }

    /// True if strace has injected a system call failure into the peer.
    pub fn has_injected(&self, index: usize) -> bool {
        std::fs::read_to_string(self.data(index).with_extension("trace")).is_ok_and(|trace| trace.contains("(INJECTED)"))
    }

    /// The per-peer file systems, if used.
    pub fn disks(&self) -> Option<&Disks> {
        self.disks.as_ref()
    }

    /// The peer's data directory, as seen from the harness.
    pub fn data(&self, index: usize) -> PathBuf {
        let data = &self.peers[index].data;
        self.disks.as_ref().map_or_else(|| data.clone(), |disks| disks.host_path(data))
    }

    /// Cuts power to these peers simultaneously. Only synced data is sure to survive.
    ///
    /// # Errors
    /// There are no per-peer file systems, or a system command failed.
    pub async fn cut_power(&mut self, indices: &[usize]) -> Result<(), String> {
        let disks = self.disks.as_ref().ok_or("the cluster has no per-peer file systems")?;
        // Disks first: all further I/O fails, so the processes cannot acknowledge anything new.
        disks.lose_power(indices).await?;
        for index in indices {
            self.peers[*index].process = None;
        }
        disks.power_on(indices).await
    }

    /// Kills all peers and keeps their data for inspection, copying it off any per-peer file systems, which vanish on drop.
    pub async fn preserve(&mut self) {
        self.keep_dir();
        for index in 0..self.len() {
            self.kill(index);
            if self.disks.is_some() {
                let mut copy = Command::new("cp");
                copy.arg("-a").arg(self.data(index)).arg(&self.dir.path);
                // Best effort.
                let _ = run(copy).await;
            }
        }
    }

    /// Kills a peer with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        // Dropping the process kills and reaps it.
        self.peers[index].process = None;
    }

    /// Stops a peer with SIGTERM, and requires exit code 0.
    pub(super) async fn terminate(&mut self, index: usize) -> Result<(), String> {
        let Some(mut process) = self.peers[index].process.take() else { return Ok(()) };
        process.signal(Signal::TERM);
        let status = wait_until(&format!("{} to stop", name(index)), async || process.child.try_wait().ok().flatten()).await?;
        if status.success() { Ok(()) } else { Err(format!("{} ended with {status} after SIGTERM", name(index))) }
    }

    /// Kills a peer and deletes its data directory.
    pub(super) fn wipe(&mut self, index: usize) -> Result<(), String> {
        self.kill(index);
        std::fs::remove_dir_all(self.data(index)).map_err(|error| format!("cannot remove a data directory: {error}"))
    }

    /// Pauses a peer with SIGSTOP.
    pub fn pause(&mut self, index: usize) {
        self.signal(index, Signal::STOP);
    }

    /// Resumes a peer with SIGCONT.
    pub fn resume(&mut self, index: usize) {
        self.signal(index, Signal::CONT);
    }

    fn signal(&mut self, index: usize, signal: Signal) {
        if let Some(process) = &mut self.peers[index].process {
            process.signal(signal);
        }
    }

    /// The peer's status, or `None` if it does not respond.
    pub async fn status(&self, index: usize) -> Option<Status> {
        let address = self.client_address(index).to_string();
        let client = Client::connect(std::slice::from_ref(&address), Options::default()).await.ok()?;
        client.status_at(&address).await.ok()
    }

    /// Waits until every peer has a link to every other.
    ///
    /// # Errors
    /// The wait times out.
    pub async fn wait_for_links(&self) -> Result<(), String> {
        self.wait_for_links_of_first(self.len()).await
    }

    async fn wait_for_links_of_first(&self, members: usize) -> Result<(), String> {
        let others = members - 1;
        wait_until("links between all peers", async || {
            for index in 0..members {
                let status = self.status(index).await?;
                (status.links.iter().filter(|link| link.up).count() == others).then_some(())?;
            }
            Some(())
        })
        .await
    }

    /// Describes each peer that has exited or logged a panic.
    pub fn crashes(&mut self) -> Vec<String> {
        let mut crashes = Vec::new();
        for peer in &mut self.peers {
            let Some(process) = &mut peer.process else { continue };
            let full_log = process.full_log();
            if process.has_exited() || full_log.contains("panicked at") {
                let last = full_log.lines().rev().take(5).collect::<Vec<_>>().join(" | ");
                crashes.push(format!("{} exited or panicked: {last}", peer.name));
            }
        }
        crashes
    }

    /// All directed links between peers.
    pub fn links(&self) -> impl Iterator<Item = Link> + use<> {
        let count = self.len();
        (0..count).flat_map(move |from| (0..count).filter(move |to| *to != from).map(move |to| Link { from, to }))
    }
}

/// Name of the peer with this index.
pub fn name(index: usize) -> String {
    format!("peer-{}", index + 1)
}

fn sync_flag(sync: SyncMode) -> String {
    match sync {
        SyncMode::Always => "always".to_string(),
        SyncMode::Interval(ms) => format!("interval:{ms}"),
        SyncMode::Never => "never".to_string(),
    }
}
