//! Chooses fallback nodes for owners that are down: the next live members of the preference list (Dynamo, SOSP 2007, §4.6, "sloppy
//! quorum").

use crate::broken::mutant;
use crate::message::StoodIn;
use crate::ring::MemberId;
use std::collections::BTreeMap;

/// The reachability of a partition's preference list.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Walk {
    /// Owners that are down. Slow owners are not included.
    pub down: Vec<MemberId>,
    /// Live non-owners in preference list order. Filled only if an owner is down.
    pub stand_ins: Vec<MemberId>,
}

/// The fallback nodes of one write.
#[derive(Debug, Default)]
pub(super) struct StandIns {
    chosen: Vec<StandIn>,
    /// Members that rejected the hint.
    unwilling: Vec<MemberId>,
    /// Every list of hint targets sent to each member. An ack may belong to any one of these messages; the others may be in flight
    /// or lost.
    sent: BTreeMap<MemberId, Vec<Vec<MemberId>>>,
}

#[derive(Debug)]
struct StandIn {
    member: MemberId,
    /// Hint targets, sorted.
    owed: Vec<MemberId>,
    acked: bool,
    /// True if the current hint targets have been sent.
    told: bool,
}

impl StandIns {
    /// Assigns a fallback node to every owner that is down and has not acknowledged. A fallback node that has not acknowledged is
    /// dropped if it went down or all its targets are back.
    pub fn arrange(&mut self, walk: &Walk, has_acked: impl Fn(MemberId) -> bool) {
        if walk.down.is_empty() && self.chosen.is_empty() {
            return;
        }
        self.chosen.retain(|chosen| {
            let is_needed = chosen.owed.iter().any(|owner| walk.down.contains(owner));
            chosen.acked || (is_needed && walk.stand_ins.contains(&chosen.member))
        });
        for owner in walk.down.iter().copied().filter(|owner| !has_acked(*owner)) {
            if !self.chosen.iter().any(|chosen| chosen.owed.contains(&owner)) {
                self.choose_for(owner, walk);
            }
        }
    }

    /// Picks the next unused member of the preference list. If there is none, adds `owner` to an existing fallback node's targets.
    fn choose_for(&mut self, owner: MemberId, walk: &Walk) {
        let is_free = |member: &&MemberId| !self.unwilling.contains(member) && !self.chosen.iter().any(|at| at.member == **member);
        if let Some(member) = walk.stand_ins.iter().find(is_free) {
            self.chosen.push(StandIn { member: *member, owed: vec![owner], acked: false, told: false });
        } else if let Some(chosen) = self.chosen.iter_mut().find(|chosen| walk.stand_ins.contains(&chosen.member)) {
            chosen.owed.push(owner);
            chosen.owed.sort_unstable();
            chosen.told = false;
        }
    }

    /// The fallback nodes to send to, with their hint targets: those with unsent targets and, unless `only_new`, those that have
    /// not acknowledged.
    pub fn due(&mut self, only_new: bool) -> impl Iterator<Item = (MemberId, &[MemberId])> {
        let sent = &mut self.sent;
        self.chosen.iter_mut().filter_map(move |chosen| {
            let is_due = !chosen.told || (!only_new && !chosen.acked);
            chosen.told = true;
            if !is_due {
                return None;
            }
            let sent = sent.entry(chosen.member).or_default();
            if !sent.contains(&chosen.owed) {
                sent.push(chosen.owed.clone());
            }
            Some((chosen.member, chosen.owed.as_slice()))
        })
    }

    /// Counts an ack. Returns true if it is the first from a chosen fallback node.
    pub fn count(&mut self, from: MemberId) -> bool {
        let Some(chosen) = self.chosen.iter_mut().find(|chosen| chosen.member == from) else { return false };
        !std::mem::replace(&mut chosen.acked, true)
    }

    /// Records a rejection. Returns false unless it is from a fallback node whose ack is pending.
    pub fn refuse(&mut self, from: MemberId) -> bool {
        let before = self.chosen.len();
        self.chosen.retain(|chosen| chosen.member != from || chosen.acked);
        let has_refused = self.chosen.len() < before;
        if has_refused {
            self.unwilling.push(from);
        }
        has_refused
    }

