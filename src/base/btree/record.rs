//! The encoding of an item in a leaf. It never leaves the process, so a malformed record is a bug.
//!
//! ```text
//! record     header, number of externals?, expiry?, fields
//! header     the length of the rest, HAS_EXPIRY and HAS_EXTERNALS
//! string     EXTERNAL | length + 1, bytes
//! sequence   EXTERNAL | length + 1, records, number of externals
//! ```
//!
//! An expiry has eight bytes, and the other numbers are varints.
//!
//! A long string or a large sequence is an *external*: it keeps its own allocation, and is the next in a list beside the buffer.

use super::leaf::{self, Leaf};
use super::memory::{Size, buffer_bytes};
use super::tree::Tree;
use crate::base::varint;
use bytes::Bytes;

/// A longer string or sequence is external, so that a change of its neighbours does not copy it.
const INLINE_BYTES_MAX: usize = 512;
/// A longer name is external, so that an index can share it. For a shorter one, a copy takes less memory.
pub(crate) const INLINE_NAME_BYTES_MAX: usize = 128;

const HAS_EXTERNALS: usize = 1;
const HAS_EXPIRY: usize = 2;
const FLAG_BITS: u32 = 2;
const EXTERNAL: usize = 0;

/// An item of a sequence, or a field of one.
pub(crate) trait Packed: Sized {
    fn pack(&self, writer: &mut Writer);

    fn unpack(reader: &mut Reader<'_>) -> Self;

    /// The item's expiry in Unix milliseconds. Branches keep the earliest, and [`Reader::expiry_ms`] returns it.
    fn expiry_ms(&self) -> Option<u64> {
        None
    }

    /// A number that never falls along a sorted sequence. Branches keep it, so that a search by it visits only one leaf.
    fn sort_prefix(_record: Reader<'_>) -> u64 {
        0
    }
}

#[derive(Clone)]
pub(super) enum External {
    String(Bytes),
    Name(Bytes),
    /// A name whose memory another sequence counts.
    Alias(Bytes),
    Tree(Tree),
}

/// Encodes consecutive records.
#[derive(Default)]
pub(crate) struct Writer {
    pub(super) bytes: Vec<u8>,
    pub(super) externals: Vec<External>,
    pub(super) len: usize,
}

/// Decodes the fields of one record, in the order in which they were written.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    buffer: &'a Bytes,
    fields: &'a [u8],
    externals: &'a [External],
    expiry_ms: Option<u64>,
}

/// The remaining records of a leaf.
pub(super) struct Records<'a> {
    pub buffer: &'a Bytes,
    pub bytes: &'a [u8],
    pub externals: &'a [External],
}

/// A string that a sequence may keep. A long one is copied here, since a slice would keep its whole buffer alive.
pub(crate) fn detached(string: &Bytes) -> Bytes {
    if string.len() > INLINE_NAME_BYTES_MAX { Bytes::copy_from_slice(string) } else { string.clone() }
}

/// Like [`detached`], for a string that was read from a sequence. An external one is shared.
pub(crate) fn detached_from_leaf(string: &Bytes) -> Bytes {
    if string.len() > INLINE_BYTES_MAX { string.clone() } else { detached(string) }
}

/// Skips the record at the start of `bytes`, and returns its number of externals.
#[inline(always)]
pub(super) fn skip_record(bytes: &mut &[u8]) -> usize {
    let header = take_length(bytes);
    let mut rest = take(bytes, header >> FLAG_BITS);
    if header & HAS_EXTERNALS == 0 { 0 } else { take_length(&mut rest) }
}

impl External {
    /// Its place in the list counts as data, so that a sequence never seems to grow by moving into its record.
    pub fn size(&self) -> Size {
        let contents = match self {
            External::String(string) | External::Name(string) => {
                Size { memory_bytes: buffer_bytes(string.len()), data_bytes: string.len() }
            }
            External::Alias(_) => Size::default(),
            External::Tree(tree) => tree.summary().size,
        };
        Size { data_bytes: contents.data_bytes + size_of::<External>(), ..contents }
    }
}

