//! The hash of a key's live state. The trie sums these into Merkle hashes.
//!
//! Clients choose keys, paths and values, and the trie *adds* hashes, so anyone able to predict how input affects the hash could
//! make different replicas look equal. That rules out faster hashes such as keyed xxh3. SipHash is a pseudo-random function under a
//! 128-bit key, which is stored in membership change 0 and never shown to clients. The 1-3 variant is the usual choice for hash
//! tables, whose outputs are likewise hidden.

use super::packed::VersionRef;
use super::version::Version;
use super::{Dot, Entry, Kind};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// Hashes the key and, for each live version in (path, dot) order, its dot, kind, expiry, path and value CRC-32C. Excludes the
/// context, timestamps and lives (a dot determines both). Returns 0 if nothing is live, so a deleted key does not affect the
/// Merkle hash.
pub fn leaf_hash(key: &[u8], entry: &Entry, hash_key: &[u8; 16]) -> u64 {
    if entry.live().is_empty() {
        return 0;
    }

    let mut hasher = LeafHasher::new(key, hash_key);
    for version in entry.live() {
        hasher.add(version);
    }
    hasher.finish()
}

/// Computes the [`leaf_hash`] of an entry one version at a time.
#[derive(Debug)]
pub(crate) struct LeafHasher(SipHasher13);

impl LeafHasher {
    pub fn new(key: &[u8], hash_key: &[u8; 16]) -> LeafHasher {
        LeafHasher(hasher_for_key(key, hash_key))
    }

    #[inline]
    pub fn add(&mut self, version: &Version) {
        self.add_ref(version.into());
    }

    #[inline]
    pub(super) fn add_ref(&mut self, VersionRef { dot, path, kind, value, expires_at, .. }: VersionRef<'_>) {
        self.0.write(&fixed_fields(dot, kind, expires_at.to_stored(), path.len(), value));
        self.0.write(path);
    }

    pub fn finish(&self) -> u64 {
        self.0.finish()
    }
}

/// The hash of one version. Their sum identifies a state as [`leaf_hash`] does, and can be updated in constant time.
pub(crate) fn version_hash(key: &[u8], version: &Version, hash_key: &[u8; 16]) -> u64 {
    let mut hasher = LeafHasher::new(key, hash_key);
    hasher.add(version);
    hasher.finish()
}

/// Fast path of `leaf_hash` for an entry with a single version at the root path.
pub fn plain_leaf_hash(key: &[u8], dot: Dot, kind: Kind, expiry_ms: u64, value: &[u8], hash_key: &[u8; 16]) -> u64 {
    let fixed = fixed_fields(dot, kind, expiry_ms, 0, value);
    let mut buffer = [0; 128];
    let bytes = 8 + key.len() + fixed.len();
    if bytes > buffer.len() {
        let mut hasher = hasher_for_key(key, hash_key);
        hasher.write(&fixed);
        return hasher.finish();
    }

    // Most keys are short enough to hash in one call.
    buffer[..8].copy_from_slice(&(key.len() as u64).to_le_bytes());
    buffer[8..8 + key.len()].copy_from_slice(key);
    buffer[8 + key.len()..bytes].copy_from_slice(&fixed);
    SipHasher13::new_with_key(hash_key).hash(&buffer[..bytes])
}

/// Variable-length fields are length-prefixed, so the hash input is unambiguous.
fn hasher_for_key(key: &[u8], hash_key: &[u8; 16]) -> SipHasher13 {
    let mut hasher = SipHasher13::new_with_key(hash_key);
    hasher.write(&(key.len() as u64).to_le_bytes());
    hasher.write(key);
    hasher
}

/// Packs a version's fixed-size fields for a single write; many small writes would cost more than the hashing.
fn fixed_fields(dot: Dot, kind: Kind, expiry_ms: u64, path_bytes: usize, value: &[u8]) -> [u8; 32] {
    let mut fixed = [0; 32];
    fixed[..8].copy_from_slice(&dot.actor.0.to_le_bytes());
    fixed[8..16].copy_from_slice(&dot.counter.to_le_bytes());
    fixed[16..24].copy_from_slice(&expiry_ms.to_le_bytes());
    fixed[24..28].copy_from_slice(&crc32c::crc32c(value).to_le_bytes());
    // A path has at most 4,096 bytes, so its length and the kind fit in one word.
    fixed[28..].copy_from_slice(&((path_bytes as u32) << 8 | kind as u32).to_le_bytes());
    fixed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::{check, entry, version};
    use crate::vclock::{DotSet, ExpiresAt, Path};
    use proptest::prelude::*;

    const KEY: [u8; 16] = *b"0123456789abcdef";

    #[test]
    fn plain_fast_path_gives_the_same_hash() {
        check("plain hashes", 2_000, (version(Just(Path::ROOT)), any::<Vec<u8>>()), |(version, key)| {
            let Version { dot, kind, value, expires_at, .. } = version.clone();
            let entry = Entry::new(vec![version], DotSet::new());
            prop_assert_eq!(leaf_hash(&key, &entry, &KEY), plain_leaf_hash(&key, dot, kind, expires_at.to_stored(), &value, &KEY));
            Ok(())
        });
    }

    #[test]
    fn hash_depends_on_live_state_but_not_context() {
        check("hashes", 2_000, (entry(), any::<prop::sample::Index>(), 0usize..8), |(entry, which, part)| {
            let hash = leaf_hash(b"key", &entry, &KEY);
            let (mut versions, _) = entry.clone().split();
            prop_assert_eq!(leaf_hash(b"key", &Entry::new(versions.clone(), DotSet::new()), &KEY), hash);
            if versions.is_empty() {
                prop_assert_eq!(hash, 0);
                return Ok(());
            }
            let version = which.index(versions.len());
            let version = &mut versions[version];
            match part {
                0 => version.dot.actor.0 ^= 1 << 63,
                1 => version.dot.counter ^= 1 << 40,
                2 => version.path = version.path.push("more").unwrap(),
                3 => version.kind = if version.kind == Kind::Scalar { Kind::Array } else { Kind::Scalar },
                4 => version.value = [&version.value[..], b"!"].concat().into(),
                5 => version.expires_at = ExpiresAt::from_stored(version.expires_at.to_stored() ^ 1),
                6 => prop_assert_ne!(leaf_hash(b"kez", &entry, &KEY), hash),
                _ => prop_assert_ne!(leaf_hash(b"key", &entry, b"0123456789abcdeg"), hash),
            }
            if part < 6 {
                prop_assert_ne!(leaf_hash(b"key", &Entry::new(versions, DotSet::new()), &KEY), hash);
            }
            Ok(())
        });
    }

    #[test]
    fn hash_has_full_avalanche() {
        let (mut flipped, mut cases) = (0, 0);
        for counter in 0..200u64 {
            let hash = |counter, value: &[u8]| {
                let dot = Dot { actor: super::super::Actor(7), counter };
                plain_leaf_hash(b"key", dot, Kind::Bytes, 0, value, &KEY)
            };
            for bit in 0..64 {
                flipped += (hash(counter, b"v") ^ hash(counter ^ 1 << bit, b"v")).count_ones();
                flipped += (hash(counter, b"v") ^ hash(counter, format!("v{bit}").as_bytes())).count_ones();
                cases += 2;
            }
        }
        let mean = f64::from(flipped) / f64::from(cases);
        println!("{mean:.2} of 64 bits flip on average over {cases} cases");
        assert!((31.5..32.5).contains(&mean));
    }
}