    /// Number of fallback acks that count in addition to the owners' acks. A hint that may target only owners that have
    /// acknowledged does not count: it is dropped after delivery, leaving one copy instead of two.
    pub fn acks_beside(&self, has_acked: impl Fn(MemberId) -> bool) -> usize {
        mutant!(StandInBeside, return self.chosen.iter().filter(|chosen| chosen.acked).count());
        let is_needed = |owed: &[MemberId]| !owed.iter().all(|owner| has_acked(*owner));
        let surely = |chosen: &StandIn| self.told_of(chosen).iter().all(|owed| is_needed(owed));
        self.chosen.iter().filter(|chosen| chosen.acked && surely(chosen)).count()
    }

    /// The fallback nodes that have acknowledged, each with the hint targets common to all messages sent to it. If none of those
    /// targets lacks the write (the messages differed, and any one may have arrived), reports the latest targets instead.
    pub fn stood_in(&self, has_acked: impl Fn(MemberId) -> bool) -> Vec<StoodIn> {
        let acked = self.chosen.iter().filter(|chosen| chosen.acked);
        let surely = |chosen: &StandIn| {
            let mut owed = chosen.owed.clone();
            owed.retain(|owner| self.told_of(chosen).iter().all(|told| told.contains(owner)));
            if owed.iter().all(|owner| has_acked(*owner)) { chosen.owed.clone() } else { owed }
        };
        acked.map(|chosen| StoodIn { member: chosen.member, owed: surely(chosen) }).collect()
    }

    fn told_of(&self, chosen: &StandIn) -> &[Vec<MemberId>] {
        self.sent.get(&chosen.member).map_or(&[], Vec::as_slice)
    }

