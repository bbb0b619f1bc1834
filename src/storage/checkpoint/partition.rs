//! A partition's checkpoint file: the state that replaying its records would produce. A large one is encoded in several
//! steps, between which the partition changes. Meanwhile the partition keeps the chunks and expiries that it overwrites.
//!
//! ```text
//! facts     root of the trie u32 · completeness: flags u8 (1: incomplete), slice as in a Standing record · clock slice
//!           · authors varint, per author: actor u64, generation u32
//! chunks    chunks of the trie, one after the other (`trie/codec.rs`)
//! contexts  per key: key slice · context slice
//! expiries  per key: key slice · first varint · hidden varint
//! hints     per key: key slice · segment u32 · offset u32 · class u8 · LSN varint · since varint · bytes varint · members slice
//!           · authors varint, per author: actor u64, generation u32 · dots slice
//! ```
//! A trie slot identifies its dot's author (actor and generation) by an alias. In the file, the alias is an index into the author
//! list; loading remaps it to the store's own aliases.

use super::file::{BLOCK_BYTES, BadFile, Header, Writer, block, corrupt};
use crate::limits::STEP_BYTES_PER_KEY;
use crate::message::Lsn;
use crate::ring::{MemberId, PartitionId};
use crate::storage::index::expiry::Expiry;
use crate::storage::index::hints::{Hint, HintDeltas, HintKey};
use crate::storage::index::partition::Partition;
use crate::storage::index::usage::Usage;
use crate::storage::index::walk::KeyWalk;
use crate::storage::index::{Index, PLAIN, location_of};
use crate::storage::io::fields::{Reader, put_slice, put_varint};
use crate::storage::log::fields::{decode_targets, encode_dots, encode_targets};
use crate::storage::log::location::Location;
use crate::storage::log::record::PARTNER_BYTES;
use crate::storage::meta::completeness::ReplicaCompleteness;
use crate::storage::trie::{Slot, Trie, TrieDecoder};
use crate::vclock::{Actor, DotSet, Generation, decode_dot_set};
use bytes::{BufMut, Bytes, BytesMut};

type Author = (Actor, Generation);

/// The usual size of a row of expiries, apart from its key.
const EXPIRY_ROW_BYTES: usize = 24;
/// The usual size of a row of contexts, apart from its key.
const CONTEXT_ROW_BYTES: usize = 80;

/// Encodes a snapshot of a partition.
#[derive(Debug)]
pub(in crate::storage) struct PartitionEncoder {
    partition: PartitionId,
    writer: Writer,
    /// The progress through the keys that have an expiry.
    expiries: KeyWalk,
}

impl PartitionEncoder {
    /// Takes the snapshot, and the first step.
    pub fn new(header: &Header, index: &mut Index, partition: PartitionId, budget: &mut usize) -> PartitionEncoder {
        let writer = Writer::new(header);
        let mut encoder = PartitionEncoder { partition, writer, expiries: KeyWalk::default() };

        let state = index.partition(partition);
        let expiry_bytes = state.expiring_key_bytes() + state.trie().expiring() as usize * EXPIRY_ROW_BYTES;
        let context_bytes = state.contexts().key_bytes() + state.contexts().len() * CONTEXT_ROW_BYTES;
        encoder.writer.reserve(state.trie_bytes() + state.clock_bytes() + expiry_bytes + context_bytes);
        encoder.writer.block(block::METADATA, |out| {
            out.put_u32_le(state.trie().root_bits());
            out.put_u8(u8::from(!state.is_complete()));
            put_slice(out, &state.completeness().encoded());
            put_slice(out, &encode_dots(state.clock()));
            put_authors(out, index.authors());
        });

        index.partition_mut(partition).begin_snapshot();
        encoder.put_chunks(index, budget);
        encoder.writer.rows(block::CONTEXTS, index.partition(partition).contexts().iter(), |out, (key, context)| {
            put_slice(out, &key);
            put_slice(out, &encode_dots(context));
        });

        encoder.put_expiries(index, budget);

        encoder.writer.rows(block::HINTS, index.hints().in_partition(partition), |out, (key, hint)| put_hint(out, key, hint));
        let hints = index.hints().in_partition(partition).enumerate();
        let deltas = hints.flat_map(|(row, (_, hint))| hint.deltas.iter().map(move |packed| (row, packed)));
        encoder.writer.rows(block::HINT_DELTAS, deltas, |out, (row, packed)| {
            put_varint(out, row as u64);
            put_slice(out, packed);
        });

        encoder
    }

