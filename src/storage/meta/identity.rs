//! The store's identity, kept in two redundant slots, `NODE.0` and `NODE.1`.
//!
//! They are written and synced one after the other, so a torn write never destroys both. Slot layout:
//!
//! ```text
//!  0  u64   magic "HENGNODE"        48  u32   generation
//!  8  u32   format version          52  u32   newest segment at startup; 0: none yet
//! 12  u32   flags: 1 in a cluster   56  u128  cluster id, if the flag is set
//! 16  u64   sequence number
//! 24  u128  member id               72  u32   first segment of the log; 0: the oldest on disk
//! 40  u64   actor                   76  u32   twelve previous generations, newest first; 0: none
//!                                  124  u32   CRC32C of the 124 bytes before
//!                                  128  ...   zeros, up to 4,096
//! ```

use crate::broken::unless_mutant;
use crate::message::Lsn;
use crate::ring::{ClusterId, MemberId};
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::io::fields::Reader;
use crate::vclock::{Actor, Generation};

/// A store's identity and generation history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The member.
    pub member: MemberId,
    /// The actor for new writes.
    pub actor: Actor,
    /// The current generation. Durable before anything is written under it.
    pub generation: Generation,
    /// The cluster ID, once the cluster is formed.
    pub cluster: Option<ClusterId>,
    /// The newest log segment at the last startup, or 0 if there is no log yet. If it is missing, the log is corrupt.
    pub segment: u32,
    /// The first segment of the log; earlier ones no longer belong to this store. 0 includes all segments.
    pub first_segment: u32,
    /// Previous generations, newest first, padded with zeros. Every generation is recorded before it does anything else, so if a
    /// peer has seen one within this range that is not listed, this data directory is a stale copy.
    pub past: [Generation; PAST_GENERATIONS],
    /// Incremented on every slot write; the slot with the higher number wins.
    pub sequence: u64,
}

/// Number of previous generations kept, limited by the slot size.
pub const PAST_GENERATIONS: usize = 12;

impl Identity {
    /// The identity of a store that has never been started and belongs to no cluster.
    pub(in crate::storage) fn new(member: MemberId, actor: Actor) -> Identity {
        let past = [Generation(0); PAST_GENERATIONS];
        Identity { member, actor, generation: Generation(0), cluster: None, segment: 0, first_segment: 0, past, sequence: 0 }
    }

    /// Advances to generation `generation`, adding the current one to the history.
    pub(in crate::storage) fn begin(self, generation: Generation) -> Identity {
        let mut past = self.past;
        if self.generation.0 > 0 {
            past.rotate_right(1);
            past[0] = self.generation;
        }
        Identity { generation, past, ..self }
    }

    /// Like [`Identity::begin`], but keeps the oldest recorded generation. Peers detect a stale copy only while its history reaches
    /// back before the generations it missed, so a supervisor's restart loop must not push that history out.
    pub(in crate::storage) fn begin_after_refusal(self, generation: Generation) -> Identity {
        let mut next = self.begin(generation);
        if let [.., oldest @ Generation(1..)] = self.past {
            next.past[PAST_GENERATIONS - 1] = oldest;
        }
        next
    }
}

/// The identity of an open store, and its pending updates.
///
/// Only one write is in flight at a time: two could tear both slots. Each builds on the result of the one before.
#[derive(Debug)]
pub(in crate::storage) struct IdentityState {
    current: Identity,
    in_flight: Option<Identity>,
    /// A cluster ID to store once the log is durable up to this LSN.
    cluster: Option<(Lsn, ClusterId)>,
    /// A newer segment to store.
    segment: Option<u32>,
    needs_rewrite: bool,
}

impl IdentityState {
    pub fn new(current: Identity) -> IdentityState {
        IdentityState { current, in_flight: None, cluster: None, segment: None, needs_rewrite: false }
    }

    /// The identity as last stored.
    #[inline]
    pub fn current(&self) -> &Identity {
        &self.current
    }

    /// Schedules storing the cluster ID once the membership record at `lsn` is durable.
    pub fn schedule_cluster(&mut self, cluster: ClusterId, lsn: Lsn) {
        self.cluster = Some((lsn, cluster));
    }

    /// True if a slot names this segment or is about to, so that startup may require it.
    pub fn names_segment(&self, id: u32) -> bool {
        self.current.segment == id || self.segment == Some(id) || self.in_flight.is_some_and(|identity| identity.segment == id)
    }

    /// Schedules storing a newer segment, so that the recorded one can be dropped. Does nothing while a write is in flight.
    pub fn schedule_segment(&mut self, segment: u32) {
        if self.in_flight.is_none() {
            self.segment = Some(segment);
        }
    }

    /// Schedules rewriting both slots, because one is corrupt.
    pub fn schedule_rewrite(&mut self) {
        self.needs_rewrite = true;
    }

