//! The log's startup sequence, shared by the server and the simulator.

use super::rebuild::{REFUSED_FILE, quarantine_old_segments, rebuild};
use super::scan::{Recovered, ScanBounds, read_log};
use crate::broken::mutant;
use crate::limits::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use crate::message::Lsn;
use crate::ring::MemberId;
use crate::storage::checkpoint::CHECKPOINT_DIR;
use crate::storage::io::disk::{Disk, DiskError, Reason};
use crate::storage::io::quarantine::{QUARANTINE_DIR, exists};
use crate::storage::log::error::RecoveryError;
use crate::storage::log::job::{PrepareSegment, prepare_segment};
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::log::segment::{COLD_DIR, LOG_DIR, SegmentInfo, TMP_DIR, cold_segments, number, parse_file_name};
use crate::storage::log::writer::{Log, Resume};
use crate::storage::meta::identity::{Identity, IdentityError, load_identity, next_generation, store_identity};
use crate::vclock::{Actor, Generation};
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};

/// Options for opening a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenOptions {
    /// The current time in Unix milliseconds.
    pub wall_ms: u64,
    /// Seed for IDs and salts. Must differ on every startup.
    pub seed: u64,
    /// Size of the first segment after startup.
    pub segment_bytes_min: u64,
    /// Segment sizes double up to this limit.
    pub segment_bytes_max: u64,
    /// Quarantines a log that is corrupt or that peers rejected as a stale copy, and continues with a new actor and the salvaged
    /// data. Without this option such a log is an error.
    pub quarantine: bool,
}

impl OpenOptions {
    /// Options with the default segment sizes.
    pub fn new(wall_ms: u64, seed: u64) -> OpenOptions {
        OpenOptions { wall_ms, seed, segment_bytes_min: SEGMENT_BYTES_MIN, segment_bytes_max: SEGMENT_BYTES_MAX, quarantine: false }
    }
}

/// A recovered log, ready for appends.
pub struct Opened {
    /// The log writer.
    pub log: Log,
    /// The store's identity, with the new generation.
    pub identity: Identity,
    /// The previous generation; `None` on first startup.
    pub previous: Option<Generation>,
    /// True if the previous generation shut down cleanly, so that every dot it used is in the log.
    pub stopped_cleanly: bool,
    /// The recovery report.
    pub recovered: Recovered,
}

/// Why a log could not be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The identity cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A log exists without an identity.
    #[error(
        "NODE.0 and NODE.1 are missing or corrupt, but there is a log ({0}); restore NODE.0 or NODE.1 from a backup, or move the \
         data directory aside and replace the member: `henge serve --replace MEMBER --from ADDR`"
    )]
    Nameless(String),
    /// Generation numbers are exhausted.
    #[error("the generation number of this store has reached its maximum; move the data directory aside and start the peer empty")]
    Starts,
    /// A corrupt log has no readable membership record.
    #[error(
        "the readable part of the log has no cluster membership; move the data directory aside and replace the member: `henge \
         serve --replace {0} --from ADDR`, with the address of a running peer"
    )]
    MembersLost(MemberId),
    /// The membership list is invalid.
    #[error("invalid member list: {0}")]
    Members(String),
    /// The member to replace is not in the cluster.
    #[error("member {0} cannot be replaced: {1}")]
    NoMember(MemberId, String),
    /// The replacement's data directory already belongs to another member.
    #[error("the data directory belongs to member {0}, so it cannot replace member {1}: give --dir an empty directory")]
    Occupied(MemberId, MemberId),
    /// The log cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
}

