//! A private network: one network namespace per peer, joined by a router namespace.
//!
//! ```text
//! peer-1, 10.77.1.2 ── 10.77.1.1, router, 10.77.2.1 ── 10.77.2.2, peer-2
//! ```
//!
//! The router silently drops packets on a cut link. It uses routing rules, which every kernel with namespaces supports and which
//! need only `ip`. A one-way cut also drops the ACKs for the reverse direction, so TCP stalls both ways after one window and
//! retransmits with backoff, without reporting an error.
//!
//! The namespaces are anonymous and have no route off the host. Each is held open by a keeper process that exits with the harness.
//! The kernel then removes its links and rules, so no cleanup is needed. While the network exists, the harness thread runs in the
//! router namespace so that its clients can reach every peer.

use super::keeper::{Keeper, run};
use super::proxy::Link;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, sleep, timeout};

/// The network of one cluster's peers.
pub struct Namespaces {
    router: Namespace,
    peers: Vec<Namespace>,
    /// One probe socket per peer namespace, for connectivity checks.
    probe_sockets: Vec<UdpSocket>,
    state: Mutex<State>,
    /// The namespace to restore on drop; `None` until this thread enters the router's.
    original: Option<NamespaceHandle>,
}

#[derive(Default)]
struct State {
    cut: BTreeSet<Link>,
    /// Sequence number of the latest connectivity check.
    check_count: u32,
}

/// A namespace, and the process that keeps it open.
struct Namespace {
    keeper: Keeper,
    handle: NamespaceHandle,
}

/// A shared handle to a network namespace.
#[derive(Clone, Debug)]
pub struct NamespaceHandle(Arc<File>);

/// The peer's listen port. Fixed, because each peer has its own namespace.
pub const PEER_PORT: u16 = 7_400;
/// Port of the fault-injecting proxy.
pub const PROXY_PORT: u16 = 7_401;
/// Port for the peer's local clients.
pub const CLIENT_PORT: u16 = 7_402;
/// Port of the probe socket.
const PROBE_PORT: u16 = 7_403;
/// Port of a listener that never accepts; the kernel completes the handshakes.
const SELF_TEST_PORT: u16 = 7_404;

/// How long to watch for packets that must not arrive.
const SILENCE_WINDOW: Duration = Duration::from_millis(30);
/// Timeout for packets that must arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Connect timeout over a cut link. The kernel's own is two minutes.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Keeper script: brings up loopback, enables forwarding in the router, then blocks until stdin closes.
const KEEPER_SCRIPT: &str =
    r#"ip link set lo up && if [ "$1" = router ]; then echo 1 > /proc/sys/net/ipv4/ip_forward; fi && echo ready && exec cat"#;
/// Runs its arguments as a batch of `ip` commands.
const IP: &str = r#"printf '%s\n' "$@" | ip -batch -"#;

impl Namespaces {
    /// Creates a fully connected network and moves this thread into the router namespace until drop. Requires a current-thread
    /// runtime, and the value must be dropped on this thread.
    ///
    /// # Errors
    /// The namespaces cannot be set up.
    pub async fn open(peers: usize) -> Result<Namespaces, String> {
        assert!(peers <= 250, "the peer number must fit in one address byte");
        assert_eq!(
            Handle::current().runtime_flavor(),
            RuntimeFlavor::CurrentThread,
            "only this thread enters the router namespace"
        );
        let router = Namespace::open("router")?;
        let peers: Result<Vec<Namespace>, String> = (0..peers).map(|_| Namespace::open("peer")).collect();
        let network = Namespaces { router, peers: peers?, probe_sockets: Vec::new(), state: Mutex::default(), original: None };
        let lines = |index: usize, peer: &Namespace| {
            let (interface, pid) = (format!("link-{}", index + 1), peer.keeper.id());
            [
                format!("link add {interface} type veth peer name uplink netns {pid}"),
                format!("address add {}/30 dev {interface}", address(index, 1)),
                format!("link set {interface} up"),
            ]
        };
        let all: Vec<String> = network.peers.iter().enumerate().flat_map(|(index, peer)| lines(index, peer)).collect();
        network.router.ip(&all).await?;
        for (index, peer) in network.peers.iter().enumerate() {
            let assign = format!("address add {}/30 dev uplink", address(index, 2));
            let route = format!("route add default via {}", address(index, 1));
            peer.ip(&[assign, "link set uplink up".to_string(), route]).await?;
        }
        network.activate()
    }

