//! Reads a range of an object. Chunks are immutable and belong to one upload, so any replica will do, and versions cannot mix.

use super::Backend;
use super::backend::get;
use super::record::Lease;
use super::retry::Retry;
use crate::broken::mutant;
use crate::message::{Failure, FailureKind, Found, Manifest, Quorum, Reply, Value};
use bytes::Bytes;
use std::collections::VecDeque;
use std::hash::Hasher;
use std::ops::Range;
use twox_hash::XxHash3_64;

/// A download in progress. While it advances, the object's chunks are kept even if its key is overwritten or deleted.
pub struct Download<B: Backend> {
    backend: B,
    manifest: Manifest,
    /// The bytes not yet returned.
    range: Range<u64>,
    lease: Lease,
    /// Present if the range was the whole object.
    hasher: Option<Box<XxHash3_64>>,
    /// Reads of the next chunks.
    prefetched: VecDeque<B::Call>,
}

impl<B: Backend> Download<B> {
    /// Prepares to read a range of bytes, which is cut off at the end of the object.
    pub fn new(backend: B, manifest: Manifest, range: Range<u64>) -> Download<B> {
        let range = range.start..range.end.min(manifest.length);
        let hasher = (range == (0..manifest.length)).then(Box::default);
        Download { lease: Lease::new(&backend, manifest.id), backend, manifest, range, hasher, prefetched: VecDeque::new() }
    }

    /// The next piece, of at most one chunk, or `None` at the end. Up to `prefetch` further chunks are requested. The checksum of a
    /// whole object is verified before its last piece is returned. After an error or a cancelled call, drop the download.
    ///
    /// # Errors
    /// If a chunk is unavailable, has been collected or is corrupt.
    pub async fn next(&mut self, prefetch: usize) -> Result<Option<Bytes>, Failure> {
        if self.range.is_empty() {
            return Ok(None);
        }
        self.renew();
        let chunk_bytes = u64::from(self.manifest.chunk_bytes);
        let start = self.range.start - self.range.start % chunk_bytes;
        for offset in (start..self.range.end).step_by(chunk_bytes as usize).take(1 + prefetch).skip(self.prefetched.len()) {
            self.prefetched.push_back(self.backend.call(get(self.manifest.chunk_key(offset), Quorum::Exactly(1))));
        }
        let chunk = match self.prefetched.pop_front().expect("the range is not empty").await {
            Reply::Found(Found { value: Some(Value::Bytes(chunk)), .. }) => chunk,
            _ => self.read_from_majority(start).await?,
        };
        let end = (start + chunk_bytes).min(self.manifest.length);
        self.hasher.iter_mut().for_each(|hasher| hasher.write(&chunk));
        let has_wrong_checksum =
            end == self.manifest.length && self.hasher.as_ref().is_some_and(|hasher| hasher.finish() != self.manifest.checksum);
        if chunk.len() as u64 != end - start || has_wrong_checksum {
            return Err(Failure::new(
                FailureKind::Storage,
                "the stored data does not match its checksum or length: upload the value again",
            ));
        }
        let piece = chunk.slice((self.range.start - start) as usize..(end.min(self.range.end) - start) as usize);
        self.range.start = end;
        Ok(Some(piece))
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
        let mut retry = Retry::default();
        loop {
            match self.backend.call(get(self.manifest.chunk_key(offset), Quorum::Default)).await {
                Reply::Found(Found { value: Some(Value::Bytes(chunk)), .. }) => return Ok(chunk),
                Reply::Failed(failure) => retry.after(&self.backend, failure).await?,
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
