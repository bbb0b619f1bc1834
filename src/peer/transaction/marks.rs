//! A proposer's *mark*, with which a [copy of its partition](crate::ops::PartitionCopy) tells whether it has torn a transaction.
//!
//! The mark is a fencing token, at or above that of the latest transaction that has joined several keys. Tokens grow across
//! proposers, so a new one starts from the partition's latest, and nothing is stored. During a *hold*, only readings of the mark run.

use crate::broken::mutant;
use crate::message::{Condition, TransactionRequest, TransactionResult};

/// A hold ends by itself after this long, which is well within the timeout of the transactions that wait.
const HOLD_MS_MAX: u64 = 1_000;
/// Holds take at most 1/n of the time, whoever asks for them.
const HOLD_SHARE: u64 = 20;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(super) struct Marks {
    /// `None` if another proposer may have run transactions since this one's last.
    mark: Option<u64>,
    held_since_ms: Option<u64>,
    /// The copies that share the hold.
    holders: u32,
    next_hold_ms: u64,
}

impl Marks {
    /// Call it whenever the proposer has lost its promises.
    pub fn forget(&mut self) {
        mutant!(MarkIgnoresOtherProposers, return);
        self.mark = None;
    }

    /// When the running hold ends, if there is one.
    pub fn hold_end_ms(&self, now_ms: u64) -> Option<u64> {
        self.held_since_ms.map(|since_ms| since_ms + HOLD_MS_MAX).filter(|end_ms| now_ms < *end_ms)
    }

    /// Follows the evaluation of a round, before which the partition had `earlier_token`. Each reading gets the mark after the
    /// whole round, since its reply waits for that round's commit.
    pub fn on_round<'a>(
        &mut self,
        calls: impl Iterator<Item = (&'a TransactionRequest, &'a mut TransactionResult)>,
        earlier_token: u64,
        now_ms: u64,
    ) {
        let mut mark = self.mark.unwrap_or(earlier_token);
        let mut readings = Vec::new();
        for (transaction, outcome) in calls.filter_map(|(transaction, reply)| Some((transaction, reply.as_mut().ok()?))) {
            if outcome.fencing_token > mark && transaction.joins_keys() {
                mark = outcome.fencing_token;
            } else if let Some(condition) = transaction.mark() {
                self.on_reading(condition, now_ms);
                readings.extend(&mut outcome.results);
            }
        }

        self.mark = Some(mark);
        for result in readings {
            result.number = Some(mark.cast_signed());
        }
    }

    fn on_reading(&mut self, condition: &Condition, now_ms: u64) {
        self.holders = self.holders.saturating_sub((*condition == Condition::MarkAndRelease).into());
        let has_ended = self.holders == 0 || self.hold_end_ms(now_ms).is_none();
        if let Some(since_ms) = self.held_since_ms.take_if(|_| has_ended) {
            self.holders = 0;
            self.next_hold_ms = since_ms + HOLD_SHARE * (now_ms - since_ms).clamp(1, HOLD_MS_MAX);
        }

        if *condition == Condition::MarkAndHold && now_ms >= self.next_hold_ms {
            self.held_since_ms.get_or_insert(now_ms);
            self.holders += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_take_a_twentieth_of_the_time_however_often_they_are_asked_for() {
        for interval_ms in [1, 7, 400, 3_000] {
            let mut marks = Marks::default();
            let mut held_ms = 0;
            for now_ms in 0..600_000 {
                if now_ms % interval_ms == 0 {
                    marks.on_reading(&Condition::MarkAndHold, now_ms);
                }
                held_ms += u64::from(marks.hold_end_ms(now_ms).is_some());
            }
            assert!((27_000..=30_000 + HOLD_MS_MAX).contains(&held_ms), "{held_ms} ms, asked for every {interval_ms} ms");
        }
    }

    #[test]
    fn a_hold_lasts_until_all_its_holders_have_released_it() {
        use Condition::{Mark, MarkAndHold, MarkAndRelease};
        let mut marks = Marks::default();
        let is_held = [MarkAndHold, Mark, MarkAndHold, MarkAndRelease, MarkAndRelease, MarkAndHold].map(|condition| {
            marks.on_reading(&condition, 0);
            marks.hold_end_ms(0).is_some()
        });
        assert_eq!(is_held, [true, true, true, true, false, false]);
    }
}
