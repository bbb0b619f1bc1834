//! Appends to the logs of a directory. After a crash or an error, a new recorder continues from the last checkpoint.

use super::{Directory, DirectoryError, OBJECTS, log_numbers, log_path, open_log};
use crate::backup::ReadError;
use crate::backup::log::{Checkpoint, Listing, LogRecord, LogStart, LogWriter, Position, Scope};
use crate::backup::{BlockEnd, BlockWriter};
use crate::server::file_sync::{sync_if_supported, sync_parent};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A log ends at this size or age. A restart reads the last one, and a copy of the directory transfers it again.
const LOG_BYTES_MAX: u64 = 64 << 20;
const LOG_MS_MAX: u64 = 3_600_000;
/// A new base begins once the logs after the last have this many times its size, and at least that many bytes.
const GROWTH_MAX: u64 = 4;
const GROWTH_BYTES_MIN: u64 = 256 << 20;

pub(in crate::cli) struct Recorder {
    path: PathBuf,
    start: LogStart,
    file: Arc<File>,
    log: LogWriter<Arc<File>>,
    progress: Progress,
    /// The partitions whose positions have changed since the last checkpoint.
    moved: BTreeSet<u16>,
    base: Base,
    base_interval_ms: u64,
}

/// All that a follower needs in order to continue.
struct Progress {
    checkpoint: Checkpoint,
    /// By partition.
    positions: Vec<Position>,
    /// By part.
    listings: Vec<Listing>,
}

/// The newest base.
#[derive(Default)]
struct Base {
    time_ms: u64,
    /// The sizes of its finished logs, and of those after it.
    bytes: u64,
    later_bytes: u64,
}

/// The end of the logs that a recorder finds.
struct Tail {
    start: LogStart,
    checksum: u64,
    progress: Progress,
}

impl Recorder {
    /// Begins a log at a time, after those of earlier recorders. Also returns the damage that has made it begin a new base.
    ///
    /// Requires: the caller has locked the directory, most of whose logs have this scope.
    pub fn open(path: &Path, scope: &Scope, time_ms: u64, base_interval_ms: u64) -> io::Result<(Recorder, Option<DirectoryError>)> {
        DirBuilder::new().recursive(true).mode(0o700).create(path.join(OBJECTS))?;
        let found =
            finish_last_log(path, scope)?.and_then(|tail| tail.map(|tail| Ok((Base::of(path, &tail.start)?, tail))).transpose());

        let number = log_numbers(path)?.last().map_or(1, |last| last + 1);
        let mut start =
            LogStart { scope: scope.clone(), number, previous_checksum: 0, time_ms, base: number, is_after_base: false };
        let (base, progress, damage) = match found {
            Ok(Some((base, tail))) => {
                start.previous_checksum = tail.checksum;
                start.base = tail.start.base;
                start.is_after_base = tail.start.is_after_base;
                (base, tail.progress, None)
            }
            Err(error) if !error.is_damage() => return Err(error.into()),
            found => (Base { time_ms, ..Base::default() }, Progress::new(scope), found.err()),
        };

        let (file, log) = begin_log(path, &start, &progress)?;
        Ok((Recorder { path: path.into(), start, file, log, progress, moved: BTreeSet::new(), base, base_interval_ms }, damage))
    }

    /// Where to continue a partition.
    pub fn position(&self, partition: u16) -> &Position {
        &self.progress.positions[usize::from(partition)]
    }

    /// Sets the position that belongs to the records so far.
    pub fn set_position(&mut self, partition: u16, position: Position) {
        self.progress.positions[usize::from(partition)] = position;
        self.moved.insert(partition);
    }

    /// True if the newest base needs a listing of this part.
    pub fn is_listing_due(&self, part: u16) -> bool {
        self.progress.listings[usize::from(part)] == Listing::Due
    }

    /// The number of parts that the newest base lacks.
    pub fn unlisted_parts(&self) -> usize {
        self.progress.listings.iter().filter(|listing| **listing != Listing::Done).count()
    }

