//! Streams. Each revision of their encoding adds to the one before:
//!
//! | Revision | Since Redis | Adds |
//! |---|---|---|
//! | 2 | 7.0 | The counters from which a group's lag is computed |
//! | 3 | 7.2 | The time of a consumer's last successful read |
//! | 4 | 8.6 | The recent ids of idempotent producers |
//! | 5 | 8.8 | Pending entries without a consumer |

use super::input::{ELEMENT_BYTES, Input};
use super::packed::Packing;
use super::{Contents, Error};
use crate::serial::stream::{Cursor, Delivery, History, StreamChange, StreamId};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Flags of an entry.
const IS_DELETED: i64 = 1;
const HAS_NODE_NAMES: i64 = 2;
/// The count of a group that does not know how many entries it has read.
pub(super) const UNKNOWN_COUNT: u64 = u64::MAX;

pub(super) fn read(input: &mut Input<'_>, revision: u8) -> Result<Contents, Error> {
    let mut changes = Vec::from_iter(input.sequence(node)?.into_iter().flatten());

    let length = input.number()?;
    let mut history = History { last_id: id(input)?, max_deleted_id: StreamId::MIN, entries_added: length };
    if revision >= 2 {
        let _first_id = id(input)?;
        history.max_deleted_id = id(input)?;
        history.entries_added = input.number()?;
    }

    // A payload comes from a client, and XADD relies on the last id to be the greatest.
    let ids = changes.iter().filter_map(|change| if let StreamChange::Add(id, _) = change { Some(*id) } else { None });
    history.last_id = ids.fold(history.last_id, StreamId::max);
    changes.push(StreamChange::SetHistory(history));

    changes.extend(input.sequence(|input| group(input, revision))?.into_iter().flatten());
    if revision >= 4 {
        skip_producers(input)?;
    }
    Ok(Contents::Stream(changes))
}

fn id(input: &mut Input<'_>) -> Result<StreamId, Error> {
    Ok(StreamId { ms: input.number()?, sequence: input.number()? })
}

/// An id as a key of Redis's radix tree.
fn fixed_id(bytes: [u8; 16]) -> StreamId {
    let number = u128::from_be_bytes(bytes);
    StreamId { ms: (number >> 64) as u64, sequence: number as u64 }
}

fn node(input: &mut Input<'_>) -> Result<Vec<StreamChange>, Error> {
    let key = input.string()?;
    let elements = input.packed(Packing::Listpack)?;
    if input.is_over_budget() {
        return Ok(Vec::new());
    }

    let base = key[..].try_into().ok().map(fixed_id);
    let entries = base.and_then(|base| entries(base, &elements)).ok_or_else(|| input.damaged("a node of a stream is invalid"))?;

    // The entries of a node share their names, until each gets a copy.
    for field in entries.iter().flat_map(|(_, fields)| fields) {
        input.charge(ELEMENT_BYTES + field.len() as u64);
    }
    Ok(entries.into_iter().map(|(id, fields)| StreamChange::Add(id, fields)).collect())
}

/// A node starts with two counts, and the names that most of its entries have. Their ids are relative to `base`.
fn entries(base: StreamId, mut elements: &[Bytes]) -> Option<Vec<(StreamId, Vec<Bytes>)>> {
    let rest = &mut elements;
    rest.split_off(..2)?;
    let name_count = usize::try_from(integer(rest)?).ok()?;
    let names = rest.split_off(..name_count)?;
    rest.split_off_first()?;

    let mut entries = Vec::new();
    while !rest.is_empty() {
        let flags = integer(rest)?;
        let ms = base.ms.wrapping_add_signed(integer(rest)?);
        let sequence = base.sequence.wrapping_add_signed(integer(rest)?);

        let fields = if flags & HAS_NODE_NAMES != 0 {
            names.iter().zip(rest.split_off(..name_count)?).flat_map(|(name, value)| [name.clone(), value.clone()]).collect()
        } else {
            let count = usize::try_from(integer(rest)?).ok()?.checked_mul(2)?;
            rest.split_off(..count)?.to_vec()
        };

        // The number of its elements, for iterating backwards.
        rest.split_off_first()?;
        if flags & IS_DELETED == 0 {
            entries.push((StreamId { ms, sequence }, fields));
        }
    }
    Some(entries)
}

fn integer(elements: &mut &[Bytes]) -> Option<i64> {
    str::from_utf8(elements.split_off_first()?).ok()?.parse().ok()
}

/// The group lists its pending entries with their deliveries, and then each consumer lists the ids of its own.
fn group(input: &mut Input<'_>, revision: u8) -> Result<Vec<StreamChange>, Error> {
    let group = input.string()?;
    let last_id = id(input)?;
    let entries_read = if revision >= 2 { Some(input.number()?).filter(|count| *count != UNKNOWN_COUNT) } else { None };

    let unowned = |input: &mut Input<'_>| {
        Ok((fixed_id(input.array()?), Delivery { consumer: Bytes::new(), time_ms: input.time_ms()?, count: input.number()? }))
    };
    let mut pending = BTreeMap::from_iter(input.sequence(unowned)?);

    let mut consumers = input.sequence(|input| consumer(input, revision))?;
    if revision >= 5 {
        // XPENDING shows the entries that XNACK has released with an empty name.
        let released = Consumer { name: Bytes::new(), seen_ms: 0, pending: pending_ids(input)? };
        consumers.extend(Some(released).filter(|released| !released.pending.is_empty()));
    }

    let mut changes = vec![StreamChange::SetGroup { group: group.clone(), cursor: Cursor { last_id, entries_read } }];
    for Consumer { name, seen_ms, pending: ids } in consumers {
        changes.push(StreamChange::SetConsumer { group: group.clone(), consumer: name.clone(), seen_ms });
        for id in ids {
            input.charge((size_of::<StreamChange>() + name.len()) as u64);
            if input.is_over_budget() {
                return Ok(Vec::new());
            }

            let delivery = pending.remove(&id).ok_or_else(|| input.damaged("a consumer has an entry that is not pending"))?;
            changes.push(StreamChange::SetPending {
                group: group.clone(),
                id,
                delivery: Delivery { consumer: name.clone(), ..delivery },
            });
        }
    }

    if pending.is_empty() || input.is_over_budget() { Ok(changes) } else { Err(input.damaged("a pending entry has no consumer")) }
}

struct Consumer {
    name: Bytes,
    seen_ms: u64,
    pending: Vec<StreamId>,
}

fn consumer(input: &mut Input<'_>, revision: u8) -> Result<Consumer, Error> {
    let name = input.string()?;
    let seen_ms = input.time_ms()?;
    if revision >= 3 {
        input.time_ms()?;
    }
    Ok(Consumer { name, seen_ms, pending: pending_ids(input)? })
}

fn pending_ids(input: &mut Input<'_>) -> Result<Vec<StreamId>, Error> {
    input.sequence(|input| input.array().map(fixed_id))
}

/// Two settings, the ids that each producer has used lately, and two counters. Only XADD's option IDMP needs them.
fn skip_producers(input: &mut Input<'_>) -> Result<(), Error> {
    input.skip_numbers(2)?;
    input.sequence(|input| {
        input.string()?;
        input.sequence(|input| input.string().and_then(|_| input.skip_numbers(2))).map(drop)
    })?;
    input.skip_numbers(2)
}
