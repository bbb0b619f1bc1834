//! Log record types and the encoding of their bodies. See [`frame`](crate::storage::log::frame) for the framing.
//!
//! A small entry record (no `retry`, no `gone`) adds 22 bytes plus padding to its key and packed entry, frame included.

use super::corrupt_range::CorruptRange;
use super::frame::FRAME_BYTES;
use super::moves::Moves;
use crate::membership::RingState;
use crate::message::Lsn;
use crate::ring::{MemberId, PartitionId};
use crate::storage::io::fields::{Reader, StackBuffer, put_slice, put_varint};
use crate::storage::legacy;
use crate::vclock::{Actor, Generation};
use bytes::{BufMut, BytesMut};

/// Record kinds. Numbers are never reused.
///
/// Kind 7 is reserved for blob references, and `legacy` has the kinds that are only read.
pub(in crate::storage) mod kind {
    pub const ENTRY: u8 = 1;
    pub const BATCH: u8 = 2;
    pub const CLOCK: u8 = 3;
    pub const HINT: u8 = 4;
    pub const HINT_DELIVERED: u8 = 5;
    pub const FORMATION: u8 = 6;
    pub const PARTITION_DROPPED: u8 = 8;
    pub const MARK: u8 = 9;
    pub const SEAL: u8 = 10;
    pub const FENCE: u8 = 11;
    pub const COMPLETENESS: u8 = 12;
    pub const MEMBER: u8 = 13;
    pub const REPAIRED: u8 = 14;
    pub const MOVED: u8 = 15;
    pub const REGISTER: u8 = 17;
    pub const DELTA: u8 = 18;
    pub const HINT_DELTA: u8 = 19;
    /// These name the directory's format. A release that would misread its entries refuses the kind as unknown.
    pub const RING_STATE_8: u8 = 22;
    pub const RING_STATE_9: u8 = 23;
}

/// A directory keeps format 8, and so can return to the previous release, until its cluster is upgraded.
pub(in crate::storage) fn needs_format_9(state: Option<&RingState>) -> bool {
    state.is_some_and(|state| state.config().keeps_wholes())
}

/// The epoch of a [`Record::Hint`] that is merged with the key's earlier hint instead of replacing it.
pub(in crate::storage) const HINT_DELTA_EPOCH: u32 = u32::MAX;

