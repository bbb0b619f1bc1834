//! The file of a form, whose length is known only at its end.

use super::reader::{FormReader, OVERHEAD_BYTES_MAX};
use crate::gateway::s3::body::DeclaredDigests;
use crate::limits::{HTTP_HEAD_BYTES_MAX, S3_INLINE_BYTES_MAX};
use crate::ops::s3::{Code, Error};
use crate::server::Source;
use bytes::Bytes;
use std::io;
use std::ops::RangeInclusive;

/// A source that fails unless its length is one that the policy allows.
pub(in crate::gateway::s3) struct File<S> {
    reader: FormReader<S>,
    lengths: RangeInclusive<u64>,
    /// The data that was read ahead.
    start: Vec<u8>,
    /// A lower bound on the file's length, which is exact once the file has ended.
    pub bytes_min: u64,
    bytes_read: u64,
    pub has_ended: bool,
    pub declared: DeclaredDigests,
}

impl<S: Source> File<S> {
    /// Reads far enough to tell whether the file is stored inline. The whole form has at least `form_bytes`.
    pub(super) async fn open(
        reader: FormReader<S>,
        form_bytes: u64,
        lengths: RangeInclusive<u64>,
        declared: DeclaredDigests,
    ) -> Result<File<S>, Error> {
        let bytes_min = form_bytes.saturating_sub(OVERHEAD_BYTES_MAX as u64);
        let mut file = File { reader, lengths, start: Vec::new(), bytes_min, bytes_read: 0, has_ended: false, declared };
        file.check_fits(bytes_min)?;

        // A file that is certainly larger stays in the socket until its upload has reserved memory.
        while file.bytes_min <= S3_INLINE_BYTES_MAX as u64
            && let Some(piece) = file.read().await?
        {
            file.start.extend_from_slice(&piece);
        }
        Ok(file)
    }

    /// True if a part of the file is in memory.
    pub(super) fn has_read_ahead(&self) -> bool {
        !self.start.is_empty()
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Error> {
        let piece = self.reader.next_piece().await?;
        self.bytes_read += piece.as_ref().map_or(0, Bytes::len) as u64;
        self.bytes_min = self.bytes_min.max(self.bytes_read);
        self.has_ended = piece.is_none();

        self.check_fits(self.bytes_read)?;
        let bytes_min = *self.lengths.start();
        if self.has_ended && self.bytes_read < bytes_min {
            return Err(Code::EntityTooSmall.because(format!("this form takes a file of at least {bytes_min} bytes")));
        }
        Ok(piece)
    }

    fn check_fits(&self, bytes: u64) -> Result<(), Error> {
        let bytes_max = *self.lengths.end();
        if bytes > bytes_max {
            return Err(Code::EntityTooLarge.because(format!("this form takes a file of at most {bytes_max} bytes")));
        }
        Ok(())
    }
}

impl<S: Source> Source for File<S> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if !self.start.is_empty() {
            return Ok(Some(std::mem::take(&mut self.start).into()));
        }
        self.read().await.map_err(io::Error::other)
    }

    /// hyper's read buffer, the parser's, and the data that was read ahead.
    fn piece_bytes_max(&self) -> usize {
        2 * HTTP_HEAD_BYTES_MAX
    }
}
