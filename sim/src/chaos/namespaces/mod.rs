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
use super::proxy::Way;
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
    router: Kept,
    peers: Vec<Kept>,
    /// One probe socket per peer namespace, for connectivity checks.
    sentries: Vec<UdpSocket>,
    state: Mutex<State>,
    /// The namespace to restore on drop; `None` until this thread enters the router's.
    home: Option<Place>,
}

#[derive(Default)]
struct State {
    cut: BTreeSet<Way>,
    /// Sequence number of the latest connectivity check.
    looks: u32,
}

/// A namespace, and the process that keeps it open.
struct Kept {
    keeper: Keeper,
    place: Place,
}

/// A shared handle to a network namespace.
#[derive(Clone, Debug)]
pub struct Place(Arc<File>);

/// The peer's listen port. Fixed, because each peer has its own namespace.
pub const PEER_PORT: u16 = 7_400;
/// Port of the fault-injecting proxy.
pub const PROXY_PORT: u16 = 7_401;
/// Port for the peer's local clients.
pub const DOOR_PORT: u16 = 7_402;
/// Port of the probe socket.
const SENTRY_PORT: u16 = 7_403;
/// Port of a listener that never accepts; the kernel completes the handshakes.
const MUTE_PORT: u16 = 7_404;

/// How long to watch for packets that must not arrive.
const NOTHING_COMES: Duration = Duration::from_millis(30);
/// Timeout for packets that must arrive.
const SOMETHING_COMES: Duration = Duration::from_secs(20);
/// Connect timeout over a cut link. The kernel's own is two minutes.
const CALLED: Duration = Duration::from_millis(700);

/// Keeper script: brings up loopback, enables forwarding in the router, then blocks until stdin closes.
const KEEP: &str =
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
        assert!(peers <= 250, "they are numbered by a byte of their addresses");
        assert_eq!(Handle::current().runtime_flavor(), RuntimeFlavor::CurrentThread, "it is this thread that is in the router");
        let router = Kept::open("router")?;
        let peers: Result<Vec<Kept>, String> = (0..peers).map(|_| Kept::open("peer")).collect();
        let made = Namespaces { router, peers: peers?, sentries: Vec::new(), state: Mutex::default(), home: None };
        let lines = |number: usize, peer: &Kept| {
            let (here, own) = (format!("link-{}", number + 1), peer.keeper.id());
            [
                format!("link add {here} type veth peer name uplink netns {own}"),
                format!("address add {}/30 dev {here}", address(number, 1)),
                format!("link set {here} up"),
            ]
        };
        let all: Vec<String> = made.peers.iter().enumerate().flat_map(|(number, peer)| lines(number, peer)).collect();
        made.router.ip(&all).await?;
        for (number, peer) in made.peers.iter().enumerate() {
            let own = format!("address add {}/30 dev uplink", address(number, 2));
            let route = format!("route add default via {}", address(number, 1));
            peer.ip(&[own, "link set uplink up".to_string(), route]).await?;
        }
        made.in_use()
    }

    fn in_use(mut self) -> Result<Namespaces, String> {
        let cannot = |what: &str, error: io::Error| format!("{what}: {error}");
        for (number, peer) in self.peers.iter().enumerate() {
            let sentry = peer.place.within(|| UdpSocket::bind((address(number, 2), SENTRY_PORT)));
            let sentry = sentry.and_then(|sentry| sentry.set_nonblocking(true).map(|()| sentry));
            self.sentries.push(sentry.map_err(|error| cannot("no socket in a namespace", error))?);
        }
        let home = Place::here().map_err(|error| cannot("this thread does not know its namespace", error))?;
        self.router.place.enter().map_err(|error| cannot("this thread cannot go into a namespace", error))?;
        self.home = Some(home);
        Ok(self)
    }

    /// The namespace of a peer.
    pub fn place(&self, number: usize) -> &Place {
        &self.peers[number].place
    }

    /// Listens on a peer's routed address, inside its namespace.
    ///
    /// # Errors
    /// Any socket error.
    pub fn listen(&self, number: usize, port: u16) -> io::Result<TcpListener> {
        let listener = self.peers[number].place.within(|| std::net::TcpListener::bind((address(number, 2), port)))?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    }

    /// A command that execs `program` in a peer's network namespace, and in the mount namespace `mounts` if given, without an
    /// intermediate process.
    pub fn inside(&self, number: usize, mounts: Option<&str>, program: &Path) -> Command {
        let mut command = self.peers[number].inside();
        command.args(mounts).arg("--").arg(program);
        command
    }

    /// The links that are currently cut.
    pub fn cut(&self) -> BTreeSet<Way> {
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
    pub async fn set(&self, cut: BTreeSet<Way>) -> Result<(), String> {
        let old = self.cut();
        // One rule per link, with a priority between the local table (0) and the main table (32766).
        let rule = |way: &Way| 1_000 + way.from * 256 + way.to;
        let ends = old.difference(&cut).map(|way| format!("rule del pref {}", rule(way)));
        let begins = cut.difference(&old).map(|way| {
            let (from, to) = (address(way.from, 2), address(way.to, 2));
            format!("rule add pref {} from {from} to {to} blackhole", rule(way))
        });
        let lines: Vec<String> = ends.chain(begins).collect();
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
        let (cut, look) = {
            let mut state = self.state();
            state.looks += 1;
            (state.cut.clone(), state.looks)
        };
        let count = self.peers.len();
        let all = (0..count).flat_map(|from| (0..count).map(move |to| Way { from, to })).filter(|way| way.from != way.to);
        let open: BTreeSet<Way> = all.filter(|way| !cut.contains(way)).collect();
        // Probe cut links first, so that a leaked probe arrives before the others.
        cut.iter().for_each(|way| self.call(*way, look));
        let (mut come, begin) = (BTreeSet::new(), Instant::now());
        while !open.is_subset(&come) {
            if begin.elapsed() > SOMETHING_COMES {
                return Err(format!("nothing cuts these ways, and nothing passes: {:?}", open.difference(&come)));
            }
            // Resend, since a datagram can be lost even on an open link.
            open.difference(&come).for_each(|way| self.call(*way, look));
            sleep(Duration::from_millis(5)).await;
            self.hear(look, &mut come);
        }
        if !cut.is_empty() {
            sleep(NOTHING_COMES).await;
            self.hear(look, &mut come);
        }
        match come.intersection(&cut).next() {
            None => Ok(()),
            Some(Way { from, to }) => {
                Err(format!("a cut does nothing: what is sent from {} to {} arrives", address(*from, 2), address(*to, 2)))
            }
        }
    }

    fn call(&self, way: Way, look: u32) {
        let mut said = [0; 8];
        said[..4].copy_from_slice(&look.to_be_bytes());
        said[4..].copy_from_slice(&(way.from as u32).to_be_bytes());
        // A send failure shows up as a missing probe.
        let _ = self.sentries[way.from].send_to(&said, (address(way.to, 2), SENTRY_PORT));
    }

    fn hear(&self, look: u32, come: &mut BTreeSet<Way>) {
        for (to, sentry) in self.sentries.iter().enumerate() {
            let mut said = [0; 8];
            while let Ok(bytes) = sentry.recv(&mut said) {
                // Ignore probes from earlier checks.
                if bytes == said.len() && said[..4] == look.to_be_bytes() {
                    come.insert(Way { from: usize::from(said[7]), to });
                }
            }
        }
    }

    /// Self-test: cuts one direction of a link and verifies that no other link is affected, that a connect hangs without an error,
    /// and that healing restores it. Returns a summary. Requires at least two peers and no existing cuts.
    ///
    /// # Errors
    /// Describes the check that failed.
    pub async fn prove(&self) -> Result<String, String> {
        let listener = self.listen(1, MUTE_PORT).map_err(|error| format!("no listener in a namespace: {error}"))?;
        let failed = |when: &str, how: io::Error| format!("{when} a cut, a call between two namespaces fails: {how}");
        self.check().await?;
        self.connect(0, 1).await.map_err(|error| failed("before", error))?;
        self.set(BTreeSet::from([Way { from: 0, to: 1 }])).await?;
        self.check().await?;
        let begin = Instant::now();
        match timeout(CALLED, self.connect(0, 1)).await {
            Err(_) => {}
            Ok(Ok(_)) => return Err("a cut does nothing: a call goes through".to_string()),
            Ok(Err(error)) => return Err(format!("a cut is not silent: whoever calls is told {error}")),
        }
        let waited = begin.elapsed();
        self.set(BTreeSet::new()).await?;
        self.check().await?;
        self.connect(0, 1).await.map_err(|error| failed("after", error))?;
        drop(listener);
        Ok(format!(
            "the cut is real: with one way of two cut, datagrams pass the other one alone, and a call waits in vain ({} ms)",
            waited.as_millis()
        ))
    }

    async fn connect(&self, from: usize, to: usize) -> io::Result<TcpStream> {
        self.peers[from].place.connect(&format!("{}:{MUTE_PORT}", address(to, 2))).await
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        if let Some(home) = &self.home
            && let Err(error) = home.enter()
        {
            // All later work on this thread would run in the wrong network.
            panic!("this thread cannot leave a namespace that it has made: {error}");
        }
    }
}

