//! Two owners of one partition on one thread. Every message passes through the codec, to measure anti-entropy traffic.

use bytes::{Bytes, BytesMut};
use henge::message::{ClusterId, MemberId, MemberInfo, SyncMode};
use henge::unstable::membership::PROTOCOL;
use henge::unstable::message::{Apply, DotReport, ExchangeMessage, Form, OperationId, Request};
use henge::unstable::peer::{Call, Effect, Event, LookupHints, Now, Origin, Peer, PeerConfig};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::ring::{Change, PartitionId};
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{OpenFiles, OpenOptions, Store, StoreOptions, execute};
use henge::unstable::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, Version, pack};
use henge::unstable::wire;
use std::collections::VecDeque;
use tempfile::TempDir;

/// Network cost of a pull.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cost {
    /// Bytes in both directions, including headers.
    pub bytes: usize,
    /// Frames in both directions.
    pub frames: usize,
}

struct Node {
    peer: Peer,
    disk: FileDisk,
    files: OpenFiles<FileDisk>,
}

/// The two owners. All writes use one external actor, so that both can receive identical versions.
pub struct TwoOwners {
    _dir: TempDir,
    nodes: Vec<Node>,
    in_flight: VecDeque<(usize, PeerMessage)>,
    now: Now,
    cost: Cost,
    dots: u64,
}

const PARTITION: PartitionId = PartitionId(0);

impl TwoOwners {
    /// Creates two empty owners.
    pub fn new(name: &str) -> TwoOwners {
        let dir = TempDir::with_prefix(format!("henge-{name}-")).expect("a temporary directory");
        let now = Now { monotonic_ms: 1, wall_ms: 1_700_000_000_000 };
        let node = |index: u64| {
            let dir = dir.path().join(format!("owner-{index}"));
            std::fs::create_dir_all(&dir).expect("a temporary directory");
            let disk = FileDisk::open(&dir).expect("the data directory is unlocked");
            let options =
                StoreOptions { sync: SyncMode::Never, cache_bytes: 64 << 20, log: OpenOptions::new(now.wall_ms, index + 1) };
            let (store, _) = Store::open(&disk, &options).expect("an empty store");
            let config = PeerConfig {
                name: format!("p{index}"),
                address: format!("p{index}:1"),
                zone: String::new(),
                weight: 1,
                hedges: true,
            };
            let mut peer = Peer::new(store, config, index, now);
            peer.set_anti_entropy_interval(None);
            Node { peer, disk, files: OpenFiles::default() }
        };
        let nodes = vec![node(0), node(1)];
        let cost = Cost { bytes: 0, frames: 0 };
        let mut owners = TwoOwners { _dir: dir, nodes, in_flight: VecDeque::new(), now, cost, dots: 0 };
        let founder = |index: usize| MemberInfo {
            member: owners.id(index),
            name: format!("p{index}"),
            address: format!("p{index}:1"),
            zone: String::new(),
            weight: 1,
        };
        let change = Change::Formed {
            cluster: ClusterId::with_protocol(1, PROTOCOL),
            secret: *b"sixteen byte key",
            partitions: 1,
            replicas: 2,
            placement_rule: 1,
            founders: vec![founder(0), founder(1)],
        };
        for index in 0..2 {
            let request = Request::Form(Form { change: change.clone() });
            owners.step(index, Event::Call { from: Origin { client: 0, request: 0 }, call: Call::Request(request) });
        }
        owners
    }

    fn id(&self, index: usize) -> MemberId {
        self.nodes[index].peer.identity().member
    }

    fn step(&mut self, index: usize, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(mut event) = events.pop_front() {
            let node = &mut self.nodes[index];
            let mut outbox = Vec::new();
            node.peer.handle_event(self.now, &mut event, &mut LookupHints::default(), &mut outbox);
            node.peer.finish_batch(self.now, &mut outbox);

            let write = node.peer.take_log_write(self.now).map(Effect::Disk);
            for effect in outbox.into_iter().chain(write) {
                match effect {
                    // The owners need no heartbeats, and never change their ring.
                    Effect::Send { message: PeerMessage::Heartbeat(_) | PeerMessage::Control(_), .. } => {}
                    Effect::Send { message, .. } => self.send(1 - index, &message),
                    Effect::Disk(job) => {
                        let node = &mut self.nodes[index];
                        events.push_back(Event::Disk(execute(&node.disk, &mut node.files, job)));
                    }
                    Effect::Restart { reason } | Effect::Halt { reason } | Effect::StaleCopy { reason } => panic!("{reason}"),
                    _ => {}
                }
            }
        }
    }

