//! Tests of the proxy, with plain sockets that send a peer's hello.

use super::{Link, LinkFaults, Proxy};
use bytes::BytesMut;
use henge::message::MemberId;
use henge::unstable::vclock::{Actor, Generation};
use henge::unstable::wire::{Hello, Identity, Role, Versions, encode_hello};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};

const FORWARD: Link = Link { from: 0, to: 1 };

/// How long to watch for data that must not arrive. Slows passing tests but cannot cause a spurious failure.
const SILENCE_WINDOW: Duration = Duration::from_millis(300);
/// Timeout for data that must arrive.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A fake peer 1 and its proxy.
struct Fixture {
    proxy: Proxy,
    address: String,
    upstream: TcpListener,
    link_faults: LinkFaults,
}

impl Fixture {
    async fn new() -> Fixture {
        let (front, upstream) = (listener().await, listener().await);
        let address = front.local_addr().expect("the listener is bound").to_string();
        let advertised: Arc<[String]> = vec!["peer-0:1".to_string(), address.clone()].into();
        let link_faults = LinkFaults::default();
        let proxy = Proxy::spawn(front, (1, None), advertised, link_faults.clone());
        proxy.set_upstream(&upstream.local_addr().expect("the listener is bound").to_string());
        Fixture { proxy, address, upstream, link_faults }
    }

    /// Dials as peer 0. Returns the socket and the hello that it sent.
    async fn dial(&self) -> (TcpStream, Vec<u8>) {
        let mut stream = TcpStream::connect(&self.address).await.expect("the proxy accepts");
        let mut hello = BytesMut::new();
        encode_hello(&peer_hello("peer-0:1"), &mut hello).expect("the hello fits in a frame");
        // In two pieces: the proxy has to wait for the rest.
        stream.write_all(&hello[..9]).await.expect("sent");
        stream.flush().await.expect("sent");
        stream.write_all(&hello[9..]).await.expect("sent");
        (stream, hello.to_vec())
    }

    async fn accept(&self) -> TcpStream {
        timeout(WAIT_TIMEOUT, self.upstream.accept()).await.expect("the proxy dials").expect("accepted").0
    }

    /// A connection from peer 0 to peer 1, after the hello: both ends.
    async fn connected(&self) -> (TcpStream, TcpStream) {
        let (dialer, hello) = self.dial().await;
        let mut upstream = self.accept().await;
        assert_eq!(read(&mut upstream, hello.len()).await, hello, "the hello arrives as it was sent");
        (dialer, upstream)
    }
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("a port is free")
}

fn peer_hello(address: &str) -> Hello {
    let identity = Identity {
        cluster: None,
        member: MemberId(7),
        actor: Actor(7),
        generation: Generation(1),
        previous: Generation(0),
        earlier: Vec::new(),
        address: address.to_string(),
        name: "peer".to_string(),
    };
    Hello { versions: Versions::OURS, has_secret: false, nonce: [0; 16], role: Role::Peer(identity) }
}

async fn read(stream: &mut TcpStream, bytes: usize) -> Vec<u8> {
    let mut read = vec![0; bytes];
    timeout(WAIT_TIMEOUT, stream.read_exact(&mut read)).await.expect("the data arrives").expect("the connection stays open");
    read
}

async fn is_silent(stream: &mut TcpStream) -> bool {
    timeout(SILENCE_WINDOW, stream.read_u8()).await.is_err()
}

#[tokio::test]
async fn a_cut_silently_holds_one_direction_and_healing_delivers_in_order() {
    let fixture = Fixture::new().await;
    let (mut dialer, mut upstream) = fixture.connected().await;
    fixture.link_faults.cut([FORWARD]);
    let forwarded_bytes = fixture.link_faults.forwarded_bytes(FORWARD);
    dialer.write_all(b"first ").await.expect("a cut is silent");
    upstream.write_all(b"back").await.expect("sent");
    assert_eq!(read(&mut dialer, 4).await, b"back", "the reverse direction is open");
    dialer.write_all(b"second").await.expect("sent");
    dialer.shutdown().await.expect("sent");
    assert!(is_silent(&mut upstream).await, "neither data nor EOF crosses the cut");
    assert_eq!(fixture.link_faults.forwarded_bytes(FORWARD), forwarded_bytes);
    fixture.link_faults.heal();
    let mut all = Vec::new();
    timeout(WAIT_TIMEOUT, upstream.read_to_end(&mut all)).await.expect("EOF arrives").expect("no reset");
    assert_eq!(all, b"first second");
    assert_eq!(fixture.link_faults.forwarded_bytes(FORWARD), forwarded_bytes + all.len() as u64);
}

