//! Chooses fallback nodes for owners that are down: the next live members of the preference list (Dynamo, SOSP 2007, §4.6, "sloppy
//! quorum").

use crate::broken::mutant;
use crate::message::FallbackAck;
use crate::ring::MemberId;
use std::collections::BTreeMap;

/// The reachability of a partition's preference list.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct PreferenceList {
    /// Owners that are down. Slow owners are not included.
    pub down: Vec<MemberId>,
    /// Live non-owners in preference list order. Filled only if an owner is down.
    pub stand_ins: Vec<MemberId>,
}

/// The fallback nodes of one write.
#[derive(Debug, Default)]
pub(super) struct Fallbacks {
    chosen: Vec<Fallback>,
    /// Members that rejected the hint.
    rejected: Vec<MemberId>,
    /// Every list of hint targets sent to each member. An ack may belong to any one of these messages; the others may be in flight
    /// or lost.
    sent: BTreeMap<MemberId, Vec<Vec<MemberId>>>,
}

#[derive(Debug)]
struct Fallback {
    member: MemberId,
    /// Hint targets, sorted.
    targets: Vec<MemberId>,
    acked: bool,
    /// True if the current hint targets have been sent.
    is_sent: bool,
}

impl Fallbacks {
    /// Assigns a fallback node to every owner that is down and has not acknowledged. A fallback node that has not acknowledged is
    /// dropped if it went down or all its targets are back.
    pub fn assign(&mut self, preference_list: &PreferenceList, has_acked: impl Fn(MemberId) -> bool) {
        if preference_list.down.is_empty() && self.chosen.is_empty() {
            return;
        }

        self.chosen.retain(|chosen| {
            let is_needed = chosen.targets.iter().any(|owner| preference_list.down.contains(owner));
            chosen.acked || (is_needed && preference_list.stand_ins.contains(&chosen.member))
        });

        for owner in preference_list.down.iter().copied().filter(|owner| !has_acked(*owner)) {
            if !self.chosen.iter().any(|chosen| chosen.targets.contains(&owner)) {
                self.choose_for(owner, preference_list);
            }
        }
    }

    /// Picks the next unused member of the preference list. If there is none, adds `owner` to an existing fallback node's targets.
    fn choose_for(&mut self, owner: MemberId, preference_list: &PreferenceList) {
        let is_free =
            |member: &&MemberId| !self.rejected.contains(member) && !self.chosen.iter().any(|chosen| chosen.member == **member);
        if let Some(member) = preference_list.stand_ins.iter().find(is_free) {
            self.chosen.push(Fallback { member: *member, targets: vec![owner], acked: false, is_sent: false });
        } else if let Some(chosen) = self.chosen.iter_mut().find(|chosen| preference_list.stand_ins.contains(&chosen.member)) {
            chosen.targets.push(owner);
            chosen.targets.sort_unstable();
            chosen.is_sent = false;
        }
    }

    /// The fallback nodes to send to, with their hint targets: those with unsent targets and, unless `only_new`, those that have
    /// not acknowledged.
    pub fn due(&mut self, only_new: bool) -> impl Iterator<Item = (MemberId, &[MemberId])> {
        let sent = &mut self.sent;
        self.chosen.iter_mut().filter_map(move |chosen| {
            let is_due = !chosen.is_sent || (!only_new && !chosen.acked);
            chosen.is_sent = true;
            if !is_due {
                return None;
            }

            let sent = sent.entry(chosen.member).or_default();
            if !sent.contains(&chosen.targets) {
                sent.push(chosen.targets.clone());
            }
            Some((chosen.member, chosen.targets.as_slice()))
        })
    }

    /// Counts an ack. Returns true if it is the first from a chosen fallback node.
    pub fn count(&mut self, from: MemberId) -> bool {
        let Some(chosen) = self.chosen.iter_mut().find(|chosen| chosen.member == from) else { return false };
        !std::mem::replace(&mut chosen.acked, true)
    }

    /// Records a rejection. Returns false unless it is from a fallback node whose ack is pending.
    pub fn on_rejected(&mut self, from: MemberId) -> bool {
        let before = self.chosen.len();
        self.chosen.retain(|chosen| chosen.member != from || chosen.acked);
        let was_pending = self.chosen.len() < before;
        if was_pending {
            self.rejected.push(from);
        }
        was_pending
    }

