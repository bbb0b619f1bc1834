//! The backend of the S3 operations, and their retries.

use super::{Algorithm, Code, Digests, Error};
use crate::auth::Action;
use crate::limits::S3_INLINE_BYTES_MAX;
use crate::limits::s3::{PART_BYTES_MIN, RETRY_MS};
use crate::message::{Failure, FailureKind};
use crate::object::ObjectBackend;
use crate::object::writer::ChunkWriter;
use crate::ops::{Backend, Retry};
use bytes::Bytes;
use std::time::Duration;

/// A [`Backend`] with the rights of one user.
pub trait S3Backend: Backend + Clone {
    type Objects: ObjectBackend;

    /// Fails unless the user may do this.
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure>;

    /// Like `authorize`, but a refusal is not counted.
    fn may(&self, action: Action<'_>) -> bool;

    /// A backend with all rights, for the keys that describe buckets and uploads.
    fn unrestricted(&self) -> Self;

    /// The backend of large objects, which checks no rights.
    fn object_layer(&self) -> Self::Objects;
}

/// The data of a write, which has yet to be read. Reading fails unless it has its length and all digests that came with it.
pub trait Payload<B: S3Backend> {
    /// For a put that is too large to be stored inline, any lower bound that shows this will do.
    fn length(&self) -> u64;

    /// Makes the digests include a checksum with this algorithm. Fails if the data comes with another one.
    fn require(&mut self, algorithm: Algorithm) -> Result<(), Error>;

    /// Only for data that is stored inline.
    fn read_all(self) -> impl Future<Output = Result<(Bytes, Digests), Error>>;

    fn write_to(self, writer: &mut ChunkWriter<B::Objects>) -> impl Future<Output = Result<Digests, Error>>;
}

/// Size thresholds in bytes, which the simulator lowers.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// A larger object is stored in chunks.
    pub inline_bytes_max: u64,
    pub part_bytes_min: u64,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes { inline_bytes_max: S3_INLINE_BYTES_MAX as u64, part_bytes_min: PART_BYTES_MIN }
    }
}

/// Repeats a read while it fails transiently. No failure of a read leaves an outcome unknown.
pub(super) async fn retry_read<T, F: Future<Output = Result<T, Failure>>>(
    backend: &impl Backend,
    read: impl Fn() -> F,
) -> Result<T, Error> {
    let result = Retry::for_up_to(Duration::from_millis(RETRY_MS)).run(backend.runtime(), read).await;
    result.map_err(|failure| match failure.kind {
        FailureKind::Unknown => Code::ServiceUnavailable.because(failure.message),
        _ => failure.into(),
    })
}

/// Repeats a write while it is refused for the moment, and so certainly has had no effect.
pub(super) async fn retry_write<T, F: Future<Output = Result<T, Failure>>>(
    backend: &impl Backend,
    write: impl Fn() -> F,
) -> Result<T, Error> {
    let mut retry = Retry::inside_peer(backend, Duration::from_millis(RETRY_MS));
    loop {
        match write().await {
            Err(failure) if failure.kind != FailureKind::Unknown => retry.after(backend.runtime(), failure).await?,
            result => return Ok(result?),
        }
    }
}