#[tokio::test]
async fn new_connections_stall_while_either_direction_is_cut() {
    for cut in [FORWARD, FORWARD.reverse()] {
        let fixture = Fixture::new().await;
        fixture.link_faults.cut([cut]);
        let (mut waiting, hello) = fixture.dial().await;
        assert!(is_silent(&mut waiting).await);
        let (abandoned, _) = fixture.dial().await;
        drop(abandoned);
        // A non-peer bypasses the cut. It is accepted first, which shows that neither earlier dialer got through.
        let mut client = TcpStream::connect(&fixture.address).await.expect("the proxy accepts");
        client.write_all(b"this is no frame of a hello, and long enough to say so").await.expect("sent");
        let mut upstream = fixture.accept().await;
        assert_eq!(read(&mut upstream, 4).await, b"this");
        assert!(is_silent(&mut waiting).await);
        fixture.link_faults.heal();
        let mut upstream = fixture.accept().await;
        assert_eq!(read(&mut upstream, hello.len()).await, hello);
        upstream.write_all(b"welcome").await.expect("sent");
        assert_eq!(read(&mut waiting, 7).await, b"welcome");
        assert!(timeout(SILENCE_WINDOW, fixture.upstream.accept()).await.is_err(), "the abandoned connection is not forwarded");
    }
}

#[tokio::test]
async fn a_delay_applies_and_cuts_of_other_links_do_not() {
    let fixture = Fixture::new().await;
    let (mut dialer, mut upstream) = fixture.connected().await;
    fixture.link_faults.cut([Link { from: 0, to: 2 }, Link { from: 2, to: 1 }]);
    fixture.link_faults.delay(FORWARD, Duration::from_millis(200));
    let sent = Instant::now();
    dialer.write_all(b"late").await.expect("sent");
    assert_eq!(read(&mut upstream, 4).await, b"late");
    assert!(sent.elapsed() >= Duration::from_millis(200), "the full delay applies");
}

#[tokio::test]
async fn the_connections_of_a_proxy_end_with_it() {
    let fixture = Fixture::new().await;
    let (mut dialer, mut upstream) = fixture.connected().await;
    let Fixture { proxy, .. } = fixture;
    drop(proxy);
    for end in [&mut dialer, &mut upstream] {
        let ended = timeout(WAIT_TIMEOUT, end.read_u8()).await.expect("the connection closes");
        assert!(ended.is_err());
    }
}

#[tokio::test]
async fn break_after_closes_one_connection_at_the_byte_limit() {
    let fixture = Fixture::new().await;
    let (mut dialer, mut upstream) = fixture.connected().await;
    fixture.link_faults.break_after(FORWARD, 3);
    dialer.write_all(b"frame").await.expect("sent");
    let mut all = Vec::new();
    let _ = timeout(WAIT_TIMEOUT, upstream.read_to_end(&mut all)).await.expect("the connection closes");
    assert_eq!(all, b"fra");
    assert!(timeout(WAIT_TIMEOUT, dialer.read_u8()).await.expect("the reverse direction closes too").is_err());
    fixture.connected().await;
}

#[tokio::test]
async fn reset_closes_connections_and_allows_reconnecting() {
    let fixture = Fixture::new().await;
    let (mut dialer, mut upstream) = fixture.connected().await;
    fixture.link_faults.reset();
    for end in [&mut dialer, &mut upstream] {
        assert!(timeout(WAIT_TIMEOUT, end.read_u8()).await.expect("the connection closes").is_err());
    }
    fixture.connected().await;
}

#[tokio::test]
async fn initial_bytes_are_captured_and_stop_reading_stalls_the_sender() {
    let fixture = Fixture::new().await;
    let (mut dialer, mut upstream) = fixture.connected().await;
    let hello = fixture.link_faults.captured(FORWARD).expect("the hello was captured");
    dialer.write_all(b"more").await.expect("sent");
    assert_eq!(read(&mut upstream, 4).await, b"more");
    assert_eq!(fixture.link_faults.captured(FORWARD).expect("the capture is kept"), [hello.as_slice(), b"more"].concat());
    fixture.link_faults.stop_reading(FORWARD);
    // The read that was already pending still completes.
    dialer.write_all(b"last").await.expect("sent");
    assert_eq!(read(&mut upstream, 4).await, b"last");
    dialer.write_all(b"held").await.expect("sent");
    assert!(is_silent(&mut upstream).await);
    fixture.link_faults.clear_faults();
    assert_eq!(read(&mut upstream, 4).await, b"held");
}
