//! Copies of objects. A copy onto itself reads and writes one key, so it commits only on the version that it read.

use super::backend::retry_write;
use super::tags::Tagging;
use super::write::conflict;
use super::{
    Algorithm, Attributes, Bucket, Code, Content, Error, Expected, Headers, Metadata, Object, Payload, Preconditions, S3Backend,
    Tags,
};
use crate::message::operation::Edit;
use crate::message::{Body, Condition, Expiry, KeyStep, Manifest, TransactionRequest};
use crate::object::ObjectBackend;
use crate::ops::attempts::Attempts;
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use std::time::Duration;

const IN_PLACE_ATTEMPTS: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The object that is copied.
pub struct CopySource<B> {
    pub bucket: Bucket<B>,
    pub name: Bytes,
    pub preconditions: Preconditions,
}

/// How a copy differs from its source, and its condition.
#[derive(Clone, Default, Debug)]
pub struct CopyOptions {
    pub headers: Option<Headers>,
    pub tags: Option<Tags>,
    pub algorithm: Option<Algorithm>,
    pub expected: Expected,
}

impl<B: S3Backend> CopySource<B> {
    /// Reads the source's current version. Fails unless it meets the preconditions.
    pub async fn read(&self) -> Result<Object, Error> {
        let object = self.bucket.get(&self.name).await?;
        if self.preconditions.check(&object.attributes).is_err() {
            return Err(Code::PreconditionFailed.because("a condition on the source of the copy does not hold"));
        }
        Ok(object)
    }
}

impl<B: S3Backend> Bucket<B> {
    /// Copies an object. `data` reads a whole object, and computes a checksum of the given algorithm.
    pub async fn copy<P: Payload<B>>(
        &self,
        name: &[u8],
        source: &CopySource<B>,
        options: &CopyOptions,
        data: impl Fn(Object, Option<Algorithm>) -> P,
    ) -> Result<Attributes, Error> {
        let is_in_place = source.bucket.key(&source.name) == self.writable_key(name)?;
        if is_in_place && options.headers.is_none() && options.tags.is_none() && options.algorithm.is_none() {
            return Err(Code::InvalidRequest.because("a copy of an object onto itself must replace its metadata"));
        }

        let mut attempts = in_place_attempts();
        while attempts.next(self.backend.runtime()).await {
            let object = source.read().await?;
            let metadata = Metadata {
                headers: options.headers.clone().unwrap_or_else(|| object.attributes.headers.clone()),
                tags: options.tags.clone().unwrap_or_else(|| object.attributes.tags().clone()),
            };
            let kept = object.attributes.checksum.as_ref().map(|checksum| checksum.algorithm);
            let algorithm = options.algorithm.or(kept);
            if !is_in_place {
                return self.put(name, metadata, &options.expected, data(object, algorithm)).await;
            }

            options.expected.check(&object)?;
            let copied = if object.is_foreign || algorithm != kept {
                self.put(name, metadata, &Expected::Version(object.version), data(object, algorithm)).await
            } else {
                self.replace_metadata(name, &object, metadata).await
            };
            if !copied.as_ref().is_err_and(|error| error.code == Code::ConditionalRequestConflict) {
                return copied;
            }
        }

        Err(conflict())
    }

    /// Gives an object other metadata without moving its data, unless it has changed since it was read from this key.
    pub async fn replace_metadata(&self, name: &[u8], object: &Object, metadata: Metadata) -> Result<Attributes, Error> {
        let key = self.writable_key(name)?;

        let write_id = self.backend.object_layer().random();
        let attributes = Attributes {
            write_id,
            modified_ms: self.backend.runtime().wall_ms(),
            headers: metadata.headers,
            tagging: Tagging::of(metadata.tags),
            ..object.attributes.clone()
        };
        match self.replace_attributes(&key, object, &attributes, Expiry::Never).await {
            Ok(false) => Err(conflict()),
            written => self.settle(&key, write_id, written.map(|_| attributes)).await,
        }
    }

    /// Writes an object's content again with these attributes. Returns false if the key has another version by now.
    pub(super) async fn replace_attributes(
        &self,
        key: &Bytes,
        object: &Object,
        attributes: &Attributes,
        expiry: Expiry,
    ) -> Result<bool, Error> {
        let value = match &object.content {
            Content::Inline(bytes) => attributes.with_data(bytes),
            Content::Chunked(manifest) => {
                let content_type = attributes.headers.content_type().to_string();
                Manifest { content_type, attributes: attributes.encode(), ..manifest.clone() }.to_typed()
            }
        };

        // While this version exists, the collector cannot have retired its chunks.
        let unchanged = KeyStep::new(key.clone()).when(Condition::Matches(vec![object.version]));
        let transaction = TransactionRequest::new([unchanged.then(Edit::put(Body::Typed(value), expiry))]);
        let objects = self.backend.object_layer();
        Ok(retry_write(&self.backend, || objects.transact(transaction.clone())).await?.succeeded())
    }
}

/// The attempts to read an object and write it back, while other requests write it too.
pub(super) fn in_place_attempts() -> Attempts {
    Attempts::proportional(IN_PLACE_ATTEMPTS, PAUSE_MAX)
}
