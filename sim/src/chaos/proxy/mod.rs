//! A TCP proxy in front of each peer, for injecting network faults at run time.
//!
//! Peers advertise their proxy's address, so all peer traffic passes through it. The proxy identifies the dialer from the hello
//! frame and forwards the bytes unchanged. A cut is silent: data is held and delivered in order after healing, as with TCP
//! retransmission. A new connection stalls while either direction is cut, as if its SYN or SYN-ACK were dropped.

use super::namespaces::Place;
use bytes::{Bytes, BytesMut};
use henge::limits::FRAME_BYTES_BEFORE_HELLO_MAX;
use henge::wire::{Role, decode_hello, take_frame};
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
pub struct Way {
    /// Sender.
    pub from: usize,
    /// Receiver.
    pub to: usize,
}

impl Way {
    /// The reverse direction.
    pub fn back(self) -> Way {
        Way { from: self.to, to: self.from }
    }
}

/// A shared handle to the fault state of all proxies.
#[derive(Clone)]
pub struct Cuts {
    table: Arc<watch::Sender<Table>>,
    passed: Arc<Mutex<BTreeMap<Way, u64>>>,
    said: Arc<Mutex<BTreeMap<Way, Vec<u8>>>>,
}

#[derive(Default)]
struct Table {
    cut: BTreeSet<Way>,
    delays: BTreeMap<Way, Duration>,
    /// Links on which the proxy has stopped reading.
    stopped: BTreeSet<Way>,
    /// Bytes left until the link's connection breaks.
    breaks: BTreeMap<Way, u64>,
    /// Incremented to reset all connections.
    resets: u64,
}

impl Default for Cuts {
    fn default() -> Cuts {
        Cuts { table: Arc::new(watch::Sender::new(Table::default())), passed: Arc::default(), said: Arc::default() }
    }
}

impl Cuts {
    /// Blocks these links, including established connections.
    pub fn cut(&self, ways: impl IntoIterator<Item = Way>) {
        self.table.send_modify(|table| table.cut.extend(ways));
    }

    /// Removes all cuts. Held data is delivered first.
    pub fn heal(&self) {
        self.table.send_modify(|table| table.cut.clear());
    }

    /// Sets a link's added latency.
    pub fn delay(&self, way: Way, delay: Duration) {
        self.table.send_modify(|table| {
            table.delays.insert(way, delay);
        });
    }

    /// Stops reading from the link's sender, like a stalled receiver. Data in flight is still delivered.
    pub fn stop_reading(&self, way: Way) {
        self.table.send_modify(|table| {
            table.stopped.insert(way);
        });
    }

    /// Breaks the link's connection after `bytes` more bytes, even in the middle of a frame.
    pub fn break_after(&self, way: Way, bytes: u64) {
        self.table.send_modify(|table| {
            table.breaks.insert(way, bytes);
        });
    }

    /// Breaks all current connections between peers.
    pub fn reset(&self) {
        self.table.send_modify(|table| table.resets += 1);
    }

    /// Clears all faults.
    pub fn calm(&self) {
        self.table.send_modify(|table| *table = Table { resets: table.resets, ..Table::default() });
    }

