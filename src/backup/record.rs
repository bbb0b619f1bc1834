//! The inner layer of a backup: its records, and their encoder.

use crate::message::{DatabaseId, KeySnapshot};
use crate::ring::ClusterId;
use bytes::Bytes;

pub(super) const START: u8 = 1;
pub(super) const KEY: u8 = 2;
pub(super) const DATA: u8 = 3;
pub(super) const CANCEL: u8 = 4;
pub(super) const END: u8 = 5;
pub(super) const SERIAL: u8 = 6;
pub(super) const LIBRARY: u8 = 7;
pub(super) const BUCKET: u8 = 8;

/// The source of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The cluster.
    pub cluster: ClusterId,
    /// When the backup started, in Unix milliseconds.
    pub started_ms: u64,
    /// The prefix of all its keys.
    pub prefix: Bytes,
}

/// The counts of a backup's contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Keys.
    pub keys: u64,
    /// Large objects.
    pub objects: u64,
    /// The total size of the large objects, in bytes.
    pub object_bytes: u64,
}

/// Data missing from the source directories of an offline backup. A backup with any loss is *partial*.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Losses {
    /// Partitions with less than half of their replicas, which may lack acknowledged writes.
    pub missing_partitions: u64,
    /// Keys that may lack a version, or are left out.
    pub damaged_keys: u64,
}

impl Totals {
    /// Returns the totals with one more key counted.
    pub(super) fn with(self, snapshot: &KeySnapshot) -> Totals {
        snapshot.objects().fold(Totals { keys: self.keys + 1, ..self }, |totals, object| Totals {
            objects: totals.objects + 1,
            object_bytes: totals.object_bytes.saturating_add(object.length),
            ..totals
        })
    }
}

/// Encodes records into a buffer, which its owner drains into a [`BlockWriter`](super::BlockWriter).
pub struct Encoder {
    buffer: Vec<u8>,
    totals: Totals,
    /// The totals without the last key.
    before_last: Totals,
}

impl Encoder {
    /// Starts a backup.
    pub fn new(Origin { cluster, started_ms, prefix }: &Origin) -> Encoder {
        let mut encoder = Encoder { buffer: Vec::new(), totals: Totals::default(), before_last: Totals::default() };
        encoder.push(START, &[&cluster.0.to_le_bytes(), &started_ms.to_le_bytes(), prefix]);
        encoder
    }

    /// Adds a key, given its snapshot and the encoding of that. The data of its objects must follow, in their order.
    pub fn key(&mut self, key: &[u8], snapshot: &KeySnapshot, packed: &[u8]) {
        (self.before_last, self.totals) = (self.totals, self.totals.with(snapshot));
        self.push(KEY, &[&(key.len() as u16).to_le_bytes(), key, packed]);
    }

    /// Adds the S3 bucket of the origin's prefix, or that there is none. Requires: nothing else has been added, and the snapshot
    /// has no large object.
    pub(crate) fn bucket(&mut self, snapshot: Option<&KeySnapshot>) {
        self.push(BUCKET, &[&snapshot.map(KeySnapshot::encode).unwrap_or_default()]);
    }

    /// Adds a piece of one object.
    pub fn data(&mut self, piece: &[u8]) {
        self.push(DATA, &[piece]);
    }

    /// Adds the next part of the snapshot of a serial database.
    pub(crate) fn serial_part(&mut self, database: DatabaseId, part: &[u8]) {
        self.push(SERIAL, &[&[database.index() as u8], part]);
    }

    /// Adds the source of a function library.
    pub(crate) fn library(&mut self, source: &[u8]) {
        self.push(LIBRARY, &[source]);
    }

    /// Counts the keys of a serial database whose parts have been added.
    pub(crate) fn count_serial_keys(&mut self, keys: usize) {
        self.totals.keys += keys as u64;
    }

    /// Withdraws the last key, whose data must be incomplete. It may be added again.
    pub fn cancel(&mut self) {
        self.totals = self.before_last;
        self.push(CANCEL, &[]);
    }

    /// Ends the backup.
    pub fn end(&mut self, losses: Losses) {
        let fields = [self.totals.keys, self.totals.objects, losses.missing_partitions, losses.damaged_keys];
        self.push(END, &[fields.map(u64::to_le_bytes).as_flattened()]);
    }

    /// The counts written so far.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// The encoded bytes that have not been drained yet.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    fn push(&mut self, tag: u8, fields: &[&[u8]]) {
        self.buffer.push(tag);
        self.buffer.extend((fields.iter().map(|field| field.len()).sum::<usize>() as u32).to_le_bytes());
        fields.iter().for_each(|field| self.buffer.extend_from_slice(field));
    }
}
