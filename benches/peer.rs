//! CPU cost of puts and gets in the sans-I/O core: three peers on one thread, every message through the codec, and an unsynced WAL
//! file.
//!
//! `cargo bench --bench peer [-- SECONDS [KEYS]] [NAME…]` prints nanoseconds per request, summed over all three peers. The client,
//! sockets and threads are excluded.

use bytes::{Bytes, BytesMut};
use henge::message::{Body, ClusterId, Get, MemberId, MemberInfo, Put, Quorum, SyncMode};
use henge::unstable::link::{Decoded, Decoder};
use henge::unstable::membership::PROTOCOL;
use henge::unstable::message::{Form, Lsn, Reply, Request};
use henge::unstable::peer::{Call, Effect, Event, LookupHints, Now, Origin, Peer, PeerConfig, Response};
use henge::unstable::ring::Change;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{OpenFiles, OpenOptions, Store, StoreOptions, execute};
use henge::unstable::wire;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Node {
    peer: Peer,
    disk: FileDisk,
    files: OpenFiles<FileDisk>,
}

struct Cluster {
    nodes: Vec<Node>,
    ids: Vec<MemberId>,
    /// Encoded messages in flight, indexed by sender and receiver.
    in_flight: [[BytesMut; 3]; 3],
    replies_sent: BytesMut,
    events: Vec<Event>,
    outbox: Vec<Effect>,
    now: Now,
    replies: u64,
    last: Option<Reply>,
}

impl Cluster {
    fn new(dir: &Path) -> Cluster {
        let wall_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64;
        let now = Now { monotonic_ms: 1, wall_ms };
        let nodes: Vec<Node> = (0..3).map(|index| node(&dir.join(format!("peer-{index}")), index, now)).collect();
        let ids: Vec<MemberId> = nodes.iter().map(|node| node.peer.identity().member).collect();
        let mut cluster = Cluster {
            nodes,
            ids,
            in_flight: Default::default(),
            replies_sent: BytesMut::new(),
            events: Vec::new(),
            outbox: Vec::new(),
            now,
            replies: 0,
            last: None,
        };
        cluster.form();
        cluster
    }

    fn form(&mut self) {
        let founder = |index: usize| MemberInfo {
            member: self.ids[index],
            name: format!("p{index}"),
            address: format!("p{index}:1"),
            zone: String::new(),
            weight: 1,
        };
        let change = Change::Formed {
            cluster: ClusterId::with_protocol(1, PROTOCOL),
            secret: [1; 16],
            partitions: 256,
            replicas: 3,
            placement_rule: 1,
            founders: (0..3).map(founder).collect(),
        };
        for index in 0..3 {
            self.step(
                index,
                Event::Call {
                    from: Origin { client: 0, request: 0 },
                    call: Call::Request(Request::Form(Form { change: change.clone() })),
                },
            );
        }
        for (a, b) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            let other = self.nodes[b].peer.identity();
            self.step(
                a,
                Event::LinkUp { member: other.member, actor: other.actor, generation: other.generation, protocol: PROTOCOL },
            );
        }
        self.run();
    }

    fn step(&mut self, index: usize, event: Event) {
        self.handle_batch(index, &mut vec![event]);
    }

    /// Processes one batch as the server does: handles the events, flushes, and encodes the effects into connection buffers.
    fn handle_batch(&mut self, index: usize, events: &mut Vec<Event>) {
        let mut outbox = std::mem::take(&mut self.outbox);
        let peer = &mut self.nodes[index].peer;
        let mut hints = if events.len() > 1 { peer.prefetch_batch(events.iter()) } else { LookupHints::default() };
        for mut event in events.drain(..) {
            peer.handle_event(self.now, &mut event, &mut hints, &mut outbox);
        }
        peer.finish_batch(self.now, &mut outbox);
        for effect in outbox.drain(..) {
            match effect {
                Effect::Send { to, message, after } => {
                    assert_eq!(after, Lsn(0), "no effect waits for an LSN in sync mode never");
                    let mut frame = BytesMut::new();
                    wire::encode_message(&message, &mut frame).expect("a small message");
                    for to in to {
                        let to = self.ids.iter().position(|id| *id == to).expect("a member");
                        self.in_flight[index][to].extend_from_slice(&frame);
                    }
                }
                Effect::Respond { response: Response::Request(reply), .. } => {
                    wire::encode_reply(1, &reply, &mut self.replies_sent).expect("a small reply");
                    self.replies += 1;
                    self.last = Some(reply);
                }
                Effect::Disk(job) => {
                    let node = &mut self.nodes[index];
                    let done = execute(&node.disk, &mut node.files, job);
                    node.peer.handle_event(self.now, &mut Event::Disk(done), &mut LookupHints::default(), &mut Vec::new());
                    node.peer.finish_batch(self.now, &mut Vec::new());
                }
                Effect::MembersChanged | Effect::DisconnectAll => {}
                other => panic!("unexpected effect: {other:?}"),
            }
        }
        self.replies_sent.clear();
        self.outbox = outbox;
    }

    /// Delivers messages until none are left.
    fn run(&mut self) {
        let start = self.nodes[0].peer.identity().generation;
        let decoder = Decoder::default();
        while self.in_flight.iter().flatten().any(|buffer| !buffer.is_empty()) {
            for index in 0..3 {
                let mut events = std::mem::take(&mut self.events);
                for from in 0..3 {
                    let mut buffer = self.in_flight[from][index].split();
                    while let Some(frame) = wire::take_frame(&mut buffer, 1 << 24).expect("a complete frame") {
                        let Ok(Decoded::Message(message)) = decoder.decode(&frame) else { panic!("a malformed frame") };
                        events.push(Event::Message { from: self.ids[from], generation: start, message });
                    }
                }
                self.handle_batch(index, &mut events);
                self.events = events;
            }
        }
    }

    fn flush(&mut self) {
        for index in 0..3 {
            let node = &mut self.nodes[index];
            if let Some(job) = node.peer.take_log_write(self.now) {
                let done = execute(&node.disk, &mut node.files, job);
                self.step(index, Event::Disk(done));
            }
        }
        self.run();
    }

    /// Sends 16 requests to each peer, each through the codec, and writes the logs once.
    fn send_batch(&mut self, first: u64, request: &mut impl FnMut(u64) -> Request) {
        for index in 0..3 {
            let mut buffer = BytesMut::new();
            for count in (first..first + BATCH).filter(|count| (count % 3) as usize == index) {
                wire::encode_request(count, &request(count), &mut buffer).expect("a small request");
            }
            let mut events = std::mem::take(&mut self.events);
            while let Some(frame) = wire::take_frame(&mut buffer, 1 << 24).expect("a complete frame") {
                let request = wire::decode_request(&frame).expect("a request");
                events.push(Event::Call { from: Origin { client: 0, request: frame.id() }, call: Call::Request(request) });
            }
            self.handle_batch(index, &mut events);
            self.events = events;
        }
        self.run();
        self.flush();
        self.now.monotonic_ms += 1;
        if first.is_multiple_of(BATCH * 256) {
            (0..3).for_each(|index| self.step(index, Event::Wake));
        }
    }

    fn drive(&mut self, name: &str, seconds: f64, mut request: impl FnMut(u64) -> Request) {
        let (started, first) = (Instant::now(), self.replies);
        let mut count = 0;
        while started.elapsed().as_secs_f64() < seconds {
            self.send_batch(count, &mut request);
            count += BATCH;
        }
        let elapsed = started.elapsed();
        assert_eq!(self.replies - first, count, "every request was answered");
        assert!(!matches!(self.last, Some(Reply::Failed(_))), "{:?}", self.last);
        println!(
            "{name:<28} {:>8.0} ns/request {:>12.0} requests/s {count:>10} requests",
            elapsed.as_nanos() as f64 / count as f64,
            count as f64 / elapsed.as_secs_f64()
        );
    }
}