    fn activate(mut self) -> Result<Namespaces, String> {
        let describe = |action: &str, error: io::Error| format!("{action}: {error}");
        for (index, peer) in self.peers.iter().enumerate() {
            let socket = peer.handle.within(|| UdpSocket::bind((address(index, 2), PROBE_PORT)));
            let socket = socket.and_then(|socket| socket.set_nonblocking(true).map(|()| socket));
            self.probe_sockets.push(socket.map_err(|error| describe("cannot bind a probe socket", error))?);
        }
        let original = NamespaceHandle::current().map_err(|error| describe("cannot open this thread's namespace", error))?;
        self.router.handle.enter().map_err(|error| describe("cannot enter the router namespace", error))?;
        self.original = Some(original);
        Ok(self)
    }

    /// The namespace of a peer.
    pub fn namespace(&self, index: usize) -> &NamespaceHandle {
        &self.peers[index].handle
    }

    /// Listens on a peer's routed address, inside its namespace.
    ///
    /// # Errors
    /// Any socket error.
    pub fn listen(&self, index: usize, port: u16) -> io::Result<TcpListener> {
        let listener = self.peers[index].handle.within(|| std::net::TcpListener::bind((address(index, 2), port)))?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    }

    /// A command that execs `program` in a peer's network namespace, and in the mount namespace `mounts` if given, without an
    /// intermediate process.
    pub fn command(&self, index: usize, mounts: Option<&str>, program: &Path) -> Command {
        let mut command = self.peers[index].command();
        command.args(mounts).arg("--").arg(program);
        command
    }

    /// The links that are currently cut.
    pub fn cut(&self) -> BTreeSet<Link> {
        self.state().cut.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing in here panics while it holds the lock.
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Replaces the set of cut links.
    ///
    /// # Errors
    /// `ip` failed.
    pub async fn set(&self, cut: BTreeSet<Link>) -> Result<(), String> {
        let old = self.cut();
        // One rule per link, with a priority between the local table (0) and the main table (32766).
        let rule = |link: &Link| 1_000 + link.from * 256 + link.to;
        let removed = old.difference(&cut).map(|link| format!("rule del pref {}", rule(link)));
        let added = cut.difference(&old).map(|link| {
            let (from, to) = (address(link.from, 2), address(link.to, 2));
            format!("rule add pref {} from {from} to {to} blackhole", rule(link))
        });
        let lines: Vec<String> = removed.chain(added).collect();
        if !lines.is_empty() {
            self.router.ip(&lines).await?;
            self.state().cut = cut;
        }
        Ok(())
    }

    /// Verifies that cut links drop packets and all others deliver them.
    ///
    /// # Errors
    /// Describes the link that misbehaves.
    pub async fn check(&self) -> Result<(), String> {
        let (cut, check_id) = {
            let mut state = self.state();
            state.check_count += 1;
            (state.cut.clone(), state.check_count)
        };
        let count = self.peers.len();
        let all = (0..count).flat_map(|from| (0..count).map(move |to| Link { from, to })).filter(|link| link.from != link.to);
        let open: BTreeSet<Link> = all.filter(|link| !cut.contains(link)).collect();
        // Probe cut links first, so that a leaked probe arrives before the others.
        cut.iter().for_each(|link| self.send_probe(*link, check_id));
        let (mut received, started_at) = (BTreeSet::new(), Instant::now());
        while !open.is_subset(&received) {
            if started_at.elapsed() > ARRIVAL_TIMEOUT {
                return Err(format!("links that are not cut deliver no packets: {:?}", open.difference(&received)));
            }
            // Resend, since a datagram can be lost even on an open link.
            open.difference(&received).for_each(|link| self.send_probe(*link, check_id));
            sleep(Duration::from_millis(5)).await;
            self.receive_probes(check_id, &mut received);
        }
        if !cut.is_empty() {
            sleep(SILENCE_WINDOW).await;
            self.receive_probes(check_id, &mut received);
        }
        match received.intersection(&cut).next() {
            None => Ok(()),
            Some(Link { from, to }) => {
                Err(format!("ineffective cut: packets from {} reach {}", address(*from, 2), address(*to, 2)))
            }
        }
    }

    fn send_probe(&self, link: Link, check_id: u32) {
        let mut datagram = [0; 8];
        datagram[..4].copy_from_slice(&check_id.to_be_bytes());
        datagram[4..].copy_from_slice(&(link.from as u32).to_be_bytes());
        // A send failure shows up as a missing probe.
        let _ = self.probe_sockets[link.from].send_to(&datagram, (address(link.to, 2), PROBE_PORT));
    }

    fn receive_probes(&self, check_id: u32, received: &mut BTreeSet<Link>) {
        for (to, socket) in self.probe_sockets.iter().enumerate() {
            let mut datagram = [0; 8];
            while let Ok(bytes) = socket.recv(&mut datagram) {
                // Ignore probes from earlier checks.
                if bytes == datagram.len() && datagram[..4] == check_id.to_be_bytes() {
                    received.insert(Link { from: usize::from(datagram[7]), to });
                }
            }
        }
    }

    /// Self-test: cuts one direction of a link and verifies that no other link is affected, that a connect hangs without an error,
    /// and that healing restores it. Returns a summary. Requires at least two peers and no existing cuts.
    ///
    /// # Errors
    /// Describes the check that failed.
    pub async fn self_test(&self) -> Result<String, String> {
        let listener = self.listen(1, SELF_TEST_PORT).map_err(|error| format!("cannot listen in a namespace: {error}"))?;
        let failed = |when: &str, error: io::Error| format!("cannot connect between two namespaces {when} a cut: {error}");
        self.check().await?;
        self.connect(0, 1).await.map_err(|error| failed("before", error))?;
        self.set(BTreeSet::from([Link { from: 0, to: 1 }])).await?;
        self.check().await?;
        let started_at = Instant::now();
        match timeout(CONNECT_TIMEOUT, self.connect(0, 1)).await {
            Err(_) => {}
            Ok(Ok(_)) => return Err("ineffective cut: a connect succeeded".to_string()),
            Ok(Err(error)) => return Err(format!("a connect over a cut link failed instead of hanging: {error}")),
        }
        let waited = started_at.elapsed();
        self.set(BTreeSet::new()).await?;
        self.check().await?;
        self.connect(0, 1).await.map_err(|error| failed("after", error))?;
        drop(listener);
        Ok(format!(
            "cut verified: a one-way cut drops datagrams in that direction only, and a connect hangs ({} ms)",
            waited.as_millis()
        ))
    }

    async fn connect(&self, from: usize, to: usize) -> io::Result<TcpStream> {
        self.peers[from].handle.connect(&format!("{}:{SELF_TEST_PORT}", address(to, 2))).await
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        if let Some(original) = &self.original
            && let Err(error) = original.enter()
        {
            // All later work on this thread would run in the wrong network.
            panic!("cannot leave the router namespace: {error}");
        }
    }
}

/// An address on a peer's subnet: `host` is 1 for the router and 2 for the peer.
pub fn address(index: usize, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, (index + 1) as u8, host)
}

