//! Encoding of peer-to-peer messages. The frame ID is the coordinator's operation ID.

use super::body_reader::BodyReader;
use super::body_writer::{BodyWriter, DOT_BYTES};
use super::contents::Contents;
use super::fence::{ActorBody, FenceAskBody, FencePromiseBody};
use super::frame::write_frame;
use super::{Frame, Kind, WireError, exchange, fence, gossip, positional};
use crate::broken::unless_mutant;
use crate::message::{
    Agreed, Applied, Apply, Confirm, Confirmed, DotFilter, DotReport, Fetch, FetchMode, Fetched, OperationId, ReplicaDiagnostics,
    ScanAsk, ScanItem, ScanPage, Scope,
};
use crate::peer_message::PeerMessage;
use crate::ring::PartitionId;
use crate::vclock::Timestamp;
use bytes::{Bytes, BytesMut};
use rmp::Marker;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Space reserved for the small, bounded fields of a frequent message.
const SMALL_FIELDS_BYTES: usize = 64;
/// Maximum encoded size of a partition and its Merkle hash.
const PARTITION_HASH_BYTES: usize = 13;
/// Typical size of a delta-encoded operation ID.
const OPERATION_DELTA_BYTES: usize = 2;
/// Encoded size of a member ID.
pub(super) const MEMBER_BYTES: usize = 18;

/// Appends the frame of a message to a send buffer. Consensus messages may take several.
///
/// # Errors
/// `FrameTooLarge` if a frame exceeds `limits::FRAME_BYTES_MAX`; the buffer then has no part of it.
#[inline]
pub fn encode_message(message: &PeerMessage, out: &mut BytesMut) -> Result<(), WireError> {
    match message {
        PeerMessage::Writes(writes) => super::encode_writes(writes, out),
        PeerMessage::Refusal(refusal) => super::encode_refusal(refusal, out),
        PeerMessage::Forwarding(message) => super::encode_forwarding(message, out),
        PeerMessage::PartialFetch(fetch) => super::encode_partial_fetch(fetch, out),
        PeerMessage::Consensus(messages) => {
            let mut encoded = 0;
            while encoded < messages.len() {
                encoded += super::encode_rounds(&messages[encoded..], out)?;
            }
            Ok(())
        }
        PeerMessage::Control(message) => super::encode_control(message, out),
        PeerMessage::Lock(message) => super::encode_lock(message, out),
        PeerMessage::Heartbeat(heartbeat) => super::encode_heartbeat(heartbeat, out),
        PeerMessage::Values(message) => super::encode_values(message, out),
        PeerMessage::Folders(scan) => super::encode_folders(scan, out),
        PeerMessage::Retired(retirements) => super::encode_retired(retirements, out),
        PeerMessage::Channels(envelope) => super::encode_channels(envelope, out),
        PeerMessage::Query(message) => super::encode_query_message(message, out),
        PeerMessage::Feed(message) => super::extension::changes::encode_feed(message, out),
        _ => {
            let (kind, operation) = kind_and_id(message).expect("the extensions are listed above");
            write_frame(out, kind, operation.0, body_bytes(message), |out| write_body(message, out), payload(message))
        }
    }
}

/// Decodes a frame that has a [`Kind`]. Keys and entries are slices of the frame.
///
/// # Errors
/// `UnknownKind` or `Malformed`. Both peers agreed on a protocol version, so the caller must close the link.
#[inline]
pub fn decode_message(frame: &Frame) -> Result<PeerMessage, WireError> {
    read_message(frame.id(), &Contents::from_frame(frame, EXPECTED)?)
}

