//! Reads and validates the records of an untrusted backup.

use super::block::{BlockReader, FORMAT_BUCKET, FORMAT_LIBRARIES, FORMAT_SERIAL, FileKind};
use super::record::{BUCKET, CANCEL, DATA, END, KEY, LIBRARY, SERIAL, START};
use super::stream::Stream;
use super::{Losses, Origin, ReadError, Totals};
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{DatabaseId, KeySnapshot, Manifest, SnapshotError, Verifier, is_internal_key};
use crate::ring::ClusterId;
use crate::serial::{Dataset, FormatError, Replay};
use bytes::{Buf, Bytes};
use std::collections::{BTreeMap, VecDeque};
use std::io::Read;

/// A record after the first. Each has its own allocation.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all are the large one")]
pub enum Record {
    /// A key. The data of its objects follows, in their order.
    Key {
        /// The key.
        key: Bytes,
        /// The key's versions, whose values are not validated.
        snapshot: KeySnapshot,
        /// The encoding of `snapshot`.
        packed: Bytes,
    },
    /// A piece of one object. The last is returned only if the object has its checksum.
    Data(Bytes),
    /// The last key is withdrawn.
    Cancel,
    /// The backup is finished and intact.
    End(Totals, Losses),
}

/// The S3 bucket of a backup's prefix. It is not one of the backup's keys, and has no large object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Bucket {
    pub key: Bytes,
    pub snapshot: KeySnapshot,
}

/// Reads a backup in one pass.
pub struct Reader<R> {
    stream: Stream<R>,
    origin: Origin,
    bucket: Option<Bucket>,
    totals: Totals,
    /// The totals without the last key.
    before_last: Totals,
    /// The last key's objects that lack data, and the progress of the first.
    pending: VecDeque<Manifest>,
    verifier: Verifier,
    serial: BTreeMap<DatabaseId, Replay>,
    libraries: Vec<Bytes>,
    library_bytes: usize,
}

/// Why a record of an intact block is invalid.
#[derive(Debug, thiserror::Error)]
enum BadRecord {
    #[error("a record of type {0} is out of place")]
    OutOfPlace(u8),
    #[error("a key is invalid")]
    Key,
    #[error("key \"{}\": {error}", key.escape_ascii())]
    Snapshot { key: Bytes, error: SnapshotError },
    #[error("a large object has the wrong length")]
    ObjectLength,
    #[error("a large object does not match its checksum")]
    ObjectChecksum,
    #[error("a serial database is invalid: {0}")]
    Serial(#[from] FormatError),
    #[error("a function library is empty, or they are too large")]
    Library,
    #[error("its last record is invalid")]
    End,
    #[error("it should have {keys} keys and {objects} large objects")]
    Totals { keys: u64, objects: u64 },
}

impl<R: Read> Reader<R> {
    /// Reads the start of a backup.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn open(input: R) -> Result<Reader<R>, ReadError> {
        let mut stream = Stream::new(BlockReader::open(input, FileKind::BACKUP)?);
        let (tag, mut body) = stream.record()?;
        let (START, Ok(cluster), Ok(started_ms), ..=KEY_BYTES_MAX) =
            (tag, body.try_get_u128_le(), body.try_get_u64_le(), body.len())
        else {
            return Err(stream.blocks.damaged("its first record is invalid"));
        };
        let origin = Origin { cluster: ClusterId(cluster), started_ms, prefix: body };

        let mut bucket = None;
        if stream.blocks.format >= FORMAT_BUCKET {
            let (tag, body) = stream.record()?;
            if !(tag == BUCKET && body.is_empty() && stream.blocks.format > FORMAT_BUCKET) {
                bucket = Some(decode_bucket(&origin, tag, &body).ok_or_else(|| stream.blocks.damaged("its S3 bucket is invalid"))?);
            }
        }

        let totals = Totals::default();
        Ok(Reader {
            stream,
            origin,
            bucket,
            totals,
            before_last: totals,
            pending: VecDeque::new(),
            verifier: Verifier::starting_at(0),
            serial: BTreeMap::new(),
            libraries: Vec::new(),
            library_bytes: 0,
        })
    }

