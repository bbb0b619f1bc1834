//! Gathers a client's data into chunks, within the memory budget.

use super::backend::PeerBackend;
use super::budget::Reservation;
use super::schedule::Direction;
use super::{Objects, Source, UPKEEP_INTERVAL};
use crate::limits::{OBJECT_CHUNK_BYTES, S3_INLINE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{Body, Failure, FailureKind, StepWrite, TransactionOutcome};
use crate::object::writer::ChunkWriter;
use crate::object::{Publication, Published, Upload};
use bytes::Bytes;
use std::pin::pin;
use tokio::time::{Instant, timeout_at};
use twox_hash::XxHash3_64;

const CHUNK_BYTES: usize = OBJECT_CHUNK_BYTES as usize;

/// The result of an upload.
#[derive(Debug)]
pub enum Stored {
    /// The whole value, which fits an ordinary one. Only its length and checksum have been checked, and nothing has been
    /// written: the frontend must store it as such, and keep the reservation until then.
    Small(Bytes, Reservation),
    /// A large object was published. Its conditions held.
    Object(Published),
    /// A condition was false, and nothing was written. The source may have unread data.
    ConditionFailed(TransactionOutcome),
}

/// Why an upload failed.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The source failed, or its length was not the declared one.
    #[error("cannot read the value: {0}; nothing was written")]
    Source(#[from] std::io::Error),
    /// The client sent almost nothing for too long, or lagged while others needed its memory.
    #[error("the upload stalled and was discarded; nothing was written")]
    Stalled,
    /// The value was refused or could not be stored.
    #[error("{0}")]
    Failed(Failure),
}

impl From<Failure> for UploadError {
    fn from(failure: Failure) -> UploadError {
        UploadError::Failed(failure)
    }
}

impl From<UploadError> for Failure {
    fn from(error: UploadError) -> Failure {
        match error {
            UploadError::Source(_) => Failure::new(FailureKind::BadRequest, error.to_string()),
            UploadError::Stalled => Failure::new(FailureKind::Unavailable, error.to_string()),
            UploadError::Failed(failure) => failure,
        }
    }
}

pub(super) async fn run(
    objects: &Objects,
    publication: Publication,
    declared_length: Option<u64>,
    source: impl Source,
) -> Result<Stored, UploadError> {
    declared_length.map(Publication::check_length).transpose()?;

    // A restored object stays one, and S3 makes the smallest.
    let is_restore = matches!(publication.step.write, Some(StepWrite::Restore(..)));
    let small_bytes_max = if is_restore { S3_INLINE_BYTES_MAX } else { Body::verbatim_bytes_max(&publication.content_type) };
    let may_be_small = declared_length.is_none_or(|length| length <= small_bytes_max as u64);
    let buffer_bytes = if may_be_small { VALUE_BYTES_MAX } else { CHUNK_BYTES };
    let reservation =
        objects.unless_interrupted(objects.budget.reserve(Direction::Upload, buffer_bytes + source.piece_bytes_max())).await?;

    let mut receiver = Receiver::new(source, declared_length, &reservation, None);
    if let Some(outcome) = objects.unless_interrupted(receiver.receive(&objects.backend, publication, may_be_small)).await? {
        return Ok(Stored::ConditionFailed(outcome));
    }

    // Publication is not interrupted, since that would leave its outcome unknown.
    let rest = Bytes::from(receiver.buffer.into_boxed_slice());
    let checksum = receiver.source.checksum();
    let Some(mut upload) = receiver.writer.upload else {
        Publication::check_checksum(checksum, XxHash3_64::oneshot(&rest))?;
        return Ok(Stored::Small(rest, reservation));
    };

    upload.write(rest).await?;
    let published = upload.finish(checksum).await?;
    Ok(if published.outcome.succeeded() { Stored::Object(published) } else { Stored::ConditionFailed(published.outcome) })
}

/// See [`Objects::receive`].
pub(super) async fn receive(
    objects: &Objects,
    writer: &mut ChunkWriter<PeerBackend>,
    length: Option<u64>,
    source: impl Source,
) -> Result<(), UploadError> {
    let receive = async {
        objects.backend.check_admission().await?;
        let reservation = objects.budget.reserve(Direction::Upload, CHUNK_BYTES + source.piece_bytes_max()).await?;
        let mut receiver = Receiver::new(source, length, &reservation, Some(&mut *writer));
        receiver.stream().await?;
        let rest = receiver.buffer;
        writer.write(rest.into_boxed_slice().into()).await?;
        Ok(writer.drain().await?)
    };
    objects.unless_interrupted(receive).await
}

/// The client's side of an upload. `W` holds the writer of its chunks.
struct Receiver<'a, S, W> {
    source: S,
    declared_length: Option<u64>,
    /// Bytes read from the source.
    length: u64,
    /// Data that has been read and is not yet in `buffer`.
    piece: Bytes,
    buffer: Vec<u8>,
    writer: Writer<'a, W>,
}

