//! Reads consecutive logs as one stream of records.

use super::{Directory, DirectoryError, log_path, open_log};
use crate::backup::ReadError;
use crate::backup::log::{LogReader, LogRecord};
use crate::cli::key_filter::KeyFilter;
use crate::message::{DatabaseId, KeySnapshot};
use crate::ring::partition_of;
use crate::serial::{Dataset, Replay};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;

/// The place of a record in its directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(in crate::cli) struct Place {
    pub(super) log: u64,
    record: u64,
}

pub(super) struct Scan<'a> {
    directory: &'a Directory,
    /// `None` after the last log.
    reader: Option<LogReader<File>>,
    /// That of the record that was read last.
    pub place: Place,
}

/// The last part of a backup, as its records rebuild it.
#[derive(Clone, Default)]
pub(in crate::cli) struct SerialPart {
    pub databases: BTreeMap<DatabaseId, Replay>,
    pub libraries: Vec<Bytes>,
    pub bucket: Option<KeySnapshot>,
}

impl Directory {
    /// Starts at the first record of a log.
    pub(super) fn scan(&self, log: u64) -> Result<Scan<'_>, DirectoryError> {
        let reader = open_log(&self.path, log)?;
        if reader.start().scope != self.scope {
            return Err(DirectoryError::Foreign(log_path(&self.path, log)));
        }
        Ok(Scan { directory: self, reader: Some(reader), place: Place { log, record: 0 } })
    }

    /// The part that has a key of the store.
    pub(super) fn part_of(&self, key: &[u8]) -> usize {
        partition_of(key, self.scope.partitions).0.into()
    }

    pub(super) fn part_count(&self) -> usize {
        usize::from(self.scope.serial_part()) + 1
    }
}

impl Scan<'_> {
    /// `None` at the end of the last log, which may be torn.
    pub fn next(&mut self) -> Result<Option<LogRecord>, DirectoryError> {
        while let Some(reader) = &mut self.reader {
            let is_last = self.place.log == self.directory.last_number();
            match reader.read() {
                Ok(Some(record)) => {
                    self.place.record += 1;
                    return Ok(Some(record));
                }
                Ok(None) | Err(ReadError::Unfinished(_)) if is_last => self.reader = None,
                Ok(None) => {
                    let checksum = reader.block_end().checksum;
                    *self = self.directory.scan(self.place.log + 1)?;
                    if self.reader.as_ref().is_some_and(|next| next.start().previous_checksum != checksum) {
                        return Err(DirectoryError::Foreign(log_path(&self.directory.path, self.place.log)));
                    }
                }
                Err(error) => return Err(self.error(error)),
            }
        }
        Ok(None)
    }

    /// Like [`Scan::next`], up to a record that an earlier scan has found.
    pub fn next_up_to(&mut self, last: Place) -> Result<Option<LogRecord>, DirectoryError> {
        if self.place >= last {
            return Ok(None);
        }
        self.next()?.map(Some).ok_or_else(|| self.invalid("it has become shorter"))
    }

    /// Decodes a snapshot of the last record.
    pub fn snapshot(&self, packed: &Bytes) -> Result<KeySnapshot, DirectoryError> {
        KeySnapshot::decode(packed).map_err(|error| self.invalid(error))
    }

    /// An error in the last record.
    pub fn invalid(&self, reason: impl ToString) -> DirectoryError {
        let reason = reason.to_string();
        self.error(match &self.reader {
            Some(reader) => reader.damaged(reason),
            None => std::io::Error::other(reason).into(),
        })
    }

    fn error(&self, error: ReadError) -> DirectoryError {
        DirectoryError::File(log_path(&self.directory.path, self.place.log), error)
    }
}

impl SerialPart {
    pub fn selected_keys(&self, database: DatabaseId, filter: &KeyFilter) -> Dataset {
        self.databases.get(&database).map(|replay| filter.extract(replay.dataset.clone())).unwrap_or_default()
    }

    /// True if a selected key or library differs.
    pub(super) fn differs_from(&self, other: &SerialPart, filter: &KeyFilter) -> bool {
        let differs = |database| self.selected_keys(database, filter).keys() != other.selected_keys(database, filter).keys();
        filter.databases().any(differs) || (*filter == KeyFilter::AllDatabases && self.libraries != other.libraries)
    }

    /// Ignores the records of other parts, and those of a database whose snapshot is yet to come. The error is the reason why the
    /// record is invalid.
    pub fn apply(&mut self, record: &LogRecord) -> Result<(), String> {
        let database = |number: &u8| DatabaseId::new((*number).into()).expect("the reader has checked it");
        let (replay, fragments) = match record {
            LogRecord::SerialPart(number, part) => {
                (self.databases.entry(database(number)).or_default(), std::slice::from_ref(part))
            }
            LogRecord::SerialRecord(number, entries) if let Some(replay) = self.databases.get_mut(&database(number)) => {
                (replay, &entries[..])
            }
            LogRecord::Libraries(sources) => {
                self.libraries.clone_from(sources);
                return Ok(());
            }
            LogRecord::Bucket(packed) => {
                self.bucket = packed.as_ref().map(KeySnapshot::decode).transpose().map_err(|error| error.to_string())?;
                return Ok(());
            }
            _ => return Ok(()),
        };
        fragments.iter().try_for_each(|fragment| replay.push(fragment).map(drop).map_err(|error| error.to_string()))
    }
}
