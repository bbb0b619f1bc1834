//! Power cuts at each disk call of an online corruption repair.
//!
//! The next startup must recover all data or refuse to open. It must open once the repair record is durable, and must always refuse
//! unrepaired corruption.

use super::power_cuts::random_cut;
use super::wal_run::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, Violation};
use super::{Counts, CrashConfig, OTHER, bootstrap_change, run_parallel};
use crate::disk::{Faults, SimDisk, WriteFate};
use bytes::Bytes;
use henge::message::SyncMode;
use henge::unstable::ring::PartitionId;
use henge::unstable::storage::{DiskEvent, OpenFiles, OpenOptions, Store, StoreOptions, execute};
use henge::unstable::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, Version, pack};
use std::collections::BTreeMap;

const PARTITION: PartitionId = PartitionId(1);
/// Key of the hint held for the other member.
const HINTED: &str = "for another";

fn hinted() -> Entry {
    let dot = Dot { actor: Actor(8), counter: Generation(2).base() | 1 };
    let value = Bytes::from("hinted");
    Entry::new(
        vec![Version {
            dot,
            path: Path::ROOT,
            kind: Kind::Bytes,
            value,
            time: Timestamp(3),
            expires_at: ExpiresAt::NEVER,
            life: Default::default(),
            whole: Default::default(),
        }],
        DotSet::new(),
    )
}

/// Contents of the corrupt range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Corruption {
    /// One record.
    Record,
    /// Several keys, a fence, a clock and a delivered hint.
    Range,
    /// A delete, which leaves no state to repair it from.
    Delete,
    /// An undelivered hint.
    Hint,
}

impl Corruption {
    fn is_repairable(self) -> bool {
        self != Corruption::Delete
    }
}

/// A running store with a corrupt WAL.
struct CorruptStore {
    disk: SimDisk,
    files: OpenFiles<SimDisk>,
    store: Store,
    /// Expected contents.
    entries: BTreeMap<Bytes, Entry>,
    clock: DotSet,
    now_ms: u64,
}

/// For each kind of corruption, cuts power at each disk call of the repair.
pub(super) fn interrupted_repairs(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let mut counts = Counts::default();
    for corruption in [Corruption::Record, Corruption::Range, Corruption::Delete, Corruption::Hint] {
        let scenario = |description: &str| format!("history {seed}, corrupt: {corruption:?}, {description}");
        let fixture = CorruptStore::new(seed, corruption);
        if fixture.opens(&fixture.disk.copy(), &|| scenario("before repair"))? {
            return Err(Violation::new("the store opened with unrepaired corruption", scenario("before repair")));
        }
        let mut baseline = CorruptStore::new(seed, corruption);
        if !baseline.repair(None) {
            return Err(Violation::new("repair failed without an injected fault", scenario("repair")));
        }
        for (description, disk) in [("lost", baseline.disk.after_power_cut(|_| WriteFate::Lost)), ("kept", baseline.disk.copy())] {
            if baseline.opens(&disk, &|| scenario(description))? != corruption.is_repairable() {
                return Err(Violation::new("the store must open exactly if the corruption was repairable", scenario(description)));
            }
        }
        let calls: Vec<u64> = (0..baseline.disk.calls()).collect();
        counts.add(run_parallel(config, &calls, |_, call| {
            let mut fixture = CorruptStore::new(seed, corruption);
            let completed = fixture.repair(Some(*call));
            fixture.disk.set_faults(Faults::default());
            let mut cuts = vec![
                fixture.disk.copy(),
                fixture.disk.after_power_cut(|_| WriteFate::Lost),
                fixture.disk.after_power_cut(|_| WriteFate::Kept),
            ];
            cuts.extend((0..8).map(|seed| random_cut(&fixture.disk, seed)));
            cuts.extend((0..64).step_by(config.byte_stride).map(|at| fixture.disk.after_power_cut(|_| WriteFate::Torn(at * 8))));
            let mut counts = Counts::default();
            for (number, disk) in cuts.iter().enumerate() {
                counts.repairs += 1;
                let opened = fixture.opens(disk, &|| scenario(&format!("call {call}, cut {number}")))?;
                if opened && !corruption.is_repairable() {
                    return Err(Violation::new(
                        "the store opened with irreparable corruption",
                        scenario(&format!("call {call}, cut {number}")),
                    ));
                }
                counts.repaired += u64::from(opened);
            }
            if completed {
                return Err(Violation::new("a failed call went unnoticed", scenario(&format!("call {call}"))));
            }
            Ok(counts)
        })?);
    }
    Ok(counts)
}