impl<S: Source> Receiver<'_, S, Upload<PeerBackend>> {
    /// Reads all data and leaves its last part in the buffer, unless a condition is false.
    async fn receive(
        &mut self,
        backend: &PeerBackend,
        publication: Publication,
        may_be_small: bool,
    ) -> Result<Option<TransactionOutcome>, UploadError> {
        let has_more = !may_be_small || self.fill(VALUE_BYTES_MAX).await?;
        if !has_more && self.buffer.len() <= Body::verbatim_bytes_max(&publication.content_type) {
            return Ok(None);
        }

        backend.check_admission().await?;
        match Upload::begin(backend.clone(), publication).await? {
            Ok(upload) => self.writer.upload = Some(upload),
            Err(outcome) => return Ok(Some(outcome)),
        }

        if may_be_small {
            self.flush().await?;
            self.writer.reservation.release(VALUE_BYTES_MAX - CHUNK_BYTES);
        }
        if has_more {
            self.stream().await?;
        }
        Ok(None)
    }
}

impl<'a, S: Source, W: AsMut<ChunkWriter<PeerBackend>>> Receiver<'a, S, W> {
    fn new(source: S, declared_length: Option<u64>, reservation: &'a Reservation, upload: Option<W>) -> Self {
        let writer = Writer { reservation, upload, upkeep_at: Instant::now() + UPKEEP_INTERVAL };
        Receiver { source, declared_length, length: 0, piece: Bytes::new(), buffer: Vec::new(), writer }
    }

    /// Reads and sends the remaining data, and leaves its last part in the buffer.
    async fn stream(&mut self) -> Result<(), UploadError> {
        while self.fill(CHUNK_BYTES).await? {
            self.flush().await?;
        }
        Ok(())
    }

    /// Sends the whole chunks in the buffer.
    async fn flush(&mut self) -> Result<(), Failure> {
        let rest = self.buffer.split_off(self.buffer.len() / CHUNK_BYTES * CHUNK_BYTES);
        self.writer.write(std::mem::replace(&mut self.buffer, rest)).await
    }

    /// Fills the buffer up to `bytes_max`. Returns whether more data follows.
    async fn fill(&mut self, bytes_max: usize) -> Result<bool, UploadError> {
        self.buffer.reserve_exact(bytes_max - self.buffer.len());
        loop {
            let length = (self.buffer.len() + self.piece.len()).min(bytes_max);
            self.buffer.extend_from_slice(&self.piece.split_to(length - self.buffer.len()));
            if !self.piece.is_empty() {
                return Ok(true);
            }

            // Even an empty slice may keep its allocation alive.
            self.piece = Bytes::new();
            match self.read().await? {
                Some(piece) if piece.is_empty() => self.writer.reservation.keep_alive(),
                Some(piece) => self.piece = piece,
                None => return Ok(false),
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>, UploadError> {
        let reservation = self.writer.reservation;
        let mut next = pin!(self.source.next());
        let piece = loop {
            if let Some(piece) = self.writer.until_upkeep(reservation.wait_for_client(&mut next)).await? {
                break piece.ok_or(UploadError::Stalled)??;
            }
        };

        let bytes = piece.as_ref().map_or(0, Bytes::len);
        reservation.record_progress(bytes);
        self.length += bytes as u64;

        match self.declared_length {
            Some(declared) if self.length > declared || (piece.is_none() && self.length < declared) => {
                let message = format!("got {} bytes instead of the declared {declared}", self.length);
                Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message).into())
            }
            _ => Ok(piece),
        }
    }
}

/// The cluster's side of an upload.
struct Writer<'a, W> {
    reservation: &'a Reservation,
    /// Absent until the value is known to be large.
    upload: Option<W>,
    upkeep_at: Instant,
}

impl<W: AsMut<ChunkWriter<PeerBackend>>> Writer<'_, W> {
    /// Sends whole chunks, and waits until they are stored or the window covers them.
    async fn write(&mut self, chunks: Vec<u8>) -> Result<(), Failure> {
        let Some(upload) = self.upload.as_mut().map(W::as_mut) else { return Ok(()) };
        if chunks.is_empty() {
            return Ok(());
        }

        upload.write(chunks.into()).await?;
        upload.shrink_window_to(self.reservation.open_window()).await?;
        // Lets the peer start on the chunk, and serve other requests, before a fast client fills the window.
        tokio::task::yield_now().await;
        self.upkeep_at = Instant::now() + UPKEEP_INTERVAL;
        Ok(())
    }

    /// Runs `wait` until upkeep is due. Upkeep closes the window and renews the lease.
    async fn until_upkeep<T>(&mut self, wait: impl Future<Output = T>) -> Result<Option<T>, Failure> {
        if Instant::now() >= self.upkeep_at {
            if let Some(upload) = self.upload.as_mut().map(W::as_mut) {
                upload.drain().await?;
                self.reservation.close_window();
                upload.write(Bytes::new()).await?;
            }
            self.upkeep_at = Instant::now() + UPKEEP_INTERVAL;
        }
        Ok(timeout_at(self.upkeep_at, wait).await.ok())
    }
}
