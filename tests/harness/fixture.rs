//! Writes and opens the archived data directories that pin the storage formats.

use super::process::run;
use super::{Folder, tools};
use bytes::Bytes;
use henge::message::{ClusterId, MemberId, MemberInfo, SyncMode};
use henge::unstable::membership::{RingConfig, Snapshot};
use henge::unstable::ring::Change;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{DiskJob, OpenFiles, OpenOptions, Store, StoreError, StoreOptions, execute};
use henge::unstable::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, Version};

pub const WALL_MS: u64 = 1_700_000_000_000;
pub const ME: MemberId = MemberId(1);

/// The archive `tests/fixtures/format-N/NAME.tar.gz`.
pub struct Fixture {
    pub format: u32,
    pub name: &'static str,
    /// Fills an empty data directory.
    pub write: fn(FileDisk),
    /// Asserts that a data directory has those contents.
    pub assert: fn(FileDisk),
}

impl Fixture {
    /// Unpacks the archive and checks its contents.
    pub async fn verify(&self) {
        if tools::available("tar", &["--version"]) {
            let folder = Folder::new(&format!("format{}-{}-open", self.format, self.name));
            self.tar("-xzf", &folder).await;
            (self.assert)(disk_in(&folder));
        }
    }

    /// Overwrites the archive.
    pub async fn generate(&self) {
        let folder = Folder::new(&format!("format{}-{}-generate", self.format, self.name));
        (self.write)(disk_in(&folder));
        self.tar("-czf", &folder).await;
        (self.assert)(disk_in(&folder));
    }

    async fn tar(&self, mode: &str, folder: &Folder) {
        let archive = format!("{}/tests/fixtures/format-{}/{}.tar.gz", env!("CARGO_MANIFEST_DIR"), self.format, self.name);
        let output = run(std::process::Command::new("tar").args([mode, &archive, "-C"]).arg(folder.path()).arg("peer")).await;
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}

fn disk_in(folder: &Folder) -> FileDisk {
    FileDisk::open(&folder.path().join("peer")).unwrap()
}

pub fn members(count: u128) -> Vec<MemberInfo> {
    let member = |id| MemberInfo {
        member: MemberId(id),
        name: format!("peer-{id}"),
        address: format!("127.0.0.{id}:0"),
        zone: "default".into(),
        weight: 1,
    };
    (1..=count).map(member).collect()
}

pub fn formed() -> Change {
    Change::Formed {
        cluster: ClusterId(2),
        secret: *b"sixteen byte key",
        partitions: 4,
        replicas: 3,
        placement_rule: 1,
        founders: members(3),
    }
}

pub fn key(number: u64) -> Bytes {
    format!("key:{number}").into()
}

pub fn entry(number: u64) -> Entry {
    let dot = Dot { actor: Actor(22), counter: Generation(1).base() + 1 + number };
    let (value, time) = (format!("{number:0200}").into(), Timestamp::from_wall_ms(WALL_MS));
    Entry::new(
        [Version {
            dot,
            path: Path::ROOT,
            kind: Kind::Bytes,
            value,
            time,
            expires_at: ExpiresAt::NEVER,
            life: Default::default(),
            whole: Default::default(),
        }],
        DotSet::new(),
    )
}

pub fn log_options(seed: u64) -> OpenOptions {
    OpenOptions { segment_bytes_min: 16 << 10, segment_bytes_max: 32 << 10, ..OpenOptions::new(WALL_MS, seed) }
}

/// A store whose disk jobs run synchronously, on a simulated clock.
pub struct Driver {
    disk: FileDisk,
    pub store: Store,
    ms: u64,
}

impl Driver {
    pub fn open(disk: FileDisk, seed: u64) -> Driver {
        let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 20, log: log_options(seed) };
        Driver { store: Store::open(&disk, &options).unwrap().0, disk, ms: 0 }
    }

    fn run(&mut self, job: DiskJob) {
        self.store.on_disk(execute(&self.disk, &mut OpenFiles::default(), job));
    }

    pub fn idle_for_a_minute(&mut self) {
        for _ in 0..60 {
            self.ms += 1_000;
            self.store.on_wake();
            while let Some(job) = self.store.take_log_write(self.ms).or_else(|| self.store.take_background_job(self.ms, WALL_MS)) {
                self.run(job);
            }
        }
    }

    /// Flushes the log without running background jobs.
    pub fn write_log(&mut self) {
        while let Some(job) = self.store.take_log_write(self.ms) {
            self.run(job);
        }
    }

    pub fn with_reads<T>(&mut self, act: impl Fn(&mut Store) -> Result<T, StoreError>) -> T {
        match act(&mut self.store) {
            Err(StoreError::Cold(location)) => self.run(DiskJob::Read(self.store.read_job(0, location))),
            done => return done.unwrap(),
        }
        act(&mut self.store).unwrap()
    }
}

/// The ring of [`formed`], before any change.
pub fn initial_ring() -> Snapshot {
    Snapshot { formed: formed(), config: RingConfig::initial(&formed()) }
}
