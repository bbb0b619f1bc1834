//! Nibble prefixes, which address subtrees in the 16-way Merkle descent independently of either trie's shape.

use std::fmt;

/// A key prefix as a sequence of nibbles, high nibble first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Nibbles {
    /// Whole bytes.
    bytes: Vec<u8>,
    /// The trailing nibble, if the length is odd.
    odd_nibble: Option<u8>,
}

impl Nibbles {
    /// A prefix of whole bytes.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Nibbles {
        Nibbles { bytes: bytes.to_vec(), odd_nibble: None }
    }

    /// Decodes the wire form; if `odd`, the last low nibble is padding. Returns `None` if that padding is missing or nonzero.
    #[must_use]
    pub fn from_parts(bytes: &[u8], odd: bool) -> Option<Nibbles> {
        if !odd {
            return Some(Nibbles::new(bytes));
        }
        let (last, whole) = bytes.split_last()?;
        (last & 15 == 0).then(|| Nibbles { bytes: whole.to_vec(), odd_nibble: Some(last >> 4) })
    }

    /// Returns the wire form: the zero-padded bytes, and whether the nibble count is odd.
    #[must_use]
    pub fn to_parts(&self) -> (Vec<u8>, bool) {
        let mut bytes = self.bytes.clone();
        bytes.extend(self.odd_nibble.map(|odd_nibble| odd_nibble << 4));
        (bytes, self.odd_nibble.is_some())
    }

    /// Appends a nibble. Panics unless it is below 16.
    pub fn push(&mut self, nibble: u8) {
        assert!(nibble < 16, "a nibble must be below 16, got {nibble}");
        match self.odd_nibble.take() {
            Some(high) => self.bytes.push(high << 4 | nibble),
            None => self.odd_nibble = Some(nibble),
        }
    }

    /// Returns a copy with `nibble` appended. Panics unless it is below 16.
    #[must_use]
    pub fn with(&self, nibble: u8) -> Nibbles {
        let mut longer = self.clone();
        longer.push(nibble);
        longer
    }

    /// Number of nibbles.
    #[must_use]
    pub fn len(&self) -> usize {
        2 * self.bytes.len() + usize::from(self.odd_nibble.is_some())
    }

    /// True for the empty prefix.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// True if `key` starts with this prefix.
    #[must_use]
    pub fn is_prefix_of(&self, key: &[u8]) -> bool {
        match key.strip_prefix(&self.bytes[..]) {
            Some(rest) => self.odd_nibble.is_none_or(|odd_nibble| rest.first().is_some_and(|byte| byte >> 4 == odd_nibble)),
            None => false,
        }
    }

    /// The whole bytes and the trailing nibble.
    pub(super) fn parts(&self) -> (&[u8], Option<u8>) {
        (&self.bytes, self.odd_nibble)
    }

    /// The longest common prefix of two keys.
    pub(super) fn common(a: &[u8], b: &[u8]) -> Nibbles {
        let whole = a.iter().zip(b).take_while(|(a, b)| a == b).count();
        let odd_nibble = match (a.get(whole), b.get(whole)) {
            (Some(a), Some(b)) if a >> 4 == b >> 4 => Some(a >> 4),
            _ => None,
        };
        Nibbles { bytes: a[..whole].to_vec(), odd_nibble }
    }
}

impl fmt::Debug for Nibbles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", bytes::Bytes::copy_from_slice(&self.bytes))?;
        if let Some(odd_nibble) = self.odd_nibble {
            write!(f, "{odd_nibble:x}")?;
        }
        Ok(())
    }
}
