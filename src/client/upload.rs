//! Uploads of large objects. Failover ends when a peer accepts the upload; a caller that can reread its source then starts over.

use super::handle::{AttemptResult, Client, RESPONSE_GRACE};
use super::routing::{Routed, Target};
use super::stream::{OPEN_TIMEOUT, STEP_TIMEOUT, Stream, StreamError, within};
use crate::limits::{OBJECT_CHUNK_BYTES, STREAM_IDLE_MS};
use crate::message::{Failure, FailureKind, KeyOperation, Mutation};
use crate::object::Publication;
use crate::ops::{Retry, Upload, Verdict};
use crate::system::SystemRuntime;
use crate::wire::{StreamReply, StreamRequest, UploadRequest};
use std::hash::Hasher;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout_at};
use twox_hash::XxHash3_64;

/// How often an empty frame tells the peer that the client is waiting for a slow source.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(STREAM_IDLE_MS / 3);

/// How often an upload starts over. In a rolling restart, each owner of its key interrupts it once at most.
pub(crate) const INTERRUPTIONS_MAX: u32 = 10;
/// How long an interrupted upload looks for another peer.
const RESEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The verdict on an upload, with the length and checksum of the data sent before it.
pub(crate) struct Sent {
    pub(crate) verdict: Verdict,
    pub(crate) length: u64,
    pub(crate) checksum: u64,
}

pub(crate) enum UploadError {
    Source(io::Error),
    Request(Failure),
    /// The peer became unavailable after it had accepted the upload. The key is unchanged.
    Interrupted(Failure),
}

/// The retries of an upload whose source can be read again.
pub(crate) struct Resends {
    interruptions: u32,
    retry: Retry,
}

impl Resends {
    /// An upload that no peer has ever accepted is not repeated.
    pub(crate) fn new() -> Resends {
        Resends { interruptions: 0, retry: Retry::default() }
    }

    /// Pauses before the next attempt. Returns the error if that would be unsafe or futile.
    pub(crate) async fn after(&mut self, error: UploadError) -> Result<(), UploadError> {
        let failure = match error {
            UploadError::Interrupted(failure) if self.interruptions < INTERRUPTIONS_MAX => {
                self.interruptions += 1;
                self.retry = Retry::for_up_to(RESEND_TIMEOUT);
                failure
            }
            UploadError::Request(failure) if failure.kind == FailureKind::Unavailable => failure,
            error => return Err(error),
        };

        self.retry.after(&SystemRuntime, failure).await.map_err(UploadError::Request)
    }
}

/// Compares the number of bytes read so far with the declared length.
pub(super) fn check_length(declared: Option<u64>, read: u64, is_complete: bool) -> Result<(), UploadError> {
    let (kind, reason) = match declared {
        Some(length) if read > length => (io::ErrorKind::InvalidData, format!("it exceeds the declared {length} bytes")),
        Some(length) if read < length && is_complete => {
            (io::ErrorKind::UnexpectedEof, format!("it ended after {read} of {length} bytes"))
        }
        _ => return Ok(()),
    };
    Err(UploadError::Source(io::Error::new(kind, reason)))
}

fn request(upload: &Upload, restore: Option<Mutation>) -> UploadRequest {
    let Publication { step, content_type, expiry, context } = upload.publication();
    let operation = KeyOperation { mutation: restore, ..step.to_client_form().expect("the step of an upload only tests its key") };
    UploadRequest { operation, content_type, expiry, context, length: upload.length, ..UploadRequest::new(upload.key.clone()) }
}

