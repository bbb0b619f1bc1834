//! The fault schedule. Each occurrence of a fault is identified by its kind and a sequence number.
//!
//! Each kind draws its timing from its own RNG stream, and each occurrence draws its parameters from another. Omitting an
//! occurrence therefore changes only its consequences, which lets the shrinker replay a run with a subset of its faults.

use crate::rng::SimRng;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// The kinds of occurrence that can be omitted from a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// A client and all its requests. Not a fault, but it can be omitted in the same way.
    Client,
    /// A peer crashes or stops cleanly.
    Crash,
    /// All peers lose power.
    Blackout,
    /// A peer loses power just after it has sent something.
    CrashAtSend,
    /// Power fails during startup.
    CrashInRecovery,
    /// Power fails while a replacement disk is initialized.
    CrashInReplacement,
    /// A process is paused.
    Pause,
    /// A peer is paused or powered off for minutes.
    LongPause,
    /// A machine's clocks jump, drift or freeze.
    Clock,
    /// Links are cut.
    Cut,
    /// A disk is wiped, corrupted or rolled back, or a partition is dropped.
    Disaster,
    /// A message is lost.
    Loss,
    /// A message is duplicated.
    Duplicate,
    /// A message is redelivered much later.
    LateDuplicate,
    /// A message is delayed.
    SlowMessage,
    /// A disk job is delayed.
    SlowDisk,
    /// A WAL write stalls.
    StalledDisk,
    /// A coordinator loses power just after acknowledging a write.
    CutAcknowledgement,
    /// The link to a hint target is cut just before delivery.
    CutHintDelivery,
    /// Two peers in an anti-entropy exchange are isolated while a disaster hits the source.
    IsolatedExchange,
    /// A record cannot be read.
    FailedRead,
    /// A disk write fails partway.
    FailedWrite,
    /// A sync fails and discards the pending writes.
    FailedSync,
    /// A disk call fails during startup.
    FailedStart,
    /// A disk is full for a while.
    FullDisk,
    /// A peer's counters approach their limits.
    Uptime,
    /// An operator changes the ring, or members are lost for good.
    RingChange,
    /// A whole zone is cut off or stopped.
    ZoneOutage,
    /// A heartbeat is lost.
    HeartbeatLoss,
    /// The only fault of a serial run begins, or recurs.
    LoneFault,
    /// A machine is slow for seconds.
    Slowdown,
    /// All members stop, and start again from an old protocol level.
    OldLevel,
}

impl Kind {
    /// All kinds, with their command-line names.
    pub const ALL: [(&'static str, Kind); 32] = [
        ("client", Kind::Client),
        ("crash", Kind::Crash),
        ("blackout", Kind::Blackout),
        ("crash-at-send", Kind::CrashAtSend),
        ("crash-in-recovery", Kind::CrashInRecovery),
        ("crash-in-replacement", Kind::CrashInReplacement),
        ("pause", Kind::Pause),
        ("long-pause", Kind::LongPause),
        ("clock", Kind::Clock),
        ("cut", Kind::Cut),
        ("disaster", Kind::Disaster),
        ("loss", Kind::Loss),
        ("duplicate", Kind::Duplicate),
        ("late-duplicate", Kind::LateDuplicate),
        ("slow-message", Kind::SlowMessage),
        ("slow-disk", Kind::SlowDisk),
        ("stalled-disk", Kind::StalledDisk),
        ("cut-acknowledgement", Kind::CutAcknowledgement),
        ("cut-payment", Kind::CutHintDelivery),
        ("isolated-learner", Kind::IsolatedExchange),
        ("failed-read", Kind::FailedRead),
        ("failed-write", Kind::FailedWrite),
        ("failed-sync", Kind::FailedSync),
        ("failed-start", Kind::FailedStart),
        ("full-disk", Kind::FullDisk),
        ("uptime", Kind::Uptime),
        ("ring-change", Kind::RingChange),
        ("zone-outage", Kind::ZoneOutage),
        ("heartbeat-loss", Kind::HeartbeatLoss),
        ("lone-fault", Kind::LoneFault),
        ("slowdown", Kind::Slowdown),
        ("old-level", Kind::OldLevel),
    ];

    /// The command-line name.
    pub fn name(self) -> &'static str {
        Kind::ALL.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }
}

/// First RNG stream number for faults. Each kind has a block of `STREAMS_PER_KIND` streams.
const STREAMS: u64 = 1 << 48;
const STREAMS_PER_KIND: u64 = 1 << 40;

/// Identifies an occurrence by kind and one-based sequence number.
pub type OccurrenceId = (Kind, u64);

