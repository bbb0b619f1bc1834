//! Measures whether a busy machine has stalled peers, which is the only excuse for a round that a test repeats.

use super::http::Endpoint;
use super::{Peer, TIMEOUT};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Peers give up on each other after a round trip of 300 ms. That has three steps: at the sender, the recipient and the sender.
const STALL: Duration = Duration::from_millis(100);
/// The last bucket of a histogram that is below those 300 ms.
const FAST_LOG_WRITES: &str = "henge_log_write_seconds_bucket{le=\"0.25\"}";
const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// Watches the core threads and the disks of some peers.
pub struct StallWatch(Vec<Probe>);

struct Probe {
    peer: Endpoint,
    slow_log_writes: u64,
    /// The thread ends when this is dropped.
    is_running: Sender<()>,
    thread: JoinHandle<Duration>,
}

impl StallWatch {
    /// The peers must serve RESP and HTTP, and be running now and at the end. They may restart in between.
    pub async fn start(peers: &[Peer]) -> StallWatch {
        let mut probes = Vec::new();
        for peer in peers {
            let (is_running, stop) = mpsc::channel();
            let address = peer.resp().to_string();
            let started = Instant::now();

            // The test's own thread is busy with its clients.
            let thread = thread::spawn(move || longest_wait(&address, started, &stop));
            probes.push(Probe { peer: peer.http(), slow_log_writes: slow_log_writes(&peer.http()).await, is_running, thread });
        }
        StallWatch(probes)
    }

    /// Describes each stall since the start.
    pub async fn finish(self) -> Vec<String> {
        let mut stalls = Vec::new();
        for Probe { peer, slow_log_writes: earlier, is_running, thread } in self.0 {
            drop(is_running);
            let wait = thread.join().expect("the probe does not panic");
            if wait >= STALL {
                stalls.push(format!("{} did not respond for {} ms", peer.0, wait.as_millis()));
            }
            if slow_log_writes(&peer).await > earlier {
                stalls.push(format!("{} had a slow write to its log", peer.0));
            }
        }
        stalls
    }
}

async fn slow_log_writes(peer: &Endpoint) -> u64 {
    let metrics = peer.metrics().await;
    let sample = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).expect(name);
    sample("henge_log_write_seconds_count") - sample(FAST_LOG_WRITES)
}

/// The longest time between two responses. The time in which the peer does not serve is left out.
fn longest_wait(address: &str, mut since: Instant, stop: &Receiver<()>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut connection = None;
    let mut is_restarting = false;
    loop {
        connection = probe(address, connection).ok();
        // A peer listens while it starts, but has no links yet, so that wait would excuse every restart.
        if connection.is_some() && !is_restarting {
            longest = longest.max(since.elapsed());
        }
        is_restarting = connection.is_none();

        since = Instant::now();
        if stop.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
            return longest.max(since.elapsed());
        }
    }
}

/// Makes a request that passes through the core thread, and needs no lock, disk or other peer.
fn probe(address: &str, connection: Option<TcpStream>) -> io::Result<TcpStream> {
    let mut socket = connection.map_or_else(|| TcpStream::connect(address), Ok)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.write_all(b"PUBLISH stall-probe x\r\n")?;

    let mut reply = [0; 4];
    socket.read_exact(&mut reply)?;
    if reply == *b":0\r\n" { Ok(socket) } else { Err(io::Error::other("the peer is starting or stopping")) }
}
