//! The data of an upload.

use super::backend::PeerBackend;
use crate::limits::STREAM_PIECE_BYTES;
use crate::object::Download;
use bytes::Bytes;
use std::io;

/// Supplies an upload with data.
pub trait Source: Send {
    /// The next piece, or `None` at the end. A call is cancelled only if the upload is aborted, and needs no timeout. An empty
    /// piece is a keep-alive, which restarts the idle timeout.
    ///
    /// # Errors
    /// If the data is truncated or malformed.
    fn next(&mut self) -> impl Future<Output = io::Result<Option<Bytes>>> + Send;

    /// The memory to reserve for a piece.
    fn piece_bytes_max(&self) -> usize {
        STREAM_PIECE_BYTES
    }

    /// The XXH3-64 hash that the client declared, if any. Called after the end of the data.
    fn checksum(&self) -> Option<u64> {
        None
    }
}

/// A value that is already in memory.
impl Source for Bytes {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        Ok((!self.is_empty()).then(|| self.split_to(self.len().min(STREAM_PIECE_BYTES))))
    }
}

impl<S: Source> Source for &mut S {
    fn next(&mut self) -> impl Future<Output = io::Result<Option<Bytes>>> + Send {
        S::next(self)
    }

    fn piece_bytes_max(&self) -> usize {
        S::piece_bytes_max(self)
    }

    fn checksum(&self) -> Option<u64> {
        S::checksum(self)
    }
}

/// The chunks of a stored object.
pub(super) struct ObjectSource {
    pub download: Download<PeerBackend>,
    pub chunk_bytes: usize,
}

impl Source for ObjectSource {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.download.next(0).await.map_err(|failure| io::Error::other(failure.message))
    }

    fn piece_bytes_max(&self) -> usize {
        self.chunk_bytes
    }
}
