//! The processes of a soak run. Unlike a chaos cluster they talk directly, since proxies would limit the rate.

use super::Options;
use super::samples::Resources;
use crate::chaos::process::Process;
use crate::chaos::program::Program;
use crate::chaos::temp_dir::TempDir;
use crate::chaos::wait_until;
use crate::port_range::PortRange;
use henge::client::Client;
use rustix::process::Signal;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(super) struct Peers<'a> {
    // Declared first, so that the processes end before their directory is removed.
    peers: Vec<Peer>,
    client: Client,
    program: &'a Program,
    options: &'a Options,
    directory: TempDir,
    _ports: PortRange,
}

struct Peer {
    address: String,
    data: PathBuf,
    process: Process,
}

impl Peer {
    async fn start(program: &Program, options: &Options, address: String, data: PathBuf) -> Result<Peer, String> {
        let mut command = program.command();
        command.args(["serve", "--stop-at-eof", "--listen", &address, "--dir"]).arg(&data).args(&options.serve_arguments);
        let mut process =
            Process::start(command, &data.with_extension("log")).map_err(|error| format!("cannot start a peer: {error}"))?;
        wait_until("a response from a new peer", async || match process.has_exited() {
            true => Some(Err(format!("the peer at {address} exited: {}", process.output()))),
            false => Client::connect(std::slice::from_ref(&address), Default::default()).await.ok().map(Ok),
        })
        .await??;
        Ok(Peer { address, data, process })
    }
}

impl<'a> Peers<'a> {
    pub async fn form(program: &'a Program, options: &'a Options) -> Result<Peers<'a>, String> {
        let directory = TempDir::new(program.temp_root()).map_err(|error| format!("cannot create a directory: {error}"))?;
        let ports = PortRange::reserve(options.peers.into()).ok_or("too few ports are free")?;
        let mut peers = Vec::new();
        for (number, port) in (1..=options.peers).zip(ports.first..) {
            let address = format!("127.0.0.1:{port}");
            peers.push(Peer::start(program, options, address, directory.path.join(format!("peer-{number}"))).await?);
        }
        let addresses: Vec<String> = peers.iter().map(|peer| peer.address.clone()).collect();
        let formed = program.command().arg("form").args(&addresses).output().map_err(|error| error.to_string())?;
        if !formed.status.success() {
            return Err(format!("henge form failed: {}", String::from_utf8_lossy(&formed.stderr)));
        }
        let client = Client::connect(&addresses, Default::default()).await.map_err(|error| error.to_string())?;
        let peers = Peers { peers, client, program, options, directory, _ports: ports };
        peers.wait_for_links().await?;
        Ok(peers)
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    pub fn addresses(&self) -> Vec<String> {
        self.peers.iter().map(|peer| peer.address.clone()).collect()
    }

    pub fn keep_directory(&mut self) -> &Path {
        self.directory.is_kept = true;
        &self.directory.path
    }

    /// Stops a peer with SIGTERM, starts it again, and waits until it has rejoined and received its hints.
    pub async fn restart(&mut self, index: usize) -> Result<(), String> {
        let peer = &mut self.peers[index];
        peer.process.signal(Signal::TERM);
        let status = wait_until("the exit of a peer", async || peer.process.child.try_wait().ok().flatten()).await?;
        if !status.success() {
            return Err(format!("the peer at {} ended with {status}", peer.address));
        }
        *peer = Peer::start(self.program, self.options, peer.address.clone(), peer.data.clone()).await?;
        self.wait_for_links().await
    }

    async fn wait_for_links(&self) -> Result<(), String> {
        for peer in &self.peers {
            wait_until("links between all peers, and no pending hints", async || {
                let status = self.client.status_at(&peer.address).await.ok()?;
                (status.links.iter().all(|link| link.up) && status.member.hints.iter().all(|target| target.hints == 0))
                    .then_some(())
            })
            .await?;
        }
        Ok(())
    }

    pub async fn measure(&self) -> Result<Vec<Resources>, String> {
        let mut all = Vec::new();
        for peer in &self.peers {
            let status = self.client.status_at(&peer.address).await.map_err(|failure| failure.message)?;
            let (memory_bytes, descriptors) = process_usage(peer.process.child.id()).ok_or("the soak test needs Linux's /proc")?;
            all.push(Resources { memory_bytes, disk_bytes: disk_usage(&peer.data), keys: status.member.keys, descriptors });
        }
        Ok(all)
    }
}

/// Resident bytes and open file descriptors of a process.
fn process_usage(id: u32) -> Option<(u64, u64)> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let kib: u64 = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?.parse().ok()?;
    Some((kib << 10, std::fs::read_dir(format!("/proc/{id}/fd")).ok()?.count() as u64))
}

/// Allocated bytes below a directory. Files that compaction removes during the walk count as empty.
fn disk_usage(directory: &Path) -> u64 {
    let usage = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(usage).sum()
}
