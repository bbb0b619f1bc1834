//! Decodes a body in the `aws-chunked` encoding, and verifies its signatures.
//!
//! ```text
//! HEX_LENGTH[;chunk-signature=SIGNATURE] CRLF DATA CRLF      repeated; the last has length 0, and neither data nor its CRLF
//! NAME:VALUE CRLF                                            trailers, the last of which may be their signature
//! CRLF
//! ```
//!
//! Data is passed on before its signature is known. That is safe, because a write takes effect only at the end of its body.

use super::signature::{SignatureChain, mismatch};
use crate::ops::s3::{Code, Error};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::{Buf, Bytes};

/// Fits a chunk's header or any checksum.
const LINE_BYTES_MAX: usize = 256;
/// A checksum, its signature, and the empty lines that some clients put around them.
const TRAILER_LINES_MAX: usize = 8;
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature:";

/// A decoder for one body. The default expects no signatures.
#[derive(Default)]
pub struct ChunkDecoder {
    state: State,
    line: Vec<u8>,
    signing: Option<Signing>,
    trailers: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Header,
    /// With the number of bytes that remain.
    Data(u64),
    EndOfData,
    Trailers,
}

struct Signing {
    chain: Box<SignatureChain>,
    /// The signature and the hash of the current chunk.
    signature: String,
    hasher: Context,
}

impl ChunkDecoder {
    pub(super) fn signed(chain: Box<SignatureChain>) -> ChunkDecoder {
        let signing = Signing { chain, signature: String::new(), hasher: Context::new(&SHA256) };
        ChunkDecoder { signing: Some(signing), ..ChunkDecoder::default() }
    }

    /// Consumes input up to the end of the next piece of data, which is never empty. `None` once all input is consumed.
    ///
    /// # Errors
    /// If the encoding or a signature is wrong.
    pub fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Error> {
        while !input.is_empty() {
            if let State::Data(remaining) = self.state {
                let piece = input.split_to(remaining.min(input.len() as u64) as usize);
                self.state =
                    if remaining == piece.len() as u64 { State::EndOfData } else { State::Data(remaining - piece.len() as u64) };
                if let Some(signing) = &mut self.signing {
                    signing.hasher.update(&piece);
                }
                return Ok(Some(piece));
            }

            let (end, has_end) = memchr::memchr(b'\n', input).map_or((input.len(), false), |at| (at + 1, true));
            if self.line.len() + end > LINE_BYTES_MAX {
                return Err(malformed("a line is too long"));
            }

            self.line.extend_from_slice(&input[..end]);
            input.advance(end);
            if has_end {
                let line = std::mem::take(&mut self.line);
                self.on_line(str::from_utf8(&line).map_err(|_| malformed("a line is not text"))?.trim_end_matches(['\r', '\n']))?;
            }
        }
        Ok(None)
    }

    /// Ends the body, and returns its trailers with lowercase names.
    ///
    /// # Errors
    /// If it is truncated, or their signature is wrong.
    pub fn finish(mut self) -> Result<Vec<(String, String)>, Error> {
        if self.state != State::Trailers || !self.line.is_empty() {
            return Err(Code::IncompleteBody.because("the chunked body is truncated"));
        }

        self.trailers.retain(|line| !line.is_empty());
        if let Some(signing) = &mut self.signing
            && !self.trailers.is_empty()
        {
            let last = self.trailers.pop().unwrap_or_default();
            let signed: String = self.trailers.iter().flat_map(|line| [line, "\n"]).collect();
            signing.chain.verify_trailers(&signed, last.strip_prefix(TRAILER_SIGNATURE).ok_or_else(mismatch)?.trim())?;
        }

        let parse = |line: &String| line.split_once(':').map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_string()));
        self.trailers.iter().map(|line| parse(line).ok_or_else(|| malformed("a trailer has no value"))).collect()
    }

    fn on_line(&mut self, line: &str) -> Result<(), Error> {
        match self.state {
            State::Header => {
                let (digits, signature) = line.split_once(";chunk-signature=").unwrap_or((line, ""));
                let length = match u64::from_str_radix(digits, 16) {
                    // `from_str_radix` accepts a sign.
                    Ok(length) if !digits.starts_with('+') => length,
                    _ => return Err(malformed("a chunk has no length")),
                };

                if let Some(signing) = &mut self.signing {
                    signing.signature = signature.to_string();
                }
                self.state = if length == 0 { State::Trailers } else { State::Data(length) };
                if length == 0 { self.verify_chunk() } else { Ok(()) }
            }
            State::EndOfData if line.is_empty() => {
                self.state = State::Header;
                self.verify_chunk()
            }
            State::Trailers if self.trailers.len() < TRAILER_LINES_MAX => {
                self.trailers.push(line.to_string());
                Ok(())
            }
            State::Trailers => Err(malformed("it has too many trailers")),
            State::Data(_) | State::EndOfData => Err(malformed("a chunk exceeds its length")),
        }
    }

    fn verify_chunk(&mut self) -> Result<(), Error> {
        let Some(Signing { chain, signature, hasher }) = &mut self.signing else { return Ok(()) };
        chain.verify_chunk(std::mem::replace(hasher, Context::new(&SHA256)).finish(), signature)
    }
}

fn malformed(reason: &str) -> Error {
    Code::InvalidRequest.because(format!("the aws-chunked body is invalid: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(body: &'static str, piece_bytes: usize) -> Result<(String, Vec<(String, String)>), Code> {
        let (mut decoder, mut data) = (ChunkDecoder::default(), String::new());
        for mut input in body.as_bytes().chunks(piece_bytes).map(Bytes::from_static) {
            while let Some(piece) = decoder.decode(&mut input).map_err(|error| error.code)? {
                data += str::from_utf8(&piece).unwrap();
            }
        }
        Ok((data, decoder.finish().map_err(|error| error.code)?))
    }

    #[test]
    fn the_result_does_not_depend_on_how_the_input_arrives() {
        let body = "3\r\na\r\n\r\nA\r\n0123456789\r\n0\r\nX-Sum: 1\n\r\n\r\n";
        for piece_bytes in 1..=body.len() {
            assert_eq!(decode(body, piece_bytes), Ok(("a\r\n0123456789".into(), vec![("x-sum".into(), "1".into())])));
        }
    }

    #[test]
    fn truncated_and_malformed_bodies_are_refused() {
        for body in ["", "1\r\n", "1\r\na", "1\r\na\r\n", "1\r\na\r\n0", "0\r\nx-sum:1"] {
            assert_eq!(decode(body, 3), Err(Code::IncompleteBody), "{body:?}");
        }
        for body in ["\r\n", "x\r\n", "+1\r\na\r\n0\r\n", "1\r\nab\r\n0\r\n", "0\r\nmore\r\n", "fffffffffffffffff\r\n"] {
            assert_eq!(decode(body, 3), Err(Code::InvalidRequest), "{body:?}");
        }
    }
}
