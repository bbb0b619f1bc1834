//! Removes the members that a query finds.
//!
//! Under the key's lock, a query finds the members. A conditional write then removes them if they still have those scores. So even
//! without the lock no member is popped twice, and the cost does not depend on the other members.

use super::read::{ranked_in, read_ranks, scores_of};
use crate::broken::mutant;
use crate::limits::RESP_SWAP_ATTEMPTS_MAX;
use crate::message::lock::LockMode;
use crate::message::operation::Operation;
use crate::ops::Part;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::members::Queried;
use crate::ops::redis::execution::optimistic::{run_on_copy, try_on_copy};
use crate::ops::redis::response::Response;
use crate::vclock::MemberQuery;
use crate::vclock::sorted::{RankQuery, Scored, Span};
use bytes::Bytes;
use std::collections::BTreeSet;

/// A transaction can remove this many members, whatever their names.
const WRITE_MEMBERS_MAX: usize = 16_000;
/// More are removed in parts of at most this size.
const PART_MEMBERS_MAX: usize = 1_000;
/// Attempts of a write that removes all of its members or none, before the query runs again.
const SINGLE_WRITE_ATTEMPTS_MAX: u32 = 2;

/// Removes members and adds them to `removed`, in no particular order. It may have some even after an error.
pub(super) async fn take<B: RedisBackend>(
    db: &Database<B>,
    key: &Bytes,
    query: &RankQuery,
    removed: &mut Vec<Scored>,
) -> Result<(), Response> {
    if db.is_staged() {
        removed.extend(take_from_copy(db, key, query, &[]).await?);
        return Ok(());
    }

    let db = db.lock([key.clone()], LockMode::Exclusive).await;
    for round in 0..RESP_SWAP_ATTEMPTS_MAX {
        let Some(found) = find(&db, key, query).await? else { break };
        let members = outstanding(found, query, removed);
        if members.is_empty() {
            return Ok(());
        }

        // A large write gets one round. It may have to guard the whole set, so a writer that does not wait for the lock would
        // defeat it every time.
        let single_max = if round == 0 { WRITE_MEMBERS_MAX } else { part_length(&members) };
        let is_single = removed.is_empty() && members.len() <= single_max;
        let expected = removed.len() + members.len();
        if is_single {
            removed.extend(remove_unchanged(&db, key, &members, true).await?);
        } else {
            remove_in_parts(&db, key, &members, removed).await?;
        }

        // Only a pop replaces the members that its parts passed over, since a short reply would suggest that the set is empty.
        if removed.len() == expected || (!is_single && query.span != Span::ALL) {
            return Ok(());
        }
        db.lock_again().await;
    }

    let on_copy = async |copy: &Database<B>| take_from_copy(copy, key, query, removed).await;
    let rest = run_on_copy(&db, key, Part::whole_sample(), on_copy).await?;
    removed.extend(rest);
    Ok(())
}

/// `None` if only a transaction can find the members.
async fn find(db: &Database<impl RedisBackend>, key: &Bytes, query: &RankQuery) -> Result<Option<Vec<Scored>>, Response> {
    if db.is_linearizable(key) {
        return Ok(None);
    }

    let queried = db.peek_members(key, MemberQuery::Ranks(Box::new(query.clone()))).await?;
    let may_be_stale = matches!(&queried, Queried::Whole(Some(found)) if found.stood_in > 0);
    let members = ranked_in(queried, query)?.members;
    Ok((!may_be_stale).then_some(members))
}

/// Those of the query's members that complete `removed`. One that was added again stays, so that no reply lists it twice.
fn outstanding(mut found: Vec<Scored>, query: &RankQuery, removed: &[Scored]) -> Vec<Scored> {
    let names = BTreeSet::from_iter(removed.iter().map(|member| &member.name));
    found.retain(|member| !names.contains(&member.name));
    found.truncate(query.limit as usize - removed.len());
    found
}

async fn take_from_copy(
    copy: &Database<impl RedisBackend>,
    key: &Bytes,
    query: &RankQuery,
    removed: &[Scored],
) -> Result<Vec<Scored>, Response> {
    let found = read_ranks(copy, key, query.clone()).await?.members;
    let members = outstanding(found, query, removed);
    remove(copy, key, &members).await?;
    Ok(members)
}

/// Passes over members that have changed. Each part guards only its own members, so writes to others cannot restart it.
async fn remove_in_parts(
    db: &Database<impl RedisBackend>,
    key: &Bytes,
    mut members: &[Scored],
    removed: &mut Vec<Scored>,
) -> Result<(), Response> {
    while !members.is_empty() {
        let (part, rest) = members.split_at(part_length(members));
        removed.extend(remove_unchanged(db, key, part, false).await?);
        members = rest;
    }
    Ok(())
}

/// The number of members in the first part.
fn part_length(members: &[Scored]) -> usize {
    Part::sample_capacity(members.iter().take(PART_MEMBERS_MAX).map(|member| &member.name))
}

/// Removes and returns the members that still have their scores. With `needs_all`, it removes all or none.
async fn remove_unchanged<B: RedisBackend>(
    db: &Database<B>,
    key: &Bytes,
    members: &[Scored],
    needs_all: bool,
) -> Result<Vec<Scored>, Response> {
    mutant!(PopUnconditional, return remove(db, key, members).await.map(|()| members.to_vec()));

    let on_copy = async |copy: &Database<B>| {
        let scores = scores_of(copy.peek(key, Part::Whole).await?)?;
        let unchanged = Vec::from_iter(members.iter().filter(|member| scores.get(&member.name) == Some(&member.score)).cloned());
        if needs_all && unchanged.len() < members.len() {
            return Ok(Vec::new());
        }

        remove(copy, key, &unchanged).await?;
        Ok(unchanged)
    };

    let sample = Part::sample_of(members.iter().map(|member| &member.name));
    if needs_all {
        Ok(try_on_copy(db, key, sample, SINGLE_WRITE_ATTEMPTS_MAX, on_copy).await?.unwrap_or_default())
    } else {
        run_on_copy(db, key, sample, on_copy).await
    }
}

async fn remove(db: &Database<impl RedisBackend>, key: &Bytes, members: &[Scored]) -> Result<(), Response> {
    if !members.is_empty() {
        db.run(key, Operation::RemoveScores(members.iter().map(|member| member.name.clone()).collect())).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::sorted::Score;

    #[test]
    fn a_member_that_was_added_again_is_not_taken_twice() {
        let score = Score::from_json(b"1E-0").unwrap();
        let members = |names: &'static str| Vec::from_iter(names.split(' ').map(|name| Scored { score, name: name.into() }));
        let query = RankQuery { limit: 4, ..RankQuery::of(Span::ALL) };
        assert_eq!(outstanding(members("a d e f"), &query, &members("a b")), members("d e"));
    }
}