    /// Number of fallback acks that count in addition to the owners' acks. A hint that may target only owners that have
    /// acknowledged does not count: it is dropped after delivery, leaving one copy instead of two.
    pub fn additional_acks(&self, has_acked: impl Fn(MemberId) -> bool) -> usize {
        mutant!(StandInBeside, return self.chosen.iter().filter(|chosen| chosen.acked).count());

        let is_needed = |hint_targets: &[MemberId]| !hint_targets.iter().all(|owner| has_acked(*owner));
        let confirmed = |chosen: &Fallback| self.sent_targets(chosen).iter().all(|hint_targets| is_needed(hint_targets));
        self.chosen.iter().filter(|chosen| chosen.acked && confirmed(chosen)).count()
    }

    /// The fallback nodes that have acknowledged, each with the hint targets common to all messages sent to it. If none of those
    /// targets lacks the write (the messages differed, and any one may have arrived), reports the latest targets instead.
    pub fn acked_fallbacks(&self, has_acked: impl Fn(MemberId) -> bool) -> Vec<FallbackAck> {
        let acked = self.chosen.iter().filter(|chosen| chosen.acked);
        let confirmed = |chosen: &Fallback| {
            let mut hint_targets = chosen.targets.clone();
            hint_targets.retain(|owner| self.sent_targets(chosen).iter().all(|targets| targets.contains(owner)));
            if hint_targets.iter().all(|owner| has_acked(*owner)) { chosen.targets.clone() } else { hint_targets }
        };
        acked.map(|chosen| FallbackAck { member: chosen.member, hint_targets: confirmed(chosen) }).collect()
    }

    fn sent_targets(&self, chosen: &Fallback) -> &[Vec<MemberId>] {
        self.sent.get(&chosen.member).map_or(&[], Vec::as_slice)
    }

    /// Starts a new round with the same fallback nodes. It has a new operation id, so acks cannot refer to earlier messages.
    pub fn clear(&mut self) {
        self.sent.clear();
        for chosen in &mut self.chosen {
            chosen.acked = false;
            chosen.is_sent = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u128]) -> Vec<MemberId> {
        ids.iter().map(|id| MemberId(*id)).collect()
    }

    fn preference_list(down: &[u128], fallbacks: &[u128]) -> PreferenceList {
        PreferenceList { down: members(down), stand_ins: members(fallbacks) }
    }

    fn take_due(fallbacks: &mut Fallbacks, only_new: bool) -> Vec<(u128, Vec<u128>)> {
        let ids = |hint_targets: &[MemberId]| hint_targets.iter().map(|owner| owner.0).collect();
        fallbacks.due(only_new).map(|(member, hint_targets)| (member.0, ids(hint_targets))).collect()
    }

    #[test]
    fn live_owners_get_no_fallback() {
        let mut fallbacks = Fallbacks::default();
        fallbacks.assign(&preference_list(&[], &[]), |_| false);
        assert_eq!(take_due(&mut fallbacks, false), []);
    }

    #[test]
    fn fallbacks_are_assigned_in_order_and_shared_when_exhausted() {
        let mut fallbacks = Fallbacks::default();
        fallbacks.assign(&preference_list(&[1, 2, 3], &[7, 5]), |owner| owner == MemberId(2));
        assert_eq!(take_due(&mut fallbacks, true), [(7, vec![1]), (5, vec![3])]);
        fallbacks.assign(&preference_list(&[1, 2, 3, 4], &[7, 5]), |owner| owner == MemberId(2));
        assert_eq!(take_due(&mut fallbacks, true), [(7, vec![1, 4])], "no fallback remains, and a member counts once");
        assert_eq!(take_due(&mut fallbacks, true), []);
        assert_eq!(take_due(&mut fallbacks, false).len(), 2, "resent until acknowledged");
        assert!(fallbacks.count(MemberId(7)) && !fallbacks.count(MemberId(7)) && !fallbacks.count(MemberId(9)));
        assert_eq!((fallbacks.additional_acks(|_| false), take_due(&mut fallbacks, false).len()), (1, 1));
        let fallbacks_used = [FallbackAck { member: MemberId(7), hint_targets: members(&[1]) }];
        assert_eq!(fallbacks.acked_fallbacks(|_| false), fallbacks_used, "the ack may predate the second target");
    }

    #[test]
    fn fallback_is_replaced_on_failure_and_dropped_when_the_owner_returns() {
        let mut fallbacks = Fallbacks::default();
        fallbacks.assign(&preference_list(&[1], &[5, 6, 7]), |_| false);
        assert!(fallbacks.on_rejected(MemberId(5)) && !fallbacks.on_rejected(MemberId(9)));
        fallbacks.assign(&preference_list(&[1], &[5, 6, 7]), |_| false);
        assert_eq!(take_due(&mut fallbacks, true), [(6, vec![1])]);
        fallbacks.assign(&preference_list(&[1], &[5, 7]), |_| false);
        assert_eq!(take_due(&mut fallbacks, true), [(7, vec![1])]);
        fallbacks.assign(&preference_list(&[], &[]), |_| false);
        assert_eq!(take_due(&mut fallbacks, false), []);
    }

