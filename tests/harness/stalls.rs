//! Measures whether a busy machine has stalled peers, which is the only excuse for a round that a test repeats.
//!
//! A peer may also pause by its own fault, so a pause needs evidence from outside henge. An idle control thread shows when the
//! whole machine stood still. A busy thread can starve while an idle one is on time, so the peer's wait for a processor counts too.

use super::http::Endpoint;
use super::{Peer, TIMEOUT, machine};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Peers give up on each other after a round trip of 300 ms. That has three steps: at the sender, the recipient and the sender.
const STALL: Duration = Duration::from_millis(100);
/// The last bucket of a histogram that is below those 300 ms.
const FAST_LOG_WRITES: &str = "henge_log_write_seconds_bucket{le=\"0.25\"}";
const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// Watches the core threads and the disks of some peers.
pub struct StallWatch {
    probes: Vec<Probe>,
    control: Sampler<Range<Instant>>,
}

/// A time of at least [`STALL`] in which a peer did not respond.
#[derive(Debug)]
pub struct Pause {
    pub length: Duration,
    /// How long the peer's core thread and the control thread were kept from running meanwhile, in sum.
    pub withheld: Duration,
}

struct Probe {
    peer: Endpoint,
    slow_log_writes: u64,
    silences: Sampler<Silence>,
}

/// The time between two responses of a peer.
struct Silence {
    span: Range<Instant>,
    run_queue_wait: Duration,
}

/// A thread that collects samples, since the test's own thread is busy with its clients.
struct Sampler<T> {
    /// The thread ends when this is dropped.
    is_running: Sender<()>,
    thread: JoinHandle<Vec<T>>,
}

impl StallWatch {
    /// The peers must serve RESP and HTTP, and be running now and at the end. They may restart in between.
    pub async fn start(peers: &[Peer]) -> StallWatch {
        machine::assert_has_a_core();
        let control = Sampler::spawn(late_wakeups);
        let mut probes = Vec::new();
        for peer in peers {
            let address = peer.resp().to_string();
            let process = peer.process_id();
            let waited = run_queue_wait(process);
            let silences = Sampler::spawn(move |started, stop| long_silences(&address, process, waited, started, stop));
            probes.push(Probe { peer: peer.http(), slow_log_writes: slow_log_writes(&peer.http()).await, silences });
        }
        StallWatch { probes, control }
    }

    /// Describes each stall that the machine has caused since the start.
    pub async fn finish(self) -> Vec<String> {
        let mut stalls = Vec::new();
        for probe in &self.probes {
            if slow_log_writes(&probe.peer).await > probe.slow_log_writes {
                stalls.push(format!("{} had a slow write to its log", probe.peer.0));
            }
        }

        for (peer, pause) in self.into_pauses() {
            if pause.is_caused_by_machine() {
                stalls.push(format!("{peer} did not respond for {} ms", pause.length.as_millis()));
            } else {
                eprintln!("the machine does not explain a pause of {peer}: {pause:?}");
            }
        }
        stalls
    }

    /// All pauses since the start, whatever their cause, with the HTTP addresses of their peers.
    pub fn into_pauses(self) -> Vec<(String, Pause)> {
        // The control must outlast the probes, to cover their last silences.
        let peers = Vec::from_iter(self.probes.into_iter().map(|probe| (probe.peer, probe.silences.finish())));
        let delays = self.control.finish();

        let mut pauses = Vec::new();
        for (peer, silences) in peers {
            for Silence { span, run_queue_wait } in silences {
                let control_delay: Duration = delays.iter().map(|delay| overlap(delay, &span)).sum();
                pauses.push((peer.0.clone(), Pause { length: span.end - span.start, withheld: run_queue_wait + control_delay }));
            }
        }
        pauses
    }
}

impl Pause {
    /// True if the machine's part is at least half of the pause.
    pub fn is_caused_by_machine(&self) -> bool {
        self.withheld >= self.length / 2
    }
}

impl<T: Send + 'static> Sampler<T> {
    /// `collect` gets the time of this call, since its thread may start late.
    fn spawn(collect: impl FnOnce(Instant, &Receiver<()>) -> Vec<T> + Send + 'static) -> Sampler<T> {
        let (is_running, stop) = mpsc::channel();
        let started = Instant::now();
        Sampler { is_running, thread: thread::spawn(move || collect(started, &stop)) }
    }

    fn finish(self) -> Vec<T> {
        drop(self.is_running);
        self.thread.join().expect("a sampler does not panic")
    }
}

fn overlap(first: &Range<Instant>, second: &Range<Instant>) -> Duration {
    first.end.min(second.end).saturating_duration_since(first.start.max(second.start))
}

async fn slow_log_writes(peer: &Endpoint) -> u64 {
    let metrics = peer.metrics().await;
    let sample = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).expect(name);
    sample("henge_log_write_seconds_count") - sample(FAST_LOG_WRITES)
}

/// The times in which the calling thread, which only sleeps, was overdue.
fn late_wakeups(mut since: Instant, stop: &Receiver<()>) -> Vec<Range<Instant>> {
    let mut delays = Vec::new();
    let mut is_stopped = false;
    while !is_stopped {
        let due = since + PROBE_INTERVAL;
        is_stopped = stop.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Disconnected);
        since = Instant::now();

        // Ordinary jitter would add up to an excuse for any long pause.
        if since >= due + PROBE_INTERVAL {
            delays.push(due..since);
        }
    }
    delays
}

/// A peer's silences of at least [`STALL`]. The time in which the peer does not serve is left out.
fn long_silences(address: &str, mut process: u32, mut waited: Duration, mut since: Instant, stop: &Receiver<()>) -> Vec<Silence> {
    let mut silences = Vec::new();
    let mut connection = None;
    let mut is_stopped = false;
    let mut is_restarting = false;
    while !is_stopped {
        is_stopped = stop.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Disconnected);
        connection = probe(address, connection).ok();
        if connection.is_none() {
            is_restarting = true;
            continue;
        }
        if is_restarting {
            process = ask_process_id(address).unwrap_or(process);
        }

        let now = Instant::now();
        let waited_now = run_queue_wait(process);
        // A peer listens while it starts, but has no links yet, so that wait would excuse every restart.
        if !is_restarting && now - since >= STALL {
            silences.push(Silence { span: since..now, run_queue_wait: waited_now.saturating_sub(waited) });
        }

        is_restarting = false;
        since = now;
        waited = waited_now;
    }
    silences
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

fn ask_process_id(address: &str) -> Option<u32> {
    let mut socket = TcpStream::connect(address).ok()?;
    socket.set_read_timeout(Some(TIMEOUT)).ok()?;
    socket.write_all(b"INFO server\r\nQUIT\r\n").ok()?;
    BufReader::new(socket).lines().map_while(Result::ok).find_map(|line| line.strip_prefix("process_id:")?.parse().ok())
}

/// The total time for which the main thread of a process has waited for a processor. Zero on a system that does not report it.
fn run_queue_wait(process: u32) -> Duration {
    let statistics = std::fs::read_to_string(format!("/proc/{process}/schedstat")).unwrap_or_default();
    let nanoseconds = statistics.split(' ').nth(1).and_then(|field| field.parse().ok());
    Duration::from_nanos(nanoseconds.unwrap_or(0))
}
