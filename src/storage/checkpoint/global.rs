//! The checkpoint file for store-wide state, encoded as WAL records.
//!
//! ```text
//! records  as in a batch: Membership, Fence, Member, and one Entry with an empty key and entry per dedup entry
//! gaps     per repaired range: segment u32 · from u64 · to u64 · first u64 · next u64
//! ```

use super::dedup::DedupLog;
use super::file::{BadFile, Header, Writer, block, damaged};
use crate::message::Position;
use crate::ring::Change;
use crate::storage::io::varint::{Reader, put_slice};
use crate::storage::log::corrupt_range::Gap;
use crate::storage::log::record::{Batch, Record};
use crate::storage::meta::fences::Fences;
use crate::storage::meta::members::{Members, with_note};
use bytes::{BufMut, Bytes};
use std::collections::BTreeSet;

/// The store-wide state to checkpoint.
pub(in crate::storage) struct TablesView<'a> {
    pub membership: &'a [Change],
    pub fences: &'a Fences,
    pub members: &'a Members,
    pub healed: &'a BTreeSet<Gap>,
    pub retries: &'a DedupLog,
}

/// Encodes a snapshot of the store-wide state.
pub(in crate::storage) fn encode_tables(header: &Header, tables: &TablesView<'_>) -> Bytes {
    let mut writer = Writer::new(header);
    writer.rows(block::RECORDS, tables.membership.iter().enumerate(), |out, (index, change)| {
        let change = rmp_serde::to_vec(change).expect("a change is plain data");
        Batch::push(out, &Record::Membership { index: index as u32, change: &change });
    });
    writer.rows(block::RECORDS, tables.fences.iter(), |out, (actor, fence)| {
        Batch::push(out, &Record::Fence { actor: *actor, member: fence.member, below: fence.below });
    });
    writer.rows(block::RECORDS, tables.members.iter(), |out, record| {
        with_note(record, |note| Batch::push(out, &Record::Member(note)));
    });
    writer.rows(block::RECORDS, tables.retries.coded(), put_slice);
    writer.rows(block::GAPS, tables.healed.iter(), |out, gap| {
        out.put_u32_le(gap.segment);
        for number in [gap.from, gap.to, gap.first.0, gap.next.0] {
            out.put_u64_le(number);
        }
    });
    writer.finish()
}

/// Decodes a block, passing records to `take` and adding repaired ranges to `healed`.
pub(in crate::storage) fn take_block(
    (kind, body): (u8, &[u8]),
    healed: &mut BTreeSet<Gap>,
    mut take: impl FnMut(&Record<'_>) -> Result<(), String>,
) -> Result<(), BadFile> {
    match kind {
        block::RECORDS => {
            let batch = Batch::new(body).map_err(|bad| damaged(bad.to_string()))?;
            batch.iter().try_for_each(|record| take(&record)).map_err(BadFile::Damaged)
        }
        block::GAPS => {
            let mut reader = Reader::new(body);
            while !reader.is_empty() {
                healed.insert(take_gap(&mut reader).ok_or_else(|| damaged("its list of repaired regions is invalid"))?);
            }
            Ok(())
        }
        _ => Err(damaged(format!("a block of kind {kind} is invalid"))),
    }
}

fn take_gap(reader: &mut Reader<'_>) -> Option<Gap> {
    let segment = reader.u32()?;
    let [from, to, first, next] = [reader.u64()?, reader.u64()?, reader.u64()?, reader.u64()?];
    Some(Gap { segment, from, to, first: Position(first), next: Position(next) }).filter(Gap::is_plausible)
}
