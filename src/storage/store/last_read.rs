//! Keeps the entry that was read last in decoded form. A coordinator evaluates and drafts a write in one go, and both steps
//! read the key.

use crate::vclock::version::Versions;
use crate::vclock::{PackError, is_general_form, unpack};
use bytes::Bytes;

/// A larger entry would hold memory that no budget counts.
const PACKED_BYTES_MAX: usize = 4 << 10;

/// The entry that was last read. It is recognized by its bytes, so it cannot be stale.
#[derive(Default, Debug)]
pub(super) struct LastRead(Option<(Bytes, Versions)>);

/// Whether an entry will be read again, which decides the caches that keep it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    /// A write is about to build on it, so it stays decoded.
    AtOnce,
    /// Its record enters the record cache.
    Likely,
    /// A record in the log tail cache is only copied.
    Unlikely,
}

impl LastRead {
    #[inline]
    pub fn decode(&mut self, packed: Bytes, reuse: Reuse) -> Result<Versions, PackError> {
        let versions = match self.0.take_if(|(last, _)| *last == packed) {
            Some((_, versions)) => versions,
            None => unpack(&packed)?.split().0,
        };

        // A plain value is decoded as fast as it is copied.
        if reuse == Reuse::AtOnce && is_general_form(&packed) && packed.len() <= PACKED_BYTES_MAX {
            self.0 = Some((packed, versions.clone()));
        }
        Ok(versions)
    }
}
