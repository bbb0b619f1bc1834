//! Removes the members that a query finds, as the pops and range removals of the sharded port do.
//!
//! Under the key's lock, a query finds the members. A conditional write then removes them if they are unchanged. So even without
//! the lock no member is popped twice, and the cost does not depend on the other members.

use super::database::Database;
use super::optimistic::{run_on_copy, try_on_copy};
use crate::broken::mutant;
use crate::limits::{RESP_SWAP_ATTEMPTS_MAX, VALUE_BYTES_MAX};
use crate::message::Found;
use crate::message::lock::LockMode;
use crate::message::operation::Operation;
use crate::ops::Part;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::reply_budget::{cover, with_growth};
use crate::ops::redis::response::Response;
use bytes::Bytes;
use futures_util::FutureExt;
use std::collections::BTreeSet;

/// A transaction can remove this many members, whatever their names.
const WRITE_MEMBERS_MAX: usize = 16_000;
/// More are removed in parts of at most this size.
const PART_MEMBERS_MAX: usize = 1_000;
/// Attempts of a write that removes all of its members or none, before the query runs again.
const SINGLE_WRITE_ATTEMPTS_MAX: u32 = 2;
/// A member is in the query's result, the copy of its key, the transaction and the reply, most of them also encoded.
const MEMBER_COPIES: usize = 6;
/// The size of a member until it has been read. With this size, a pop of up to 21 members reserves nothing in advance.
const ASSUMED_MEMBER_BYTES: usize = 1 << 10;

/// A removal needs this many bytes, which are not free.
struct LacksMemory(usize);

/// Finds members of one type of collection.
pub(super) trait Removal {
    /// A member, with its score if it has one.
    type Member: Clone;

    fn name(member: &Self::Member) -> &Bytes;

    /// The most members to remove.
    fn limit(&self) -> usize;

    /// True if any member can take the place of one that has changed.
    fn is_pop(&self) -> bool;

