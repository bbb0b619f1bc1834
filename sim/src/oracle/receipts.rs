//! Checks write receipts: enough eligible replicas acknowledged, and nothing outside the write's paths was superseded.

use super::Violation;
use crate::history::{History, Write};
use henge::message::{FallbackAck, MemberId};
use std::collections::BTreeSet;

/// The members involved in a write.
#[derive(Clone, Copy, Debug)]
pub struct Participants<'a> {
    /// The owners of the key.
    pub owners: &'a BTreeSet<MemberId>,
    /// The members that acknowledged it.
    pub acked: &'a BTreeSet<MemberId>,
    /// The fallback nodes and their hint targets.
    pub stood_in: &'a [FallbackAck],
}

impl Participants<'_> {
    /// The number of copies that survive hint delivery. A hint adds none if all its targets have acknowledged the write themselves.
    fn copies(&self) -> usize {
        let Participants { owners, acked, stood_in } = self;
        let adds_copy = |stood_in: &&FallbackAck| {
            acked.contains(&stood_in.member) && !stood_in.hint_targets.iter().all(|owner| acked.contains(owner))
        };
        acked.intersection(owners).count() + stood_in.iter().filter(adds_copy).count()
    }
}

/// The lost-write oracle at acknowledgement time: W owners or fallback nodes acknowledged, and no member is both. For a blind
/// delete only owners count.
pub fn check_acks(write: &Write, w: usize, participants: &Participants<'_>) -> Option<Violation> {
    let Participants { owners, acked, stood_in } = participants;
    let is_participant = |member| owners.contains(member) || stood_in.iter().any(|stood_in| stood_in.member == *member);
    let is_distinct = stood_in
        .iter()
        .all(|stood_in| !owners.contains(&stood_in.member) && stood_in.hint_targets.iter().all(|targets| owners.contains(targets)));
    let is_for_owners = write.is_removal() && write.context.is_none();
    let counted = if is_for_owners { acked.intersection(owners).count() } else { participants.copies() };
    let is_valid = counted >= w && acked.iter().all(is_participant) && is_distinct;
    let op = if write.is_removal() { "removal" } else { "write" };
    let what =
        || format!("a {op} of key {} with W={w} is acknowledged by {acked:?}, of the owners {owners:?}; {stood_in:?}", write.key.0);
    (!is_valid).then(|| Violation::new("lost-write", what()))
}

/// Checks that a write superseded nothing outside its key and paths.
pub fn check_scope(history: &History, write: &Write) -> Vec<Violation> {
    let covered = write.covered.iter().filter_map(|value| Some((value, history.write_of(*value)?)));
    let outside = covered.filter(|(_, (other, path))| !write.scope.may_replace(path) || other.key != write.key);
    let what = |(value, (other, path)): (_, (&Write, &str))| {
        format!("{value} at `{path}` of key {} was superseded by a write of {:?}", other.key.0, write.scope)
    };
    outside.map(|found: (&crate::history::ValueId, _)| Violation::new("scope", what(found))).collect()
}