impl Writer {
    pub(super) fn new() -> Writer {
        Writer { bytes: Vec::with_capacity(INLINE_BYTES_MAX), externals: Vec::new(), len: 0 }
    }

    pub fn of(item: &impl Packed) -> Writer {
        let mut writer = Writer::new();
        writer.push(item);
        writer
    }

    pub(super) fn push(&mut self, item: &impl Packed) {
        let start = self.bytes.len();
        let earlier_externals = self.externals.len();
        if let Some(expiry_ms) = item.expiry_ms() {
            self.fixed(expiry_ms);
        }
        item.pack(self);
        self.insert_header(start, self.externals.len() - earlier_externals, item.expiry_ms().is_some());
    }

    fn insert_header(&mut self, start: usize, externals: usize, has_expiry: bool) {
        let mut flags = if has_expiry { HAS_EXPIRY } else { 0 };
        if externals > 0 {
            flags |= HAS_EXTERNALS;
            self.insert_number(start, externals);
        }
        self.insert_number(start, (self.bytes.len() - start) << FLAG_BITS | flags);
        self.len += 1;
    }

    fn insert_number(&mut self, at: usize, number: usize) {
        let (encoded, length) = varint::encode(number as u64);
        for byte in encoded[..length].iter().rev() {
            self.bytes.insert(at, *byte);
        }
    }

    pub(super) fn fills_leaf(&self) -> bool {
        leaf::weight(self.bytes.len(), self.externals.len(), self.len) >= leaf::WEIGHT_MAX
    }

    /// The memory of the records, with their usual share of nodes and of rounding.
    pub(super) fn amortized_bytes(&self) -> usize {
        let externals: Size = self.externals.iter().map(External::size).sum();
        (self.bytes.len() + size_of_val(&self.externals[..])) * 6 / 5 + externals.memory_bytes
    }

    #[inline]
    pub fn number(&mut self, number: u64) {
        varint::put(&mut self.bytes, number);
    }

    /// Writes a number in eight bytes, whatever its value.
    #[inline]
    pub fn fixed(&mut self, number: u64) {
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    /// Writes a string that an index may repeat with [`Writer::alias`].
    pub fn name(&mut self, name: &Bytes) {
        self.string(name, INLINE_NAME_BYTES_MAX, External::Name);
    }

    /// Writes a name that another sequence has too.
    pub fn alias(&mut self, name: &Bytes) {
        self.string(name, INLINE_NAME_BYTES_MAX, External::Alias);
    }

    #[inline]
    fn string(&mut self, string: &Bytes, inline_bytes_max: usize, external: fn(Bytes) -> External) {
        if string.len() > inline_bytes_max { self.external(external(string.clone())) } else { self.inline(string) }
    }

    pub(super) fn tree(&mut self, tree: &Tree) {
        match tree.as_leaf() {
            Some(leaf) if leaf.bytes().len() + size_of_val(&*leaf.externals) <= INLINE_BYTES_MAX => {
                self.inline(leaf.bytes());
                self.number(leaf.externals.len() as u64);
                self.externals.extend_from_slice(&leaf.externals);
            }
            _ => self.external(External::Tree(tree.clone())),
        }
    }

    fn inline(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64 + 1);
        self.bytes.extend_from_slice(bytes);
    }

    fn external(&mut self, external: External) {
        self.number(EXTERNAL as u64);
        self.externals.push(external);
    }
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn read<T: Packed>(&mut self) -> T {
        T::unpack(self)
    }

    #[inline]
    pub fn expiry_ms(&self) -> Option<u64> {
        self.expiry_ms
    }

    #[inline]
    pub fn number(&mut self) -> u64 {
        varint::take(&mut self.fields).expect("a number was written here")
    }