    /// Starts a new round with the same fallback nodes. It has a new operation id, so acks cannot refer to earlier messages.
    pub fn clear(&mut self) {
        self.sent.clear();
        for chosen in &mut self.chosen {
            (chosen.acked, chosen.told) = (false, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u128]) -> Vec<MemberId> {
        ids.iter().map(|id| MemberId(*id)).collect()
    }

    fn walk(down: &[u128], stand_ins: &[u128]) -> Walk {
        Walk { down: members(down), stand_ins: members(stand_ins) }
    }

    fn told(stand_ins: &mut StandIns, only_new: bool) -> Vec<(u128, Vec<u128>)> {
        let plain = |owed: &[MemberId]| owed.iter().map(|owner| owner.0).collect();
        stand_ins.due(only_new).map(|(member, owed)| (member.0, plain(owed))).collect()
    }

    #[test]
    fn live_owners_get_no_fallback() {
        let mut stand_ins = StandIns::default();
        stand_ins.arrange(&walk(&[], &[]), |_| false);
        assert_eq!(told(&mut stand_ins, false), []);
    }

    #[test]
    fn fallbacks_are_assigned_in_order_and_shared_when_exhausted() {
        let mut stand_ins = StandIns::default();
        stand_ins.arrange(&walk(&[1, 2, 3], &[7, 5]), |owner| owner == MemberId(2));
        assert_eq!(told(&mut stand_ins, true), [(7, vec![1]), (5, vec![3])]);
        stand_ins.arrange(&walk(&[1, 2, 3, 4], &[7, 5]), |owner| owner == MemberId(2));
        assert_eq!(told(&mut stand_ins, true), [(7, vec![1, 4])], "nobody is left, and a member counts once");
        assert_eq!(told(&mut stand_ins, true), []);
        assert_eq!(told(&mut stand_ins, false).len(), 2, "asked again until they answer");
        assert!(stand_ins.count(MemberId(7)) && !stand_ins.count(MemberId(7)) && !stand_ins.count(MemberId(9)));
        assert_eq!((stand_ins.acks_beside(|_| false), told(&mut stand_ins, false).len()), (1, 1));
        let stood_in = [StoodIn { member: MemberId(7), owed: members(&[1]) }];
        assert_eq!(stand_ins.stood_in(|_| false), stood_in, "it may not have heard of the rest");
    }

    #[test]
    fn fallback_is_replaced_on_failure_and_dropped_when_the_owner_returns() {
        let mut stand_ins = StandIns::default();
        stand_ins.arrange(&walk(&[1], &[5, 6, 7]), |_| false);
        assert!(stand_ins.refuse(MemberId(5)) && !stand_ins.refuse(MemberId(9)));
        stand_ins.arrange(&walk(&[1], &[5, 6, 7]), |_| false);
        assert_eq!(told(&mut stand_ins, true), [(6, vec![1])]);
        stand_ins.arrange(&walk(&[1], &[5, 7]), |_| false);
        assert_eq!(told(&mut stand_ins, true), [(7, vec![1])]);
        stand_ins.arrange(&walk(&[], &[]), |_| false);
        assert_eq!(told(&mut stand_ins, false), []);
    }

    #[test]
    fn fallback_ack_still_counts_after_the_node_goes_down() {
        let mut stand_ins = StandIns::default();
        stand_ins.arrange(&walk(&[1], &[5, 6]), |_| false);
        stand_ins.count(MemberId(5));
        stand_ins.arrange(&walk(&[1], &[6]), |_| false);
        assert_eq!(
            (stand_ins.acks_beside(|_| false), told(&mut stand_ins, true).len()),
            (1, 1),
            "told once more, since it was not told before"
        );
    }

    #[test]
    fn ack_does_not_confirm_hint_targets_added_later() {
        let mut stand_ins = StandIns::default();
        let acks_beside = |stand_ins: &StandIns, acked: &[u128]| stand_ins.acks_beside(|owner| members(acked).contains(&owner));
        let owed_but = |stand_ins: &StandIns, acked: &[u128]| {
            let stood_in = stand_ins.stood_in(|owner| members(acked).contains(&owner));
            stood_in[0].owed.iter().map(|owner| owner.0).collect::<Vec<_>>()
        };
        let owed = |stand_ins: &StandIns| owed_but(stand_ins, &[]);
        stand_ins.arrange(&walk(&[1], &[5]), |_| false);
        assert_eq!(told(&mut stand_ins, true), [(5, vec![1])]);
        stand_ins.arrange(&walk(&[1, 2], &[5]), |_| false);
        assert_eq!(told(&mut stand_ins, true), [(5, vec![1, 2])]);
        stand_ins.count(MemberId(5));
        assert_eq!((acks_beside(&stand_ins, &[]), acks_beside(&stand_ins, &[2])), (1, 1));
        assert_eq!(acks_beside(&stand_ins, &[1]), 0, "what it acknowledged may be owed to 1 alone");
        assert_eq!(owed(&stand_ins), [1]);
        // The fallback node goes down and returns. An ack for the earlier message may still be in flight.
        let mut stand_ins = StandIns::default();
        for (down, live) in [(1, &[5][..]), (1, &[]), (2, &[5])] {
            stand_ins.arrange(&walk(&[down], live), |_| false);
            told(&mut stand_ins, true);
        }
        stand_ins.count(MemberId(5));
        assert_eq!((acks_beside(&stand_ins, &[1]), acks_beside(&stand_ins, &[3])), (0, 1));
        // A new round sends both targets in one message.
        stand_ins.clear();
        stand_ins.arrange(&walk(&[1, 2], &[5]), |_| false);
        assert_eq!(told(&mut stand_ins, true), [(5, vec![1, 2])]);
        stand_ins.count(MemberId(5));
        assert_eq!((acks_beside(&stand_ins, &[1]), owed(&stand_ins)), (1, vec![1, 2]));
        // After messages with targets {1, 2} and {1, 3}, the node holds a hint for 2 or 3, whether or not 1 acknowledges.
        let mut stand_ins = StandIns::default();
        for (down, live) in [(&[1, 2][..], &[5][..]), (&[], &[]), (&[1, 3], &[5])] {
            stand_ins.arrange(&walk(down, live), |_| false);
            told(&mut stand_ins, true);
        }
        stand_ins.count(MemberId(5));
        assert_eq!((acks_beside(&stand_ins, &[1]), owed_but(&stand_ins, &[1])), (1, vec![1, 3]));
        assert_eq!((acks_beside(&stand_ins, &[]), owed(&stand_ins)), (1, vec![1]));
    }

    #[test]
    fn fallback_counts_once_while_a_hint_target_has_not_acked() {
        let mut stand_ins = StandIns::default();
        stand_ins.arrange(&walk(&[1, 2], &[5]), |_| false);
        told(&mut stand_ins, true);
        assert_eq!(stand_ins.acks_beside(|_| false), 0, "it has not acknowledged");
        stand_ins.count(MemberId(5));
        for (acked, counted) in [(&[][..], 1), (&[1], 1), (&[2, 3], 1), (&[1, 2], 0), (&[1, 2, 3], 0)] {
            assert_eq!(stand_ins.acks_beside(|owner| members(acked).contains(&owner)), counted, "{acked:?}");
        }
    }
}
