//! Writes an object: its record, then its chunks, and then, in one transaction, the manifest and the record again.

use super::ObjectBackend;
use super::backend::{get_in_session, retries, striping_for, unpublished};
use super::record::{Lease, Record};
use super::writer::{ChunkWriter, lease_ended};
use crate::broken::mutant;
use crate::limits::{KEY_BYTES_MAX, OBJECT_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use crate::message::operation::Edit;
use crate::message::{
    Body, Condition, Expiry, Failure, FailureKind, KeyResult, KeySnapshot, KeyStep, Manifest, ObjectId, Quorum, Reply, RestoreMode,
    StepWrite, TransactionOutcome, TransactionRequest, Typed, check_unreserved,
};
use bytes::Bytes;

/// Where and how an object is stored.
#[derive(Clone, Debug)]
pub struct Publication {
    /// The key, its conditions, and whether to return its previous value. Its write is ignored unless it is a restore of one
    /// version, whose timestamp and expiry the object then gets.
    pub step: KeyStep,
    /// The content type; empty for none.
    pub content_type: String,
    /// A TTL counts from the end of the upload.
    pub expiry: Expiry,
    /// The signed context whose versions are superseded. If empty, all are.
    pub context: Bytes,
}

/// The result of an upload that reached its end.
#[derive(Clone, Debug)]
pub struct Published {
    /// The object's length and checksum.
    pub manifest: Manifest,
    /// As for a transaction of the one step. Nothing was stored if a condition was false. If the response to a successful
    /// publication was lost, the result is empty: it has no tags, receipt, token or previous value.
    pub outcome: TransactionOutcome,
}

/// An upload in progress. Dropping it aborts it, and so must any error.
pub struct Upload<B: ObjectBackend> {
    backend: B,
    publication: Publication,
    restore: Option<(KeySnapshot, RestoreMode)>,
    /// The object's manifest, which has no data until the end.
    manifest: Manifest,
    writer: ChunkWriter<B>,
    is_published: bool,
}

impl<B: ObjectBackend> Upload<B> {
    /// Starts an upload. The conditions are tested now as well as at the end; if one is already false, that is the inner error.
    ///
    /// # Errors
    /// If the publication is invalid, or a majority of the key's owners is unavailable.
    pub async fn begin(backend: B, mut publication: Publication) -> Result<Result<Upload<B>, TransactionOutcome>, Failure> {
        let restore = publication.take_restore()?;
        publication.validate(&backend).await?;
        let settings = backend.settings();
        let mut retry = retries(&backend);
        let striping = striping_for(&backend, &publication.step.key);
        let id = loop {
            // Each attempt has its own id. A delayed one could otherwise create the record again after it was collected.
            let id = ObjectId::new(&publication.step.key, backend.random());
            let open = KeyStep::new(id.record_key()).then(Record::Open.write(Expiry::After(settings.lease_ms)));
            match backend.transact(TransactionRequest::new([publication.step.clone(), open])).await {
                Ok(outcome) if outcome.succeeded() => break id,
                Ok(outcome) => return Ok(Err(outcome)),
                Err(failure) if failure.kind == FailureKind::Unknown => {
                    retry.after(backend.runtime(), failure).await.map_err(unpublished)?
                }
                Err(failure) => return Err(failure),
            }
        };
        let layout = Manifest::empty(id, settings.chunk_bytes, striping);
        let mut writer = ChunkWriter::new(backend.clone(), layout.clone(), 0, OBJECT_BYTES_MAX);
        writer.lease = Some(Lease::new(&backend, id));
        let mut manifest = Manifest { content_type: publication.content_type.clone(), ..layout };
        if let Some(original) = restore.as_ref().and_then(|(snapshot, _)| snapshot.objects().next()) {
            writer.cuts = original.extent_ranges().skip(1).map(|bytes| bytes.start).collect();
            manifest.attributes = original.attributes;
        }
        Ok(Ok(Upload { backend, publication, restore, manifest, writer, is_published: false }))
    }

    /// Sets the attributes that the manifest is stored with.
    pub(crate) fn set_attributes(&mut self, attributes: Bytes) {
        self.manifest.attributes = attributes;
    }

    /// Appends data, and waits while the window is full. It must be called, if only without data, well within each lease.
    ///
    /// # Errors
    /// If the object is too large, its lease has ended, or a chunk cannot be stored.
    pub async fn write(&mut self, data: Bytes) -> Result<(), Failure> {
        self.writer.write(data).await
    }

    /// Waits for the chunks in flight. The upload then holds less than one chunk of memory.
    ///
    /// # Errors
    /// As for [`Upload::write`].
    pub async fn drain(&mut self) -> Result<(), Failure> {
        self.writer.drain().await
    }

    /// Publishes the object, if it has the checksum that the client expects.
    ///
    /// # Errors
    /// The key is unchanged unless the kind is `Unknown`.
    pub async fn finish(mut self, checksum: Option<u64>) -> Result<Published, Failure> {
        let extents = self.writer.finish().await?;
        let expected = if let [whole] = extents[..] {
            (self.manifest.length, self.manifest.checksum) = (whole.end, whole.checksum);
            checksum
        } else {
            self.manifest.set_extents(extents);
            self.restore.as_ref().and_then(|(snapshot, _)| Some(snapshot.objects().next()?.checksum))
        };
        Publication::check_checksum(expected, self.manifest.checksum)?;
        let outcome = self.publish().await?;
        self.is_published = outcome.succeeded();
        Ok(Published { manifest: self.manifest.clone(), outcome })
    }

    /// Waits until at most this many chunks are in flight.
    ///
    /// # Errors
    /// As for [`Upload::write`].
    pub async fn shrink_window_to(&mut self, chunks: usize) -> Result<(), Failure> {
        self.writer.shrink_window_to(chunks).await
    }

    async fn publish(&mut self) -> Result<TransactionOutcome, Failure> {
        let Publication { step, expiry, context, .. } = self.publication.clone();
        let mut record = Record::Open.expect(self.manifest.id).then(Record::Published(step.key.clone()).write(Expiry::Never));
        mutant!(PublishedAfterLease, record.conditions.clear());
        let body = Body::Typed(self.manifest.to_typed());
        let put = match &self.restore {
            Some((snapshot, mode)) => StepWrite::Restore(snapshot.with_object(&self.manifest).encode(), *mode),
            None if context.is_empty() => Edit::put(body, expiry).into(),
            None => StepWrite::PutWithContext(body, expiry, context),
        };
        let transaction = TransactionRequest::new([record, step.then(put)]);
        let mut retry = retries(&self.backend);
        let mut unknown = None;
        let result = loop {
            match self.backend.transact(transaction.clone()).await {
                Ok(outcome) if outcome.results.len() == 1 => break Err(lease_ended()),
                Ok(mut outcome) => break Ok(TransactionOutcome { results: outcome.results.split_off(1), ..outcome }),
                Err(failure) => {
                    unknown = unknown.or_else(|| (failure.kind == FailureKind::Unknown).then(|| failure.clone()));
                    if let Err(failure) = retry.after(self.backend.runtime(), failure).await {
                        break Err(unpublished(failure));
                    }
                }
            }
        };
        let Some(unknown) = unknown.filter(|_| !result.as_ref().is_ok_and(TransactionOutcome::succeeded)) else { return result };
        // An earlier attempt may have succeeded, or still succeed. Only one of it and the abort can find the record open.
        let abort = self.abort();
        match self.backend.transact(abort).await {
            Ok(aborted) if aborted.succeeded() => result,
            Ok(aborted) if aborted.results[0].previous_etag.is_some() => Ok(TransactionOutcome {
                results: vec![KeyResult::default()],
                failed_condition: None,
                fencing_token: 0,
                is_abridged: false,
            }),
            _ => Err(unknown),
        }
    }

    fn abort(&self) -> TransactionRequest {
        let mut abort = Record::Open.expect(self.manifest.id).then(Edit::DELETE_KEY);
        mutant!(AbortsPublished, abort.conditions = vec![Condition::Present]);
        TransactionRequest::new([abort])
    }
}

impl<B: ObjectBackend> AsMut<ChunkWriter<B>> for Upload<B> {
    fn as_mut(&mut self) -> &mut ChunkWriter<B> {
        &mut self.writer
    }
}

/// If the abort is lost, the lease has the same effect later.
impl<B: ObjectBackend> Drop for Upload<B> {
    fn drop(&mut self) {
        if !self.is_published {
            drop(self.backend.transact(self.abort()));
        }
    }
}

impl Publication {
    /// Checks a declared length, so that an upload can be refused before its data.
    ///
    /// # Errors
    /// `TooLarge` above `limits::OBJECT_BYTES_MAX`.
    pub fn check_length(length: u64) -> Result<(), Failure> {
        let too_large = || {
            Failure::new(
                FailureKind::TooLarge,
                format!("a value must be at most {} GiB, got {length} bytes", OBJECT_BYTES_MAX >> 30),
            )
        };
        (length <= OBJECT_BYTES_MAX).then_some(()).ok_or_else(too_large)
    }

    /// Compares the checksum that a client declared, if any, with that of the data received.
    ///
    /// # Errors
    /// `BadRequest` if they differ.
    pub fn check_checksum(declared: Option<u64>, actual: u64) -> Result<(), Failure> {
        let Some(declared) = declared.filter(|declared| *declared != actual) else { return Ok(()) };
        let message = format!("the data has checksum {actual:016x} instead of {declared:016x}; nothing was written, send it again");
        Err(Failure::new(FailureKind::BadRequest, message))
    }

    /// Removes the step's write, and returns it if it is a restore.
    fn take_restore(&mut self) -> Result<Option<(KeySnapshot, RestoreMode)>, Failure> {
        let Some(StepWrite::Restore(packed, mode)) = self.step.write.take() else { return Ok(None) };
        // The upload keeps the snapshot outside its memory budget. Only attributes and extents make it large.
        let snapshot = (packed.len() <= VALUE_BYTES_MAX / 2).then(|| KeySnapshot::decode(&packed).ok()).flatten();
        let is_bounded = |snapshot: &KeySnapshot| packed.len() <= KEY_BYTES_MAX || snapshot.has_attributes();
        match snapshot.filter(|snapshot| snapshot.live().len() == 1 && is_bounded(snapshot)) {
            Some(snapshot) => Ok(Some((snapshot, mode))),
            None => Err(Failure::new(FailureKind::BadRequest, "the snapshot of an upload must hold only the object's version")),
        }
    }

    /// Rejects now what would otherwise fail after the last byte. The backend is privileged, so the key is checked here too.
    async fn validate(&self, backend: &impl ObjectBackend) -> Result<(), Failure> {
        let typed = (!self.content_type.is_empty()).then(|| Typed::new(&self.content_type, &[])).transpose();
        let body = typed.map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?.map(Body::Typed);
        check_unreserved(&self.step.key, body.as_ref())?;
        if matches!(self.expiry, Expiry::After(ttl_ms) if ttl_ms > TTL_MS_MAX) {
            return Err(Failure::new(FailureKind::BadRequest, format!("a TTL must be at most {} days", TTL_MS_MAX / 86_400_000)));
        }
        if self.context.is_empty() {
            return Ok(());
        }
        let call = backend.call(get_in_session(self.step.key.clone(), Quorum::Exactly(1), self.context.clone()));
        match call.await {
            Reply::Failed(failure) if failure.kind == FailureKind::BadContext => Err(failure),
            _ => Ok(()),
        }
    }
}