fn options(seed: u64) -> StoreOptions {
    let log =
        OpenOptions { segment_bytes_min: SEGMENT_BYTES_MIN, segment_bytes_max: SEGMENT_BYTES_MAX, ..OpenOptions::new(1, seed) };
    StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 20, log }
}

impl CorruptStore {
    fn new(seed: u64, corruption: Corruption) -> CorruptStore {
        let disk = SimDisk::new();
        let (store, _) = Store::open(&disk, &options(seed)).expect("an empty data directory");
        let mut fixture =
            CorruptStore { disk, files: OpenFiles::default(), store, entries: BTreeMap::new(), clock: DotSet::new(), now_ms: 0 };
        fixture.store.append_membership(&bootstrap_change(fixture.store.member()));
        (0..seed * 7).for_each(|number| fixture.put(&format!("early-{number}")));
        fixture.put("removed");
        fixture.run_disk_jobs();
        fixture.put("first");
        match corruption {
            Corruption::Record => {}
            Corruption::Range => {
                fixture.put("between");
                fixture.store.raise_fence(Actor(9), OTHER, Generation(4));
                fixture.hint(true);
                let deleted: DotSet = [Dot { actor: Actor(9), counter: Generation(3).base() | 1 }].into_iter().collect();
                fixture.store.merge_clock(PARTITION, &deleted);
            }
            Corruption::Delete => {
                let context = fixture.store.clock(PARTITION).clone();
                let removal = pack(&Entry::new(Vec::new(), context));
                fixture.store.apply(PARTITION, &Bytes::from("removed"), &removal, None).expect("the record is cached");
                fixture.entries.remove("removed".as_bytes());
            }
            Corruption::Hint => fixture.hint(false),
        }
        fixture.put("last");
        fixture.put("behind");
        fixture.run_disk_jobs();
        fixture.clock = fixture.store.clock(PARTITION).clone();
        let files = fixture.disk.durable_files().into_iter().filter(|(path, _)| path.starts_with("log/"));
        let offset_of = |bytes: &[u8], value: &str| bytes.windows(value.len()).position(|window| window == value.as_bytes());
        let found = files.into_iter().find_map(|(path, bytes)| Some((path, offset_of(&bytes, "value of first")?, bytes.clone())));
        let (path, from, bytes) = found.expect("the value is in the WAL");
        let to = if corruption == Corruption::Record {
            from + 3
        } else {
            offset_of(&bytes, "value of last").expect("both values are in one segment")
        };
        fixture.disk.damage(&path, |bytes| bytes[from..to].iter_mut().for_each(|byte| *byte ^= 0x55));
        fixture
    }

