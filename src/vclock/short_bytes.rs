//! Immutable bytes that are stored inline if they are few.
//!
//! A write copies the paths of its leaves a dozen times. For a short one, that then takes no allocation and no reference count.

use bytes::Bytes;
use std::ops::Deref;

/// The most bytes that fit inline without making the type larger than `Bytes`.
pub(super) const INLINE_BYTES_MAX: usize = 23;

#[derive(Clone)]
pub(super) enum ShortBytes {
    Inline { len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    Shared(Bytes),
}

impl ShortBytes {
    /// Panics if there are more than [`INLINE_BYTES_MAX`].
    #[inline]
    pub const fn inline(source: &[u8]) -> ShortBytes {
        let mut bytes = [0; INLINE_BYTES_MAX];
        bytes.split_at_mut(source.len()).0.copy_from_slice(source);
        ShortBytes::Inline { len: source.len() as u8, bytes }
    }

    /// Copies a few bytes, and has `share` convert more.
    #[inline]
    pub fn new(source: &[u8], share: impl FnOnce(&[u8]) -> Bytes) -> ShortBytes {
        if source.len() <= INLINE_BYTES_MAX { ShortBytes::inline(source) } else { ShortBytes::Shared(share(source)) }
    }

    /// The first `len` bytes.
    #[inline]
    pub fn prefix(&self, len: usize) -> ShortBytes {
        match self {
            ShortBytes::Shared(bytes) if len > INLINE_BYTES_MAX => ShortBytes::Shared(bytes.slice(..len)),
            _ => ShortBytes::inline(&self[..len]),
        }
    }
}

impl Default for ShortBytes {
    fn default() -> ShortBytes {
        ShortBytes::inline(&[])
    }
}

impl Deref for ShortBytes {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        match self {
            ShortBytes::Inline { len, bytes } => &bytes[..usize::from(*len).min(INLINE_BYTES_MAX)],
            ShortBytes::Shared(bytes) => bytes,
        }
    }
}

impl From<Bytes> for ShortBytes {
    #[inline]
    fn from(bytes: Bytes) -> ShortBytes {
        if bytes.len() <= INLINE_BYTES_MAX { ShortBytes::inline(&bytes) } else { ShortBytes::Shared(bytes) }
    }
}

impl From<ShortBytes> for Bytes {
    fn from(short: ShortBytes) -> Bytes {
        match short {
            ShortBytes::Shared(bytes) => bytes,
            inline => Bytes::copy_from_slice(&inline),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_and_prefix_keeps_its_bytes() {
        for len in 0..2 * INLINE_BYTES_MAX {
            let source = Bytes::from_iter(1..=len as u8);
            for short in [ShortBytes::from(source.clone()), ShortBytes::new(&source, Bytes::copy_from_slice)] {
                assert!((0..=len).all(|end| *short.prefix(end) == source[..end]));
                assert_eq!(Bytes::from(short), source);
            }
        }
    }
}