pub(super) fn read_message(id: u64, contents: &Contents<'_>) -> Result<PeerMessage, WireError> {
    let operation = OperationId(id);
    Ok(match contents.kind {
        Kind::Apply => PeerMessage::Apply(contents.read(4, |body| read_apply(operation, body, contents))?),
        Kind::Applied => PeerMessage::Applied(contents.read_without_payload(5, |body| read_applied(operation, body))?),
        Kind::Fetch => PeerMessage::Fetch(contents.read_without_payload(3, |body| read_fetch(operation, body))?),
        Kind::Fetched => PeerMessage::Fetched(contents.read(3, |body| {
            let mode = read_mode(body)?;
            let complete = body.flag("complete")?;
            let holding = body.option(read_diagnostics)?.map(Box::new);
            Ok(Fetched { operation, entry: contents.payload(), mode, complete, holding })
        })?),
        Kind::Agreed => PeerMessage::Agreed(
            contents.read_without_payload(1, |body| Ok(Agreed { operation, complete: body.flag("complete")? }))?,
        ),
        Kind::Confirm => PeerMessage::Confirm(contents.read_without_payload(1, |body| read_confirm(operation, body))?),
        Kind::Confirmed => PeerMessage::Confirmed(contents.read_without_payload(1, |body| {
            Ok(Confirmed { operation, others: body.list("others", 1, |body| body.number("others"))? })
        })?),
        Kind::ScanAsk => {
            let ScanAskBody { partitions, prefix, after, limit } = contents.read_positional()?;
            PeerMessage::ScanAsk(ScanAsk { operation, partitions, prefix, after, limit })
        }
        Kind::ScanPage => {
            let ScanPageBody { items, more, complete, incomplete } = contents.read_positional()?;
            PeerMessage::ScanPage(ScanPage { operation, items, more, complete, incomplete })
        }
        kind if gossip::is_gossip(kind) => PeerMessage::Gossip(Box::new(gossip::read(id, contents)?)),
        Kind::FenceAsk => PeerMessage::FenceAsk(contents.read_positional::<FenceAskBody>()?.with_operation(operation)),
        Kind::FencePromise => PeerMessage::FencePromise(contents.read_positional::<FencePromiseBody>()?.with_operation(operation)),
        Kind::ActorAsk => PeerMessage::ActorAsk(contents.read_positional::<ActorBody>()?.into_request()),
        Kind::ActorDenial => PeerMessage::ActorDenial(contents.read_positional::<ActorBody>()?.into_denial()),
        _ => match exchange::read(operation, contents)? {
            Some(exchange) => PeerMessage::Exchange(Box::new(exchange)),
            None => return Err(contents.unexpected(EXPECTED)),
        },
    })
}

pub(super) const EXPECTED: &str = "message between peers";

/// `None` if the message travels in an extension frame.
#[inline]
pub(super) fn kind_and_id(message: &PeerMessage) -> Option<(Kind, OperationId)> {
    Some(match message {
        PeerMessage::Apply(apply) => (Kind::Apply, apply.operation),
        PeerMessage::Applied(applied) => (Kind::Applied, applied.operations[0]),
        PeerMessage::Fetch(fetch) => (Kind::Fetch, fetch.operation),
        PeerMessage::Fetched(fetched) => (Kind::Fetched, fetched.operation),
        PeerMessage::Agreed(agreed) => (Kind::Agreed, agreed.operation),
        PeerMessage::Confirm(confirm) => (Kind::Confirm, confirm.operation),
        PeerMessage::Confirmed(confirmed) => (Kind::Confirmed, confirmed.operation),
        PeerMessage::ScanAsk(ask) => (Kind::ScanAsk, ask.operation),
        PeerMessage::ScanPage(page) => (Kind::ScanPage, page.operation),
        PeerMessage::Exchange(exchange) => (exchange::kind_of(exchange), exchange.pull()),
        PeerMessage::Gossip(gossip) => gossip::kind_and_id(gossip),
        PeerMessage::FenceAsk(ask) => (Kind::FenceAsk, ask.operation),
        PeerMessage::FencePromise(promise) => (Kind::FencePromise, promise.operation),
        // No operation waits for the response, which is matched by its actor instead.
        PeerMessage::ActorAsk(_) => (Kind::ActorAsk, OperationId(0)),
        PeerMessage::ActorDenial(_) => (Kind::ActorDenial, OperationId(0)),
        _ => return None,
    })
}

/// The raw bytes that follow the body.
#[inline]
pub(super) fn payload(message: &PeerMessage) -> &[u8] {
    match message {
        PeerMessage::Apply(Apply { entry, .. }) | PeerMessage::Fetched(Fetched { entry, .. }) => entry,
        _ => &[],
    }
}

/// Estimated body size.
#[inline]
fn body_bytes(message: &PeerMessage) -> usize {
    let variable_bytes = match message {
        PeerMessage::Apply(apply) => {
            let filter_dots = if let DotReport::Of(filter) = &apply.report { filter.dots.len() } else { 0 };
            apply.key.len() + filter_dots * DOT_BYTES + apply.hint_targets.len() * MEMBER_BYTES
        }
        PeerMessage::Applied(applied) => applied.unsuperseded.len() * DOT_BYTES + applied.operations.len() * OPERATION_DELTA_BYTES,
        PeerMessage::Fetch(fetch) => fetch.key.len(),
        PeerMessage::Confirm(confirm) => confirm.sums.len() * PARTITION_HASH_BYTES,
        PeerMessage::Confirmed(confirmed) => confirmed.others.len() * 5,
        PeerMessage::Exchange(exchange) => exchange.approx_bytes() as usize,
        PeerMessage::Gossip(gossip) => gossip::body_bytes(gossip),
        _ => 0,
    };
    SMALL_FIELDS_BYTES + variable_bytes
}

