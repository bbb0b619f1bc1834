//! The payload of a `Moved` WAL record.

use super::location::Location;
use crate::ring::PartitionId;
use crate::storage::io::fields::{Reader, put_slice, put_varint};
use bytes::{BufMut, BytesMut};

/// An encoded list of records moved from one segment to another, validated on construction.
///
/// ```text
/// per record: partition varint · key slice · offset in the old segment / 8 u32 · offset in the new one / 8 u32 · size class u8
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Moves<'a> {
    bytes: &'a [u8],
}

/// A record that has moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move<'a> {
    /// The partition of its key.
    pub partition: PartitionId,
    /// The record's key.
    pub key: &'a [u8],
    /// Offset in the old segment, in units of 8 bytes.
    pub from: u32,
    /// Offset in the new segment, in units of 8 bytes.
    pub to: u32,
    /// Size class of the copy.
    pub class: u8,
}

impl<'a> Moves<'a> {
    /// Appends one move to `out`. The list has no header.
    pub(in crate::storage) fn push(out: &mut BytesMut, partition: PartitionId, key: &[u8], from: Location, to: Location) {
        put_varint(out, partition.0.into());
        put_slice(out, key);
        out.put_u32_le(from.offset);
        out.put_u32_le(to.offset);
        out.put_u8(to.class);
    }

    /// Validates an encoded list; `None` if it is malformed.
    pub fn new(bytes: &'a [u8]) -> Option<Moves<'a>> {
        let mut reader = Reader::new(bytes);
        while !reader.is_empty() {
            decode_move(&mut reader)?;
        }
        Some(Moves { bytes })
    }

    pub(in crate::storage) fn encoded(&self) -> &'a [u8] {
        self.bytes
    }

    /// Iterates over the moves in destination order.
    pub fn iter(&self) -> impl Iterator<Item = Move<'a>> {
        let mut reader = Reader::new(self.bytes);
        std::iter::from_fn(move || decode_move(&mut reader))
    }
}

fn decode_move<'a>(reader: &mut Reader<'a>) -> Option<Move<'a>> {
    let partition = PartitionId(u16::try_from(reader.varint()?).ok()?);
    let key = reader.slice()?;
    Some(Move { partition, key, from: reader.u32()?, to: reader.u32()?, class: reader.u8()? })
}
