//! A cluster of real processes in a temporary directory, each behind a proxy. Peers share the host's loopback, or each listens on
//! the loopback of its own network namespace.
//!
//! Only the cluster's children are signalled, through their `Child` handles. They are killed on drop, including during a panic.
//! They run with `--stop-at-eof`, so they also exit if the harness is killed.

use super::disks::Disks;
use super::keeper::run;
use super::namespaces::{DOOR_PORT, Namespaces, PEER_PORT, PROXY_PORT};
use super::process::Process;
use super::program::{Launch, Program};
use super::proxy::{Cuts, Proxy, Way};
use super::temp_dir::Folder;
use super::until;
use henge::client::{Client, Options};
use henge::message::{Status, SyncMode};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

/// Cluster configuration.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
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
}

impl Default for Shape {
    fn default() -> Shape {
        Shape { peers: 5, replicas: 3, partitions: 32, sync: SyncMode::Always, has_disks: false, in_namespaces: false }
    }
}

/// A bootstrapped cluster with its proxies, disks and network.
pub struct Cluster {
    // Declared first, so that the processes exit before their directory is removed.
    peers: Vec<Peer>,
    cuts: Cuts,
    sync: SyncMode,
    disks: Option<Disks>,
    network: Option<Namespaces>,
    folder: Folder,
}

/// One peer, running or not.
struct Peer {
    name: String,
    /// Listen address of the process.
    listen: String,
    /// With network namespaces: the address and fault-free proxy used by the peer's local clients.
    door: Option<(String, Proxy)>,
    /// Address of the peer's proxy.
    advertised: String,
    proxy: Proxy,
    /// Data directory, as seen from the peer's mount namespace.
    data: PathBuf,
    process: Option<Process>,
}

impl Peer {
    /// The address that bypasses fault injection.
    fn near(&self) -> &str {
        self.door.as_ref().map_or(&self.listen, |(address, _)| address)
    }
}