/// Loads the identity, starts a new generation, recovers the log and prepares a segment for appends.
///
/// Reads the whole log, ignoring checkpoints, and passes every record to `visitor` in order. On error, discard anything the visitor
/// collected. Requires exclusive use of the data directory (the file-backed disk holds a lock).
pub fn open<D: Disk>(
    disk: &D,
    options: &OpenOptions,
    visitor: &mut dyn FnMut(Location, Lsn, &Record<'_>),
) -> Result<Opened, OpenError> {
    let startup = begin(disk, options)?;
    let bounds = ScanBounds { newest_segment: startup.identity.segment, ..ScanBounds::default() };
    let recovered =
        read_log(disk, bounds, &mut |scanned| visitor(scanned.location, scanned.position, &scanned.record))?.finish(disk, true)?;
    complete(disk, options, startup, recovered)
}

/// Startup state after the generation is assigned and before the log is read.
pub(in crate::storage) struct Startup {
    pub identity: Identity,
    previous: Option<Generation>,
    rng: ChaCha8Rng,
}

/// The first phase of startup: creates directories, advances the generation, clears leftover files, and rebuilds the log if
/// requested.
pub(in crate::storage) fn begin<D: Disk>(disk: &D, options: &OpenOptions) -> Result<Startup, OpenError> {
    let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
    for dir in [LOG_DIR, COLD_DIR, CHECKPOINT_DIR, TMP_DIR, QUARANTINE_DIR] {
        disk.make_dir(dir)?;
    }

    // A crash before a directory sync can leave a segment or identity slot visible but not durable.
    disk.sync_dir("")?;
    disk.sync_dir(LOG_DIR)?;

    let (previous, identity) = advance_generation(disk, options, &mut rng)?;
    for name in disk.list(TMP_DIR)? {
        disk.remove(&format!("{TMP_DIR}/{name}"))?;
    }

    // The first call finishes a rebuild that crashed after its commit point. The second follows a rebuild in this startup.
    quarantine_old_segments(disk, &identity, false)?;
    let identity = if options.quarantine { rebuild(disk, identity, options, &mut rng)? } else { identity };
    quarantine_old_segments(disk, &identity, options.quarantine)?;
    Ok(Startup { identity, previous, rng })
}

/// The last phase of startup, after replay: prepares the active segment and updates both identity slots.
pub(in crate::storage) fn complete<D: Disk>(
    disk: &D,
    options: &OpenOptions,
    startup: Startup,
    recovered: Recovered,
) -> Result<Opened, OpenError> {
    let Startup { identity, previous, mut rng } = startup;
    let (segments, ready) = writable_segments(disk, &recovered, options, &mut rng)?;

    // Record this segment in the identity, so that recovery can detect its loss.
    let segment = ready.first().map_or(identity.segment, |segment| segment.id);
    let identity = store_identity(disk, Identity { segment, ..identity })?;

    let log = Log::resume(Resume {
        generation: identity.generation,
        segments,
        ready,
        firsts: recovered.firsts.clone(),
        newest: newest_segment(disk)?,
        last: recovered.last,
        segment_bytes_min: options.segment_bytes_min,
        segment_bytes_max: options.segment_bytes_max,
        seed: rng.next_u64(),
    });
    let stopped_cleanly = previous.is_some() && recovered.clean == previous;
    Ok(Opened { log, identity, previous, stopped_cleanly, recovered })
}

/// Loads or creates the identity and durably advances its generation. Also returns the previous generation.
fn advance_generation<D: Disk>(
    disk: &D,
    options: &OpenOptions,
    rng: &mut ChaCha8Rng,
) -> Result<(Option<Generation>, Identity), OpenError> {
    let loaded = load_identity(disk)?;
    let identity = match loaded {
        Some(identity) => identity,
        None => match disk.list(LOG_DIR)?.into_iter().next() {
            Some(file) => return Err(OpenError::Nameless(format!("{LOG_DIR}/{file}"))),
            None => new_identity(rng),
        },
    };

    let mut generation = next_generation(identity.generation, options.wall_ms);
    mutant!(
        NoStart,
        if loaded.is_some() {
            generation = Some(identity.generation)
        }
    );
    let generation = generation.ok_or(OpenError::Starts)?;

    let identity = if exists(disk, REFUSED_FILE)? { identity.begin_after_refusal(generation) } else { identity.begin(generation) };
    let identity = store_identity(disk, identity)?;
    Ok((loaded.map(|identity| identity.generation), identity))
}

fn new_identity(rng: &mut ChaCha8Rng) -> Identity {
    let member = MemberId(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()));
    Identity::new(member, Actor(rng.next_u64()))
}

/// The highest segment number, log or cold; 0 if there is none.
pub(in crate::storage) fn newest_segment<D: Disk>(disk: &D) -> Result<u32, DiskError> {
    let in_log = disk.list(LOG_DIR)?.iter().filter_map(|name| parse_file_name(name)).max();
    Ok(in_log.max(cold_segments(disk)?.last().copied().map(number)).unwrap_or(0))
}

/// Returns all segments and the writable ones: those prepared but never used, or else a new one. On a full disk there may be none;
/// the log then starts in disk-full mode and creates its segment once there is space.
fn writable_segments<D: Disk>(
    disk: &D,
    recovered: &Recovered,
    options: &OpenOptions,
    rng: &mut ChaCha8Rng,
) -> Result<(Vec<SegmentInfo>, Vec<SegmentInfo>), DiskError> {
    let mut segments = recovered.segments.clone();
    if !recovered.unused.is_empty() {
        return Ok((segments, recovered.unused.clone()));
    }

    let id = newest_segment(disk)? + 1;
    let segment = SegmentInfo { id, salt: rng.next_u64(), size: options.segment_bytes_min };
    match prepare_segment(disk, &PrepareSegment { segment, wall_ms: options.wall_ms, of: None, leaves: 0, with_zeros: true }) {
        Err(error) if error.reason == Reason::Full && !segments.is_empty() => return Ok((segments, Vec::new())),
        prepared => prepared?,
    }

    segments.push(segment);
    Ok((segments, vec![segment]))
}

#[cfg(test)]
mod tests;