    /// The backup's source.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(crate) fn bucket(&self) -> Option<&Bucket> {
        self.bucket.as_ref()
    }

    /// The backup's format version.
    pub(crate) fn format(&self) -> u32 {
        self.stream.blocks.format
    }

    /// The next record. Do not call it after [`Record::End`] or an error.
    ///
    /// # Errors
    /// If the backup is unfinished or damaged here. All earlier records are intact.
    pub fn read(&mut self) -> Result<Record, ReadError> {
        let (mut tag, mut body) = self.stream.record()?;
        while self.pending.is_empty() {
            let collected = match tag {
                SERIAL if self.format() >= FORMAT_SERIAL => self.serial_part(body),
                LIBRARY if self.format() >= FORMAT_LIBRARIES => self.library(body),
                _ => break,
            };
            collected.map_err(|bad| self.damaged(bad.to_string()))?;
            (tag, body) = self.stream.record()?;
        }

        let record = match (tag, self.pending.is_empty()) {
            (KEY, true) => self.key(body),
            (DATA, false) => self.data(body),
            (CANCEL, false) if body.is_empty() => {
                (self.totals, self.pending, self.verifier) = (self.before_last, VecDeque::new(), Verifier::starting_at(0));
                Ok(Record::Cancel)
            }
            (END, true) if self.stream.is_at_end()? => self.end(&body),
            _ => Err(BadRecord::OutOfPlace(tag)),
        };
        record.map_err(|bad| self.damaged(bad.to_string()))
    }

    /// The serial databases, which [`Reader::read`] collects. Requires: it has returned [`Record::End`].
    pub(crate) fn serial_databases(&self) -> impl Iterator<Item = (DatabaseId, &Dataset)> {
        self.serial.iter().map(|(database, replay)| (*database, &replay.dataset))
    }

    /// The sources of the function libraries, which are not validated. Requires: [`Reader::read`] has returned [`Record::End`].
    pub(crate) fn libraries(&self) -> &[Bytes] {
        &self.libraries
    }

    /// A second reader that continues from here. `open_at` gives it the same backup from a byte offset on.
    ///
    /// Requires: the last record was a key.
    pub(crate) fn fork<S>(&self, open_at: impl FnOnce(u64) -> S) -> Reader<S> {
        Reader {
            stream: self.stream.fork(open_at),
            origin: self.origin.clone(),
            bucket: self.bucket.clone(),
            totals: self.totals,
            before_last: self.before_last,
            pending: self.pending.clone(),
            verifier: Verifier::starting_at(0),
            serial: self.serial.clone(),
            libraries: self.libraries.clone(),
            library_bytes: self.library_bytes,
        }
    }

    /// An error in the block of the last record.
    pub fn damaged(&self, reason: String) -> ReadError {
        self.stream.blocks.damaged(reason)
    }

    fn key(&mut self, mut packed: Bytes) -> Result<Record, BadRecord> {
        let length = packed.try_get_u16_le().map_or(0, usize::from);
        let key = packed.split_to(length.min(packed.len()));
        if !(1..=KEY_BYTES_MAX).contains(&length) || is_internal_key(&key) || !key.starts_with(&self.origin.prefix) {
            return Err(BadRecord::Key);
        }
        let snapshot = KeySnapshot::decode(&packed).map_err(|error| BadRecord::Snapshot { key: key.clone(), error })?;
        self.pending.extend(snapshot.objects());
        (self.before_last, self.totals) = (self.totals, self.totals.with(&snapshot));
        Ok(Record::Key { key, snapshot, packed })
    }

    fn data(&mut self, piece: Bytes) -> Result<Record, BadRecord> {
        let object = &self.pending[0];
        if !(1..=object.length - self.verifier.offset()).contains(&(piece.len() as u64)) {
            return Err(BadRecord::ObjectLength);
        }
        if !self.verifier.accepts(object, &piece) {
            return Err(BadRecord::ObjectChecksum);
        }
        if self.pending.pop_front_if(|object| object.length == self.verifier.offset()).is_some() {
            self.verifier = Verifier::starting_at(0);
        }
        Ok(Record::Data(piece))
    }

    fn serial_part(&mut self, mut part: Bytes) -> Result<(), BadRecord> {
        let database = part.try_get_u8().ok().and_then(|number| DatabaseId::new(number.into())).ok_or(BadRecord::Key)?;
        self.serial.entry(database).or_default().push(&part)?;
        Ok(())
    }

    fn library(&mut self, source: Bytes) -> Result<(), BadRecord> {
        self.library_bytes += source.len();
        if source.is_empty() || self.library_bytes > VALUE_BYTES_MAX {
            return Err(BadRecord::Library);
        }
        self.libraries.push(source);
        Ok(())
    }

    fn end(&mut self, body: &[u8]) -> Result<Record, BadRecord> {
        for replay in self.serial.values() {
            self.totals.keys += replay.clone().finish()?.keys().len() as u64;
        }

        let (&[keys, objects, missing_partitions, damaged_keys], []) = body.as_chunks() else {
            return Err(BadRecord::End);
        };
        let [keys, objects, missing_partitions, damaged_keys] =
            [keys, objects, missing_partitions, damaged_keys].map(u64::from_le_bytes);
        if (keys, objects) != (self.totals.keys, self.totals.objects) {
            return Err(BadRecord::Totals { keys, objects });
        }
        Ok(Record::End(self.totals, Losses { missing_partitions, damaged_keys }))
    }
}

fn decode_bucket(origin: &Origin, tag: u8, packed: &Bytes) -> Option<Bucket> {
    let key = bucket_of_prefix(&origin.prefix)?;
    let snapshot = KeySnapshot::decode(packed).ok()?;
    let is_valid = tag == BUCKET && snapshot.objects().next().is_none();
    is_valid.then_some(Bucket { key, snapshot })
}
