//! A scripted run of the WAL from open to crash, and the recovery oracle.

use crate::disk::SimDisk;
use henge::unstable::message::Lsn;
use henge::unstable::storage::{
    DedupRecord, DiskDone, DiskError, DiskJob, Location, Log, LogWrite, OpenError, OpenFiles, OpenOptions, Opened, Record, execute,
    open,
};
use henge::unstable::vclock::Generation;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use std::fmt;

/// Minimum segment size. Small, so that a run crosses many segment boundaries.
pub const SEGMENT_BYTES_MIN: u64 = 8 << 10;
/// Maximum segment size.
pub const SEGMENT_BYTES_MAX: u64 = 16 << 10;

/// The appended records, in order, and how many were acknowledged as synced.
#[derive(Clone, Default, Debug)]
pub struct History {
    /// The records.
    pub records: Vec<Written>,
    /// Length of the acknowledged prefix.
    pub acknowledged: usize,
    /// Highest generation that may have been used; 0 before the first startup.
    pub generation: u32,
    /// Whether the last run began a clean shutdown.
    pub stopping: bool,
}

/// An appended record. Its bytes are derived from its number and length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Written {
    /// LSN.
    pub lsn: Lsn,
    /// Location on disk.
    pub location: Location,
    /// Index in the history.
    pub number: u64,
    /// Value length in bytes.
    pub length: usize,
}

/// A violation of the recovery oracle.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Description of the violation.
    pub message: String,
    /// The faults that led to it.
    pub scenario: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.scenario)
    }
}

impl Violation {
    /// Creates a violation.
    pub fn new(message: impl Into<String>, scenario: impl Into<String>) -> Violation {
        Violation { message: message.into(), scenario: scenario.into() }
    }
}

/// Why a run ended early.
pub enum Halt {
    /// An injected disk fault.
    Disk(DiskError),
    /// The store failed to open.
    Open(OpenError),
    /// An oracle violation.
    Violation(Violation),
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Halt::Disk(error) => error.fmt(f),
            Halt::Open(error) => error.fmt(f),
            Halt::Violation(violation) => violation.fmt(f),
        }
    }
}

/// One step of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Appends a record with a value of this many bytes.
    Append(usize),
    /// Re-appends the first record lost in the previous crash, with the same length and number, so that it lines up exactly with
    /// the lost record's remains on disk.
    AppendLost,
    /// Writes pending records, and syncs if true.
    Commit(bool),
    /// Syncs an idle mark.
    Idle,
    /// Stops cleanly.
    Stop,
}

/// Script for a first run: small, multi-sector and unsynced batches, and a record larger than a segment.
pub fn script(seed: u64, batches: usize) -> Vec<Step> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut steps = Vec::new();
    for batch in 0..batches {
        for _ in 0..rng.random_range(1..=4) {
            let length = match rng.random_range(0..10) {
                0..4 => rng.random_range(0..40),
                4..9 => rng.random_range(40..500),
                _ => rng.random_range(500..2_500),
            };
            steps.push(Step::Append(length));
        }
        if batch == batches / 2 {
            steps.push(Step::Append(SEGMENT_BYTES_MIN as usize));
        }
        steps.push(Step::Commit(rng.random_range(0..6) > 0));
        if rng.random_range(0..5) == 0 {
            steps.push(Step::Idle);
        }
    }
    steps.push(Step::Commit(true));
    steps
}

/// A shorter script for a second run, with batches that end where the first run may have left torn bytes.
pub fn second_script(seed: u64) -> Vec<Step> {
    let lengths = [30, 200, 500];
    let length = lengths[seed as usize % lengths.len()];
    let first = if seed.is_multiple_of(3) { Step::Append(length) } else { Step::AppendLost };
    let last = if seed.is_multiple_of(5) { Step::Stop } else { Step::Commit(true) };
    let sync = Step::Commit(seed.is_multiple_of(2));
    vec![first, Step::Commit(true), Step::AppendLost, sync, Step::Append(300), last]
}

/// A run's progress at one point in the disk recording.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// Disk snapshots recorded so far.
    pub recorded: usize,
    /// Records that were appended.
    pub appended: usize,
    /// Records that were acknowledged.
    pub acknowledged: usize,
    /// Highest generation that may have been used.
    pub generation: u32,
    /// Whether a clean shutdown had begun.
    pub stopping: bool,
}

