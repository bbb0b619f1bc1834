//! Probe target selection: every member once per round, reshuffled each round.

use crate::ring::MemberId;
use rand::Rng;
use rand::rngs::ChaCha8Rng;

/// SWIM's randomized round-robin. It bounds the time until a member is probed, and keeps peers from probing in the same order.
#[derive(Clone, Default, Debug)]
pub(super) struct ProbeOrder {
    order: Vec<MemberId>,
    next: usize,
}

impl ProbeOrder {
    /// The next member that satisfies `is_eligible`, if any. Starts a new round when the current one ends.
    pub(super) fn next(
        &mut self,
        members: impl Iterator<Item = MemberId> + Clone,
        is_eligible: impl Fn(MemberId) -> bool,
        rng: &mut ChaCha8Rng,
    ) -> Option<MemberId> {
        for _ in 0..2 {
            while let Some(member) = self.order.get(self.next).copied() {
                self.next += 1;
                if is_eligible(member) {
                    return Some(member);
                }
            }

            self.order = members.clone().collect();
            shuffle(&mut self.order, rng);
            self.next = 0;
        }
        None
    }
}

/// Fisher-Yates shuffle.
pub(super) fn shuffle(members: &mut [MemberId], rng: &mut ChaCha8Rng) {
    for at in (1..members.len()).rev() {
        members.swap(at, random_below(at + 1, rng));
    }
}

/// A random number in `0..bound`. Panics if `bound` is 0.
pub(super) fn random_below(bound: usize, rng: &mut ChaCha8Rng) -> usize {
    // The modulo bias is negligible.
    (rng.next_u64() % bound as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use std::collections::BTreeSet;

    #[test]
    fn each_round_visits_every_member_once_in_a_new_order() {
        let (mut probe_order, mut rng) = (ProbeOrder::default(), ChaCha8Rng::seed_from_u64(1));
        let members = (0..20).map(MemberId);
        let mut orders = BTreeSet::new();
        for _ in 0..5 {
            let targets: Vec<MemberId> = (0..20).filter_map(|_| probe_order.next(members.clone(), |_| true, &mut rng)).collect();
            assert_eq!(targets.iter().copied().collect::<BTreeSet<_>>(), members.clone().collect());
            orders.insert(targets);
        }
        assert_eq!(orders.len(), 5);
        assert_eq!(probe_order.next(members.clone(), |_| false, &mut rng), None);
        assert_eq!(probe_order.next(members, |member| member == MemberId(7), &mut rng), Some(MemberId(7)));
    }
}
