//! The bytes of an object and the way it is written. Both follow from its path and version, so that any reader can verify it.

use crate::chaos::applications::updates::Version;
use crate::rng::SimRng;
use henge::unstable::limits::OBJECT_CHUNK_BYTES;
use md5::{Digest, Md5};
use twox_hash::XxHash3_64;

/// A larger object is stored in chunks.
const INLINE_BYTES_MAX: u64 = 64 << 10;
/// S3 requires this of every part but the last.
const PART_BYTES_MIN: u64 = 5 << 20;
/// Enough for every version to have its own ETag.
const BYTES_MIN: u64 = 32;
const BYTES_MAX: u64 = 2 * OBJECT_CHUNK_BYTES as u64 + 1_000;
/// Generating only this much is fast. It is prime, so a chunk or part in the wrong place changes the bytes.
const PERIOD_BYTES: usize = 1_021;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Form {
    Inline,
    Chunked,
    /// A multipart upload, whose result may be inline or chunked.
    OnePart,
    /// A multipart upload. It is rare, because its first part must have 5 MiB.
    TwoParts,
}

#[derive(Clone)]
pub(super) struct Content {
    pub form: Form,
    pub data: String,
}

impl Content {
    pub fn of(path: &str, version: Version) -> Content {
        let mut rng = SimRng::new(XxHash3_64::oneshot(format!("{path} {version:?}").as_bytes()), 0);
        let form = [Form::Inline, Form::Chunked, Form::OnePart, Form::TwoParts][rng.weighted(&[50, 25, 23, 2])];
        let length = match form {
            Form::Inline => rng.log_uniform(BYTES_MIN, INLINE_BYTES_MAX),
            Form::Chunked => rng.log_uniform(INLINE_BYTES_MAX + 1, BYTES_MAX),
            Form::OnePart => rng.log_uniform(INLINE_BYTES_MAX / 16, BYTES_MAX),
            Form::TwoParts => PART_BYTES_MIN + rng.log_uniform(BYTES_MIN, INLINE_BYTES_MAX),
        } as usize;
        let period: String = (0..PERIOD_BYTES.min(length)).map(|_| char::from(b'a' + rng.below(26) as u8)).collect();
        let mut data = period.repeat(length.div_ceil(PERIOD_BYTES));
        data.truncate(length);
        Content { form, data }
    }

    pub fn is_multipart(&self) -> bool {
        matches!(self.form, Form::OnePart | Form::TwoParts)
    }

    pub fn parts(&self) -> Vec<&str> {
        if self.form == Form::TwoParts {
            <[&str; 2]>::from(self.data.split_at(PART_BYTES_MIN as usize)).into()
        } else {
            vec![&self.data]
        }
    }

    /// The ETag that S3 defines for it, without quotes.
    pub fn etag(&self) -> String {
        if !self.is_multipart() {
            return format!("{:032x}", u128::from_be_bytes(Md5::digest(&self.data).into()));
        }
        let digests: Vec<u8> = self.parts().into_iter().flat_map(Md5::digest).collect();
        format!("{:032x}-{}", u128::from_be_bytes(Md5::digest(digests).into()), self.parts().len())
    }

    /// Describes the first difference, if there is one.
    pub fn compare(&self, found: &str) -> Option<String> {
        (found != self.data).then(|| {
            let offset = found.bytes().zip(self.data.bytes()).take_while(|(found, expected)| found == expected).count();
            format!("CORRUPT from byte {offset} of {}; it was written with {} as {:?}", found.len(), self.data.len(), self.form)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_shifted_and_foreign_bytes_are_found() {
        let contents = || (0..).map(|update| Content::of("/b/k", Version { amount: 0, update }));
        let [content, again] = [(); 2].map(|()| contents().find(|content| content.form == Form::TwoParts).unwrap());
        assert_eq!(content.compare(&again.parts().concat()), None);
        let (parts, other) = (content.parts(), contents().find(|content| content.form == Form::Chunked).unwrap());
        let with_foreign_end = [parts[0], &other.data[..parts[1].len()]].concat();
        for found in [parts[0], &[parts[1], parts[0]].concat(), &with_foreign_end] {
            assert!(content.compare(found).is_some());
        }
    }
}
