//! Pins storage format 2. tests/fixtures/format-2/README.md describes the fixture.

use crate::harness::process::run;
use crate::harness::{Folder, tools};
use bytes::Bytes;
use henge::membership::paxos::Ballot;
use henge::membership::{Agent, Command, Control, Phase, RingConfig, RingState, Snapshot};
use henge::message::SyncMode;
use henge::ring::{Change, ClusterId, Founder, MemberId, PartitionId};
use henge::server::file_disk::FileDisk;
use henge::storage::{DiskJob, OpenFiles, OpenOptions, Store, StoreBounds, StoreError, StoreOptions, check, execute, replace_in};
use henge::vclock::{Actor, Dot, DotSet, Entry, Generation, Kind, Path, Timestamp, Version, pack};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-2/peer.tar.gz");
const WALL_MS: u64 = 1_700_000_000_000;
const ME: MemberId = MemberId(1);
const EVICTED: MemberId = MemberId(3);
const JOINER: MemberId = MemberId(4);
const BALLOT: Ballot = Ballot { round: 7, actor: Actor(22) };
const KEYS: u64 = 40;
const KEPT: PartitionId = PartitionId(0);
const HINTED: PartitionId = PartitionId(3);

fn members(count: u128) -> Vec<Founder> {
    let member = |id| Founder {
        member: MemberId(id),
        name: format!("peer-{id}"),
        address: format!("127.0.0.{id}:0"),
        zone: "default".into(),
        weight: 1,
    };
    (1..=count).map(member).collect()
}

fn formed() -> Change {
    Change::Formed {
        cluster: ClusterId(2),
        secret: *b"sixteen byte key",
        partitions: 4,
        replicas: 3,
        placement_rule: 1,
        founders: members(3),
    }
}

fn key(number: u64) -> Bytes {
    format!("key:{number}").into()
}

fn entry(number: u64) -> Entry {
    let dot = Dot { actor: Actor(22), counter: Generation(1).base() + 1 + number };
    let (value, time) = (format!("{number:0200}").into(), Timestamp::from_wall_ms(WALL_MS));
    Entry::new([Version { dot, path: Path::ROOT, kind: Kind::Bytes, value, time, expiry_ms: 0 }], DotSet::new())
}

fn log_options(seed: u64) -> OpenOptions {
    OpenOptions { segment_bytes_min: 16 << 10, segment_bytes_max: 32 << 10, ..OpenOptions::new(WALL_MS, seed) }
}

/// A store whose disk jobs run synchronously, on a simulated clock.
struct Driver {
    disk: FileDisk,
    store: Store,
    ms: u64,
}

impl Driver {
    fn open(disk: FileDisk, seed: u64) -> Driver {
        let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 20, log: log_options(seed) };
        Driver { store: Store::open(&disk, &options).unwrap().0, disk, ms: 0 }
    }

    fn run(&mut self, job: DiskJob) {
        self.store.on_disk(execute(&self.disk, &mut OpenFiles::default(), job));
    }

    fn idle_for_a_minute(&mut self) {
        for _ in 0..60 {
            self.ms += 1_000;
            self.store.on_wake();
            while let Some(job) = self.store.take_log_write(self.ms).or_else(|| self.store.take_background_job(self.ms, WALL_MS)) {
                self.run(job);
            }
        }
    }

    fn with_reads<T>(&mut self, act: impl Fn(&mut Store) -> Result<T, StoreError>) -> T {
        if let Err(StoreError::Cold(location)) = act(&mut self.store) {
            self.run(DiskJob::Read(self.store.read_job(0, location)));
        }
        act(&mut self.store).unwrap()
    }
}

fn write_directory(folder: &Folder) {
    let disk = FileDisk::open(&folder.path().join("peer")).unwrap();
    let config = RingConfig::initial(&formed()).after(&Command::Reshape(members(5))).unwrap();
    replace_in(&disk, &log_options(1), (ME, Generation(1)), &Snapshot { formed: formed(), config: config.clone() }).unwrap();
    let mut driver = Driver::open(disk, 2);
    driver.store.set_bounds(StoreBounds { compaction_bytes_min: 64 << 10, ..StoreBounds::default() });
    for number in 0..KEYS {
        for partition in (0..3).map(PartitionId) {
            driver.store.apply(partition, &key(number), &pack(&entry(number)), None).unwrap();
        }
    }
    driver.store.record_exchange(KEPT, None, &[]);
    driver.store.store_hint(HINTED, &key(0), &pack(&entry(0)), &[EVICTED], WALL_MS).unwrap();
    driver.store.reset_partition(PartitionId(2));
    driver.idle_for_a_minute();

    let config = config.advanced().unwrap().after(&Command::Remove([EVICTED].into())).unwrap();
    let actor = driver.store.actor();
    let mut agent = Agent::new(ME, actor, RingState::new(config.clone(), Some(actor)));
    agent.on_message(MemberId(2), Control::Accept(config.epoch, BALLOT, config.advanced().unwrap()));
    driver.store.set_ring_state(agent.state());
    driver.store.reset_partition(PartitionId(1));
    driver.with_reads(|store| store.readdress_hint(HINTED, &key(0), EVICTED, &[JOINER]));
    while let Some(job) = driver.store.take_log_write(driver.ms) {
        driver.run(job);
    }
}

fn assert_directory(folder: &Folder) {
    let disk = FileDisk::open(&folder.path().join("peer")).unwrap();
    let report = check(&disk).unwrap();
    assert_eq!(report.findings, []);
    assert!(report.segments.iter().any(|segment| segment.file.starts_with("cold/")));
    let holds = report.holds.unwrap();
    assert_eq!((holds.members, holds.keys, holds.hints, holds.has_images), (4, KEYS, 1, true));

    let mut driver = Driver::open(disk, 3);
    assert_eq!(driver.store.membership(), [formed()]);
    let agent = Agent::new(ME, driver.store.actor(), driver.store.ring_state().unwrap().clone());
    let (config, status) = (agent.config(), agent.status_of(ME).unwrap());
    assert_eq!((config.epoch, config.protocol, config.phase()), (3, 2, Some(Phase::Prepare)));
    assert_eq!((&config.members, config.target(), &config.evicted), (&members(3), &members(5)[..], &[EVICTED].into()));
    assert_eq!((status.can_vote, status.votes.promised(), status.votes.value()), (true, Some(BALLOT), config.advanced().as_ref()));

    for partition in (0..4).map(PartitionId) {
        assert_eq!([driver.store.has_replica(partition), driver.store.is_complete(partition)], [partition == KEPT; 2]);
    }
    for number in 0..KEYS {
        assert_eq!(driver.with_reads(|store| store.read(KEPT, &key(number))).0.versions(), entry(number).versions());
    }
    assert_eq!(driver.store.targets_of_hint(HINTED, &key(0)), [JOINER]);
    assert_eq!(driver.with_reads(|store| store.read_hint(HINTED, &key(0))).unwrap().0.versions(), entry(0).versions());
}

async fn tar(mode: &str, folder: &Folder) {
    let output = run(std::process::Command::new("tar").args([mode, ARCHIVE, "-C"]).arg(folder.path()).arg("peer")).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test]
async fn the_fixture_opens_with_all_its_data_and_votes() {
    if tools::available("tar", &["--version"]) {
        let folder = Folder::new("format2-open");
        tar("-xzf", &folder).await;
        assert_directory(&folder);
    }
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    let folder = Folder::new("format2-generate");
    write_directory(&folder);
    tar("-czf", &folder).await;
    assert_directory(&folder);
}
