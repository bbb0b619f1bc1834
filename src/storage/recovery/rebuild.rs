//! Log rebuild: a store that has lost all or part of its log writes a new one under a new actor.
//!
//! The new log is written next to the old one, in higher-numbered segments. The commit point is a single identity update that sets
//! the first segment and the new actor. Earlier segments are then moved to `quarantine/`, immediately or at a later startup. A
//! crash before the commit point leaves the data directory logically unchanged.

use super::open_log::{OpenError, OpenOptions, newest_segment};
use super::replay::replay_log;
use super::salvage::{Salvaged, read_hint};
use crate::broken::mutant;
use crate::membership::{RingConfig, RingState, Snapshot, Topology};
use crate::message::Lsn;
use crate::ring::{self, Change, MemberId};
use crate::storage::codec::{decode_change, encode_change};
use crate::storage::io::disk::{Call, Disk, DiskError, Mode, Reason};
use crate::storage::io::quarantine::{QUARANTINE_DIR, exists, quarantine};
use crate::storage::job::{DiskDone, DiskJob, execute};
use crate::storage::log::error::RecoveryError;
use crate::storage::log::fields::{encode_dots, encode_targets};
use crate::storage::log::job::{OpenFiles, PrepareSegment, prepare_segment};
use crate::storage::log::record::{Batch, Record};
use crate::storage::log::segment::{COLD_DIR, LOG_DIR, SegmentInfo, TMP_DIR, cold_segments, number, parse_file_name, segment_path};
use crate::storage::log::writer::{Log, Resume};
use crate::storage::meta::completeness::ReplicaCompleteness;
use crate::storage::meta::identity::{Identity, load_identity, store_identity};
use crate::storage::meta::members::{Members, with_logged_member};
use crate::vclock::{Actor, Entry, Generation, pack, unpack};
use bytes::BytesMut;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;

/// Marker file recording that peers rejected this data directory as a stale copy, and why.
pub const REFUSED_FILE: &str = "REFUSED";

/// The new log is flushed when its backlog exceeds this size.
const PENDING_BYTES: usize = 4 << 20;

/// Implements `serve --quarantine`: rebuilds an unusable log.
///
/// * Rejected as a stale copy: all data is quarantined and the store starts empty.
/// * Corrupt: readable records are kept.
/// * Otherwise: does nothing.
pub(in crate::storage) fn rebuild<D: Disk>(
    disk: &D,
    identity: Identity,
    options: &OpenOptions,
    rng: &mut ChaCha8Rng,
) -> Result<Identity, OpenError> {
    let refused = exists(disk, REFUSED_FILE)?;
    if !refused {
        match replay_log(disk, &identity) {
            Ok(_) => return Ok(identity),
            Err(error @ (RecoveryError::Disk(_) | RecoveryError::Newer { .. })) => return Err(error.into()),
            Err(_) => {}
        }
    }

    let mut salvaged = Salvaged::find(disk)?;
    let (formed, ring_state) = salvaged_membership(&salvaged, identity.member)?;
    if refused {
        salvaged.entries.clear();
        salvaged.deltas.clear();
        salvaged.hints.clear();
        salvaged.clocks.clear();
        salvaged.registers.clear();
    }
    // Any other batch is not needed, and without the clocks it could revive a value that a plain write has deleted.
    salvaged.registers.retain(|_, register| register.may_have_tail());
    salvaged.fences.insert(identity.actor, (identity.member, Generation(u32::MAX)));

    let first = newest_segment(disk)?.max(identity.segment) + 1;
    let mut log = NewLog::begin(disk, options, rng, first, identity.generation)?;
    let encoded = ring_state.encode();
    log.append_metadata(&formed, Record::RingState(&encoded), &salvaged.fences, &salvaged.members)?;

    for (partition, register) in &mut salvaged.registers {
        // Later votes may be lost.
        register.set_recovering(true);
        log.append(&Record::Register { partition: *partition, register: &register.encode() })?;
    }

    let mut deltas = std::mem::take(&mut salvaged.deltas);
    for (key_id @ (partition, key), latest) in &salvaged.entries {
        let entry = salvaged.read(disk, *partition, key, latest.location)?.unwrap_or_default();
        log.append_entry(*partition, key, &deltas.remove(key_id).unwrap_or_default().apply_to(entry))?;
    }
    for ((partition, key), deltas) in deltas {
        log.append_entry(partition, &key, &deltas.apply_to(Entry::default()))?;
    }

    for ((partition, key), hint) in salvaged.hints.iter().filter(|(_, hint)| !hint.targets.is_empty()) {
        let Some((since_ms, packed)) = read_hint(disk, *partition, key, hint.location)? else { continue };
        let Ok(entry) = unpack(&packed) else { continue };
        let entry = pack(&hint.deltas.merge_into(entry));
        let targets = encode_targets(&hint.targets);
        log.append(&Record::Hint { partition: *partition, epoch: 0, since_ms, hint_targets: &targets, key, entry: &entry })?;
    }
    mutant!(
        HoleClock,
        for (partition, clock) in &salvaged.clocks {
            log.append(&Record::Clock { partition: *partition, epoch: 0, clock: &encode_dots(clock) })?;
        }
    );

    let segment = log.finish()?;
    let actor = Actor(rng.next_u64());
    tracing::warn!(
        records = salvaged.records,
        keys = salvaged.entries.len(),
        refused,
        "rebuilt the log from its readable records and moved the old one to quarantine/; all partitions are incomplete until \
         repaired from the other owners"
    );

    // The commit point: until this update is durable, the identity still names the old log and actor.
    Ok(store_identity(disk, Identity { actor, segment, first_segment: first, ..identity })?)
}