/// A log record. Decoding is zero-copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record<'a> {
    /// The full state of a key, replacing its earlier records.
    Entry {
        /// The partition.
        partition: u16,
        /// The partition's ownership epoch. Records from an earlier epoch do not belong to the current one.
        epoch: u32,
        /// The key.
        key: &'a [u8],
        /// The packed entry; empty for a delete.
        entry: &'a [u8],
        /// Encoded dots to add to the partition clock as superseded; may be empty.
        gone: &'a [u8],
        /// The dedup record of the request that made this write.
        retry: Option<DedupRecord<'a>>,
    },
    /// A change to the state of a key, which has at least two versions afterwards.
    Delta {
        /// The partition.
        partition: u16,
        /// The key.
        key: &'a [u8],
        /// A packed entry: the versions to add, and the key's new explicit context.
        entry: &'a [u8],
        /// Encoded dots to remove from the key first, and to add to the partition clock; may be empty.
        gone: &'a [u8],
        /// The dedup record of the request that made this write.
        retry: Option<DedupRecord<'a>>,
    },
    /// Several records made atomic by a shared checksum.
    Batch(Batch<'a>),
    /// A full partition clock.
    Clock {
        /// The partition.
        partition: u16,
        /// The ownership epoch.
        epoch: u32,
        /// The encoded clock.
        clock: &'a [u8],
    },
    /// A hint for owners that were down, replacing the key's earlier hint records.
    Hint {
        /// The partition.
        partition: u16,
        /// The ownership epoch, or `u32::MAX` for a delta, whose entry is merged with that of the earlier hint.
        epoch: u32,
        /// Creation time in Unix milliseconds.
        since_ms: u64,
        /// The hint targets: 16 bytes each, big-endian, sorted, never empty.
        hint_targets: &'a [u8],
        /// The key.
        key: &'a [u8],
        /// The packed entry.
        entry: &'a [u8],
    },
    /// A hint has been delivered to one of its targets.
    HintDelivered {
        /// The partition.
        partition: u16,
        /// The ownership epoch.
        epoch: u32,
        /// The hint target.
        member: u128,
        /// LSN of the delivered hint. A later hint for the key stays pending.
        position: Lsn,
        /// The key.
        key: &'a [u8],
    },
    /// The cluster's encoded formation.
    Formation(&'a [u8]),
    /// The encoded ring state, replacing the previous one.
    RingState(&'a [u8]),
    /// A partition's consensus register, replacing its previous one.
    Register {
        /// The partition.
        partition: PartitionId,
        /// The encoded register.
        register: &'a [u8],
    },
    /// All earlier records of this partition and epoch are void.
    PartitionDropped {
        /// The partition.
        partition: u16,
        /// The ownership epoch that has ended.
        epoch: u32,
    },
    /// A fence: messages from this actor's earlier generations are rejected from now on.
    Fence {
        /// The actor.
        actor: Actor,
        /// The member that the actor belongs or belonged to; 0 if unknown.
        member: MemberId,
        /// The lowest generation still accepted.
        below: Generation,
    },
    /// A partition's completeness, replacing earlier records of it.
    Completeness {
        /// The partition.
        partition: u16,
        /// The ownership epoch.
        epoch: u32,
        /// True if it has lost data that anti-entropy has not yet restored.
        incomplete: bool,
        /// The owners pulled from since the loss, 17 bytes each: member ID and whether it was complete.
        partners: &'a [u8],
    },
    /// A member's gossip record, replacing its earlier ones. Seeds the member list at startup.
    Member(LoggedMember<'a>),
    /// A repair record: all live data in a corrupt range was rewritten before this record, so recovery may skip the range.
    Repaired {
        /// The corrupt range.
        range: CorruptRange,
        /// The number of hints at the time. If 0, all earlier hint records are void.
        hints: u64,
        /// The store's state digest at the time. Recovery that skips the range must reproduce it.
        digest: u64,
    },
    /// Compaction has durably copied records to another segment; references to them move to the copies.
    Moved {
        /// The source segment.
        from: u32,
        /// The destination segment.
        to: u32,
        /// The moved records.
        moves: Moves<'a>,
    },
    /// Starts each group commit. Written by the log itself.
    Mark {
        /// The LSN that was durable before this record was written.
        durable: Lsn,
        /// The generation that wrote it.
        generation: Generation,
        /// True for the last record of a clean shutdown.
        clean: bool,
    },
    /// Ends a full segment. Written by the log itself.
    Seal {
        /// The LSN that was durable before this record was written.
        durable: Lsn,
        /// The next segment, whose file was durable before this record was written.
        next: u32,
    },
}

/// A dedup record in its log form. It lets a coordinator recognise a retry of a client's write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DedupRecord<'a> {
    /// The client's session.
    pub session: u64,
    /// The request number within the session.
    pub number: u64,
    /// The request digest. A request with a different digest is not a retry.
    pub digest: u64,
    /// When the write was accepted, in Unix milliseconds.
    pub wall_ms: u64,
    /// The counter of the write's first dot.
    pub first_counter: u64,
    /// The number of dots issued.
    pub count: u32,
    /// The encoded dots that the write superseded; may be empty.
    pub covered: &'a [u8],
}

/// A member's gossip record in its log form. Consumers validate the fields; the log does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoggedMember<'a> {
    /// The member described, which may be the local one.
    pub member: MemberId,
    /// The actor under which its store writes.
    pub actor: Actor,
    /// The member's generation.
    pub generation: Generation,
    /// A random value chosen at that generation's startup.
    pub nonce: u64,
    /// The record's version within the generation.
    pub incarnation: u32,
    /// The member's display name, as UTF-8.
    pub name: &'a [u8],
    /// The member's `host:port` address, as UTF-8.
    pub address: &'a [u8],
    /// The member's previous actors, 12 bytes each: the actor and its last generation.
    pub retired_actors: &'a [u8],
}

/// An atomic group of encoded records.
///
/// All are validated on construction, so [`iter`](Batch::iter) cannot fail.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Batch<'a> {
    bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Appends a record to an encoded batch, which starts as an empty buffer. Panics for a batch, mark, seal or repair record.
    pub fn push(bytes: &mut BytesMut, record: &Record<'_>) {
        assert!(record.is_batchable(), "a batch must not contain batches, marks, seals or repair records");
        let mut encoded = BytesMut::new();
        record.put(&mut encoded, 0);
        put_slice(bytes, &encoded);
    }

    /// Validates and wraps bytes built with [`push`](Batch::push).
    pub fn new(bytes: &'a [u8]) -> Result<Batch<'a>, Malformed> {
        let mut reader = Reader::new(bytes);
        while !reader.is_empty() {
            let (kind, body) =
                reader.slice().and_then(|encoded| encoded.split_first()).ok_or(Malformed::Body { kind: kind::BATCH })?;
            // Check the kind before decoding, or deeply nested batches would overflow the stack.
            if *kind == kind::BATCH || !Record::decode(*kind, body)?.is_batchable() {
                return Err(Malformed::Body { kind: kind::BATCH });
            }
        }
        Ok(Batch { bytes })
    }

    /// The batch's records in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = Record<'a>> {
        let mut reader = Reader::new(self.bytes);
        std::iter::from_fn(move || {
            let (kind, body) = reader.slice()?.split_first()?;
            Record::decode(*kind, body).ok()
        })
    }
}