    /// Takes another step, if one is needed. Returns the file once it is complete.
    pub fn advance(&mut self, index: &mut Index, budget: &mut usize) -> Option<Bytes> {
        let is_done = self.put_chunks(index, budget) && self.put_expiries(index, budget);
        if is_done { Some(std::mem::take(&mut self.writer).finish()) } else { None }
    }

    /// Returns true once all chunks are written.
    fn put_chunks(&mut self, index: &mut Index, budget: &mut usize) -> bool {
        let trie = index.partition_mut(self.partition).trie_mut();
        while trie.has_snapshot() && *budget > 0 {
            self.writer.block(block::CHUNKS, |out| {
                let begin = out.len();
                while trie.has_snapshot() && *budget > 0 && out.len() - begin < BLOCK_BYTES {
                    *budget = budget.saturating_sub(trie.put_snapshot_chunk(out).div_ceil(STEP_BYTES_PER_KEY));
                }
            });
        }
        !trie.has_snapshot()
    }

    /// Returns true once all expiries are written.
    fn put_expiries(&mut self, index: &mut Index, budget: &mut usize) -> bool {
        let mut rows = Vec::new();
        let state = index.partition_mut(self.partition);
        let is_done = state.walk_snapshot_expiries(&mut self.expiries, budget, |key, expiry| rows.push((key.to_vec(), expiry)));

        self.writer.rows(block::EXPIRIES, rows.into_iter(), |out, (key, expiry)| put_expiry(out, &key, expiry));
        is_done
    }
}

fn put_expiry(out: &mut BytesMut, key: &[u8], expiry: Expiry) {
    put_slice(out, key);
    put_varint(out, expiry.first_ms);
    put_varint(out, expiry.hidden_ms);
}

fn put_authors(out: &mut BytesMut, authors: &[Author]) {
    put_varint(out, authors.len() as u64);
    for (actor, generation) in authors {
        out.put_u64_le(actor.0);
        out.put_u32_le(generation.0);
    }
}

fn put_hint(out: &mut BytesMut, key: &[u8], hint: &Hint) {
    put_slice(out, key);
    put_location(out, hint.location);
    put_varint(out, hint.position.0);
    put_varint(out, hint.since_ms);
    put_varint(out, hint.bytes);
    put_slice(out, &encode_targets(&hint.targets));
    put_authors(out, &hint.authors);
    put_slice(out, &hint.dots);
}

fn put_location(out: &mut BytesMut, location: Location) {
    out.put_u32_le(location.segment);
    out.put_u32_le(location.offset);
    out.put_u8(location.class);
}

/// Builds a partition from its checkpoint file.
pub(in crate::storage) struct PartitionDecoder {
    partition: PartitionId,
    root: Option<u32>,
    /// The file's author list, with a flag for those that a slot references.
    authors: Vec<(Author, bool)>,
    usage: Usage,
    trie: TrieDecoder,
    state: Partition,
    expiries: Vec<(Box<[u8]>, Expiry)>,
    hints: Vec<(HintKey, Hint)>,
}

impl PartitionDecoder {
    pub(in crate::storage) fn new(partition: PartitionId) -> PartitionDecoder {
        PartitionDecoder {
            partition,
            root: None,
            authors: Vec::new(),
            usage: Usage::default(),
            trie: TrieDecoder::new(),
            state: Partition::default(),
            expiries: Vec::new(),
            hints: Vec::new(),
        }
    }