pub(super) fn write_body(message: &PeerMessage, out: &mut BytesMut) {
    match message {
        PeerMessage::Apply(apply) => BodyWriter::write(out, |out| write_apply(apply, out)),
        PeerMessage::Applied(applied) => BodyWriter::write(out, |out| write_applied(applied, out)),
        PeerMessage::Fetch(fetch) => BodyWriter::write(out, |out| write_fetch(fetch, out)),
        PeerMessage::Fetched(fetched) => {
            BodyWriter::write(out, |out| {
                out.array(3);
                out.number(mode_number(fetched.mode));
                write_complete(fetched.complete, out);
                out.option(fetched.holding.as_deref(), |out, holding| {
                    out.array(2);
                    out.number(holding.context_intervals);
                    out.list(&holding.hint_targets, |out, member| out.member(*member));
                });
            });
        }
        PeerMessage::Agreed(agreed) => BodyWriter::write(out, |out| {
            out.array(1);
            write_complete(agreed.complete, out);
        }),
        PeerMessage::Confirm(confirm) => BodyWriter::write(out, |out| {
            out.array(1);
            out.list(&confirm.sums, |out, (partition, hash)| {
                out.array(2);
                out.number(partition.0);
                out.number(*hash);
            });
        }),
        PeerMessage::Confirmed(confirmed) => BodyWriter::write(out, |out| {
            out.array(1);
            out.list(&confirmed.others, |out, index| out.number(*index));
        }),
        PeerMessage::ScanAsk(ScanAsk { operation: _, partitions, prefix, after, limit }) => {
            let partitions = partitions.clone();
            let prefix = prefix.clone();
            let after = after.clone();
            positional::write(out, &ScanAskBody { partitions, prefix, after, limit: *limit });
        }
        PeerMessage::ScanPage(ScanPage { operation: _, items, more, complete, incomplete }) => {
            positional::write(
                out,
                &ScanPageBody { items: items.clone(), more: *more, complete: *complete, incomplete: incomplete.clone() },
            );
        }
        PeerMessage::FenceAsk(ask) => fence::write_request(ask, out),
        PeerMessage::FencePromise(promise) => fence::write_promise(promise, out),
        PeerMessage::ActorAsk(ask) => fence::write_actor(ask.actor, out),
        PeerMessage::ActorDenial(denial) => fence::write_actor(denial.actor, out),
        PeerMessage::Exchange(exchange) => exchange::write_body(exchange, out),
        PeerMessage::Gossip(gossip) => BodyWriter::write(out, |out| gossip::write(gossip, out)),
        _ => unreachable!("only a message with a kind has its body written here"),
    }
}

#[derive(Serialize, Deserialize)]
struct ScanAskBody {
    partitions: Vec<u16>,
    prefix: Bytes,
    after: Bytes,
    limit: u32,
}

#[derive(Serialize, Deserialize)]
struct ScanPageBody {
    items: Vec<ScanItem>,
    more: bool,
    complete: bool,
    incomplete: Vec<u16>,
}

#[inline]
fn write_apply(apply: &Apply, out: &mut BodyWriter<'_>) {
    out.array(4);
    out.bytes(&apply.key);
    write_dot_report(&apply.report, out);
    out.list(&apply.hint_targets, |out, member| out.member(*member));
    out.flag(apply.needs_sync);
}

#[inline]
pub(super) fn write_dot_report(report: &DotReport, out: &mut BodyWriter<'_>) {
    match report {
        DotReport::Nothing => out.nil(),
        DotReport::Rest => out.flag(true),
        DotReport::Of(filter) => {
            out.array(5);
            for paths in [&filter.scope.set[..], &filter.scope.removed, &filter.scope.objects] {
                out.list(paths, |out, path| out.bytes(path.as_bytes()));
            }
            out.dots(&filter.dots);
            out.number(filter.before.0);
        }
    }
}

#[inline]
fn read_apply(operation: OperationId, body: &mut BodyReader<'_>, contents: &Contents<'_>) -> Result<Apply, WireError> {
    Ok(Apply {
        operation,
        key: body.bytes("key")?,
        entry: contents.payload(),
        report: read_dot_report(body)?,
        hint_targets: body.list("owed", MEMBER_BYTES, |body| body.member("owed"))?,
        needs_sync: body.flag("relief")?,
    })
}

