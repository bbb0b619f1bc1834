//! Encodes entries in the general (multi-leaf) form.

use super::{BLOCK_LEAVES, Columns, EXPIRY, LOGICAL, Previous, ROW_FOLLOWS, ROW_SHIFT, VersionRef};
use crate::vclock::varint::put;
use crate::vclock::version::Version;
use crate::vclock::{Actor, Dot, DotSet, encode_dot_set};
use bytes::Bytes;
use smallvec::SmallVec;

/// The issuer of a dot. The author table is sorted by these fields, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Author {
    actor: Actor,
    generation: u32,
}

/// A row of the author table.
struct Row {
    author: Author,
    /// The lowest sequence number of the author's dots.
    min_sequence: u32,
}

type Rows = SmallVec<Row, 3>;

/// Splits a dot into its author and sequence number.
fn split(dot: Dot) -> (Author, u32) {
    (Author { actor: dot.actor, generation: dot.generation().0 }, dot.counter as u32)
}

pub(super) fn pack_general(versions: &[Version], context: &DotSet, omit_values: bool) -> Bytes {
    let values: usize = if omit_values { 0 } else { versions.iter().map(|version| version.value.len()).sum() };
    let min_time_ms = versions.iter().map(|version| version.time.wall_ms()).min().unwrap_or(0);
    let columns = versions.iter().fold(Columns::default(), |columns, version| columns.including(version.life, version.whole));
    let dots = versions.iter().map(|version| version.dot);
    let mut encoder = Encoder::new(versions.len(), context, dots, min_time_ms, columns, values + 32 * versions.len());

    let mut previous: &[u8] = &[];
    for version in versions.iter().map(VersionRef::from) {
        encoder.add(previous, if omit_values { VersionRef { value: &[], ..version } } else { version });
        previous = version.path;
    }
    encoder.finish()
}

/// Encodes versions whose number, authors and lowest timestamp are known in advance.
pub(in crate::vclock) struct Encoder {
    out: Vec<u8>,
    rows: Rows,
    min_time_ms: u64,
    /// Where the table of block offsets and the blocks begin.
    table: usize,
    body: usize,
    added: usize,
    columns: Columns,
    previous: Previous,
}

impl Encoder {
    /// `dots` must include the lowest of each author. `capacity` estimates the size of the leaves.
    #[inline]
    pub fn new(
        count: usize,
        context: &DotSet,
        dots: impl Iterator<Item = Dot>,
        min_time_ms: u64,
        columns: Columns,
        capacity: usize,
    ) -> Encoder {
        let mut out = Vec::with_capacity(128 + capacity);
        let rows = rows(dots);
        put_prefix(count, columns, context, &mut out);
        put_rows(&rows, &mut out);
        if count > 0 {
            put(&mut out, min_time_ms);
        }

        let table = out.len();
        out.resize(table + 4 * count.div_ceil(BLOCK_LEAVES).saturating_sub(1), 0);
        Encoder { body: out.len(), out, rows, min_time_ms, table, added: 0, columns, previous: Previous::default() }
    }

    /// Adds the next version in (path, dot) order. `previous` is the path of the last one.
    #[inline]
    pub fn add(&mut self, previous: &[u8], version: VersionRef<'_>) {
        if self.added > 0 && self.added.is_multiple_of(BLOCK_LEAVES) {
            let offset = block_offset(self.out.len() - self.body);
            self.out[self.table + 4 * (self.added / BLOCK_LEAVES - 1)..][..4].copy_from_slice(&offset);
            self.previous = Previous::default();
        }

        put_path(self.added, previous, version.path, &mut self.out);
        put_version(version, &self.rows, self.min_time_ms, &mut self.out);
        if self.columns.lives {
            put(&mut self.out, version.life.0.0 ^ self.previous.life.0.0);
        }
        if self.columns.wholes {
            put(&mut self.out, version.whole.to_stored() ^ self.previous.whole.to_stored());
        }
        put(&mut self.out, version.value.len() as u64);
        self.out.extend(version.value);

        self.previous = Previous { life: version.life, whole: version.whole };
        self.added += 1;
    }

    pub fn finish(self) -> Bytes {
        self.out.into()
    }
}

#[inline]
pub(super) fn put_prefix(count: usize, columns: Columns, context: &DotSet, out: &mut Vec<u8>) {
    out.push(columns.to_tag());
    put(out, count as u64);
    encode_dot_set(context, out);
}

fn block_offset(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("an entry is far below 4 GiB").to_le_bytes()
}

#[inline]
fn put_path(index: usize, previous: &[u8], path: &[u8], out: &mut Vec<u8>) {
    let mut suffix = path;
    if !index.is_multiple_of(BLOCK_LEAVES) {
        let shared = shared_bytes(previous, path);
        put(out, shared as u64);
        suffix = &path[shared..];
    }

    put(out, suffix.len() as u64);
    out.extend(suffix);
}

/// The length of the common prefix of two paths.
#[inline]
pub(in crate::vclock) fn shared_bytes(previous: &[u8], path: &[u8]) -> usize {
    previous.iter().zip(path).take_while(|(a, b)| a == b).count()
}

/// The sorted author table, with each author's lowest sequence number.
fn rows(dots: impl Iterator<Item = Dot>) -> Rows {
    let mut rows = Rows::new();
    for (author, n) in dots.map(split) {
        match rows.binary_search_by_key(&author, |row| row.author) {
            Ok(at) => rows[at].min_sequence = n.min(rows[at].min_sequence),
            Err(at) => rows.insert(at, Row { author, min_sequence: n }),
        }
    }
    rows
}

fn put_rows(rows: &[Row], out: &mut Vec<u8>) {
    let by_actor = || rows.chunk_by(|a, b| a.author.actor == b.author.actor);
    put(out, by_actor().count() as u64);

    for generations in by_actor() {
        out.extend(generations[0].author.actor.0.to_be_bytes());
        put(out, generations.len() as u64);

        let mut previous = None;
        for Row { author: Author { generation, .. }, min_sequence } in generations {
            put(out, u64::from(previous.map_or(*generation, |previous| generation - previous - 1)));
            put(out, u64::from(*min_sequence));
            previous = Some(*generation);
        }
    }
}

/// The fields of a leaf from its flags to its expiry.
#[inline]
fn put_version(version: VersionRef<'_>, rows: &[Row], min_time_ms: u64, out: &mut Vec<u8>) {
    let (author, n) = split(version.dot);
    let row = rows.binary_search_by_key(&author, |row| row.author).expect("the table has every author");

    let logical = version.time.0 & 0xffff;
    let expiry_flag = if version.expires_at.is_never() { 0 } else { EXPIRY };
    let logical_flag = if logical == 0 { 0 } else { LOGICAL };
    out.push(version.kind as u8 | expiry_flag | logical_flag | (row.min(ROW_FOLLOWS) as u8) << ROW_SHIFT);
    if row >= ROW_FOLLOWS {
        put(out, (row - ROW_FOLLOWS) as u64);
    }

    put(out, u64::from(n - rows[row].min_sequence));
    put(out, version.time.wall_ms() - min_time_ms);
    if logical != 0 {
        put(out, logical);
    }
    if let Some(at_ms) = version.expires_at.unix_ms() {
        put(out, at_ms);
    }
}
