//! The frame that carries a batch of reads to an owner, or its answers. Its records have a fixed layout, like those of locks.

use super::{ExtensionError, ExtensionKind};
use crate::limits::{INPUTS_PER_BATCH_MAX, VALUE_QUERIES_MAX};
use crate::message::OperationId;
use crate::message::values::{QueryResult, ValueAnswer, ValueMessage, ValueQuery};
use crate::ring::PartitionId;
use crate::wire::frame::write_numbered_frame;
use crate::wire::{Frame, WireError, positional, printable};
use bytes::{Buf, BufMut, Bytes, BytesMut};

const PARTITION: u8 = 0;
const DIGEST: u8 = 1;
const ENTRY: u8 = 2;
const DECLINED: u8 = 0;
const ANSWERED: u8 = 1;
const OMITTED: u8 = 2;
/// A tag, a hash and a length.
const ANSWER_BYTES: usize = 13;
/// The entries of a larger frame are copied, since one that waits for a slow client would keep all of it in memory.
const SHARED_BYTES_MAX: usize = 16 << 10;

/// Appends queries or answers to a send buffer. Requires: no key is longer than 65,535 bytes.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_values(message: &ValueMessage, out: &mut BytesMut) -> Result<(), WireError> {
    let (operation, is_answer, payload) = match message {
        ValueMessage::Queries(operation, queries) => (operation, false, encode_queries(queries)),
        ValueMessage::Answers(operation, answers) => (operation, true, encode_answers(answers)),
    };
    let body = |out: &mut BytesMut| positional::write(out, &(operation.0, is_answer));
    write_numbered_frame(out, ExtensionKind::Values as u8, 0, 0, body, &payload)
}

fn encode_queries(queries: &[ValueQuery]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(32 * queries.len());
    for query in queries {
        let (tag, number, key) = match query {
            ValueQuery::Partition(partition) => (PARTITION, partition.0, &[][..]),
            ValueQuery::Digest(key) => (DIGEST, key.len() as u16, &key[..]),
            ValueQuery::Entry(key) => (ENTRY, key.len() as u16, &key[..]),
        };

        let [high, low] = number.to_be_bytes();
        payload.extend_from_slice(&[tag, high, low]);
        payload.extend_from_slice(key);
    }
    payload
}

fn encode_answers(results: &[QueryResult]) -> Vec<u8> {
    let entry_bytes = |result: &QueryResult| if let QueryResult::Answered(answer) = result { answer.entry.len() } else { 0 };
    let mut payload = Vec::with_capacity(ANSWER_BYTES * results.len() + results.iter().map(entry_bytes).sum::<usize>());
    for result in results {
        match result {
            QueryResult::Declined => payload.push(DECLINED),
            QueryResult::Omitted => payload.push(OMITTED),
            QueryResult::Answered(ValueAnswer { hash, entry }) => {
                payload.push(ANSWERED);
                payload.put_u64(*hash);
                payload.put_u32(entry.len() as u32);
                payload.extend_from_slice(entry);
            }
        }
    }
    payload
}

/// Decodes queries or answers. Their keys and entries are not validated. They share no memory with the receive buffer.
///
/// # Errors
/// If the frame has another kind or is malformed. The caller must close the link.
pub fn decode_values(frame: &Frame) -> Result<ValueMessage, ExtensionError> {
    let invalid = |what: &str| ExtensionError { kind: ExtensionKind::Values, what: printable(what) };
    if frame.kind() != ExtensionKind::Values as u8 {
        return Err(invalid(&format!("it has kind {}", frame.kind())));
    }

    let (body, payload) = frame.parts();
    let (operation, is_answer) = positional::parse(body).map_err(|error| invalid(&error.to_string()))?;
    let operation = OperationId(operation);
    let payload = Bytes::copy_from_slice(payload);

    let message = if is_answer {
        let is_shared = payload.len() <= SHARED_BYTES_MAX;
        decode_records(payload, |rest| take_answer(rest, is_shared)).map(|answers| ValueMessage::Answers(operation, answers))
    } else {
        decode_records(payload, take_query).map(|queries| ValueMessage::Queries(operation, queries))
    };
    message.ok_or_else(|| invalid("a record is truncated or has an unknown tag, or there are too many"))
}

fn decode_records<T>(mut payload: Bytes, take: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let mut records = Vec::with_capacity(payload.len().min(INPUTS_PER_BATCH_MAX));
    while !payload.is_empty() && records.len() < VALUE_QUERIES_MAX {
        records.push(take(&mut payload)?);
    }
    payload.is_empty().then_some(records)
}

#[inline]
fn take_query(payload: &mut Bytes) -> Option<ValueQuery> {
    match (payload.try_get_u8().ok()?, payload.try_get_u16().ok()?) {
        (PARTITION, partition) => Some(ValueQuery::Partition(PartitionId(partition))),
        (DIGEST, length) => take_bytes(payload, length.into()).map(ValueQuery::Digest),
        (ENTRY, length) => take_bytes(payload, length.into()).map(ValueQuery::Entry),
        _ => None,
    }
}

#[inline]
fn take_answer(payload: &mut Bytes, is_shared: bool) -> Option<QueryResult> {
    match payload.try_get_u8().ok()? {
        DECLINED => Some(QueryResult::Declined),
        OMITTED => Some(QueryResult::Omitted),
        ANSWERED => {
            let hash = payload.try_get_u64().ok()?;
            let length = payload.try_get_u32().ok()?;
            let entry = take_bytes(payload, length as usize)?;
            let entry = if is_shared { entry } else { Bytes::copy_from_slice(&entry) };
            Some(QueryResult::Answered(ValueAnswer { hash, entry }))
        }
        _ => None,
    }
}

#[inline]
fn take_bytes(payload: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= payload.len()).then(|| payload.split_to(length))
}