/// An address on a peer's subnet: `host` is 1 for the router and 2 for the peer.
pub fn address(number: usize, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, (number + 1) as u8, host)
}

impl Kept {
    fn open(what: &str) -> Result<Kept, String> {
        let no = |reason: String| format!("no network namespace can be made: {reason}");
        let keeper = Keeper::of(&["--net"], KEEP, what).map_err(no)?;
        let place = File::open(format!("/proc/{}/ns/net", keeper.id())).map_err(|error| no(error.to_string()))?;
        Ok(Kept { keeper, place: Place(Arc::new(place)) })
    }

    fn inside(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.keeper.id()));
        command
    }

    async fn ip(&self, lines: &[String]) -> Result<(), String> {
        let mut command = self.inside();
        command.args(["--", "sh", "-c", IP, "ip"]).args(lines).stdin(Stdio::null());
        run(command).await.map(drop).map_err(|error| format!("{error} (of ip)"))
    }
}

impl Place {
    /// The calling thread's namespace.
    fn here() -> io::Result<Place> {
        File::open("/proc/thread-self/ns/net").map(|file| Place(Arc::new(file)))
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
    fn within<T>(&self, make: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let here = Place::here()?;
        self.enter()?;
        let made = make();
        // Otherwise the thread would be stuck in the peer's namespace.
        here.enter().expect("a thread may go back to where it was");
        made
    }

    /// Connects from inside this namespace.
    ///
    /// # Errors
    /// Any socket error, or `to` is not an IPv4 address.
    pub async fn connect(&self, to: &str) -> io::Result<TcpStream> {
        let to = to.parse().map_err(|_| io::Error::new(ErrorKind::InvalidInput, "no IPv4 address"))?;
        self.within(TcpSocket::new_v4)?.connect(to).await
    }
}

#[cfg(test)]
mod tests;
