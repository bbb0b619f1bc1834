use super::*;
use crate::backup::log::{Checkpoint, LogRecord};
use crate::backup::{Reader, Record};
use crate::cli::key_filter::KeyFilter;
use crate::message::KeySnapshot;
use crate::ring::{ClusterId, partition_of};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Kind, Leaf, Timestamp};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

const ALL: &KeyFilter = &KeyFilter::AllDatabases;
const PARTITIONS: u16 = 4;
const START_MS: u64 = 1_800_000_000_000;
const BASE_INTERVAL_MS: u64 = 12_000;

/// Each key with the time of its write, which is also its value.
type Keys = BTreeMap<Bytes, u64>;

/// A follower of a model of a cluster.
struct Run {
    folder: TempDir,
    recorder: Recorder,
    now_ms: u64,
    cluster: Keys,
    /// The keys as the logs have them, and as of each partition's last closing.
    logged: Keys,
    closed: Keys,
    as_of_ms: [u64; PARTITIONS as usize],
    /// What each checkpoint must give.
    expected: BTreeMap<u64, Keys>,
}

fn scope() -> Scope {
    Scope { cluster: ClusterId(1), partitions: PARTITIONS, prefix: None }
}

fn snapshot(written_ms: u64) -> Bytes {
    let leaf = Leaf { path: crate::vclock::Path::ROOT, kind: Kind::Bytes, value: written_ms.to_string().into() };
    let version = leaf.stamp(Dot { actor: Actor(1), counter: 1 }, Timestamp::from_wall_ms(written_ms), ExpiresAt::NEVER);
    KeySnapshot::of(&Entry::new(vec![version], DotSet::new()), 1).encode()
}

fn keys_of(state: State) -> Keys {
    let mut reader = Reader::open(state.into_backup().unwrap()).unwrap();
    let mut keys = Keys::new();
    while let Record::Key { key, snapshot, .. } = reader.read().unwrap() {
        assert!(keys.insert(key, snapshot.live()[0].time.wall_ms()).is_none(), "a key appears twice");
    }
    keys
}

fn with_partition(keys: &Keys, partition: u16, from: &Keys) -> Keys {
    let is_in = |key: &Bytes| partition_of(key, PARTITIONS).0 == partition;
    let all = keys.iter().filter(|(key, _)| !is_in(key)).chain(from.iter().filter(|(key, _)| is_in(key)));
    all.map(|(key, value)| (key.clone(), *value)).collect()
}

impl Run {
    fn new() -> Run {
        let folder = tempfile::tempdir().unwrap();
        let (recorder, _) = Recorder::open(folder.path(), &scope(), START_MS, BASE_INTERVAL_MS).unwrap();
        let (cluster, logged, closed) = Default::default();
        let mut run = Run {
            folder,
            recorder,
            now_ms: START_MS,
            cluster,
            logged,
            closed,
            as_of_ms: Default::default(),
            expected: BTreeMap::new(),
        };
        run.round();
        run
    }

    fn write(&mut self, key: &str, exists: bool) -> u64 {
        self.now_ms += 10;
        _ = if exists { self.cluster.insert(key.to_string().into(), self.now_ms) } else { self.cluster.remove(key.as_bytes()) };
        self.now_ms
    }

    fn follow(&mut self, partition: u16, lists: bool, closes: bool) {
        if lists || self.recorder.is_listing_due(partition) {
            self.recorder.push(&LogRecord::Listing(partition)).unwrap();
            self.logged = with_partition(&self.logged, partition, &Keys::new());
        }

        let current = with_partition(&self.logged, partition, &self.cluster);
        let changed = current.iter().filter(|(key, value)| self.logged.get(*key) != Some(value));
        let written = changed.map(|(key, value)| LogRecord::Key(key.clone(), snapshot(*value)));
        let gone = self.logged.keys().filter(|key| !current.contains_key(*key)).map(|key| LogRecord::Gone(key.clone()));
        written.chain(gone).for_each(|record| self.recorder.push(&record).unwrap());
        self.logged = current;

        if closes {
            self.recorder.push(&LogRecord::Closed(partition)).unwrap();
            self.closed = with_partition(&self.closed, partition, &self.logged);
            self.as_of_ms[usize::from(partition)] = self.now_ms;
        }
    }