    /// The identity to store now, given the durable LSN.
    pub fn take_due(&mut self, durable: Lsn) -> Option<Identity> {
        if self.in_flight.is_some() {
            return None;
        }

        let cluster = self.cluster.take_if(|(lsn, _)| *lsn <= durable).map(|(_, cluster)| cluster).or(self.current.cluster);
        let next = Identity { cluster, segment: self.segment.take().unwrap_or(self.current.segment), ..self.current };

        let needs_rewrite = std::mem::take(&mut self.needs_rewrite);
        if needs_rewrite || next != self.current {
            self.in_flight = Some(next);
        }
        self.in_flight
    }

    /// Completes an update.
    pub fn on_stored(&mut self, identity: Identity) {
        self.current = identity;
        self.in_flight = None;
    }
}

/// Why the identity cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IdentityError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Both slots exist and both are corrupt.
    #[error(
        "NODE.0 and NODE.1 are both corrupt, so the member id is unknown; restore one of them from a backup, or move the data \
         directory aside and replace the member: `henge serve --replace MEMBER --from ADDR`"
    )]
    Damaged,
    /// Written by a newer version of henge.
    #[error("{file} has format version {version}, but this program supports only version {VERSION}; use a newer henge")]
    Version {
        /// The slot's file name.
        file: String,
        /// The slot's format version.
        version: u32,
    },
}

const MAGIC: [u8; 8] = *b"HENGNODE";
const VERSION: u32 = 1;
const SLOT_BYTES: usize = 4_096;
const ENCODED_BYTES: usize = 128;
const FLAG_CLUSTER: u32 = 1;
const SLOTS: [&str; 2] = ["NODE.0", "NODE.1"];

/// Reads the identity; `None` in a fresh data directory.
///
/// If one slot is torn or corrupt, the other is used. This is safe because they differ only when an update was interrupted between
/// the two writes.
pub fn load_identity<D: Disk>(disk: &D) -> Result<Option<Identity>, IdentityError> {
    let mut found: Option<Identity> = None;
    let mut present = 0;
    for slot in SLOTS {
        let file = match disk.open(slot, Mode::Read) {
            Err(error) if error.reason == Reason::NotFound => continue,
            opened => opened?,
        };
        present += 1;

        let mut bytes = [0; ENCODED_BYTES];
        let count = disk.read_at(&file, 0, &mut bytes)?;
        match decode(&bytes[..count]) {
            Some(Ok(identity)) if found.is_none_or(|other| other.sequence < identity.sequence) => found = Some(identity),
            Some(Err(version)) => return Err(IdentityError::Version { file: slot.into(), version }),
            _ => {}
        }
    }

    match found {
        // Not a torn write: the second slot is created only after the first is durable.
        None if present == 2 => Err(IdentityError::Damaged),
        found => Ok(found),
    }
}

/// Each slot's file name and whether it is intact; `None` if the file is missing.
pub(in crate::storage) fn slots<D: Disk>(disk: &D) -> Result<Vec<(&'static str, Option<bool>)>, DiskError> {
    let check_slot = |slot| match disk.open(slot, Mode::Read) {
        Err(error) if error.reason == Reason::NotFound => Ok((slot, None)),
        Err(error) => Err(error),
        Ok(file) => {
            let mut bytes = [0; ENCODED_BYTES];
            let count = disk.read_at(&file, 0, &mut bytes)?;
            Ok((slot, Some(decode(&bytes[..count]).is_some())))
        }
    };
    SLOTS.into_iter().map(check_slot).collect()
}

/// Durably writes both slots, with consecutive sequence numbers. Returns the identity as stored in the second.
pub fn store_identity<D: Disk>(disk: &D, identity: Identity) -> Result<Identity, DiskError> {
    let first = store_slot(disk, identity)?;
    store_slot(disk, first)
}

/// Overwrites the older slot.
fn store_slot<D: Disk>(disk: &D, identity: Identity) -> Result<Identity, DiskError> {
    let identity = Identity { sequence: identity.sequence + 1, ..identity };
    let slot = SLOTS[(identity.sequence % 2) as usize];
    let (file, fresh) = match disk.open(slot, Mode::Write) {
        Err(error) if error.reason == Reason::NotFound => (disk.open(slot, Mode::Create)?, true),
        opened => (opened?, false),
    };

    disk.write_at(&file, 0, &encode(&identity))?;
    unless_mutant!(IdentityUnsynced, disk.sync(&file)?, ());

    if fresh {
        disk.sync_dir("")?;
    }
    Ok(identity)
}

/// The next generation: above `last`, and at least the wall clock in seconds, so that a stale copy of the data directory also skips
/// past the generations it missed.
pub(in crate::storage) fn next_generation(last: Generation, wall_ms: u64) -> Option<Generation> {
    let wall = u32::try_from(wall_ms / 1_000).unwrap_or(u32::MAX);
    Some(Generation(last.0.checked_add(1)?.max(wall)))
}

