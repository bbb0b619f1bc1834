//! The data of an upload.

use crate::limits::STREAM_PIECE_BYTES;
use bytes::Bytes;
use std::io;

/// Supplies an upload with data.
pub trait Source: Send {
    /// The next piece, or `None` at the end. A call is cancelled only if the upload is aborted, and needs no timeout. The memory
    /// budget allows for pieces of up to `limits::STREAM_PIECE_BYTES`; larger ones are the frontend's to account for.
    ///
    /// # Errors
    /// If the data is truncated or malformed.
    fn next(&mut self) -> impl Future<Output = io::Result<Option<Bytes>>> + Send;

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

    fn checksum(&self) -> Option<u64> {
        S::checksum(self)
    }
}
