//! The contents of one index: its *rows* by key, and its *postings* by term and key. Both leave out the prefix of the keys.

use crate::base::btree::{Packed, Reader, Sequence, Writer};
use crate::broken::unless_mutant;
use crate::ring::PartitionId;
use crate::vclock::terms::FieldTerms;
use bytes::Bytes;

#[derive(Default, Debug)]
pub(in crate::storage) struct Table {
    pub(super) rows: Sequence<StoredRow>,
    pub(super) postings: Sequence<Posting>,
    /// The sum of the rows' hashes.
    sum: u64,
}

/// A table that has every key of its prefix, in the state that the store has now. Queries can read no other.
#[derive(Clone, Copy)]
pub(in crate::storage) struct Current<'a>(&'a Table);

/// The state of a key, as far as one path shows it.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub suffix: &'a [u8],
    /// The hash of the key in the trie.
    pub hash: u64,
    pub partition: PartitionId,
    /// See [`FieldTerms::is_exact`].
    pub is_exact: bool,
    /// Each term after its length.
    terms: &'a [u8],
}

#[derive(Debug)]
pub(super) struct StoredRow {
    suffix: Bytes,
    hash: u64,
    /// The partition, and in the lowest bit whether the row is exact.
    flags: u64,
    terms: Bytes,
}

#[derive(Debug)]
pub(super) struct Posting {
    term: Bytes,
    suffix: Bytes,
}

impl Table {
    /// Compares the rows with the Merkle hash of the prefix. A change that was not reported thus costs time, but no result.
    pub fn prove(&self, merkle_hash: u64) -> Option<Current<'_>> {
        unless_mutant!(IndexTrustedUnproven, self.sum == merkle_hash, true).then_some(Current(self))
    }

    pub fn keys(&self) -> usize {
        self.rows.len()
    }

    pub fn bytes(&self) -> usize {
        self.rows.size().memory_bytes + self.postings.size().memory_bytes
    }

    pub(super) fn row(&self, suffix: &[u8]) -> Option<Row<'_>> {
        self.rows.search(Some(sort_prefix(suffix)), |mut row| row.slice().cmp(suffix)).1.map(Row::read)
    }

    /// 0 if the key has no row, as in the trie.
    pub fn hash_of(&self, suffix: &[u8]) -> u64 {
        self.row(suffix).map_or(0, |row| row.hash)
    }

    /// Replaces the row of a key, or removes it if there is no field.
    pub fn set(&mut self, suffix: &Bytes, partition: PartitionId, hash: u64, field: Option<FieldTerms>) {
        let new_terms = field.as_ref().map_or(&[][..], |field| &field.terms);
        let (place, old) = self.rows.search(Some(sort_prefix(suffix)), |mut row| row.slice().cmp(suffix));
        let old = old.map(Row::read);

        let old_terms = Vec::from_iter(old.iter().flat_map(|old| old.terms()));
        for term in old_terms.iter().filter(|term| new_terms.binary_search_by(|new| new[..].cmp(term)).is_err()) {
            let (place, _) = self.postings.search(Some(sort_prefix(term)), |posting| Posting::read(posting).cmp(&(term, suffix)));
            self.postings.remove_at(place);
        }
        for term in new_terms.iter().filter(|term| old_terms.binary_search(&&term[..]).is_err()) {
            let (place, _) = self.postings.search(Some(sort_prefix(term)), |posting| Posting::read(posting).cmp(&(term, suffix)));
            self.postings.insert(place, &Posting { term: Bytes::copy_from_slice(term), suffix: suffix.clone() });
        }

        let old_hash = old.map(|old| old.hash);
        self.sum = self.sum.wrapping_sub(old_hash.unwrap_or(0)).wrapping_add(hash);
        match (field.map(|field| StoredRow::new(suffix, partition, hash, &field)), old_hash) {
            (Some(row), Some(_)) => self.rows.overwrite(place, &row),
            (Some(row), None) => self.rows.insert(place, &row),
            (None, Some(_)) => self.rows.remove_at(place),
            (None, None) => {}
        }
    }
}

impl<'a> Current<'a> {
    pub(super) fn table(self) -> &'a Table {
        self.0
    }
}

impl<'a> Row<'a> {
    pub fn read(mut record: Reader<'a>) -> Row<'a> {
        let (suffix, hash, flags, terms) = (record.slice(), record.fixed(), record.number(), record.slice());
        Row { suffix, hash, partition: PartitionId((flags >> 1) as u16), is_exact: flags & 1 != 0, terms }
    }

    /// In ascending order.
    pub fn terms(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.terms;
        std::iter::from_fn(move || {
            let length = *rest.split_off_first()?;
            rest.split_off(..usize::from(length))
        })
    }
}

impl StoredRow {
    fn new(suffix: &Bytes, partition: PartitionId, hash: u64, field: &FieldTerms) -> StoredRow {
        let mut terms = Vec::with_capacity(field.terms.iter().map(|term| 1 + term.len()).sum());
        for term in &field.terms {
            terms.push(term.len() as u8);
            terms.extend_from_slice(term);
        }
        let flags = u64::from(partition.0) << 1 | u64::from(field.is_exact);
        StoredRow { suffix: suffix.clone(), hash, flags, terms: terms.into() }
    }
}

impl Packed for StoredRow {
    fn pack(&self, writer: &mut Writer) {
        self.suffix.pack(writer);
        writer.fixed(self.hash);
        writer.number(self.flags);
        self.terms.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> StoredRow {
        StoredRow { suffix: reader.read(), hash: reader.fixed(), flags: reader.number(), terms: reader.read() }
    }

    fn sort_prefix(mut record: Reader<'_>) -> u64 {
        sort_prefix(record.slice())
    }
}

impl Posting {
    /// Its term, and the suffix of its key.
    pub fn read(mut record: Reader<'_>) -> (&[u8], &[u8]) {
        (record.slice(), record.slice())
    }
}

impl Packed for Posting {
    fn pack(&self, writer: &mut Writer) {
        self.term.pack(writer);
        self.suffix.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Posting {
        Posting { term: reader.read(), suffix: reader.read() }
    }

    fn sort_prefix(mut record: Reader<'_>) -> u64 {
        sort_prefix(record.slice())
    }
}

/// The first eight bytes, padded with zeros.
pub(super) fn sort_prefix(bytes: &[u8]) -> u64 {
    let mut first = [0; 8];
    let length = bytes.len().min(8);
    first[..length].copy_from_slice(&bytes[..length]);
    u64::from_be_bytes(first)
}
