//! Encodes a value in the plainest form that Redis reads.

use super::opcode;
use super::packed::END;
use super::stream::UNKNOWN_COUNT;
use super::value::{VALKEY_NO_EXPIRY, code};
use crate::serial::Value;
use crate::serial::stream::{Fields, Group, Stream, StreamId};
use bytes::{BufMut, Bytes};

/// Redis's default for a node of a stream.
const NODE_ENTRIES: usize = 100;
const LISTPACK_HEADER_BYTES: usize = 6;
/// The type and the length before a long string in a listpack.
const LONG_STRING_PREFIX_BYTES: usize = 5;

/// A stream has a string that no listpack can hold for both old and new servers.
///
/// Each element ends with its size, in groups of seven bits. For the greatest size that fits two or more groups, older servers
/// expect one group more than Redis 8.8 and Valkey 9.1. Either kind restores the other's form, and aborts when it reads it.
#[derive(PartialEq, Debug, thiserror::Error)]
#[error("entry {id} has a field or value of {bytes} bytes, which old and new versions of Redis encode differently")]
pub(crate) struct AmbiguousLength {
    id: StreamId,
    bytes: usize,
}

struct Output(Vec<u8>);

#[derive(Default)]
struct Listpack {
    elements: Vec<u8>,
    count: usize,
}

/// The code of its type, and the value.
pub(super) fn encode(value: &Value) -> Result<Vec<u8>, AmbiguousLength> {
    let mut output = Output(Vec::new());
    match value {
        Value::String(bytes) => {
            output.0.put_u8(code::STRING);
            output.string(bytes);
        }
        Value::List(list) => {
            output.begin(code::LIST, list.len());
            list.iter().for_each(|element| output.string(&element));
        }
        Value::Set(members) => {
            output.begin(code::SET, members.len());
            members.iter().for_each(|(name, ())| output.string(&name));
        }
        Value::Hash(fields) if fields.earliest_expiry_ms().is_some() => {
            output.begin(code::VALKEY_EXPIRING_HASH, fields.len());
            for (name, value, expiry_ms) in fields.expiring_fields() {
                output.string(&name);
                output.string(&value);
                output.0.put_i64_le(expiry_ms.map_or(VALKEY_NO_EXPIRY, |expiry_ms| expiry_ms.try_into().unwrap_or(i64::MAX)));
            }
        }
        Value::Hash(fields) => {
            output.begin(code::HASH, fields.len());
            fields.iter().flat_map(<[Bytes; 2]>::from).for_each(|string| output.string(&string));
        }
        Value::SortedSet(set) => {
            output.begin(code::SORTED_SET, set.scores.len());
            for (name, score) in set.scores.iter() {
                output.string(&name);
                output.0.put_f64_le(score.get());
            }
        }
        Value::Stream(stream) => {
            check_lengths(stream)?;
            output.stream(stream);
        }
    }
    Ok(output.0)
}

/// The libraries as they are in a snapshot.
pub(super) fn encode_libraries(sources: &[Bytes]) -> Vec<u8> {
    let mut output = Output(Vec::new());
    for source in sources {
        output.0.put_u8(opcode::FUNCTIONS);
        output.string(source);
    }
    output.0
}

fn check_lengths(stream: &Stream) -> Result<(), AmbiguousLength> {
    let is_ambiguous = |bytes: &usize| (2..=4).any(|groups| LONG_STRING_PREFIX_BYTES + bytes == (1usize << (7 * groups)) - 1);
    for (id, fields) in stream.entries.iter() {
        if let Some(bytes) = fields.iter().map(|field| field.len()).find(is_ambiguous) {
            return Err(AmbiguousLength { id, bytes });
        }
    }
    Ok(())
}

impl Output {
    fn begin(&mut self, code: u8, count: usize) {
        self.0.put_u8(code);
        self.count(count);
    }

    fn number(&mut self, number: u64) {
        match number {
            0..0x40 => self.0.put_u8(number as u8),
            0x40..0x4000 => self.0.put_u16(0x4000 | number as u16),
            0x4000..=0xffff_ffff => {
                self.0.put_u8(0x80);
                self.0.put_u32(number as u32);
            }
            _ => {
                self.0.put_u8(0x81);
                self.0.put_u64(number);
            }
        }
    }