    /// Finds the members under the key's lock. `None` if only a transaction can find them.
    async fn find(&self, db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Option<Vec<Self::Member>>, Response>;

    async fn find_on_copy(&self, copy: &Database<impl RedisBackend>, key: &Bytes) -> Result<Vec<Self::Member>, Response>;

    /// The members from this list that a value still has.
    fn unchanged(members: &[Self::Member], found: Option<Found>) -> Result<Vec<Self::Member>, Response>;

    fn operation(names: BTreeSet<Bytes>) -> Operation;
}

/// Removes and returns members, in no particular order.
pub(super) async fn pop<R: Removal>(db: &Database<impl RedisBackend>, key: &Bytes, query: &R) -> Result<Vec<R::Member>, Response> {
    // The query runs under the key's lock, where it cannot wait for the memory of its result.
    if !db.is_on_copy() {
        let expected_bytes = query.limit().saturating_mul(ASSUMED_MEMBER_BYTES).min(VALUE_BYTES_MAX);
        cover(&*db.backend, MEMBER_COPIES * expected_bytes).await;
    }

    let mut removed = Vec::new();
    match take(db, key, query, &mut removed).await {
        Err(error) if removed.is_empty() => Err(error),
        Err(error) if error.is_unknown() => Err(interrupted()),
        // A refused write has removed nothing, and its error would lose the members of the earlier ones.
        Ok(()) | Err(_) => Ok(removed),
    }
}

/// Removes members, and returns their number.
pub(super) async fn remove_all(db: &Database<impl RedisBackend>, key: &Bytes, query: &impl Removal) -> Result<usize, Response> {
    let mut removed = Vec::new();
    match take(db, key, query, &mut removed).await {
        Ok(()) => Ok(removed.len()),
        Err(error) if removed.is_empty() => Err(error),
        Err(_) => Err(interrupted()),
    }
}

fn interrupted() -> Response {
    ErrorCode::Unknown.reply("the command was interrupted after it had removed some of the members")
}

/// Removes members and adds them to `removed`. It may have some even after an error.
async fn take<B: RedisBackend, R: Removal>(
    db: &Database<B>,
    key: &Bytes,
    query: &R,
    removed: &mut Vec<R::Member>,
) -> Result<(), Response> {
    if db.is_on_copy() {
        let members = outstanding(query.find_on_copy(db, key).await?, query, &[]);
        remove::<B, R>(db, key, &members).await?;
        removed.extend(members);
        return Ok(());
    }

    // No command may wait for memory while it holds a lock.
    while let Some(LacksMemory(bytes)) = take_under_lock(db, key, query, removed).await? {
        cover(&*db.backend, with_growth(bytes)).await;
    }
    Ok(())
}

/// Like [`take`], but removes nothing if the members that it finds have no memory.
async fn take_under_lock<B: RedisBackend, R: Removal>(
    db: &Database<B>,
    key: &Bytes,
    query: &R,
    removed: &mut Vec<R::Member>,
) -> Result<Option<LacksMemory>, Response> {
    let db = db.lock([key.clone()], LockMode::Exclusive).await;
    for round in 0..RESP_SWAP_ATTEMPTS_MAX {
        let found = if db.is_linearizable(key) { None } else { query.find(&db, key).await? };
        let Some(found) = found else { break };
        let members = outstanding(found, query, removed);
        if members.is_empty() {
            return Ok(None);
        }
        if let Err(lack) = reserve::<R>(&*db.backend, &members, removed) {
            return Ok(Some(lack));
        }

        // A large write gets one round. It may have to guard the whole set, so a writer that does not wait for the lock would
        // defeat it every time.
        let single_max = if round == 0 { WRITE_MEMBERS_MAX } else { part_length::<R>(&members) };
        let is_single = removed.is_empty() && members.len() <= single_max;
        let expected = removed.len() + members.len();
        if is_single {
            removed.extend(remove_unchanged::<B, R>(&db, key, &members, true).await?);
        } else {
            remove_in_parts::<B, R>(&db, key, &members, removed).await?;
        }

        // Only a pop replaces the members that its parts passed over, since a short reply would suggest that the set is empty.
        if removed.len() == expected || (!is_single && !query.is_pop()) {
            return Ok(None);
        }
        db.lock_again().await;
    }

    let on_copy = async |copy: &Database<B>| {
        let members = outstanding(query.find_on_copy(copy, key).await?, query, removed);
        if let Err(lack) = reserve::<R>(&*db.backend, &members, removed) {
            return Ok(Err(lack));
        }
        remove::<B, R>(copy, key, &members).await?;
        Ok(Ok(members))
    };
    match run_on_copy(&db, key, Part::whole_sample(), on_copy).await? {
        Ok(rest) => removed.extend(rest),
        Err(lack) => return Ok(Some(lack)),
    }
    Ok(None)
}

/// Takes the memory for removing and returning `members`. A command that has removed others has taken it already.
fn reserve<R: Removal>(backend: &impl RedisBackend, members: &[R::Member], removed: &[R::Member]) -> Result<(), LacksMemory> {
    let bytes = MEMBER_COPIES * members.iter().map(|member| size_of::<R::Member>() + R::name(member).len()).sum::<usize>();
    if removed.is_empty() && cover(backend, bytes).now_or_never().is_none() {
        return Err(LacksMemory(bytes));
    }
    Ok(())
}

/// The members of `found` that complete `removed`. A member that was added again stays, so that no reply lists it twice.
fn outstanding<R: Removal>(mut found: Vec<R::Member>, query: &R, removed: &[R::Member]) -> Vec<R::Member> {
    let names = BTreeSet::from_iter(removed.iter().map(R::name));
    found.retain(|member| !names.contains(R::name(member)));
    found.truncate(query.limit() - removed.len());
    found
}

/// Passes over members that have changed. Each part guards only its own members, so writes to others cannot restart it.
async fn remove_in_parts<B: RedisBackend, R: Removal>(
    db: &Database<B>,
    key: &Bytes,
    mut members: &[R::Member],
    removed: &mut Vec<R::Member>,
) -> Result<(), Response> {
    while !members.is_empty() {
        let (part, rest) = members.split_at(part_length::<R>(members));
        removed.extend(remove_unchanged::<B, R>(db, key, part, false).await?);
        members = rest;
    }
    Ok(())
}

/// The number of members in the first part.
fn part_length<R: Removal>(members: &[R::Member]) -> usize {
    Part::sample_capacity(members.iter().take(PART_MEMBERS_MAX).map(R::name))
}

/// Removes and returns the members that are unchanged. With `needs_all`, it removes all or none.
async fn remove_unchanged<B: RedisBackend, R: Removal>(
    db: &Database<B>,
    key: &Bytes,
    members: &[R::Member],
    needs_all: bool,
) -> Result<Vec<R::Member>, Response> {
    mutant!(PopUnconditional, return remove::<B, R>(db, key, members).await.map(|()| members.to_vec()));

    let on_copy = async |copy: &Database<B>| {
        let unchanged = R::unchanged(members, copy.peek(key, Part::Whole).await?)?;
        if needs_all && unchanged.len() < members.len() {
            return Ok(Vec::new());
        }

        remove::<B, R>(copy, key, &unchanged).await?;
        Ok(unchanged)
    };

    let sample = Part::sample_of(members.iter().map(R::name));
    if needs_all {
        Ok(try_on_copy(db, key, sample, SINGLE_WRITE_ATTEMPTS_MAX, on_copy).await?.unwrap_or_default())
    } else {
        run_on_copy(db, key, sample, on_copy).await
    }
}

async fn remove<B: RedisBackend, R: Removal>(db: &Database<B>, key: &Bytes, members: &[R::Member]) -> Result<(), Response> {
    if !members.is_empty() {
        db.run(key, R::operation(members.iter().map(R::name).cloned().collect())).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::sorted::{RankQuery, Score, Scored, Span};

    #[test]
    fn a_member_that_was_added_again_is_not_taken_twice() {
        let score = Score::from_json(b"1E-0").unwrap();
        let members = |names: &'static str| Vec::from_iter(names.split(' ').map(|name| Scored { score, name: name.into() }));
        let query = RankQuery { limit: 4, ..RankQuery::of(Span::ALL) };
        assert_eq!(outstanding(members("a d e f"), &query, &members("a b")), members("d e"));
    }
}
