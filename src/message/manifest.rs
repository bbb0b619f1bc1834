//! The manifest of a large object, and the internal keys that hold its data.
//!
//! ```text
//! INTERNAL_PREFIX | 'r' | {tag} | id              control record, in the partition of the user's key
//! INTERNAL_PREFIX | 'c' | {tag} | id | index u32  chunk
//! INTERNAL_PREFIX | 't' | {tag} | id | index u8   page of a multipart upload's table, in the partition of the record
//! ```
//!
//! The hash tag selects one of `PARTITIONS_MAX` *slots*, so the ring places these keys like any other, whatever its partition count.

use super::extent::{Extent, deserialize_extents};
use super::journal_key::is_journal_pointer;
use super::key_group::{KeyGroup, slot_of};
use super::{Body, DatabaseId, Failure, FailureKind, Found, KeySnapshot, Typed, Value, key_name};
use crate::base::msgpack;
use crate::broken::mutant;
use crate::limits::{KEY_BYTES_MAX, OBJECT_BYTES_MAX, PARTITIONS_MAX, VALUE_BYTES_MAX};
use crate::vclock::version::Version;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The start of every internal key. Its last ten bytes were drawn at random, so no key stored by an earlier release has it.
pub const INTERNAL_PREFIX: &[u8; 16] = b"\xffhenge\x9c\x41\xe7\x0b\xd2\x58\xa6\x13\xf4\x8e";
/// The content type under which a manifest is stored. Clients cannot write it.
const MANIFEST_TYPE: &str = "application/vnd.henge.object-9c41e70bd258a613f48e";
/// The distance between the slots of consecutive stripes: odd, and near the golden section, which spreads any run evenly.
const STRIPE_STRIDE: u64 = 2_531;
/// See [`Manifest::striping`].
const SPREAD: u32 = 1 << 31;

/// True for a key that only the object layer may use.
#[inline]
pub fn is_internal_key(key: &[u8]) -> bool {
    is_reserved_name(key) && DatabaseId::of(key).is_default()
}

/// True for an internal key, or one of a numbered database. No database has a key of that name.
#[inline]
pub(crate) fn is_reserved_name(name: &[u8]) -> bool {
    name.first_chunk() == Some(INTERNAL_PREFIX)
}

/// A cursor from which an ascending scan finds no reserved name.
pub(crate) fn behind_reserved_names() -> Vec<u8> {
    [&INTERNAL_PREFIX[..], &[u8::MAX; KEY_BYTES_MAX]].concat()
}

#[inline]
pub(crate) fn is_chunk_key(key: &[u8]) -> bool {
    is_internal_key(key) && matches!(InternalKey::parse(key), Some(InternalKey::Chunk(..)))
}

/// True for the key of a control record.
pub(crate) fn is_record_key(key: &[u8]) -> bool {
    matches!(InternalKey::parse(key), Some(InternalKey::Record(_)))
}

/// True for a key that is written even when space is short, since reclaiming space depends on it.
pub(crate) fn may_use_reserve(key: &[u8]) -> bool {
    mutant!(JournalPointersNeedSpace, return is_record_key(key));
    is_record_key(key) || is_journal_pointer(key)
}

/// Fails if a client must not use this key or write this value.
#[inline]
pub(crate) fn check_unreserved(key: &[u8], body: Option<&Body>) -> Result<(), Failure> {
    if let Some(Body::Typed(typed)) = body {
        typed.check_writable().map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?;
    }
    let is_reserved_key =
        is_reserved_name(key) && (is_internal_key(key) || key_name(key).is_empty() || is_reserved_name(key_name(key)));
    match is_reserved_key || matches!(body, Some(Body::Typed(typed)) if Manifest::is_reserved(typed)) {
        true => Err(reserved()),
        false => Ok(()),
    }
}

/// Fails if an encoded snapshot holds a manifest, which only an upload may write.
pub(crate) fn check_no_manifest(packed: &Bytes) -> Result<(), Failure> {
    let is_manifest = |version: &Version| Typed::stored_in(version).is_some_and(|typed| Manifest::is_reserved(&typed));
    // Values are encoded verbatim, so the search saves decoding all other snapshots.
    let has_manifest = memchr::memmem::find(packed, MANIFEST_TYPE.as_bytes()).is_some()
        && KeySnapshot::decode(packed).is_ok_and(|snapshot| snapshot.live().iter().any(is_manifest));
    if has_manifest { Err(reserved()) } else { Ok(()) }
}

fn reserved() -> Failure {
    Failure::new(FailureKind::BadRequest, "this key prefix or content type is reserved for the parts of large values")
}

/// Identifies one upload. The low 12 bits are the slot of the user's key, and the others are random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ObjectId(pub(super) u128);

