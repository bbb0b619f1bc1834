//! Writes and deletes of one object.
//!
//! The core cannot compare an ETag. `If-Match` therefore reads the object, and commits on the version that it read.

use super::backend::retry_write;
use super::read::no_such_key;
use super::{Attributes, Bucket, Code, Error, Metadata, Object, Payload, S3Backend};
use crate::auth::Action;
use crate::broken::mutant;
use crate::limits::s3::PUT_BYTES_MAX;
use crate::message::operation::Edit;
use crate::message::{Body, Condition, ETag, Expiry, KeyStep, TransactionRequest};
use crate::object::{ObjectBackend, Publication, Upload};
use crate::ops::{Consistency, Runtime};
use bytes::Bytes;

/// A further attempt is needed only if another write has left the ETag unchanged.
const COMMIT_ATTEMPTS: usize = 5;

/// The condition of a write.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Expected {
    #[default]
    Anything,
    /// `If-None-Match: *`
    Absent,
    /// The value of `If-Match`.
    Matching(String),
    /// The version that the caller has read. Any other is a conflict.
    Version(ETag),
}

impl Expected {
    /// Tests the condition on an object that exists.
    pub(super) fn check(&self, object: &Object) -> Result<(), Error> {
        let etag = object.attributes.etag;
        match self {
            Expected::Absent => Err(exists()),
            Expected::Matching(tags) if !etag.is_in(tags) => {
                Err(Code::PreconditionFailed.because(format!("If-Match: the ETag is {etag}")))
            }
            Expected::Version(version) if *version != object.version => Err(conflict()),
            _ => Ok(()),
        }
    }
}

impl<B: S3Backend> Bucket<B> {
    /// Stores an object. A false condition fails before the data of a chunked one is read, if it can.
    pub async fn put(
        &self,
        name: &[u8],
        metadata: Metadata,
        expected: &Expected,
        data: impl Payload<B>,
    ) -> Result<Attributes, Error> {
        let key = self.writable_key(name)?;
        let write_id = self.backend.object_layer().random();
        check_length(data.length())?;

        let written = if data.length() <= self.sizes().inline_bytes_max {
            let (bytes, digests) = data.read_all().await?;
            let attributes = Attributes::new(write_id, self.backend.runtime().wall_ms(), metadata, digests);
            let put = Edit::put(Body::Typed(attributes.with_data(&bytes)), Expiry::Never);
            self.commit(&key, expected, async |guard| self.transact(guard.then(put.clone())).await).await.map(|()| attributes)
        } else {
            Box::pin(self.upload(&key, write_id, metadata, expected, data)).await
        };

        self.settle(&key, write_id, written).await
    }

    /// Deletes an object. Without a condition, it need not exist.
    pub async fn delete_object(&self, name: &[u8], expected: &Expected) -> Result<(), Error> {
        let key = self.existing_key(name)?;
        self.backend.authorize(Action::Write(&key))?;
        self.commit(&key, expected, async |guard| self.transact(guard.then(Edit::DELETE_KEY)).await).await
    }

    /// Runs `write` with a step that tests the condition, until the test passes. `write` returns whether it passed.
    pub(super) async fn commit(
        &self,
        key: &Bytes,
        expected: &Expected,
        write: impl AsyncFn(KeyStep) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        for _ in 0..COMMIT_ATTEMPTS {
            if write(self.guard(key, expected).await?).await? {
                return Ok(());
            }
            match expected {
                Expected::Absent => return Err(exists()),
                Expected::Version(_) => break,
                Expected::Anything | Expected::Matching(_) => {}
            }
        }
        Err(conflict())
    }