    /// Makes the next base begin as soon as the newest is complete.
    pub fn hasten_base(&mut self) {
        self.base.time_ms = 0;
    }

    pub fn last_checkpoint(&self) -> Checkpoint {
        self.progress.checkpoint
    }

    /// The start of the current log.
    pub fn start(&self) -> &LogStart {
        &self.start
    }

    /// The current log, which must be synced after a checkpoint.
    pub fn file(&self) -> Arc<File> {
        self.file.clone()
    }

    /// Adds a record of a part. After an error, here and below, the recorder must be dropped.
    pub fn push(&mut self, record: &LogRecord) -> io::Result<()> {
        let step = match *record {
            LogRecord::Listing(part) => Some((part, Listing::Due, Listing::Begun)),
            LogRecord::Closed(part) => Some((part, Listing::Begun, Listing::Done)),
            _ => None,
        };
        if let Some((part, before, after)) = step
            && self.progress.listings[usize::from(part)] == before
        {
            self.progress.listings[usize::from(part)] = after;
            self.moved.extend(Some(part).filter(|part| *part != self.start.scope.serial_part()));
        }
        self.log.push(record)
    }

    /// Makes the records so far count. Then begins the next log or base, if that is due.
    pub fn checkpoint(&mut self, checkpoint: Checkpoint) -> io::Result<()> {
        let last = &mut self.progress.checkpoint;
        // A time must name one checkpoint, also if a clock has been set back.
        *last = Checkpoint { as_of_ms: checkpoint.as_of_ms, time_ms: checkpoint.time_ms.max(last.time_ms + 1) };
        let time_ms = last.time_ms;
        self.progress.write(std::mem::take(&mut self.moved), &mut self.log)?;

        let (bytes, was_after_base) = (self.log.written_bytes(), self.start.is_after_base);
        let has_outgrown = self.base.later_bytes + bytes >= (GROWTH_MAX * self.base.bytes).max(GROWTH_BYTES_MIN);
        let is_base_due = was_after_base && (has_outgrown || time_ms >= self.base.time_ms.saturating_add(self.base_interval_ms));
        let is_after_base = !is_base_due && (was_after_base || self.unlisted_parts() == 0);
        if is_after_base == was_after_base && bytes < LOG_BYTES_MAX && time_ms < self.start.time_ms + LOG_MS_MAX {
            return Ok(());
        }

        let previous_checksum = self.log.finish()?;
        sync_if_supported(&self.file)?;
        self.base.add(bytes, was_after_base);

        self.start = LogStart { number: self.start.number + 1, previous_checksum, time_ms, is_after_base, ..self.start.clone() };
        if is_base_due {
            self.start.base = self.start.number;
            self.base = Base { time_ms, ..Base::default() };
            self.progress.listings.fill(Listing::Due);
        }
        (self.file, self.log) = begin_log(&self.path, &self.start, &self.progress)?;
        Ok(())
    }
}

impl Progress {
    fn new(scope: &Scope) -> Progress {
        let partitions = usize::from(scope.partitions);
        Progress {
            checkpoint: Checkpoint::default(),
            positions: vec![Position::default(); partitions],
            listings: vec![Listing::Due; partitions + 1],
        }
    }

    /// Writes some positions, and then the checkpoint.
    fn write(&self, partitions: impl IntoIterator<Item = u16>, log: &mut LogWriter<Arc<File>>) -> io::Result<()> {
        for partition in partitions {
            let index = usize::from(partition);
            log.push(&LogRecord::Position(partition, self.positions[index].clone(), self.listings[index]))?;
        }
        log.push(&LogRecord::Checkpoint(self.checkpoint))
    }
}