/// Selects the occurrences that are enabled.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Selection {
    /// The allow list; `None` allows everything. If it lists no client, all clients are allowed.
    pub only: Option<BTreeMap<Kind, Numbers>>,
    /// The deny list.
    pub without: BTreeMap<Kind, Numbers>,
}

/// Some occurrences of a kind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Numbers {
    /// All occurrences.
    All,
    /// The occurrences with these sequence numbers.
    These(BTreeSet<u64>),
}

impl Numbers {
    fn contains(&self, number: u64) -> bool {
        match self {
            Numbers::All => true,
            Numbers::These(numbers) => numbers.contains(&number),
        }
    }
}

impl Selection {
    /// A selection whose allow list is `names`.
    pub fn only(names: impl IntoIterator<Item = OccurrenceId>) -> Selection {
        let mut only: BTreeMap<Kind, Numbers> = BTreeMap::new();
        for (kind, number) in names {
            match only.entry(kind).or_insert_with(|| Numbers::These(BTreeSet::new())) {
                Numbers::These(numbers) => _ = numbers.insert(number),
                Numbers::All => {}
            }
        }
        Selection { only: Some(only), ..Selection::default() }
    }

    /// No fault, and every client.
    pub fn no_faults() -> Selection {
        Selection::only([])
    }

    /// Whether everything is enabled.
    pub fn is_everything(&self) -> bool {
        *self == Selection::default()
    }

    /// Whether an occurrence is enabled.
    pub fn allows(&self, (kind, number): OccurrenceId) -> bool {
        let is_chosen = self.only.as_ref().is_none_or(|only| match only.get(&kind) {
            Some(numbers) => numbers.contains(number),
            None => kind == Kind::Client,
        });
        is_chosen && !self.without.get(&kind).is_some_and(|numbers| numbers.contains(number))
    }

    /// The equivalent options for `replay` and `shrink`, with a leading space. Empty if everything is enabled.
    pub fn options(&self) -> String {
        let only = self.only.as_ref().map(|only| format!(" --only {}", format_list(only))).unwrap_or_default();
        let without = if self.without.is_empty() { String::new() } else { format!(" --without {}", format_list(&self.without)) };
        only + &without
    }
}

/// Formats a list as `crash:3,cut:1+4-6,loss`, or `none` if it is empty.
fn format_list(list: &BTreeMap<Kind, Numbers>) -> String {
    if list.is_empty() {
        return "none".to_string();
    }
    let item = |(kind, numbers): (&Kind, &Numbers)| match numbers {
        Numbers::All => kind.name().to_string(),
        Numbers::These(numbers) => format!("{}:{}", kind.name(), ranges(numbers)),
    };
    list.iter().map(item).collect::<Vec<_>>().join(",")
}

fn ranges(numbers: &BTreeSet<u64>) -> String {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for number in numbers {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *number => *last = *number,
            _ => ranges.push((*number, *number)),
        }
    }
    let written = ranges.iter().map(|(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") });
    written.collect::<Vec<_>>().join("+")
}

/// A list of occurrences, parsed from text such as `crash:3,cut:1+4-6,loss` or `none`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OccurrenceList(pub BTreeMap<Kind, Numbers>);

/// Maximum span of a parsed range.
const RANGE_MAX: u64 = 1_000_000;

impl FromStr for OccurrenceList {
    type Err = String;

    fn from_str(text: &str) -> Result<OccurrenceList, String> {
        if text == "none" {
            return Ok(OccurrenceList(BTreeMap::new()));
        }
        let item = |item: &str| {
            let (name, numbers) = item.split_once(':').map_or((item, None), |(name, numbers)| (name, Some(numbers)));
            let known = || Kind::ALL.map(|(name, _)| name).join(", ");
            let kind = Kind::ALL.iter().find(|(known, _)| *known == name).ok_or_else(|| format!("expected one of: {}", known()))?.1;
            Ok((kind, numbers.map_or(Ok(Numbers::All), numbers_in)?))
        };
        text.split(',').map(item).collect::<Result<_, String>>().map(OccurrenceList)
    }
}

fn numbers_in(text: &str) -> Result<Numbers, String> {
    let mut numbers = BTreeSet::new();
    for part in text.split('+') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("invalid occurrence number {text:?}: {error}"));
        let (first, last) = (number(first)?, number(last)?);
        if first > last || last - first > RANGE_MAX {
            return Err(format!("invalid range {part:?}"));
        }
        numbers.extend(first..=last);
    }
    Ok(Numbers::These(numbers))
}

/// A record of an injected fault or a started client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Occurrence {
    /// The occurrence's kind and sequence number.
    pub name: OccurrenceId,
    /// Simulated time (microseconds).
    pub time: u64,
    /// A short description.
    pub description: String,
}