    fn put(&mut self, key: &str) {
        let dot = self.store.issue_dots(PARTITION, 1);
        let (value, time) = (Bytes::from(format!("value of {key}")), Timestamp(self.entries.len() as u64));
        let entry = Entry::new(
            vec![Version {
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
        );
        self.store.apply(PARTITION, &Bytes::from(key.to_string()), &pack(&entry), None).expect("no disk read is needed");
        self.entries.insert(Bytes::from(key.to_string()), entry);
    }

    fn hint(&mut self, is_delivered: bool) {
        let key = Bytes::from(HINTED);
        let stored = self.store.store_hint(PARTITION, &key, &pack(&hinted()), &[OTHER], 5).expect("hint storage is not full");
        if is_delivered {
            assert!(self.store.mark_hint_delivered(PARTITION, &key, OTHER, stored.position), "the hint is pending");
        }
    }

    /// Runs all pending disk jobs, including the final idle mark, and repairs keys reported as corrupt. Returns false if the disk
    /// fails.
    fn run_disk_jobs(&mut self) -> bool {
        loop {
            self.now_ms += 1_000;
            let job = self.store.take_log_write(self.now_ms).or_else(|| self.store.take_background_job(0, 0));
            let Some(job) = job else { return true };
            match self.store.on_disk(execute(&self.disk, &mut self.files, job)) {
                DiskEvent::Lost { .. } | DiskEvent::Failed { .. } => return false,
                DiskEvent::Damage { keys } => {
                    keys.into_iter().for_each(|(_, key)| self.repair_key(&key));
                    self.store.log_repaired_ranges();
                }
                DiskEvent::Progress | DiskEvent::Loaded { .. } | DiskEvent::Record { .. } => {}
            }
        }
    }

    fn repair_key(&mut self, key: &Bytes) {
        if key == HINTED {
            let lost = self.store.lost_hint(PARTITION, key).expect("the hint is pending");
            self.store.repair_hint(PARTITION, key, &lost, &hinted()).expect("the record has not been superseded");
            return;
        }
        let lost = self.store.lost_record(PARTITION, key).expect("the key is live");
        let versions = self.entries[key].live().to_vec();
        assert!(self.store.has_lost_hash(key, &lost, &versions));
        self.store.restore_record(PARTITION, key, &lost, versions).expect("the record has not been superseded");
    }

    /// Repairs as if a read had hit the corruption, cutting power at call `crash`. Returns false if the disk failed.
    fn repair(&mut self, crash: Option<u64>) -> bool {
        self.disk.set_faults(Faults { crash, ..Faults::default() });
        self.repair_key(&Bytes::from("first"));
        let is_repaired = self.run_disk_jobs();
        self.put("afterwards");
        is_repaired && self.run_disk_jobs() && crash.is_none_or(|call| self.disk.calls() <= call)
    }

    /// Opens and checks the store twice. Returns false if it refuses with a corruption error.
    fn opens(&self, disk: &SimDisk, scenario: &dyn Fn() -> String) -> Result<bool, Violation> {
        let violation = |description: String| Err(Violation::new(description, scenario()));
        for round in 0..2 {
            let store = match Store::open(disk, &options(1_000 + round)) {
                Ok((store, _)) => store,
                Err(error) if round == 0 && error.to_string().contains("is corrupt at byte") => return Ok(false),
                Err(error) => return violation(format!("failed to open: {error}")),
            };
            let differs = |(key, entry): &(&Bytes, &Entry)| {
                let is_new = **key == "afterwards".as_bytes();
                let hash = store.state_hash(PARTITION, key);
                !(is_new && hash == 0) && hash != self.store.state_hash(PARTITION, key) || entry.live().is_empty()
            };
            if let Some((key, _)) = self.entries.iter().find(differs) {
                return violation(format!("{key:?} changed in recovery"));
            }
            if store.keys() > self.store.keys() || !self.clock.is_subset_of(store.clock(PARTITION)) {
                return violation("recovery added keys or lost dots from the partition clock".into());
            }
            let pending_hint =
                |store: &Store| store.lost_hint(PARTITION, &Bytes::from(HINTED)).map(|hint| (hint.live, hint.context));
            if store.hints() != self.store.hints() || pending_hint(&store) != pending_hint(&self.store) {
                return violation("pending hints changed in recovery".into());
            }
            if store.fence(Actor(9)) != self.store.fence(Actor(9)) || !store.is_complete(PARTITION) {
                return violation("recovery lost a fence or left the partition incomplete".into());
            }
        }
        Ok(true)
    }
}
