//! The body of a request: its encoding, and the digests that the client has declared for it.

use super::chunked::ChunkDecoder;
use super::headers::{checksum_header, take_algorithm, take_checksum};
use super::request::{Request, invalid, unsupported};
use super::signature::{SignatureChain, UNSIGNED_PAYLOAD, hex};
use crate::limits::HTTP_HEAD_BYTES_MAX;
use crate::ops::s3::{Algorithm, Checksum, Code, Digests, Error};
use crate::server::Source;
use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use std::io;

/// A body that yields its data, and fails at its end if that does not match the signature.
pub(super) struct RequestBody<'a> {
    incoming: &'a mut Incoming,
    /// The length of the decoded data, in bytes.
    pub length: u64,
    /// The algorithm of the checksum, which may come in a trailer.
    pub algorithm: Option<Algorithm>,
    decoder: Option<Box<ChunkDecoder>>,
    undecoded: Bytes,
    sha256: Option<SignedHash>,
    pub declared: DeclaredDigests,
    needs_trailer: bool,
}

/// The SHA-256 of the whole body.
struct SignedHash {
    /// The hash that the client has signed, in lowercase hex.
    expected: String,
    hasher: Box<Context>,
}

/// The digests that a client has given for its data.
pub(super) struct DeclaredDigests {
    md5: Option<u128>,
    pub checksum: Option<Checksum>,
}

impl DeclaredDigests {
    pub fn take(request: &mut Request) -> Result<DeclaredDigests, Error> {
        let md5 = request.take_header("content-md5").map(|text| {
            let digest = STANDARD.decode(text).ok().and_then(|digest| digest.try_into().ok());
            digest.map(u128::from_be_bytes).ok_or_else(|| Code::InvalidDigest.because("Content-MD5 must be 16 bytes in base64"))
        });
        Ok(DeclaredDigests { md5: md5.transpose()?, checksum: take_checksum(request)? })
    }

    /// Compares the digests of all data with those that the client has declared.
    pub fn verify(&self, actual: &Digests) -> Result<(), Error> {
        let name = match &self.checksum {
            _ if self.md5.is_some_and(|md5| md5 != actual.md5) => "Content-MD5",
            Some(declared) if Some(declared) != actual.checksum.as_ref() => declared.algorithm.name(),
            _ => return Ok(()),
        };
        Err(Code::BadDigest.because(format!("the data does not match its {name}; nothing was written")))
    }
}