impl fmt::Display for Occurrence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, number) = self.name;
        write!(f, "{:>12.3} ms  {}:{number}  {}", self.time as f64 / 1_000.0, kind.name(), self.description)
    }
}

/// A run's fault RNG streams, selection and log of occurrences.
#[derive(Debug)]
pub struct Schedule {
    seed: u64,
    selection: Selection,
    streams: Vec<SimRng>,
    counts: [u64; Kind::ALL.len()],
    /// Whether to record descriptions.
    pub records_descriptions: bool,
    /// The occurrences so far, in order.
    pub occurrences: Vec<Occurrence>,
}

/// An enabled occurrence that is about to be injected.
#[derive(Debug)]
pub struct Injection {
    /// The injection's kind and sequence number.
    pub name: OccurrenceId,
    /// The RNG stream for all of its parameters.
    pub rng: SimRng,
}

impl Schedule {
    /// An empty schedule.
    pub fn new(seed: u64, selection: Selection) -> Schedule {
        let streams = Kind::ALL.iter().map(|(_, kind)| SimRng::new(seed, stream((*kind, 0)))).collect();
        Schedule { seed, selection, streams, counts: [0; Kind::ALL.len()], records_descriptions: false, occurrences: Vec::new() }
    }

    /// The RNG stream that decides when `kind` occurs.
    pub fn rng(&mut self, kind: Kind) -> &mut SimRng {
        &mut self.streams[kind as usize]
    }

    /// Returns true with the given probability, drawing from the stream of `kind`.
    pub fn chance(&mut self, kind: Kind, probability: f64) -> bool {
        self.rng(kind).chance(probability)
    }

    /// Numbers the next occurrence of `kind` and returns it if it is enabled. Every fault must pass through here. The caller
    /// records the injected fault with [`Schedule::record`].
    pub fn next_injection(&mut self, kind: Kind) -> Option<Injection> {
        let count = &mut self.counts[kind as usize];
        *count += 1;
        let name = (kind, *count);
        self.selection.allows(name).then(|| Injection { name, rng: SimRng::new(self.seed, stream(name)) })
    }

    /// Records an occurrence.
    pub fn record(&mut self, name: OccurrenceId, time: u64, description: String) {
        self.occurrences.push(Occurrence { name, time, description });
    }
}

fn stream((kind, number): OccurrenceId) -> u64 {
    STREAMS + kind as u64 * STREAMS_PER_KIND + number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_round_trips() {
        for text in ["none", "loss", "client:1+3,crash:3,cut:1+4-6,loss:17", "late-duplicate:2-3"] {
            let listed: OccurrenceList = text.parse().expect("the list parses");
            assert_eq!(Selection { only: Some(listed.0), ..Selection::default() }.options(), format!(" --only {text}"));
        }
        for text in ["", "crash:", "crash:x", "loose", "cut:3-1", "cut:0-99999999"] {
            assert!(text.parse::<OccurrenceList>().is_err(), "{text}");
        }
    }

    #[test]
    fn selection_enables_listed_faults_and_defaults_to_all_clients() {
        let selection = Selection::only([(Kind::Cut, 2)]);
        assert!(selection.allows((Kind::Cut, 2)) && !selection.allows((Kind::Cut, 1)) && !selection.allows((Kind::Loss, 2)));
        assert!(selection.allows((Kind::Client, 4)) && !Selection::only([(Kind::Client, 1)]).allows((Kind::Client, 4)));
        let without = Selection { without: BTreeMap::from([(Kind::Loss, Numbers::All)]), ..Selection::default() };
        assert!(!without.allows((Kind::Loss, 2)) && without.allows((Kind::Cut, 1)) && !without.is_everything());
    }

    #[test]
    fn occurrence_rng_is_independent_of_earlier_occurrences() {
        let third = |selection| {
            let mut schedule = Schedule::new(5, selection);
            let injections: Vec<Option<Injection>> = (0..3)
                .map(|_| {
                    let mut injection = schedule.next_injection(Kind::Crash)?;
                    // This draw must not affect later occurrences.
                    injection.rng.next_u64();
                    Some(injection)
                })
                .collect();
            injections.into_iter().next_back().flatten().map(|mut injection| injection.rng.next_u64())
        };
        let alone = third(Selection::only([(Kind::Crash, 3)]));
        assert!(alone.is_some() && alone == third(Selection::default()));
        assert_eq!(third(Selection::no_faults()), None);
    }

    #[test]
    fn kinds_are_in_discriminant_order_with_unique_names() {
        Kind::ALL.iter().enumerate().for_each(|(at, (_, kind))| assert_eq!(at, *kind as usize));
        assert_eq!(Kind::ALL.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len(), Kind::ALL.len());
    }
}
