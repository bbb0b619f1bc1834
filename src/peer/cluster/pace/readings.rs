//! Turns samples of a wait into a figure for other members, and into a verdict on this peer.

use crate::broken::{mutant, unless_mutant};
use crate::limits::{RETURN_AFTER_MS_MIN, SLOW_READINGS_MIN};
use std::collections::VecDeque;

/// The figure for other members is the median of this many readings, so it follows a change sooner than a verdict does.
const READINGS_KEPT: usize = 7;
const READING_LIFETIME_MS: u64 = 10_000;

/// The points of a slow reading. A fast one takes twice as many away.
const POINTS: u32 = 4;
const SLOW_SCORE: u32 = SLOW_READINGS_MIN * POINTS;
/// Below this, slow readings are stray ones, and do not delay a return.
const LASTING_SCORE: u32 = 3 * POINTS;

/// The samples of one interval, in microseconds.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Samples {
    count: u64,
    sum: u64,
    pub longest: u32,
}

/// The latest means, each with its monotonic time in milliseconds.
#[derive(Default, Debug)]
pub(super) struct Readings(VecDeque<(u64, u32)>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Fast,
    Slow,
    /// Slow, while the peer's own checkpoint competes for the disk.
    SlowInCheckpoint,
}

/// The evidence that this peer is slow in one way. Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(super) struct Evidence {
    score: u32,
    /// True if every slow reading in the score was taken during a checkpoint.
    is_from_checkpoint: bool,
    last_verdict_ms: u64,
    /// The time of the latest slow reading that was no stray one.
    pub slow_ms: u64,
}

impl Samples {
    #[inline]
    pub fn add(&mut self, us: u32) {
        self.count += 1;
        self.sum += u64::from(us);
        self.longest = self.longest.max(us);
    }

    pub fn merged(self, other: Samples) -> Samples {
        Samples { count: self.count + other.count, sum: self.sum + other.sum, longest: self.longest.max(other.longest) }
    }

    pub fn mean(self) -> Option<u32> {
        self.sum.checked_div(self.count).map(|mean| mean as u32)
    }
}

impl Readings {
    /// Adds the reading of an interval, if it had one, and returns the median.
    pub fn add(&mut self, mean: Option<u32>, now_ms: u64) -> Option<u32> {
        self.0.extend(mean.map(|mean| (now_ms, mean)));
        while self.0.len() > READINGS_KEPT || self.0.front().is_some_and(|(taken_ms, _)| taken_ms + READING_LIFETIME_MS <= now_ms) {
            self.0.pop_front();
        }

        let mut means = Vec::from_iter(self.0.iter().map(|(_, mean)| *mean));
        means.sort_unstable();
        means.get(means.len() / 2).copied()
    }
}

impl Evidence {
    /// `verdict` is `None` for an interval without a reading.
    pub fn record(&mut self, verdict: Option<Verdict>, now_ms: u64) {
        let Some(verdict) = verdict else {
            if now_ms >= self.last_verdict_ms + RETURN_AFTER_MS_MIN {
                self.score = 0;
            }
            return;
        };

        self.last_verdict_ms = now_ms;
        if verdict == Verdict::Fast {
            self.score = self.score.saturating_sub(2 * POINTS);
            return;
        }

        // A checkpoint ends by itself, so it gets four times as long. One that begins on a disk that is already slow does not.
        self.is_from_checkpoint = verdict == Verdict::SlowInCheckpoint && (self.is_from_checkpoint || self.is_empty());
        mutant!(CheckpointStepsBack, self.is_from_checkpoint = false);
        let points = unless_mutant!(OneSlowReadingSuffices, if self.is_from_checkpoint { 1 } else { POINTS }, SLOW_SCORE);

        self.score = (self.score + points).min(SLOW_SCORE + POINTS);
        if self.score >= LASTING_SCORE {
            self.slow_ms = now_ms;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.score == 0
    }

    pub fn is_conclusive(&self) -> bool {
        self.score >= SLOW_SCORE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PACE_READING_INTERVAL_MS;

    /// Each letter is an interval: `s`low, `f`ast, in a `c`heckpoint, or without a reading.
    fn is_ever_conclusive(intervals: &str) -> bool {
        let mut evidence = Evidence::default();
        intervals.chars().zip(1..).any(|(letter, number)| {
            let verdict = match letter {
                's' => Some(Verdict::Slow),
                'f' => Some(Verdict::Fast),
                'c' => Some(Verdict::SlowInCheckpoint),
                _ => None,
            };
            evidence.record(verdict, number * PACE_READING_INTERVAL_MS);
            evidence.is_conclusive()
        })
    }

    #[test]
    fn only_lasting_slowness_is_conclusive() {
        for slow in ["sssssss", "sssfssssss", "s...s...s...s...s...s...s", "scccccc", &"c".repeat(28)] {
            assert!(is_ever_conclusive(slow), "{slow}");
        }
        for fast in ["ssssss", &"ssf".repeat(100), &format!("ssssss{}ssssss", ".".repeat(20)), &"c".repeat(27)] {
            assert!(!is_ever_conclusive(fast), "{fast}");
        }
    }

    #[test]
    fn the_figure_is_the_median_of_the_recent_readings() {
        let mut readings = Readings::default();
        let medians = [1, 1, 1, 1, 1, 1, 1, 9, 9, 9, 9].map(|mean| readings.add(Some(mean), 0).unwrap());
        assert_eq!(medians[9..], [1, 9]);
        assert_eq!([READING_LIFETIME_MS - 1, READING_LIFETIME_MS].map(|now_ms| readings.add(None, now_ms)), [Some(9), None]);
    }
}