/// A run in progress.
pub struct WalRun<'d> {
    disk: &'d SimDisk,
    files: OpenFiles<SimDisk>,
    /// Records appended so far.
    pub history: History,
    /// Lengths of the records lost in the previous crash.
    lost: VecDeque<usize>,
    /// Progress after each change.
    pub progress: Vec<Progress>,
}

impl<'d> WalRun<'d> {
    /// A run that continues `history`.
    pub fn new(disk: &'d SimDisk, history: History) -> WalRun<'d> {
        let mut run = WalRun { disk, files: OpenFiles::default(), history, lost: VecDeque::new(), progress: Vec::new() };
        run.record_progress();
        run
    }

    fn record_progress(&mut self) {
        let History { ref records, acknowledged, generation, stopping } = self.history;
        let (recorded, appended) = (self.disk.recorded(), records.len());
        self.progress.push(Progress { recorded, appended, acknowledged, generation, stopping });
    }

    /// The history as of disk snapshot `snapshot`: the records that recovery may find, and how many it must.
    pub fn history_at(&self, snapshot: usize) -> History {
        let progress = self
            .progress
            .iter()
            .rev()
            .find(|progress| progress.recorded <= snapshot + 1)
            .expect("the initial progress precedes every snapshot");
        // Recovery drops lost records from the history, so the first progress entry may count more than remain.
        let records = self.history.records[..progress.appended.min(self.history.records.len())].to_vec();
        History { records, acknowledged: progress.acknowledged, generation: progress.generation, stopping: progress.stopping }
    }

    /// Opens the store, checks recovery, and executes `steps`.
    pub fn run(&mut self, steps: &[Step]) -> Result<(), Halt> {
        let (opened, found) = check_recovery(self.disk, &self.history, "opening the WAL").map_err(|failure| match failure {
            RecoveryFailure::Open(error) => Halt::Open(error),
            RecoveryFailure::Violation(violation) => Halt::Violation(violation),
        })?;
        // Recovery has made the records that it found durable and discarded the rest.
        self.lost = self.history.records.drain(found..).map(|lost| lost.length).collect();
        self.history.acknowledged = found;
        self.history.generation = opened.identity.generation.0;
        self.history.stopping = false;
        self.record_progress();
        let mut log = opened.log;
        steps.iter().try_for_each(|step| self.step(&mut log, *step)).map_err(Halt::Disk)
    }

    fn step(&mut self, log: &mut Log, step: Step) -> Result<(), DiskError> {
        match step {
            Step::Append(length) => self.append(log, length),
            Step::AppendLost => {
                let length = self.lost.pop_front().unwrap_or(30);
                self.append(log, length);
            }
            Step::Commit(sync) => {
                while let Some(write) = self.next_write(log, sync)? {
                    self.write(log, write)?;
                }
                self.prepare(log)?;
            }
            Step::Idle => {
                if let Some(write) = log.take_idle_mark() {
                    self.write(log, write)?;
                }
            }
            Step::Stop => {
                log.stop();
                self.history.stopping = true;
                self.record_progress();
                while let Some(write) = self.next_write(log, true)? {
                    self.write(log, write)?;
                }
                assert!(log.is_stopped(), "nothing is left to write after a stop");
            }
        }
        Ok(())
    }

    fn append(&mut self, log: &mut Log, length: usize) {
        let number = self.history.records.len() as u64;
        let (key, value) = content(number, length);
        let appended = log.append(&record(number, &key, &value)).expect("the record fits");
        let read = log.peek(appended.location).map(|bytes| Record::read(bytes).expect("the record is intact"));
        assert_eq!(read, Some((appended.position, record(number, &key, &value))), "a pending record is readable");
        self.history.records.push(Written { lsn: appended.position, location: appended.location, number, length });
        self.record_progress();
    }

    /// The next batch, after preparing a segment for it if it needs one.
    fn next_write(&mut self, log: &mut Log, sync: bool) -> Result<Option<LogWrite>, DiskError> {
        if let Some(write) = log.take_write(sync) {
            return Ok(Some(write));
        }
        let more = self.prepare(log)?;
        Ok(if more { log.take_write(sync) } else { None })
    }

    fn prepare(&mut self, log: &mut Log) -> Result<bool, DiskError> {
        let mut any = false;
        while let Some(prepare) = log.take_prepare(0, 7) {
            let DiskDone::Prepared(done) = execute(self.disk, &mut self.files, DiskJob::Prepare(prepare)) else { unreachable!() };
            log.on_prepared(done)?;
            any = true;
        }
        Ok(any)
    }

    fn write(&mut self, log: &mut Log, write: LogWrite) -> Result<(), DiskError> {
        let DiskDone::Written(done) = execute(self.disk, &mut self.files, DiskJob::Write(write)) else { unreachable!() };
        let progress = log.on_write_done(done)?;
        let History { records, acknowledged, .. } = &mut self.history;
        *acknowledged = records.partition_point(|record| record.lsn <= progress.durable);
        self.record_progress();
        Ok(())
    }
}

/// Why recovery failed the check.
#[derive(Debug)]
pub enum RecoveryFailure {
    /// The store refused to open.
    Open(OpenError),
    /// The recovered state contradicts the history.
    Violation(Violation),
}

/// Opens the store and checks it against `history`. Also returns the number of records recovered.
pub fn check_recovery(disk: &SimDisk, history: &History, scenario: &str) -> Result<(Opened, usize), RecoveryFailure> {
    let mut found = 0;
    let mut violation = None;
    let options = OpenOptions {
        segment_bytes_min: SEGMENT_BYTES_MIN,
        segment_bytes_max: SEGMENT_BYTES_MAX,
        ..OpenOptions::new(0, u64::from(history.generation) << 32 | disk.syncs())
    };
    let opened = open(disk, &options, &mut |location, lsn, got| {
        let is_expected = history.records.get(found).is_some_and(|written| {
            (written.lsn, written.location) == (lsn, location) && is_record(written.number, written.length, got)
        });
        if !is_expected && violation.is_none() {
            violation = Some(format!("record {found} at LSN {} differs from the one appended", lsn.0));
        }
        found += 1;
    });
    let opened = opened.map_err(RecoveryFailure::Open)?;
    if found < history.acknowledged {
        violation = violation.or(Some(format!("{} records were acknowledged but {found} were recovered", history.acknowledged)));
    }
    if opened.identity.generation <= Generation(history.generation) {
        violation = violation.or(Some(format!("generation {} was reused", opened.identity.generation.0)));
    }
    if opened.stopped_cleanly && !history.stopping {
        violation = violation.or(Some("a crash was reported as a clean shutdown".into()));
    }
    match violation {
        None => Ok((opened, found)),
        Some(message) => Err(RecoveryFailure::Violation(Violation::new(message, scenario))),
    }
}

/// Like `check_recovery`, but a refusal is a violation: a crash alone must never prevent startup.
pub fn must_open(disk: &SimDisk, history: &History, scenario: &dyn Fn() -> String) -> Result<usize, Violation> {
    match check_recovery(disk, history, "") {
        Ok((_, found)) => Ok(found),
        Err(RecoveryFailure::Open(error)) => Err(Violation::new(format!("failed to open: {error}"), scenario())),
        Err(RecoveryFailure::Violation(violation)) => Err(Violation { scenario: scenario(), ..violation }),
    }
}

fn content(number: u64, length: usize) -> ([u8; 8], Vec<u8>) {
    (number.to_le_bytes(), (0..length).map(|at| byte(number, at)).collect())
}

fn byte(number: u64, at: usize) -> u8 {
    (number as u8).wrapping_mul(31).wrapping_add(at as u8) | 1
}

fn record<'a>(number: u64, key: &'a [u8], value: &'a [u8]) -> Record<'a> {
    let retry = number.is_multiple_of(5).then_some(DedupRecord {
        session: number,
        number,
        digest: !number,
        wall_ms: 7,
        first_counter: number << 32,
        count: 1,
        covered: &key[..3],
    });
    let gone = if number.is_multiple_of(7) { &key[..2] } else { &[] };
    match number % 11 {
        10 => Record::Clock { partition: number as u16, epoch: 3, clock: value },
        _ => Record::Entry { partition: number as u16, epoch: number as u32, key, entry: value, gone, retry },
    }
}

fn is_record(number: u64, length: usize, got: &Record<'_>) -> bool {
    let (Record::Entry { entry: value, .. } | Record::Clock { clock: value, .. }) = got else { return false };
    let same = value.len() == length && value.iter().enumerate().all(|(at, found)| *found == byte(number, at));
    same && *got == record(number, &number.to_le_bytes(), value)
}