    /// Decodes the next block.
    pub(in crate::storage) fn decode_block(&mut self, kind: u8, body: &[u8]) -> Result<(), BadFile> {
        let mut reader = Reader::new(body);
        if kind == block::METADATA {
            let is_valid = self.root.is_none() && self.decode_metadata(&mut reader).is_some() && reader.is_empty();
            return if is_valid { Ok(()) } else { Err(corrupt("its metadata is invalid")) };
        }

        while !reader.is_empty() {
            let decoded = match kind {
                block::CHUNKS => {
                    self.trie.decode_chunk(&mut reader).map_err(|bad| corrupt(format!("its trie is invalid: {bad}")))?;
                    Some(())
                }
                block::CONTEXTS => self.decode_context(&mut reader),
                block::EXPIRIES => self.decode_expiry(&mut reader),
                block::HINTS => self.decode_hint(&mut reader),
                block::HINT_DELTAS => self.decode_hint_delta(&mut reader),
                _ => None,
            };
            decoded.ok_or_else(|| corrupt(format!("a block of kind {kind} is invalid")))?;
        }
        Ok(())
    }

    fn decode_metadata(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let root = reader.u32()?;
        let flags = reader.u8()?;
        let partners = reader.slice()?;
        if flags > 1 || !partners.len().is_multiple_of(PARTNER_BYTES) || (flags == 0 && !partners.is_empty()) {
            return None;
        }

        self.state.set_completeness(ReplicaCompleteness::decode(flags == 1, partners));
        *self.state.clock_mut() = decode_dots_exact(reader.slice()?)?;
        self.authors = decode_authors(reader)?.into_iter().map(|author| (author, false)).collect();
        self.root = Some(root);
        Some(())
    }

    fn decode_context(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let key = reader.slice()?;
        let context = decode_dots_exact(reader.slice()?)?;
        self.state.set_context(key, context);
        Some(())
    }

    fn decode_expiry(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let key = reader.slice()?;
        let expiry = Expiry { first_ms: reader.varint()?, hidden_ms: reader.varint()? };
        self.expiries.push((key.into(), expiry));
        (expiry.first_ms != 0).then_some(())
    }

    fn decode_hint(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let key = Bytes::copy_from_slice(reader.slice()?);
        let location = Location { segment: reader.u32()?, offset: reader.u32()?, class: reader.u8()? };
        let position = Lsn(reader.varint()?);
        let since_ms = reader.varint()?;
        let bytes = reader.varint()?;
        let targets: Vec<MemberId> = decode_targets(reader.slice()?)?;
        let authors = decode_authors(reader)?;
        let dots: Box<[u8]> = reader.slice()?.into();

        let mut encoded = &*dots;
        let is_valid = decode_dot_set(&mut encoded).is_ok() && decode_dot_set(&mut encoded).is_ok() && encoded.is_empty();
        if !is_valid || !authors.is_sorted_by(|a, b| a < b) {
            return None;
        }

        let hint = Hint { location, position, since_ms, bytes, targets, authors, dots, deltas: HintDeltas::default() };
        self.hints.push(((self.partition, key), hint));
        Some(())
    }

    fn decode_hint_delta(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let (_, hint) = self.hints.get_mut(usize::try_from(reader.varint()?).ok()?)?;
        hint.deltas.push(reader.slice()?).map(drop)
    }

    pub(super) fn into_hints(self) -> Vec<(HintKey, Hint)> {
        self.hints
    }

