//! The digests of S3: an MD5 for every ETag, and an optional checksum of the client's choice.

use crate::ops::Runtime;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use std::fmt;

/// CRCs that are combined before other tasks get a turn. Each squares a matrix for every bit of its part's length.
const CRCS_PER_TURN: usize = 8;

/// The variants' names are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// The input to the checksum of a multipart object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChecksumKind {
    /// The object's bytes.
    FullObject,
    /// The checksums of its parts.
    Composite,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checksum {
    pub algorithm: Algorithm,
    /// A CRC is big-endian.
    pub digest: Bytes,
    /// The number of parts of a composite checksum; otherwise 0.
    pub parts: u16,
}

/// The digests of one request's data.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Digests {
    pub md5: u128,
    pub checksum: Option<Checksum>,
}

/// Computes [`Digests`].
#[derive(Default)]
pub struct Digester {
    md5: Md5,
    checksum: Option<(Algorithm, Hasher)>,
}

enum Hasher {
    Crc(Box<crc_fast::Digest>),
    Sha(Box<Context>),
}

impl Algorithm {
    pub const ALL: [Algorithm; 5] = [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];

    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Crc32 => "CRC32",
            Algorithm::Crc32c => "CRC32C",
            Algorithm::Crc64Nvme => "CRC64NVME",
            Algorithm::Sha1 => "SHA1",
            Algorithm::Sha256 => "SHA256",
        }
    }

    /// Ignores case.
    pub fn named(name: &str) -> Option<Algorithm> {
        Algorithm::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    /// The kind of a multipart object's checksum, given the client's choice. `None` if S3 has no such combination.
    pub fn kind(self, chosen: Option<ChecksumKind>) -> Option<ChecksumKind> {
        match (self, chosen) {
            (Algorithm::Crc64Nvme, Some(ChecksumKind::Composite)) => None,
            (Algorithm::Sha1 | Algorithm::Sha256, Some(ChecksumKind::FullObject)) => None,
            (Algorithm::Crc64Nvme, _) => Some(ChecksumKind::FullObject),
            (_, chosen) => chosen.or(Some(ChecksumKind::Composite)),
        }
    }

    fn digest_bytes(self) -> usize {
        match self {
            Algorithm::Crc32 | Algorithm::Crc32c => 4,
            Algorithm::Crc64Nvme => 8,
            Algorithm::Sha1 => 20,
            Algorithm::Sha256 => 32,
        }
    }

    fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Algorithm::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Algorithm::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Algorithm::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            Algorithm::Sha1 | Algorithm::Sha256 => None,
        }
    }

    fn hasher(self) -> Hasher {
        match self.crc() {
            Some(crc) => Hasher::Crc(crc_fast::Digest::new(crc).into()),
            None => Hasher::Sha(Context::new(if self == Algorithm::Sha1 { &SHA1_FOR_LEGACY_USE_ONLY } else { &SHA256 }).into()),
        }
    }
}

impl Hasher {
    fn update(&mut self, data: &[u8]) {
        match self {
            Hasher::Crc(crc) => crc.update(data),
            Hasher::Sha(context) => context.update(data),
        }
    }

    fn finish(self, algorithm: Algorithm) -> Checksum {
        match self {
            Hasher::Crc(crc) => Checksum::of_crc(algorithm, crc.finalize()),
            Hasher::Sha(context) => Checksum { algorithm, digest: Bytes::copy_from_slice(context.finish().as_ref()), parts: 0 },
        }
    }
}

impl Checksum {
    /// Parses base64, followed by `-PARTS` for a composite checksum.
    pub fn parse(algorithm: Algorithm, text: &str) -> Option<Checksum> {
        let (encoded, parts) = match text.split_once('-') {
            Some((encoded, parts)) => (encoded, parts.parse().ok()?),
            None => (text, 0),
        };
        Some(Checksum { algorithm, digest: STANDARD.decode(encoded).ok()?.into(), parts }).filter(Checksum::is_valid)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.digest.len() == self.algorithm.digest_bytes()
    }

    pub fn kind(&self) -> ChecksumKind {
        if self.parts == 0 { ChecksumKind::FullObject } else { ChecksumKind::Composite }
    }

