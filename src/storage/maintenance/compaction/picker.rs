//! Compaction policy: the garbage threshold and victim selection.

use super::survey::Ranking;
use super::{Compaction, LiveRecords, Rate, job};
use crate::broken::mutant;
use crate::limits::{COMPACTION_GARBAGE_DIVISOR, COMPACTION_GARBAGE_DIVISOR_IDLE, IDLE_COMPACTION_PERCENT};
use crate::message::Lsn;
use crate::storage::checkpoint::schedule::Checkpoints;
use crate::storage::index::Index;
use crate::storage::log::flush::FlushPolicy;
use crate::storage::log::writer::Log;
use crate::storage::maintenance::context::Cx;

/// The conditions at the last evaluation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evaluation {
    /// Bytes appended to the WAL.
    appended: u64,
    /// The checkpoint LSN.
    reflected: Lsn,
    /// The store was idle.
    is_quiet: bool,
    /// Garbage exceeded the threshold for an idle store.
    exceeds_threshold: bool,
    /// When the next slice is ranked even without writes (monotonic milliseconds).
    resume_ms: Option<u64>,
}

impl Evaluation {
    /// True if there is work to do once the store becomes idle.
    pub fn waits_for_quiet(&self) -> bool {
        self.exceeds_threshold && !self.is_quiet
    }
}

/// Multiplier for the minimum garbage threshold under write load. If a few keys are overwritten repeatedly, the oldest segments are
/// fully dead by then and need no scan.
const UNDER_LOAD_FACTOR: u64 = 4;
/// Segments are re-evaluated each time the WAL grows by the minimum garbage threshold divided by this.
const EVALUATIONS_PER_THRESHOLD: u64 = 64;
/// The pause between slices while only empty segments are sought.
const SLICE_PAUSE_MS: u64 = 100;
/// Time without writes after which the store is idle.
const QUIET_MS: u64 = 1_000;
/// Replaces `QUIET_MS` when write amplification is already high, so that short pauses do not trigger unprofitable work.
pub(super) const QUIET_MS_MAX: u64 = 5_000;

impl Compaction {
    /// Dead bytes in full WAL segments and cold segments.
    pub fn garbage(&self, log: &Log, index: &Index) -> u64 {
        (log.full_capacity() + self.cold_bytes).saturating_sub(index.live_bytes())
    }

    /// The garbage threshold in bytes.
    fn garbage_threshold(&self, cx: &Cx<'_>, is_quiet: bool) -> u64 {
        let share = if is_quiet && self.has_spare_io(cx.log, cx.checkpoints) {
            COMPACTION_GARBAGE_DIVISOR_IDLE
        } else {
            COMPACTION_GARBAGE_DIVISOR
        };
        let floor = if !is_quiet {
            self.bytes_min.saturating_mul(UNDER_LOAD_FACTOR)
        } else if self.cleanup.is_running() {
            self.cleanup_bytes_min()
        } else {
            self.bytes_min
        };

        // Otherwise garbage alone would fill a small disk, and writes would fail until it is compacted.
        let ceiling = cx.space.available(cx.log).map_or(u64::MAX, |available| available / 2);
        (cx.index.live_bytes() / share).max(floor).min(ceiling)
    }

    /// True if the store was idle at the last evaluation, and no victim has been finished since.
    pub(super) fn was_quiet(&self) -> bool {
        self.evaluation.is_some_and(|evaluation| evaluation.is_quiet)
    }

    /// True if an evaluation of the idle store, with the checkpoint at `lsn` or later, has left nothing to do.
    pub(super) fn has_caught_up(&self, lsn: Lsn) -> bool {
        let is_final = |last: Evaluation| last.is_quiet && last.reflected >= lsn && last.resume_ms.is_none();
        self.is_idle() && self.empty.is_empty() && self.evaluation.is_some_and(is_final)
    }

    /// When an unfinished survey continues. The end of a victim continues it anyway.
    pub(super) fn resume_ms(&self) -> Option<u64> {
        self.evaluation?.resume_ms.filter(|_| self.victim.is_none())
    }

    /// True if checkpoints and compaction have written little enough, relative to the WAL, to allow optional work when idle.
    pub fn has_spare_io(&self, log: &Log, checkpoints: &Checkpoints) -> bool {
        let spent = checkpoints.written_bytes() + self.copied_bytes;
        spent <= log.appended_bytes() / 100 * IDLE_COMPACTION_PERCENT
    }

    /// True if there have been no recent writes.
    pub(super) fn is_quiet(&self, cx: &Cx<'_>, monotonic_ms: u64) -> bool {
        monotonic_ms >= self.quiet_from(cx.log, cx.checkpoints, cx.flush)
    }

