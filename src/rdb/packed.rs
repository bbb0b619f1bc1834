//! The encodings in which Redis stores a small collection, or a node of a large one, as one string.

use super::Error;
use super::input::{ELEMENT_BYTES, Input};
use bytes::{Buf, Bytes};

/// The byte after the last element of a listpack, ziplist or zipmap.
pub(super) const END: u8 = 0xff;

#[derive(Clone, Copy)]
pub(super) enum Packing {
    /// Up to Redis 6, except in streams.
    Ziplist,
    Listpack,
    /// A hash, up to Redis 2.4.
    Zipmap,
    /// A set of integers.
    Intset,
}

/// The rest of a packed string.
struct Cursor(Bytes);

impl Input<'_> {
    /// Reads a packed string, and returns its elements. Integers are spelled in decimal, as Redis returns them.
    pub fn packed(&mut self, packing: Packing) -> Result<Vec<Bytes>, Error> {
        let mut cursor = Cursor(self.string()?);
        let mut elements = Vec::new();
        if self.is_over_budget() {
            return Ok(elements);
        }

        let mut keep = |element| {
            self.charge(ELEMENT_BYTES);
            if !self.is_over_budget() {
                elements.push(element);
            }
        };
        let result = match packing {
            Packing::Ziplist => cursor.elements(10, Cursor::ziplist_element, &mut keep),
            Packing::Listpack => cursor.elements(6, Cursor::listpack_element, &mut keep),
            Packing::Zipmap => cursor.zipmap(&mut keep),
            Packing::Intset => cursor.integers(&mut keep),
        };

        result.filter(|()| cursor.0.is_empty()).ok_or_else(|| self.damaged("a packed collection is invalid"))?;
        Ok(if self.is_over_budget() { Vec::new() } else { elements })
    }
}

/// Each method returns `None` if the string ends early, or has an unknown encoding.
impl Cursor {
    fn take(&mut self, count: usize) -> Option<Bytes> {
        (count <= self.0.len()).then(|| self.0.split_to(count))
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    /// A signed little-endian integer of 1 to 8 bytes.
    fn integer(&mut self, bytes: usize) -> Option<Bytes> {
        let unused_bits = 64 - 8 * bytes;
        Some(decimal((self.0.try_get_uint_le(bytes).ok()? << unused_bits).cast_signed() >> unused_bits))
    }

    /// `element` gets the first byte of each. The header is ignored, since its count saturates.
    fn elements(
        &mut self,
        header_bytes: usize,
        element: fn(&mut Cursor, u8) -> Option<Bytes>,
        keep: &mut impl FnMut(Bytes),
    ) -> Option<()> {
        self.take(header_bytes)?;
        loop {
            match self.byte()? {
                END => return Some(()),
                first => keep(element(self, first)?),
            }
        }
    }

    fn listpack_element(&mut self, first: u8) -> Option<Bytes> {
        let before = self.0.len() + 1;
        let element = match first {
            0x00..0x80 => decimal(first.into()),
            0x80..0xc0 => self.take((first & 0x3f).into())?,
            // It has 13 bits, and a sign.
            0xc0..0xe0 => decimal((i16::from_be_bytes([first, self.byte()?]) << 3 >> 3).into()),
            0xe0..0xf0 => {
                let length = u16::from_be_bytes([first & 0x0f, self.byte()?]);
                self.take(length.into())?
            }
            0xf0 => {
                let length = self.0.try_get_u32_le().ok()?;
                self.take(length as usize)?
            }
            0xf1..=0xf3 => self.integer(usize::from(first - 0xf1) + 2)?,
            0xf4 => self.integer(8)?,
            _ => return None,
        };

        // The element's size follows in groups of seven bits. For the greatest size of each width, older servers add a leading zero.
        let groups = (before - self.0.len()).ilog2() as usize / 7 + 1;
        let has_leading_zero = *self.0.first()? == 0;
        self.take(groups + usize::from(has_leading_zero))?;
        Some(element)
    }

    /// Reads an element of a ziplist, which starts with the size of the previous element.
    fn ziplist_element(&mut self, first: u8) -> Option<Bytes> {
        if first == 0xfe {
            self.take(4)?;
        }

        let length = match self.byte()? {
            length @ 0x00..0x40 => length.into(),
            high @ 0x40..0x80 => u16::from_be_bytes([high & 0x3f, self.byte()?]).into(),
            0x80 => self.0.try_get_u32().ok()?,
            0xfe => return self.integer(1),
            0xc0 => return self.integer(2),
            0xf0 => return self.integer(3),
            0xd0 => return self.integer(4),
            0xe0 => return self.integer(8),
            small @ 0xf1..=0xfd => return Some(decimal((small - 0xf1).into())),
            _ => return None,
        };
        self.take(length as usize)
    }

    /// Reads names and values in turn. The count in the first byte is ignored, since it saturates.
    fn zipmap(&mut self, keep: &mut impl FnMut(Bytes)) -> Option<()> {
        self.take(1)?;
        while *self.0.first()? != END {
            let name_length = self.zipmap_length()?;
            keep(self.take(name_length)?);

            let value_length = self.zipmap_length()?;
            let padding = self.byte()?;
            keep(self.take(value_length)?);
            self.take(padding.into())?;
        }
        self.take(1).map(drop)
    }

    fn zipmap_length(&mut self) -> Option<usize> {
        match self.byte()? {
            END => None,
            0xfe => Some(self.0.try_get_u32_le().ok()? as usize),
            length => Some(length.into()),
        }
    }

    fn integers(&mut self, keep: &mut impl FnMut(Bytes)) -> Option<()> {
        let width = self.0.try_get_u32_le().ok().filter(|width| matches!(width, 2 | 4 | 8))?;
        for _ in 0..self.0.try_get_u32_le().ok()? {
            keep(self.integer(width as usize)?);
        }
        Some(())
    }
}

fn decimal(integer: i64) -> Bytes {
    integer.to_string().into()
}
