//! Reads and writes the journal of a serial database, through requests on its keys. `src/serial/README.md` has the rules.

mod catch_up;
mod compact;
mod resolve;
mod restore;
mod salvage;

pub(crate) use catch_up::{CatchUpError, Step};
pub(crate) use compact::Compactor;
pub(crate) use resolve::Resolution;
pub(crate) use restore::{KeyRestore, RECORD_BYTES, Replaceable};

use super::{Backend, Consistency, Part, Read, Runtime, unexpected_reply};
use crate::broken::mutant;
use crate::limits::{SERIAL_FRAGMENT_BYTES, SERIAL_RETENTION_MS, SERIAL_SNAPSHOT_BYTES_MIN};
use crate::message::journal_key::JournalKey;
use crate::message::operation::Edit;
use crate::message::{
    Body, Condition, DatabaseId, Detail, Expiry, Failure, FailureKind, KeyStep, Quorum, TransactionRequest, Value,
};
use crate::serial::{self, FormatError, Head};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// The writer of a record of several entries counts as failed if it appends none for this long.
const WRITER_TIMEOUT: Duration = Duration::from_millis(500);
const WRITER_POLL: Duration = Duration::from_millis(20);

/// Sizes and times, which the simulator shrinks. Peers need not agree on them.
#[derive(Clone, Copy, Debug)]
pub struct JournalSettings {
    /// The most data in one entry or part, in bytes.
    pub fragment_bytes: usize,
    /// The least weight of the entries between two snapshots, in bytes.
    pub snapshot_bytes_min: u64,
    /// How long the entries and parts before a snapshot are kept for their readers.
    pub retention: Duration,
}

impl Default for JournalSettings {
    fn default() -> JournalSettings {
        JournalSettings {
            fragment_bytes: SERIAL_FRAGMENT_BYTES,
            snapshot_bytes_min: SERIAL_SNAPSHOT_BYTES_MIN,
            retention: Duration::from_millis(SERIAL_RETENTION_MS),
        }
    }
}

/// The journal of one database.
pub(crate) struct Journal<'a, B> {
    /// The access to the cluster, which needs rights on the whole database.
    pub backend: &'a B,
    pub database: DatabaseId,
    pub settings: JournalSettings,
    /// Gets the memory of a copy as it catches up, in bytes.
    pub loaded_bytes: Option<&'a AtomicUsize>,
}

impl<B> Clone for Journal<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B> Copy for Journal<'_, B> {}

