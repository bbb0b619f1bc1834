//! Membership oracle: membership views never go backwards, and converge after healing.

use super::Violation;
use henge::message::MemberId;
use henge::unstable::message::{MemberRecord, Rank};
use std::collections::BTreeMap;

/// One peer's view of one member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberView {
    /// The newest known record, if any.
    pub record: Option<MemberRecord>,
    /// The rank to which the member's state applies.
    pub rank: Rank,
    /// Whether the member is marked dead.
    pub is_dead: bool,
}

/// The record and state ranks last observed in one peer's view, in its current generation.
#[derive(Default, Debug)]
pub struct ViewTracker {
    ranks: BTreeMap<MemberId, (Rank, Rank)>,
}

impl ViewTracker {
    /// Records the current ranks for `member`. Returns a violation if either has decreased.
    pub fn record(&mut self, member: MemberId, (record, rank): (Rank, Rank)) -> Option<Violation> {
        let (last_record, last_rank) = self.ranks.insert(member, (record, rank)).unwrap_or_default();
        let is_older = record < last_record || rank < last_rank;
        is_older.then(|| {
            let what = format!("its view of {member} regressed from {last_record:?} and {last_rank:?} to {record:?} and {rank:?}");
            Violation::new("membership", what)
        })
    }
}

/// Checks, after healing, that a view matches the member's own record and does not mark it dead.
pub fn differs(own: &MemberRecord, member_view: &MemberView) -> Option<Violation> {
    let is_valid = member_view.record.as_ref() == Some(own) && !member_view.is_dead;
    (!is_valid).then(|| {
        Violation::new("membership", format!("{} has the record {own:?}, but a peer's view of it is {member_view:?}", own.name))
    })
}