    /// Validates the partition. Call after the last block.
    pub(in crate::storage) fn check(&mut self) -> Result<(), BadFile> {
        let root = self.root.ok_or_else(|| corrupt("its metadata is missing"))?;

        let authors = &mut self.authors;
        let usage = &mut self.usage;
        let mut is_known = true;
        let mut run_segment = 0;
        let mut run_bytes = 0;
        let visit = |slot: Slot| {
            // Neighbouring slots usually point into the same segment, so update usage once per run.
            if run_segment != slot.segment {
                usage.add_bytes(run_segment, std::mem::take(&mut run_bytes));
                run_segment = slot.segment;
            }
            run_bytes += location_of(slot).bytes_max() as u64;

            if slot.flags & PLAIN != 0 {
                match authors.get_mut(usize::from(slot.author)) {
                    Some((_, is_needed)) => *is_needed = true,
                    None => is_known = false,
                }
            }
        };

        self.trie.check(root, visit).map_err(|bad| corrupt(format!("its trie is invalid: {bad}")))?;
        self.usage.add_bytes(run_segment, run_bytes);
        if is_known { self.attach_expiries() } else { Err(corrupt("a slot names an author that is not listed")) }
    }

    fn attach_expiries(&mut self) -> Result<(), BadFile> {
        let trie = self.trie.trie_mut();
        for (key, expiry) in std::mem::take(&mut self.expiries) {
            let Some((_, leaf)) = trie.look_up(&key) else {
                return Err(corrupt(format!("expiry for nonexistent key {:?}", Bytes::from(key))));
            };

            let old = trie.set_expiry(&key, leaf.as_ref(), Some(expiry));
            self.state.count_expiry(&key, old, Some(expiry));
        }
        Ok(())
    }

    /// Takes the trie, remapping author aliases to those in `index`. Requires a successful `check`.
    pub(in crate::storage) fn take_trie(&mut self, index: &mut Index) -> Trie {
        let mut alias = |(author, is_needed): &(Author, bool)| is_needed.then(|| index.alias_of(*author)).flatten();
        let aliases: Vec<Option<u16>> = self.authors.iter().map(&mut alias).collect();

        let is_same = |(at, (_, is_needed)): (usize, &(Author, bool))| !is_needed || aliases[at].map(usize::from) == Some(at);
        if !self.authors.iter().enumerate().all(is_same) {
            self.trie.change_slots(|slot| match aliases.get(usize::from(slot.author)) {
                _ if slot.flags & PLAIN == 0 => slot,
                Some(Some(author)) => Slot { author: *author, ..slot },
                // Aliases are exhausted, so the dot must be read from its record.
                _ => Slot { author: 0, count: 0, flags: slot.flags & !PLAIN, ..slot },
            });
        }

        std::mem::replace(&mut self.trie, TrieDecoder::new()).finish()
    }

    /// Installs the partition in the index, where it must exist and be empty. Requires a successful `check`.
    pub(in crate::storage) fn finish(mut self, index: &mut Index) {
        let trie = self.take_trie(index);
        self.state.replace_trie(trie);
        index.put_partition(self.partition, self.state, self.usage);

        for (hint_key, hint) in self.hints {
            index.hints_mut().set(&hint_key, hint, std::iter::empty());
        }
    }
}

fn decode_authors(reader: &mut Reader<'_>) -> Option<Vec<Author>> {
    let count = usize::try_from(reader.varint()?).ok()?;
    let encoded = reader.take(count.checked_mul(12)?)?;
    let decode_author = |bytes: &[u8; 12]| {
        let (actor, generation) = bytes.split_at(8);
        let actor = Actor(u64::from_le_bytes(actor.try_into().expect("eight bytes")));
        (actor, Generation(u32::from_le_bytes(generation.try_into().expect("four bytes"))))
    };
    Some(encoded.as_chunks().0.iter().map(decode_author).collect())
}

/// Decodes a dot set, rejecting trailing bytes.
fn decode_dots_exact(bytes: &[u8]) -> Option<DotSet> {
    if bytes.is_empty() {
        return Some(DotSet::new());
    }
    let mut rest = bytes;
    let seen = decode_dot_set(&mut rest).ok()?;
    rest.is_empty().then_some(seen)
}
