//! Reads a range of an object. Chunks are immutable and belong to one upload, so any replica will do, and versions cannot mix.

use super::ObjectBackend;
use super::backend::{get, retries, unpublished};
use super::record::Lease;
use crate::broken::mutant;
use crate::message::{Chunk, Failure, FailureKind, Found, Manifest, Quorum, Reply, Value, Verifier};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

/// A download in progress. While it advances, the object's chunks are kept even if its key is overwritten or deleted.
pub struct Download<B: ObjectBackend> {
    backend: B,
    manifest: Manifest,
    /// The bytes not yet returned.
    range: Range<u64>,
    lease: Lease,
    verifier: Verifier,
    /// Reads of the next chunks.
    prefetched: VecDeque<B::Call>,
}

impl<B: ObjectBackend> Download<B> {
    /// Prepares to read a range of bytes, which is cut off at the end of the object.
    pub fn new(backend: B, manifest: Manifest, range: Range<u64>) -> Download<B> {
        let range = range.start..range.end.min(manifest.length);
        let verifier = Verifier::starting_at(range.start);
        Download { lease: Lease::new(&backend, manifest.id), backend, manifest, range, verifier, prefetched: VecDeque::new() }
    }

    /// The next piece, of at most one chunk, or `None` at the end. Up to `prefetch` further chunks are requested. The checksum of a
    /// whole object or part is verified before its last piece is returned. After an error or a cancelled call, drop the download.
    ///
    /// # Errors
    /// If a chunk is unavailable, has been collected or is corrupt.
    pub async fn next(&mut self, prefetch: usize) -> Result<Option<Bytes>, Failure> {
        if self.range.is_empty() {
            return Ok(None);
        }
        self.renew();
        let Chunk { bytes: Range { start, end }, .. } = self.manifest.chunk_at(self.range.start);
        let next_start = |offset: &u64| Some(self.manifest.chunk_at(*offset).bytes.end).filter(|next| *next < self.range.end);
        for offset in std::iter::successors(Some(start), next_start).take(1 + prefetch).skip(self.prefetched.len()) {
            self.prefetched.push_back(self.backend.start(get(self.manifest.chunk_key(offset), Quorum::Exactly(1))));
        }
        let chunk = match self.prefetched.pop_front().expect("the range is not empty").await {
            Reply::Found(Found { value: Some(Value::Bytes(chunk)), .. }) => chunk,
            _ => self.read_from_majority(start).await?,
        };
        let wanted = (self.range.start - start) as usize..(end.min(self.range.end) - start) as usize;
        if chunk.len() as u64 != end - start || !self.verifier.accepts(&self.manifest, &chunk[wanted.clone()]) {
            return Err(Failure::new(
                FailureKind::Storage,
                "the stored data does not match its checksum or length: upload the value again",
            ));
        }
        self.range.start = end;
        Ok(Some(chunk.slice(wanted)))
    }

    /// Frees the prefetched chunks, for a client that has fallen behind.
    pub fn discard_prefetched(&mut self) {
        self.prefetched.clear();
    }

    /// Renews the lease if that is due. [`Download::next`] does so too.
    pub fn renew(&mut self) {
        mutant!(DownloadUnleased, return);
        drop(self.lease.renewal(&self.backend).map(|renewal| self.backend.transact(renewal)));
    }

    /// Every chunk was written to a majority, which this read intersects.
    async fn read_from_majority(&mut self, offset: u64) -> Result<Bytes, Failure> {
        let mut retry = retries(&self.backend);
        loop {
            match self.backend.call(get(self.manifest.chunk_key(offset), Quorum::Default)).await {
                Reply::Found(Found { value: Some(Value::Bytes(chunk)), .. }) => return Ok(chunk),
                Reply::Failed(failure) => retry.after(self.backend.runtime(), failure).await.map_err(unpublished)?,
                _ => {
                    let message =
                        format!("the value's data at byte {offset} is gone, probably because it was replaced: read the key again");
                    return Err(Failure::new(FailureKind::Unavailable, message));
                }
            }
            self.renew();
        }
    }
}
