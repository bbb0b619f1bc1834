//! Maps keys to partitions. Clients in other languages can check their implementation against the golden tables in the tests.
//!
//! The partition count is fixed when the cluster is formed, and peers own whole partitions. This is Dynamo's strategy 3 (SOSP 2007,
//! §6.2), which decouples partitioning from placement.

use super::database::key_name;
use memchr::memchr;
use serde::{Deserialize, Serialize};
use std::fmt;
use twox_hash::XxHash3_64;

/// A partition number in `0..partitions`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct PartitionId(pub u16);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The hashed part of a key: the bytes between its first `{` and the next `}` if there are any, otherwise the whole key.
///
/// This is the Redis hash tag rule, so `{user7}:cart` and `{user7}:orders` share a partition. Only the first `{` counts, even if
/// its tag is empty: `a{}{b}` is hashed whole. The prefix of a numbered database is not hashed.
pub fn routing_key(key: &[u8]) -> &[u8] {
    let key = key_name(key);
    let Some(open) = memchr(b'{', key) else { return key };
    let inside = &key[open + 1..];
    match memchr(b'}', inside) {
        Some(close) if close > 0 => &inside[..close],
        _ => key,
    }
}

/// The 64-bit hash of the routing key: xxh3 with seed 0 and the default secret.
pub fn routing_hash(key: &[u8]) -> u64 {
    XxHash3_64::oneshot(routing_key(key))
}

/// The partition of a key: the top log2(`partitions`) bits of its [`routing_hash`].
///
/// Requires: `partitions` is a power of two.
pub fn partition_of(key: &[u8], partitions: u16) -> PartitionId {
    assert!(partitions.is_power_of_two(), "the partition count must be a power of two, got {partitions}");
    let shift = u64::BITS - partitions.trailing_zeros();
    // With one partition the shift is by 64 bits, which would overflow.
    PartitionId(routing_hash(key).checked_shr(shift).unwrap_or(0) as u16)
}

/// A partition's position on the ring: p · 2^64 / `partitions`.
///
/// Panics unless `partitions` is a power of two greater than the partition number.
pub(super) fn position(partition: PartitionId, partitions: u16) -> u64 {
    assert!(partitions.is_power_of_two() && partition.0 < partitions);
    u64::from(partition.0).checked_shl(u64::BITS - partitions.trailing_zeros()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `abc…zabc…`, this many bytes.
    fn letters(length: usize) -> Vec<u8> {
        (0..length).map(|i| b'a' + (i % 26) as u8).collect()
    }

    #[test]
    fn routing_key_follows_the_redis_hash_tag_rule() {
        for (key, expected) in [
            ("", ""),
            ("plain", "plain"),
            ("{user1000}.following", "user1000"),
            ("{user1000}.followers", "user1000"),
            ("foo{}{bar}", "foo{}{bar}"),
            ("foo{{bar}}zap", "{bar"),
            ("foo{bar}{zap}", "bar"),
            ("foo{bar", "foo{bar"),
            ("foo}bar{", "foo}bar{"),
            ("}{a}", "a"),
            ("{}", "{}"),
            ("{", "{"),
            ("a{b}", "b"),
        ] {
            assert_eq!(routing_key(key.as_bytes()), expected.as_bytes(), "{key}");
        }
    }

    #[test]
    fn partitions_match_golden_values() {
        for (length, hash, partition) in GOLDEN {
            let key = letters(length);
            assert_eq!((routing_hash(&key), partition_of(&key, 256).0), (hash, partition), "length {length}");
        }
        for (key, hash, partition) in GOLDEN_HASH_TAGS {
            assert_eq!((routing_hash(key.as_bytes()), partition_of(key.as_bytes(), 256).0), (hash, partition), "{key}");
        }
    }

    #[test]
    fn a_partition_is_the_top_bits_of_the_hash() {
        let key = b"somewhere";
        for bits in 0..=12 {
            let expected = if bits == 0 { 0 } else { routing_hash(key) >> (64 - bits) };
            assert_eq!(u64::from(partition_of(key, 1 << bits).0), expected);
        }
    }

    #[test]
    fn partitions_are_evenly_spaced_on_the_ring() {
        assert_eq!(position(PartitionId(0), 1), 0);
        assert_eq!(position(PartitionId(1), 2), 1 << 63);
        assert_eq!(position(PartitionId(255), 256), 255 << 56);
    }

    /// (key length, hash, partition out of 256) for the keys `abc…zabc…`. Exercises each of xxh3's length classes. Generated with
    /// the reference implementation.
    const GOLDEN: [(usize, u64, u16); 14] = [
        (0, 0x2d06_8005_38d3_94c2, 45),
        (1, 0xe6c6_32b6_1e96_4e1f, 230),
        (3, 0x78af_5f94_892f_3950, 120),
        (4, 0x6497_a96f_53a8_9890, 100),
        (8, 0x6f45_a768_42a9_6483, 111),
        (9, 0xe0dd_e4fc_1745_90a0, 224),
        (16, 0x3d3c_cac9_af14_d8a8, 61),
        (17, 0xca7f_3571_df47_cacf, 202),
        (128, 0x3e99_edc6_c76f_21c6, 62),
        (129, 0x852c_b206_08c9_d2c7, 133),
        (240, 0xea0e_0f78_1882_32ed, 234),
        (241, 0xbb0a_906a_f5b5_c211, 187),
        (1024, 0x5e6a_406e_1271_65a8, 94),
        (4096, 0x418f_6f6a_7591_3ff3, 65),
    ];

    /// (key, routing hash, partition of 256).
    const GOLDEN_HASH_TAGS: [(&str, u64, u16); 5] = [
        ("{user1000}.following", 0xb03c_8988_cdc1_c874, 176),
        ("{user1000}.followers", 0xb03c_8988_cdc1_c874, 176),
        ("foo{}{bar}", 0xc183_e667_8835_189c, 193),
        ("foo{{bar}}zap", 0xa361_0095_f98f_8e10, 163),
        ("schlüssel", 0x1aca_8ef6_171a_20de, 26),
    ];
}