    /// The first bytes that the dialer sent on the link's latest connection, up to [`SAID_BYTES_MAX`].
    pub fn said(&self, way: Way) -> Option<Vec<u8>> {
        self.said.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).get(&way).cloned()
    }

    fn note_said(&self, way: Way, is_first: bool, piece: &[u8]) {
        let mut said = self.said.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let said = said.entry(way).or_default();
        if is_first {
            said.clear();
        }
        let room = SAID_BYTES_MAX - said.len().min(SAID_BYTES_MAX);
        said.extend_from_slice(&piece[..piece.len().min(room)]);
    }

    /// How many of `bytes` may be forwarded; 0 if the connection must break now.
    fn allowed(&self, ways: &[Way], bytes: usize) -> usize {
        let table = self.table.borrow();
        ways.iter()
            .filter_map(|way| table.breaks.get(way))
            .fold(bytes, |bytes, left| bytes.min(usize::try_from(*left).unwrap_or(bytes)))
    }

    /// Counts forwarded bytes towards a pending break. 0 means that the break has happened and clears it.
    fn spend(&self, ways: &[Way], bytes: usize) {
        if self.table.borrow().breaks.is_empty() {
            return;
        }
        self.table.send_modify(|table| {
            for way in ways {
                match table.breaks.get_mut(way) {
                    Some(_) if bytes == 0 => drop(table.breaks.remove(way)),
                    Some(left) => *left = left.saturating_sub(bytes as u64),
                    None => {}
                }
            }
        });
    }

    /// Waits for the next `reset`.
    async fn is_reset(&self) {
        let mut table = self.table.subscribe();
        let now = table.borrow_and_update().resets;
        let _ = table.wait_for(|table| table.resets != now).await;
    }

    /// Waits until reading is enabled on these links.
    async fn is_read(&self, ways: &[Way]) {
        if !self.table.borrow().stopped.is_empty() {
            let _ = self.table.subscribe().wait_for(|table| ways.iter().all(|way| !table.stopped.contains(way))).await;
        }
    }

    /// Bytes forwarded on this link so far.
    pub fn passed(&self, way: Way) -> u64 {
        self.counts().get(&way).copied().unwrap_or(0)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Way, u64>> {
        // Nothing in here panics while it holds the lock.
        self.passed.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn count(&self, way: Option<Way>, bytes: usize) {
        if let Some(way) = way {
            *self.counts().entry(way).or_default() += bytes as u64;
        }
    }

    fn delay_of(&self, way: Option<Way>) -> Duration {
        way.and_then(|way| self.table.borrow().delays.get(&way).copied()).unwrap_or_default()
    }

    /// Waits until none of these links is cut.
    async fn open(&self, ways: &[Way]) {
        let is_open = |table: &Table| ways.iter().all(|way| !table.cut.contains(way));
        // Cannot fail: `self` holds the sender.
        let _ = self.table.subscribe().wait_for(is_open).await;
    }
}

/// Bytes captured from the start of a connection, for replay.
pub const SAID_BYTES_MAX: usize = 64 << 10;

/// The proxy in front of one peer. Dropping it closes its connections.
pub struct Proxy {
    accepting: JoinHandle<()>,
    target: Target,
}

/// The upstream peer's listen address, which may change across restarts.
type Target = Arc<Mutex<String>>;

/// Settings shared by a proxy's connections.
#[derive(Clone)]
struct Post {
    /// Index of the upstream peer.
    to: usize,
    target: Target,
    /// The network namespace to dial the upstream from, if any.
    place: Option<Place>,
    /// Advertised addresses, by peer index.
    advertised: Arc<[String]>,
    cuts: Cuts,
}

impl Proxy {
    /// Starts a proxy for peer `to`, which it dials from namespace `place`. `advertised` lists all proxy addresses by peer index;
    /// faults do not apply to other dialers.
    pub fn stand_before(
        listener: TcpListener,
        (to, place): (usize, Option<Place>),
        advertised: Arc<[String]>,
        cuts: Cuts,
    ) -> Proxy {
        let target = Target::default();
        let post = Post { to, target: target.clone(), place, advertised, cuts };
        Proxy { accepting: tokio::spawn(accept_all(listener, post)), target }
    }

    /// Sets the upstream address.
    pub fn lead_to(&self, address: &str) {
        *self.target.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) = address.to_string();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept_all(listener: TcpListener, post: Post) {
    // Dropped with this task, which closes every connection.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(serve(stream, post.clone()));
                }
                // Usually out of file descriptors. Wait for a connection to close.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

/// Proxies one connection. Socket errors are not reported; both ends see the connection close.
async fn serve(mut stream: TcpStream, post: Post) -> io::Result<()> {
    let mut first = BytesMut::new();
    let way = match dialer(&mut stream, &mut first, &post.advertised).await? {
        Some(from) => {
            let way = Way { from, to: post.to };
            let both = [way, way.back()];
            tokio::select! {
                biased;
                gone = until_closed(&mut stream, &mut first) => return gone,
                () = post.cuts.open(&both) => {}
            }
            Some(way)
        }
        // Faults apply only between known peers.
        None => None,
    };
    let target = post.target.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone();
    let behind = match &post.place {
        Some(place) => place.connect(&target).await?,
        None => TcpStream::connect(target).await?,
    };
    stream.set_nodelay(true)?;
    behind.set_nodelay(true)?;
    let (from_dialer, to_dialer) = stream.into_split();
    let (from_behind, to_behind) = behind.into_split();
    let both = async {
        tokio::try_join!(
            pump((first.freeze(), from_dialer), to_behind, (way, true), &post.cuts),
            pump((Bytes::new(), from_behind), to_dialer, (way.map(Way::back), false), &post.cuts)
        )
    };
    tokio::select! {
        ended = both => ended.map(drop),
        () = post.cuts.is_reset(), if way.is_some() => Err(ErrorKind::ConnectionReset.into()),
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
const PIECES_MAX: usize = 64;
const PIECE_BYTES: usize = 16 << 10;

/// Forwards one direction of a connection until EOF. A write error also ends the other direction.
async fn pump(
    (first, mut reader): (Bytes, OwnedReadHalf),
    mut writer: OwnedWriteHalf,
    (way, is_dialler): (Option<Way>, bool),
    cuts: &Cuts,
) -> io::Result<()> {
    let (queue, mut due) = mpsc::channel::<(Instant, Bytes)>(PIECES_MAX);
    let ways = Vec::from_iter(way);
    let taken_from = ways.clone();
    let take = async move {
        let (mut piece, mut is_first) = (first, true);
        loop {
            if let (Some(way), true) = (way, is_dialler && !piece.is_empty()) {
                cuts.note_said(way, is_first, &piece);
                is_first = false;
            }
            if !piece.is_empty() && queue.send((Instant::now() + cuts.delay_of(way), piece)).await.is_err() {
                return Ok(());
            }
            let mut buffer = BytesMut::with_capacity(PIECE_BYTES);
            cuts.is_read(&taken_from).await;
            match reader.read_buf(&mut buffer).await {
                Ok(read) if read > 0 => piece = buffer.freeze(),
                _ => return Ok(()),
            }
        }
    };
    let hand_over = async move {
        while let Some((at, mut piece)) = due.recv().await {
            sleep_until(at).await;
            while !piece.is_empty() {
                writer.writable().await?;
                cuts.open(&ways).await;
                let allowed = cuts.allowed(&ways, piece.len());
                if allowed == 0 {
                    cuts.spend(&ways, 0);
                    return Err(ErrorKind::ConnectionReset.into());
                }
                // There is no await between the cut check and the write, so no byte can cross a cut.
                match writer.try_write(&piece[..allowed]) {
                    Ok(written) => {
                        cuts.count(way, written);
                        cuts.spend(&ways, written);
                        let _ = piece.split_to(written);
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }
        }
        cuts.open(&ways).await;
        writer.shutdown().await
    };
    tokio::try_join!(take, hand_over).map(drop)
}

#[cfg(test)]
mod tests;