impl Namespace {
    fn open(role: &str) -> Result<Namespace, String> {
        let describe = |reason: String| format!("cannot create a network namespace: {reason}");
        let keeper = Keeper::spawn(&["--net"], KEEPER_SCRIPT, role).map_err(describe)?;
        let handle = File::open(format!("/proc/{}/ns/net", keeper.id())).map_err(|error| describe(error.to_string()))?;
        Ok(Namespace { keeper, handle: NamespaceHandle(Arc::new(handle)) })
    }

    fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.keeper.id()));
        command
    }

    async fn ip(&self, lines: &[String]) -> Result<(), String> {
        let mut command = self.command();
        command.args(["--", "sh", "-c", IP, "ip"]).args(lines).stdin(Stdio::null());
        run(command).await.map(drop).map_err(|error| format!("{error} (while running ip)"))
    }
}

impl NamespaceHandle {
    /// The calling thread's namespace.
    fn current() -> io::Result<NamespaceHandle> {
        File::open("/proc/thread-self/ns/net").map(|file| NamespaceHandle(Arc::new(file)))
    }

    #[cfg(target_os = "linux")]
    fn enter(&self) -> io::Result<()> {
        use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
        use std::os::fd::AsFd;
        Ok(move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    #[cfg(not(target_os = "linux"))]
    fn enter(&self) -> io::Result<()> {
        Err(io::Error::new(ErrorKind::Unsupported, format!("cannot enter {:?}: network namespaces need Linux", self.0)))
    }

    /// Creates a socket in this namespace. The socket stays there after the thread switches back.
    fn within<T>(&self, create: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let current = NamespaceHandle::current()?;
        self.enter()?;
        let result = create();
        // Otherwise the thread would be stuck in the peer's namespace.
        current.enter().expect("the thread can return to its previous namespace");
        result
    }

    /// Connects from inside this namespace.
    ///
    /// # Errors
    /// Any socket error, or `to` is not an IPv4 address.
    pub async fn connect(&self, to: &str) -> io::Result<TcpStream> {
        let to = to.parse().map_err(|_| io::Error::new(ErrorKind::InvalidInput, "not an IPv4 address"))?;
        self.within(TcpSocket::new_v4)?.connect(to).await
    }
}

#[cfg(test)]
mod tests;
