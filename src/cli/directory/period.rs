//! Finds what has changed between two times, for an undo. A change whose time may be within the period counts as within it.

use super::changes::Change;
use super::moment::Moment;
use super::scan::{Place, SerialPart};
use super::state::{Selection, State};
use super::{Directory, DirectoryError};
use crate::backup::log::LogRecord;
use crate::cli::key_filter::KeyFilter;
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{KeySnapshot, Manifest};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::ops::{Range, RangeInclusive};

/// It refuses a period if it might undo a change that was made further outside than this.
const DOUBT_MS_MAX: u64 = 5_000;

/// The keys whose states differ between the start of a period and its end.
pub(in crate::cli) struct Period {
    /// Those of the store that existed at the start, as they were then.
    pub earlier: State,
    pub differences: Differences,
    /// The keys among those that may have changed just outside the period, in their order.
    pub doubtful: Vec<Bytes>,
}

/// All else that an undo needs.
pub(in crate::cli) struct Differences {
    /// The digest that each key of the store had at the end, which is 0 if it was absent.
    pub later_digests: HashMap<Bytes, u128>,
    /// The keys among them that did not exist at the start.
    pub created: Vec<Bytes>,
    pub earlier_serial: SerialPart,
    pub later_serial: SerialPart,
}

/// The times of a change, relative to the period.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Side {
    #[default]
    Before,
    Within,
    After,
}

#[derive(Default)]
struct KeyStates {
    /// The side of its last change. No later change is on an earlier side, whatever its timestamp.
    side: Side,
    earlier: Option<(Place, Vec<Manifest>)>,
    earlier_digest: u128,
    later_digest: u128,
    is_doubtful: bool,
}

/// The keys that may have changed in the period.
struct Candidates {
    keys: HashSet<Bytes>,
    /// By part. A listing deletes keys without naming them.
    is_listed: Vec<bool>,
    /// The first checkpoint that has all of the period.
    last: Place,
}

impl Side {
    fn of(times_ms: &Range<u64>, from_ms: u64, to_ms: u64) -> Side {
        match times_ms {
            _ if times_ms.end <= from_ms => Side::Before,
            _ if times_ms.start <= to_ms => Side::Within,
            _ => Side::After,
        }
    }
}

impl Directory {
    /// Compares the states without the values that have expired at `now_ms`.
    pub fn period(&self, period_ms: RangeInclusive<u64>, filter: &KeyFilter, now_ms: u64) -> Result<Period, DirectoryError> {
        let (from_ms, to_ms) = period_ms.into_inner();
        let start = self.moment(Some(from_ms))?;
        let Candidates { keys, is_listed, last } = self.candidates(&start, to_ms)?;
        // The restore puts a missing bucket back before its objects.
        let bucket = bucket_of_prefix(&filter.prefix());
        let is_selected = |key: &[u8]| filter.contains(key) || bucket.as_deref() == Some(key);
        let is_candidate = |key: &[u8]| (is_listed[self.part_of(key)] || keys.contains(key)) && is_selected(key);

        let mut states = HashMap::<Bytes, KeyStates>::new();
        let (mut earlier_serial, mut serial, mut serial_side) = (None, SerialPart::default(), Side::Before);
        // No change that counts as within the period was made after this.
        let mut latest_ms = to_ms;
        let mut changes = self.changes_between(start.base, Some(last), is_candidate)?;
        while let Some(change) = changes.next()? {
            match change {
                Change::Key { key, state, times_ms } => {
                    let states = states.entry(key).or_default();
                    states.side = states.side.max(Side::of(&times_ms, from_ms, to_ms));
                    if states.side == Side::Within {
                        states.is_doubtful |=
                            times_ms.end - times_ms.start > 1 && (times_ms.start < from_ms || times_ms.end > to_ms);
                        latest_ms = latest_ms.max(times_ms.end);
                    }
                    self.on_change(states, state, now_ms);
                }
                Change::Serial { records, times_ms } => {
                    serial_side = serial_side.max(Side::of(&times_ms, from_ms, to_ms));
                    if serial_side == Side::After {
                        continue;
                    }
                    if serial_side == Side::Within {
                        earlier_serial.get_or_insert_with(|| serial.clone());
                    }

                    // Most such changes are the snapshots after a restart, which repeat what the backup has.
                    let before = (times_ms.end > latest_ms.max(to_ms.saturating_add(DOUBT_MS_MAX))).then(|| serial.clone());
                    records.iter().try_for_each(|record| serial.apply(record)).map_err(|reason| changes.invalid(reason))?;
                    if before.is_some_and(|before| before.differs_from(&serial, filter)) {
                        latest_ms = times_ms.end;
                    }
                }
            }
        }

        // The state at the start lacks the writes since its own time, and an undo would lose those.
        let earliest_ms = start.checkpoint.as_of_ms;
        let widen = |time_ms: u64, bound_ms: u64| if time_ms.abs_diff(bound_ms) > DOUBT_MS_MAX { bound_ms } else { time_ms };
        let certain_ms = (widen(from_ms, earliest_ms), widen(to_ms, latest_ms));
        if certain_ms != (from_ms, to_ms) {
            return Err(DirectoryError::Uncertain { from_ms: certain_ms.0, to_ms: certain_ms.1 });
        }

        let earlier_serial = earlier_serial.unwrap_or_else(|| serial.clone());
        self.compare(&start, states, [earlier_serial, serial], filter)
    }

