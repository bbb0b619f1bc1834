//! Writes of any size, from an [`AsyncRead`].

use super::write::{Edit, WriteOptions, send, send_if, ttl_ms};
use super::{BoxFuture, CausalContext, Committed, Db, Error};
use crate::client::conditional::invalid;
use crate::client::upload::{Upload, UploadError};
use crate::message::{Body, Condition, ETag};
use bytes::Bytes;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use twox_hash::XxHash3_64;

/// The result of [`Db::put_stream`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Uploaded {
    /// The size of the value, in bytes.
    pub length: u64,
    /// Its XXH3-64 hash.
    pub checksum: u64,
    /// Its tag, for `if_match`. Rarely `None`: the peer could confirm the write, but its result was lost.
    pub etag: Option<ETag>,
    /// As in [`Committed`]; 0 without an `etag`, and possibly without a condition.
    pub fencing_token: u64,
}

/// Options for [`Db::put_stream`].
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct PutStreamBuilder<'a> {
    pub(super) db: Db,
    pub(super) upload: Upload,
    pub(super) source: std::pin::Pin<Box<dyn AsyncRead + Send + 'a>>,
}

impl PutStreamBuilder<'_> {
    /// Stores a content type, such as `video/mp4`. The bytes stay opaque even if it is `application/json`.
    pub fn content_type(mut self, content_type: &str) -> Self {
        self.upload.content_type = content_type.trim().into();
        self
    }

    /// Declares the size in bytes. An excessive one is refused at once, and a source of another size writes nothing.
    pub fn length(mut self, bytes: u64) -> Self {
        self.upload.length = Some(bytes);
        self
    }

    /// Expires the value `ttl` after the end of the upload.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.upload.ttl_ms = ttl_ms(ttl);
        self
    }

    /// Supersedes only the versions in `context`; any others remain as siblings. It excludes a condition.
    pub fn context(mut self, context: &CausalContext) -> Self {
        self.upload.context = context.0.clone();
        self
    }

    /// Writes only if the key does not exist, and otherwise fails with [`Error::ConditionFailed`].
    pub fn if_absent(mut self) -> Self {
        self.upload.condition = Some(Condition::Absent);
        self
    }

    /// Writes only if the key still has this tag, and otherwise fails with [`Error::ConditionFailed`].
    pub fn if_match(mut self, etag: ETag) -> Self {
        self.upload.condition = Some(Condition::Matches(vec![etag]));
        self
    }
}

impl<'a> IntoFuture for PutStreamBuilder<'a> {
    type Output = Result<Uploaded, Error>;
    type IntoFuture = BoxFuture<'a, Uploaded>;

    fn into_future(self) -> Self::IntoFuture {
        let PutStreamBuilder { db, upload, mut source } = self;
        Box::pin(async move {
            if upload.condition.is_some() && !upload.context.is_empty() {
                return Err(invalid("a conditional write takes no context").into());
            }
            let (mut head, small_bytes_max) = (Vec::new(), Body::verbatim_bytes_max(&upload.content_type));
            if upload.length.is_none_or(|length| length <= small_bytes_max as u64) {
                (&mut source).take(small_bytes_max as u64 + 1).read_to_end(&mut head).await.map_err(Error::Source)?;
                let is_complete = head.len() <= small_bytes_max;
                upload.check_length(head.len() as u64, is_complete)?;
                if is_complete {
                    return put_small(db, upload, head.into()).await;
                }
            }
            let sent = db.client.upload(&upload, &mut std::io::Cursor::new(head).chain(source)).await?;
            let Committed { etag, fencing_token } = Committed::from_verdict(upload.key, sent.verdict)?;
            Ok(Uploaded { length: sent.length, checksum: sent.checksum, etag, fencing_token })
        })
    }
}

/// An ordinary write needs no connection of its own, and works with fallback nodes and older peers.
async fn put_small(db: Db, upload: Upload, value: Bytes) -> Result<Uploaded, Error> {
    let (length, checksum) = (value.len() as u64, XxHash3_64::oneshot(&value));
    let edit = Edit::Put(upload.small_body(value)?);
    let options = WriteOptions::with(upload.context, upload.ttl_ms);
    let Committed { etag, fencing_token } = match upload.condition {
        Some(condition) => send_if(db, upload.key, edit, options, condition).await?,
        None => Committed { etag: Some(ETag::of(&send(db, upload.key, edit, options).await?.dots, false)), fencing_token: 0 },
    };
    Ok(Uploaded { length, checksum, etag, fencing_token })
}

impl From<UploadError> for Error {
    fn from(error: UploadError) -> Error {
        match error {
            UploadError::Source(error) => Error::Source(error),
            UploadError::Request(failure) => Error::Request(failure),
        }
    }
}
