//! The versions that a replica reports with its ack: those that a write without a context should have superseded, but has not.

use super::Replica;
use super::deletes::proposed_amounts;
use crate::broken::mutant;
use crate::message::{Apply, DotFilter, DotReport, Scope};
use crate::ring::PartitionId;
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Dots, Entry, Kind, Newest, Path, Timestamp, has_no_versions, unpack};
use bytes::Bytes;

impl Replica {
    /// The dots to report of `entry`, which is the key's state after the write.
    pub(super) fn report(&mut self, partition: PartitionId, apply: &Apply, entry: &Entry, now_ms: u64) -> Dots {
        let mut reported = dots_to_report(&apply.report, &apply.entry, entry);
        if !reported.is_empty() {
            self.hold_amounts(partition, apply, entry, &mut reported, now_ms);
        }
        reported
    }

    /// Keeps the reported amounts from being compacted. If a transaction has already done that, a delete is told of the result too.
    fn hold_amounts(&mut self, partition: PartitionId, apply: &Apply, entry: &Entry, reported: &mut Dots, now_ms: u64) {
        self.reported_amounts.record(&apply.key, entry.live(), reported, now_ms);

        if let DotReport::Of(filter) = &apply.report
            && filter.dots.is_empty()
            && entry.live().iter().any(|version| version.kind == Kind::Amount)
        {
            let mut proposed = proposed_amounts(self.store.register(partition), &apply.key, entry, self.store.clock(partition));
            proposed.retain(|amount| replaces(&filter.scope, &amount.path, amount.kind));
            reported.extend(proposed.iter().map(|amount| amount.dot));
            self.reported_amounts.record(&apply.key, &proposed, reported, now_ms);
        }
    }
}

/// `entry` is the key's state after the packed `write`.
pub(in crate::peer) fn dots_to_report(report: &DotReport, write: &Bytes, entry: &Entry) -> Dots {
    match report {
        DotReport::Nothing => Dots::new(),
        DotReport::Of(filter) if entry.dots().eq(filter.dots.iter().copied()) => Dots::new(),
        DotReport::Rest => match unpack(write) {
            Ok(written) => superseded_dots(&DotFilter::for_whole_value(&written), entry),
            Err(_) => Dots::new(),
        },
        DotReport::Of(filter) => superseded_dots(filter, entry),
    }
}

/// True for the probe of a key delete. It writes nothing, and asks for all dots, whatever their kinds and timestamps.
#[inline]
pub(super) fn is_probe(Apply { report: naming, entry, .. }: &Apply) -> bool {
    matches!(naming, DotReport::Of(filter) if filter.before == Timestamp(u64::MAX) && filter.scope.is_whole())
        && has_no_versions(entry)
        && unpack(entry).is_ok_and(|entry| entry.is_empty())
}

fn superseded_dots(filter: &DotFilter, entry: &Entry) -> Dots {
    let live: DotSet = entry.dots().collect();
    if !filter.dots.iter().all(|dot| live.contains(*dot)) {
        return Dots::new();
    }

    let written: DotSet = filter.dots.iter().copied().collect();
    let is_before = |version: &Version| match filter.dots.first() {
        Some(first) => (version.time, version.dot) < (filter.before, *first),
        None => version.time < filter.before,
    };

    // Only a write that ends the key's life replaces its deadlines.
    let continued = entry.live().iter().find(|version| version.has_life() && written.contains(version.dot));
    let is_needed = |version: &Version| {
        let governs =
            version.deadline().zip(continued).is_some_and(|(deadline, new)| deadline.governs(Newest::of(new), new.expires_at));
        mutant!(KeptExpiryDropsDeadline, return false);
        version.is_key_expiry() && (governs || !filter.scope.set.contains(&Path::ROOT))
    };

    let superseded = entry
        .live()
        .iter()
        .filter(|version| !written.contains(version.dot) && replaces(&filter.scope, &version.path, version.kind))
        .filter(|version| is_before(version) && !is_needed(version));
    superseded.map(|version| version.dot).collect()
}

/// True if a write of this scope replaces a version of this path and kind.
fn replaces(scope: &Scope, path: &Path, kind: Kind) -> bool {
    let contains = |paths: &[Path], path: &Path| paths.binary_search(path).is_ok();
    let lies_above_one_of = |paths: &[Path]| {
        let index = paths.partition_point(|other| other < path);
        paths.get(index).is_some_and(|other| path.contains(other))
    };

    // A coordinator that had seen the bytes would have refused its patch.
    if matches!(kind, Kind::Bytes | Kind::Typed) && path.is_root() {
        return contains(&scope.set, path) || contains(&scope.removed, path);
    }

    // A coordinator that sets a path inside an array has not seen that array, which must survive as a sibling.
    let is_overwritten = if kind == Kind::Array { contains(&scope.set, path) } else { lies_above_one_of(&scope.set) };
    is_overwritten
        || contains(&scope.removed, path)
        || path.ancestors().any(|above| contains(&scope.set, &above) || contains(&scope.removed, &above))
        || (kind != Kind::EmptyMap && lies_above_one_of(&scope.objects))
}