    fn checkpoint(&mut self) {
        if self.recorder.is_listing_due(PARTITIONS) {
            self.recorder
                .push(&LogRecord::Listing(PARTITIONS))
                .and_then(|()| self.recorder.push(&LogRecord::Closed(PARTITIONS)))
                .unwrap();
        }
        self.now_ms += 10;
        self.recorder.checkpoint(Checkpoint { as_of_ms: *self.as_of_ms.iter().min().unwrap(), time_ms: self.now_ms }).unwrap();
        self.expected.insert(self.now_ms, self.closed.clone());
    }

    fn round(&mut self) {
        self.now_ms += 1_000;
        (0..PARTITIONS).for_each(|partition| self.follow(partition, false, true));
        self.checkpoint();
    }

    /// Restarts after a crash that has left a part of a later checkpoint.
    fn crash(&mut self, random: &mut ChaCha8Rng) {
        let file = self.recorder.file();
        let length = file.metadata().unwrap().len();
        self.recorder.push(&LogRecord::Key("lost".into(), snapshot(1))).unwrap();
        self.recorder.push(&LogRecord::Checkpoint(Checkpoint::default())).unwrap();
        file.set_len(random.random_range(length..file.metadata().unwrap().len())).unwrap();

        let (recorder, damage) = Recorder::open(self.folder.path(), &scope(), self.now_ms, BASE_INTERVAL_MS).unwrap();
        assert!(damage.is_none());
        self.recorder = recorder;
    }

    fn directory(&self) -> Directory {
        Directory::open(self.folder.path()).unwrap()
    }

    fn error_at(&self, time_ms: u64) -> DirectoryError {
        Directory::open(self.folder.path()).and_then(|directory| directory.state(Some(time_ms), ALL)).err().expect("it is refused")
    }

    /// Partitions that lag, are listed again and stay open, with crashes and new bases.
    fn random(seed: u64) -> Run {
        let (mut run, mut random) = (Run::new(), ChaCha8Rng::seed_from_u64(seed));
        for _ in 0..40 {
            for _ in 0..random.random_range(0..6) {
                run.write(&format!("k{}", random.random_range(0..20)), random.random_bool(0.7));
            }
            run.now_ms += 1_000;
            for partition in 0..PARTITIONS {
                if random.random_bool(0.8) {
                    run.follow(partition, random.random_bool(0.1), random.random_bool(0.7));
                }
            }
            run.checkpoint();
            if random.random_bool(0.1) {
                run.crash(&mut random);
            }
        }
        run
    }
}

#[test]
fn each_time_has_the_last_closing_of_each_partition() {
    for seed in 0..4 {
        let run = Run::random(seed);
        let directory = run.directory();
        assert!(directory.bases().count() > 1 && directory.verify().is_ok());
        for (time_ms, expected) in &run.expected {
            assert_eq!(keys_of(directory.state(Some(time_ms + 5), ALL).unwrap()), *expected, "seed {seed}, at {time_ms}");
        }
        assert_eq!(keys_of(directory.state(None, ALL).unwrap()), run.closed);
    }
}

#[test]
fn pruning_keeps_every_later_time() {
    let run = Run::random(5);
    let kept_ms = run.now_ms - 10_000;
    run.directory().pruning(kept_ms).unwrap().delete(&Default::default()).unwrap();

    let directory = run.directory();
    assert!(matches!(run.error_at(START_MS + 2_000), DirectoryError::Unrecorded { earlier_ms: None, later_ms: Some(_), .. }));
    for (time_ms, expected) in run.expected.range(kept_ms - 1_000..) {
        assert_eq!(keys_of(directory.state(Some(kept_ms.max(*time_ms)), ALL).unwrap()), *expected);
    }
}

#[test]
fn a_time_in_a_gap_is_refused_with_the_nearest_ones() {
    let mut run = Run::new();
    let before_ms = run.now_ms;
    run.now_ms += 600_000;
    run.round();

    let DirectoryError::Unrecorded { earlier_ms, later_ms, .. } = run.error_at(before_ms + 100_000) else {
        panic!("another error")
    };
    assert_eq!((earlier_ms, later_ms), (Some(before_ms), Some(run.now_ms)));
    assert_eq!(run.directory().verify().unwrap().spans, [before_ms..=before_ms, run.now_ms..=run.now_ms]);
    assert!(matches!(
        run.directory().period(before_ms..=before_ms + 100_000, ALL, run.now_ms),
        Err(DirectoryError::Unrecorded { .. })
    ));
    assert!(matches!(run.directory().period(run.now_ms..=run.now_ms + 1, ALL, run.now_ms), Err(DirectoryError::Behind { .. })));
}