/// The formation and ring state for a rebuilt log. The state never names the new actor as its voter, since votes may be lost.
fn salvaged_membership(salvaged: &Salvaged, member: MemberId) -> Result<(Change, RingState), OpenError> {
    let encoded = salvaged.formation.as_ref().ok_or(OpenError::MembersLost(member))?;
    let changes = [decode_change(encoded).map_err(OpenError::Members)?];
    let formed = ring::validate_changes(&changes).map_err(|error| OpenError::Members(error.to_string()))?;

    let initial = RingConfig::initial(formed);
    match &salvaged.ring_state {
        Some((state, _)) => Ok((formed.clone(), state.clone())),
        None if initial.is_participant(member) => Ok((formed.clone(), RingState::new(initial, None))),
        // A member that joined later would mistake the initial configuration for its removal.
        None => Err(OpenError::MembersLost(member)),
    }
}

/// Implements `serve --replace`: initialises a fresh data directory for a member that lost its own. The next generation exceeds
/// `last` regardless of the wall clock, so that a retry addressed to the lost generation is not mistaken for a request that never
/// arrived. Idempotent.
///
/// # Errors
/// The directory belongs to a cluster as another member, the snapshot is invalid, or `member` is not one of its participants.
pub fn replace<D: Disk>(
    disk: &D,
    options: &OpenOptions,
    (member, last): (MemberId, Generation),
    snapshot: &Snapshot,
) -> Result<(), OpenError> {
    let Snapshot { formed, config } = snapshot;
    let Change::Formed { cluster, .. } =
        ring::validate_changes(std::slice::from_ref(formed)).map_err(|error| OpenError::NoMember(member, error.to_string()))?;
    Topology::new(formed, config.clone(), None).map_err(|error| OpenError::NoMember(member, error.to_string()))?;
    if !config.is_participant(member) {
        return Err(OpenError::NoMember(member, "it is not in the list of members".to_string()));
    }

    for dir in [LOG_DIR, COLD_DIR, TMP_DIR, QUARANTINE_DIR] {
        disk.make_dir(dir)?;
    }
    disk.sync_dir("")?;

    // A supervisor may have started a peer on the empty disk already. Outside a cluster it has stored no data, so it gives way.
    let previous = load_identity(disk)?;
    if let Some(identity) = previous.filter(|identity| identity.cluster.is_some()) {
        let is_same = identity.member == member && identity.cluster == Some(*cluster);
        return if is_same { Ok(()) } else { Err(OpenError::Occupied(identity.member, member)) };
    }

    // Use a different random stream from the one that opening the log derives from this seed.
    let mut rng = ChaCha8Rng::seed_from_u64(!options.seed);
    let first = newest_segment(disk)? + 1;
    let mut log = NewLog::begin(disk, options, &mut rng, first, last)?;
    let ring_state = RingState::new(config.clone(), None);
    log.append_metadata(formed, Record::RingState(&ring_state.encode()), &BTreeMap::new(), &Members::default())?;
    let segment = log.finish()?;

    let actor = Actor(rng.next_u64());
    let cluster = Some(*cluster);
    // The new slot must win if a crash leaves one of each.
    let sequence = previous.map_or(0, |identity| identity.sequence);
    store_identity(
        disk,
        Identity { generation: last, cluster, segment, first_segment: first, sequence, ..Identity::new(member, actor) },
    )?;
    Ok(())
}

/// Quarantines segments that no longer belong to the log, and the `REFUSED` file if `with_refusal` is set.
pub(in crate::storage) fn quarantine_old_segments<D: Disk>(
    disk: &D,
    identity: &Identity,
    with_refusal: bool,
) -> Result<(), DiskError> {
    let is_old = |id: &u32| number(*id) < identity.first_segment;
    let in_log = disk.list(LOG_DIR)?.into_iter().filter_map(|name| parse_file_name(&name));
    let mut old: Vec<String> = in_log.chain(cold_segments(disk)?).filter(is_old).map(segment_path).collect();
    if with_refusal && exists(disk, REFUSED_FILE)? {
        old.push(REFUSED_FILE.to_string());
    }
    quarantine(disk, identity.generation, &old)
}

