//! The data of a write, from a request's body or from another object.

use super::body::RequestBody;
use super::form::File;
use crate::limits::{FREE_BUFFER_BYTES_MAX, HTTP_BODY_DEADLINE_MS, S3_INLINE_BYTES_MAX, STREAM_PIECE_BYTES};
use crate::object::writer::ChunkWriter;
use crate::ops::s3::{Algorithm, Code, Digester, Digests, Error, Payload};
use crate::server::{Class, LocalClient, Objects, PeerBackend, Source, UploadError};
use bytes::{Bytes, BytesMut};
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A source whose digests are computed as it is read.
pub(super) struct Data<S> {
    objects: Objects,
    source: S,
    length: u64,
    /// False if the source may be longer.
    is_length_exact: bool,
    digester: Digester,
    /// Bytes hashed since other tasks last had a turn.
    unyielded: usize,
    verify: fn(&S, &Digests) -> Result<(), Error>,
}

impl<'a> Data<RequestBody<'a>> {
    pub fn of_body(objects: Objects, body: RequestBody<'a>) -> Self {
        let length = body.length;
        let algorithm = body.algorithm;
        Data { verify: |body, digests| body.declared.verify(digests), ..Data::new(objects, body, length, algorithm) }
    }
}

impl<S: Source> Data<File<S>> {
    pub fn of_file(objects: Objects, file: File<S>) -> Self {
        let length = file.bytes_min;
        let algorithm = file.declared.checksum.as_ref().map(|checksum| checksum.algorithm);
        Data {
            is_length_exact: file.has_ended,
            verify: |file, digests| file.declared.verify(digests),
            ..Data::new(objects, file, length, algorithm)
        }
    }
}

impl<S: Source> Data<S> {
    pub fn new(objects: Objects, source: S, length: u64, algorithm: Option<Algorithm>) -> Data<S> {
        Data {
            objects,
            source,
            length,
            is_length_exact: true,
            digester: Digester::new(algorithm),
            unyielded: 0,
            verify: |_, _| Ok(()),
        }
    }

    async fn gather(&mut self) -> Result<Bytes, Error> {
        let mut bytes = BytesMut::with_capacity(self.length as usize);
        let ledger = (self.length > FREE_BUFFER_BYTES_MAX as u64).then(|| self.objects.ledger().clone());
        let class = if self.length > S3_INLINE_BYTES_MAX as u64 { Class::Requests } else { Class::SmallRequests };
        let began = Instant::now();
        loop {
            let piece = match &ledger {
                Some(ledger) => ledger.unless_stalled(class, began, self.next()).await.ok_or_else(stalled)?,
                None => self.next().await,
            };
            match piece.map_err(source_error)? {
                Some(piece) if (bytes.len() + piece.len()) as u64 <= self.length => bytes.extend_from_slice(&piece),
                None if bytes.len() as u64 == self.length => return Ok(bytes.freeze()),
                _ => return Err(Code::IncompleteBody.because(format!("the data does not have the declared {} bytes", self.length))),
            }
        }
    }

    fn finish(self) -> Result<Digests, Error> {
        let digests = self.digester.finish();
        (self.verify)(&self.source, &digests).map(|()| digests)
    }
}

impl<S: Source> Source for Data<S> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        // Hashing is slow enough to delay the other requests of this thread, which may be the peer's own.
        if self.unyielded > 2 * STREAM_PIECE_BYTES {
            self.unyielded = 0;
            tokio::task::yield_now().await;
        }

        let piece = self.source.next().await?;
        if let Some(piece) = &piece {
            self.digester.update(piece);
            self.unyielded += piece.len();
        }
        Ok(piece)
    }

    fn piece_bytes_max(&self) -> usize {
        self.source.piece_bytes_max()
    }
}

impl<S: Source> Payload<LocalClient> for Data<S> {
    fn length(&self) -> u64 {
        self.length
    }

    fn require(&mut self, algorithm: Algorithm) -> Result<(), Error> {
        if self.digester.algorithm().is_some_and(|declared| declared != algorithm) {
            return Err(
                Code::InvalidRequest.because(format!("the parts of this upload have checksums of type {}", algorithm.name()))
            );
        }
        self.digester = Digester::new(Some(algorithm));
        Ok(())
    }

    async fn read_all(mut self) -> Result<(Bytes, Digests), Error> {
        let bytes = timeout(Duration::from_millis(HTTP_BODY_DEADLINE_MS), self.gather()).await.map_err(|_| stalled())??;
        Ok((bytes, self.finish()?))
    }

    async fn write_to(mut self, writer: &mut ChunkWriter<PeerBackend>) -> Result<Digests, Error> {
        match self.objects.clone().receive(writer, self.is_length_exact.then_some(self.length), &mut self).await {
            Ok(()) => self.finish(),
            Err(UploadError::Source(error)) => Err(source_error(error)),
            Err(UploadError::Stalled) => Err(stalled()),
            Err(UploadError::Failed(failure)) => Err(failure.into()),
        }
    }
}

/// Any error but that of a body or a wrong length comes from the source of a copy.
pub(super) fn source_error(error: io::Error) -> Error {
    error.downcast().unwrap_or_else(|error| {
        let code = if error.kind() == io::ErrorKind::InvalidData { Code::IncompleteBody } else { Code::ServiceUnavailable };
        code.because(format!("{error}; nothing was written"))
    })
}

pub(super) fn stalled() -> Error {
    Code::RequestTimeout.because("the data arrived too slowly; nothing was written")
}