impl Client {
    /// Streams a value that is too large for an ordinary one. Closing the connection before its end aborts the upload.
    /// `restore` is a [`Mutation::Restore`], which takes the place of the expiry and the context.
    pub(crate) async fn upload(
        &self,
        upload: &Upload,
        restore: Option<Mutation>,
        source: &mut (dyn AsyncRead + Send + Unpin + '_),
    ) -> Result<Sent, UploadError> {
        let (Stream { mut sender, mut receiver }, first) =
            self.route(&mut request(upload, restore), OPEN_TIMEOUT).await.map_err(UploadError::Request)?;

        let mut length = 0;
        let mut hasher = Box::<XxHash3_64>::default();
        let mut is_complete = false;
        // One more byte than was declared leaves room to find the end of the source, or its excess.
        let buffer_bytes = upload.length.unwrap_or(u64::MAX).saturating_add(1).min(OBJECT_CHUNK_BYTES.into());
        let mut buffer = vec![0; buffer_bytes as usize];
        let send = async {
            let mut keep_alive_at = Instant::now() + KEEP_ALIVE_INTERVAL;
            loop {
                let Ok(read) = timeout_at(keep_alive_at, source.read(&mut buffer)).await else {
                    keep_alive_at = Instant::now() + KEEP_ALIVE_INTERVAL;
                    match sender.data(&[]).await {
                        Ok(()) => continue,
                        lost => return Ok(lost),
                    }
                };

                let count = read.map_err(UploadError::Source)?;
                length += count as u64;
                check_length(upload.length, length, count == 0)?;
                if count == 0 {
                    is_complete = true;
                    return Ok::<_, UploadError>(sender.request(&StreamRequest::End(Some(hasher.finish()))).await);
                }

                hasher.write(&buffer[..count]);
                if let Err(reason) = sender.data(&buffer[..count]).await {
                    return Ok(Err(reason));
                }
            }
        };

        let reply = if first == StreamReply::Ready {
            tokio::select! {
                early = receiver.reply() => early,
                sent = send => match sent? {
                    Ok(()) => within(STEP_TIMEOUT, receiver.reply()).await,
                    // The peer may have explained itself before it closed the connection.
                    Err(reason) => within(RESPONSE_GRACE, receiver.reply()).await.or(Err(reason)),
                },
            }
        } else {
            drop(send);
            Ok(first)
        };

        match verdict(reply, is_complete) {
            Ok(verdict) => Ok(Sent { verdict, length, checksum: hasher.finish() }),
            Err(failure) if failure.kind == FailureKind::Unavailable => Err(UploadError::Interrupted(failure)),
            Err(failure) => Err(UploadError::Request(failure)),
        }
    }
}

/// Interprets the last reply. Only an upload that was sent completely can take effect.
fn verdict(reply: Result<StreamReply, StreamError>, is_complete: bool) -> Result<Verdict, Failure> {
    let reason = match reply {
        Ok(StreamReply::Transacted(outcome)) if !outcome.results.is_empty() && (is_complete || !outcome.succeeded()) => {
            return Verdict::of(outcome);
        }
        Ok(StreamReply::Failed(failure)) => return Err(failure),
        Ok(_) => StreamError::UnexpectedFrame,
        Err(reason) => reason,
    };

    let (kind, consequence) = match is_complete {
        true => (FailureKind::Unknown, "after the upload was sent; it may or may not take effect; check with a linearizable read"),
        false => (FailureKind::Unavailable, "during the upload; the key is unchanged, upload it again"),
    };
    Err(Failure::new(kind, format!("{reason} {consequence}")))
}

impl Routed for UploadRequest {
    type Output = (Stream, StreamReply);

    fn key(&self) -> Option<&[u8]> {
        Some(&self.operation.key)
    }

    async fn attempt(&mut self, client: &Client, target: Target<'_>, _: Instant) -> AttemptResult<Result<Self::Output, Failure>> {
        let address = target.endpoint.address();
        match client.open_stream(address, &StreamRequest::Upload(Box::new(self.clone())), STEP_TIMEOUT).await {
            Ok((_, StreamReply::Failed(failure))) => AttemptResult::Response(Err(failure)),
            Ok(opened) => AttemptResult::Response(Ok(opened)),
            Err(reason) => AttemptResult::FailOver(format!("{address}: {reason}")),
        }
    }
}
