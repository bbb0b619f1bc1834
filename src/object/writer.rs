//! Cuts a stream into chunks, and stores them with a window of writes in flight.

use super::ObjectBackend;
use super::backend::{retries, unpublished};
use super::record::Lease;
use crate::broken::mutant;
use crate::message::{Body, Change, Extent, Failure, FailureKind, Manifest, PlainWrite, Reply, Request, WriteExpiry};
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::hash::Hasher;
use twox_hash::XxHash3_64;

/// Writes consecutive chunks of one object. After an error, drop it.
pub struct ChunkWriter<B: ObjectBackend> {
    backend: B,
    /// Names the chunks, and gives their size.
    layout: Manifest,
    /// A part has none, since its upload has a fixed lifetime.
    pub(super) lease: Option<Lease>,
    /// The offsets at which further extents start. A restore keeps those of the original, and so its checksum.
    pub(super) cuts: VecDeque<u64>,
    /// The bytes written so far, and their limit.
    length: u64,
    length_max: u64,
    ended: Vec<Extent>,
    /// The first chunk of the current extent, and the hash of its bytes.
    first_chunk: u32,
    hasher: Box<XxHash3_64>,
    next_chunk: u32,
    partial: Vec<u8>,
    in_flight: VecDeque<(Request, B::Call)>,
}

impl<B: ObjectBackend> ChunkWriter<B> {
    pub(super) fn new(backend: B, layout: Manifest, first_chunk: u32, length_max: u64) -> ChunkWriter<B> {
        let (lease, cuts, length, ended, hasher, partial, in_flight) = Default::default();
        let next_chunk = first_chunk;
        ChunkWriter { backend, layout, lease, cuts, length, length_max, ended, first_chunk, hasher, next_chunk, partial, in_flight }
    }

    /// Appends data, and waits while the window is full. It must be called, if only without data, well within each lease.
    ///
    /// # Errors
    /// If the data is too long, the lease has ended, or a chunk cannot be stored.
    pub async fn write(&mut self, mut data: Bytes) -> Result<(), Failure> {
        if self.length + data.len() as u64 > self.length_max {
            return Err(Failure::new(FailureKind::TooLarge, format!("the data exceeds its limit of {} bytes", self.length_max)));
        }
        self.renew().await?;
        while let Some(cut) = self.cuts.pop_front_if(|cut| *cut < self.length + data.len() as u64) {
            self.append(data.split_to((cut - self.length) as usize)).await?;
            self.end_extent().await?;
        }
        self.append(data).await
    }

    /// Waits for the chunks in flight. The writer then holds less than one chunk of memory.
    pub(crate) async fn drain(&mut self) -> Result<(), Failure> {
        self.partial.shrink_to_fit();
        self.shrink_window_to(0).await
    }

    /// Waits until at most this many chunks are in flight.
    pub(crate) async fn shrink_window_to(&mut self, chunks: usize) -> Result<(), Failure> {
        while self.in_flight.len() > chunks
            && let Some((put, mut call)) = self.in_flight.pop_front()
        {
            let mut retry = retries(&self.backend);
            while let Reply::Failed(failure) = call.await {
                retry.after(self.backend.runtime(), failure).await.map_err(unpublished)?;
                self.renew().await?;
                call = self.backend.start(put.clone());
            }
        }
        Ok(())
    }

    /// Stores the rest of the data. Returns at least one extent.
    pub(super) async fn finish(&mut self) -> Result<Vec<Extent>, Failure> {
        self.end_extent().await?;
        mutant!(PublishedEarly, self.in_flight.clear());
        self.drain().await?;
        Ok(std::mem::take(&mut self.ended))
    }

    async fn append(&mut self, mut data: Bytes) -> Result<(), Failure> {
        self.length += data.len() as u64;
        self.hasher.write(&data);
        let chunk_bytes = self.layout.chunk_bytes as usize;
        while self.partial.len() + data.len() >= chunk_bytes {
            let missing = chunk_bytes - self.partial.len();
            let chunk = if self.partial.is_empty() {
                data.split_to(missing)
            } else {
                self.partial.extend_from_slice(&data[..missing]);
                data.advance(missing);
                std::mem::take(&mut self.partial).into()
            };
            self.send(chunk).await?;
        }
        if !data.is_empty() {
            self.partial.reserve_exact(chunk_bytes - self.partial.len());
            self.partial.extend_from_slice(&data);
        }
        Ok(())
    }

    async fn end_extent(&mut self) -> Result<(), Failure> {
        let last = std::mem::take(&mut self.partial);
        if !last.is_empty() {
            self.send(last.into()).await?;
        }
        let first_chunk = std::mem::replace(&mut self.first_chunk, self.next_chunk);
        self.ended.push(Extent { first_chunk, end: self.length, checksum: std::mem::take(&mut self.hasher).finish() });
        Ok(())
    }

    async fn send(&mut self, chunk: Bytes) -> Result<(), Failure> {
        self.shrink_window_to(self.backend.settings().window - 1).await?;
        let key = self.layout.key_of_chunk(self.next_chunk);
        self.next_chunk += 1;
        // Strict, because chunks would fill the fallback nodes' hint storage in seconds.
        let put = Request::Write(PlainWrite {
            strict: true,
            ..PlainWrite::new(key, Change::Put(Body::Bytes(chunk)), WriteExpiry::Unset)
        });
        self.in_flight.push_back((put.clone(), self.backend.start(put)));
        Ok(())
    }

    async fn renew(&mut self) -> Result<(), Failure> {
        let Some(renewal) = self.lease.as_mut().and_then(|lease| lease.renewal(&self.backend)) else { return Ok(()) };
        match self.backend.transact(renewal).await {
            Ok(outcome) if outcome.results[0].previous_etag.is_none() => Err(lease_ended()),
            _ => Ok(()),
        }
    }
}

impl<B: ObjectBackend> AsMut<ChunkWriter<B>> for ChunkWriter<B> {
    fn as_mut(&mut self) -> &mut ChunkWriter<B> {
        self
    }
}

pub(super) fn lease_ended() -> Failure {
    Failure::new(
        FailureKind::Unavailable,
        "the upload made no progress for too long and was discarded; the key is unchanged, upload it again",
    )
}
