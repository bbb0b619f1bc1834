//! One file of a continuous backup. `spec/backup-format.md` has the format.
//!
//! A *part* is one partition of the store, or else the serial databases with the function libraries, which count as the last part.
//! Each part is *listed* whole, and then has only its changes logged. A *base* lists all parts anew.

use super::ReadError;
use super::block::{BLOCK_BYTES, BlockEnd, BlockReader, BlockWriter, FileKind};
use super::stream::Stream;
use crate::base::msgpack;
use crate::limits::{KEY_BYTES_MAX, PARTITIONS_MAX};
use crate::message::{DatabaseId, is_internal_key};
use crate::ring::ClusterId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};

/// The keys that a continuous backup or a mirror follows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Scope {
    /// Their cluster.
    pub cluster: ClusterId,
    /// The number of its partitions.
    pub partitions: u16,
    /// The prefix of the keys. `None` for all databases.
    pub prefix: Option<Bytes>,
}

/// The first record of a log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogStart {
    /// The same in all logs of a directory.
    pub scope: Scope,
    /// The logs of a directory have consecutive numbers.
    pub number: u64,
    /// The last checksum of the log before it.
    pub previous_checksum: u64,
    /// When it began, in Unix milliseconds.
    pub time_ms: u64,
    /// The number of the log in which the newest base began.
    pub base: u64,
    /// True if that base was complete before this log.
    pub is_after_base: bool,
}

/// A time that can be restored, once all parts have been listed. Both are in Unix milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The closed parts have every write that was acknowledged before this time.
    pub as_of_ms: u64,
    /// They have none that began after this time.
    pub time_ms: u64,
}

/// The place from which a follower continues a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// The cursor of the change feed. Empty if the partition must be listed.
    pub cursor: Bytes,
    /// The keys that the cursor has passed, but that may not have reached their destination.
    pub unsettled: Vec<Bytes>,
}

/// How far the newest base has got in one part.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Listing {
    /// Its listing has yet to begin.
    #[default]
    Due,
    /// It has not closed since its listing began.
    Begun,
    /// The base has it.
    Done,
}

/// A record after the first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LogRecord {
    /// A listing of this part begins. Once it has closed, the part has no earlier keys.
    Listing(u16),
    /// This part has whole transactions here, and the directory has their large objects.
    Closed(u16),
    /// A key and its encoded snapshot, which has no large object.
    Key(Bytes, Bytes),
    /// The same with large objects, which are in files of their own.
    Objects(Bytes, Bytes),
    /// A key that no longer exists.
    Gone(Bytes),
    /// The next part of the snapshot of the serial database with this number.
    SerialPart(u8, Bytes),
    /// The entries of one record of that database's journal.
    SerialRecord(u8, Vec<Bytes>),
    /// The sources of all function libraries.
    Libraries(Vec<Bytes>),
    /// The snapshot of the S3 bucket of the prefix, if it exists.
    Bucket(Option<Bytes>),
    /// A follower's progress in a partition, as of the next checkpoint.
    Position(u16, Position, Listing),
    /// It ends its block. The records after the last checkpoint do not count.
    Checkpoint(Checkpoint),
}

/// Writes a log.
pub struct LogWriter<W> {
    blocks: BlockWriter<W>,
    buffer: Vec<u8>,
}

/// Reads and validates the records of an untrusted log.
pub struct LogReader<R> {
    stream: Stream<R>,
    start: LogStart,
}

/// The type of every record in the framing that logs share with backups.
const TAG: u8 = 0;

impl Scope {
    /// The number of the serial databases' part.
    pub fn serial_part(&self) -> u16 {
        self.partitions
    }

    fn is_valid(&self) -> bool {
        let has_valid_prefix = self.prefix.as_ref().is_none_or(|prefix| prefix.len() <= KEY_BYTES_MAX);
        self.partitions.is_power_of_two() && self.partitions <= PARTITIONS_MAX && has_valid_prefix
    }

    fn covers(&self, key: &[u8]) -> bool {
        let has_prefix = self.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix));
        (1..=KEY_BYTES_MAX).contains(&key.len()) && !is_internal_key(key) && has_prefix
    }
}

impl Checkpoint {
    /// True if it lacks at most a minute of the writes before a time.
    pub fn stands_for(self, time_ms: u64) -> bool {
        time_ms <= self.as_of_ms.saturating_add(60_000)
    }

