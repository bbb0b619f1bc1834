//! A TCP proxy in front of each peer, for injecting network faults at run time.
//!
//! Peers advertise their proxy's address, so all peer traffic passes through it. The proxy identifies the dialer from the hello
//! frame and forwards the bytes unchanged. A cut is silent: data is held and delivered in order after healing, as with TCP
//! retransmission. A new connection stalls while either direction is cut, as if its SYN or SYN-ACK were dropped.

use super::namespaces::NamespaceHandle;
use bytes::{Bytes, BytesMut};
use henge::unstable::limits::FRAME_BYTES_BEFORE_HELLO_MAX;
use henge::unstable::wire::{Role, decode_hello, take_frame};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// A directed link between two peers, by index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Link {
    /// Sender.
    pub from: usize,
    /// Receiver.
    pub to: usize,
}

impl Link {
    /// The reverse direction.
    pub fn reverse(self) -> Link {
        Link { from: self.to, to: self.from }
    }
}

/// A shared handle to the fault state of all proxies.
#[derive(Clone)]
pub struct LinkFaults {
    table: Arc<watch::Sender<FaultTable>>,
    forwarded_bytes: Arc<Mutex<BTreeMap<Link, u64>>>,
    captured: Arc<Mutex<BTreeMap<Link, Vec<u8>>>>,
}

#[derive(Default)]
struct FaultTable {
    cut: BTreeSet<Link>,
    delays: BTreeMap<Link, Duration>,
    /// Links on which the proxy has stopped reading.
    stopped: BTreeSet<Link>,
    /// Bytes left until the link's connection breaks.
    breaks: BTreeMap<Link, u64>,
    /// Incremented to reset all connections.
    resets: u64,
}

impl Default for LinkFaults {
    fn default() -> LinkFaults {
        LinkFaults {
            table: Arc::new(watch::Sender::new(FaultTable::default())),
            forwarded_bytes: Arc::default(),
            captured: Arc::default(),
        }
    }
}

impl LinkFaults {
    /// Blocks these links, including established connections.
    pub fn cut(&self, links: impl IntoIterator<Item = Link>) {
        self.table.send_modify(|table| table.cut.extend(links));
    }

    /// Removes all cuts. Held data is delivered first.
    pub fn heal(&self) {
        self.table.send_modify(|table| table.cut.clear());
    }

    /// Sets a link's added latency.
    pub fn delay(&self, link: Link, delay: Duration) {
        self.table.send_modify(|table| {
            table.delays.insert(link, delay);
        });
    }

    /// Stops reading from the link's sender, like a stalled receiver. Data in flight is still delivered.
    pub fn stop_reading(&self, link: Link) {
        self.table.send_modify(|table| {
            table.stopped.insert(link);
        });
    }

    /// Breaks the link's connection after `bytes` more bytes, even in the middle of a frame.
    pub fn break_after(&self, link: Link, bytes: u64) {
        self.table.send_modify(|table| {
            table.breaks.insert(link, bytes);
        });
    }

    /// Breaks all current connections between peers.
    pub fn reset(&self) {
        self.table.send_modify(|table| table.resets += 1);
    }

    /// Clears all faults.
    pub fn clear_faults(&self) {
        self.table.send_modify(|table| *table = FaultTable { resets: table.resets, ..FaultTable::default() });
    }

