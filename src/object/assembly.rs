//! Multipart uploads: an object whose parts are written in any order, at any peers, and then joined without copying.
//!
//! The record stays *assembling* for a fixed lifetime. Every step is a transaction that requires this state, so none can follow a
//! completion or an abort. The *table* is a few internal keys beside the record. The collector deletes it afterwards, together with
//! the chunks of parts that were replaced or not used.
//!
//! | Page | Contents |
//! |---|---|
//! | 0 | The chunk size and striping, with the future object's attributes |
//! | 1 | The next free chunk index. Each attempt at a part reserves its own chunks, so that they stay immutable |
//! | 2 to 11 | A document with a field for each of up to 1,000 parts |

use super::ObjectBackend;
use super::backend::{retries, striping_for, unpublished};
use super::record::Record;
use super::writer::ChunkWriter;
use crate::base::msgpack;
use crate::broken::{mutant, unless_mutant};
use crate::limits::OBJECT_PARTS_MAX;
use crate::message::operation::{Edit, Operation};
use crate::message::{
    Body, Change, Expiry, Extent, Failure, FailureKind, KeyResult, KeyStep, Manifest, ObjectId, TransactionRequest, Typed, Value,
};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const HEADER_PAGE: u8 = 0;
const COUNTER_PAGE: u8 = 1;
const FIRST_PARTS_PAGE: u8 = 2;
/// Entering a part reads its whole page, and a page must fit a document.
const PARTS_PER_PAGE: u16 = 1_000;

/// One multipart upload. Its methods return `None` or false if it has been completed or aborted, has expired or never existed.
pub(crate) struct Assembly<B> {
    backend: B,
    id: ObjectId,
    key: Bytes,
}

/// The state of an upload. `T` is the caller's description of a part.
pub(crate) struct Table<T> {
    /// A manifest without data, with the attributes that the upload began with.
    pub layout: Manifest,
    /// By part number. Each extent ends at the length of its part.
    pub parts: BTreeMap<u16, (Extent, T)>,
}

impl<B: ObjectBackend> Assembly<B> {
    /// Starts an upload to `key`. The backend is privileged, so the caller must have checked the key and the user's rights.
    pub async fn begin(backend: B, key: Bytes, attributes: &[u8]) -> Result<Assembly<B>, Failure> {
        let settings = backend.settings();
        let sizes = msgpack::encode(&(settings.chunk_bytes, striping_for(&backend, &key)));
        let header = Typed::new("application/msgpack", &sizes).expect("the type is valid").with_attributes(attributes);
        let attempt = || async {
            // Each attempt has its own id. A delayed one could otherwise create the record again after it was collected.
            let assembly = Assembly { id: ObjectId::new(&key, backend.random()), backend: backend.clone(), key: key.clone() };
            let record = assembly.record().write(Expiry::After(settings.upload_lifetime_ms));
            let transaction = TransactionRequest::new([
                KeyStep::new(assembly.id.record_key()).then(record),
                assembly.page(HEADER_PAGE).then(Edit::put(Body::Typed(header.clone()), Expiry::Never)),
            ]);
            backend.transact(transaction).await.map(|_| assembly)
        };
        retries(&backend).run(backend.runtime(), attempt).await.map_err(unpublished)
    }

    /// The upload with this id, which is found only if it is one to `key`.
    pub fn of(backend: B, key: Bytes, id: ObjectId) -> Assembly<B> {
        Assembly { backend, id, key }
    }

    pub fn id(&self) -> ObjectId {
        self.id
    }

    pub async fn exists(&self) -> Result<bool, Failure> {
        Ok(self.run([]).await?.is_some())
    }

    /// Reserves the chunks for a part of `length` bytes. Also returns the upload's attributes.
    pub async fn begin_part(&self, length: u64) -> Result<Option<(ChunkWriter<B>, Bytes)>, Failure> {
        // The upload's chunk size may not be this peer's.
        let mut chunks = length.div_ceil(self.backend.settings().chunk_bytes.into());
        loop {
            let reserve = self.page(COUNTER_PAGE).then(Operation::AddToValue(chunks as i64));
            let Some(results) = self.run([self.page(HEADER_PAGE).returning_value(), reserve]).await? else { return Ok(None) };
            let layout = self.layout(&results[0])?;
            let needed = length.div_ceil(layout.chunk_bytes.into());
            if needed > chunks {
                chunks = needed;
                continue;
            }
            let end = results[1].number.and_then(|end| u32::try_from(end).ok());
            let first = end.and_then(|end| end.checked_sub(chunks as u32)).ok_or_else(|| {
                Failure::new(FailureKind::TooLarge, "too much data has been sent for this upload; abort it and start another")
            })?;
            let first = unless_mutant!(PartsShareChunks, first, 0);
            let attributes = layout.attributes.clone();
            return Ok(Some((ChunkWriter::new(self.backend.clone(), layout, first, length), attributes)));
        }
    }