    /// False if the follower was far behind.
    pub fn is_current(self) -> bool {
        self.stands_for(self.time_ms)
    }
}

impl LogRecord {
    /// The key of the store that it changes.
    pub fn key(&self) -> Option<&Bytes> {
        if let LogRecord::Key(key, _) | LogRecord::Objects(key, _) | LogRecord::Gone(key) = self { Some(key) } else { None }
    }

    fn fits(&self, scope: &Scope) -> bool {
        match self {
            LogRecord::Listing(part) | LogRecord::Closed(part) => *part <= scope.serial_part(),
            LogRecord::Key(key, _) | LogRecord::Objects(key, _) | LogRecord::Gone(key) => scope.covers(key),
            LogRecord::SerialPart(number, _) | LogRecord::SerialRecord(number, _) => DatabaseId::new((*number).into()).is_some(),
            LogRecord::Position(partition, ..) => *partition < scope.partitions,
            LogRecord::Libraries(_) | LogRecord::Bucket(_) | LogRecord::Checkpoint(_) => true,
        }
    }
}

impl<W: Write> LogWriter<W> {
    /// Writes the first record, in a block of its own.
    ///
    /// # Errors
    /// Here and below, those of the output.
    pub fn new(output: W, start: &LogStart) -> io::Result<LogWriter<W>> {
        let mut writer = LogWriter { blocks: BlockWriter::of_kind(output, FileKind::LOG)?, buffer: Vec::new() };
        writer.encode(start);
        writer.flush()?;
        Ok(writer)
    }

    /// Adds a record. It has reached the output once a checkpoint has been added.
    pub fn push(&mut self, record: &LogRecord) -> io::Result<()> {
        self.encode(record);
        let is_due = matches!(record, LogRecord::Checkpoint(_)) || self.buffer.len() >= BLOCK_BYTES;
        if is_due { self.flush() } else { Ok(()) }
    }

    /// Marks the log as finished, and returns its last checksum. Requires: the last record was a checkpoint.
    pub fn finish(&mut self) -> io::Result<u64> {
        self.blocks.write_end()?;
        Ok(self.blocks.end().checksum)
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.blocks.end().offset
    }

    fn encode(&mut self, record: &impl Serialize) {
        let body = msgpack::encode(record);
        self.buffer.push(TAG);
        self.buffer.extend((body.len() as u32).to_le_bytes());
        self.buffer.extend(body);
    }

    fn flush(&mut self) -> io::Result<()> {
        self.blocks.write(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

impl<R: Read> LogReader<R> {
    /// Reads the first record.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn open(input: R) -> Result<LogReader<R>, ReadError> {
        let mut stream = Stream::new(BlockReader::open(input, FileKind::LOG)?);
        let (tag, body) = stream.record()?;
        match msgpack::decode::<LogStart>(&body) {
            Ok(start) if tag == TAG && start.scope.is_valid() && start.base <= start.number => Ok(LogReader { stream, start }),
            _ => Err(stream.blocks.damaged("its first record is invalid")),
        }
    }

    /// The first record.
    pub fn start(&self) -> &LogStart {
        &self.start
    }

    /// The next record, or `None` at the end of a finished log. Do not call it after that, or after an error.
    ///
    /// # Errors
    /// If the log is unfinished or damaged here. All earlier records are intact.
    pub fn read(&mut self) -> Result<Option<LogRecord>, ReadError> {
        if self.stream.is_at_end()? {
            return Ok(None);
        }

        let (tag, body) = self.stream.record()?;
        match msgpack::decode::<LogRecord>(&body) {
            Ok(LogRecord::Checkpoint(_)) if !self.stream.is_at_end_of_block() => Err(self.damaged("a checkpoint is out of place")),
            Ok(record) if tag == TAG && record.fits(&self.start.scope) => Ok(Some(record)),
            _ => Err(self.damaged("a record is invalid")),
        }
    }

    /// An error in the block of the last record.
    pub(crate) fn damaged(&self, reason: impl Into<String>) -> ReadError {
        self.stream.blocks.damaged(reason)
    }

    /// The end of the last block that has been read.
    pub(crate) fn block_end(&self) -> BlockEnd {
        self.stream.blocks.end()
    }
}