    /// The first bytes that the dialer sent on the link's latest connection, up to [`CAPTURE_BYTES_MAX`].
    pub fn captured(&self, link: Link) -> Option<Vec<u8>> {
        self.captured.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).get(&link).cloned()
    }

    fn capture(&self, link: Link, is_first: bool, chunk: &[u8]) {
        let mut captured = self.captured.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let captured = captured.entry(link).or_default();
        if is_first {
            captured.clear();
        }
        let remaining = CAPTURE_BYTES_MAX - captured.len().min(CAPTURE_BYTES_MAX);
        captured.extend_from_slice(&chunk[..chunk.len().min(remaining)]);
    }

    /// How many of `bytes` may be forwarded; 0 if the connection must break now.
    fn allowed(&self, links: &[Link], bytes: usize) -> usize {
        let table = self.table.borrow();
        links
            .iter()
            .filter_map(|link| table.breaks.get(link))
            .fold(bytes, |bytes, left| bytes.min(usize::try_from(*left).unwrap_or(bytes)))
    }

    /// Counts forwarded bytes towards a pending break. 0 means that the break has happened and clears it.
    fn count_towards_break(&self, links: &[Link], bytes: usize) {
        if self.table.borrow().breaks.is_empty() {
            return;
        }
        self.table.send_modify(|table| {
            for link in links {
                match table.breaks.get_mut(link) {
                    Some(_) if bytes == 0 => drop(table.breaks.remove(link)),
                    Some(left) => *left = left.saturating_sub(bytes as u64),
                    None => {}
                }
            }
        });
    }

    /// Waits for the next `reset`.
    async fn wait_for_reset(&self) {
        let mut table = self.table.subscribe();
        let now = table.borrow_and_update().resets;
        let _ = table.wait_for(|table| table.resets != now).await;
    }

    /// Waits until reading is enabled on these links.
    async fn wait_until_reading(&self, links: &[Link]) {
        if !self.table.borrow().stopped.is_empty() {
            let _ = self.table.subscribe().wait_for(|table| links.iter().all(|link| !table.stopped.contains(link))).await;
        }
    }

    /// Bytes forwarded on this link so far.
    pub fn forwarded_bytes(&self, link: Link) -> u64 {
        self.counts().get(&link).copied().unwrap_or(0)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Link, u64>> {
        // Nothing in here panics while it holds the lock.
        self.forwarded_bytes.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn count(&self, link: Option<Link>, bytes: usize) {
        if let Some(link) = link {
            *self.counts().entry(link).or_default() += bytes as u64;
        }
    }

    fn delay_of(&self, link: Option<Link>) -> Duration {
        link.and_then(|link| self.table.borrow().delays.get(&link).copied()).unwrap_or_default()
    }

    /// Waits until none of these links is cut.
    async fn wait_until_open(&self, links: &[Link]) {
        let is_open = |table: &FaultTable| links.iter().all(|link| !table.cut.contains(link));
        // Cannot fail: `self` holds the sender.
        let _ = self.table.subscribe().wait_for(is_open).await;
    }
}

/// Bytes captured from the start of a connection, for replay.
pub const CAPTURE_BYTES_MAX: usize = 64 << 10;

/// The proxy in front of one peer. Dropping it closes its connections.
pub struct Proxy {
    accepting: JoinHandle<()>,
    target: Target,
}

/// The upstream peer's listen address, which may change across restarts.
type Target = Arc<Mutex<String>>;

/// Settings shared by a proxy's connections.
#[derive(Clone)]
struct Route {
    /// Index of the upstream peer.
    to: usize,
    target: Target,
    /// The network namespace to dial the upstream from, if any.
    namespace: Option<NamespaceHandle>,
    /// Advertised addresses, by peer index.
    advertised: Arc<[String]>,
    link_faults: LinkFaults,
}

impl Proxy {
    /// Starts a proxy for peer `to`, which it dials from `namespace`. `advertised` lists all proxy addresses by peer index;
    /// faults do not apply to other dialers.
    pub fn spawn(
        listener: TcpListener,
        (to, namespace): (usize, Option<NamespaceHandle>),
        advertised: Arc<[String]>,
        link_faults: LinkFaults,
    ) -> Proxy {
        let target = Target::default();
        let route = Route { to, target: target.clone(), namespace, advertised, link_faults };
        Proxy { accepting: tokio::spawn(accept_all(listener, route)), target }
    }

    /// Sets the upstream address.
    pub fn set_upstream(&self, address: &str) {
        *self.target.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) = address.to_string();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept_all(listener: TcpListener, route: Route) {
    // Dropped with this task, which closes every connection.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(serve(stream, route.clone()));
                }
                // Usually out of file descriptors. Wait for a connection to close.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

/// Proxies one connection. Socket errors are not reported; both ends see the connection close.
async fn serve(mut stream: TcpStream, route: Route) -> io::Result<()> {
    let mut first = BytesMut::new();
    let link = match dialer(&mut stream, &mut first, &route.advertised).await? {
        Some(from) => {
            let link = Link { from, to: route.to };
            let both = [link, link.reverse()];
            tokio::select! {
                biased;
                closed = until_closed(&mut stream, &mut first) => return closed,
                () = route.link_faults.wait_until_open(&both) => {}
            }
            Some(link)
        }
        // Faults apply only between known peers.
        None => None,
    };
    let target = route.target.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone();
    let upstream = match &route.namespace {
        Some(namespace) => namespace.connect(&target).await?,
        None => TcpStream::connect(target).await?,
    };
    stream.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let (from_dialer, to_dialer) = stream.into_split();
    let (from_upstream, to_upstream) = upstream.into_split();
    let both = async {
        tokio::try_join!(
            pump((first.freeze(), from_dialer), to_upstream, (link, true), &route.link_faults),
            pump((Bytes::new(), from_upstream), to_dialer, (link.map(Link::reverse), false), &route.link_faults)
        )
    };
    tokio::select! {
        ended = both => ended.map(drop),
        () = route.link_faults.wait_for_reset(), if link.is_some() => Err(ErrorKind::ConnectionReset.into()),
    }
}

/// The dialing peer's index, or `None` if the dialer is not a peer. Leaves the bytes read in `first`.
async fn dialer(stream: &mut TcpStream, first: &mut BytesMut, advertised: &[String]) -> io::Result<Option<usize>> {
    loop {
        // Parse a copy, so that the original bytes can be forwarded.
        match take_frame(&mut first.clone(), FRAME_BYTES_BEFORE_HELLO_MAX) {
            Ok(Some(frame)) => {
                let Ok(hello) = decode_hello(&frame) else { return Ok(None) };
                let Role::Peer(identity) = hello.role else { return Ok(None) };
                return Ok(advertised.iter().position(|address| *address == identity.address));
            }
            Ok(None) => {}
            Err(_) => return Ok(None),
        }
        if stream.read_buf(first).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Waits until the dialer closes, buffering its data. It sends very little before the handshake response.
async fn until_closed(stream: &mut TcpStream, first: &mut BytesMut) -> io::Result<()> {
    while stream.read_buf(first).await? > 0 {
        if first.len() > FRAME_BYTES_BEFORE_HELLO_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
    }
    Ok(())
}

/// Maximum chunks queued per direction. Beyond this the sender blocks, as on a full TCP window.
const CHUNKS_MAX: usize = 64;
const CHUNK_BYTES: usize = 16 << 10;

/// Forwards one direction of a connection until EOF. A write error also ends the other direction.
async fn pump(
    (first, mut reader): (Bytes, OwnedReadHalf),
    mut writer: OwnedWriteHalf,
    (link, is_dialer): (Option<Link>, bool),
    link_faults: &LinkFaults,
) -> io::Result<()> {
    let (queue, mut due) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_MAX);
    let links = Vec::from_iter(link);
    let read_links = links.clone();
    let read_side = async move {
        let (mut chunk, mut is_first) = (first, true);
        loop {
            if let (Some(link), true) = (link, is_dialer && !chunk.is_empty()) {
                link_faults.capture(link, is_first, &chunk);
                is_first = false;
            }
            if !chunk.is_empty() && queue.send((Instant::now() + link_faults.delay_of(link), chunk)).await.is_err() {
                return Ok(());
            }
            let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
            link_faults.wait_until_reading(&read_links).await;
            match reader.read_buf(&mut buffer).await {
                Ok(read) if read > 0 => chunk = buffer.freeze(),
                _ => return Ok(()),
            }
        }
    };
    let write_side = async move {
        while let Some((at, mut chunk)) = due.recv().await {
            sleep_until(at).await;
            while !chunk.is_empty() {
                writer.writable().await?;
                link_faults.wait_until_open(&links).await;
                let allowed = link_faults.allowed(&links, chunk.len());
                if allowed == 0 {
                    link_faults.count_towards_break(&links, 0);
                    return Err(ErrorKind::ConnectionReset.into());
                }
                // There is no await between the cut check and the write, so no byte can cross a cut.
                match writer.try_write(&chunk[..allowed]) {
                    Ok(written) => {
                        link_faults.count(link, written);
                        link_faults.count_towards_break(&links, written);
                        let _ = chunk.split_to(written);
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }
        }
        link_faults.wait_until_open(&links).await;
        writer.shutdown().await
    };
    tokio::try_join!(read_side, write_side).map(drop)
}

#[cfg(test)]
mod tests;