impl Cluster {
    /// Starts the peers behind proxies, runs `henge form`, and waits until all links are up.
    ///
    /// # Errors
    /// Describes the step that failed.
    pub async fn form(program: &Program, shape: Shape) -> Result<Cluster, String> {
        let folder = Folder::new(&program.folders).map_err(|error| format!("no folder for the cluster: {error}"))?;
        let cuts = Cuts::default();
        let network = if shape.in_namespaces { Some(Namespaces::open(shape.peers).await?) } else { None };
        let (mut listeners, mut doors) = (Vec::new(), Vec::new());
        for number in 0..shape.peers {
            let listener = match &network {
                Some(network) => network.listen(number, PROXY_PORT),
                None => TcpListener::bind("127.0.0.1:0").await,
            };
            listeners.push(listener.map_err(|error| format!("no port for a proxy: {error}"))?);
            let door = network.as_ref().map(|network| network.listen(number, DOOR_PORT)).transpose();
            doors.push(door.map_err(|error| format!("no port for the neighbours of a peer: {error}"))?);
        }
        let address_of = |listener: &TcpListener| {
            listener.local_addr().map(|address| address.to_string()).map_err(|error| format!("a proxy has no address: {error}"))
        };
        let advertised: Arc<[String]> = listeners.iter().map(address_of).collect::<Result<Vec<_>, _>>()?.into();
        let mut disks = None;
        if shape.has_disks {
            let made = disks.insert(Disks::open(&folder.path)?);
            for number in 0..shape.peers {
                made.make(number).await?;
            }
        }
        let place = |number| disks.as_ref().map_or_else(|| folder.path.clone(), |disks| disks.place(number));
        let mut peers = Vec::new();
        for (number, (listener, door)) in listeners.into_iter().zip(doors).enumerate() {
            let home = || (number, network.as_ref().map(|network| network.place(number).clone()));
            let door = door.map(|door| {
                // With an empty peer list, the proxy treats every connection as a client's.
                address_of(&door).map(|address| (address, Proxy::stand_before(door, home(), Arc::default(), cuts.clone())))
            });
            peers.push(Peer {
                name: name(number),
                listen: String::new(),
                door: door.transpose()?,
                data: place(number).join(name(number)),
                advertised: advertised[number].clone(),
                proxy: Proxy::stand_before(listener, home(), advertised.clone(), cuts.clone()),
                process: None,
            });
        }
        let mut cluster = Cluster { peers, cuts, sync: shape.sync, disks, network, folder };
        for number in 0..shape.peers {
            cluster.start(program, number).await?;
        }
        let formed = program
            .command()
            .arg("form")
            .args(advertised.iter())
            .args(["--replicas", &shape.replicas.to_string(), "--partitions", &shape.partitions.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut formed = formed.map_err(|error| format!("henge form cannot be started: {error}"))?;
        // Poll instead of blocking: the proxies run on this thread.
        let ended = until("the end of henge form", async || formed.try_wait().ok().flatten()).await?;
        if !ended.success() {
            let said = formed.wait_with_output().map(|output| String::from_utf8_lossy(&output.stderr).into_owned());
            return Err(format!("henge form has failed: {}", said.unwrap_or_default().trim()));
        }
        cluster.linked().await?;
        Ok(cluster)
    }

    /// Fault controls for the proxies.
    pub fn cuts(&self) -> &Cuts {
        &self.cuts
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
    pub async fn cut(&self, ways: &[Way]) -> Result<(), String> {
        let Some(network) = &self.network else {
            self.cuts.cut(ways.iter().copied());
            return Ok(());
        };
        network.set(network.cut().into_iter().chain(ways.iter().copied()).collect()).await?;
        network.check().await
    }

    /// Clears all network faults in the proxies and the router, and verifies that the router forwards again.
    ///
    /// # Errors
    /// A system command failed, or a link is still blocked.
    pub async fn calm(&self) -> Result<(), String> {
        self.cuts.calm();
        let Some(network) = self.network.as_ref().filter(|network| !network.cut().is_empty()) else { return Ok(()) };
        network.set(BTreeSet::new()).await?;
        network.check().await
    }

    /// The peer's address for local clients, bypassing fault injection.
    pub fn listen(&self, number: usize) -> &str {
        self.peers[number].near()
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
    pub fn advertised(&self, number: usize) -> &str {
        &self.peers[number].advertised
    }

    /// Parent of the peers' data directories and logs.
    pub fn folder(&self) -> &Path {
        &self.folder.path
    }

    /// Keeps the directory after drop, for inspection.
    pub fn keep_folder(&mut self) {
        self.folder.is_kept = true;
    }

    /// Undoes `keep_folder`.
    pub fn drop_folder(&mut self) {
        self.folder.is_kept = false;
    }

    /// Starts or restarts a peer and waits until it responds.
    ///
    /// # Errors
    /// The peer fails to start or times out.
    pub async fn start(&mut self, program: &Program, number: usize) -> Result<(), String> {
        self.start_as(program, number, &Launch::Plain).await
    }

    /// Like `start`, with launch options.
    ///
    /// # Errors
    /// The peer fails to start or times out.
    pub async fn start_as(&mut self, program: &Program, number: usize, launch: &Launch) -> Result<(), String> {
        self.spawn(program, number, launch)?;
        self.answers(program, number, launch).await
    }

    /// Waits until a newly spawned peer responds.
    ///
    /// # Errors
    /// The peer is not running or times out.
    pub async fn answers(&mut self, program: &Program, number: usize, launch: &Launch) -> Result<(), String> {
        loop {
            let peer = &mut self.peers[number];
            let near = peer.near().to_string();
            let Some(process) = &mut peer.process else { return Err(format!("{} does not run", peer.name)) };
            let listen = std::slice::from_ref(&near);
            let what = format!("an answer of {}", peer.name);
            let answers = until(&what, async || match process.has_ended() {
                true => Some(false),
                false => Client::connect(listen, Options::default()).await.is_ok().then_some(true),
            });
            if answers.await? {
                peer.proxy.lead_to(&peer.listen);
                return Ok(());
            }
            // Ignore the output of earlier runs.
            let said = process.said_now();
            if !said.contains("the port of") {
                return Err(format!("{} has ended: {}", peer.name, said.trim()));
            }
            // Another process took the port. Retry with a new one.
            peer.listen.clear();
            self.spawn(program, number, launch)?;
        }
    }

    /// Spawns a peer without waiting for it.
    ///
    /// # Errors
    /// The process cannot be spawned.
    pub fn spawn(&mut self, program: &Program, number: usize, launch: &Launch) -> Result<(), String> {
        let peer = &mut self.peers[number];
        if let Some((_, door)) = &peer.door {
            peer.listen = format!("127.0.0.1:{PEER_PORT}");
            door.lead_to(&peer.listen);
        } else if peer.listen.is_empty() {
            peer.listen = format!("127.0.0.1:{}", free_port().ok_or("no port is free")?);
        }
        let trace = peer.data.with_extension("trace");
        // strace truncates the file only some time after it starts. Until then a stale trace would be mistaken for the new one.
        match std::fs::remove_file(&trace) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(format!("{} stays: {error}", trace.display())),
            _ => {}
        }
        let mut command = program.serve(number, (self.disks.as_ref(), self.network.as_ref()), &trace, launch);
        command.arg("--dir").arg(&peer.data).args(["--listen", &peer.listen, "--advertise", &peer.advertised, "--stop-at-eof"]);
        command.args(["--sync", &sync_flag(self.sync)]);
        let started = Process::start(command, &self.folder.path.join(format!("{}.log", peer.name)));
        peer.process = Some(started.map_err(|error| format!("{} cannot be started: {error}", peer.name))?);
        Ok(())
    }

    /// True if the peer has been spawned and has not exited.
    pub fn is_running(&mut self, number: usize) -> bool {
        self.peers[number].process.as_mut().is_some_and(|process| !process.has_ended())
    }

    /// The peer's output since its last startup.
    pub fn said(&self, number: usize) -> String {
        self.peers[number].process.as_ref().map_or_else(String::new, Process::said_now)
    }

    /// Waits for a peer to exit and returns its output.
    ///
    /// # Errors
    /// The wait times out.
    pub async fn ended(&mut self, number: usize) -> Result<String, String> {
        let peer = &mut self.peers[number];
        let what = format!("the end of {}", peer.name);
        let Some(process) = &mut peer.process else { return Ok(String::new()) };
        until(&what, async || process.has_ended().then_some(())).await?;
        Ok(process.said_now())
    }

    /// True if strace has injected a system call failure into the peer.
    pub fn has_injected(&self, number: usize) -> bool {
        std::fs::read_to_string(self.data(number).with_extension("trace")).is_ok_and(|trace| trace.contains("(INJECTED)"))
    }

    /// The per-peer file systems, if used.
    pub fn disks(&self) -> Option<&Disks> {
        self.disks.as_ref()
    }

    /// The peer's data directory, as seen from the harness.
    pub fn data(&self, number: usize) -> PathBuf {
        let data = &self.peers[number].data;
        self.disks.as_ref().map_or_else(|| data.clone(), |disks| disks.seen_from_outside(data))
    }

    /// Cuts power to these peers simultaneously. Only synced data is sure to survive.
    ///
    /// # Errors
    /// There are no per-peer file systems, or a system command failed.
    pub async fn cut_power(&mut self, numbers: &[usize]) -> Result<(), String> {
        let disks = self.disks.as_ref().ok_or("the peers have no disks of their own")?;
        // Disks first: all further I/O fails, so the processes cannot acknowledge anything new.
        disks.lose_power(numbers).await?;
        for number in numbers {
            self.peers[*number].process = None;
        }
        disks.power_on(numbers).await
    }

    /// Kills all peers and keeps their data for inspection, copying it off any per-peer file systems, which vanish on drop.
    pub async fn preserve(&mut self) {
        self.keep_folder();
        for number in 0..self.len() {
            self.kill(number);
            if self.disks.is_some() {
                let mut copy = Command::new("cp");
                copy.arg("-a").arg(self.data(number)).arg(&self.folder.path);
                // Best effort.
                let _ = run(copy).await;
            }
        }
    }

    /// Kills a peer with SIGKILL.
    pub fn kill(&mut self, number: usize) {
        // Dropping the process kills and reaps it.
        self.peers[number].process = None;
    }

    /// Pauses a peer with SIGSTOP.
    pub fn pause(&mut self, number: usize) {
        self.signal(number, Signal::STOP);
    }

    /// Resumes a peer with SIGCONT.
    pub fn resume(&mut self, number: usize) {
        self.signal(number, Signal::CONT);
    }

    fn signal(&mut self, number: usize, signal: Signal) {
        if let Some(process) = &mut self.peers[number].process {
            process.signal(signal);
        }
    }

    /// The peer's status, or `None` if it does not respond.
    pub async fn status(&self, number: usize) -> Option<Status> {
        let address = self.listen(number).to_string();
        let client = Client::connect(std::slice::from_ref(&address), Options::default()).await.ok()?;
        client.status_at(&address).await.ok()
    }

    /// Waits until every peer has a link to every other.
    ///
    /// # Errors
    /// The wait times out.
    pub async fn linked(&self) -> Result<(), String> {
        let others = self.len() - 1;
        until("links between all peers", async || {
            for number in 0..self.len() {
                let status = self.status(number).await?;
                (status.links.iter().filter(|link| link.up).count() == others).then_some(())?;
            }
            Some(())
        })
        .await
    }

    /// Describes each peer that has exited or logged a panic.
    pub fn complaints(&mut self) -> Vec<String> {
        let mut complaints = Vec::new();
        for peer in &mut self.peers {
            let Some(process) = &mut peer.process else { continue };
            let said = process.said();
            if process.has_ended() || said.contains("panicked at") {
                let last = said.lines().rev().take(5).collect::<Vec<_>>().join(" | ");
                complaints.push(format!("{} has ended or panicked: {last}", peer.name));
            }
        }
        complaints
    }

    /// All directed links between peers.
    pub fn ways(&self) -> impl Iterator<Item = Way> + use<> {
        let count = self.len();
        (0..count).flat_map(move |from| (0..count).filter(move |to| *to != from).map(move |to| Way { from, to }))
    }
}

/// Name of the peer with this index.
pub fn name(number: usize) -> String {
    format!("peer-{}", number + 1)
}

fn sync_flag(sync: SyncMode) -> String {
    match sync {
        SyncMode::Always => "always".to_string(),
        SyncMode::Interval(ms) => format!("interval:{ms}"),
        SyncMode::Never => "never".to_string(),
    }
}

/// First port for peers. The range is above that of the other tests and below the ephemeral ports, one of which an outgoing
/// connection could take while a peer restarts.
const PORTS_FROM: u16 = 30_000;
/// Exclusive end of the port range.
const PORTS_TO: u16 = 32_700;

/// A currently free port on 127.0.0.1 that this process has not handed out recently.
pub(super) fn free_port() -> Option<u16> {
    // Search cursor. Starts at a different offset in each process.
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let mut next = NEXT.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let span = PORTS_TO - PORTS_FROM;
    let begin = next.unwrap_or((std::process::id().wrapping_mul(101) % u32::from(span)) as u16);
    let free = (0..span)
        .map(|step| (begin + step) % span)
        .find(|offset| std::net::TcpListener::bind(("127.0.0.1", PORTS_FROM + offset)).is_ok())?;
    *next = Some((free + 1) % span);
    Some(PORTS_FROM + free)
}