#[test]
fn damage_is_reported_with_the_last_time_before_it_and_keeps_old_files() {
    let faults: [fn(&Path, &Path); 4] = [
        |log, _| fs::remove_file(log).unwrap(),
        |log, _| File::options().write(true).open(log).unwrap().set_len(fs::metadata(log).unwrap().len() - 20).unwrap(),
        |log, _| fs::write(log, "no log").unwrap(),
        |log, foreign| _ = fs::copy(foreign, log).unwrap(),
    ];
    let runs = |seed| {
        let (mut run, mut random) = (Run::new(), ChaCha8Rng::seed_from_u64(seed));
        for number in 0..3 {
            run.write(&format!("k{seed}{number}"), true);
            run.round();
            run.crash(&mut random);
        }
        run
    };

    for fault in faults {
        let (mut run, other) = (runs(1), runs(2));
        fault(&log_path(run.folder.path(), 3), &log_path(other.folder.path(), 3));
        let DirectoryError::DamageAfter(cause, last_ms) = run.error_at(run.now_ms) else { panic!("another error") };
        assert!(cause.is_damage() && cause.to_string().contains("0000000003.log"), "{cause}");
        assert_eq!(keys_of(run.directory().state(Some(last_ms), ALL).unwrap()), run.expected[&last_ms]);
        assert!(run.directory().verify().is_err());

        // The next base makes later times whole again.
        run.now_ms += BASE_INTERVAL_MS;
        (0..2).for_each(|_| run.round());
        assert_eq!(keys_of(run.directory().state(None, ALL).unwrap()), run.cluster);
    }
}

#[test]
fn a_period_has_exactly_its_own_writes_although_they_share_checkpoints_with_others() {
    for lists in [false, true] {
        let mut run = Run::new();
        let old_ms = ["damaged", "deleted", "changed later"].map(|key| run.write(key, true));
        run.round();

        run.write("just before", true);
        let from_ms = run.write("damaged", true);
        run.write("deleted", false);
        run.write("changed later", true);
        run.round();
        let to_ms = run.write("created", true);
        run.write("just after", true);
        run.write("changed later", true);
        run.now_ms += 1_000;
        (0..PARTITIONS).for_each(|partition| run.follow(partition, lists, true));
        run.checkpoint();

        let Period { earlier, differences, doubtful } = run.directory().period(from_ms..=to_ms, ALL, run.now_ms).unwrap();
        assert_eq!(keys_of(earlier), ["damaged", "deleted", "changed later"].map(Bytes::from).into_iter().zip(old_ms).collect());
        assert_eq!((differences.created, differences.later_digests.len()), (vec!["created".into()], 4));
        assert_eq!((differences.later_digests[&b"deleted"[..]], doubtful), (0, vec!["deleted".into()]));
    }
}

#[test]
fn a_period_is_refused_if_a_short_gap_hides_its_edge() {
    let mut run = Run::new();
    run.write("deleted", true);
    run.round();
    let before_ms = run.now_ms;
    let damage_ms = run.write("damaged", true);
    run.now_ms += 30_000;
    run.write("deleted", false);
    run.round();
    let after_ms = run.now_ms;
    run.round();

    let period = |from_ms, to_ms, prefix: &'static str| match run.directory().period(
        from_ms..=to_ms,
        &KeyFilter::Prefix(prefix.into()),
        run.now_ms,
    ) {
        Ok(period) => Ok(period.differences.later_digests.len()),
        Err(DirectoryError::Uncertain { from_ms, to_ms }) => Err((from_ms, to_ms)),
        Err(error) => panic!("{error}"),
    };
    assert_eq!(period(damage_ms, damage_ms, "damaged"), Ok(1));
    assert_eq!(period(damage_ms, damage_ms, ""), Err((damage_ms, after_ms)));
    assert_eq!(period(before_ms + 20_000, after_ms, ""), Err((before_ms - 10, after_ms)));
    assert_eq!(period(before_ms - 10, after_ms, ""), Ok(2));
}