/// A record with a valid checksum that cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Malformed {
    /// The kind or a flag is unknown to this version.
    #[error("record kind {kind} with flags {flags:#x} is not known to this version of henge")]
    Unknown {
        /// The kind.
        kind: u8,
        /// The unknown flags; 0 if the kind itself is unknown.
        flags: u8,
    },
    /// The body ends early, or a number in it is out of range.
    #[error("the body of a record of kind {kind} is invalid")]
    Body {
        /// The kind.
        kind: u8,
    },
}

/// The formation's place in the list of membership changes, of which it is the only one.
const FORMATION_INDEX: u64 = 0;
const FLAG_RETRY: u8 = 1;
const FLAG_GONE: u8 = 2;
const FLAG_CLEAN: u8 = 1;
const FLAG_INCOMPLETE: u8 = 1;
/// Size of a member ID and its completeness flag.
pub(in crate::storage) const PARTNER_BYTES: usize = 17;
/// Length of a repair record, with frame and without padding. Like a mark, it ends with the salt that authenticates it.
pub(in crate::storage) const REPAIR_MARKER_BYTES: usize = FRAME_BYTES + 4 + 7 * 8;
/// Size of an actor and its last generation.
pub(in crate::storage) const ENDED_BYTES: usize = 12;

impl<'a> Record<'a> {
    fn kind(&self) -> u8 {
        match self {
            Record::Entry { .. } => kind::ENTRY,
            Record::Delta { .. } => kind::DELTA,
            Record::Batch(_) => kind::BATCH,
            Record::Clock { .. } => kind::CLOCK,
            Record::Hint { epoch: HINT_DELTA_EPOCH, .. } => kind::HINT_DELTA,
            Record::Hint { .. } => kind::HINT,
            Record::HintDelivered { .. } => kind::HINT_DELIVERED,
            Record::Formation(_) => kind::FORMATION,
            Record::RingState(state) if needs_format_9(RingState::decode(state).as_ref()) => kind::RING_STATE_9,
            Record::RingState(_) => kind::RING_STATE_8,
            Record::Register { .. } => kind::REGISTER,
            Record::PartitionDropped { .. } => kind::PARTITION_DROPPED,
            Record::Mark { .. } => kind::MARK,
            Record::Seal { .. } => kind::SEAL,
            Record::Fence { .. } => kind::FENCE,
            Record::Completeness { .. } => kind::COMPLETENESS,
            Record::Member(_) => kind::MEMBER,
            Record::Repaired { .. } => kind::REPAIRED,
            Record::Moved { .. } => kind::MOVED,
        }
    }

    fn is_batchable(&self) -> bool {
        !matches!(self, Record::Batch(_) | Record::Mark { .. } | Record::Seal { .. } | Record::Repaired { .. })
    }

