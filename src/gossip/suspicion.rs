//! The timeout within which a suspect must refute a suspicion.

use crate::ring::MemberId;
use std::collections::BTreeSet;

/// Lifeguard's dynamic suspicion timeout. It starts at its maximum and shrinks logarithmically with each independent confirmation.
#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    started_ms: u64,
    min_ms: u64,
    max_ms: u64,
    /// Confirmations needed to reach the minimum timeout (Lifeguard's K).
    confirmations_needed: usize,
    accusers: BTreeSet<MemberId>,
}

/// Progress from the maximum to the minimum timeout (thousandths) after c of k confirmations: log(c + 1) / log(k + 1).
const REDUCTION_PERMILLE: [&[u64]; 4] = [&[1_000], &[0, 1_000], &[0, 631, 1_000], &[0, 500, 792, 1_000]];

impl Suspicion {
    /// The caller limits `confirmations_needed` to the number of members that could confirm.
    pub(super) fn new(now_ms: u64, from: MemberId, min_ms: u64, max_ms: u64, confirmations_needed: usize) -> Suspicion {
        let confirmations_needed = confirmations_needed.min(REDUCTION_PERMILLE.len() - 1);
        Suspicion { started_ms: now_ms, min_ms, max_ms, confirmations_needed, accusers: BTreeSet::from([from]) }
    }

    /// Records a confirmation. Returns true if it shortens the timeout and should be rebroadcast.
    pub(super) fn confirm(&mut self, from: MemberId) -> bool {
        self.accusers.len() <= self.confirmations_needed && self.accusers.insert(from)
    }

    /// The deadline for a refutation (monotonic milliseconds).
    pub(super) fn expires_ms(&self) -> u64 {
        let confirmations = (self.accusers.len() - 1).min(self.confirmations_needed);
        let reduction_ms = (self.max_ms - self.min_ms) * REDUCTION_PERMILLE[self.confirmations_needed][confirmations] / 1_000;
        self.started_ms + self.max_ms - reduction_ms
    }

    /// Extends the deadline by the length of a process pause.
    pub(super) fn delay(&mut self, by_ms: u64) {
        self.started_ms += by_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmations_shorten_the_timeout_to_its_minimum() {
        let accuser = |id| MemberId(id);
        let mut suspicion = Suspicion::new(1_000, accuser(1), 3_000, 18_000, 3);
        assert_eq!(suspicion.expires_ms(), 19_000);
        assert!(!suspicion.confirm(accuser(1)), "a duplicate confirmation is ignored");
        let mut times = Vec::new();
        for id in 2..6 {
            suspicion.confirm(accuser(id));
            times.push(suspicion.expires_ms());
        }
        assert_eq!(times, [11_500, 7_120, 4_000, 4_000]);
        assert!(!suspicion.confirm(accuser(9)), "surplus confirmations are not rebroadcast");
        suspicion.delay(500);
        assert_eq!(suspicion.expires_ms(), 4_500);
    }

    #[test]
    fn timeout_is_minimal_when_no_member_can_confirm() {
        assert_eq!(Suspicion::new(0, MemberId(1), 3_000, 18_000, 0).expires_ms(), 3_000);
    }
}