pub(in crate::storage) fn encode(identity: &Identity) -> Vec<u8> {
    let mut slot = Vec::with_capacity(SLOT_BYTES);
    slot.extend_from_slice(&MAGIC);
    slot.extend_from_slice(&VERSION.to_le_bytes());
    slot.extend_from_slice(&identity.cluster.map_or(0, |_| FLAG_CLUSTER).to_le_bytes());
    slot.extend_from_slice(&identity.sequence.to_le_bytes());
    slot.extend_from_slice(&identity.member.0.to_le_bytes());
    slot.extend_from_slice(&identity.actor.0.to_le_bytes());
    slot.extend_from_slice(&identity.generation.0.to_le_bytes());
    slot.extend_from_slice(&identity.segment.to_le_bytes());
    slot.extend_from_slice(&identity.cluster.map_or(0, |cluster| cluster.0).to_le_bytes());
    slot.extend_from_slice(&identity.first_segment.to_le_bytes());
    for generation in &identity.past {
        slot.extend_from_slice(&generation.0.to_le_bytes());
    }

    slot.resize(ENCODED_BYTES - 4, 0);
    slot.extend_from_slice(&crc32c::crc32c(&slot).to_le_bytes());
    slot.resize(SLOT_BYTES, 0);
    slot
}

/// Returns `None` for a truncated or corrupt slot, and `Err` with the format version for an intact but unsupported one.
pub(in crate::storage) fn decode(bytes: &[u8]) -> Option<Result<Identity, u32>> {
    let (encoded, crc) = bytes.split_at_checked(ENCODED_BYTES - 4)?;
    if encoded[..8] != MAGIC || *crc != crc32c::crc32c(encoded).to_le_bytes() {
        return None;
    }

    let mut reader = Reader::new(&encoded[8..]);
    let version = reader.u32()?;
    if version != VERSION {
        return Some(Err(version));
    }

    let flags = reader.u32()?;
    let sequence = reader.u64()?;
    let member = MemberId(reader.u128()?);
    let actor = Actor(reader.u64()?);
    let generation = Generation(reader.u32()?);
    let segment = reader.u32()?;
    let cluster = ClusterId(reader.u128()?);
    let cluster = (flags & FLAG_CLUSTER != 0).then_some(cluster);
    let first_segment = reader.u32()?;

    let mut past = [Generation(0); PAST_GENERATIONS];
    for generation in &mut past {
        *generation = Generation(reader.u32()?);
    }
    Some(Ok(Identity { member, actor, generation, cluster, segment, first_segment, past, sequence }))
}

impl Reader<'_> {
    pub(in crate::storage) fn u128(&mut self) -> Option<u128> {
        Some(u128::from_le_bytes(self.take(16)?.try_into().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_are_written_one_at_a_time_and_build_on_each_other() {
        let mut state = IdentityState::new(Identity { segment: 1, ..Identity::new(MemberId(1), Actor(2)) });
        state.schedule_cluster(ClusterId(7), Lsn(9));
        state.schedule_segment(4);
        let first = state.take_due(Lsn(8)).unwrap();
        assert_eq!((first.segment, first.cluster), (4, None));
        state.schedule_segment(5);
        state.schedule_rewrite();
        assert_eq!(state.take_due(Lsn(9)), None);
        assert_eq!([1, 4, 5].map(|id| state.names_segment(id)), [true, true, false]);

        state.on_stored(Identity { sequence: 2, ..first });
        let second = state.take_due(Lsn(9)).unwrap();
        assert_eq!((second.segment, second.cluster, second.sequence), (4, Some(ClusterId(7)), 2));
        state.on_stored(second);
        assert_eq!((state.take_due(Lsn(9)), state.names_segment(1)), (None, false));
    }

    #[test]
    fn generations_increase_and_are_at_least_the_wall_clock() {
        assert_eq!(next_generation(Generation(7), 5_000), Some(Generation(8)));
        assert_eq!(next_generation(Generation(7), 9_999_999), Some(Generation(9_999)));
        assert_eq!(next_generation(Generation(7), u64::MAX), Some(Generation(u32::MAX)));
        assert_eq!(next_generation(Generation(u32::MAX), 0), None);
    }

    #[test]
    fn generation_history_is_bounded_and_newest_first() {
        let mut identity = Identity::new(MemberId(1), Actor(2));
        for generation in 1..=20 {
            identity = identity.begin(Generation(generation * 10));
            let past: Vec<u32> = identity.past.iter().map(|generation| generation.0).filter(|generation| *generation > 0).collect();
            let expected: Vec<u32> = (1..generation).rev().take(PAST_GENERATIONS).map(|generation| generation * 10).collect();
            assert_eq!((identity.generation, past), (Generation(generation * 10), expected));
        }
    }

    #[test]
    fn an_identity_round_trips_and_bit_flips_are_detected() {
        for cluster in [None, Some(ClusterId(0)), Some(ClusterId(u128::MAX - 5))] {
            let identity = Identity {
                member: MemberId(77),
                actor: Actor(5),
                generation: Generation(9),
                cluster,
                segment: 3,
                first_segment: 2,
                past: std::array::from_fn(|at| Generation(8u32.saturating_sub(at as u32))),
                sequence: 12,
            };
            let slot = encode(&identity);
            assert_eq!(slot.len(), SLOT_BYTES);
            assert_eq!(decode(&slot[..ENCODED_BYTES]), Some(Ok(identity)));
            for bit in 0..ENCODED_BYTES * 8 {
                let mut flipped = slot.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(decode(&flipped[..ENCODED_BYTES]), None);
            }
        }
    }
}