    fn send(&mut self, to: usize, message: &PeerMessage) {
        let mut frame = BytesMut::new();
        wire::encode_message(message, &mut frame).expect("the message fits a frame");
        if matches!(message, PeerMessage::Exchange(exchange) if !matches!(**exchange, ExchangeMessage::Declined(_))) {
            self.cost.bytes += frame.len();
            self.cost.frames += 1;
        }
        let frame = wire::take_frame(&mut frame, 1 << 24).expect("valid encoding").expect("a complete frame");
        self.in_flight.push_back((to, wire::decode_message(&frame).expect("an encoded frame decodes")));
    }

    fn message(&mut self, to: usize, message: PeerMessage) {
        let from = &self.nodes[1 - to].peer.identity();
        self.step(to, Event::Message { from: from.member, generation: from.generation, message });
    }

    /// Overwrites a key on the given owners.
    pub fn put(&mut self, owners: &[usize], key: &str, value: &str) {
        self.dots += 1;
        let dot = Dot { actor: Actor(0x1122_3344_5566_7788), counter: Generation(1_700_000_000).base() + self.dots };
        let value = Bytes::copy_from_slice(value.as_bytes());
        let version = Version {
            dot,
            path: Path::ROOT,
            kind: Kind::Bytes,
            value,
            time: Timestamp(1 << 40),
            expires_at: ExpiresAt::NEVER,
            life: Default::default(),
            whole: Default::default(),
        };
        self.write(owners, key, vec![version]);
    }

    /// Deletes a key on the given owners.
    pub fn remove(&mut self, owners: &[usize], key: &str) {
        self.write(owners, key, Vec::new());
    }

    fn write(&mut self, owners: &[usize], key: &str, versions: Vec<Version>) {
        for index in owners {
            let clock: &DotSet = self.nodes[*index].peer.store().clock(PARTITION);
            let entry = pack(&Entry::new(versions.clone(), clock.clone()));
            let key = Bytes::copy_from_slice(key.as_bytes());
            let apply = Apply {
                operation: OperationId(0),
                key,
                entry,
                report: DotReport::Nothing,
                hint_targets: Vec::new(),
                needs_sync: false,
            };
            self.message(*index, PeerMessage::Apply(apply));
        }
    }

    /// Has owner `index` pull from the other and returns the cost.
    pub fn pull(&mut self, index: usize) -> Cost {
        self.cost = Cost { bytes: 0, frames: 0 };
        let other = self.nodes[1 - index].peer.identity();
        self.step(
            index,
            Event::LinkUp { member: other.member, actor: other.actor, generation: other.generation, protocol: PROTOCOL },
        );
        while let Some((to, message)) = self.in_flight.pop_front() {
            self.message(to, message);
        }
        self.step(index, Event::LinkDown { member: other.member });
        self.cost
    }

    /// Whether both have the same Merkle summary and partition clock.
    pub fn are_equal(&self) -> bool {
        let state =
            |index: usize| (self.nodes[index].peer.store().summary(PARTITION), self.nodes[index].peer.store().clock(PARTITION));
        state(0) == state(1)
    }

    /// Writes the same keys to both and synchronises their clocks.
    pub fn fill(&mut self, keys: impl Iterator<Item = String>) {
        for key in keys {
            self.put(&[0, 1], &key, "a small value of some bytes");
        }
        self.pull(0);
        self.pull(1);
        assert!(self.are_equal());
    }

    /// Makes `count` changes on the second owner only: 60% overwrites, 20% new keys and 20% deletes.
    pub fn diverge(&mut self, count: u64, keys: u64, name: impl Fn(u64) -> String) {
        let step = keys / count;
        for n in 0..count {
            let key = name(n * step + n % step);
            match n % 10 {
                0 | 5 => self.put(&[1], &name(keys + n), "a small value of some bytes"),
                3 | 8 => self.remove(&[1], &key),
                _ => self.put(&[1], &key, "a small value of some bytes"),
            }
        }
    }
}

/// Sequential keys with a common prefix.
pub fn sequential_key(n: u64) -> String {
    format!("user:{n:08}")
}

/// Pseudorandom keys of 16 letters and digits.
pub fn random_key(n: u64) -> String {
    let mixed = |salt: u64| {
        let x = (n ^ salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let x = (x ^ x >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
        x ^ x >> 32
    };
    let letters = b"0123456789abcdefghijklmnopqrstuv";
    let (a, b) = (mixed(1), mixed(2 << 40));
    (0..16)
        .map(|index| char::from(letters[(if index < 8 { a >> (5 * index) } else { b >> (5 * (index - 8)) } & 31) as usize]))
        .collect()
}