    /// Ends a write: resolves an unknown outcome if it can, and makes sure that the bucket still exists.
    pub(super) async fn settle(
        &self,
        key: &Bytes,
        write_id: u128,
        written: Result<Attributes, Error>,
    ) -> Result<Attributes, Error> {
        let attributes = match written {
            // If the key does not show the write, it may have been replaced already, or may still be on its way.
            Err(error) if error.code == Code::InternalError => {
                self.written_by(key, write_id).await.ok().flatten().ok_or(error)?.attributes
            }
            written => written?,
        };

        // Check the bucket after the commit: a deletion could run between an earlier check and the write.
        let Err(error) = self.confirm().await else { return Ok(attributes) };
        if error.code == Code::NoSuchBucket && self.undo(key, write_id).await.is_ok() {
            return Err(error);
        }
        Err(Code::InternalError.because(format!("the object was written, but its bucket may not exist: {}", error.message)))
    }

    /// The object, if it is the result of this write.
    pub(super) async fn written_by(&self, key: &Bytes, write_id: u128) -> Result<Option<Object>, Error> {
        let object = Box::pin(self.read_undated(key, Consistency::Linearizable)).await?;
        Ok(object.filter(|object| !object.is_foreign && object.attributes.write_id == write_id))
    }

    async fn undo(&self, key: &Bytes, write_id: u128) -> Result<(), Error> {
        let Some(object) = self.written_by(key, write_id).await? else { return Ok(()) };
        let unchanged = KeyStep::new(key.clone()).when(Condition::Matches(vec![object.version]));
        self.transact(unchanged.then(Edit::DELETE_KEY)).await.map(drop)
    }

    async fn upload(
        &self,
        key: &Bytes,
        write_id: u128,
        metadata: Metadata,
        expected: &Expected,
        data: impl Payload<B>,
    ) -> Result<Attributes, Error> {
        let step = self.guard(key, expected).await?;
        let content_type = metadata.headers.content_type().to_string();
        let publication = Publication { step, content_type, expiry: Expiry::Never, context: Bytes::new() };

        if let Ok(mut upload) =
            retry_write(&self.backend, || Upload::begin(self.backend.object_layer(), publication.clone())).await?
        {
            let digests = data.write_to(upload.as_mut()).await?;
            let attributes = Attributes::new(write_id, self.backend.runtime().wall_ms(), metadata, digests);
            upload.set_attributes(attributes.encode());
            if upload.finish(None).await?.outcome.succeeded() {
                return Ok(attributes);
            }
        }

        if *expected == Expected::Absent {
            return Err(exists());
        }
        // Read again, to report a changed ETag as a failed precondition rather than a conflict.
        self.guard(key, expected).await?;
        Err(conflict())
    }

    /// The step that tests a condition. Fails if the ETag is already different.
    async fn guard(&self, key: &Bytes, expected: &Expected) -> Result<KeyStep, Error> {
        let step = KeyStep::new(key.clone());
        match expected {
            Expected::Anything => Ok(step),
            Expected::Absent => Ok(step.when(Condition::Absent)),
            Expected::Version(version) => Ok(step.when(Condition::Matches(vec![*version]))),
            Expected::Matching(tags) => {
                // Any number of requests would hold their values while they wait for a date, which no condition needs.
                let object = Box::pin(self.read_undated(key, Consistency::Linearizable)).await?.ok_or_else(no_such_key)?;
                expected.check(&object)?;
                mutant!(MatchUnguarded, return Ok(step));
                Ok(step.when(if tags.trim() == "*" { Condition::Present } else { Condition::Matches(vec![object.version]) }))
            }
        }
    }

    /// Returns whether the step's conditions held.
    async fn transact(&self, step: KeyStep) -> Result<bool, Error> {
        let transaction = TransactionRequest::new([step]);
        Ok(retry_write(&self.backend, || self.backend.transact(transaction.clone())).await?.succeeded())
    }
}

pub(super) fn check_length(length: u64) -> Result<(), Error> {
    if length <= PUT_BYTES_MAX {
        return Ok(());
    }
    Err(Code::EntityTooLarge.because(format!("one request may write {PUT_BYTES_MAX} bytes, got {length}; use a multipart upload")))
}

fn exists() -> Error {
    Code::PreconditionFailed.because("If-None-Match: the key exists")
}

pub(super) fn conflict() -> Error {
    Code::ConditionalRequestConflict.because("another request wrote the key meanwhile; nothing was written, try again")
}