impl Base {
    /// The base of the last log. Fails unless all logs since then are there.
    fn of(path: &Path, last: &LogStart) -> Result<Base, DirectoryError> {
        let mut base = Base { time_ms: open_log(path, last.base)?.start().time_ms, ..Base::default() };
        for number in last.base..=last.number {
            let is_after_base = open_log(path, number)?.start().is_after_base;
            let file = log_path(path, number);
            base.add(fs::metadata(&file).map_err(|error| DirectoryError::of_file(file, error))?.len(), is_after_base);
        }
        Ok(base)
    }

    fn add(&mut self, bytes: u64, is_after_base: bool) {
        *if is_after_base { &mut self.later_bytes } else { &mut self.bytes } += bytes;
    }
}

/// Each log begins with all positions, so that a restart needs no other.
fn begin_log(directory: &Path, start: &LogStart, progress: &Progress) -> io::Result<(Arc<File>, LogWriter<Arc<File>>)> {
    let path = log_path(directory, start.number);
    let file = Arc::new(File::options().write(true).create_new(true).mode(0o600).open(&path)?);
    let mut log = LogWriter::new(file.clone(), start)?;
    progress.write(0..start.scope.partitions, &mut log)?;

    sync_if_supported(&file)?;
    sync_parent(&path)?;
    Ok((file, log))
}

/// Removes what follows the last checkpoint, and finishes its log. A damaged log is left as it is, and gives the inner error.
fn finish_last_log(directory: &Path, scope: &Scope) -> io::Result<Result<Option<Tail>, DirectoryError>> {
    for number in log_numbers(directory)?.into_iter().rev() {
        let path = log_path(directory, number);
        let (mut tail, unfinished_at) = match read_tail(directory, number) {
            Ok(Some((tail, _))) if tail.start.scope != *scope => return Ok(Err(DirectoryError::Foreign(path))),
            Ok(Some(found)) => found,
            Err(error) if !error.is_torn_end() => return Ok(Err(error)),
            Ok(None) | Err(_) => {
                fs::remove_file(&path)?;
                continue;
            }
        };

        if let Some(end) = unfinished_at {
            let mut file = File::options().write(true).open(&path)?;
            file.set_len(end.offset)?;
            file.seek(SeekFrom::End(0))?;
            let mut blocks = BlockWriter::after(&file, end)?;
            blocks.write_end()?;
            tail.checksum = blocks.end().checksum;
            sync_if_supported(&file)?;
        }
        return Ok(Ok(Some(tail)));
    }
    Ok(Ok(None))
}

/// The progress at a log's last checkpoint, and the end of that if the log is unfinished. `None` if it has no checkpoint.
fn read_tail(directory: &Path, number: u64) -> Result<Option<(Tail, Option<BlockEnd>)>, DirectoryError> {
    let mut reader = open_log(directory, number)?;
    let mut progress = Progress::new(&reader.start().scope);
    let mut positions = Vec::new();
    let mut last_end = None;

    let is_finished = loop {
        match reader.read() {
            Ok(Some(LogRecord::Position(partition, position, listing))) => {
                positions.push((usize::from(partition), position, listing))
            }
            Ok(Some(LogRecord::Checkpoint(checkpoint))) => {
                for (index, position, listing) in positions.drain(..) {
                    (progress.positions[index], progress.listings[index]) = (position, listing);
                }
                progress.checkpoint = checkpoint;
                last_end = Some(reader.block_end());
            }
            Ok(Some(_)) => {}
            Ok(None) => break true,
            Err(ReadError::Unfinished(_)) => break false,
            Err(error) => return Err(DirectoryError::File(log_path(directory, number), error)),
        }
    };

    let tail = Tail { start: reader.start().clone(), checksum: reader.block_end().checksum, progress };
    Ok(last_end.map(|end| (tail, (!is_finished).then_some(end))))
}

impl Directory {
    /// The scope of the logs in a directory, if it has any.
    pub fn scope_of(path: &Path) -> Result<Option<Scope>, DirectoryError> {
        match Directory::open(path) {
            Err(DirectoryError::NoLogs(_)) => Ok(None),
            opened => opened.map(|directory| Some(directory.scope)),
        }
    }
}
