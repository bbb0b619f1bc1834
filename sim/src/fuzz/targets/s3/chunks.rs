//! Bodies in the `aws-chunked` encoding. The decoder expects no signatures, and so skips those that it finds.

use super::super::{no_fix_up, no_structure};
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use crate::rng::SimRng;
use bytes::Bytes;
use henge::unstable::s3::{ChunkDecoder, Error};
use twox_hash::XxHash3_64;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "s3-chunks",
        seeds,
        dictionary: &[
            b"\r\n",
            b"\n",
            b"0\r\n",
            b"1\r\na\r\n",
            b";chunk-signature=",
            b"ffffffffffffffff",
            b"+",
            b"a:b\r\n",
            b"\xc3\xa4",
        ],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // The data, in a vector that grows, and the trailers.
        memory_max: |bytes| 2_048 + 4 * bytes,
    }]
}

fn seeds() -> Vec<Vec<u8>> {
    let (signature, data) = ("ab".repeat(32), "data\r\n".repeat(50));
    let signed = format!("12c;chunk-signature={signature}\r\n{data}\r\n0;chunk-signature={signature}\r\n");
    let with_trailers = format!("{signed}x-amz-checksum-crc32:y/Q5Jg==\r\nx-amz-trailer-signature:{signature}\r\n\r\n");
    ["0\r\n\r\n", "3\r\na\r\n\r\nA\r\n0123456789\r\n0\r\nX-Sum: 1\n\r\n\r\n", &signed, &with_trailers].map(Vec::from).into()
}

#[derive(PartialEq, Debug)]
struct Decoded {
    /// Including what preceded an error.
    data: Vec<u8>,
    trailers: Result<Vec<(String, String)>, Error>,
}

fn decode(mut input: Bytes, mut piece_bytes: impl FnMut() -> usize) -> Decoded {
    let (mut decoder, mut data) = (ChunkDecoder::default(), Vec::new());
    while !input.is_empty() {
        let mut piece = input.split_to(piece_bytes().min(input.len()));
        loop {
            match decoder.decode(&mut piece) {
                Ok(Some(decoded)) => {
                    assert!(!decoded.is_empty(), "a piece of data is never empty");
                    data.extend_from_slice(&decoded);
                }
                Ok(None) => break,
                Err(error) => return Decoded { data, trailers: Err(error) },
            }
        }
        assert!(piece.is_empty(), "the decoder stops only at the end of its input");
    }
    Decoded { data, trailers: decoder.finish() }
}

/// The result does not depend on how the input is split, and any input survives being the data of a body.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (bytes, mut rng) = (Bytes::copy_from_slice(input), SimRng::new(XxHash3_64::oneshot(input), 0));
    let mut random_bytes = || rng.log_uniform(1, 400) as usize;
    let whole = probe.decode(|| decode(bytes.clone(), || usize::MAX));
    for split in [probe.decode(|| decode(bytes.clone(), || 1)), probe.decode(|| decode(bytes.clone(), &mut random_bytes))] {
        if split != whole {
            return Err(format!("it gives {whole:?} at once, but {split:?} in pieces"));
        }
    }
    let chunks =
        input.chunks(random_bytes()).flat_map(|chunk| [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
    let encoded = decode(chunks.chain(*b"0\r\n\r\n").collect(), random_bytes);
    if encoded.data != input || encoded.trailers != Ok(Vec::new()) {
        return Err(format!("as the data of a body, it becomes {encoded:?}"));
    }
    match whole.trailers {
        Ok(trailers) => Ok(Outcome::Accepted(outcome_class("chunks", &[whole.data.len(), trailers.len()]))),
        Err(error) => Ok(rejected(&error)),
    }
}
