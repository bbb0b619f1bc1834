//! Downloads of large objects. Each request names the object's id, so resuming at another peer cannot mix versions.

use super::handle::{AttemptResult, Client};
use super::routing::{Routed, Target};
use super::stream::{OPEN_TIMEOUT, Received, STEP_TIMEOUT, Stream, StreamError, within};
use crate::message::{Failure, FailureKind, Manifest, Quorum, Verifier};
use crate::wire::{DownloadRequest, StreamReply, StreamRequest};
use bytes::Bytes;
use std::ops::Range;
use tokio::time::Instant;

/// A download, which connects when it is first read.
pub(crate) struct Download {
    client: Client,
    key: Bytes,
    progress: Progress,
    stream: Option<Stream>,
}

/// Checks the data received against the manifest, across all connections.
struct Progress {
    manifest: Manifest,
    remaining: Range<u64>,
    verifier: Verifier,
}

impl Download {
    /// Requires: the range lies within the object.
    pub(crate) fn new(client: &Client, key: Bytes, manifest: Manifest, range: Range<u64>) -> Download {
        Download { client: client.clone(), key, progress: Progress::new(manifest, range), stream: None }
    }

    /// The next piece, or `None` once the whole range has been returned. After an error, drop the download.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        if self.progress.remaining.is_empty() {
            return Ok(None);
        }

        let piece = self.receive().await?;
        self.progress.advance(&piece)?;
        Ok(Some(piece))
    }

    /// Resumes after any interruption. That cannot go on forever, since a new stream counts only if it delivers data.
    async fn receive(&mut self) -> Result<Bytes, Failure> {
        if let Some(stream) = &mut self.stream
            && let Ok(Received::Data(piece)) = within(OPEN_TIMEOUT, stream.receiver.next()).await
        {
            return Ok(piece);
        }
        self.stream = None;

        // One replica that has the object proves that it exists; only its absence takes a majority.
        for r in [Quorum::Exactly(1), Quorum::Default] {
            let object = Some(self.progress.manifest.id);
            let range = self.progress.remaining.clone();
            let mut request = DownloadRequest { object, range, r, ..DownloadRequest::new(self.key.clone()) };
            if let Some((stream, piece)) = Box::pin(self.client.route(&mut request, OPEN_TIMEOUT)).await? {
                self.stream = Some(stream);
                return Ok(piece);
            }
        }

        Err(Failure::new(FailureKind::Unavailable, "the value was replaced, deleted or expired during the download; read it again"))
    }
}

impl Progress {
    fn new(manifest: Manifest, range: Range<u64>) -> Progress {
        Progress { verifier: Verifier::starting_at(range.start), manifest, remaining: range }
    }

    fn advance(&mut self, piece: &[u8]) -> Result<(), Failure> {
        self.remaining.start += piece.len() as u64;
        if !self.verifier.accepts(&self.manifest, piece) || self.remaining.start > self.remaining.end {
            let message = "the data received does not match the value's checksum or length; discard it and read it again";
            return Err(Failure::new(FailureKind::Storage, message));
        }
        Ok(())
    }
}

/// A stream and its first piece; `None` if the key no longer has the object.
type Opened = Option<(Stream, Bytes)>;

impl Routed for DownloadRequest {
    type Output = Opened;

    fn key(&self) -> Option<&[u8]> {
        Some(&self.key)
    }

    async fn attempt(&mut self, client: &Client, target: Target<'_>, _: Instant) -> AttemptResult<Result<Opened, Failure>> {
        let address = target.endpoint.address();
        open(client, address, self)
            .await
            .map_or_else(|reason| AttemptResult::FailOver(format!("{address}: {reason}")), AttemptResult::Response)
    }
}

async fn open(client: &Client, address: &str, request: &DownloadRequest) -> Result<Result<Opened, Failure>, StreamError> {
    let (mut stream, mut reply) =
        client.open_stream(address, &StreamRequest::Download(Box::new(request.clone())), STEP_TIMEOUT).await?;

    if matches!(&reply, StreamReply::Sending(_, manifest) if Some(manifest.id) == request.object) {
        match within(STEP_TIMEOUT, stream.receiver.next()).await? {
            Received::Data(piece) if piece.is_empty() => return Err(StreamError::UnexpectedFrame),
            Received::Data(piece) => return Ok(Ok(Some((stream, piece)))),
            Received::Reply(next) => reply = *next,
        }
    }

    match reply {
        StreamReply::Found(_) | StreamReply::Missing(_) => Ok(Ok(None)),
        StreamReply::Failed(failure) => Ok(Err(failure)),
        _ => Err(StreamError::UnexpectedFrame),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::ObjectId;
    use twox_hash::XxHash3_64;

    #[test]
    fn corrupt_or_excess_data_fails_before_the_last_piece_is_returned() {
        let (id, checksum) = (ObjectId::new(b"k", 0), XxHash3_64::oneshot(b"abcd"));
        let manifest = Manifest { length: 4, checksum, content_type: String::new(), ..Manifest::empty(id, 2, 1) };
        for (range, first, last, is_valid) in
            [(0..4, "ab", "cd", true), (0..4, "xb", "cd", false), (1..3, "b", "c", true), (1..3, "b", "cd", false)]
        {
            let mut progress = Progress::new(manifest.clone(), range);
            progress.advance(first.as_bytes()).unwrap();
            assert_eq!(progress.advance(last.as_bytes()).is_ok(), is_valid, "{first}{last}");
        }
    }
}