/// A parsed internal key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum InternalKey {
    /// The control record of an object.
    Record(ObjectId),
    /// A chunk of an object, with its index.
    Chunk(ObjectId, u32),
    /// A page of the table of its parts, while it is being assembled.
    Table(ObjectId, u8),
}

impl ObjectId {
    /// The id of an upload to `key`.
    pub fn new(key: &[u8], random: u128) -> ObjectId {
        ObjectId(random - random % u128::from(PARTITIONS_MAX) + u128::from(slot_of(key)))
    }

    /// The key of its control record.
    pub fn record_key(self) -> Bytes {
        self.home().key(b'r', &[])
    }

    pub(crate) fn table_key(self, page: u8) -> Bytes {
        self.home().key(b't', &[page])
    }

    pub(crate) fn bits(self) -> u128 {
        self.0
    }

    /// The inverse of `Display`.
    pub(crate) fn parse(digits: &str) -> Option<ObjectId> {
        u128::from_str_radix(digits, 16).ok().map(ObjectId).filter(|id| id.to_string() == digits)
    }

    /// The group of its record.
    pub(crate) fn home(self) -> KeyGroup {
        KeyGroup::new(self, (self.0 % u128::from(PARTITIONS_MAX)) as u16)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl InternalKey {
    /// `None` for any other key.
    pub fn parse(key: &[u8]) -> Option<InternalKey> {
        let (kind, rest) = key.strip_prefix(INTERNAL_PREFIX)?.split_first()?;
        let (id, suffix) = rest[memchr::memchr(b'}', rest)? + 1..].split_first_chunk()?;
        let id = ObjectId(u128::from_be_bytes(*id));
        match (kind, suffix) {
            (b'r', []) => Some(InternalKey::Record(id)),
            (b'c', index) => Some(InternalKey::Chunk(id, u32::from_be_bytes(index.try_into().ok()?))),
            (b't', [page]) => Some(InternalKey::Table(id, *page)),
            _ => None,
        }
    }
}

/// The value stored under the key of a large object. Its size depends only on the number of parts that were uploaded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "StoredManifest", into = "StoredManifest")]
#[non_exhaustive]
pub struct Manifest {
    /// Names the chunks.
    pub id: ObjectId,
    /// The size of the object, in bytes.
    pub length: u64,
    /// The size of every chunk but the last of a part.
    pub chunk_bytes: u32,
    /// The number of consecutive chunks that share a partition.
    pub stripe_chunks: u32,
    /// The XXH3-64 hash of the object, as `xxhsum -H3` prints it. Of an object in several parts, it is a hash of their hashes.
    pub checksum: u64,
    /// The object's content type; empty for none.
    pub content_type: String,
    /// The parts of a multipart upload; otherwise empty.
    pub(crate) extents: Vec<Extent>,
    /// The attributes of the typed value that holds the manifest.
    pub(crate) attributes: Bytes,
    /// True if the first stripe is in a random partition instead of that of the user's key.
    pub(crate) is_spread: bool,
}

/// The encoding of a manifest. Its decoder rejects further fields, so `is_spread` is a bit of `striping`.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Manifest")]
struct StoredManifest {
    id: ObjectId,
    length: u64,
    chunk_bytes: u32,
    #[serde(rename = "stripe_chunks")]
    striping: u32,
    checksum: u64,
    content_type: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "deserialize_extents")]
    extents: Vec<Extent>,
}

impl From<StoredManifest> for Manifest {
    fn from(StoredManifest { id, length, chunk_bytes, striping, checksum, content_type, extents }: StoredManifest) -> Manifest {
        Manifest { length, checksum, content_type, extents, ..Manifest::empty(id, chunk_bytes, striping) }
    }
}

impl From<Manifest> for StoredManifest {
    fn from(manifest: Manifest) -> StoredManifest {
        let Manifest { id, length, chunk_bytes, stripe_chunks, checksum, content_type, extents, is_spread, .. } = manifest;
        StoredManifest {
            id,
            length,
            chunk_bytes,
            striping: Manifest::striping(stripe_chunks, is_spread),
            checksum,
            content_type,
            extents,
        }
    }
}

impl Manifest {
    /// The manifest of an object that has no data yet.
    pub(crate) fn empty(id: ObjectId, chunk_bytes: u32, striping: u32) -> Manifest {
        Manifest {
            id,
            length: 0,
            chunk_bytes,
            stripe_chunks: striping & !SPREAD,
            checksum: 0,
            content_type: String::new(),
            extents: Vec::new(),
            attributes: Bytes::new(),
            is_spread: striping & SPREAD != 0,
        }
    }

    /// The stored form of the two fields that place the stripes.
    pub(crate) fn striping(stripe_chunks: u32, is_spread: bool) -> u32 {
        if is_spread { stripe_chunks | SPREAD } else { stripe_chunks }
    }

    /// The manifest that a value is, if any.
    pub fn of(value: &Value) -> Option<Manifest> {
        if let Value::Typed(typed) = value { Manifest::of_typed(typed) } else { None }
    }