    /// Appends kind and body. `salt` authenticates marks, seals and repair records.
    pub(in crate::storage) fn put(&self, out: &mut BytesMut, salt: u64) {
        out.put_u8(self.kind());
        match *self {
            Record::Entry { partition, epoch, key, entry, gone, retry } => {
                put_entry(out, partition, epoch, key, entry, gone, retry)
            }
            Record::Delta { partition, key, entry, gone, retry } => put_entry(out, partition, 0, key, entry, gone, retry),
            Record::Batch(batch) => out.put_slice(batch.bytes),
            Record::Clock { partition, epoch, clock } => {
                put_varint(out, partition.into());
                put_varint(out, epoch.into());
                out.put_slice(clock);
            }
            Record::Hint { partition, epoch, since_ms, hint_targets: targets, key, entry } => {
                put_varint(out, partition.into());
                put_varint(out, epoch.into());
                put_varint(out, since_ms);
                put_slice(out, targets);
                put_slice(out, key);
                out.put_slice(entry);
            }
            Record::HintDelivered { partition, epoch, member, position, key } => {
                put_varint(out, partition.into());
                put_varint(out, epoch.into());
                out.put_u128(member);
                put_varint(out, position.0);
                out.put_slice(key);
            }
            Record::Formation(formation) => {
                put_varint(out, FORMATION_INDEX);
                out.put_slice(formation);
            }
            Record::RingState(state) => out.put_slice(state),
            Record::Register { partition, register } => {
                put_varint(out, partition.0.into());
                out.put_slice(register);
            }
            Record::PartitionDropped { partition, epoch } => {
                put_varint(out, partition.into());
                put_varint(out, epoch.into());
            }
            Record::Fence { actor, member, below } => {
                out.put_u64_le(actor.0);
                out.put_u128_le(member.0);
                out.put_u32_le(below.0);
            }
            Record::Completeness { partition, epoch, incomplete, partners } => {
                out.put_u8(if incomplete { FLAG_INCOMPLETE } else { 0 });
                put_varint(out, partition.into());
                put_varint(out, epoch.into());
                out.put_slice(partners);
            }
            Record::Member(logged) => logged.put(out),
            Record::Repaired { range, hints, digest } => {
                out.put_u32_le(range.segment);
                for number in [range.from, range.to, range.first.0, range.next.0, hints, digest, salt] {
                    out.put_u64_le(number);
                }
            }
            Record::Moved { from, to, moves } => {
                out.put_u32_le(from);
                out.put_u32_le(to);
                out.put_slice(moves.encoded());
            }
            Record::Mark { durable, generation, clean } => {
                put_proof(out, if clean { FLAG_CLEAN } else { 0 }, generation.0, durable, salt)
            }
            Record::Seal { durable, next } => put_proof(out, 0, next, durable, salt),
        }
    }