impl<'a, B: Backend> Journal<'a, B> {
    pub(crate) fn new(backend: &'a B, database: DatabaseId) -> Journal<'a, B> {
        Journal { backend, database, settings: JournalSettings::default(), loaded_bytes: None }
    }

    /// Appends the fragments of a record, and returns the new head. `None` if another writer has moved the head, in which case the
    /// record has no effect.
    pub(crate) async fn append(&self, mut head: Head, fragments: impl IntoIterator<Item = Bytes>) -> Result<Option<Head>, Failure> {
        for fragment in fragments {
            let next = head.then(&fragment);
            if !self.backend.transact(self.append_transaction(head, next, fragment)).await?.succeeded() {
                return Ok(None);
            }
            head = next;
        }
        Ok(Some(head))
    }

    /// The transaction that moves the head from `base` to `next` with this entry.
    pub(crate) fn append_transaction(&self, base: Head, next: Head, entry: Bytes) -> TransactionRequest {
        debug_assert_eq!(next, base.then(&entry), "a head must have the hash of all entries up to it");
        let mut steps = [self.swap(JournalKey::Head, &base, &next), self.put(JournalKey::Entry(next.position), entry)];
        mutant!(JournalGuardsEntry, {
            steps[0].conditions.clear();
            steps[1].conditions.push(Condition::Absent);
        });
        transaction_of(steps)
    }

    /// Gives way to another writer whose record is unfinished at `base`, since an append would discard that record. Waits until it
    /// is finished or has stalled, and returns true if the head has moved.
    pub(crate) async fn yield_to_writer(&self, base: Head) -> Result<bool, Failure> {
        mutant!(UnfinishedRecordInterrupted, return Ok(false));
        let runtime = self.backend.runtime();
        let mut head = base;
        let mut moved_at = runtime.monotonic();

        while runtime.monotonic() < moved_at + WRITER_TIMEOUT {
            runtime.sleep(WRITER_POLL).await;
            let current: Head = self.read(JournalKey::Head).await?;
            if current == head {
                continue;
            }

            head = current;
            let entry = self.read_plain(JournalKey::Entry(head.position), Quorum::Default).await?;
            if entry.is_none_or(|entry| serial::ends_record(&entry)) {
                break;
            }
            moved_at = runtime.monotonic();
        }
        Ok(head != base)
    }

    /// False if nothing has ever been written. It is a plain read, and so needs no majority if `r` is smaller.
    pub(crate) async fn exists(&self, r: Quorum) -> Result<bool, Failure> {
        Ok(self.read_plain(JournalKey::Head, r).await?.is_some())
    }

    /// A head at or after every entry from before the call. It may never be committed, and its entries may not be readable yet.
    #[cfg(feature = "server")]
    pub(crate) async fn peek(self) -> Result<Head, Failure> {
        self.value_of(TransactionRequest { is_peek: true, ..self.read_transaction(JournalKey::Head) }).await
    }

    /// Reads the head, the catalog or the floor in a transaction, which orders it with all commits.
    async fn read<T: DeserializeOwned + Default>(&self, key: JournalKey) -> Result<T, Failure> {
        let mut read = self.read_transaction(key);
        mutant!(CatchUpPeeks, read.is_peek = matches!(key, JournalKey::Head));
        self.value_of(read).await
    }

    fn read_transaction(&self, key: JournalKey) -> TransactionRequest {
        let step = KeyStep::on(key.of(self.database), Part::Whole).returning_value();
        TransactionRequest::new([step]).with_detail(Detail::Values)
    }

    async fn value_of<T: DeserializeOwned + Default>(&self, read: TransactionRequest) -> Result<T, Failure> {
        let outcome = self.backend.transact(read).await?;
        let result = outcome.results.into_iter().next().ok_or_else(unexpected_reply)?;
        self.decode(result.previous.and_then(|previous| bytes_of(previous.value)))
    }

    /// Reads a key from `r` owners. A majority has an entry or a part once a transaction has read a head or a catalog that
    /// includes it, and it then no longer changes. A transaction would delay the commits, and would fail if a full disk kept it from
    /// repairing a replica.
    async fn read_plain(&self, key: JournalKey, r: Quorum) -> Result<Option<Bytes>, Failure> {
        let read = Read { r, consistency: Consistency::Strict, ..Read::of(key.of(self.database)) };
        Ok(read.send(self.backend).await?.into_found().and_then(|found| bytes_of(found.value)))
    }

    /// Reads the catalog or the floor without a round, which would hold up the appends. The value has been chosen, but may have been
    /// replaced, and a swap then fails.
    async fn read_for_swap<T: DeserializeOwned + Default>(&self, key: JournalKey) -> Result<T, Failure> {
        self.decode(self.read_plain(key, Quorum::Default).await?)
    }

    /// A missing key stands for the default value.
    fn decode<T: DeserializeOwned + Default>(&self, stored: Option<Bytes>) -> Result<T, Failure> {
        stored.map_or_else(|| Ok(T::default()), |bytes| serial::decode(&bytes).map_err(|error| self.unreadable(error)))
    }

    fn unreadable(&self, error: FormatError) -> Failure {
        let advice = if let FormatError::Version(_) = error {
            "upgrade henge"
        } else {
            "see `henge status`, or give up its contents with `henge restore --overwrite` or FLUSHDB"
        };
        let message = format!("the journal of serial database {} is unreadable: {error}; {advice}", self.database);
        Failure::new(FailureKind::Storage, message)
    }

    fn put(&self, key: JournalKey, value: Bytes) -> KeyStep {
        KeyStep::on(key.of(self.database), Part::Whole).then(Edit::put(Body::Bytes(value), Expiry::Never))
    }

    /// A compare-and-swap. Requires: `new` is not the default value.
    fn swap<T: Serialize + Default + PartialEq>(&self, key: JournalKey, old: &T, new: &T) -> KeyStep {
        debug_assert!(*new != T::default(), "the default value stands for a missing key, and so could never be swapped again");
        let condition = if *old == T::default() { Condition::Absent } else { Condition::Equals(serial::encode(old)) };
        self.put(key, serial::encode(new)).when(condition)
    }

    /// Returns false if a condition was false.
    async fn commit(&self, steps: impl IntoIterator<Item = KeyStep>) -> Result<bool, Failure> {
        Ok(self.backend.transact(transaction_of(steps)).await?.succeeded())
    }
}

fn transaction_of(steps: impl IntoIterator<Item = KeyStep>) -> TransactionRequest {
    TransactionRequest::new(steps).accepting_abridged().with_detail(Detail::Values)
}

fn bytes_of(value: Option<Value>) -> Option<Bytes> {
    if let Some(Value::Bytes(bytes)) = value { Some(bytes) } else { None }
}
