//! Puts a relay in front of each peer, so that a test can cut the link between two of them, or slow down those of one.

use super::cluster::linked;
use super::{Cluster, henge};
use bytes::BytesMut;
use henge::unstable::limits::FRAME_BYTES_BEFORE_HELLO_MAX;
use henge::unstable::wire::{Role, decode_hello, take_frame};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The relays of a cluster. They end with the test's runtime.
pub struct Relays {
    addresses: Vec<String>,
    /// The advertised addresses of the two ends of the cut link, if there is one.
    cut: watch::Sender<Vec<String>>,
    /// The advertised address of the peer whose links are slow.
    slow: watch::Sender<String>,
}

impl Relays {
    /// Starts the peers of a new cluster behind relays, and forms it.
    pub async fn form(cluster: &mut Cluster) -> Relays {
        let mut relays = Relays { addresses: Vec::new(), cut: watch::Sender::default(), slow: watch::Sender::default() };
        for peer in &mut cluster.peers {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            peer.add_flags(&["--advertise", &address]);
            relays.addresses.push(address);

            let target = peer.address.clone();
            let cut = relays.cut.subscribe();
            let slow = relays.slow.subscribe();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(relay(stream, target.clone(), cut.clone(), slow.clone()));
                }
            });
        }
        cluster.start().await;

        let mut arguments = vec!["form", "--partitions", "16"];
        arguments.extend(relays.addresses.iter().map(String::as_str));
        let formed = henge(&arguments).await;
        assert_eq!(formed.code, Some(0), "{formed:?}");

        linked(&relays.addresses).await;
        relays
    }

    /// Holds back all traffic between two peers, while their connections stay open.
    pub fn cut(&self, ends: [usize; 2]) {
        self.cut.send_replace(ends.map(|end| self.addresses[end].clone()).into());
    }

    /// Lets each link of a peer carry at most 8 MB a second.
    pub fn slow_down(&self, peer: usize) {
        self.slow.send_replace(self.addresses[peer].clone());
    }

    /// The advertised address of each peer.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Ends the cut, and waits for all links.
    pub async fn heal(&self) {
        self.cut.send_replace(Vec::new());
        linked(&self.addresses).await;
    }
}

async fn relay(
    mut stream: TcpStream,
    target: String,
    mut cut: watch::Receiver<Vec<String>>,
    slow: watch::Receiver<String>,
) -> io::Result<()> {
    let mut received = BytesMut::new();
    let hello = loop {
        if let Some(frame) = take_frame(&mut received.clone(), FRAME_BYTES_BEFORE_HELLO_MAX).unwrap() {
            break decode_hello(&frame).unwrap();
        }
        if stream.read_buf(&mut received).await? == 0 {
            return Ok(());
        }
    };

    let own = stream.local_addr()?.to_string();
    let is_cut =
        |ends: &[String]| matches!(&hello.role, Role::Peer(dialer) if ends.contains(&dialer.address) && ends.contains(&own));
    let is_slow = || matches!(&hello.role, Role::Peer(dialer) if [&dialer.address, &own].contains(&&*slow.borrow()));

    let mut copy = std::pin::pin!(async {
        let mut upstream = TcpStream::connect(target).await?;
        stream.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        upstream.write_all(&received).await?;
        let (from_dialer, to_dialer) = stream.split();
        let (from_peer, to_peer) = upstream.split();
        tokio::try_join!(pump(from_dialer, to_peer, is_slow), pump(from_peer, to_dialer, is_slow))
    });
    loop {
        let is_open = !is_cut(&cut.borrow_and_update());
        tokio::select! {
            copied = &mut copy, if is_open => return copied.map(drop),
            changed = cut.changed() => changed.map_err(io::Error::other)?,
        }
    }
}

async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, is_slow: impl Fn() -> bool) -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    while let bytes @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..bytes]).await?;
        if is_slow() {
            tokio::time::sleep(Duration::from_micros(bytes as u64 / 8)).await;
        }
    }
    to.shutdown().await
}