    /// Decodes a body of the given kind.
    pub(in crate::storage) fn decode(kind: u8, body: &'a [u8]) -> Result<Record<'a>, Malformed> {
        let mut reader = Reader::new(body);
        let record = match kind {
            kind::ENTRY | kind::DELTA => decode_entry(kind, &mut reader)?,
            kind::BATCH => Some(Record::Batch(Batch::new(body)?)),
            kind::CLOCK => {
                reader.partition_and_epoch().map(|(partition, epoch)| Record::Clock { partition, epoch, clock: reader.rest() })
            }
            kind::HINT | kind::HINT_DELTA => decode_hint(&mut reader).filter(|hint| hint.kind() == kind),
            kind::HINT_DELIVERED => decode_hint_delivered(&mut reader),
            kind::FORMATION => reader.varint().filter(|index| *index == FORMATION_INDEX).map(|_| Record::Formation(reader.rest())),
            kind::RING_STATE_8 | kind::RING_STATE_9 => Some(Record::RingState(body)),
            kind if legacy::RING_STATE_KINDS.contains(&kind) => Some(Record::RingState(body)),
            kind::REGISTER => {
                reader.varint_u16().map(|partition| Record::Register { partition: PartitionId(partition), register: reader.rest() })
            }
            kind::PARTITION_DROPPED => reader
                .partition_and_epoch()
                .filter(|_| reader.is_empty())
                .map(|(partition, epoch)| Record::PartitionDropped { partition, epoch }),
            kind::MARK | kind::SEAL => decode_proof(kind, &mut reader)?,
            kind::FENCE => decode_fence(&mut reader),
            kind::COMPLETENESS => decode_completeness(&mut reader)?,
            kind::MEMBER => LoggedMember::decode(&mut reader).map(Record::Member),
            kind::REPAIRED => decode_repair_marker(&mut reader),
            kind::MOVED => decode_moved(&mut reader),
            _ => return Err(Malformed::Unknown { kind, flags: 0 }),
        };
        record.ok_or(Malformed::Body { kind })
    }

    /// Decodes a framed record from verified bytes, as returned by a read job or [`Log::peek`](crate::storage::Log::peek).
    pub fn read(bytes: &'a [u8]) -> Result<(Lsn, Record<'a>), Malformed> {
        let mut reader = Reader::new(bytes);
        let frame = (|| {
            let _crc = reader.u32()?;
            let length = reader.u32()?;
            let position = Lsn(reader.u64()?);
            let kind = reader.u8()?;
            let body = reader.take((length as usize).checked_sub(FRAME_BYTES)?)?;
            Some((position, kind, body))
        })();

        let (position, kind, body) = frame.ok_or(Malformed::Body { kind: 0 })?;
        Ok((position, Record::decode(kind, body)?))
    }
}

/// Encodes the body of an entry or delta record.
fn put_entry(
    out: &mut BytesMut,
    partition: u16,
    epoch: u32,
    key: &[u8],
    entry: &[u8],
    gone: &[u8],
    dedup_entry: Option<DedupRecord<'_>>,
) {
    let retry_flag = if dedup_entry.is_some() { FLAG_RETRY } else { 0 };
    let gone_flag = if gone.is_empty() { 0 } else { FLAG_GONE };
    out.put_u8(retry_flag | gone_flag);
    put_varint(out, partition.into());
    put_varint(out, epoch.into());

    if let Some(dedup_entry) = &dedup_entry {
        dedup_entry.put(out);
    }
    if !gone.is_empty() {
        put_slice(out, gone);
    }

    put_slice(out, key);
    out.put_slice(entry);
}

/// Encodes the start of an entry record: its kind and the fields before the optional ones.
#[inline(always)]
pub(in crate::storage) fn encode_entry_head(head: &mut StackBuffer, flags: u8, partition: u16, epoch: u32) {
    head.push(kind::ENTRY);
    head.push(flags);
    head.push_varint(partition.into());
    head.push_varint(epoch.into());
}

/// Encodes the body of a mark or seal. It includes the full salt in addition to the CRC, because recovery searches for marks at
/// every offset after a bad record and client data must not pass for one.
fn put_proof(out: &mut BytesMut, flags: u8, number: u32, durable: Lsn, salt: u64) {
    out.put_slice(&[flags, 0, 0]);
    out.put_u32_le(number);
    out.put_u64_le(durable.0);
    out.put_u64_le(salt);
}

fn decode_proof<'a>(kind: u8, reader: &mut Reader<'a>) -> Result<Option<Record<'a>>, Malformed> {
    let read = (|| {
        let flags = reader.take(3)?[0];
        let number = reader.u32()?;
        let durable = Lsn(reader.u64()?);
        let _salt = reader.u64()?;
        reader.is_empty().then_some((flags, number, durable))
    })();
    let Some((flags, number, durable)) = read else { return Ok(None) };

    let known = if kind == kind::MARK { FLAG_CLEAN } else { 0 };
    if flags & !known != 0 {
        return Err(Malformed::Unknown { kind, flags: flags & !known });
    }

    Ok(Some(match kind {
        kind::MARK => Record::Mark { durable, generation: Generation(number), clean: flags & FLAG_CLEAN != 0 },
        _ => Record::Seal { durable, next: number },
    }))
}

fn decode_fence<'a>(reader: &mut Reader<'a>) -> Option<Record<'a>> {
    let actor = Actor(reader.u64()?);
    let member = MemberId(reader.u128()?);
    let below = Generation(reader.u32()?);
    reader.is_empty().then_some(Record::Fence { actor, member, below })
}

fn decode_repair_marker<'a>(reader: &mut Reader<'a>) -> Option<Record<'a>> {
    let segment = reader.u32()?;
    let from = reader.u64()?;
    let to = reader.u64()?;
    let first = Lsn(reader.u64()?);
    let next = Lsn(reader.u64()?);
    let hints = reader.u64()?;
    let digest = reader.u64()?;
    let _salt = reader.u64()?;

    let range = CorruptRange { segment, from, to, first, next };
    reader.is_empty().then_some(Record::Repaired { range, hints, digest })
}

fn decode_moved<'a>(reader: &mut Reader<'a>) -> Option<Record<'a>> {
    let from = reader.u32()?;
    let to = reader.u32()?;
    Some(Record::Moved { from, to, moves: Moves::new(reader.rest())? })
}

fn decode_completeness<'a>(reader: &mut Reader<'a>) -> Result<Option<Record<'a>>, Malformed> {
    let Some(flags) = reader.u8() else { return Ok(None) };
    if flags & !FLAG_INCOMPLETE != 0 {
        return Err(Malformed::Unknown { kind: kind::COMPLETENESS, flags: flags & !FLAG_INCOMPLETE });
    }

    let Some((partition, epoch)) = reader.partition_and_epoch() else { return Ok(None) };
    let partners = reader.rest();
    let is_valid = partners.len().is_multiple_of(PARTNER_BYTES);
    Ok(is_valid.then_some(Record::Completeness { partition, epoch, incomplete: flags & FLAG_INCOMPLETE != 0, partners }))
}