    fn count(&mut self, count: usize) {
        self.number(count as u64);
    }

    fn string(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.0.put_slice(bytes);
    }

    fn id(&mut self, id: StreamId) {
        self.number(id.ms);
        self.number(id.sequence);
    }

    /// In revision 2.
    fn stream(&mut self, Stream { entries, history, groups }: &Stream) {
        self.begin(code::STREAM_2, entries.len().div_ceil(NODE_ENTRIES));
        for first in (0..entries.len()).step_by(NODE_ENTRIES) {
            let node_entries = Vec::from_iter(entries.range(first..entries.len()).take(NODE_ENTRIES));
            self.string(&fixed_id(node_entries[0].0));
            self.string(&node(&node_entries));
        }

        self.count(entries.len());
        self.id(history.last_id);
        self.id(entries.keys().next().unwrap_or(StreamId::MIN));
        self.id(history.max_deleted_id);
        self.number(history.entries_added);

        self.count(groups.len());
        for (name, group) in groups.iter() {
            self.string(&name);
            self.group(&group);
        }
    }

    fn group(&mut self, Group { cursor, pending, consumers }: &Group) {
        self.id(cursor.last_id);
        self.number(cursor.entries_read.unwrap_or(UNKNOWN_COUNT));

        self.count(pending.len());
        for (id, delivery) in pending.iter() {
            self.0.put_slice(&fixed_id(id));
            self.0.put_u64_le(delivery.time_ms);
            self.number(delivery.count);
        }

        self.count(consumers.len());
        for (name, consumer) in consumers.iter() {
            self.string(&name);
            self.0.put_u64_le(consumer.seen_ms);
            self.count(consumer.pending.len());
            consumer.pending.iter().for_each(|(id, ())| self.0.put_slice(&fixed_id(id)));
        }
    }
}

fn fixed_id(id: StreamId) -> [u8; 16] {
    ((u128::from(id.ms) << 64) | u128::from(id.sequence)).to_be_bytes()
}

/// A node without shared names or deleted entries. Requires: it has an entry.
fn node(entries: &[(StreamId, Fields)]) -> Vec<u8> {
    let base = entries[0].0;
    let mut listpack = Listpack::default();
    listpack.integers([entries.len() as u64, 0, 0, 0]);

    for (id, fields) in entries {
        let flags = 0;
        listpack.integers([flags, id.ms - base.ms, id.sequence.wrapping_sub(base.sequence), fields.len() as u64 / 2]);
        fields.iter().for_each(|field| listpack.string(field));
        listpack.integers([4 + fields.len() as u64]);
    }
    listpack.finish()
}

impl Listpack {
    /// The upper half of the range stands for negative numbers.
    fn integers<const N: usize>(&mut self, numbers: [u64; N]) {
        for number in numbers {
            if number < 0x80 { self.push(&[number as u8], &[]) } else { self.push(&[0xf4], &number.to_le_bytes()) }
        }
    }

    fn string(&mut self, bytes: &[u8]) {
        match bytes.len() {
            length @ 0..0x40 => self.push(&[0x80 | length as u8], bytes),
            length => self.push(&[&[0xf0][..], &(length as u32).to_le_bytes()].concat(), bytes),
        }
    }

    fn push(&mut self, prefix: &[u8], data: &[u8]) {
        self.elements.put_slice(prefix);
        self.elements.put_slice(data);
        self.count += 1;

        // The size follows in groups of seven bits.
        let size = prefix.len() + data.len();
        let groups = size.ilog2() / 7 + 1;
        for group in (0..groups).rev() {
            let continuation = if group + 1 == groups { 0 } else { 0x80 };
            self.elements.put_u8(continuation | ((size >> (7 * group)) & 0x7f) as u8);
        }
    }

    fn finish(self) -> Vec<u8> {
        let total_bytes = (LISTPACK_HEADER_BYTES + self.elements.len() + 1) as u32;
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        [&total_bytes.to_le_bytes()[..], &count.to_le_bytes(), &self.elements, &[END]].concat()
    }
}