    /// The checksum of an object, from the checksum and length of each part. Requires: the algorithm has this kind.
    pub(super) async fn of_parts(
        runtime: &impl Runtime,
        algorithm: Algorithm,
        kind: ChecksumKind,
        parts: &[(Checksum, u64)],
    ) -> Checksum {
        if kind == ChecksumKind::FullObject
            && let Some(crc) = algorithm.crc()
        {
            let number = |checksum: &Checksum| checksum.digest.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            let mut combined = 0;
            for (index, (part, length)) in parts.iter().enumerate() {
                if (index + 1).is_multiple_of(CRCS_PER_TURN) {
                    runtime.yield_now().await;
                }
                combined = crc_fast::checksum_combine(crc, combined, number(part), *length);
            }
            return Checksum::of_crc(algorithm, combined);
        }

        let mut hasher = algorithm.hasher();
        for (part, _) in parts {
            hasher.update(&part.digest);
        }
        Checksum { parts: parts.len() as u16, ..hasher.finish(algorithm) }
    }

    fn of_crc(algorithm: Algorithm, crc: u64) -> Checksum {
        let digest = Bytes::copy_from_slice(&crc.to_be_bytes()[size_of::<u64>() - algorithm.digest_bytes()..]);
        Checksum { algorithm, digest, parts: 0 }
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(&self.digest))?;
        if self.parts == 0 { Ok(()) } else { write!(f, "-{}", self.parts) }
    }
}

impl Digester {
    pub fn new(algorithm: Option<Algorithm>) -> Digester {
        Digester { md5: Md5::new(), checksum: algorithm.map(|algorithm| (algorithm, algorithm.hasher())) }
    }

    pub fn algorithm(&self) -> Option<Algorithm> {
        self.checksum.as_ref().map(|(algorithm, _)| *algorithm)
    }

    pub fn update(&mut self, data: &[u8]) {
        self.md5.update(data);
        if let Some((_, hasher)) = &mut self.checksum {
            hasher.update(data);
        }
    }

    pub fn finish(self) -> Digests {
        let checksum = self.checksum.map(|(algorithm, hasher)| hasher.finish(algorithm));
        Digests { md5: u128::from_be_bytes(self.md5.finalize().into()), checksum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::testing::{MockBackend, run};
    use crate::vclock::testing::check;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn digests(algorithm: Algorithm, data: &[u8]) -> (u128, Checksum) {
        let mut digester = Digester::new(Some(algorithm));
        digester.update(data);
        let Digests { md5, checksum } = digester.finish();
        (md5, checksum.unwrap())
    }

    #[test]
    fn each_algorithm_gives_its_check_value() {
        let expected = [
            "cbf43926",
            "e3069283",
            "ae8b14860a799888",
            "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
            "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
        ];
        for (algorithm, expected) in Algorithm::ALL.into_iter().zip(expected) {
            let (md5, checksum) = digests(algorithm, b"123456789");
            assert_eq!((md5, format!("{:x}", checksum.digest).as_str()), (0x25f9e794323b453885f5181f1b624d0b, expected));
            assert_eq!(Checksum::parse(algorithm, &checksum.to_string()), Some(checksum));
        }
    }

    #[test]
    fn other_tasks_run_while_the_crcs_of_many_parts_are_combined() {
        let runtime = MockBackend::default();
        let algorithm = Algorithm::Crc64Nvme;
        let parts = vec![(digests(algorithm, b"x").1, 1); 10_000];

        let combined = run(Checksum::of_parts(&runtime, algorithm, ChecksumKind::FullObject, &parts));
        assert_eq!(combined, digests(algorithm, &[b'x'; 10_000]).1);
        assert!(runtime.yields.get() >= 1_000);
    }

    #[test]
    fn the_combined_crc_of_parts_is_that_of_the_whole() {
        check("combined CRCs", 100, (0..3usize, vec(vec(any::<u8>(), 0..200), 1..4)), |(index, parts)| {
            let algorithm = Algorithm::ALL[index];
            let listed: Vec<_> = parts.iter().map(|part| (digests(algorithm, part).1, part.len() as u64)).collect();
            prop_assert_eq!(
                run(Checksum::of_parts(&MockBackend::default(), algorithm, ChecksumKind::FullObject, &listed)),
                digests(algorithm, &parts.concat()).1
            );
            Ok(())
        });
    }
}