    /// When the store becomes idle if no more writes arrive (monotonic milliseconds).
    pub fn quiet_from(&self, log: &Log, checkpoints: &Checkpoints, flush: &FlushPolicy) -> u64 {
        flush.active_ms() + if self.has_spare_io(log, checkpoints) { QUIET_MS } else { QUIET_MS_MAX }
    }

    /// If garbage exceeds the threshold, marks empty segments for dropping and picks the victim with the best cost-benefit score,
    /// unless one is in progress. A small store keeps all its segments, so it can recover without a checkpoint.
    pub(super) fn evaluate_segments(&mut self, cx: &mut Cx<'_>, monotonic_ms: u64) {
        let appended = cx.log.appended_bytes();
        let reflected = cx.checkpoints.reflected();
        let is_quiet = self.is_quiet(cx, monotonic_ms);
        let is_current = |evaluation: Evaluation| {
            let is_unchanged = evaluation.reflected == reflected && evaluation.is_quiet == is_quiet;
            is_unchanged && appended - evaluation.appended < self.bytes_min / EVALUATIONS_PER_THRESHOLD
        };
        let resume_ms = self.resume_ms();
        if !self.evaluation.is_some_and(is_current) || (cx.is_full() && resume_ms.is_none()) {
            self.survey.invalidate();
        } else if resume_ms.is_none_or(|resume_ms| monotonic_ms < resume_ms) {
            return;
        }

        let Ranking { empty, best } = self.rank_next_slice(cx);
        let reclaimable = self.survey.reclaimable();
        let garbage = self.garbage(cx.log, cx.index);
        let allowed = self.garbage_threshold(cx, is_quiet);

        let best = best.filter(|victim| self.suspect.contains(&victim.info.id) || reclaimable > allowed || cx.is_full());
        let drops_all = garbage > allowed || cx.is_full() || self.cleanup.drops_empty_segments();
        for id in empty {
            // An empty suspect is never a victim, and would stay one for good.
            if drops_all || self.suspect.contains(&id) {
                self.note_empty(cx, id);
            }
        }

        // Garbage cannot be reclaimed until the checkpoint passes its segment. Under write load that happens anyway; an idle store
        // must force a round, at the cost of extra writes. Force only one at a time: moved records dirty their partitions again, so
        // the rounds would never end.
        let is_tight = cx.space.available(cx.log).is_some_and(|available| garbage > available);
        let needs_checkpoint = (is_quiet || is_tight) && garbage > allowed && !cx.checkpoints.is_due() && {
            let is_worth_it = cx.garbage_awaiting_checkpoint() > cx.checkpoints.bytes() / 2;
            is_worth_it && (garbage / 2 > allowed || self.has_spare_io(cx.log, cx.checkpoints))
        };
        if needs_checkpoint || cx.is_full() {
            cx.checkpoints.expedite();
        }

        let exceeds_threshold = garbage > self.garbage_threshold(cx, true);
        let is_urgent = cx.is_full() || (is_quiet && (exceeds_threshold || self.cleanup.is_running()));
        let pause_ms = if is_urgent { Some(1) } else { self.cleanup.drops_empty_segments().then_some(SLICE_PAUSE_MS) };
        let resume_ms = pause_ms.filter(|_| !self.survey.is_current()).map(|pause_ms| monotonic_ms + pause_ms);
        self.evaluation = Some(Evaluation { appended, reflected, is_quiet, exceeds_threshold, resume_ms });

        self.rate = if is_quiet || cx.is_full() {
            Rate::Full
        } else {
            Rate::for_excess(reclaimable.saturating_sub(allowed) / (allowed / 100).max(1))
        };

        if self.victim.is_none_or(|victim| self.empty.contains_key(&victim.info.id)) {
            self.victim = best;
            self.live_records = LiveRecords::default();
        }
    }
}

impl Cx<'_> {
    /// Dead bytes in segments that the checkpoint has not passed yet.
    fn garbage_awaiting_checkpoint(&self) -> u64 {
        let unknown = self.log.full_segments(0).rev().take_while(|(_, last)| !self.is_reflected(*last));
        unknown.map(|(segment, _)| (segment.size - job::FIRST_RECORD_OFFSET).saturating_sub(self.index.bytes_of(segment.id))).sum()
    }

    /// True if startup no longer needs the WAL up to `last`.
    pub(super) fn is_reflected(&self, last: Lsn) -> bool {
        mutant!(FreedEarly, return true);
        let reflected = self.checkpoints.reflected();
        last <= reflected && self.repair.is_settled(reflected)
    }
}