    /// Stores the rest of a part, and enters it in the table in place of any earlier one of its number.
    pub async fn end_part(&self, number: u16, mut writer: ChunkWriter<B>, description: &impl Serialize) -> Result<bool, Failure> {
        let entry = serde_json::to_vec(&(writer.finish().await?[0], description)).expect("a part is plain data");
        // As a string, the entry is one leaf of the document whatever its shape.
        let entry = serde_json::to_vec(&String::from_utf8_lossy(&entry)).expect("a string serializes");
        let set = Edit { change: Change::Set { path: format!("part{number}"), json: entry.into() }, expiry: Expiry::Never };
        let entered = self.run([self.page_of_part(number).then(set)]).await;
        // One of the attempts may have replaced the earlier part.
        entered.map(|results| results.is_some()).map_err(|failure| {
            Failure::new(FailureKind::Unknown, format!("the part may or may not have been stored; upload it again ({failure})"))
        })
    }

    pub async fn read<T: DeserializeOwned>(&self) -> Result<Option<Table<T>>, Failure> {
        let pages = (1..=OBJECT_PARTS_MAX).step_by(PARTS_PER_PAGE.into()).map(|number| self.page_of_part(number));
        let reads = std::iter::once(self.page(HEADER_PAGE)).chain(pages).map(KeyStep::returning_value);
        let Some(results) = self.run(reads).await? else { return Ok(None) };
        let mut table = Table { layout: self.layout(&results[0])?, parts: BTreeMap::new() };
        for found in results[1..].iter().filter_map(|result| result.previous.as_ref()) {
            let Some(Value::Json(page)) = &found.value else { return Err(corrupt()) };
            for (field, entry) in serde_json::from_slice::<BTreeMap<String, String>>(page).map_err(|_| corrupt())? {
                let number = field.strip_prefix("part").and_then(|digits| digits.parse().ok()).ok_or_else(corrupt)?;
                table.parts.insert(number, serde_json::from_str(&entry).map_err(|_| corrupt())?);
            }
        }
        Ok(Some(table))
    }

    /// Ends the upload and writes `value` under its key, if the conditions of `step` on that key hold. Returns whether they
    /// did. The chunks are kept only if the value is their manifest.
    ///
    /// # Errors
    /// The upload and the key are unchanged unless the kind is `Unknown`.
    pub async fn complete(&self, step: KeyStep, value: Typed) -> Result<Option<bool>, Failure> {
        let mut record = self.expect().then(match Manifest::of(&Value::Typed(value.clone())) {
            Some(_) => Record::Published(self.key.clone()).write(Expiry::Never),
            None => Edit::DELETE_KEY,
        });
        mutant!(CompletedAfterAbort, record.conditions.clear());
        let put = step.then(Edit::put(Body::Typed(value), Expiry::Never));
        let outcome = self.backend.transact(TransactionRequest::new([record, put])).await?;
        Ok((outcome.results.len() == 2).then(|| outcome.succeeded()))
    }

    /// # Errors
    /// After `Unknown`, the upload may have been aborted.
    pub async fn abort(&self) -> Result<bool, Failure> {
        let abort = TransactionRequest::new([self.expect().then(Edit::DELETE_KEY)]);
        Ok(self.backend.transact(abort).await?.succeeded())
    }

    /// Runs steps on the table, which must be safe to repeat, and returns their results.
    async fn run(&self, steps: impl IntoIterator<Item = KeyStep>) -> Result<Option<Vec<KeyResult>>, Failure> {
        let transaction = TransactionRequest::new(std::iter::once(self.expect()).chain(steps));
        let attempt = || self.backend.transact(transaction.clone());
        let mut outcome = retries(&self.backend).run(self.backend.runtime(), attempt).await.map_err(unpublished)?;
        Ok(outcome.succeeded().then(|| outcome.results.split_off(1)))
    }

    fn record(&self) -> Record {
        Record::Assembling(self.key.clone())
    }

    fn expect(&self) -> KeyStep {
        self.record().expect(self.id)
    }

    fn page(&self, page: u8) -> KeyStep {
        KeyStep::new(self.id.table_key(page))
    }

    fn page_of_part(&self, number: u16) -> KeyStep {
        self.page(FIRST_PARTS_PAGE + ((number - 1) / PARTS_PER_PAGE) as u8)
    }

    fn layout(&self, header: &KeyResult) -> Result<Manifest, Failure> {
        let Some(Value::Typed(header)) = header.previous.as_ref().and_then(|found| found.value.as_ref()) else {
            return Err(corrupt());
        };
        let (chunk_bytes, striping) = msgpack::decode(&header.bytes()).unwrap_or_default();
        let layout = Manifest { attributes: header.attributes(), ..Manifest::empty(self.id, chunk_bytes, striping) };
        if layout.chunk_bytes > 0 && layout.stripe_chunks > 0 { Ok(layout) } else { Err(corrupt()) }
    }
}

fn corrupt() -> Failure {
    Failure::new(FailureKind::Storage, "the table of this upload's parts is damaged; abort the upload and start another")
}
