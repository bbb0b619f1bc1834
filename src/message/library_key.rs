//! The keys that store the function libraries of the serial port. They share a hash tag, and belong to no database.
//!
//! ```text
//! INTERNAL_PREFIX | 'f' | '{' | 'f' | '}' | kind u8
//! ```

use super::INTERNAL_PREFIX;

const TAG: &[u8] = b"f{f}";

#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum LibraryKey {
    /// A digest of the other key's value, which is cheap to read.
    Version = b'v',
    /// The sources of all libraries.
    Sources = b's',
}

impl LibraryKey {
    #[cfg(feature = "server")]
    pub fn to_bytes(self) -> bytes::Bytes {
        [INTERNAL_PREFIX, TAG, &[self as u8]].concat().into()
    }
}

#[inline]
pub(crate) fn is_library_key(key: &[u8]) -> bool {
    let kind = key.strip_prefix(INTERNAL_PREFIX).and_then(|rest| rest.strip_prefix(TAG));
    kind == Some(&[LibraryKey::Version as u8]) || kind == Some(&[LibraryKey::Sources as u8])
}
