//! Deprecated aliases of renamed items.

use super::*;
use bytes::Bytes;

#[doc(hidden)]
#[deprecated = "renamed to `Generation`"]
pub use super::Generation as Start;

#[doc(hidden)]
#[deprecated = "renamed to `DotSet`"]
pub type Seen = DotSet;

#[doc(hidden)]
#[deprecated = "renamed to `SignedContext`"]
pub type Sealed = SignedContext;

#[doc(hidden)]
#[deprecated = "renamed to `SigningKey`"]
pub type SealKey = SigningKey;

#[doc(hidden)]
#[deprecated = "renamed to `SigningKeys`"]
pub type SealKeys = SigningKeys;

#[doc(hidden)]
#[deprecated = "renamed to `ContextError`"]
pub use super::ContextError as SealError;

#[doc(hidden)]
#[deprecated = "renamed to `DocumentEdit`"]
pub use super::DocumentEdit as Change;

#[doc(hidden)]
#[deprecated = "renamed to `PreparedEdit`"]
pub type Draft = PreparedEdit;

#[doc(hidden)]
#[deprecated = "renamed to `PlainHeader`"]
pub type Plain = PlainHeader;

#[doc(hidden)]
#[deprecated = "renamed to `encode_dot_set`"]
pub fn encode_seen(set: &DotSet, out: &mut Vec<u8>) {
    encode_dot_set(set, out)
}

#[doc(hidden)]
#[deprecated = "renamed to `decode_dot_set`"]
pub fn decode_seen(bytes: &mut &[u8]) -> Result<DotSet, PackError> {
    decode_dot_set(bytes)
}

#[doc(hidden)]
#[deprecated = "renamed to `increment_expiry`"]
pub fn term_of(versions: &[Version], path: &Path, time: Timestamp) -> u64 {
    increment_expiry(versions, path, time)
}

#[doc(hidden)]
#[deprecated = "renamed to `effective_expiry`"]
pub fn expiry_among(versions: &[Version], version: &Version) -> u64 {
    effective_expiry(versions, version)
}

#[doc(hidden)]
#[deprecated = "renamed to `pack_without_values`"]
pub fn pack_bare(entry: &Entry) -> Bytes {
    pack_without_values(entry)
}

#[doc(hidden)]
#[deprecated = "renamed to `prepare_edit`"]
pub fn draft(view: &Entry, changes: &[DocumentEdit]) -> PreparedEdit {
    prepare_edit(view, changes)
}

impl Dot {
    #[doc(hidden)]
    #[deprecated = "renamed to `generation`"]
    pub fn start(self) -> Generation {
        self.generation()
    }
}

impl Entry {
    #[doc(hidden)]
    #[deprecated = "renamed to `supersede`"]
    pub fn cover(&mut self, context: &DotSet) -> Vec<Dot> {
        self.supersede(context)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `apply`"]
    pub fn take(&mut self, incoming: Entry, clock: &mut DotSet) -> Vec<Dot> {
        self.apply(incoming, clock)
    }
}

impl HybridClock {
    #[doc(hidden)]
    #[deprecated = "renamed to `observe`"]
    pub fn follow(&mut self, other: Timestamp, wall_ms: u64, ahead_ms_max: u64) -> bool {
        self.observe(other, wall_ms, ahead_ms_max)
    }
}

impl DotSet {
    #[doc(hidden)]
    #[deprecated = "renamed to `contains_interval`"]
    #[inline]
    pub fn covers(&self, interval: &Interval) -> bool {
        self.contains_interval(interval)
    }
}

impl SignedContext {
    #[doc(hidden)]
    #[deprecated = "renamed to `sign`"]
    pub fn seal(&self, keys: &SigningKeys, key: &[u8]) -> Bytes {
        self.sign(keys, key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `verify`"]
    pub fn open(signed: &[u8], keys: &SigningKeys, key: &[u8]) -> Result<SignedContext, ContextError> {
        Self::verify(signed, keys, key)
    }
}

impl Members {
    #[doc(hidden)]
    #[deprecated = "renamed to `new`"]
    pub fn of<M: AsRef<[u8]>>(members: impl IntoIterator<Item = M>) -> Members {
        Self::new(members)
    }
}
