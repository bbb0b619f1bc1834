//! Applies the memory limit to a writer that appends to the journals itself, as a restore and a load do.
//!
//! The peer that receives an entry tries its record on a clone of the database, before the entry is proposed. The sequencer cannot
//! do that, since it may be waiting for the end of this very record.

use super::room::{Admitted, Purpose, Room, Shortage};
use crate::base::btree::Size;
use crate::message::journal_key::JournalKey;
use crate::message::{Body, DatabaseId, Failure, FailureKind, TransactionRequest};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::sequencer::SerialDatabases;
use crate::ops::redis::sequencer::client::SerialClient;
use crate::serial::{self, Dataset, Head, RecordReader};
use bytes::Bytes;
use futures_util::future::join_all;
use std::sync::Arc;

/// The effects that create a value, each of which repeats its key, may take this many times its memory.
const ENCODED_SIZE_FACTOR: usize = 2;

/// A client's transaction that appends to a journal. It can be submitted only once it has been admitted.
pub(crate) struct Append {
    transaction: TransactionRequest,
    entry: ImportedEntry,
}

/// An entry that a transaction appends to a journal.
struct ImportedEntry {
    database: DatabaseId,
    position: u64,
    fragment: Bytes,
}

/// The appends of one connection.
#[derive(Default)]
pub(crate) struct Import {
    /// The database of the last record. The sizes of all others were current when its first record began.
    database: Option<DatabaseId>,
    unfinished: Option<ImportedRecord>,
}

/// A record as far as it has arrived, and the database before it.
pub(crate) struct ImportedRecord {
    dataset: Dataset,
    room: Room,
    /// The data of its entries.
    pieces: Vec<Bytes>,
    /// The position of its latest entry.
    latest_position: u64,
}

/// The result of adding an entry to its record.
pub(crate) enum Pushed {
    /// The record goes on, and fits so far.
    Unfinished(Admitted),
    /// The record must now pass [`ImportedRecord::check`].
    Whole(Box<ImportedRecord>),
}

impl Append {
    /// Gives back a transaction that appends no entry.
    pub fn of(transaction: TransactionRequest) -> Result<Append, TransactionRequest> {
        match ImportedEntry::of(&transaction) {
            Some(entry) => Ok(Append { transaction, entry }),
            None => Err(transaction),
        }
    }

    pub fn transaction(&self) -> &TransactionRequest {
        &self.transaction
    }

    pub fn into_transaction(self, _: Admitted) -> TransactionRequest {
        self.transaction
    }
}

impl ImportedEntry {
    /// `None` unless the transaction moves the head of a journal, and writes the entry there.
    fn of(transaction: &TransactionRequest) -> Option<ImportedEntry> {
        let database = transaction.keys().find_map(|key| JournalKey::database(key))?;
        let written = |key: JournalKey| {
            let key = key.of(database);
            let body = transaction.steps.iter().rfind(|step| step.key == key)?.body()?;
            if let Body::Bytes(value) = body { Some(value) } else { None }
        };

        let Head { position, .. } = serial::decode(written(JournalKey::Head)?).ok()?;
        Some(ImportedEntry { database, position, fragment: written(JournalKey::Entry(position))?.clone() })
    }
}

impl Import {
    /// Adds an entry to its record.
    pub async fn push(
        &mut self,
        databases: &Arc<SerialDatabases>,
        backend: &impl RedisBackend,
        Append { entry, .. }: &Append,
    ) -> Result<Pushed, Failure> {
        let mut record = match self.unfinished.take() {
            // The other writers may be waiting for this one, so the clone is kept even if the record begins again.
            Some(record) if self.database == Some(entry.database) => record,
            _ if serial::begins_record(&entry.fragment) => self.begin(databases, backend, entry.database).await?,
            _ => return Err(lacks_start()),
        };

        let admitted = record.extend(entry)?;
        if serial::ends_record(&entry.fragment) {
            return Ok(Pushed::Whole(Box::new(record)));
        }
        self.unfinished = Some(record);
        Ok(Pushed::Unfinished(admitted))
    }

    async fn begin(
        &mut self,
        databases: &Arc<SerialDatabases>,
        backend: &impl RedisBackend,
        database: DatabaseId,
    ) -> Result<ImportedRecord, Failure> {
        let synchronize = async |database| SerialClient::new(databases.clone()).synchronize(backend, database).await;
        if self.database != Some(database) {
            // A database that cannot be read takes no memory, and must not keep the others from being restored.
            join_all(DatabaseId::all().map(synchronize)).await;
            self.database = Some(database);
        }

        let dataset = SerialClient::new(databases.clone()).current_copy(backend, database).await?;
        Ok(ImportedRecord { dataset, room: databases.usage.room_of(database), pieces: Vec::new(), latest_position: 0 })
    }
}

impl ImportedRecord {
    /// Fails unless the database has room for the record. This takes as long as applying the record does.
    pub fn check(mut self) -> Result<Admitted, Failure> {
        let before = self.dataset.size();
        let invalid = |error| Failure::new(FailureKind::BadRequest, format!("the journal entry is invalid: {error}"));
        let outdated = |_| Failure::new(FailureKind::Unavailable, "the database has changed since the journal entry was made");

        for effect in RecordReader::new(self.pieces).map_err(invalid)? {
            self.dataset.apply_decoded(&effect.map_err(invalid)?).map_err(outdated)?;
            check_size(self.room, before, self.dataset.size())?;
        }
        check_size(self.room, before, self.dataset.size())
    }

    fn extend(&mut self, entry: &ImportedEntry) -> Result<Admitted, Failure> {
        if serial::begins_record(&entry.fragment) {
            self.pieces.clear();
        } else if entry.position == self.latest_position {
            self.pieces.pop();
        } else if entry.position != self.latest_position.wrapping_add(1) {
            return Err(lacks_start());
        }

        // Every peer keeps the entries of an unfinished record in memory. At best, the record replaces the whole database.
        let bytes = self.pieces.iter().map(Bytes::len).sum::<usize>() / ENCODED_SIZE_FACTOR;
        let admitted = check_size(self.room, self.dataset.size(), Size { memory_bytes: bytes, data_bytes: bytes })?;
        self.latest_position = entry.position;
        self.pieces.push(Bytes::copy_from_slice(entry.fragment.get(1..).unwrap_or_default()));
        Ok(admitted)
    }
}

fn check_size(room: Room, before: Size, after: Size) -> Result<Admitted, Failure> {
    if let Ok(admitted) = room.check(Purpose::StoresData, before, after) {
        return Ok(admitted);
    }

    let mebibytes = room.limit.bytes >> 20;
    let message = match room.limit.shortage {
        Shortage::SerialMemory => format!("the keys exceed the --serial-memory of {mebibytes}MiB: raise it, or delete keys"),
        other => format!("the keys exceed the {mebibytes}MiB that the serial databases may take: {}", other.remedy()),
    };

    // After `OutOfMemory` the client would ask another peer, although every peer has to hold the keys.
    Err(Failure::new(FailureKind::TooLarge, message))
}

fn lacks_start() -> Failure {
    Failure::new(FailureKind::Unavailable, "the journal entry continues a record of another connection; begin the record again")
}