/// A synchronous writer for the new log, used before the peer serves requests.
struct NewLog<'a, D: Disk> {
    disk: &'a D,
    files: OpenFiles<D>,
    log: Log,
    wall_ms: u64,
}

impl<'a, D: Disk> NewLog<'a, D> {
    /// Starts a log in segment `id` under generation `generation`.
    fn begin(
        disk: &'a D,
        options: &OpenOptions,
        rng: &mut ChaCha8Rng,
        id: u32,
        generation: Generation,
    ) -> Result<NewLog<'a, D>, DiskError> {
        let segment = SegmentInfo { id, salt: rng.next_u64(), size: options.segment_bytes_min };
        prepare_segment(disk, &PrepareSegment { segment, wall_ms: options.wall_ms, of: None, leaves: 0, with_zeros: true })?;

        let log = Log::resume(Resume {
            generation,
            segments: vec![segment],
            ready: vec![segment],
            firsts: BTreeMap::new(),
            newest: id,
            last: Lsn(0),
            segment_bytes_min: options.segment_bytes_min,
            segment_bytes_max: options.segment_bytes_max,
            seed: rng.next_u64(),
        });
        Ok(NewLog { disk, files: OpenFiles::default(), log, wall_ms: options.wall_ms })
    }

    /// Atomically appends the formation, ring state, fences and member records, and marks every partition incomplete.
    fn append_metadata(
        &mut self,
        formed: &Change,
        ring_state: Record<'_>,
        fences: &BTreeMap<Actor, (MemberId, Generation)>,
        members: &Members,
    ) -> Result<(), OpenError> {
        let Change::Formed { partitions, .. } = formed;
        let mut batch = BytesMut::new();
        Batch::push(&mut batch, &Record::Formation(&encode_change(formed)));
        Batch::push(&mut batch, &ring_state);
        for (actor, (member, below)) in fences {
            Batch::push(&mut batch, &Record::Fence { actor: *actor, member: *member, below: *below });
        }
        for record in members.iter() {
            with_logged_member(record, |logged| Batch::push(&mut batch, &Record::Member(logged)));
        }

        let partners = ReplicaCompleteness::lost().encoded();
        for partition in 0..*partitions {
            let record = Record::Completeness { partition, epoch: 0, incomplete: true, partners: &partners };
            Batch::push(&mut batch, &record);
        }

        let batch = Batch::new(&batch).expect("the record was encoded by push");
        Ok(self.append(&Record::Batch(batch))?)
    }

    fn append_entry(&mut self, partition: u16, key: &[u8], entry: &Entry) -> Result<(), DiskError> {
        if entry.is_empty() {
            return Ok(());
        }
        self.append(&Record::Entry { partition, epoch: 0, key, entry: &pack(entry), gone: &[], retry: None })
    }

    fn append(&mut self, record: &Record<'_>) -> Result<(), DiskError> {
        self.log.append(record).expect("rewritten data already fitted in a record");
        if self.log.pending_bytes() > PENDING_BYTES { self.write() } else { Ok(()) }
    }

    /// Writes and syncs all pending records.
    fn write(&mut self) -> Result<(), DiskError> {
        loop {
            let job = match self.log.take_prepare(0, self.wall_ms) {
                Some(prepare) => DiskJob::Prepare(prepare),
                None => match self.log.take_write(true) {
                    Some(write) => DiskJob::Write(write),
                    None => return self.check_full(),
                },
            };

            match execute(self.disk, &mut self.files, job) {
                DiskDone::Prepared(done) => self.log.on_prepared(done)?,
                DiskDone::Written(done) => {
                    self.log.on_write_done(done)?;
                }
                _ => unreachable!("no other job was submitted"),
            }
        }
    }

    fn check_full(&self) -> Result<(), DiskError> {
        if !self.log.is_full() {
            return Ok(());
        }
        let message = "there is no room for the new log beside the old one".to_string();
        Err(DiskError { call: Call::Write, path: LOG_DIR.to_string(), reason: Reason::Full, message })
    }

    /// Flushes the log and appends a mark proving it durable. Returns the newest segment number.
    fn finish(mut self) -> Result<u32, DiskError> {
        self.write()?;
        if let Some(mark) = self.log.take_idle_mark()
            && let DiskDone::Written(done) = execute(self.disk, &mut self.files, DiskJob::Write(mark))
        {
            self.log.on_write_done(done)?;
        }
        self.disk.sync_dir(LOG_DIR)?;
        newest_segment(self.disk)
    }
}

/// Durably writes the `REFUSED` marker file with the given reason.
pub fn store_refusal<D: Disk>(disk: &D, reason: &str) -> Result<(), DiskError> {
    let file = disk.open(REFUSED_FILE, Mode::Create)?;
    disk.write_at(&file, 0, reason.as_bytes())?;
    disk.sync(&file)?;
    disk.sync_dir("")
}