#[inline]
pub(super) fn read_dot_report(body: &mut BodyReader<'_>) -> Result<DotReport, WireError> {
    if body.consume_prefix(&[Marker::True.to_u8()]) {
        return Ok(DotReport::Rest);
    }
    Ok(body.option(read_dot_filter)?.map_or(DotReport::Nothing, |filter| DotReport::Of(Arc::new(filter))))
}

fn read_dot_filter(body: &mut BodyReader<'_>) -> Result<DotFilter, WireError> {
    let extra = body.fields("naming", 5)?;
    let path = |body: &mut BodyReader<'_>| body.path("naming's path");
    let scope = Scope {
        set: body.small_list("naming's paths", 1, path)?,
        removed: body.list("naming's paths", 1, path)?,
        objects: body.list("naming's paths", 1, path)?,
    };

    let dots = body.dots("naming's dots")?;
    let filter = DotFilter { scope, dots, before: Timestamp(body.number("naming's time")?) };
    body.skip(extra)?;
    Ok(filter)
}

#[inline]
fn write_applied(applied: &Applied, out: &mut BodyWriter<'_>) {
    out.array(5);
    out.sync(applied.sync);
    out.dots(&applied.unsuperseded);
    // This field is retired.
    out.nil();
    out.flag(applied.complete);

    // The first operation is the frame's ID. Each further one is sent as the difference from its predecessor.
    out.array(applied.operations.len() - 1);
    for pair in applied.operations.windows(2) {
        out.number(pair[1].0.wrapping_sub(pair[0].0));
    }
}

#[inline]
fn read_applied(operation: OperationId, body: &mut BodyReader<'_>) -> Result<Applied, WireError> {
    let sync = body.sync("sync")?;
    let uncovered = body.dots("uncovered")?;
    // Anything else once meant that the write was refused, and must never count as an ack.
    if !body.consume_prefix(&[Marker::Null.to_u8()]) {
        return Err(body.malformed("retired field", "expected nil"));
    }
    let mut applied = Applied { operations: [operation].into(), sync, unsuperseded: uncovered, complete: body.flag("complete")? };

    let mut last = operation.0;
    applied.operations.extend(body.list("further operations", 1, |body| {
        last = last.wrapping_add(body.number("further operation")?);
        Ok(OperationId(last))
    })?);

    if applied.operations.len() > 1 && !applied.unsuperseded.is_empty() {
        return Err(body.malformed("further operations", "dots may be given only for a single operation"));
    }
    Ok(applied)
}

#[inline]
fn write_complete(complete: bool, out: &mut BodyWriter<'_>) {
    out.flag(unless_mutant!(CompleteSent, complete, true));
}

fn mode_number(mode: FetchMode) -> u8 {
    match mode {
        FetchMode::Full => 0,
        FetchMode::Dots => 1,
        FetchMode::Explain => 2,
    }
}

fn read_diagnostics(body: &mut BodyReader<'_>) -> Result<ReplicaDiagnostics, WireError> {
    let extra = body.fields("holding", 2)?;
    let context_intervals = body.number("context intervals")?;
    let owed = body.list("owed", MEMBER_BYTES, |body| body.member("owed"))?;
    body.skip(extra)?;
    Ok(ReplicaDiagnostics { context_intervals, hint_targets: owed })
}

fn read_mode(body: &mut BodyReader<'_>) -> Result<FetchMode, WireError> {
    match body.number("mode")? {
        0u8 => Ok(FetchMode::Full),
        1 => Ok(FetchMode::Dots),
        2 => Ok(FetchMode::Explain),
        _ => Err(body.malformed("mode", "expected 0 (full), 1 (dots) or 2 (explain)")),
    }
}

#[inline]
fn write_fetch(fetch: &Fetch, out: &mut BodyWriter<'_>) {
    out.array(3);
    out.bytes(&fetch.key);
    out.number(mode_number(fetch.mode));
    out.number(fetch.hash);
}

#[inline]
fn read_fetch(operation: OperationId, body: &mut BodyReader<'_>) -> Result<Fetch, WireError> {
    Ok(Fetch { operation, key: body.bytes("key")?, mode: read_mode(body)?, hash: body.number("hash")? })
}

#[inline]
fn read_confirm(operation: OperationId, body: &mut BodyReader<'_>) -> Result<Confirm, WireError> {
    let sums = body.list("sums", 3, |body| {
        let extra = body.fields("sums", 2)?;
        let hash = (PartitionId(body.number("partition")?), body.number("sum")?);
        body.skip(extra)?;
        Ok(hash)
    })?;
    Ok(Confirm { operation, sums })
}
