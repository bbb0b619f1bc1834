//! The checkpoint file for store-wide state, encoded as WAL records.
//!
//! ```text
//! records  as in a batch: Formation, RingState, Register, Fence, Member, and one Entry without key and entry per dedup entry
//! gaps     per repaired range: segment u32 · from u64 · to u64 · first u64 · next u64
//! ```

use super::dedup::DedupLog;
use super::file::{BadFile, Header, Writer, block, corrupt};
use crate::base::msgpack;
use crate::membership::RingState;
use crate::message::Lsn;
use crate::ring::Change;
use crate::storage::index::registers::Registers;
use crate::storage::io::fields::{Reader, put_slice};
use crate::storage::log::corrupt_range::CorruptRange;
use crate::storage::log::error::BadRecord;
use crate::storage::log::record::{Batch, Record};
use crate::storage::meta::fences::Fences;
use crate::storage::meta::members::{Members, with_logged_member};
use bytes::{BufMut, Bytes};
use std::collections::BTreeSet;
use std::ops::Range;

/// The store-wide state to checkpoint.
pub(in crate::storage) struct GlobalState<'a> {
    pub membership: &'a [Change],
    pub ring_state: Option<&'a RingState>,
    pub registers: &'a Registers,
    pub fences: &'a Fences,
    pub members: &'a Members,
    pub repaired: &'a BTreeSet<CorruptRange>,
    pub dedup: &'a DedupLog,
}

/// Encodes a snapshot of the store-wide state. Only the dedup entries can take several steps.
#[derive(Debug)]
pub(in crate::storage) struct GlobalEncoder {
    writer: Writer,
    /// The numbers of the dedup entries that remain. Replay would also discard those that are evicted or dropped meanwhile.
    dedup: Range<u64>,
}

impl GlobalEncoder {
    /// Takes the snapshot, and the first step.
    pub fn new(header: &Header, global: &GlobalState<'_>, budget: &mut usize) -> GlobalEncoder {
        let mut encoder = GlobalEncoder { writer: encode_tables(header, global), dedup: global.dedup.numbers() };
        encoder.writer.reserve(global.dedup.bytes());
        encoder.put_dedup(global.dedup, budget);
        put_repaired(&mut encoder.writer, global.repaired);
        encoder
    }

    /// Takes another step, if one is needed. Returns the file once it is complete.
    pub fn advance(&mut self, dedup: &DedupLog, budget: &mut usize) -> Option<Bytes> {
        self.put_dedup(dedup, budget);
        self.dedup.is_empty().then(|| std::mem::take(&mut self.writer).finish())
    }

    fn put_dedup(&mut self, dedup: &DedupLog, budget: &mut usize) {
        let count = (self.dedup.end - self.dedup.start).min(*budget as u64);
        self.writer.rows(block::RECORDS, dedup.encoded(self.dedup.start..self.dedup.start + count), put_slice);
        self.dedup.start += count;
        *budget -= count as usize;
    }
}

/// Encodes the spare copy of the snapshot, which has no dedup entries.
pub(super) fn encode_spare(header: &Header, global: &GlobalState<'_>) -> Bytes {
    let mut writer = encode_tables(header, global);
    put_repaired(&mut writer, global.repaired);
    writer.finish()
}

fn encode_tables(header: &Header, global: &GlobalState<'_>) -> Writer {
    let mut writer = Writer::new(header);
    writer.rows(block::RECORDS, global.membership.iter(), |out, change| {
        Batch::push(out, &Record::Formation(&msgpack::encode(change)))
    });
    writer.rows(block::RECORDS, global.ring_state.iter(), |out, state| Batch::push(out, &Record::RingState(&state.encode())));
    writer.rows(block::RECORDS, global.registers.iter(), |out, (partition, register)| {
        Batch::push(out, &Record::Register { partition, register: &register.encode() });
    });

    writer.rows(block::RECORDS, global.fences.iter(), |out, (actor, fence)| {
        Batch::push(out, &Record::Fence { actor: *actor, member: fence.member, below: fence.below });
    });
    writer.rows(block::RECORDS, global.members.iter(), |out, record| {
        with_logged_member(record, |logged| Batch::push(out, &Record::Member(logged)));
    });
    writer
}

fn put_repaired(writer: &mut Writer, repaired: &BTreeSet<CorruptRange>) {
    writer.rows(block::REPAIRED_RANGES, repaired.iter(), |out, range| {
        out.put_u32_le(range.segment);
        for number in [range.from, range.to, range.first.0, range.next.0] {
            out.put_u64_le(number);
        }
    });
}

/// Decodes a block, passing records to `visit` and adding repaired ranges to `repaired`.
pub(in crate::storage) fn decode_global_block(
    kind: u8,
    body: &[u8],
    repaired: &mut BTreeSet<CorruptRange>,
    mut visit: impl FnMut(&Record<'_>) -> Result<(), BadRecord>,
) -> Result<(), BadFile> {
    match kind {
        block::RECORDS => {
            let batch = Batch::new(body).map_err(|bad| corrupt(bad.to_string()))?;
            batch.iter().try_for_each(|record| visit(&record)).map_err(|bad| corrupt(bad.to_string()))
        }
        block::REPAIRED_RANGES => {
            let mut reader = Reader::new(body);
            while !reader.is_empty() {
                repaired.insert(decode_range(&mut reader).ok_or_else(|| corrupt("its list of repaired regions is invalid"))?);
            }
            Ok(())
        }
        _ => Err(corrupt(format!("a block of kind {kind} is invalid"))),
    }
}

fn decode_range(reader: &mut Reader<'_>) -> Option<CorruptRange> {
    let segment = reader.u32()?;
    let from = reader.u64()?;
    let to = reader.u64()?;
    let first = Lsn(reader.u64()?);
    let next = Lsn(reader.u64()?);
    Some(CorruptRange { segment, from, to, first, next }).filter(CorruptRange::is_plausible)
}
