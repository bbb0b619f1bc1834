//! Ranks the segments a slice at a time, so that the cost of an evaluation does not grow with the store.
//!
//! The best segments of earlier slices stay on a shortlist. A store with no more than one slice is ranked whole each time.

use super::{Compaction, Victim, job};
use crate::storage::log::segment;
use crate::storage::maintenance::context::Cx;

/// 16 GiB of segments. Under write load, a lap over a terabyte takes 64 MiB of the WAL.
pub(super) const SLICE_SEGMENTS: usize = 512;
/// The length of the shortlist. Each victim causes another evaluation, so this lasts for a lap over a terabyte.
const SHORTLIST_SEGMENTS: usize = 64;
/// Segments with a higher live fraction are not worth compacting.
const FULL_SHARE: f64 = 0.9;

#[derive(Default, Debug)]
pub(super) struct Survey {
    /// The first segment ID of the next slice; 0 between laps.
    next: u32,
    shortlist: Vec<u32>,
    /// The garbage that compaction can reclaim, in the segments of this lap and in those of the last.
    reclaimable: u64,
    reclaimable_before: u64,
    /// The laps that must end before every segment has been ranked since the last change.
    laps_due: u8,
}

/// The result of one slice.
pub(super) struct Ranking {
    pub empty: Vec<u32>,
    pub best: Option<Victim>,
}

impl Survey {
    /// Records that any segment may have changed.
    pub fn invalidate(&mut self) {
        self.laps_due = if self.next == 0 { 1 } else { 2 };
    }

    pub fn is_current(&self) -> bool {
        self.laps_due == 0
    }

    /// The garbage that awaits no checkpoint, apart from that in empty segments.
    pub fn reclaimable(&self) -> u64 {
        self.reclaimable.max(self.reclaimable_before)
    }

    fn end_lap(&mut self) {
        self.next = 0;
        self.reclaimable_before = std::mem::take(&mut self.reclaimable);
        self.laps_due = self.laps_due.saturating_sub(1);
    }
}

impl Compaction {
    pub(super) fn rank_next_slice(&mut self, cx: &Cx<'_>) -> Ranking {
        let mut slice: Vec<Victim> = self.closed_segments(cx, self.survey.next).take(SLICE_SEGMENTS + 1).collect();
        let next = if slice.len() > SLICE_SEGMENTS { slice.pop().map(|victim| victim.info.id) } else { None };

        let ids = self.survey.next..next.unwrap_or(u32::MAX);
        let others = self.survey.shortlist.iter().chain(&self.suspect).filter(|id| !ids.contains(id));
        slice.extend(others.filter_map(|id| self.closed_segments(cx, *id).next().filter(|victim| victim.info.id == *id)));

        let mut empty = Vec::new();
        let mut ranked = Vec::new();
        for victim in slice {
            let used = cx.index.bytes_of(victim.info.id);
            if used == 0 {
                empty.push(victim.info.id);
                continue;
            }

            if ids.contains(&victim.info.id) {
                self.survey.reclaimable += (victim.to - job::FIRST_RECORD_OFFSET).saturating_sub(used);
            }
            ranked.extend(self.score(cx, &victim, used).map(|score| (score, victim)));
        }
        ranked.sort_by(|(a, _), (b, _)| b.total_cmp(a));

        let best_ids = ranked.iter().map(|(_, victim)| victim.info.id).filter(|id| !self.suspect.contains(id));
        self.survey.shortlist = best_ids.take(SHORTLIST_SEGMENTS).collect();
        match next {
            Some(next) => self.survey.next = next,
            None => self.survey.end_lap(),
        }
        Ranking { empty, best: ranked.first().map(|(_, victim)| *victim) }
    }

    /// The segments from `first` on that may be compacted, by ID. Cold segments have the higher IDs.
    fn closed_segments(&self, cx: &Cx<'_>, first: u32) -> impl Iterator<Item = Victim> {
        let at = Some(job::FIRST_RECORD_OFFSET);
        let in_log = cx.log.full_segments(first).take_while(|(_, last)| cx.is_reflected(*last));
        let in_log = in_log.map(move |(info, last)| Victim { info, at, to: info.size, last });

        let cold = self.cold.range(first..).filter(|(id, _)| Some(**id) != self.target);
        in_log.chain(cold.map(move |(_, cold)| Victim { info: cold.info, at, to: cold.end, last: cx.log.last() }))
    }

    /// The benefit of compacting a segment with `used` live bytes, relative to the cost. `None` if it is not worth it.
    fn score(&self, cx: &Cx<'_>, victim: &Victim, used: u64) -> Option<f64> {
        let id = victim.info.id;
        let share = used as f64 / (victim.to - job::FIRST_RECORD_OFFSET) as f64;
        let age = f64::from(cx.log.current_segment().saturating_sub(segment::number(id)) + 1);

        if self.corrupt_segments.contains(&id) {
            None
        } else if self.suspect.contains(&id) {
            Some(f64::INFINITY)
        } else if share > FULL_SHARE {
            None
        } else if cx.is_full() {
            Some(1.0 / used as f64)
        } else {
            Some((1.0 - share) * age / (1.0 + share))
        }
    }
}
