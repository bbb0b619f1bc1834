//! Persists the parts of each member's latest gossip record that are needed after a restart.
//!
//! A record is only ever replaced by a newer one. Invalid records are skipped: the member is then dialled at its bootstrap address
//! and announces itself again.

use crate::limits::{ENDED_ACTORS_MAX, MEMBER_ADDRESS_BYTES_MAX, MEMBER_NAME_BYTES_MAX};
use crate::message::{MemberRecord, RetiredActor};
use crate::ring::MemberId;
use crate::storage::log::record::{ENDED_BYTES, LoggedMember};
use crate::vclock::{Actor, Generation};
use std::collections::BTreeMap;

/// The newest record of each member.
#[derive(Clone, Default, Debug)]
pub(in crate::storage) struct Members {
    records: BTreeMap<MemberId, MemberRecord>,
}

/// Why a member record is invalid.
#[derive(Debug, thiserror::Error)]
pub(in crate::storage) enum BadMember {
    #[error("its {field} has {bytes} bytes, and at most {max} are allowed")]
    TooLong { field: &'static str, bytes: usize, max: usize },
    #[error("its {field} is not UTF-8")]
    NotUtf8 { field: &'static str },
    #[error("it has {0} retired actors, and at most {ENDED_ACTORS_MAX} are allowed")]
    TooManyActors(usize),
}

impl Members {
    /// Replays a member record.
    pub(in crate::storage) fn replay(&mut self, logged: &LoggedMember<'_>) -> Result<(), BadMember> {
        let record = decode(logged)?;
        if self.records.get(&record.member).is_none_or(|known| record.supersedes(known)) {
            self.records.insert(record.member, record);
        }
        Ok(())
    }

    /// Like `replay`, but logs a warning for an invalid record.
    pub(in crate::storage) fn replay_or_warn(&mut self, logged: &LoggedMember<'_>) {
        if let Err(reason) = self.replay(logged) {
            tracing::warn!(
                member = %logged.member,
                "ignoring an invalid member record in the log ({reason}); using the member's address from cluster formation"
            );
        }
    }

    pub(in crate::storage) fn iter(&self) -> impl Iterator<Item = &MemberRecord> {
        self.records.values()
    }

    /// Stores `record` if it is newer and differs in a way that must be logged. `is_local` is true for the local member.
    pub(in crate::storage) fn update(&mut self, record: &MemberRecord, is_local: bool) -> bool {
        let logged_fields = |record: &MemberRecord| {
            let generation = if is_local { None } else { Some((record.actor, record.generation)) };
            (generation, record.address.clone(), record.retired_actors.clone())
        };
        if let Some(known) = self.records.get(&record.member)
            && (!record.supersedes(known) || logged_fields(record) == logged_fields(known))
        {
            return false;
        }

        self.records.insert(record.member, record.clone());
        true
    }
}

/// Calls `visit` with the log representation of `record`.
pub(in crate::storage) fn with_logged_member(record: &MemberRecord, visit: impl FnOnce(LoggedMember<'_>)) {
    let ended =
        |ended: &RetiredActor| ended.actor.0.to_le_bytes().into_iter().chain(ended.last.0.to_le_bytes()).collect::<Vec<u8>>();
    let ended: Vec<u8> = record.retired_actors.iter().flat_map(ended).collect();

    let MemberRecord { member, actor, generation, nonce, incarnation, .. } = *record;
    let name = record.name.as_bytes();
    let address = record.address.as_bytes();
    visit(LoggedMember { member, actor, generation, nonce, incarnation, name, address, retired_actors: &ended });
}

/// Inverse of [`with_logged_member`].
pub(in crate::storage) fn decode(logged: &LoggedMember<'_>) -> Result<MemberRecord, BadMember> {
    let text = |field: &'static str, bytes: &[u8], max: usize| match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= max => Ok(text.to_string()),
        Ok(text) => Err(BadMember::TooLong { field, bytes: text.len(), max }),
        Err(_) => Err(BadMember::NotUtf8 { field }),
    };
    let decode_ended = |bytes: &[u8; ENDED_BYTES]| {
        let (actor, last) = bytes.split_at(size_of::<u64>());
        let actor = Actor(u64::from_le_bytes(actor.try_into().expect("eight bytes")));
        RetiredActor { actor, last: Generation(u32::from_le_bytes(last.try_into().expect("four bytes"))) }
    };

    let ended: Vec<RetiredActor> = logged.retired_actors.as_chunks().0.iter().map(decode_ended).collect();
    if ended.len() > ENDED_ACTORS_MAX {
        return Err(BadMember::TooManyActors(ended.len()));
    }

    let LoggedMember { member, actor, generation, nonce, incarnation, .. } = *logged;
    let name = text("name", logged.name, MEMBER_NAME_BYTES_MAX)?;
    let address = text("address", logged.address, MEMBER_ADDRESS_BYTES_MAX)?;
    Ok(MemberRecord { member, actor, retired_actors: ended, generation, nonce, incarnation, name, address, incomplete: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(generation: u32, incarnation: u32, address: &str) -> MemberRecord {
        MemberRecord {
            member: MemberId(u128::MAX - 4),
            actor: Actor(5),
            retired_actors: vec![
                RetiredActor { actor: Actor(3), last: Generation(8) },
                RetiredActor { actor: Actor(u64::MAX), last: Generation(u32::MAX) },
            ],
            generation: Generation(generation),
            nonce: 77,
            incarnation,
            name: "stone-4".into(),
            address: address.into(),
            incomplete: 0,
        }
    }

    fn replay(members: &mut Members, record: &MemberRecord) {
        with_logged_member(record, |logged| members.replay(&logged).expect("the record is valid"));
    }

    #[test]
    fn the_newest_record_wins_in_any_replay_order() {
        let records = [record(9, 0, "10.0.0.4:7400"), record(9, 1, "10.0.0.5:7400"), record(10, 0, "10.0.0.6:7400")];
        let newest = records[2].clone();
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0], [2, 0, 1]] {
            let mut members = Members::default();
            order.into_iter().for_each(|at| replay(&mut members, &records[at]));
            assert_eq!(members.iter().collect::<Vec<_>>(), [&newest], "{order:?}");
        }
    }

    #[test]
    fn an_invalid_record_is_skipped_and_the_previous_one_kept() {
        let known = record(9, 0, "10.0.0.4:7400");
        let mut members = Members::default();
        replay(&mut members, &known);
        with_logged_member(&record(10, 0, "x"), |logged| {
            let long = [b'a'; MEMBER_ADDRESS_BYTES_MAX + 1];
            let many = vec![0; ENDED_BYTES * (ENDED_ACTORS_MAX + 1)];
            let wrong = [
                (LoggedMember { name: b"\xff\xfe", ..logged }, "its name is not UTF-8"),
                (LoggedMember { address: &long, ..logged }, "its address has 262 bytes"),
                (LoggedMember { retired_actors: &many, ..logged }, "it has 65 retired actors"),
            ];
            for (logged, expected) in wrong {
                let reason = members.replay(&logged).expect_err("the record is invalid").to_string();
                assert!(reason.contains(expected), "{reason}");
                members.replay_or_warn(&logged);
            }
        });
        assert_eq!(members.iter().collect::<Vec<_>>(), [&known]);
    }
}