    #[inline]
    pub fn fixed(&mut self) -> u64 {
        u64::from_le_bytes(take(&mut self.fields, 8).try_into().expect("the slice has eight bytes"))
    }

    /// Reads the last field, which [`Writer::fixed`] has written.
    pub fn last_fixed(mut self) -> u64 {
        self.fields = &self.fields[self.fields.len() - 8..];
        self.fixed()
    }

    /// Reads a string without counting a reference.
    #[inline(always)]
    pub fn slice(&mut self) -> &'a [u8] {
        match self.inline() {
            Some(string) => string,
            None => self.external_string(),
        }
    }

    pub(super) fn tree(&mut self) -> Tree {
        let Some(records) = self.inline() else {
            let [External::Tree(tree)] = take(&mut self.externals, 1) else { unreachable!("a sequence was written here") };
            return tree.clone();
        };

        let externals = self.number() as usize;
        Tree::of(Leaf::new(self.buffer.slice_ref(records), take(&mut self.externals, externals).into()))
    }

    /// The size of the unread externals.
    pub(super) fn external_size(&self) -> Size {
        self.externals.iter().map(External::size).sum()
    }

    /// The length of the unread fields.
    pub(super) fn field_bytes(&self) -> usize {
        self.fields.len()
    }

    #[inline]
    fn inline(&mut self) -> Option<&'a [u8]> {
        match take_length(&mut self.fields) {
            EXTERNAL => None,
            number => Some(take(&mut self.fields, number - 1)),
        }
    }

    #[inline]
    fn external_string(&mut self) -> &'a Bytes {
        match take(&mut self.externals, 1) {
            [External::String(string) | External::Name(string) | External::Alias(string)] => string,
            _ => unreachable!("a string was written here"),
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Reader<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Reader<'a>> {
        if self.bytes.is_empty() {
            return None;
        }

        let header = take_length(&mut self.bytes);
        let fields = take(&mut self.bytes, header >> FLAG_BITS);
        let mut reader = Reader { buffer: self.buffer, fields, externals: &[], expiry_ms: None };
        if header & HAS_EXTERNALS != 0 {
            reader.externals = take(&mut self.externals, take_length(&mut reader.fields));
        }
        if header & HAS_EXPIRY != 0 {
            reader.expiry_ms = Some(reader.fixed());
        }
        Some(reader)
    }
}

/// Reads a varint that the size of a leaf limits to three bytes. The general decoder would put a call into the loop of each scan.
#[inline(always)]
fn take_length(bytes: &mut &[u8]) -> usize {
    let mut length = 0;
    for shift in [0, 7, 14] {
        let byte = take(bytes, 1)[0];
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    length
}

#[inline(always)]
fn take<'a, T>(slice: &mut &'a [T], count: usize) -> &'a [T] {
    let (taken, rest) = slice.split_at(count);
    *slice = rest;
    taken
}

impl Packed for () {
    fn pack(&self, _: &mut Writer) {}

    fn unpack(_: &mut Reader<'_>) {}
}

impl Packed for Option<u64> {
    fn pack(&self, writer: &mut Writer) {
        writer.number(self.is_some().into());
        writer.fixed(self.unwrap_or(0));
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<u64> {
        let is_some = reader.number() != 0;
        is_some.then_some(reader.fixed())
    }
}

impl Packed for Bytes {
    fn pack(&self, writer: &mut Writer) {
        writer.string(self, INLINE_BYTES_MAX, External::String);
    }

    fn unpack(reader: &mut Reader<'_>) -> Bytes {
        match reader.inline() {
            Some(string) => reader.buffer.slice_ref(string),
            None => reader.external_string().clone(),
        }
    }
}

impl<A: Packed, B: Packed> Packed for (A, B) {
    fn pack(&self, writer: &mut Writer) {
        self.0.pack(writer);
        self.1.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> (A, B) {
        (reader.read(), reader.read())
    }
}