    #[test]
    fn fallback_ack_still_counts_after_the_node_goes_down() {
        let mut fallbacks = Fallbacks::default();
        fallbacks.assign(&preference_list(&[1], &[5, 6]), |_| false);
        fallbacks.count(MemberId(5));
        fallbacks.assign(&preference_list(&[1], &[6]), |_| false);
        assert_eq!(
            (fallbacks.additional_acks(|_| false), take_due(&mut fallbacks, true).len()),
            (1, 1),
            "resent with the new hint target"
        );
    }

    #[test]
    fn ack_does_not_confirm_hint_targets_added_later() {
        let mut fallbacks = Fallbacks::default();
        let additional_acks =
            |fallbacks: &Fallbacks, acked: &[u128]| fallbacks.additional_acks(|owner| members(acked).contains(&owner));
        let targets_except = |fallbacks: &Fallbacks, acked: &[u128]| {
            let fallbacks_used = fallbacks.acked_fallbacks(|owner| members(acked).contains(&owner));
            fallbacks_used[0].hint_targets.iter().map(|owner| owner.0).collect::<Vec<_>>()
        };
        let hint_targets = |fallbacks: &Fallbacks| targets_except(fallbacks, &[]);
        fallbacks.assign(&preference_list(&[1], &[5]), |_| false);
        assert_eq!(take_due(&mut fallbacks, true), [(5, vec![1])]);
        fallbacks.assign(&preference_list(&[1, 2], &[5]), |_| false);
        assert_eq!(take_due(&mut fallbacks, true), [(5, vec![1, 2])]);
        fallbacks.count(MemberId(5));
        assert_eq!((additional_acks(&fallbacks, &[]), additional_acks(&fallbacks, &[2])), (1, 1));
        assert_eq!(additional_acks(&fallbacks, &[1]), 0, "the acknowledged hint may target only member 1");
        assert_eq!(hint_targets(&fallbacks), [1]);
        // The fallback node goes down and returns. An ack for the earlier message may still be in flight.
        let mut fallbacks = Fallbacks::default();
        for (down, live) in [(1, &[5][..]), (1, &[]), (2, &[5])] {
            fallbacks.assign(&preference_list(&[down], live), |_| false);
            take_due(&mut fallbacks, true);
        }
        fallbacks.count(MemberId(5));
        assert_eq!((additional_acks(&fallbacks, &[1]), additional_acks(&fallbacks, &[3])), (0, 1));
        // A new round sends both targets in one message.
        fallbacks.clear();
        fallbacks.assign(&preference_list(&[1, 2], &[5]), |_| false);
        assert_eq!(take_due(&mut fallbacks, true), [(5, vec![1, 2])]);
        fallbacks.count(MemberId(5));
        assert_eq!((additional_acks(&fallbacks, &[1]), hint_targets(&fallbacks)), (1, vec![1, 2]));
        // After messages with targets {1, 2} and {1, 3}, the node holds a hint for 2 or 3, whether or not 1 acknowledges.
        let mut fallbacks = Fallbacks::default();
        for (down, live) in [(&[1, 2][..], &[5][..]), (&[], &[]), (&[1, 3], &[5])] {
            fallbacks.assign(&preference_list(down, live), |_| false);
            take_due(&mut fallbacks, true);
        }
        fallbacks.count(MemberId(5));
        assert_eq!((additional_acks(&fallbacks, &[1]), targets_except(&fallbacks, &[1])), (1, vec![1, 3]));
        assert_eq!((additional_acks(&fallbacks, &[]), hint_targets(&fallbacks)), (1, vec![1]));
    }

    #[test]
    fn fallback_counts_once_while_a_hint_target_has_not_acked() {
        let mut fallbacks = Fallbacks::default();
        fallbacks.assign(&preference_list(&[1, 2], &[5]), |_| false);
        take_due(&mut fallbacks, true);
        assert_eq!(fallbacks.additional_acks(|_| false), 0, "it has not acknowledged");
        fallbacks.count(MemberId(5));
        for (acked, counted) in [(&[][..], 1), (&[1], 1), (&[2, 3], 1), (&[1, 2], 0), (&[1, 2, 3], 0)] {
            assert_eq!(fallbacks.additional_acks(|owner| members(acked).contains(&owner)), counted, "{acked:?}");
        }
    }
}