/// Requests per batch, across all peers.
const BATCH: u64 = 48;

fn node(dir: &Path, index: u64, now: Now) -> Node {
    std::fs::create_dir_all(dir).expect("a temporary directory");
    let disk = FileDisk::open(dir).expect("the data directory is unlocked");
    let options = StoreOptions { sync: SyncMode::Never, cache_bytes: 1 << 30, log: OpenOptions::new(now.wall_ms, index + 1) };
    let (store, _) = Store::open(&disk, &options).expect("an empty store");
    let config =
        PeerConfig { name: format!("p{index}"), address: format!("p{index}:1"), zone: String::new(), weight: 1, hedges: true };
    Node { peer: Peer::new(store, config, index, now), disk, files: OpenFiles::default() }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let mut numbers = arguments.iter().filter_map(|argument| argument.parse::<f64>().ok());
    let (seconds, key_count) = (numbers.next().unwrap_or(2.0), numbers.next().unwrap_or(100_000.0) as u64);
    let filter: Vec<&String> = arguments.iter().filter(|argument| argument.parse::<f64>().is_err()).collect();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::new(dir.path());
    let keys: Vec<Bytes> = (0..key_count).map(|n| Bytes::from(format!("user:{n:08}"))).collect();
    let key = |n: u64| keys[(n.wrapping_mul(0x9e37_79b9_7f4a_7c15) % key_count) as usize].clone();
    let put = |key: Bytes, body: Body| {
        Request::from(Put {
            key,
            body,
            context: Bytes::new(),
            w: Quorum::Default,
            deadline_ms: 0,
            retry: None,
            strict: false,
            ttl_ms: 0,
            wants_context: false,
        })
    };
    let get = |key: Bytes| {
        let (path, session) = (String::new(), Bytes::new());
        Request::from(Get { key, path, r: Quorum::Default, session, last_writer_wins: false, deadline_ms: 0, wants_context: false })
    };
    let document =
        Bytes::from_static(br#"{"name":"Ada","born":1815,"city":"London","tags":["a","b"],"address":{"street":"x","no":12}}"#);
    let values = [("100 bytes", Body::Bytes(Bytes::from(vec![b'x'; 100]))), ("document of 6 leaves", Body::Json(document))];
    for (value, body) in values {
        // Load every key before measuring.
        for first in (0..key_count).step_by(BATCH as usize) {
            cluster.send_batch(first, &mut |n| put(keys[(n % key_count) as usize].clone(), body.clone()));
        }
        let names = [format!("put, {value}"), format!("get, {value}")];
        let [puts, gets] =
            names.map(|name| (filter.is_empty() || filter.iter().any(|filter| name.contains(*filter))).then_some(name));
        if let Some(name) = puts {
            cluster.drive(&name, seconds, |n| put(key(n), body.clone()));
        }
        if let Some(name) = gets {
            cluster.drive(&name, seconds, |n| get(key(n)));
        }
    }
    drop(cluster);
}
