//! Writes of any size, from an [`AsyncRead`].

use super::write::expiry_after;
use super::{BoxFuture, CausalContext, Committed, Db, Error};
use crate::client::upload::{Resends, Sent, UploadError, check_length};
use crate::message::{Body, Condition, ETag};
use crate::ops::{Guard, Upload, Written, invalid};
use bytes::Bytes;
use std::io::SeekFrom;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};
use twox_hash::XxHash3_64;

/// The result of [`Db::put_stream`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Uploaded {
    /// The size of the value, in bytes.
    pub length: u64,
    /// The value's XXH3-64 hash.
    pub checksum: u64,
    /// The value's tag, for `if_match`. Rarely `None`: the peer could confirm the write, but its result was lost.
    pub etag: Option<ETag>,
    /// As in [`Committed`]; 0 without an `etag`, and possibly without a condition.
    pub fencing_token: u64,
}

/// Options for [`Db::put_stream`] and [`Db::put_seekable`].
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct PutStreamBuilder<'a> {
    db: Db,
    upload: Upload,
    source: Source<'a>,
}

pub(super) enum Source<'a> {
    Once(Pin<Box<dyn AsyncRead + Send + 'a>>),
    Seekable(Pin<Box<dyn Seekable + 'a>>),
}

pub(super) trait Seekable: AsyncRead + AsyncSeek + Send {}

impl<T: AsyncRead + AsyncSeek + Send> Seekable for T {}

impl Source<'_> {
    fn reader(&mut self) -> &mut (dyn AsyncRead + Send + Unpin + '_) {
        match self {
            Source::Once(source) => source,
            Source::Seekable(source) => source,
        }
    }

    /// Uploads `head`, which has been read already, and the rest of the source.
    async fn upload(&mut self, db: &Db, upload: &Upload, head: &[u8]) -> Result<Sent, UploadError> {
        let Source::Seekable(source) = self else {
            return db.client.upload(upload, None, &mut head.chain(self.reader())).await;
        };

        let start = source.stream_position().await.map_err(UploadError::Source)?;
        let mut resends = Resends::new();
        loop {
            match db.client.upload(upload, None, &mut head.chain(&mut *source)).await {
                Err(error) => resends.after(error).await?,
                sent => return sent,
            }
            source.seek(SeekFrom::Start(start)).await.map_err(UploadError::Source)?;
        }
    }
}

impl<'a> PutStreamBuilder<'a> {
    pub(super) fn new(db: &Db, key: Bytes, source: Source<'a>) -> Self {
        PutStreamBuilder { db: db.clone(), upload: Upload { key, ..Upload::default() }, source }
    }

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
        self.upload.options.expiry = Some(expiry_after(ttl));
        self
    }

    /// Supersedes only the versions in `context`; any others remain as siblings. It excludes a condition.
    pub fn context(mut self, context: &CausalContext) -> Self {
        self.upload.options.context = context.0.clone();
        self
    }

    /// Writes only if the key does not exist, and otherwise fails with [`Error::ConditionFailed`].
    pub fn if_absent(mut self) -> Self {
        self.upload.options.guard = Guard::of([Condition::Absent]);
        self
    }

    /// Writes only if the key still has this tag, and otherwise fails with [`Error::ConditionFailed`].
    pub fn if_match(mut self, etag: ETag) -> Self {
        self.upload.options.guard = Guard::of([Condition::Matches(vec![etag])]);
        self
    }
}

impl<'a> IntoFuture for PutStreamBuilder<'a> {
    type Output = Result<Uploaded, Error>;
    type IntoFuture = BoxFuture<'a, Uploaded>;

    fn into_future(self) -> Self::IntoFuture {
        let PutStreamBuilder { db, upload, mut source } = self;
        Box::pin(async move {
            if !upload.options.guard.is_empty() && !upload.options.context.is_empty() {
                return Err(invalid("a conditional write takes no context").into());
            }

            let mut head = Vec::new();
            let small_bytes_max = Body::verbatim_bytes_max(&upload.content_type);
            if upload.length.is_none_or(|length| length <= small_bytes_max as u64) {
                source.reader().take(small_bytes_max as u64 + 1).read_to_end(&mut head).await.map_err(Error::Source)?;
                let is_complete = head.len() <= small_bytes_max;
                check_length(upload.length, head.len() as u64, is_complete)?;
                if is_complete {
                    return put_small(db, upload, head.into()).await;
                }
            }

            let sent = source.upload(&db, &upload, &head).await?;
            let Committed { etag, fencing_token } = Committed::from_verdict(upload.key, sent.verdict)?;
            Ok(Uploaded { length: sent.length, checksum: sent.checksum, etag, fencing_token })
        })
    }
}

/// Like an object, the value is opaque whatever its content type.
async fn put_small(db: Db, upload: Upload, value: Bytes) -> Result<Uploaded, Error> {
    let length = value.len() as u64;
    let checksum = XxHash3_64::oneshot(&value);
    let body = Body::verbatim(&upload.content_type, value).map_err(|error| invalid(&error.to_string()))?;

    let key = upload.key.clone();
    let Committed { etag, fencing_token } = match upload.into_write(body).send(&db.client).await? {
        Written::Plain(receipt) => Committed { etag: Some(ETag::of(&receipt.dots, false)), fencing_token: 0 },
        written => Committed::from_verdict(key, written.into_verdict()?)?,
    };
    Ok(Uploaded { length, checksum, etag, fencing_token })
}

impl From<UploadError> for Error {
    fn from(error: UploadError) -> Error {
        match error {
            UploadError::Source(error) => Error::Source(error),
            UploadError::Request(failure) | UploadError::Interrupted(failure) => Error::Request(failure),
        }
    }
}
