//! Tells each change of some keys, and when it was made.
//!
//! A checkpoint shows only that a change was made since the one before it. A new value has a timestamp, which is exact. A delete or
//! a new TTL has none.

use super::scan::{Place, Scan};
use super::{Directory, DirectoryError};
use crate::backup::log::{Checkpoint, LogRecord};
use crate::message::KeySnapshot;
use crate::serial::RecordReader;
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;

/// A timestamp that precedes the last checkpoint by more than this is that of an earlier write, as after a restore.
const WRITE_MS_MAX: u64 = 5_000;

/// One change. Its time is within `times_ms`, which has one millisecond if it is exact.
#[allow(clippy::large_enum_variant, reason = "most are changes of keys")]
pub(in crate::cli) enum Change {
    /// A key of the store has other contents, or with `None` is gone.
    Key { key: Bytes, state: Option<(Place, KeySnapshot)>, times_ms: Range<u64> },
    /// The records of one change of the last part.
    Serial { records: Vec<LogRecord>, times_ms: Range<u64> },
}

/// The changes from a base on, in their order.
pub(in crate::cli) struct Changes<'a, F> {
    directory: &'a Directory,
    scan: Scan<'a>,
    is_selected: F,
    /// The selected keys that exist, by part.
    keys: Vec<HashMap<Bytes, KeyState>>,
    /// The start of each part's listing, until that closes.
    listings: Vec<Option<Place>>,
    /// True for each part that has closed a listing. The values of the first may have any age.
    is_listed: Vec<bool>,
    /// The changes since the last checkpoint. Their times have no end yet.
    undated: Vec<Change>,
    dated: VecDeque<Change>,
    checkpoint: Checkpoint,
    last: Option<Place>,
}

struct KeyState {
    digest: u128,
    written_ms: u64,
    /// That of its last record.
    place: Place,
}

impl Directory {
    /// All changes that the directory has of the selected keys, and of the last part.
    pub fn changes<F: Fn(&[u8]) -> bool>(&self, is_selected: F) -> Result<Changes<'_, F>, DirectoryError> {
        let first = self.bases().next().map(|base| base.number).ok_or_else(|| self.unrecorded(0))?;
        self.changes_between(first, None, is_selected)
    }

    pub(super) fn changes_between<F>(
        &self,
        base: u64,
        last: Option<Place>,
        is_selected: F,
    ) -> Result<Changes<'_, F>, DirectoryError> {
        Ok(Changes {
            directory: self,
            scan: self.scan(base)?,
            is_selected,
            keys: Vec::from_iter((0..self.part_count()).map(|_| HashMap::new())),
            listings: vec![None; self.part_count()],
            is_listed: vec![false; self.part_count()],
            undated: Vec::new(),
            dated: VecDeque::new(),
            checkpoint: Checkpoint::default(),
            last,
        })
    }
}

impl<F: Fn(&[u8]) -> bool> Changes<'_, F> {
    pub fn next(&mut self) -> Result<Option<Change>, DirectoryError> {
        while self.dated.is_empty() {
            let record = match self.last {
                Some(last) => self.scan.next_up_to(last)?,
                None => self.scan.next()?,
            };
            let Some(record) = record else { break };
            self.on_record(record)?;
        }
        Ok(self.dated.pop_front())
    }

    /// An error in the records of the last change.
    pub fn invalid(&self, reason: String) -> DirectoryError {
        self.scan.invalid(reason)
    }

    fn on_record(&mut self, record: LogRecord) -> Result<(), DirectoryError> {
        match record {
            _ if record.key().is_some_and(|key| !(self.is_selected)(key)) => {}
            LogRecord::Key(key, packed) | LogRecord::Objects(key, packed) => self.on_key(key, self.scan.snapshot(&packed)?),
            LogRecord::Gone(key) => {
                if self.keys[self.directory.part_of(&key)].remove(&key).is_some() {
                    self.undated.push(Change::Key { key, state: None, times_ms: self.times_of(None) });
                }
            }
            LogRecord::Listing(part) => self.listings[usize::from(part)] = Some(self.scan.place),
            LogRecord::Closed(part) => self.on_closed(part.into()),
            LogRecord::Checkpoint(checkpoint) => self.on_checkpoint(checkpoint),
            LogRecord::Position(..) => {}
            // A snapshot is one change.
            LogRecord::SerialPart(..)
                if let Some(Change::Serial { records, .. }) = self.undated.last_mut()
                    && matches!(records.last(), Some(LogRecord::SerialPart(..))) =>
            {
                records.push(record);
            }
            LogRecord::SerialPart(..) | LogRecord::SerialRecord(..) | LogRecord::Libraries(_) | LogRecord::Bucket(_) => {
                let written_ms =
                    if let LogRecord::SerialRecord(_, entries) = &record { RecordReader::time_of(entries) } else { None };
                let times_ms = self.times_of(written_ms);
                self.undated.push(Change::Serial { records: vec![record], times_ms });
            }
        }
        Ok(())
    }

    fn on_key(&mut self, key: Bytes, snapshot: KeySnapshot) {
        let written_ms = snapshot.live().iter().map(|version| version.time.wall_ms()).max().unwrap_or(0);
        let (place, digest) = (self.scan.place, snapshot.digest());
        let part = self.directory.part_of(&key);
        let earlier = self.keys[part].insert(key.clone(), KeyState { digest, written_ms, place });
        if earlier.as_ref().is_some_and(|earlier| earlier.digest == digest) {
            return;
        }

        let times_ms = match earlier {
            None if !self.is_listed[part] => written_ms..written_ms.saturating_add(1),
            Some(earlier) if earlier.written_ms >= written_ms => self.times_of(None),
            _ => self.times_of(Some(written_ms)),
        };
        self.undated.push(Change::Key { key, state: Some((place, snapshot)), times_ms });
    }

    /// The keys that a listing lacks are gone.
    fn on_closed(&mut self, part: usize) {
        let Some(start) = self.listings[part].take() else { return };
        self.is_listed[part] = true;
        let times_ms = self.times_of(None);
        let gone = self.keys[part].extract_if(|_, state| state.place < start);
        self.undated.extend(gone.map(|(key, _)| Change::Key { key, state: None, times_ms: times_ms.clone() }));
    }

    fn on_checkpoint(&mut self, checkpoint: Checkpoint) {
        self.checkpoint = checkpoint;
        for mut change in self.undated.drain(..) {
            let (Change::Key { times_ms, .. } | Change::Serial { times_ms, .. }) = &mut change;
            times_ms.end = times_ms.end.min(checkpoint.time_ms);
            times_ms.start = times_ms.start.min(times_ms.end.saturating_sub(1));
            self.dated.push_back(change);
        }
    }

    /// The times of a change since the last checkpoint, given its timestamp.
    fn times_of(&self, written_ms: Option<u64>) -> Range<u64> {
        match written_ms.filter(|written_ms| written_ms.saturating_add(WRITE_MS_MAX) >= self.checkpoint.as_of_ms) {
            Some(written_ms) => written_ms..written_ms.saturating_add(1),
            None => self.checkpoint.as_of_ms..u64::MAX,
        }
    }
}