    fn compare(
        &self,
        start: &Moment,
        states: HashMap<Bytes, KeyStates>,
        [earlier_serial, later_serial]: [SerialPart; 2],
        filter: &KeyFilter,
    ) -> Result<Period, DirectoryError> {
        let bucket = earlier_serial.bucket.clone().filter(|_| later_serial.bucket.is_none());
        let mut differences = Differences { later_digests: HashMap::new(), created: Vec::new(), earlier_serial, later_serial };
        let (mut places, mut doubtful) = (HashSet::new(), Vec::new());
        for (key, states) in states.into_iter().filter(|(_, states)| states.earlier_digest != states.later_digest) {
            match states.earlier.filter(|_| states.earlier_digest != 0) {
                Some((place, objects)) => {
                    self.check_objects_of(&key, &objects)?;
                    places.insert(place);
                }
                None => differences.created.push(key.clone()),
            }
            doubtful.extend(states.is_doubtful.then(|| key.clone()));
            differences.later_digests.insert(key, states.later_digest);
        }
        differences.created.sort_unstable();
        doubtful.sort_unstable();

        let earlier = State {
            directory: self.clone(),
            checkpoint: start.checkpoint,
            base: start.base,
            last: places.iter().copied().max().unwrap_or(start.windows[0].start),
            selection: Selection::Places(places),
            serial: SerialPart { bucket, ..SerialPart::default() },
            filter: filter.clone(),
        };
        Ok(Period { earlier, differences, doubtful })
    }

    fn on_change(&self, states: &mut KeyStates, state: Option<(Place, KeySnapshot)>, now_ms: u64) {
        let digest = state.as_ref().map_or(0, |(_, snapshot)| KeySnapshot::of(snapshot.entry(), now_ms).digest());
        if states.side <= Side::Within {
            states.later_digest = digest;
        }
        if states.side == Side::Before {
            states.earlier = state.map(|(place, snapshot)| (place, snapshot.objects().collect()));
            states.earlier_digest = digest;
        }
    }

    fn candidates(&self, start: &Moment, to_ms: u64) -> Result<Candidates, DirectoryError> {
        let mut keys = HashSet::new();
        let mut is_listed = start.is_listing.clone();
        let mut previous = start.checkpoint;

        let mut scan = self.scan(start.place.log)?;
        while let Some(record) = scan.next()? {
            match record {
                _ if scan.place <= start.place => {}
                LogRecord::Key(key, _) | LogRecord::Objects(key, _) | LogRecord::Gone(key) => _ = keys.insert(key),
                LogRecord::Listing(part) => is_listed[usize::from(part)] = true,
                LogRecord::Checkpoint(checkpoint) if checkpoint.as_of_ms <= to_ms => previous = checkpoint,
                // The changes of a long gap could not be told from those of the period.
                LogRecord::Checkpoint(checkpoint) if !previous.stands_for(checkpoint.as_of_ms) => {
                    let (earlier_ms, later_ms) = (Some(previous.as_of_ms.saturating_sub(1)), Some(checkpoint.as_of_ms));
                    return Err(DirectoryError::Unrecorded { time_ms: to_ms, earlier_ms, later_ms });
                }
                LogRecord::Checkpoint(_) => return Ok(Candidates { keys, is_listed, last: scan.place }),
                _ => {}
            }
        }
        Err(DirectoryError::Behind { time_ms: to_ms, as_of_ms: previous.as_of_ms })
    }
}