impl<'a> RequestBody<'a> {
    /// Takes the headers that describe the body. `content_hash` and `chain` are the results of authentication.
    pub fn new(
        request: &mut Request,
        incoming: &'a mut Incoming,
        content_hash: &str,
        chain: Option<Box<SignatureChain>>,
    ) -> Result<RequestBody<'a>, Error> {
        let (decoder, sha256) = match (content_hash, chain) {
            (UNSIGNED_PAYLOAD, _) => (None, None),
            ("STREAMING-UNSIGNED-PAYLOAD-TRAILER", _) => (Some(ChunkDecoder::default()), None),
            ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", Some(chain)) => {
                (Some(ChunkDecoder::signed(chain)), None)
            }
            (hash, _) if hash.len() == 64 && hash.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
                (None, Some(SignedHash { expected: hash.to_ascii_lowercase(), hasher: Box::new(Context::new(&SHA256)) }))
            }
            (other, _) => return Err(invalid("x-amz-content-sha256", other)),
        };

        // hyper decodes only `chunked`, and would pass on the result of any other coding as if it were the content.
        if request.take_header("transfer-encoding").is_some_and(|codings| !codings.eq_ignore_ascii_case("chunked")) {
            return Err(unsupported("a Transfer-Encoding other than chunked"));
        }

        let decoded_length = request.take_header("x-amz-decoded-content-length").and_then(|digits| digits.parse().ok());
        // The length of an `aws-chunked` body includes its framing.
        let length = if decoder.is_some() { decoded_length } else { decoded_length.or(incoming.size_hint().exact()) };
        let length = length.ok_or_else(|| Code::MissingContentLength.because("the length of the data must be declared"))?;

        let declared = DeclaredDigests::take(request)?;
        let trailer = request.take_header("x-amz-trailer").map(|name| {
            let algorithm = Algorithm::ALL.into_iter().find(|algorithm| checksum_header(*algorithm).eq_ignore_ascii_case(&name));
            match algorithm {
                // Trailers are supported only inside an `aws-chunked` body.
                Some(algorithm) if decoder.is_some() => Ok(algorithm),
                _ => Err(unsupported(format_args!("the trailer {name}"))),
            }
        });
        let trailer = trailer.transpose()?;

        let checksum = &declared.checksum;
        let named = [trailer, checksum.as_ref().map(|checksum| checksum.algorithm), take_algorithm(request)?];
        let algorithm = named.into_iter().flatten().next();
        if named.into_iter().flatten().any(|other| Some(other) != algorithm) || (trailer.is_some() && checksum.is_some()) {
            return Err(Code::InvalidRequest.because("a request may have only one checksum"));
        }

        let decoder = decoder.map(Box::new);
        let needs_trailer = trailer.is_some();
        Ok(RequestBody { incoming, length, algorithm, decoder, undecoded: Bytes::new(), sha256, declared, needs_trailer })
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Error> {
        // One frame can hold thousands of tiny chunks, each with a signature to verify.
        tokio::task::coop::consume_budget().await;

        loop {
            let piece = match &mut self.decoder {
                Some(decoder) => decoder.decode(&mut self.undecoded)?,
                None => Some(std::mem::take(&mut self.undecoded)).filter(|piece| !piece.is_empty()),
            };
            if piece.is_some() {
                return Ok(piece);
            }

            let Some(data) = next_data(self.incoming).await? else { return self.end().map(|()| None) };
            self.undecoded = data;
            if let Some(SignedHash { hasher, .. }) = &mut self.sha256 {
                hasher.update(&self.undecoded);
            }
        }
    }

    fn end(&mut self) -> Result<(), Error> {
        if self.sha256.take().is_some_and(|SignedHash { expected, hasher }| hex(hasher.finish()) != expected) {
            return Err(
                Code::XAmzContentSHA256Mismatch.because("the body does not match x-amz-content-sha256; nothing was written")
            );
        }

        let Some(decoder) = self.decoder.take() else { return Ok(()) };
        let announced = if self.needs_trailer { self.algorithm } else { None };
        match (&decoder.finish()?[..], announced) {
            ([], None) => Ok(()),
            ([(name, value)], Some(algorithm)) if *name == checksum_header(algorithm) => {
                self.declared.checksum = Some(Checksum::parse(algorithm, value).ok_or_else(|| invalid(name, value))?);
                Ok(())
            }
            _ => Err(Code::InvalidRequest.because("the trailers are not those that x-amz-trailer announces")),
        }
    }
}

impl Source for RequestBody<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.read().await.map_err(io::Error::other)
    }

    /// The size of hyper's read buffer.
    fn piece_bytes_max(&self) -> usize {
        HTTP_HEAD_BYTES_MAX
    }
}

/// A body that has no encoding or signature of S3.
pub(super) struct PlainBody<'a>(pub &'a mut Incoming);

impl Source for PlainBody<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        next_data(self.0).await.map_err(io::Error::other)
    }
}

async fn next_data(incoming: &mut Incoming) -> Result<Option<Bytes>, Error> {
    let Some(frame) = incoming.frame().await else { return Ok(None) };
    let frame = frame.map_err(|error| Code::IncompleteBody.because(format!("the body is truncated: {error}")))?;
    frame.into_data().map(Some).map_err(|_| unsupported("an HTTP trailer"))
}