    /// The size of all objects that these versions hold.
    pub(crate) fn total_length(versions: &[Version]) -> u64 {
        versions.iter().filter_map(Manifest::stored_in).map(|manifest| manifest.length).sum()
    }

    /// The manifest that a stored version is, if any.
    pub fn stored_in(version: &Version) -> Option<Manifest> {
        Manifest::of_typed(&Typed::stored_in(version)?)
    }

    fn of_typed(typed: &Typed) -> Option<Manifest> {
        let manifest = Manifest::is_reserved(typed).then(|| Manifest::decode(&typed.bytes()))??;
        Some(Manifest { attributes: typed.attributes(), ..manifest })
    }

    /// True if a value has the content type of manifests.
    fn is_reserved(typed: &Typed) -> bool {
        typed.content_type() == MANIFEST_TYPE
    }

    /// Parses and validates the bytes of a stored manifest.
    pub fn decode(bytes: &[u8]) -> Option<Manifest> {
        msgpack::decode(bytes).ok().filter(|manifest: &Manifest| {
            (1..=VALUE_BYTES_MAX).contains(&(manifest.chunk_bytes as usize))
                && manifest.stripe_chunks > 0
                && manifest.length <= OBJECT_BYTES_MAX.min(u64::from(manifest.chunk_bytes) * u64::from(u32::MAX))
                && (manifest.content_type.is_empty() || Typed::new(&manifest.content_type, &[]).is_ok())
                && manifest.has_valid_extents()
        })
    }

    /// The stored form.
    pub fn to_typed(&self) -> Typed {
        let encoded = msgpack::encode(self);
        Typed::new(MANIFEST_TYPE, &encoded).expect("the type is valid").with_attributes(&self.attributes)
    }

    /// The key of the chunk that holds the byte at `offset`.
    pub fn chunk_key(&self, offset: u64) -> Bytes {
        self.key_of_chunk(self.chunk_at(offset).index)
    }

    pub(crate) fn key_of_chunk(&self, index: u32) -> Bytes {
        let first = if self.is_spread { self.id.0 >> u64::BITS } else { self.id.0 } as u64;
        let slot = first.wrapping_add(u64::from(index / self.stripe_chunks) * STRIPE_STRIDE) % u64::from(PARTITIONS_MAX);
        KeyGroup::new(self.id, slot as u16).key(b'c', &index.to_be_bytes())
    }
}

impl Found {
    /// The large objects among the value and its siblings.
    pub(crate) fn manifests(&self) -> impl Iterator<Item = Manifest> {
        self.value.iter().chain(self.conflicts.iter().flat_map(|conflict| &conflict.values)).filter_map(Manifest::of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::partition_of;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn spread_objects_of_one_hash_tag_reach_every_partition_but_keep_their_records() {
        let mut rng = rand::rngs::ChaCha8Rng::seed_from_u64(1);
        let mut counts = [0; 16];
        for _ in 0..1_600 {
            let manifest = Manifest::empty(ObjectId::new(b"backup/{1}/a", rng.random()), 10, Manifest::striping(4, true));
            counts[usize::from(partition_of(&manifest.key_of_chunk(0), 16).0)] += 1;
            assert_eq!((manifest.stripe_chunks, slot_of(&manifest.id.record_key())), (4, slot_of(b"1")));
            assert_eq!(Manifest::of(&Value::Typed(manifest.to_typed())), Some(manifest));
        }
        assert!(counts.iter().all(|count| (70..130).contains(count)), "{counts:?}");
    }

    #[test]
    fn the_record_and_first_stripe_share_the_partition_of_any_key() {
        let mut rng = rand::rngs::ChaCha8Rng::seed_from_u64(1);
        for _ in 0..500 {
            let key: Vec<u8> = (0..rng.random_range(1..12)).map(|_| b"ab{}\xff"[rng.random_range(0..5)]).collect();
            let id = ObjectId::new(&key, rng.random());
            let manifest = Manifest { length: 99, checksum: 7, content_type: "a/b".into(), ..Manifest::empty(id, 10, 4) };
            assert_eq!([id.record_key(), id.table_key(3), manifest.chunk_key(39)].map(|key| slot_of(&key)), [slot_of(&key); 3]);
            assert_eq!(InternalKey::parse(&id.table_key(3)), Some(InternalKey::Table(id, 3)));
            assert_ne!(partition_of(&manifest.chunk_key(40), 8), partition_of(&key, 8));
            assert_eq!(InternalKey::parse(&id.record_key()), Some(InternalKey::Record(id)));
            assert_eq!(InternalKey::parse(&manifest.chunk_key(98)), Some(InternalKey::Chunk(id, 9)));
            assert_eq!(Manifest::of(&Value::Typed(manifest.to_typed())), Some(manifest));
        }
    }
}