fn decode_entry<'a>(kind: u8, reader: &mut Reader<'a>) -> Result<Option<Record<'a>>, Malformed> {
    let Some(flags) = reader.u8() else { return Ok(None) };
    let unknown = flags & !(FLAG_RETRY | FLAG_GONE);
    if unknown != 0 {
        return Err(Malformed::Unknown { kind, flags: unknown });
    }

    Ok((|| {
        let (partition, epoch) = reader.partition_and_epoch()?;
        let dedup_entry = if flags & FLAG_RETRY != 0 { Some(DedupRecord::decode(reader)?) } else { None };
        let gone = if flags & FLAG_GONE != 0 { reader.slice()? } else { &[] };
        let key = reader.slice()?;
        match kind {
            kind::DELTA => (epoch == 0).then(|| Record::Delta { partition, key, entry: reader.rest(), gone, retry: dedup_entry }),
            _ => Some(Record::Entry { partition, epoch, key, entry: reader.rest(), gone, retry: dedup_entry }),
        }
    })())
}

fn decode_hint<'a>(reader: &mut Reader<'a>) -> Option<Record<'a>> {
    let (partition, epoch) = reader.partition_and_epoch()?;
    let since_ms = reader.varint()?;
    let targets = reader.slice().filter(|targets| !targets.is_empty() && targets.len().is_multiple_of(size_of::<u128>()))?;
    let key = reader.slice()?;
    Some(Record::Hint { partition, epoch, since_ms, hint_targets: targets, key, entry: reader.rest() })
}

fn decode_hint_delivered<'a>(reader: &mut Reader<'a>) -> Option<Record<'a>> {
    let (partition, epoch) = reader.partition_and_epoch()?;
    let member = u128::from_be_bytes(reader.take(size_of::<u128>())?.try_into().ok()?);
    let position = Lsn(reader.varint()?);
    Some(Record::HintDelivered { partition, epoch, member, position, key: reader.rest() })
}

impl<'a> LoggedMember<'a> {
    fn put(&self, out: &mut BytesMut) {
        out.put_u128_le(self.member.0);
        out.put_u64_le(self.actor.0);
        out.put_u32_le(self.generation.0);
        out.put_u64_le(self.nonce);
        put_varint(out, self.incarnation.into());
        put_slice(out, self.name);
        put_slice(out, self.address);
        out.put_slice(self.retired_actors);
    }

    fn decode(reader: &mut Reader<'a>) -> Option<LoggedMember<'a>> {
        Some(LoggedMember {
            member: MemberId(reader.u128()?),
            actor: Actor(reader.u64()?),
            generation: Generation(reader.u32()?),
            nonce: reader.u64()?,
            incarnation: reader.varint_u32()?,
            name: reader.slice()?,
            address: reader.slice()?,
            retired_actors: Some(reader.rest()).filter(|ended| ended.len().is_multiple_of(ENDED_BYTES))?,
        })
    }
}

impl<'a> DedupRecord<'a> {
    fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.session);
        put_varint(out, self.number);
        out.put_u64_le(self.digest);
        put_varint(out, self.wall_ms);
        put_varint(out, self.first_counter);
        put_varint(out, self.count.into());
        put_slice(out, self.covered);
    }

    fn decode(reader: &mut Reader<'a>) -> Option<DedupRecord<'a>> {
        Some(DedupRecord {
            session: reader.u64()?,
            number: reader.varint()?,
            digest: reader.u64()?,
            wall_ms: reader.varint()?,
            first_counter: reader.varint()?,
            count: reader.varint_u32()?,
            covered: reader.slice()?,
        })
    }
}

impl Reader<'_> {
    fn varint_u16(&mut self) -> Option<u16> {
        u16::try_from(self.varint()?).ok()
    }

    fn varint_u32(&mut self) -> Option<u32> {
        u32::try_from(self.varint()?).ok()
    }

    fn partition_and_epoch(&mut self) -> Option<(u16, u32)> {
        Some((self.varint_u16()?, self.varint_u32()?))
    }
}

#[cfg(test)]
mod tests;
